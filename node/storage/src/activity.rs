//! The kinds of a replica's work. A panic is [attributed](crate::attribution) to one, and a node can
//! [hold one back](crate::Engine::hold_back) for all tables.

/// A kind of work that replicas do on their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Proposing and applying a table's settings and features.
    Settings,
    /// Applying any other entry that has content.
    Writes,
    Splits,
    /// Building trees: flushes, folds, moves and physical splits.
    Flushes,
    /// Verifying pages, and comparing replicas.
    Scrubs,
    /// Sending and receiving the snapshots of replicas.
    Snapshots,
    /// Index propagation and backfills.
    Indexes,
    Ttl,
    /// Maintaining stream shards, and trimming changes.
    Streams,
    /// Finishing abandoned transactions.
    Transactions,
    /// Starting the four above.
    Workers,
    /// Building the codes of a vector index.
    Vectors,
    /// Replicating to other regions.
    Regions,
    /// The archive's snapshots, and their verification.
    Archive,
    /// Everything else, such as consensus. A replica cannot run without it.
    Replication,
}

impl Activity {
    pub const ALL: [Activity; 15] = [
        Activity::Settings,
        Activity::Writes,
        Activity::Splits,
        Activity::Flushes,
        Activity::Scrubs,
        Activity::Snapshots,
        Activity::Indexes,
        Activity::Ttl,
        Activity::Streams,
        Activity::Transactions,
        Activity::Workers,
        Activity::Vectors,
        Activity::Regions,
        Activity::Archive,
        Activity::Replication,
    ];

    /// The name in messages, and in a node's stored panic records.
    pub fn name(self) -> &'static str {
        match self {
            Activity::Settings => "settings",
            Activity::Writes => "writes",
            Activity::Splits => "splits",
            Activity::Flushes => "flushes",
            Activity::Scrubs => "scrubs",
            Activity::Snapshots => "snapshots",
            Activity::Indexes => "indexes",
            Activity::Ttl => "ttl",
            Activity::Streams => "streams",
            Activity::Transactions => "transactions",
            Activity::Workers => "workers",
            Activity::Vectors => "vectors",
            Activity::Regions => "regions",
            Activity::Archive => "archive",
            Activity::Replication => "replication",
        }
    }
}
