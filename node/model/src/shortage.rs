//! What a write can wait for before it is proposed.

use std::fmt;

macro_rules! shortages {
    ($($variant:ident = $name:literal, $description:literal;)*) => {
        /// A resource that is short. It labels the wait in metrics, slow-request records and errors.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Shortage {
            $(#[doc = $description] $variant,)*
        }

        impl Shortage {
            /// All shortages. Responses carry a position in this list, so new ones go at its end.
            pub const ALL: [Shortage; [$($name),*].len()] = [$(Shortage::$variant),*];

            /// Its label.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Shortage::$variant => $name,)*
                }
            }

            /// What it means, as a clause of a message.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Shortage::$variant => $description,)*
                }
            }
        }
    };
}

shortages! {
    WalQueue = "wal_queue", "the WAL queue is full";
    WalSpace = "wal_space", "the WAL is full, or the partition exceeds its share of it";
    Flush = "flush", "writes outpace the flushes of the memtables";
    Quorum = "quorum", "too few replicas of the partition have persisted earlier writes";
    FollowerMemory = "follower_memory", "writes outpace the flushes of a follower that the quorum needs";
    FollowerDisk = "follower_disk", "the writes in flight may fill the disks of the followers";
    Link = "link", "the network links to the other replicas are saturated";
    CatchUp = "catch_up", "writes to this partition are throttled while a replica catches up";
    LogReplica = "log_replica", "only one replica of the partition is up to date";
    Membership = "membership", "a membership change is not yet durable on a quorum";
    Cpu = "cpu", "the core is saturated, and the partition has exceeded its allocated capacity";
}

impl Shortage {
    /// The shortage with this [label](Self::name).
    pub fn from_name(name: &str) -> Option<Shortage> {
        Shortage::ALL.into_iter().find(|shortage| shortage.name() == name)
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
