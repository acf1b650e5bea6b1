//! Transactions of clients, and what these have heard of them.
//!
//! If a client gets no result, it may retry through another coordinator with the same token. So a transaction may be in
//! progress several times.
//!
//! Each transaction counts the items of some keys up by one, and may ask that another item is as somebody has left it. Its
//! number is its mark in these items ([`crate::items`]).

use crate::focus::{EventRates, Focus};
use evenkeel_caller::Verdict;
use evenkeel_host::memory::Random;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Transactions of a run while things go wrong.
const TRANSACTIONS_MAX: u64 = 80;
/// Marks of other clients are greater than the numbers of all transactions.
pub const MARKS_OF_OTHERS: u64 = 1 << 32;

/// What a transaction does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionPlan {
    /// Its name, from 1 on.
    pub number: u64,
    /// The keys whose items count up.
    pub adds: Vec<usize>,
    /// Another key, and who must have written its item last.
    pub condition: Option<(usize, u64)>,
    /// Whether its coordinator leaves it when it is decided and the first group has written it.
    pub is_left: bool,
}

impl TransactionPlan {
    /// Whether its client retries with the same token if it hears nothing. Others wait, however long it takes.
    pub fn is_asked_again(&self) -> bool {
        !self.number.is_multiple_of(2)
    }
}

/// What clients do.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum ClientMode {
    /// They ask for transactions.
    #[default]
    Busy,
    /// They ask for nothing.
    Resting,
    /// They ask for a last one on each pair of the first partitions, whose coordinators leave it when it is decided.
    Leaving,
}

/// Something that belongs into the history of all clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryEvent {
    /// A transaction begins.
    Begun(TransactionPlan),
    /// Its client has been told what has become of it.
    Ended {
        /// Its number.
        number: u64,
        /// Whether all of it is written, or nothing.
        is_written: bool,
    },
}

#[derive(Debug)]
struct OpenTransaction {
    txn: TransactionPlan,
    /// How often it was asked for.
    attempts: u32,
}

#[derive(Default, Debug)]
struct Inner {
    focus: Focus,
    mood: ClientMode,
    /// Those whose clients have not been told how they ended.
    open: BTreeMap<u64, OpenTransaction>,
    all: Vec<TransactionPlan>,
    notes: Vec<HistoryEvent>,
    /// Who has written the item of a key last, as far as clients have seen.
    marks: BTreeMap<usize, u64>,
    /// What was read together: keys, and who has written their items.
    reads: Vec<Vec<(usize, u64)>>,
    /// How many transactions were left when they were decided.
    left: usize,
}

/// The transactions of one run. A clone is the same.
#[derive(Clone, Default, Debug)]
pub struct Transactions {
    inner: Rc<RefCell<Inner>>,
}

impl Transactions {
    /// What a client asks for next: a transaction of which it has heard nothing, or a new one. `keys` are those of each of
    /// the first `partitions`.
    pub fn take(&self, partitions: usize, keys: usize, random: &mut Random) -> Option<TransactionPlan> {
        let inner = &mut *self.inner.borrow_mut();
        if inner.mood == ClientMode::Busy && random.once_in(2) {
            let which = random.below(inner.open.len() as u64 + 1);
            let mut unheard = inner.open.values_mut().filter(|open| open.txn.is_asked_again());
            let unheard = unheard.nth(usize::try_from(which).expect("few are open"));
            if let Some(open) = unheard {
                open.attempts += 1;
                return Some(open.txn.clone());
            }
        }
        let number = inner.all.len() as u64 + 1;
        let txn = match inner.mood {
            ClientMode::Resting => return None,
            ClientMode::Busy if number > TRANSACTIONS_MAX => return None,
            ClientMode::Busy => {
                let mut adds = draw(partitions * keys, random);
                let last = if adds.len() > 2 { adds.pop() } else { None };
                let condition = last.and_then(|key| Some((key, *inner.marks.get(&key)?)));
                TransactionPlan { number, adds, condition, is_left: false }
            }
            ClientMode::Leaving => {
                let pair = 2 * inner.all.iter().filter(|txn| txn.is_left).count();
                if pair + 1 >= partitions {
                    return None;
                }
                let adds = vec![pair * keys, (pair + 1) * keys];
                TransactionPlan { number, adds, condition: None, is_left: true }
            }
        };
        inner.all.push(txn.clone());
        if inner.mood == ClientMode::Busy {
            inner.notes.push(HistoryEvent::Begun(txn.clone()));
            inner.open.insert(number, OpenTransaction { txn: txn.clone(), attempts: 1 });
        }
        Some(txn)
    }

