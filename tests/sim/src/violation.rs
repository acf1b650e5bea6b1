//! The ways in which a run can fail.

use crate::cluster::CoreAddr;
use crate::watch::Ballot;
use evenkeel_history::{Explanation, final_state, reads};
use std::fmt;
use std::rc::Rc;

/// A violated guarantee.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Violation {
    /// A key's history is not linearizable.
    #[error("not linearizable: {0}")]
    NotLinearizable(Box<Explanation>),
    /// The search for an order took too long, so the result is unknown.
    #[error("undecided: the search for an order took too long for keys {0:?}")]
    Undecided(Vec<Rc<str>>),
    #[error("lost write: {0}")]
    Lost(Box<final_state::LostWrite>),
    /// A read saw something that was not chosen.
    #[error("read of what was never chosen: {0}")]
    Unchosen(Box<reads::UnwrittenRead>),
    /// A session's reads were not monotonic.
    #[error("session went back: {0}")]
    WentBack(Box<reads::NonMonotonicRead>),
    /// Two cores would serve strong reads of a partition at the same moment.
    #[error("lease exclusion: {one} and {other} both serve partition {partition} at {at_ns} ns")]
    TwoServe {
        partition: usize,
        one: CoreAddr,
        other: CoreAddr,
        /// True time.
        at_ns: u64,
    },
    /// Two partitions would answer strong reads of the same keys at the same moment.
    #[error(
        "keys served twice: {one} serves partition {first}, and {other} partition {second}, at {at_ns} ns"
    )]
    KeysServedTwice {
        first: usize,
        /// The core that serves it.
        one: CoreAddr,
        second: usize,
        /// The core that serves that.
        other: CoreAddr,
        /// True time.
        at_ns: u64,
    },
    /// Two members of a group live in one zone.
    #[error("zone shared: {one} and {other} are in one zone, and both hold partition {partition}")]
    ZoneShared { partition: usize, one: CoreAddr, other: CoreAddr },
    #[error("number reused: {one} and {other} both got member {member} of partition {partition}")]
    NumberReused { partition: usize, member: u32, one: CoreAddr, other: CoreAddr },
    /// A group relies on a new member that has learned nothing yet.
    #[error("taken in early: member {member} of partition {partition} at {place} has an empty log")]
    TakenInEarly { partition: usize, member: u32, place: CoreAddr },
    /// A group relies on a member that was dropped.
    #[error("member gone: {place} has no member {member} of partition {partition} any more")]
    Vanished {
        partition: usize,
        member: u32,
        /// The core where it was.
        place: CoreAddr,
    },
    /// A log replica does not keep what another member lacks.
    #[error(
        "let go early: log replica {member} of partition {partition} keeps nothing up to slot {upto}, and {place} \
         has slots to {end} only"
    )]
    LetGoEarly {
        partition: usize,
        /// The log replica.
        member: u32,
        /// Its last truncated slot.
        upto: u64,
        /// The core that lacks some of that.
        place: CoreAddr,
        /// The end of its log.
        end: u64,
    },
    #[error("copies differ: {one} and {other} at slot {slot} of partition {partition}")]
    CopiesDiffer { partition: usize, slot: u64, one: CoreAddr, other: CoreAddr },
    /// A member lost an acknowledged entry or a promise.
    #[error(
        "promise broken: member {member} of partition {partition} at {place} had acknowledged slot {acknowledged} \
         and promised ballot {promised:?}, and has slots to {end} and ballot {ballot:?}"
    )]
    PromiseBroken {
        partition: usize,
        member: u32,
        place: CoreAddr,
        /// The last slot that it acknowledged and that is chosen.
        acknowledged: u64,
        promised: Ballot,
        /// The end of its log.
        end: u64,
        /// The greatest ballot it knows to have promised.
        ballot: Ballot,
    },
    /// Derived data does not match the table's items.
    #[error("tables differ: {0}")]
    TablesDiffer(String),
    /// The archive gives something else than a partition held.
    #[error("archive differs: partition {partition} held something else at slot {slot}")]
    ArchiveDiffers { partition: usize, slot: u64 },
    /// The archive lacks data without reporting a gap.
    #[error("archive lacks: {0}")]
    ArchiveLacks(String),
    /// A core has seen something that must not happen.
    #[error("wrong: {0}")]
    Wrong(String),
    /// A core takes its disk to be damaged, although it is not.
    #[error("false alarm: {place} reports a corrupt disk: {what}")]
    FalseAlarm { place: CoreAddr, what: String },
    /// Too little happened for the seed to count.
    #[error("does not count: {operations} operations and {crashes} crashes in {after_s} s")]
    DoesNotCount {
        /// Operations of clients.
        operations: u64,
        /// Crashes of nodes.
        crashes: u64,
        /// Virtual seconds.
        after_s: u64,
    },
    /// An assertion of the cluster failed, or of the simulator.
    #[error("panic: {0}")]
    Panic(String),
    /// A healed cluster does not work.
    #[error("no recovery: {what} after {after_s} s without faults")]
    NoRecovery {
        what: String,
        /// Virtual seconds since it was healed.
        after_s: u64,
    },
}

/// A seed that failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub seed: u64,
    pub violation: Violation,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed={}: {}", self.seed, self.violation)
    }
}
