//! Finds out, from inner pages, where a flush's keys are stored and how large a base is.

use crate::key_prefixes::head_of;
use crate::space::{Extent, PageReference, Pages, RootReference};
use crate::tree::filter::Probe;
use crate::tree::pages::{RoutingPage, TreeError, routing_page};
use crate::tree::read::RangeHint;
use crate::tree::routes::SizeHint;
use crate::tree::subtree::Subtree;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::{is_system_row, stored_item_bytes};

/// Parents of leaves from which a tree's size is extrapolated.
const SAMPLES: usize = 16;
/// What a leaf holds per item beyond its recorded size: its header and a short key.
const UNRECORDED_BYTES: u64 = 64;

/// A leaf that may have a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub page: PageReference,
    pub size: SizeHint,
    pub parent: Option<Extent>,
    /// Its position in the parent.
    pub index: usize,
}

impl Candidate {
    /// What an image would take in this leaf, if it compresses like the others.
    pub fn stored_bytes_of(&self, image: &[u8]) -> u64 {
        // The parent knows only recorded sizes, so the image is measured by that too.
        let bytes = if is_system_row(image) { image.len() as u64 } else { stored_item_bytes(image) };
        let stored = self.page.extent.bytes() as u64;
        let all = self.size.bytes + self.size.items * UNRECORDED_BYTES;
        // Up to a fifth of a leaf is padding, which a run would have too. More than that is taken for system rows.
        (bytes + UNRECORDED_BYTES) * stored / all.max(stored - stored / 5)
    }
}

/// Locates ascending keys in one tree, keeping the parent of the last leaf.
pub(super) struct Locator<D: Disk> {
    root: RootReference,
    parent: Option<(Subtree, RoutingPage<D>)>,
    /// The last leaf's index there. Several keys in a row usually fall into one leaf of a run.
    index: usize,
    /// Keys with a lesser [head](head_of) are still in that leaf.
    end_head: u64,
}

impl<D: Disk> Locator<D> {
    pub fn new(root: &RootReference) -> Self {
        Locator { root: *root, parent: None, index: 0, end_head: 0 }
    }

    /// Whether [`locate`](Self::locate) needs no [`seek`](Self::seek) for this key.
    pub fn covers(&self, key: &[u8]) -> bool {
        head_of(key) < self.end_head
            || self.root.height == 0
            || self.parent.as_ref().is_some_and(|(parent, _)| parent.ends_after(key))
    }

    pub async fn seek<R: Runtime>(&mut self, pages: &Pages<D, R>, key: &[u8]) -> Result<(), TreeError> {
        let mut at = Subtree::of_root(&self.root);
        RangeHint::from(key).descend_to_parent(pages, &mut at).await?;
        let page = routing_page(pages, at.child.page).await?;
        self.parent = Some((at, page));
        Ok(())
    }

    pub fn locate(&mut self, key: &[u8], probe: Probe) -> Result<Option<Candidate>, TreeError> {
        let Some((_, parent)) = &self.parent else {
            let size = SizeHint { items: self.root.item_count, bytes: self.root.item_bytes };
            return Ok(Some(Candidate { page: self.root.page, size, parent: None, index: 0 }));
        };
        let view = parent.view()?;
        if head_of(key) >= self.end_head {
            self.index = view.find(key);
            let end = if self.index + 1 < view.count() { view.separator(self.index + 1) } else { None };
            self.end_head = end.map_or(0, |end| head_of(&end));
        }
        let index = self.index;
        let passes = probe.passes(view.extra(index));
        let parent = Some(parent.0.reference.extent);
        Ok(passes.then(|| Candidate {
            page: view.reference(index),
            size: view.size_hint(index),
            parent,
            index,
        }))
    }
}

/// Estimates the stored bytes of a tree's leaves.
pub(super) async fn stored_bytes<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: Option<RootReference>,
) -> Result<u64, TreeError> {
    let Some(root) = root else { return Ok(0) };
    let mut level = vec![root.page];
    let mut scale = 1.0;
    let slicer = pages.slicer();
    for _ in 0..root.height {
        let count = level.len().min(SAMPLES);
        let mut below = Vec::new();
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