    /// A coordinator tells a client what has become of a transaction.
    pub fn hear(&self, number: u64, verdict: Verdict) {
        let inner = &mut *self.inner.borrow_mut();
        let Some(open) = inner.open.get(&number) else { return };
        let is_written = match verdict {
            Verdict::Committed | Verdict::Before => true,
            Verdict::Refused | Verdict::OtherTime | Verdict::Apart => false,
            // It is asked for again.
            Verdict::InProgress | Verdict::OtherRequest | Verdict::Unknown => return,
        };
        // While another attempt may be under way, nobody knows that nothing will be written.
        if is_written || open.attempts == 1 {
            inner.notes.push(HistoryEvent::Ended { number, is_written });
        }
        inner.open.remove(&number);
    }

    /// A coordinator has left a transaction when it was decided.
    pub fn leave(&self) {
        self.inner.borrow_mut().left += 1;
    }

    /// How many were left so.
    pub fn left(&self) -> usize {
        self.inner.borrow().left
    }

    /// The keys of the last transaction, which may be under way.
    pub fn last(&self) -> Option<Vec<usize>> {
        self.inner.borrow().all.last().map(|txn| txn.adds.clone())
    }

    /// A client sees items together: their keys, and who has written them.
    pub fn see(&self, read: Vec<(usize, u64)>) {
        let inner = &mut *self.inner.borrow_mut();
        inner.marks.extend(read.iter().copied());
        inner.reads.push(read);
    }

    /// What the run has much of.
    pub fn change_focus(&self, focus: Focus) {
        self.inner.borrow_mut().focus = focus;
    }

    /// How often something happens in it.
    pub fn habits(&self) -> EventRates {
        self.inner.borrow().focus.habits()
    }

    /// What clients do.
    pub fn mood(&self) -> ClientMode {
        self.inner.borrow().mood
    }

    /// They do something else from now on.
    pub fn change_mood(&self, mood: ClientMode) {
        self.inner.borrow_mut().mood = mood;
    }

    /// What has happened since the last call.
    pub fn notes(&self) -> Vec<HistoryEvent> {
        std::mem::take(&mut self.inner.borrow_mut().notes)
    }

    /// All transactions that there ever were.
    pub fn all(&self) -> Vec<TransactionPlan> {
        self.inner.borrow().all.clone()
    }

    /// All that was read together.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_asked_for_until_its_client_hears_how_it_ended() {
        let (transactions, mut random) = (Transactions::default(), Random::new(1));
        let first = transactions.take(6, 1, &mut random).expect("there was none before");
        transactions.hear(first.number, Verdict::Unknown);
        transactions.hear(first.number, Verdict::InProgress);
        let again = (0..50).filter_map(|_| transactions.take(6, 1, &mut random)).any(|txn| txn == first);
        assert!(again, "its client has heard nothing");
        transactions.hear(first.number, Verdict::Committed);
        let ended = HistoryEvent::Ended { number: first.number, is_written: true };
        let notes = transactions.notes();
        assert!(
            notes.contains(&HistoryEvent::Begun(first))
                && notes.contains(&ended)
                && transactions.notes().is_empty()
        );
    }

    #[test]
    fn a_refusal_counts_only_if_no_other_attempt_may_be_in_flight() {
        let (transactions, mut random) = (Transactions::default(), Random::new(1));
        let taken: Vec<TransactionPlan> =
            (0..60).filter_map(|_| transactions.take(6, 1, &mut random)).collect();
        for txn in transactions.all() {
            transactions.hear(txn.number, Verdict::Refused);
            let is_sure = taken.iter().filter(|taken| **taken == txn).count() == 1;
            let ended = HistoryEvent::Ended { number: txn.number, is_written: false };
            assert_eq!(transactions.notes().contains(&ended), is_sure);
        }
    }

    #[test]
    fn the_last_transactions_have_nothing_in_common() {
        let (transactions, mut random) = (Transactions::default(), Random::new(1));
        transactions.change_mood(ClientMode::Leaving);
        let last: Vec<Vec<usize>> =
            std::iter::from_fn(|| transactions.take(7, 2, &mut random)).map(|txn| txn.adds).collect();
        assert_eq!(last, [[0, 2], [4, 6], [8, 10]]);
        transactions.change_mood(ClientMode::Resting);
        assert_eq!(transactions.take(7, 2, &mut random), None);
        assert!(transactions.notes().is_empty(), "they belong into no history");
    }
}
