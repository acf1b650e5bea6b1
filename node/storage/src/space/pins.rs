//! Decides which released blocks a reader may still reach.
//!
//! A pin holds the blocks that its partition releases at or after its checkpoint. A pin without a partition holds those of
//! all partitions. Held blocks wait with the oldest pin that holds them, so they delay no others.

use super::free::ExtentSet;
use evenkeel_model::PartitionId;
use std::collections::VecDeque;

/// What released blocks were part of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// Any tree, so every pin holds them.
    #[default]
    Unknown,
    /// A manifest, which no pin holds.
    Manifest,
    Partition(PartitionId),
    /// A dropped partition, whose space returns to the file system.
    Dropped(PartitionId),
}

/// Blocks that checkpoint `sequence` releases.
#[derive(Debug)]
pub(super) struct Released {
    pub(super) origin: Origin,
    pub(super) sequence: u64,
    pub(super) blocks: ExtentSet,
}

/// What a pin holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PinKey {
    pub(super) partition: Option<PartitionId>,
    pub(super) sequence: u64,
}

/// All pins with one key.
#[derive(Debug)]
struct PinGroup {
    key: PinKey,
    count: u64,
    /// The key's partition, until that is split.
    scope: Option<PartitionId>,
    held: Vec<Released>,
}

impl PinGroup {
    fn holds(&self, released: &Released) -> bool {
        let reaches = match released.origin {
            Origin::Unknown => true,
            Origin::Manifest => false,
            Origin::Partition(id) | Origin::Dropped(id) => self.scope.is_none_or(|scope| scope == id),
        };
        reaches && self.key.sequence <= released.sequence
    }
}

/// The pins of a page file, and its durably released blocks.
#[derive(Debug, Default)]
pub(super) struct Pins {
    /// Oldest first. There is at most one per read or snapshot in progress.
    groups: Vec<PinGroup>,
    /// Not known to be held.
    candidates: VecDeque<Released>,
}

impl Pins {
    pub(super) fn add(&mut self, key: PinKey) {
        match self.groups.iter_mut().rfind(|group| group.key == key) {
            Some(group) => group.count += 1,
            None => {
                let is_newest = self.groups.last().is_none_or(|last| last.key.sequence <= key.sequence);
                assert!(is_newest, "a new pin is taken at the last durable checkpoint");
                self.groups.push(PinGroup { key, count: 1, scope: key.partition, held: Vec::new() });
            }
        }
    }

    pub(super) fn remove(&mut self, key: PinKey) {
        let index = self.groups.iter().position(|group| group.key == key);
        let index = index.expect("only what was pinned is unpinned");
        self.groups[index].count -= 1;
        if self.groups[index].count == 0 {
            self.candidates.extend(self.groups.remove(index).held);
        }
    }

    /// The checkpoint of the oldest pin.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.groups.first().map(|group| group.key.sequence)
    }

    /// The checkpoint of the oldest pin that holds this partition's pages.
    pub(super) fn oldest_on(&self, id: PartitionId) -> Option<u64> {
        let mut groups = self.groups.iter();
        groups.find(|group| group.scope.is_none_or(|scope| scope == id)).map(|group| group.key.sequence)
    }

    /// Extends the existing pins of a partition to all partitions.
    pub(super) fn widen(&mut self, id: PartitionId) {
        for group in &mut self.groups {
            group.scope.take_if(|scope| *scope == id);
        }
    }

    pub(super) fn add_released(&mut self, released: Released) {
        self.candidates.push_back(released);
    }

    /// Some blocks that no pin holds, for the caller to remove.
    pub(super) fn unreachable(&mut self) -> Option<&mut Released> {
        loop {
            let next = self.candidates.front()?;
            if next.blocks.is_empty() {
                self.candidates.pop_front();
            } else if let Some(group) = self.groups.iter_mut().find(|group| group.holds(next)) {
                group.held.extend(self.candidates.pop_front());
            } else {
                return self.candidates.front_mut();
            }
        }
    }
}
