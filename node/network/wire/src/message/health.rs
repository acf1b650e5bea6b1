//! Health reports: out-of-sync replicas, background jobs that keep failing, and old transactions.

use super::{ClusterState, ShardReport, ShardReportAck};
use evenkeel_model::{NodeId, PartitionId, ShardAddr, TableId};
use rkyv::{Archive, Deserialize, Serialize};

/// Why a replica does not count as in sync, the most serious reason first.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaCondition {
    /// It crashed its node repeatedly and is not run.
    Quarantined,
    /// Its log or its content is damaged.
    Damaged,
    /// It is receiving a snapshot.
    Snapshot,
    /// It is far behind its leader.
    Behind,
    /// It does not answer its leader.
    Unresponsive,
    /// Its node has just restarted, and its leader has not checked it yet.
    Starting,
}

impl ReplicaCondition {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quarantined => "quarantined",
            Self::Damaged => "damaged",
            Self::Snapshot => "snapshot",
            Self::Behind => "behind",
            Self::Unresponsive => "unresponsive",
            Self::Starting => "starting",
        }
    }
}

/// A replica that does not count as in sync.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ReplicaProblem {
    pub partition: PartitionId,
    pub place: ShardAddr,
    /// Why it does not count.
    pub condition: ReplicaCondition,
    /// The cause of a quarantine, or the leader that gets no answer; may be empty.
    pub reason: String,
}

/// A background job that keeps failing.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct FailingJob {
    /// Its kind, such as `ttl`.
    pub kind: String,
    /// The shard that runs it.
    pub place: ShardAddr,
    pub partition: Option<PartitionId>,
    /// Milliseconds since the first of the failed attempts.
    pub age_ms: u64,
    /// Consecutive failed attempts.
    pub attempts: u64,
    /// The latest error.
    pub error: String,
}

impl FailingJob {
    /// The data directory of the shard, if this reports that its disk is full.
    pub fn full_directory(&self) -> Option<&str> {
        (self.kind == "disk_full").then_some(self.error.as_str())
    }
}

/// A transaction that is prepared and not finished.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreparedTransaction {
    /// The partition in which it locks keys.
    pub partition: PartitionId,
    /// Milliseconds for which the current leader has known it.
    pub age_ms: u64,
}

/// The problems that one shard sees. Each report replaces the previous one.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardHealth {
    /// Replicas on this shard, and followers of partitions that it leads; a bounded number.
    pub replicas: Vec<ReplicaProblem>,
    /// Nodes with further such replicas. None of their replicas counts in partitions that they share with this shard.
    pub overflow: Vec<NodeId>,
    /// Whether the shard restarted so recently that leaders may not have reported its lag yet.
    pub is_starting: bool,
    /// Whether the shard has not caught up since it restarted.
    pub is_catching_up: bool,
    /// The jobs that have failed longest.
    pub jobs: Vec<FailingJob>,
    /// The number of all failing jobs.
    pub job_count: u64,
    /// The oldest prepared transaction in the partitions that it leads.
    pub oldest_prepared: Option<PreparedTransaction>,
}

/// A [`ShardReport`] with the shard's health.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HealthReport {
    pub report: ShardReport,
    pub health: ShardHealth,
}

/// A heartbeat that passes through a follower of the catalogue, because its shard cannot reach the leader.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RelayedReport {
    pub report: HealthReport,
}

/// The response to [`HealthReport`] and [`RelayedReport`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct HealthReportAck {
    /// The response to the report.
    pub heard: ShardReportAck,
    /// For a shard that is catching up: whether a leader may still find one of its replicas behind.
    pub is_behind: bool,
}

/// Requests a node's last panic. It needs no quorum.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskPanic {}

/// The response to [`AskPanic`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct LastPanic {
    pub panic: Option<PanicReport>,
}

