//! The messages between members of a group.
//!
//! Messages are plain values. If a message carries entries, these are stored beside it: in the
//! [`Output`](crate::Output) that sends it, or in the input that delivers it. The shell adds payloads,
//! checks checksums, and names the sender of a message. Shells send messages to each other as rkyv archives.

use crate::configuration::{Configuration, MemberId};
use crate::entry::Anchor;
use evenkeel_model::{Ballot, Generation, Slot};
use rkyv::{Archive, Deserialize, Serialize};

/// A message. Links may lose, repeat and reorder messages.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Phase 1a: promise to accept nothing below `ballot`, and tell me what you have accepted.
    Prepare {
        /// The candidate's ballot.
        ballot: Ballot,
        generation: Generation,
        /// The candidate knows the log to be chosen up to here.
        chosen: Anchor,
    },
    /// Phase 1b. Carries the accepted entries following `after`.
    Promise {
        /// The candidate's ballot.
        ballot: Ballot,
        /// The sender knows the log to be chosen up to here.
        chosen: Anchor,
        /// The members as of `chosen`.
        configuration: Configuration,
        /// The entry before the first one carried.
        after: Anchor,
    },
    /// Phase 2a. Carries the entries following `after`. If empty, it only requests an acknowledgement.
    Accept {
        /// The leader's ballot.
        ballot: Ballot,
        generation: Generation,
        /// The entry before the first one carried.
        after: Anchor,
        /// The leader knows its log to be chosen up to here.
        chosen: Slot,
    },
    /// Phase 2b: the sender's durable log equals the leader's up to a slot.
    Accepted {
        /// The leader's ballot.
        ballot: Ballot,
        /// The last slot up to which the logs are equal.
        upto: Slot,
        /// The epoch of support under which the sender has bound itself; 0 if it has not.
        epoch: u64,
    },
    /// The sender could not append an accept to its log: resend from after `chosen`.
    Behind {
        /// The leader's ballot.
        ballot: Ballot,
        /// The sender knows the log to be chosen up to here.
        chosen: Slot,
    },
    /// `ballot` is rejected.
    Nack {
        /// The rejected ballot.
        ballot: Ballot,
        /// The ballot that the sender has promised.
        promised: Ballot,
    },
    /// The log is chosen up to here. Valid at any time and from any sender, so it may be delayed and piggybacked.
    Commit {
        /// The last chosen entry the sender knows.
        chosen: Anchor,
    },
    /// The sender has lost the leader of `ballot` and asks whether the receiver reaches it.
    Probe {
        /// The last leader's ballot.
        ballot: Ballot,
    },
    ProbeReply {
        /// The ballot of the probe.
        ballot: Ballot,
        /// The ballot of the leader that the sender reaches; the lowest ballot if there is none.
        leader: Ballot,
    },
    /// The leader of `ballot` has stopped: members that are bound to it are released.
    Relinquish {
        /// The leader's ballot.
        ballot: Ballot,
        /// The member that should lead now.
        to: Option<MemberId>,
    },
    /// A candidate that has won asks for the part of the log it must adopt.
    Fetch {
        /// The candidate's ballot.
        ballot: Ballot,
        /// The last entry that the candidate has.
        after: Anchor,
        /// The last slot that it wants.
        upto: Slot,
    },
    /// The requested entries following `after`, or a prefix of them.
    Entries {
        /// The candidate's ballot.
        ballot: Ballot,
        /// The entry before the first one carried, as requested.
        after: Anchor,
    },
    /// The sender's log starts after `base`, beyond the end of the receiver's, which must restart there. A log replica
    /// does so immediately; a storage replica needs a snapshot.
    Begin {
        /// The ballot of the leader or candidate.
        ballot: Ballot,
        /// A chosen entry.
        base: Anchor,
        /// The members as of `base`.
        configuration: Configuration,
    },
}
