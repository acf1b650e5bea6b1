//! Counts coverage events on a core, each once.

use super::{LocalShard, Replicas};
use crate::names::partition_number;
use evenkeel_model::{MemberKind, ShardAddr};
use evenkeel_partition::{Body, CoreMessage, GroupMessage, TransferCounts, WalReport};
use evenkeel_paxos::ReplicaRole;
use evenkeel_storage::FlushCounts;
use std::collections::{BTreeMap, BTreeSet};

/// Events that were noticed already, so that each is counted once.
#[derive(Default)]
pub struct CountedEvents {
    segments_recycled: u64,
    read_back: u64,
    incremental: u64,
    checkpoints: u64,
    compared: u64,
    consistency_points_skipped: u64,
    /// Repairs of its route map.
    repaired: u64,
    /// Objects that it has sent to the archive, and comparisons with that.
    archived: (u64, u64),
    /// The partitions with damaged content.
    damaged: BTreeSet<usize>,
    /// The partitions whose strong reads this core would have answered at the last check.
    serving: BTreeSet<usize>,
    /// For each partition, the greatest number that a member had.
    newest: BTreeMap<usize, u32>,
}

impl Replicas {
    /// Records what arrives, if it is worth counting or remembering.
    pub(super) fn record_arrival(&self, from: ShardAddr, message: &CoreMessage) {
        match message {
            // Without items it only tells a log replica where to begin.
            CoreMessage::Group(GroupMessage { body: Body::Piece(piece), .. })
                if piece.last.is_some() && !piece.items.is_empty() =>
            {
                self.outbox.note("snapshot install");
            }
            CoreMessage::Log(WalReport::Report(end)) => {
                let mut reported = self.reported.borrow_mut();
                let frame = reported.entry(from).or_default();
                *frame = end.frame.max(*frame);
            }
            _ => {}
        }
    }

    /// Counts what has happened since the last call.
    pub fn notice(&self, shard: &LocalShard) {
        if let Some(difference) = shard.take_differences().first() {
            self.outbox.watch().report(format!("members are taken for different: {difference:?}"));
        }
        let TransferCounts { incremental, mismatches, .. } = shard.transfer_counts();
        if mismatches > 0 {
            // The fallback to a full snapshot would hide the fault.
            self.outbox
                .watch()
                .report(format!("an incremental snapshot does not match the data of {}", self.at));
        }
        let mut counted = self.counted.borrow_mut();
        let compared = shard.comparison_counts().0;
        let (recycled, read_back) =
            (shard.statistics().segments_recycled, shard.statistics().entries_read_back);
        let FlushCounts { checkpoints, consistency_points_skipped, .. } = shard.checkpoints();
        let repaired = self
            .node
            .get()
            .and_then(|node| node.with_updater(|map_updater| map_updater.counts().repaired))
            .unwrap_or(0);
        for (event, now, before) in [
            ("segment wrap", recycled, std::mem::replace(&mut counted.segments_recycled, recycled)),
            ("entry read back", read_back, std::mem::replace(&mut counted.read_back, read_back)),
            ("incremental snapshot", incremental, std::mem::replace(&mut counted.incremental, incremental)),
            ("checkpoint", checkpoints, std::mem::replace(&mut counted.checkpoints, checkpoints)),
            (
                "members compared by their leader",
                compared,
                std::mem::replace(&mut counted.compared, compared),
            ),
            (
                "mark passed over",
                consistency_points_skipped,
                std::mem::replace(&mut counted.consistency_points_skipped, consistency_points_skipped),
            ),
            ("map repaired by its hash", repaired, std::mem::replace(&mut counted.repaired, repaired)),
        ] {
            (before..now).for_each(|_| self.outbox.note(event));
        }
        self.count_archive(&mut counted);
        for local in shard.partitions() {
            let partition = partition_number(local.row().id);
            let members = local.redirect().members;
            let newest = members
                .descriptors()
                .max_by_key(|descriptor| descriptor.member)
                .expect("a group has members");
            let before = counted.newest.insert(partition, newest.member.0);
            if local.serves() && before.is_some_and(|before| before < newest.member.0) {
                self.outbox.note("swap");
                if newest.kind == MemberKind::Log {
                    self.outbox.note("log replica stood in");
                }
            }
            if local.is_damaged() {
                counted.damaged.insert(partition);
            } else if counted.damaged.remove(&partition) {
                self.outbox.note("damaged content copied again");
            }
            if local.serves() {
                counted.serving.insert(partition);
            } else if counted.serving.remove(&partition) && local.role() == ReplicaRole::Leader {
                self.outbox.note("lease lapse");
            }
        }
    }

    /// Counts archive events. The archive must never differ from all replicas.
    fn count_archive(&self, counted: &mut CountedEvents) {
        let Some(archiver) = self.node.get().and_then(|node| node.service.context.archive.archiver().ok())
        else {
            return;
        };
        let counts = archiver.counts();
        if counts.differences.get() > 0 {
            self.outbox.watch().report(format!("{} differs from the archive, and so do all copies", self.at));
        }
        let (objects, references) = (counts.objects.get(), counts.references.get());
        let before = std::mem::replace(&mut counted.archived, (objects, references));
        (before.0..objects).for_each(|_| self.outbox.note("object archived"));
        (before.1..references).for_each(|_| self.outbox.note("copies held against the archive"));
    }
}
