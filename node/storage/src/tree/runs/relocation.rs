//! Moves the pages of a base and its runs out of a range of blocks.

use super::{Flush, Stack};
use crate::space::{Extent, ExtentSet, PageReference, RootReference};
use crate::tree::pages::{TreeError, routing_page};
use evenkeel_host::{Disk, Runtime};
use std::ops::Range;

impl<D: Disk, R: Runtime> Flush<'_, D, R> {
    /// Rewrites the pages in `window`, and their ancestors. Returns the new root, or the same if there are none.
    pub async fn move_out_of(
        mut self,
        root: RootReference,
        window: &Range<u64>,
    ) -> Result<Option<RootReference>, TreeError> {
        let mut stack = Stack::read(self.pages, Some(root)).await?;
        let mut has_moved = is_in(root.page, window);
        let runs = stack.runs.iter_mut().map(|run| (&mut run.root, true));
        for (layer, is_run) in stack.base.iter_mut().map(|base| (base, false)).chain(runs) {
            self.batch.moved_pages = self.paths_into(layer, window).await?;
            if !self.batch.moved_pages.is_empty() {
                *layer = self.rewrite_unchanged(*layer, is_run).await?;
                has_moved = true;
            }
        }
        if !has_moved {
            return Ok(Some(root));
        }
        if root.has_runs() {
            self.batch.release(root.page.extent);
        }
        Ok(stack.write(self.batch, self.layout.partition).await?)
    }

    /// Calls `on_page` for each page of a base and its runs.
    pub async fn list_pages(
        self,
        root: RootReference,
        mut on_page: impl FnMut(Extent),
    ) -> Result<(), TreeError> {
        for layer in Stack::read(self.pages, Some(root)).await?.roots() {
            self.walk(layer, |page, _| on_page(page.extent)).await?;
        }
        Ok(())
    }

    /// The blocks of a layer's pages in `window` and of their ancestors.
    async fn paths_into(&self, layer: &RootReference, window: &Range<u64>) -> Result<ExtentSet, TreeError> {
        let mut found = ExtentSet::new();
        let on_page = |page, path: &[PageReference]| {
            if is_in(page, window) {
                for blocks in path.iter().map(|page| Range::from(page.extent)) {
                    if !found.overlaps(&blocks) {
                        found.insert(blocks);
                    }
                }
            }
        };
        self.walk(layer, on_page).await?;
        Ok(found)
    }

    /// Calls `on_page` with each page of a layer, and the path from the root to it. Reads only inner pages.
    async fn walk(
        &self,
        layer: &RootReference,
        mut on_page: impl FnMut(PageReference, &[PageReference]),
    ) -> Result<(), TreeError> {
        let mut rest = vec![(layer.page, 0)];
        let mut path = Vec::new();
        while let Some((reference, depth)) = rest.pop() {
            path.truncate(depth as usize);
            path.push(reference);
            on_page(reference, &path);
            if depth < layer.height {
                let page = routing_page(self.pages, reference).await?;
                let view = page.view()?;
                rest.extend((0..view.count()).map(|index| (view.reference(index), depth + 1)));
                self.pace.yield_if_due().await;
            }
        }
        Ok(())
    }
}

fn is_in(page: PageReference, window: &Range<u64>) -> bool {
    let blocks = Range::from(page.extent);
    blocks.start < window.end && window.start < blocks.end
}
