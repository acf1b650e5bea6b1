//! Time, settings, and the interface through which a group queries its environment.

use crate::configuration::MemberId;
use crate::entry::{Anchor, EntryKind};
use evenkeel_model::Slot;
use rkyv::{Archive, Deserialize, Serialize};

/// Nanoseconds of a clock that never stops, not even while the machine is paused (CLOCK_BOOTTIME). Clocks of two
/// machines are never compared; only their rates matter.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct Time(pub u64);

impl Time {
    /// The time `span_ns` later.
    pub fn after(self, span_ns: u64) -> Time {
        Time(self.0.saturating_add(span_ns))
    }
}

/// Highest valid round. Reaching it would take 292 years at one election per nanosecond, so a higher one is corrupt.
/// Accepting it would block all further elections.
pub const ROUND_MAX: u64 = u64::MAX / 2;

/// Settings that all groups of a core share.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Settings {
    /// Minimum election timeout.
    pub election_wait_ns: u64,
    /// Timeout for a probe or a campaign round.
    pub election_round_ns: u64,
    /// How often a candidate repeats a round under one ballot, while a live member has not responded.
    pub campaign_repeats_max: u8,
    /// Retransmission timeout for entries.
    pub resend_ns: u64,
    /// The interval doubles while a member acknowledges nothing, up to this many timeouts.
    pub resend_backoff_max: u8,
    /// While a member has two unacknowledged accepts, new entries are batched, unless the last accept is this old. 0
    /// disables batching.
    pub batch_wait_ns: u64,
    /// Time without a quorum's support after which a leader steps down.
    pub quorum_wait_ns: u64,
    /// How often peers may report the leader reachable before a member campaigns anyway.
    pub blocked_probes_max: u8,
    /// Maximum number of entries that are proposed but not chosen.
    pub entries_in_flight_max: usize,
    pub entries_per_message_max: usize,
    /// The enabled mutant.
    #[cfg(feature = "traps")]
    pub trap: Option<Mutation>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            election_wait_ns: 100_000_000,
            election_round_ns: 200_000_000,
            campaign_repeats_max: 15,
            resend_ns: 300_000_000,
            resend_backoff_max: 4,
            batch_wait_ns: 2_000_000,
            quorum_wait_ns: 1_000_000_000,
            blocked_probes_max: 10,
            entries_in_flight_max: 4096,
            entries_per_message_max: 256,
            #[cfg(feature = "traps")]
            trap: None,
        }
    }
}

/// Support between two cores, as one of them knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Grant {
    /// Identifies an uninterrupted period of support; a lapse begins a new one. 0 means none.
    pub epoch: u64,
    /// End of the support, on this side's clock.
    pub until: Time,
}

impl Grant {
    /// Whether the support holds at `now`.
    pub fn live(&self, now: Time) -> bool {
        self.epoch != 0 && now < self.until
    }
}

/// The current state of a group's environment, queried during a step.
pub trait Environment {
    fn settings(&self) -> &Settings;

    /// The longest round trip to another region, or 0. It extends timeouts, and has no effect on safety.
    fn round_trip_ns(&self) -> u64 {
        0
    }

    /// How long this core's durable writes take at present. It extends campaigns, and has no effect on safety.
    fn write_latency_ns(&self) -> u64 {
        0
    }

    /// Whether a new entry would wait longer than `above_ns` for the link to `member`.
    fn has_backlog(&self, _member: MemberId, _above_ns: u64) -> bool {
        false
    }

    /// Whether an entry has waited on the link to `member` at some time in the last `within_ns`.
    fn is_delayed(&self, _member: MemberId, _slot: Slot, _within_ns: u64) -> bool {
        false
    }

    /// The support that the core of `member` gives this core, counted from the time of the request.
    fn received(&self, member: MemberId) -> Grant;

    /// The support that this core gives the core of `member`, counted from the arrival of the request.
    fn given(&self, member: MemberId) -> Grant;

    /// Whether `member` is known to have corrupt data. It still votes, but leads only as a last resort.
    fn is_damaged(&self, member: MemberId) -> bool;

    /// The checksum for an entry without payload that follows `previous`.
    fn seal(&self, previous: Anchor, kind: &EntryKind) -> u128;

