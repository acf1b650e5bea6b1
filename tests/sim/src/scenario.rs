//! Scenarios: small clusters with only the few faults that one rare path needs.
//!
//! An ordinary seed spreads its faults over about thirty kinds, so some mutants survive hundreds of seeds. In its
//! scenario a mutant dies within a few, also after a change has shifted every schedule.

use crate::client::Workload;
use crate::cluster::{REPLICAS, Shape, Throttle};
use crate::swarm::{RouteUpdates, Swarm};

/// The faults that a run concentrates on. Nodes crash in all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Scenario {
    /// No other faults.
    Crashes,
    /// The same with little traffic besides that of table features and backups.
    Quiet,
    /// The cluster and the faults that the seed draws.
    Mixed,
    /// Lost messages, so that clients resend increments.
    MessageLoss,
    /// The same with partition splits.
    LossySplits,
    /// Power cuts while several large WAL frames are in flight.
    TornFrames,
    /// Long isolations beside spare nodes, which host log replicas.
    LogReplicas,
    /// Metadata servers that restart, and get route updates only from anti-entropy.
    AntiEntropy,
    /// Disks restored from older copies.
    OldDisks,
    /// Corrupt WAL frames.
    CorruptWal,
    /// Corrupt pages.
    CorruptPages,
    /// Failed WAL appends.
    FailedAppends,
    /// Power cuts while disks are slow.
    PowerCuts,
    /// Disks that are always slow, so that many entries are in flight, and few crashes.
    SlowDisks,
    /// The same with partition splits.
    SlowSplits,
    /// Replicas that miss puts and deletes, and catch up by incremental snapshots.
    CatchUp,
    /// Paused machines.
    Pauses,
    /// The same on machines that cannot detect it.
    HiddenPauses,
    /// Leader changes while writes are in flight and being retried.
    Failovers,
    /// Lost responses, so that old writes are retried on restarted or new leaders.
    LostResponses,
    /// Conditional writes on leaders that are cut off.
    Isolation,
    /// Regions up to 200 ms apart, which are cut off.
    Stretched,
    /// Nodes that are lost and replaced.
    Replacements,
    /// Delayed commands to drop replicas that have been replaced.
    LateDrops,
    /// Partition splits while wall clocks step.
    ClockSteps,
    /// Partition splits.
    Splits,
    /// Metadata servers that lag behind splits and get route updates only from leaders.
    Metadata,
    /// A low throughput limit per partition.
    PartitionLimit,
    /// A low throughput limit of the table.
    TableLimit,
    /// Nodes that restart without one of their drives.
    LostDrives,
    /// Nodes that gain shards while tables are created.
    AddedShards,
}

impl Scenario {
    pub(crate) const PARTITION_LIMIT: Throttle = Throttle::Partition(40);
    pub(crate) const TABLE_LIMIT: Throttle = Throttle::Table(30);

    /// Whether a few hundred operations suffice to detect its mutants.
    pub(crate) fn is_short(self) -> bool {
        !matches!(
            self,
            Scenario::Mixed
                | Scenario::CorruptWal
                | Scenario::LostDrives
                | Scenario::AddedShards
                | Scenario::CatchUp
                | Scenario::OldDisks
        )
    }

