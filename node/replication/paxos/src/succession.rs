//! Why a group needed a new leader. This is for operators only: the protocol never reads it.
//!
//! The winner of an election names the cause, so each leader change is reported once, even if the former leader is dead.
//! It judges by what it saw of the last term. `Relinquish` carries no reason, so all transfers look alike.

use crate::configuration::MemberId;
use crate::output::Action;
use evenkeel_model::Ballot;
use std::hash::{Hash, Hasher};

/// Why an election was held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ElectionCause {
    /// The group is new, and has had no leader with a lease.
    Created,
    /// The winner has restarted, and has seen no leader since.
    Restart,
    /// The leader named a successor.
    Transfer,
    /// A reachable leader resigned without a successor, because it met a higher ballot or its replica was removed.
    StepDown,
    /// The leader became unreachable, or lost its quorum.
    Failure,
}

impl ElectionCause {
    /// In the order of their discriminants.
    pub const ALL: [ElectionCause; 5] =
        [Self::Created, Self::Restart, Self::Transfer, Self::StepDown, Self::Failure];

    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Restart => "restart",
            Self::Transfer => "transfer",
            Self::StepDown => "step_down",
            Self::Failure => "failure",
        }
    }

    /// The cause after a leader has resigned in favour of `to`.
    pub(crate) fn of_resignation(to: Option<MemberId>) -> ElectionCause {
        if to.is_some() { Self::Transfer } else { Self::StepDown }
    }
}

/// The last term that a member knows of, and the cause that it would report if it won the next election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Succession {
    /// The lowest ballot if there is none.
    term: Ballot,
    cause: ElectionCause,
}

/// Hashes nothing, or the model checker would explore states that differ only in this.
impl Hash for Succession {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl Succession {
    /// For a member that starts with this stored promise.
    pub fn new(promised: Ballot) -> Succession {
        let cause =
            if promised == Ballot::default() { ElectionCause::Created } else { ElectionCause::Restart };
        Succession { term: Ballot::default(), cause }
    }

    /// This member has bound itself to a leader. If that term ends without notice, the leader has failed.
    #[inline]
    pub fn on_bound(&mut self, term: Ballot) {
        // A delayed accept must not erase the notice that followed it.
        if term > self.term {
            *self = Succession { term, cause: ElectionCause::Failure };
        }
    }

    /// Records the end of a term, this member's or another's.
    pub fn on_ended(&mut self, term: Ballot, cause: ElectionCause) {
        // A lost `Relinquish` is repeated without the successor.
        let is_transferred = term == self.term && self.cause == ElectionCause::Transfer;
        if term >= self.term && !is_transferred {
            *self = Succession { term, cause };
        }
    }

    /// Another member has announced the end of its term.
    pub fn on_relinquish(&mut self, term: Ballot, to: Option<MemberId>, is_reachable: bool) {
        // A leader that is cut off in one direction resigns too, but that remains a failure.
        if to.is_some() || is_reachable {
            self.on_ended(term, ElectionCause::of_resignation(to));
        }
    }

    /// Starts this member's term, and returns the report of its election.
    pub fn on_elected(&mut self, term: Ballot) -> Action {
        let former = (self.term != Ballot::default()).then_some(MemberId(self.term.replica));
        let elected = Action::Elected { cause: self.cause, former };
        // Only a higher ballot ends the term without a call of `on_ended`.
        *self = Succession { term, cause: ElectionCause::StepDown };
        elected
    }
}
