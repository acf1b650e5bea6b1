//! Shard-wide totals and indexes of the partitions that need attention. Both are updated incrementally, so idle
//! partitions cost nothing.

use super::run_counts::RunCounts;
use crate::engine::Counts;
use crate::partition::{Order, Partition, RecentEntries};
use evenkeel_model::PartitionId;
use std::collections::BTreeSet;

/// The totals over all partitions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) bytes: u64,
    /// The part held by log replicas.
    pub(super) waiting_bytes: u64,
    pub(super) pending_bytes: u64,
    /// Number of partitions with pending entries.
    pub(super) with_pending: u64,
    /// Memtable entries, including tombstones.
    pub(super) items: u64,
    /// The items of all trees.
    pub(super) trees: Counts,
    /// Memory of applied entries cached for follower catch-up.
    pub(super) recent_bytes: u64,
    /// Partitions with cached entries, in eviction order.
    pub(super) recent: BTreeSet<(Order, PartitionId)>,
    /// Memory charged for the caller's per-partition state.
    pub(super) remembered_bytes: u64,
    /// Partitions with WAL waypoints, ordered by their first waypoint's frame.
    pub(super) indexed: BTreeSet<(u64, PartitionId)>,
    /// Partitions that have unflushed data or pin WAL segments.
    pub(super) flushable: BTreeSet<PartitionId>,
    /// Partitions with a tree.
    pub(super) with_tree: BTreeSet<PartitionId>,
    pub(super) runs: RunCounts,
}

/// One partition's contribution to the totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Account {
    bytes: u64,
    waiting_bytes: u64,
    pending_bytes: u64,
    items: u64,
    tree: Counts,
    recent: RecentEntries,
    remembered_bytes: u64,
    waypoints: Option<u64>,
    is_flushable: bool,
    has_tree: bool,
    /// The checksum of its root page, if it has runs.
    stack: Option<u64>,
}

impl Account {
    pub(super) fn of(partition: &Partition) -> Account {
        let Partition { tail, content, status, .. } = partition;
        Account {
            bytes: content.bytes(),
            waiting_bytes: content.waiting_bytes(),
            pending_bytes: tail.pending_bytes(),
            items: content.memtable().len(),
            tree: content.tree_counts(),
            recent: tail.recent(),
            remembered_bytes: status.remembered_bytes(),
            waypoints: tail.waypoints().first_frame(),
            is_flushable: content.memtable().bytes() > 0 || tail.oldest_segment().is_some(),
            has_tree: content.tree().is_some(),
            stack: content.tree().filter(|root| root.has_runs()).map(|root| root.page.checksum),
        }
    }
}

impl Totals {
    /// Updates a partition's contribution. An absent partition contributes nothing.
    pub(super) fn change(&mut self, id: PartitionId, before: Account, now: Account) {
        self.bytes = self.bytes - before.bytes + now.bytes;
        self.waiting_bytes = self.waiting_bytes - before.waiting_bytes + now.waiting_bytes;
        self.pending_bytes = self.pending_bytes - before.pending_bytes + now.pending_bytes;
        self.with_pending = self.with_pending - before.pending_bytes.min(1) + now.pending_bytes.min(1);
        self.items = self.items - before.items + now.items;
        self.trees.items = self.trees.items - before.tree.items + now.tree.items;
        self.trees.bytes = self.trees.bytes - before.tree.bytes + now.tree.bytes;
        self.recent_bytes = self.recent_bytes - before.recent.bytes + now.recent.bytes;
        self.remembered_bytes = self.remembered_bytes - before.remembered_bytes + now.remembered_bytes;
        reorder(&mut self.recent, id, before.recent.order, now.recent.order);
        reorder(&mut self.indexed, id, before.waypoints, now.waypoints);
        set_member(&mut self.flushable, id, before.is_flushable, now.is_flushable);
        set_member(&mut self.with_tree, id, before.has_tree, now.has_tree);
        if before.stack != now.stack {
            self.runs.set_stack(id, now.stack);
        }
    }
}

/// Puts a partition on a list, or takes it off.
fn set_member(list: &mut BTreeSet<PartitionId>, id: PartitionId, was_on: bool, is_on: bool) {
    if is_on && !was_on {
        list.insert(id);
    } else if was_on && !is_on {
        list.remove(&id);
    }
}