    /// Replaces what the seed has drawn.
    pub(crate) fn apply(self, shape: &mut Shape, swarm: &mut Swarm, workload: &mut Workload) {
        if self == Scenario::Mixed {
            return;
        }
        let has_spares = matches!(
            self,
            Scenario::LogReplicas
                | Scenario::Pauses
                | Scenario::Replacements
                | Scenario::LateDrops
                | Scenario::Metadata
        );
        let nodes = if has_spares { 2 * REPLICAS } else { REPLICAS };
        (shape.nodes, shape.cores, shape.partitions) = (nodes, 1, nodes);
        *swarm = Swarm { fault_pause_ns: 300_000_000, ..Swarm::calm() };
        shape.throttle = Throttle::None;
        workload.eager_retry = self == Scenario::LostResponses;
        workload.think_ns_max = workload.think_ns_max.max(40_000_000);
        match self {
            Scenario::Crashes | Scenario::Mixed => {}
            Scenario::Quiet => workload.think_ns_max = 2_000_000_000,
            Scenario::MessageLoss => (swarm.drop, workload.increments) = (50_000, 5),
            Scenario::LossySplits => {
                (swarm.splits, swarm.drop, swarm.fault_pause_ns, shape.keys) =
                    (true, 150_000, 2_000_000_000, 6);
                (workload.reads, workload.conditional, workload.increments) = (4, 0, 10);
                workload.think_ns_max = 10_000_000;
            }
            Scenario::TornFrames => {
                (swarm.power_cuts, swarm.mass_crashes, swarm.always_slow) = (true, true, true);
                (swarm.down_ns_max, shape.keys, shape.padding_bytes) = (500_000_000, 6, 3000);
                (workload.reads, workload.think_ns_max) = (0, 10_000_000);
            }
            Scenario::LogReplicas => {
                (swarm.isolation, swarm.drop) = (true, 50_000);
                (swarm.fault_ns_min, swarm.fault_pause_ns) = (2_500_000_000, 500_000_000);
                (workload.reads, workload.think_ns_max) = (10, 160_000_000);
            }
            Scenario::AntiEntropy => {
                (swarm.metadata, swarm.transfers, swarm.updates) = (true, true, RouteUpdates::Compared);
            }
            Scenario::OldDisks => swarm.old_copies = true,
            Scenario::CorruptWal => (swarm.corrupt_frames, swarm.fault_pause_ns) = (true, 100_000_000),
            Scenario::CorruptPages => {
                (swarm.corrupt_pages, shape.cache_bytes, shape.keys) = (true, 8 * 1024, 6);
                (swarm.down_ns_max, workload.think_ns_max) = (10_000_000, 200_000_000);
            }
            Scenario::FailedAppends => swarm.failed_appends = true,
            Scenario::PowerCuts => {
                (swarm.power_cuts, swarm.mass_crashes, swarm.always_slow) = (true, true, true);
                (swarm.fault_pause_ns, swarm.down_ns_max) = (150_000_000, 30_000_000);
                workload.think_ns_max = 10_000_000;
            }
            Scenario::SlowDisks | Scenario::SlowSplits => {
                (swarm.always_slow, swarm.fault_pause_ns) = (true, 2_000_000_000);
                (swarm.splits, shape.keys) = (self == Scenario::SlowSplits, 6);
            }
            Scenario::LostDrives => {
                // Long enough for a shard to heal, so that another drive may fail.
                swarm.fault_pause_ns = 1_500_000_000;
                // Some seeds have a spare node, and some have splits.
                shape.nodes += usize::from(shape.cache_bytes > 8 * 1024);
                (shape.cores, shape.partitions) = (2, 2 * shape.nodes);
                (swarm.lost_drives, swarm.power_cuts, swarm.splits) = (true, true, shape.keys > 1);
            }
            Scenario::AddedShards => (shape.cores, swarm.added_shards, swarm.tables) = (2, true, true),
            Scenario::CatchUp => {
                (swarm.isolation, shape.keys, workload.hot_once_in) = (true, 6, 2);
                // A few writes exceed the log in memory.
                shape.padding_bytes = shape.padding_bytes.max(1000);
                (workload.reads, workload.conditional, workload.increments, workload.deletes) = (4, 0, 0, 6);
            }
            Scenario::HiddenPauses => {
                (shape.hides_pauses, swarm.pauses, swarm.down_ns_max) = (true, true, 10_000_000);
                (swarm.fault_ns_min, swarm.fault_pause_ns) = (2_000_000_000, 2_000_000_000);
                // Some clients sleep through a failover, and then ask the former leader.
                (workload.think_ns_max, shape.keys) = (2_000_000_000, 1);
            }
            Scenario::Pauses => {
                (swarm.pauses, swarm.down_ns_max, workload.think_ns_max) = (true, 10_000_000, 300_000_000);
                // Longer than a failover.
                (swarm.fault_ns_min, swarm.fault_pause_ns) = (2_500_000_000, 1_000_000_000);
            }
            Scenario::Failovers => {
                (swarm.transfers, swarm.slow_disks, swarm.always_slow) = (true, true, true);
                (workload.increments, shape.keys, shape.cache_bytes) = (5, 1, 8 * 1024);
            }
            Scenario::LostResponses => {
                (swarm.mutes, swarm.fault_pause_ns, swarm.down_ns_max) = (true, 500_000_000, 30_000_000);
                (workload.reads, workload.conditional, workload.increments) = (4, 0, 10);
                workload.think_ns_max = 160_000_000;
            }
            Scenario::Isolation => {
                (swarm.isolation, swarm.always_slow, workload.conditional, shape.keys) = (true, true, 5, 1);
                (swarm.fault_ns_min, swarm.fault_pause_ns) = (1_500_000_000, 800_000_000);
            }
            Scenario::Stretched => {
                (swarm.isolation, swarm.transfers, swarm.fault_pause_ns) = (true, true, 2_000_000_000)
            }
            Scenario::Replacements => (swarm.emptied_disks, swarm.late_drops) = (true, true),
            Scenario::LateDrops => (swarm.late_drops, workload.think_ns_max) = (true, 320_000_000),
            Scenario::ClockSteps => {
                (swarm.wall_jumps, swarm.splits, shape.keys) = (true, true, 6);
                workload.think_ns_max = 160_000_000;
            }
            Scenario::Splits => (swarm.splits, shape.keys) = (true, 6),
            Scenario::Metadata => {
                (swarm.fault_pause_ns, swarm.updates, swarm.drop) =
                    (1_000_000_000, RouteUpdates::Reported, 200_000);
                (swarm.splits, swarm.transfers, shape.keys, workload.operations) = (true, true, 6, 100);
            }
            Scenario::PartitionLimit | Scenario::TableLimit => {
                shape.throttle = if self == Scenario::TableLimit {
                    Scenario::TABLE_LIMIT
                } else {
                    Scenario::PARTITION_LIMIT
                };
                (swarm.fault_pause_ns, shape.keys, workload.think_ns_max) = (2_000_000_000, 6, 10_000_000);
                (workload.reads, workload.conditional, workload.hot_once_in) = (2, 0, 1);
            }
        }
    }
}
