//! Quarantined partitions: they take no records, are neither flushed nor scrubbed, and can still be dropped.
//!
//! The first checkpoint of such a partition [spills](spill) its unflushed state instead of building a tree, which
//! frees its memtable and unpins the WAL. Every start loads the spill again. If the partition is no longer quarantined
//! then, it continues where it stopped, and its next checkpoint frees the spill.
//!
//! The caller decides at each start which partitions are quarantined, and which kinds of work are held back for all of
//! them. No data depends on those decisions.

pub(super) mod spill;

use super::checkpoint::TreeWriter;
use super::damage::ContentVersion;
use super::records::rewrite_pending;
use super::state::write_state;
use super::{Engine, RecoveredPartition, Recovery};
use crate::partition::frozen::{Frozen, Isolation};
use crate::{
    Activity,
    error::Refused,
    pace::Pacer,
    partition::Partition,
    space::{Batch, ManifestRow, PageReference, SpaceError, StateReference},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::{collections::HashMap, rc::Rc};

/// The quarantine state of a shard.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// The chunks of each spill, by its index.
    pub(super) chunks: HashMap<PageReference, Vec<StateReference>>,
    held_back: Vec<Activity>,
    failing: Vec<PartitionId>,
}

impl Quarantine {
    pub(crate) fn is_held_back(&self, id: PartitionId, activity: Activity) -> bool {
        self.held_back.contains(&activity) && id != PartitionId::CATALOGUE
    }
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Quarantines a partition, as recovery found it, until the engine is closed. Call it before anything else is done
    /// with the partition. The catalogue is never quarantined.
    pub fn quarantine(&self, found: &RecoveredPartition) {
        if found.id == PartitionId::CATALOGUE || self.inner.state.is_quarantined(found.id) {
            return;
        }
        self.inner.state.partitions.borrow_mut().counted(found.id, |partition| {
            partition.clear_pending();
            if has_spill(partition) && partition.tail.oldest_segment().is_none() {
                partition.content.replace(partition.content.tree());
                partition.status.isolation = Isolation::Spilled;
            } else {
                partition.status.isolation = Isolation::Unsaved(Rc::new(found.clone()));
            }
        });
    }

    /// Holds back a kind of work for all partitions but the catalogue, until the engine is closed. The engine then starts
    /// no such flush or scrub. For other kinds, the caller must [check](Self::is_held_back).
    pub fn hold_back(&self, activity: Activity) {
        self.inner.state.partitions.borrow_mut().quarantine.held_back.push(activity);
    }

    pub fn is_held_back(&self, id: PartitionId, activity: Activity) -> bool {
        self.inner.state.partitions.borrow().quarantine.is_held_back(id, activity)
    }

    /// Whether any kind of work is held back.
    #[inline]
    pub fn holds_back_work(&self) -> bool {
        !self.inner.state.partitions.borrow().quarantine.held_back.is_empty()
    }

    /// Stops even the spill of a quarantined partition, for when that panics too. The partition then pins the WAL.
    pub fn suspend_checkpoints(&self, id: PartitionId) {
        if let Some(partition) = self.inner.state.partitions.borrow_mut().get_mut(id) {
            partition.content.back_off(u64::MAX);
            partition.content.begin_flush();
        }
    }

    /// Returns the spilled partitions that are not quarantined to service, by writing their pending entries to the WAL
    /// again. One whose entries find no space stays quarantined. Call it once, before any record is written.
    ///
    /// Returns the partitions that should be checkpointed now, to write their spill, to replace it, or to bring their
    /// row up to a tree that the replay has flushed.
    pub fn finish_recovery(&self, recovery: &Recovery) -> Vec<PartitionId> {
        for found in &recovery.partitions {
            if self.log_spilled_entries(found.id).is_err() {
                self.quarantine(found);
            }
        }
        let is_ahead = |id, partition: &Partition| {
            // A physical split gives the children of a split their rows.
            partition.status.part_of().is_none() && recovery.flushed_partitions.binary_search(&id).is_ok()
        };
        let is_due = |id, partition: &Partition| match partition.status.isolation {
            Isolation::InService => has_spill(partition) || is_ahead(id, partition),
            Isolation::Unsaved(_) => partition.can_flush(),
            Isolation::Spilled => false,
        };
        let partitions = self.inner.state.partitions.borrow();
        let ids = recovery.partitions.iter().map(|found| found.id);
        ids.filter(|&id| partitions.get(id).is_some_and(|partition| is_due(id, partition))).collect()
    }

    fn log_spilled_entries(&self, id: PartitionId) -> Result<(), Refused> {
        let mut log = self.inner.state.log.borrow_mut();
        let logged = self.inner.state.partitions.borrow_mut().counted(id, |partition| {
            let is_logged = partition.tail.pending().all(|(_, _, at)| at.segment != spill::NOT_LOGGED);
            if is_logged { Ok(()) } else { rewrite_pending(&mut log, id, partition) }
        });
        logged.unwrap_or(Ok(()))
    }

    /// Makes every flush of a partition panic, to test how a node contains that.
    pub fn inject_flush_panic(&self, id: PartitionId) {
        self.inner.state.partitions.borrow_mut().quarantine.failing.push(id);
    }
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// Spills a frozen state if its partition is quarantined, and completes its row except for the tree. Returns whether
    /// it did; otherwise the caller flushes.
    pub(super) async fn spill_if_quarantined(
        &self,
        batch: &mut Batch<D, R>,
        of: ContentVersion,
        frozen: &mut Frozen,
        pace: &Pacer<D, R>,
    ) -> Result<bool, SpaceError> {
        let Isolation::Unsaved(found) = &frozen.isolation else {
            assert!(
                !self.state.partitions.borrow().quarantine.failing.contains(&of.id),
                "injected flush panic"
            );
            return Ok(false);
        };
        assert_eq!(
            (found.id, found.applied.slot),
            (of.id, frozen.checkpoint.applied),
            "quarantine changes nothing"
        );
        let chunks = spill::write(batch, found, &frozen.memtable, pace).await?;
        let index =
            write_state(batch, &spill::encode_index(&chunks)).await?.expect("an index is never empty");
        frozen.checkpoint.set_spill(index);
        self.state.partitions.borrow_mut().quarantine.chunks.insert(index.page, chunks);
        Ok(true)
    }
}

fn has_spill(partition: &Partition) -> bool {
    partition.content.checkpoint().is_some_and(ManifestRow::is_spill)
}
