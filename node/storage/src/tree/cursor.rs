//! Reads a range of a base and its runs together, in *windows*: key ranges that lie within one leaf of each layer.

mod proof;
mod salvage;

pub use proof::{PageProof, Surroundings};
pub use salvage::{DamagedRange, UncertainEntry, UnreadablePage};

use super::change::Change;
use super::pages::{LeafPage, TreeError};
use super::read::{RangeHint, seek};
use super::read_ahead::ReadAhead;
use super::runs::Stack;
use super::subtree::Subtree;
use crate::{
    engine::KeyAndImage,
    mutants,
    space::{Access, Pages, Pin, RootReference},
};
use evenkeel_host::{BURST_BYTES, Disk, Runtime, join};
use std::{ops::RangeInclusive, rc::Rc};

/// A scan reads this much of a run at a time, as the cache allows. What it does not use waits there for its next page.
const SCANNED_RUN_BYTES: RangeInclusive<u64> = 32 << 10..=128 << 10;
/// That takes at most 1/N of the cache, for all runs together.
const SCAN_CACHE_PART: u64 = 16;

/// The visible items of a window, as far as they were requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leaf {
    /// The window's lower bound, inclusive; `None` if there is none.
    pub(crate) lower: Option<Vec<u8>>,
    /// Its upper bound, exclusive; `None` if there is none.
    pub(crate) upper: Option<Vec<u8>>,
    /// Keys and images, in order.
    pub(crate) items: Vec<KeyAndImage>,
    /// The keys that runs have deleted.
    pub(crate) tombstones: u64,
    /// The bytes of the images that those tombstones hide.
    pub(crate) hidden_bytes: u64,
}

/// One layer's entry for a key.
pub(super) struct Version<'a> {
    pub key: Rc<[u8]>,
    pub layer: usize,
    pub change: Change<'a>,
}

/// A reader that moves through one range in one direction.
pub(crate) struct Cursor<D: Disk, R: Runtime> {
    /// Oldest first. Until the first read, the only one may be a stack.
    layers: Vec<Layer<D, R>>,
    /// The mean size of the items under a stack.
    item_bytes: u64,
}

struct Layer<D: Disk, R: Runtime> {
    root: RootReference,
    ahead: ReadAhead<D, R>,
    /// A run is expected to hold 1/N of what is read.
    part: Option<u64>,
    /// The current leaf, or the page that could not be read.
    at: Option<Subtree>,
    /// `None` if its filter excludes the range.
    leaf: Option<LeafPage<D>>,
}

impl<D: Disk, R: Runtime> Layer<D, R> {
    fn new(root: RootReference, ahead: ReadAhead<D, R>, part: Option<u64>) -> Self {
        Layer { root, ahead, part, at: None, leaf: None }
    }

    fn is_at(&self, wanted: &RangeHint<'_>) -> bool {
        self.at.as_ref().is_some_and(|at| {
            if wanted.reverse {
                wanted.upper.is_none_or(|upper| *at.lower < *upper)
            } else {
                at.ends_after(wanted.lower)
            }
        })
    }

    async fn seek(&mut self, mut wanted: RangeHint<'_>, item_bytes: u64) -> Result<(), TreeError> {
        if let Some(bytes) = self.ahead.on_demand_bytes {
            wanted.items = u64::MAX;
            wanted.bytes = bytes;
        } else if let Some(part) = self.part {
            // The parents of a run know how many entries its leaves have, but not how large those are uncompressed.
            let items = wanted.items.min(wanted.bytes.checked_div(item_bytes).unwrap_or(u64::MAX));
            wanted.items = items / part;
            wanted.bytes = wanted.bytes.min(4 * BURST_BYTES as u64) / part;
        }
        let at = self.at.insert(Subtree::of_root(&self.root));
        self.leaf = seek(&mut self.ahead, &self.root, at, wanted).await?;
        self.leaf.iter().try_for_each(|leaf| leaf.view().map(drop))
    }
}

impl<D: Disk, R: Runtime> Cursor<D, R> {
    /// A cursor over a partition's tree, which `pin` must cover. A scan's cache hits do not count as uses.
    pub(crate) fn new(pages: &Pages<D, R>, pin: Pin<D, R>, root: RootReference, is_scan: bool) -> Self {
        let ahead = ReadAhead::new(pages.clone(), pin, if is_scan { Access::Scan } else { Access::Lookup });
        Cursor { layers: vec![Layer::new(root, ahead, None)], item_bytes: 0 }
    }