/// Moves a partition within an ordered index, or removes it.
fn reorder<K: Ord + Copy>(
    list: &mut BTreeSet<(K, PartitionId)>,
    id: PartitionId,
    before: Option<K>,
    now: Option<K>,
) {
    if before != now {
        if let Some(before) = before {
            list.remove(&(before, id));
        }
        list.extend(now.map(|now| (now, id)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        engine::{Entry, Operation},
        limits::FROZEN_GENERATIONS_MAX,
        partitions::Partitions,
        wal::recovery::RecordLocation,
    };
    use evenkeel_model::{Generation, MemberKind, Slot};
    use std::ops::ControlFlow;

    const ONE: PartitionId = PartitionId(8);
    const OTHER: PartitionId = PartitionId(5);

    fn partitions() -> Partitions {
        let mut partitions = Partitions::new(1 << 20, 0);
        for id in [ONE, OTHER] {
            let at = Some(RecordLocation { segment: 1, frame: 1 });
            partitions.insert(id, Partition::new(Generation(1), MemberKind::Storage, Vec::new(), at));
        }
        partitions
    }

    /// Writes the same key again.
    fn append(partitions: &mut Partitions, id: PartitionId, slot: u64) {
        let operations = vec![Operation::Put { key: (*b"key").into(), image: (*b"image").into() }];
        let mut entry = Entry { slot: Slot(slot), operations: operations.into(), ..Entry::default() };
        let at = RecordLocation { segment: 1, frame: slot + 1 };
        partitions.counted(id, |partition| partition.append(&mut entry, slot.into(), at));
    }

    fn apply(partitions: &mut Partitions, id: PartitionId, slot: u64) {
        partitions.counted(id, |partition| partition.apply(Slot(slot), |_| ControlFlow::Continue(())));
    }

    /// Recomputes the totals from scratch.
    fn recount(partitions: &Partitions) -> Totals {
        let mut totals = Totals::default();
        for (&id, partition) in &partitions.map {
            totals.change(id, Account::default(), Account::of(partition));
        }
        totals
    }

    #[test]
    fn totals_are_those_of_all_partitions_after_each_change() {
        let mut partitions = partitions();
        partitions.counted(ONE, |partition| partition.tail.keep(1 << 10));
        for slot in 1..=600 {
            for id in [ONE, OTHER] {
                append(&mut partitions, id, slot);
                assert_eq!(partitions.totals, recount(&partitions), "appended {slot}");
                apply(&mut partitions, id, slot);
                assert_eq!(partitions.totals, recount(&partitions), "applied {slot}");
            }
        }
        assert_eq!((partitions.items(), partitions.totals.indexed.len()), (2, 2));
        partitions.trim_indexes(601);
        assert!(partitions.totals.indexed.is_empty());
        assert_eq!(partitions.totals, recount(&partitions));
        partitions.take(ONE);
        assert_eq!(partitions.totals, recount(&partitions));
        partitions.take(OTHER);
        assert_eq!(partitions.totals, Totals::default());
    }

    #[test]
    fn what_a_pin_folds_is_counted_once() {
        let mut partitions = partitions();
        let pin = |partitions: &mut Partitions, slot| {
            let pinned = partitions.counted(ONE, |partition| partition.content.pin(Slot(slot)));
            pinned.expect("it is here").expect("there is room for another state")
        };
        let mut pinned = Vec::new();
        let last = FROZEN_GENERATIONS_MAX as u64 + 1;
        for slot in 1..=last {
            append(&mut partitions, ONE, slot);
            apply(&mut partitions, ONE, slot);
            if slot < last {
                pinned.push(pin(&mut partitions, slot));
            }
        }
        assert_eq!(partitions.items(), last, "each state has the key");
        drop(pinned);
        pin(&mut partitions, last);
        assert_eq!(partitions.items(), last - 1);
        assert_eq!(partitions.totals, recount(&partitions));
    }

    #[test]
    fn a_partition_is_flushable_while_a_flush_would_free_space() {
        let mut partitions = partitions();
        let listed = |partitions: &Partitions| -> Vec<PartitionId> {
            partitions.flushable(None).map(|(id, _)| id).collect()
        };
        assert_eq!(listed(&partitions), [OTHER, ONE], "the log keeps the records of their creation");
        for id in [ONE, OTHER] {
            partitions.counted(id, |partition| partition.tail.release(2, 0).count());
        }
        assert!(listed(&partitions).is_empty());
        append(&mut partitions, ONE, 1);
        apply(&mut partitions, ONE, 1);
        assert_eq!(listed(&partitions), [ONE], "its table holds something");
        partitions.take(ONE);
        assert!(listed(&partitions).is_empty());
    }
}
