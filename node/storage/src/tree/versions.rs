//! Walks a key range of several layers in ascending order, and yields all versions of each key without copying them.

use super::change::Change;
use super::compare::KeyRange;
use super::pages::{LeafPage, TreeError};
use super::read::{RangeHint, seek};
use super::read_ahead::ReadAhead;
use super::subtree::Subtree;
use crate::key_prefixes::head_of;
use crate::mutants;
use crate::space::RootReference;
use evenkeel_host::{Disk, Runtime};

/// A layer reads this far beyond what is expected of it, and goes on in such steps. Each further read costs about as much.
const EXTRA_BYTES: u64 = 32 * 1024;

pub(super) struct Versions<D: Disk, R: Runtime> {
    /// Oldest first.
    layers: Vec<Layer<D, R>>,
    /// The layers that have the current key, oldest first.
    current: Vec<usize>,
    upper: Option<Vec<u8>>,
    is_reordered: bool,
}

struct Layer<D: Disk, R: Runtime> {
    root: RootReference,
    ahead: ReadAhead<D, R>,
    /// The stored bytes that will probably still be read.
    expected_bytes: u64,
    /// `None` at the end of the range.
    leaf: Option<LeafPage<D>>,
    /// Where the next leaf begins.
    next_key: Option<Vec<u8>>,
    /// The leaf's entries that are left within the range.
    indexes: std::ops::Range<usize>,
    /// The key of the first of those, and its [head](head_of).
    key: Vec<u8>,
    head: u64,
}

impl<D: Disk, R: Runtime> Layer<D, R> {
    /// Moves to the first leaf from `next_key` on that has entries in the range.
    async fn read_leaf(&mut self, upper: Option<&[u8]>) -> Result<(), TreeError> {
        self.leaf = None;
        while let Some(lower) = self.next_key.take().filter(|next| upper.is_none_or(|upper| **next < *upper))
        {
            let bytes = self.expected_bytes.saturating_add(EXTRA_BYTES);
            let wanted = RangeHint { lower: &lower, upper, reverse: false, items: u64::MAX, bytes };
            let mut at = Subtree::of_root(&self.root);
            let leaf = seek(&mut self.ahead, &self.root, &mut at, wanted).await?;
            self.expected_bytes = self.expected_bytes.saturating_sub(at.child.page.extent.bytes() as u64);
            self.next_key = at.upper;
            let Some(leaf) = leaf else { continue };
            self.indexes = leaf.view()?.indexes(&lower, upper);
            if !self.indexes.is_empty() {
                self.leaf = Some(leaf);
                self.load_key();
                break;
            }
        }
        Ok(())
    }

    fn load_key(&mut self) {
        let leaf = self.leaf.as_ref().expect("it has entries");
        leaf.validated_view().change(self.indexes.start, &mut self.key);
        self.head = head_of(&self.key);
    }
}

impl<D: Disk, R: Runtime> Versions<D, R> {
    /// Starts at the first key of `range`. `layers` are the roots, oldest first, each with the stored bytes to read ahead.
    pub async fn open(
        ahead: &ReadAhead<D, R>,
        layers: impl Iterator<Item = (RootReference, u64)>,
        range: &KeyRange,
    ) -> Result<Self, TreeError> {
        let layer = |(root, expected_bytes)| Layer {
            root,
            ahead: ahead.sibling(),
            expected_bytes,
            leaf: None,
            next_key: Some(range.lower.clone()),
            indexes: 0..0,
            key: Vec::new(),
            head: 0,
        };
        let mut versions = Versions {
            layers: layers.map(layer).collect(),
            current: Vec::new(),
            upper: range.upper.clone(),
            is_reordered: ahead.pages().mutant_enabled(mutants::RUNS_REORDERED),
        };
        for layer in &mut versions.layers {
            layer.read_leaf(range.upper.as_deref()).await?;
        }
        versions.find_least();
        Ok(versions)
    }

    /// The current key; `None` at the end of the range.
    pub fn key(&self) -> Option<&[u8]> {
        self.current.first().map(|&layer| &self.layers[layer].key[..])
    }

    /// The versions of the current key with the indexes of their layers, oldest first.
    pub fn changes(&self) -> impl Iterator<Item = (usize, Change<'_>)> {
        self.current.iter().map(|&index| {
            let layer = &self.layers[index];
            let leaf = layer.leaf.as_ref().expect("it has the key");
            (index, leaf.validated_view().value(layer.indexes.start))
        })
    }

    /// Moves to the next key.
    pub async fn advance(&mut self) -> Result<(), TreeError> {
        for &index in &self.current {
            let layer = &mut self.layers[index];
            layer.indexes.start += 1;
            if layer.indexes.is_empty() {
                layer.read_leaf(self.upper.as_deref()).await?;
            } else {
                layer.load_key();
            }
        }
        self.find_least();
        Ok(())
    }

    fn find_least(&mut self) {
        self.current.clear();
        let live = || self.layers.iter().enumerate().filter(|(_, layer)| layer.leaf.is_some());
        // Most keys differ in their heads.
        let Some(head) = live().map(|(_, layer)| layer.head).min() else { return };
        for (index, layer) in live().filter(|(_, layer)| layer.head == head) {
            match self.current.first().map(|&least| layer.key.cmp(&self.layers[least].key)) {
                Some(std::cmp::Ordering::Greater) => continue,
                Some(std::cmp::Ordering::Less) => self.current.clear(),
                _ => {}
            }
            self.current.push(index);
        }
        if self.is_reordered {
            self.current.reverse();
        }
    }
}
