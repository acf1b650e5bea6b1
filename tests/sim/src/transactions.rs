//! Client transactions and their observed outcomes.
//!
//! A client without a result may retry through another coordinator with the same token, so attempts can overlap.
//!
//! Each transaction increments some items, and may have a condition on another item's last writer. Its number is its
//! writer id in these items ([`crate::items`]).

use crate::focus::{EventRates, Focus};
use evenkeel_caller::Verdict;
use evenkeel_host::memory::Random;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Maximum transactions in the fault phase.
const TRANSACTIONS_MAX: u64 = 80;
/// Writer ids of other clients exceed all transaction numbers.
pub const OTHER_WRITERS: u64 = 1 << 32;

/// What a transaction does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionPlan {
    /// Its name, from 1 on.
    pub number: u64,
    /// The keys to increment.
    pub adds: Vec<usize>,
    /// Another key, and who must have written its item last.
    pub condition: Option<(usize, u64)>,
    /// Whether its coordinator abandons it after the first partition commits.
    pub is_abandoned: bool,
}

impl TransactionPlan {
    /// Whether its client retries with the same token if it hears nothing. Others wait, however long it takes.
    pub fn is_retried(&self) -> bool {
        !self.number.is_multiple_of(2)
    }
}

/// What clients do.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum ClientMode {
    /// Clients run transactions.
    #[default]
    Busy,
    /// Clients are idle.
    Resting,
    /// Clients run a last one per pair of initial partitions, abandoned after the decision.
    Leaving,
}

/// An event for the client history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryEvent {
    Begun(TransactionPlan),
    /// Its client learned the outcome.
    Ended {
        number: u64,
        /// Whether it committed.
        is_written: bool,
    },
}

#[derive(Debug)]
struct OpenTransaction {
    txn: TransactionPlan,
    /// Attempts so far.
    attempts: u32,
}

#[derive(Default, Debug)]
struct Inner {
    focus: Focus,
    mode: ClientMode,
    /// Transactions with unknown outcomes.
    open: BTreeMap<u64, OpenTransaction>,
    all: Vec<TransactionPlan>,
    /// Transactions whose retry was cancelled. None of their attempts may be written.
    rejected: BTreeSet<u64>,
    notes: Vec<HistoryEvent>,
    /// Who has written the item of a key last, as far as clients have seen.
    marks: BTreeMap<usize, u64>,
    /// Snapshot reads: keys and their last writers.
    reads: Vec<Vec<(usize, u64)>>,
    /// Transactions abandoned after the decision.
    left: usize,
}

/// A shared handle to a run's transactions.
#[derive(Clone, Default, Debug)]
pub struct Transactions {
    inner: Rc<RefCell<Inner>>,
}

impl Transactions {
    /// The next transaction: a retry or a new one. `keys` is the count per initial partition.
    pub fn take(&self, partitions: usize, keys: usize, random: &mut Random) -> Option<TransactionPlan> {
        let inner = &mut *self.inner.borrow_mut();
        if inner.mode == ClientMode::Busy && random.once_in(2) {
            let which = random.below(inner.open.len() as u64 + 1);
            let mut unheard = inner.open.values_mut().filter(|open| open.txn.is_retried());
            let unheard = unheard.nth(usize::try_from(which).expect("few are open"));
            if let Some(open) = unheard {
                open.attempts += 1;
                return Some(open.txn.clone());
            }
        }
        let number = inner.all.len() as u64 + 1;
        let txn = match inner.mode {
            ClientMode::Resting => return None,
            ClientMode::Busy if number > TRANSACTIONS_MAX => return None,
            ClientMode::Busy => {
                let mut adds = draw(partitions * keys, random);
                let last = if adds.len() > 2 { adds.pop() } else { None };
                let condition = last.and_then(|key| Some((key, *inner.marks.get(&key)?)));
                TransactionPlan { number, adds, condition, is_abandoned: false }
            }
            ClientMode::Leaving => {
                let pair = 2 * inner.all.iter().filter(|txn| txn.is_abandoned).count();
                if pair + 1 >= partitions {
                    return None;
                }
                let adds = vec![pair * keys, (pair + 1) * keys];
                TransactionPlan { number, adds, condition: None, is_abandoned: true }
            }
        };
        inner.all.push(txn.clone());
        if inner.mode == ClientMode::Busy {
            inner.notes.push(HistoryEvent::Begun(txn.clone()));
            inner.open.insert(number, OpenTransaction { txn: txn.clone(), attempts: 1 });
        }
        Some(txn)
    }

