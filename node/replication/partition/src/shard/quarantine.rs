//! Replicas that the engine has quarantined.
//!
//! Like a [broken](crate::shard::broken) replica, a quarantined one takes no part in its group and can be dropped. Unlike it, it
//! has lost nothing, so it keeps its member number and healing does not replace it unless an operator asks for that.

use crate::format::entry_metadata::EntryMetadata;
use crate::shard::broken::BrokenState;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{PartitionId, TableId};
use evenkeel_storage::RecoveredPartition;

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Whether the replica of a partition here is quarantined.
    pub fn is_quarantined(&self, id: PartitionId) -> bool {
        self.core.engine.is_quarantined(id)
    }

    /// The partitions whose replicas here are quarantined, by id.
    pub fn quarantined(&self) -> Vec<PartitionId> {
        let mut ids: Vec<_> =
            self.core.broken.borrow().keys().copied().filter(|&id| self.is_quarantined(id)).collect();
        ids.sort_indirect();
        ids
    }

    /// The table of a running replica. For a panic hook, which may have interrupted a change of the replicas.
    pub fn try_table_of(&self, id: PartitionId) -> Option<TableId> {
        Some(self.core.partitions.try_borrow().ok()?.get(&id)?.row().table)
    }

    /// Lets healing replace a quarantined replica, which takes a majority of its group.
    pub fn allow_rebuild(&self, id: PartitionId) {
        if let Some(replica) = self.core.broken.borrow_mut().get_mut(&id) {
            replica.is_protected = false;
        }
    }

    /// The parent of a quarantined replica's partition, the partition, and the children that its log names, in the order
    /// in which they get catalogue rows. If none has a row, the replica is an orphan. Empty if they are unknown.
    pub fn lineage(&self, id: PartitionId) -> Vec<PartitionId> {
        self.core.broken.borrow().get(&id).map(|replica| replica.lineage.clone()).unwrap_or_default()
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Registers a quarantined replica without starting it.
    pub(super) fn isolate(&self, found: &RecoveredPartition) {
        let described = self.describe(found);
        let mut lineage = Vec::new();
        if let Ok(described) = &described {
            lineage.extend(described.row.parent.into_iter().chain([found.id]));
            for entry in found.lasting.iter().chain(found.pending.iter().map(|(entry, _)| entry)) {
                if let Ok(Some(EntryMetadata::Split(split))) = EntryMetadata::of(entry)
                    && split.ends(found.id)
                {
                    lineage.extend(split.children.iter().map(|child| child.row.id));
                }
            }
        }
        let mut replica = BrokenState::new(found.clone(), described);
        replica.is_protected = true;
        replica.lineage = lineage;
        self.broken.borrow_mut().insert(found.id, replica);
    }
}