    /// The window in which the rest of the range begins.
    pub(crate) async fn next(&mut self, wanted: RangeHint<'_>) -> Result<Leaf, TreeError> {
        self.seek(wanted).await?;
        let mut versions = self.versions(wanted)?.into_iter().peekable();
        let mut tombstones = 0;
        let mut items = Vec::with_capacity(versions.len());
        let mut older_bytes = 0;
        let mut hidden_bytes = 0;
        while let Some(Version { key, change, .. }) = versions.next() {
            if self.layers.len() > 1 && versions.peek().is_some_and(|newer| newer.key == key) {
                older_bytes += change.image.map_or(0, <[u8]>::len) as u64;
                continue;
            }
            match change.image {
                Some(image) => items.push((key, Rc::from(image))),
                None => (tombstones, hidden_bytes) = (tombstones + 1, hidden_bytes + older_bytes),
            }
            older_bytes = 0;
        }
        let lower = Some(self.lower().to_vec()).filter(|lower| !lower.is_empty());
        Ok(Leaf { lower, upper: self.upper().map(<[u8]>::to_vec), items, tombstones, hidden_bytes })
    }

    /// Moves to that window, reading the layers' leaves concurrently.
    pub(super) async fn seek(&mut self, wanted: RangeHint<'_>) -> Result<(), TreeError> {
        if self.layers[0].root.has_runs() {
            Box::pin(self.open_stack()).await?;
        }
        if let [only] = &mut self.layers[..] {
            return only.seek(wanted, self.item_bytes).await;
        }
        let behind = self.layers.iter_mut().filter(|layer| !layer.is_at(&wanted));
        join::all(behind.map(|layer| layer.seek(wanted, self.item_bytes))).await.into_iter().collect()
    }

    async fn open_stack(&mut self) -> Result<(), TreeError> {
        let Layer { root, ahead, .. } = &self.layers[0];
        let Stack { base, runs } = Stack::read(ahead.pages(), Some(*root)).await?;
        let counts = root.counts();
        self.item_bytes = counts.bytes / counts.items.max(1);
        let cached_bytes = ahead.pages().cache_bytes_max() / SCAN_CACHE_PART / runs.len().max(1) as u64;
        let on_demand_bytes = Some(cached_bytes.min(*SCANNED_RUN_BYTES.end()))
            .filter(|bytes| ahead.is_scan() && SCANNED_RUN_BYTES.contains(bytes));
        let runs = runs.iter().map(|run| {
            let mut ahead = ahead.sibling();
            ahead.on_demand_bytes = on_demand_bytes;
            Layer::new(run.root, ahead, Some(counts.bytes / run.weight.max(1) + 1))
        });
        let base = base.map(|base| Layer::new(base, ahead.sibling(), None));
        self.layers = base.into_iter().chain(runs).collect();
        Ok(())
    }

    /// The leaves that the current window took beyond the one that a tree without runs would have.
    pub(crate) fn extra_leaves(&self) -> u64 {
        self.layers.iter().filter(|layer| layer.leaf.is_some()).skip(1).count() as u64
    }

    #[cfg(test)]
    pub(super) fn has_used_all_leaves(&self) -> bool {
        self.layers.iter().all(|layer| layer.ahead.is_empty())
    }

    fn lower(&self) -> &[u8] {
        self.layers.iter().filter_map(|layer| Some(&layer.at.as_ref()?.lower[..])).max().unwrap_or_default()
    }

    /// The end of the current window.
    pub(crate) fn upper(&self) -> Option<&[u8]> {
        self.layers.iter().filter_map(|layer| layer.at.as_ref()?.upper.as_deref()).min()
    }

    /// The entries in both the window and the range, by key and then oldest first.
    pub(super) fn versions(&self, wanted: RangeHint<'_>) -> Result<Vec<Version<'_>>, TreeError> {
        let lower = self.lower().max(wanted.lower);
        let upper = self.upper().into_iter().chain(wanted.upper).min();
        let mut versions = Vec::new();
        let mut key = Vec::new();
        for (layer, Layer { leaf, .. }) in self.layers.iter().enumerate() {
            let Some(leaf) = leaf.as_ref().map(LeafPage::view).transpose()? else { continue };
            versions.extend(leaf.indexes(lower, upper).map(|index| {
                let change = leaf.change(index, &mut key);
                Version { key: Rc::from(&key[..]), layer, change }
            }));
        }
        if self.layers.len() > 1 {
            if self.layers[0].ahead.pages().mutant_enabled(mutants::RUNS_REORDERED) {
                versions.reverse();
            }
            sort(&mut versions);
        }
        Ok(versions)
    }
}

fn sort(versions: &mut [Version<'_>]) {
    versions.sort_by(|one, other| one.key.cmp(&other.key));
}