/// A panic, without its message, which may quote an item.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct PanicReport {
    /// The source file, line and column.
    pub location: String,
    /// Its Unix time.
    pub at_seconds: u64,
    /// Whether the node exited. Otherwise only a request failed.
    pub is_fatal: bool,
    /// The partition that the core was working for.
    pub partition: Option<PartitionId>,
    /// The kind of request that it was serving.
    pub operation: Option<String>,
}

evenkeel_model::from_archived!(ArchivedLastPanic as LastPanic);

/// Requests the sizes of tables, as their leaders have last reported them.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct MeasureTables {
    pub names: Vec<String>,
}

/// The response to [`MeasureTables`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct TableSizes {
    /// In the order of the names; `None` if there is no such table.
    pub sizes: Vec<Option<TableSize>>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct TableSize {
    pub table: TableId,
    /// One replica of its items and of its indexes.
    pub bytes: u64,
}

evenkeel_model::from_archived!(ArchivedMeasureTables as MeasureTables, ArchivedTableSizes as TableSizes);

/// Requests the state of the cluster and its problems.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct DescribeHealth {}

/// The response to [`DescribeHealth`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ClusterHealth {
    /// Nodes and replicas.
    pub state: ClusterState,
    pub problems: Problems,
    /// Always true. If it were false, commands of release 0.4.0 would probe every replica.
    pub is_complete: bool,
}

/// Requests the lines of [`ClusterState::waiting`] with their causes.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct DescribeWaits {}

/// The response to [`DescribeWaits`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Waits {
    /// Each line with its [`WaitCause`] as a number, so that later versions may add causes.
    pub lines: Vec<(u16, String)>,
}

numbered! {
    /// What a line of [`ClusterState::waiting`] reports.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum WaitCause {
        /// A node is out of space.
        Capacity = 1,
        /// A partition cannot recover by itself.
        LostQuorum = 2,
        /// An empty node waits for an id.
        EmptyNode = 3,
        /// The progress or outcome of a table's restore.
        Restore = 4,
        /// A partition's replicas cannot be placed or moved.
        Placement = 5,
        /// Tables have point-in-time recovery, but a node has no archive.
        MissingArchive = 6,
        /// A draining node has writes that the archive lacks.
        Unarchived = 7,
    }
}

/// The problems of a cluster. The lists are bounded.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems {
    /// Out-of-sync replicas on running nodes, the most serious first.
    pub replicas: Vec<ReplicaProblem>,
    /// The number of all such replicas.
    pub replica_count: u64,
    /// The jobs that have failed longest.
    pub jobs: Vec<FailingJob>,
    /// The number of all failing jobs.
    pub job_count: u64,
    pub oldest_prepared: Option<PreparedTransaction>,
    /// The table of each partition named here, except the catalogue.
    pub tables: Vec<(PartitionId, String)>,
}

impl Problems {
    /// The longest list of replicas or jobs.
    pub const LISTED_MAX: usize = 30;

    /// Counts a replica, and lists it if it is among the most serious.
    pub fn add_replica(&mut self, replica: ReplicaProblem) {
        let rank = |replica: &ReplicaProblem| (replica.condition, replica.partition, replica.place.node);
        let at = self.replicas.partition_point(|listed| rank(listed) < rank(&replica));
        self.replicas.insert(at, replica);
        self.replicas.truncate(Self::LISTED_MAX);
        self.replica_count += 1;
    }

    /// The table of a partition that is named here.
    pub fn table(&self, partition: PartitionId) -> Option<&str> {
        self.tables.iter().find(|(id, _)| *id == partition).map(|(_, name)| name.as_str())
    }
}

evenkeel_model::from_archived!(
    ArchivedReplicaProblem as ReplicaProblem,
    ArchivedFailingJob as FailingJob,
    ArchivedPreparedTransaction as PreparedTransaction,
    ArchivedHealthReport as HealthReport,
    ArchivedHealthReportAck as HealthReportAck,
    ArchivedClusterHealth as ClusterHealth
);
