//! The actions that a step asks the shell to carry out.
//!
//! The caller owns the buffer and reuses it. So a step allocates nothing once the buffer has grown to its
//! usual size.

use crate::configuration::{Configuration, MemberId};
use crate::entry::{Anchor, Vote};
use crate::message::Message;
use crate::succession::ElectionCause;
use evenkeel_model::{Ballot, Slot};
use std::ops::Range;

/// Identifies a log write of one group. Writes complete in the order of their tokens; 0 stands for the time
/// before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// A range of entries in [`Output::entries`].
pub type Span = Range<u32>;

/// A record of the group's log. Records are written in order; a crash may keep any prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Nothing below `ballot` is accepted after this.
    Promise { ballot: Ballot },
    /// Everything up to `after` is accepted under `ballot`. Any entries in the record replace the suffix following
    /// `after`. A crash may truncate the record between entries.
    Accept {
        /// The ballot; this record also promises it.
        ballot: Ballot,
        /// The entry before the record's first one.
        after: Anchor,
        /// The log is known to be chosen up to here.
        chosen: Slot,
    },
    /// The log restarts after a chosen entry.
    Begin {
        /// That entry.
        base: Anchor,
        /// The members as of it.
        configuration: Configuration,
    },
}

/// An action for the shell. Actions may be carried out in any order, with two exceptions: records are
/// written in the order in which they come, and a message waits for its token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Write a record, then report [`Input::Persisted`](crate::Input::Persisted).
    Persist { token: Token, record: Record, entries: Span },
    Send {
        to: MemberId,
        message: Message,
        /// Its entries; the shell adds their payloads.
        entries: Span,
        /// The write that must be durable before the message may be sent.
        after: Token,
    },
    /// The log is chosen up to here. The slots since the last such action may be applied.
    Committed {
        /// The last chosen entry.
        chosen: Anchor,
    },
    /// The replica leads, follows, or stands for election; see [`ReplicaRole`](crate::ReplicaRole).
    Leadership {
        ballot: Ballot,
        /// Whether the replica leads. The lease must still be checked per request.
        leads: bool,
    },
    /// The replica has won an election; count it.
    Elected {
        cause: ElectionCause,
        /// The previous leader, if known. It may be this replica.
        former: Option<MemberId>,
    },
    /// Read the entries following `after` and return them as [`Input::Loaded`](crate::Input::Loaded), or report
    /// [`Input::Trimmed`](crate::Input::Trimmed) if the log starts later.
    Load {
        /// The member that needs them; to be returned with them.
        to: MemberId,
        /// The slot before the first one wanted.
        after: Slot,
        /// The last slot wanted; fewer may be given.
        upto: Slot,
    },
    /// The replica is too far behind. Fetch the partition's snapshot, install it, and report
    /// [`Input::Installed`](crate::Input::Installed).
    NeedSnapshot {
        /// A member that has a snapshot.
        from: MemberId,
        /// The oldest snapshot that is useful ends here.
        base: Anchor,
    },
    /// Peers can reach the leader but this replica has not for too long; report it to the control plane.
    Blocked {
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// A chosen swap has removed the replica from the group; it may be dropped.
    Removed,
}

/// The buffer that a step fills. The caller decides when to clear it, after each step or later.
#[derive(Clone, Debug, Default)]
pub struct Output {
    pub actions: Vec<Action>,
    /// The entries that the actions refer to.
    pub entries: Vec<Vote>,
}

impl Output {
    /// Removes the content but keeps the memory.
    pub fn clear(&mut self) {
        self.actions.clear();
        self.entries.clear();
    }

    /// The entries of an action.
    pub fn span(&self, span: &Span) -> &[Vote] {
        &self.entries[span.start as usize..span.end as usize]
    }

    pub(crate) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn hold(&mut self, entries: impl IntoIterator<Item = Vote>) -> Span {
        let start = self.entries.len();
        self.entries.extend(entries);
        let bound = |at: usize| u32::try_from(at).expect("a step has fewer than 2^32 entries");
        bound(start)..bound(self.entries.len())
    }
}
