//! Finds out, from inner pages, where a flush's keys are stored and how large a base is.

use crate::space::{PageReference, Pages, RootReference};
use crate::tree::filter::Probe;
use crate::tree::pages::{InnerPage, TreeError, routing_page};
use crate::tree::read::RangeHint;
use crate::tree::subtree::Subtree;
use evenkeel_host::{Disk, Runtime};

/// Parents of leaves from which a tree's size is extrapolated.
const SAMPLES: usize = 16;

/// A leaf that may have a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub page: PageReference,
    /// Its number of items.
    pub items: u64,
}

/// Locates ascending keys in one tree, keeping the parent of the last leaf.
pub(super) struct Locator<D: Disk> {
    root: RootReference,
    parent: Option<(Subtree, InnerPage<D>)>,
}

impl<D: Disk> Locator<D> {
    pub fn new(root: &RootReference) -> Self {
        Locator { root: *root, parent: None }
    }

    /// Whether [`locate`](Self::locate) needs no [`seek`](Self::seek) for this key.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.root.height == 0 || self.parent.as_ref().is_some_and(|(parent, _)| parent.ends_after(key))
    }

    pub async fn seek<R: Runtime>(&mut self, pages: &Pages<D, R>, key: &[u8]) -> Result<(), TreeError> {
        let mut at = Subtree::of_root(&self.root);
        RangeHint::from(key).descend_to_parent(pages, &mut at).await?;
        let page = routing_page(pages, at.child.page).await?;
        self.parent = Some((at, page));
        Ok(())
    }

    pub fn locate(&self, key: &[u8], probe: Probe) -> Result<Option<Candidate>, TreeError> {
        let Some((_, parent)) = &self.parent else {
            return Ok(Some(Candidate { page: self.root.page, items: self.root.item_count }));
        };
        let view = parent.view()?;
        let index = view.find(key);
        let passes = probe.passes(view.extra(index));
        Ok(passes.then(|| Candidate { page: view.reference(index), items: view.size_hint(index).0 }))
    }
}

/// Estimates the stored bytes of a tree's leaves.
pub(super) async fn stored_bytes<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: Option<RootReference>,
) -> Result<u64, TreeError> {
    let Some(root) = root else { return Ok(0) };
    let (mut level, mut scale, slicer) = (vec![root.page], 1.0, pages.slicer());
    for _ in 0..root.height {
        let (count, mut below) = (level.len().min(SAMPLES), Vec::new());
        for sample in 0..count {
            let page = routing_page(pages, level[(2 * sample + 1) * level.len() / (2 * count)]).await?;
            let view = page.view()?;
            below.extend((0..view.count()).map(|index| view.reference(index)));
            slicer.yield_if_due().await;
        }
        scale *= level.len() as f64 / count as f64;
        level = below;
    }
    Ok((scale * level.iter().map(|leaf| leaf.extent.bytes()).sum::<usize>() as f64) as u64)
}