    /// Whether a mutant is enabled.
    #[cfg(feature = "traps")]
    fn trap(&self, trap: Mutation) -> bool {
        self.settings().trap == Some(trap)
    }
}

/// Whether a mutant is enabled. Compiles to false without the `traps` feature.
macro_rules! trap {
    ($env:expr, $name:ident) => {{
        #[cfg(feature = "traps")]
        {
            $env.trap($crate::settings::Mutation::$name)
        }
        #[cfg(not(feature = "traps"))]
        {
            let _ = &$env;
            false
        }
    }};
}
pub(crate) use trap;

/// Mutants: bugs known from similar systems. The model checker must catch each.
#[cfg(feature = "traps")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mutation {
    /// A promise is sent before its record is durable.
    PromiseBeforeDurable,
    /// An acknowledgement is sent before the entries are durable.
    AcceptedBeforeDurable,
    /// A candidate asks for promises before its own is durable, so it may use the ballot twice.
    PrepareBeforeDurable,
    /// The leader counts its own vote when it submits the write.
    OwnVoteOnSubmission,
    /// The promise is stored separately from the log, and an older one comes back.
    PromiseComesBackOlder,
    /// The suffix to adopt is chosen by length before ballot.
    SuffixByLength,
    /// Reads are served before the new leader's no-op is chosen.
    ReadBeforeNoop,
    /// An acknowledgement of an old ballot counts for the present one.
    OldAcceptedCounts,
    /// An append does not check the entry before it.
    NoPreviousCheck,
    /// A second swap is proposed while one is not chosen.
    TwoSwaps,
    /// Writes are proposed after a pending swap.
    ProposePastSwap,
    /// An entry is proposed after a log's final entry.
    EntryBehindTheLast,
    /// A swap needs only a quorum of the old members.
    SwapByOldQuorum,
    /// A swap needs only a quorum of the new members.
    SwapByNewQuorum,
    /// A candidate that finds a newer configuration does not need to win phase 1 in it.
    NewerConfigurationIgnored,
    /// A member rejoins under its old id with an empty disk.
    IdentityReused,
    /// An id is used before its reservation is chosen, so two members may get it.
    NumberBeforeChosen,
    /// A group grows although only one of the two new members holds everything that is chosen.
    GrowthBeforeLearned,
    /// A log replica counts as a voter before it holds the end of the log.
    LogReplicaVotesEarly,
    /// A log replica joins although a storage replica lacks entries before the log replica's start.
    LogReplicaWithoutTail,
    /// A log replica leads, and serves reads.
    LogReplicaLeads,
    /// The holder counts a lease from the arrival of the grant.
    LeaseFromArrival,
    /// The grantor times its support from the requester's send timestamp.
    SupportFromSending,
    /// Support that has lapsed continues as if it never had.
    LapseForgotten,
    /// The clock stops while the machine is paused.
    ClockStopsInPause,
    /// A request that was sent before a read arrived, at the same clock reading, confirms the lease for it.
    EarlierRequestConfirms,
    /// A leader that has handed over continues to serve reads.
    LeaseOutlivesTransfer,
    /// A core renews its support while its log is stuck.
    StuckDiskRenews,
    /// A restarted core votes immediately, although its earlier support may still be valid.
    VoteWithoutWait,
    /// A probe that is answered with "I reach it" prevents elections for ever.
    ProbeBlocksForEver,
    /// A campaign that outlasts one round starts over with a new ballot.
    RoundNotRepeated,
    /// A member campaigns while its promise to another candidate is still being written.
    SlowVoterCampaigns,
    /// A follower assumes that everything it has accepted below the commit index is chosen.
    CommitBeyondVerified,
    /// Entries that do not chain to an installed snapshot are kept.
    TailKeptOverInstall,
    /// The commit index goes backwards.
    CommitGoesBack,
    /// Any round is accepted, and the next ballot overflows.
    RoundUnbounded,
    /// The time is accepted even if it goes backwards.
    TimeGoesBack,
    /// A member's support counts although it never acknowledged the ballot.
    SupportWithoutBinding,
    /// A bound member answers another candidate's prepare.
    BoundMemberPromises,
    /// A relinquish of an older ballot releases a member.
    AnyRelinquishUnbinds,
    /// An entry that is accepted again gets a new identity.
    IdentityFromBallot,
}
