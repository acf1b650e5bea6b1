//! Transactions of clients, and what these have heard of them.
//!
//! If a client gets no result, it may retry through another coordinator with the same token. So a transaction may be in
//! progress several times.
//!
//! Each transaction counts the items of some keys up by one, and may ask that another item is as somebody has left it. Its
//! number is its mark in these items ([`crate::items`]).

use crate::focus::{Focus, Habits};
use evenkeel_caller::Verdict;
use evenkeel_host::memory::Random;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Transactions of a run while things go wrong.
const DEALS_MAX: u64 = 80;
/// Marks of other clients are greater than the numbers of all transactions.
pub const MARKS_OF_OTHERS: u64 = 1 << 32;

/// What a transaction does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deal {
    /// Its name, from 1 on.
    pub number: u64,
    /// The keys whose items count up.
    pub adds: Vec<usize>,
    /// Another key, and who must have written its item last.
    pub condition: Option<(usize, u64)>,
    /// Whether its coordinator leaves it when it is decided and the first group has written it.
    pub is_left: bool,
}

impl Deal {
    /// Whether its client retries with the same token if it hears nothing. Others wait, however long it takes.
    pub fn is_asked_again(&self) -> bool {
        !self.number.is_multiple_of(2)
    }
}

/// What clients do.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Mood {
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
pub enum Note {
    /// A transaction begins.
    Begun(Deal),
    /// Its client has been told what has become of it.
    Ended {
        /// Its number.
        number: u64,
        /// Whether all of it is written, or nothing.
        is_written: bool,
    },
}

#[derive(Debug)]
struct Open {
    deal: Deal,
    /// How often it was asked for.
    attempts: u32,
}

#[derive(Default, Debug)]
struct Inner {
    focus: Focus,
    mood: Mood,
    /// Those whose clients have not been told how they ended.
    open: BTreeMap<u64, Open>,
    all: Vec<Deal>,
    notes: Vec<Note>,
    /// Who has written the item of a key last, as far as clients have seen.
    marks: BTreeMap<usize, u64>,
    /// What was read together: keys, and who has written their items.
    reads: Vec<Vec<(usize, u64)>>,
    /// How many transactions were left when they were decided.
    left: usize,
}

/// The transactions of one run. A clone is the same.
#[derive(Clone, Default, Debug)]
pub struct Deals {
    inner: Rc<RefCell<Inner>>,
}

impl Deals {
    /// What a client asks for next: a transaction of which it has heard nothing, or a new one. `keys` are those of each of
    /// the first `partitions`.
    pub fn take(&self, partitions: usize, keys: usize, random: &mut Random) -> Option<Deal> {
        let inner = &mut *self.inner.borrow_mut();
        if inner.mood == Mood::Busy && random.once_in(2) {
            let which = random.below(inner.open.len() as u64 + 1);
            let mut unheard = inner.open.values_mut().filter(|open| open.deal.is_asked_again());
            let unheard = unheard.nth(usize::try_from(which).expect("few are open"));
            if let Some(open) = unheard {
                open.attempts += 1;
                return Some(open.deal.clone());
            }
        }
        let number = inner.all.len() as u64 + 1;
        let deal = match inner.mood {
            Mood::Resting => return None,
            Mood::Busy if number > DEALS_MAX => return None,
            Mood::Busy => {
                let mut adds = draw(partitions * keys, random);
                let last = if adds.len() > 2 { adds.pop() } else { None };
                let condition = last.and_then(|key| Some((key, *inner.marks.get(&key)?)));
                Deal { number, adds, condition, is_left: false }
            }
            Mood::Leaving => {
                let pair = 2 * inner.all.iter().filter(|deal| deal.is_left).count();
                if pair + 1 >= partitions {
                    return None;
                }
                let adds = vec![pair * keys, (pair + 1) * keys];
                Deal { number, adds, condition: None, is_left: true }
            }
        };
        inner.all.push(deal.clone());
        if inner.mood == Mood::Busy {
            inner.notes.push(Note::Begun(deal.clone()));
            inner.open.insert(number, Open { deal: deal.clone(), attempts: 1 });
        }
        Some(deal)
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
            inner.notes.push(Note::Ended { number, is_written });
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
        self.inner.borrow().all.last().map(|deal| deal.adds.clone())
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
    pub fn habits(&self) -> Habits {
        self.inner.borrow().focus.habits()
    }

    /// What clients do.
    pub fn mood(&self) -> Mood {
        self.inner.borrow().mood
    }

    /// They do something else from now on.
    pub fn change_mood(&self, mood: Mood) {
        self.inner.borrow_mut().mood = mood;
    }

    /// What has happened since the last call.
    pub fn notes(&self) -> Vec<Note> {
        std::mem::take(&mut self.inner.borrow_mut().notes)
    }

    /// All transactions that there ever were.
    pub fn all(&self) -> Vec<Deal> {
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
        let (deals, mut random) = (Deals::default(), Random::new(1));
        let first = deals.take(6, 1, &mut random).expect("there was none before");
        deals.hear(first.number, Verdict::Unknown);
        deals.hear(first.number, Verdict::InProgress);
        let again = (0..50).filter_map(|_| deals.take(6, 1, &mut random)).any(|deal| deal == first);
        assert!(again, "its client has heard nothing");
        deals.hear(first.number, Verdict::Committed);
        let ended = Note::Ended { number: first.number, is_written: true };
        let notes = deals.notes();
        assert!(notes.contains(&Note::Begun(first)) && notes.contains(&ended) && deals.notes().is_empty());
    }

    #[test]
    fn a_refusal_counts_only_if_no_other_attempt_may_be_under_way() {
        let (deals, mut random) = (Deals::default(), Random::new(1));
        let taken: Vec<Deal> = (0..60).filter_map(|_| deals.take(6, 1, &mut random)).collect();
        for deal in deals.all() {
            deals.hear(deal.number, Verdict::Refused);
            let is_sure = taken.iter().filter(|taken| **taken == deal).count() == 1;
            let ended = Note::Ended { number: deal.number, is_written: false };
            assert_eq!(deals.notes().contains(&ended), is_sure);
        }
    }

    #[test]
    fn the_last_transactions_have_nothing_in_common() {
        let (deals, mut random) = (Deals::default(), Random::new(1));
        deals.change_mood(Mood::Leaving);
        let last: Vec<Vec<usize>> =
            std::iter::from_fn(|| deals.take(7, 2, &mut random)).map(|deal| deal.adds).collect();
        assert_eq!(last, [[0, 2], [4, 6], [8, 10]]);
        deals.change_mood(Mood::Resting);
        assert_eq!(deals.take(7, 2, &mut random), None);
        assert!(deals.notes().is_empty(), "they belong into no history");
    }
}