    /// Records the outcome that a coordinator returned.
    pub fn record(&self, number: u64, verdict: Verdict) {
        let inner = &mut *self.inner.borrow_mut();
        let Some(open) = inner.open.get(&number) else { return };
        let is_written = match verdict {
            Verdict::Committed | Verdict::AlreadyCommitted => true,
            Verdict::Refused | Verdict::OtherTime | Verdict::NeedsRegrouping => false,
            // It will be retried.
            Verdict::InProgress | Verdict::OtherRequest | Verdict::Unknown => return,
        };
        // Another in-flight attempt may still commit.
        if is_written || open.attempts == 1 {
            inner.notes.push(HistoryEvent::Ended { number, is_written });
        }
        inner.open.remove(&number);
    }

    /// Whether the latest attempt of a transaction is not its first.
    pub fn is_retry(&self, number: u64) -> bool {
        self.inner.borrow().open.get(&number).is_some_and(|open| open.attempts > 1)
    }

    /// Records that a retry was cancelled, which holds for all attempts.
    pub fn record_final_rejection(&self, number: u64) {
        let inner = &mut *self.inner.borrow_mut();
        inner.rejected.insert(number);
        inner.notes.push(HistoryEvent::Ended { number, is_written: false });
    }

    /// Whether a retry of a transaction was cancelled.
    pub fn is_rejected(&self, number: u64) -> bool {
        self.inner.borrow().rejected.contains(&number)
    }

    /// Counts a transaction abandoned after the decision.
    pub fn leave(&self) {
        self.inner.borrow_mut().left += 1;
    }

    /// The number of those.
    pub fn left(&self) -> usize {
        self.inner.borrow().left
    }

    /// The keys of the last transaction, which may be in progress.
    pub fn last(&self) -> Option<Vec<usize>> {
        self.inner.borrow().all.last().map(|txn| txn.adds.clone())
    }

    pub fn record_read(&self, read: Vec<(usize, u64)>) {
        let inner = &mut *self.inner.borrow_mut();
        inner.marks.extend(read.iter().copied());
        inner.reads.push(read);
    }

    pub fn change_focus(&self, focus: Focus) {
        self.inner.borrow_mut().focus = focus;
    }

    pub fn focus(&self) -> Focus {
        self.inner.borrow().focus
    }

    /// The event rates of that focus.
    pub fn rates(&self) -> EventRates {
        self.inner.borrow().focus.rates()
    }

    pub fn mode(&self) -> ClientMode {
        self.inner.borrow().mode
    }

    /// Sets the workload phase.
    pub fn set_mode(&self, mode: ClientMode) {
        self.inner.borrow_mut().mode = mode;
    }

    /// What has happened since the last call.
    pub fn notes(&self) -> Vec<HistoryEvent> {
        std::mem::take(&mut self.inner.borrow_mut().notes)
    }

    /// All transactions that there ever were.
    pub fn all(&self) -> Vec<TransactionPlan> {
        self.inner.borrow().all.clone()
    }

    /// All snapshot reads.
    pub fn reads(&self) -> Vec<Vec<(usize, u64)>> {
        self.inner.borrow().reads.clone()
    }
}

/// Two to four different keys, or all if there are fewer.
pub fn draw(keys: usize, random: &mut Random) -> Vec<usize> {
    let count = (2 + usize::try_from(random.below(3)).expect("it is below three")).min(keys);
    let mut chosen = Vec::new();
    while chosen.len() < count {
        let key = usize::try_from(random.below(keys as u64)).expect("there are few keys");
        if !chosen.contains(&key) {
            chosen.push(key);
        }
    }
    chosen
}
