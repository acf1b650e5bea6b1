//! The newest restorable time of each partition that is led here, from what the store has confirmed.
//!
//! A *sample* is a slot and a time: the log up to the slot has every write up to the time. The time is restorable once the
//! archive reaches the slot. An idle partition's slot is archived already, so it is always current.

use crate::context::ArchiveContext;
use crate::limits::{PARTITIONS_AT_ONCE, SAMPLE_TIMEOUT, SAMPLES_PENDING_MAX};
use crate::mutants;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, Slot, TableId, Timestamp};
use evenkeel_partition::Partition;
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Default)]
pub(crate) struct RestorableTimes(RefCell<SortedMap<PartitionId, Progress>>);

/// A partition that must be archived up to a slot now.
pub(crate) struct UrgentUpload {
    pub partition: PartitionId,
    pub generation: Generation,
    pub slot: Slot,
}

#[derive(Default)]
struct Progress {
    confirmed: Option<Timestamp>,
    /// The samples that await their upload, oldest first.
    pending: Vec<(Slot, Timestamp)>,
    /// The group's membership version at the last sample.
    members_version: Option<u32>,
    /// A slot after the last membership change. Until it is archived, only the earlier members may have some entries: a
    /// new one starts from a snapshot.
    handover: Option<Slot>,
}

impl Progress {
    fn add(&mut self, slot: Slot, time: Timestamp) {
        self.pending.pop_if(|last| last.0 == slot);
        if self.pending.len() == SAMPLES_PENDING_MAX {
            // The oldest stays, so that a slow store makes progress too.
            self.pending = self.pending.iter().copied().step_by(2).collect();
        }
        self.pending.push((slot, time));
    }

    fn confirm(&mut self, archived: Slot) {
        let count = self.pending.partition_point(|&(slot, _)| slot <= archived);
        if let Some((_, time)) = self.pending.drain(..count).next_back() {
            self.confirmed = Some(time);
        }
        self.handover = self.handover.filter(|&slot| slot > archived);
    }
}

/// Whether a group has a member that it did not start with.
fn has_new_member<D: Disk, R: Runtime>(partition: &Partition<D, R>) -> bool {
    let founders = &partition.row().founders;
    partition
        .redirect()
        .members
        .descriptors()
        .any(|member| founders.iter().all(|founder| founder.member != member.member))
}

impl RestorableTimes {
    /// Samples the partitions that are led here. Returns those of the urgent tables, and those whose progress is unknown or
    /// whose members have changed.
    pub async fn sample<D: Disk, R: Runtime>(
        &self,
        context: &ArchiveContext<D, R>,
        urgent_tables: &[TableId],
    ) -> Vec<UrgentUpload> {
        let time = context.closable_time();
        let mut led = context.shard.partitions();
        led.retain(|partition| partition.tenure().is_some());
        let is_led = |id| {
            context.engine.generation(id).is_some_and(|generation| context.led_here(id, generation).is_some())
        };
        self.0.borrow_mut().retain(|&id, _| is_led(id));
        let sample = async |partition: Rc<Partition<D, R>>| {
            context.runtime.yield_if_due().await;
            let closed =
                context.runtime.within(SAMPLE_TIMEOUT, partition.watermark(time)).await.and_then(Result::ok);
            let row = partition.row();
            let version = partition.members_version();
            let archived = context.log.borrow().known(row.id).map(|known| known.slot);
            let mut all = self.0.borrow_mut();
            let progress = all.entry(row.id).or_default();
            if progress.members_version.replace(version) != Some(version) && has_new_member(&partition) {
                progress.handover = Some(partition.applied());
            }
            if let Some((slot, time)) = closed {
                progress.add(slot, time);
            }
            if let Some(archived) = archived {
                progress.confirm(archived);
            }
            let is_urgent = archived.is_none() || urgent_tables.binary_search(&row.table).is_ok();
            let newest = progress.pending.last().filter(|_| is_urgent).map(|&(slot, _)| slot);
            let slot = newest.max(progress.handover)?;
            Some(UrgentUpload { partition: row.id, generation: row.generation, slot })
        };
        at_most(PARTITIONS_AT_ONCE, led.into_iter().map(sample)).await.into_iter().flatten().collect()
    }

    /// Each partition's restorable time in Unix milliseconds, and the partitions in a handover.
    pub fn confirmed<D: Disk, R: Runtime>(
        &self,
        context: &ArchiveContext<D, R>,
    ) -> (Vec<(PartitionId, u64)>, Vec<PartitionId>) {
        let log = context.log.borrow();
        let mut times = Vec::new();
        let mut handovers = Vec::new();
        let counts_handovers = !context.runtime.mutant_enabled(mutants::HANDOVER_IGNORED);
        for (&id, progress) in self.0.borrow_mut().iter_mut() {
            if let Some(known) = log.known(id) {
                progress.confirm(known.slot);
            }
            times.extend(progress.confirmed.map(|time| (id, time.0 / 1_000_000)));
            handovers.extend((progress.handover.is_some() && counts_handovers).then_some(id));
        }
        (times, handovers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_restorable_once_its_slot_is_archived_however_many_samples_wait() {
        let mut progress = Progress::default();
        for slot in 1..=1000 {
            progress.add(Slot(slot), Timestamp(10 * slot));
            assert!(progress.pending.len() <= SAMPLES_PENDING_MAX);
        }
        progress.confirm(Slot(0));
        assert_eq!(progress.confirmed, None);
        for archived in 1..=1000 {
            progress.confirm(Slot(archived));
            assert!(progress.confirmed.is_some_and(|time| time.0 <= 10 * archived));
        }
        assert_eq!(progress.confirmed, Some(Timestamp(10_000)));
        progress.add(Slot(1000), Timestamp(20_000));
        progress.confirm(Slot(1000));
        assert_eq!(progress.confirmed, Some(Timestamp(20_000)), "an idle partition is current");
    }
}
