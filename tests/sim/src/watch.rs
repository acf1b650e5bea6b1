//! Records what members have said that they hold, and so must hold through every crash. Also compares halves with
//! the partition that was split, and collects faults that cores have noticed themselves. Partitions of indexes keep their word
//! on how much they have of a feed.
//!
//! A member that acknowledges entries or promises a ballot says so in a message. Whatever happens to its
//! process, it must still know all of that when it is back: the entries up to the one it acknowledged, as far as
//! they are chosen, and a ballot no lesser than the one promised. Only a member with a new number is free of
//! this.

use crate::transactions::Transactions;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A ballot, as its round and its replica.
pub type Ballot = (u64, u32);

/// What a member has said.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Promise {
    /// Its durable log equals a leader's up to this slot.
    pub upto: u64,
    /// It accepts nothing below this ballot.
    pub ballot: Ballot,
}

#[derive(Default, Debug)]
struct Inner {
    /// By partition and member, with the ballot under which the log was equal to its leader's.
    words: BTreeMap<(usize, u32), (Promise, Ballot)>,
    /// The greatest slot of each partition that anybody has applied.
    chosen: BTreeMap<usize, u64>,
    /// The numbers under which members were ordered, by partition.
    ordered: BTreeSet<(usize, u32)>,
    /// By partition and the end of its log: what it held there, and what its halves began with there.
    ends: BTreeMap<(usize, u64), BTreeMap<usize, u128>>,
    /// The partitions that were ever written into the catalogue, with their generations.
    listed: BTreeSet<(usize, u32)>,
    /// By the partition of an index and the feed: up to where it has said that it has that.
    taken: BTreeMap<(usize, u64), u64>,
    wrong: Option<String>,
}

/// The watch over one run. A clone is the same one.
#[derive(Clone, Default, Debug)]
pub struct PromiseChecker {
    inner: Rc<RefCell<Inner>>,
    transactions: Transactions,
}

impl PromiseChecker {
    /// A member says in a message that its log equals that of the leader of a ballot up to a slot.
    pub fn acknowledged(&self, partition: usize, member: u32, ballot: Ballot, upto: u64) {
        let words = &mut self.inner.borrow_mut().words;
        let (word, under) = words.entry((partition, member)).or_default();
        word.upto = word.upto.max(upto);
        *under = ballot.max(*under);
        word.ballot = word.ballot.max(ballot);
    }

    /// A leader has sent a member entries behind a slot: what the member held there under a lesser ballot may be
    /// replaced from now on.
    pub fn replaces(&self, partition: usize, member: u32, ballot: Ballot, after: u64) {
        let words = &mut self.inner.borrow_mut().words;
        if let Some((word, under)) = words.get_mut(&(partition, member))
            && *under < ballot
        {
            word.upto = word.upto.min(after);
        }
    }

    /// A member promises a ballot in a message.
    pub fn promised(&self, partition: usize, member: u32, ballot: Ballot) {
        let words = &mut self.inner.borrow_mut().words;
        let (word, _) = words.entry((partition, member)).or_default();
        word.ballot = word.ballot.max(ballot);
    }

    /// Somebody has applied the log of a partition up to a slot.
    pub fn applied(&self, partition: usize, slot: u64) {
        let chosen = &mut self.inner.borrow_mut().chosen;
        let known = chosen.entry(partition).or_default();
        *known = slot.max(*known);
    }

    /// The leader of a group has a new member made under a number that was reserved for it. Whatever becomes of that
    /// member, nobody else may get the number.
    pub fn ordered(&self, partition: usize, member: u32) {
        let is_new = self.inner.borrow_mut().ordered.insert((partition, member));
        if !is_new {
            self.report(format!("member {member} of partition {partition} is made a second time"));
        }
    }

    /// The part of a member's word that must still be true. Of its log that is only the chosen part, because a
    /// later leader may have replaced the rest.
    pub fn word(&self, partition: usize, member: u32) -> Promise {
        let inner = self.inner.borrow();
        let chosen = inner.chosen.get(&partition).copied().unwrap_or_default();
        let (Promise { upto, ballot }, _) =
            inner.words.get(&(partition, member)).copied().unwrap_or_default();
        Promise { upto: upto.min(chosen), ballot }
    }

    /// The leader of the catalogue writes down a partition.
    pub fn listed(&self, partition: usize, generation: u32) {
        self.inner.borrow_mut().listed.insert((partition, generation));
    }

    /// Whether somebody has done so.
    pub fn was_listed(&self, partition: usize, generation: u32) -> bool {
        self.inner.borrow().listed.contains(&(partition, generation))
    }

    /// Where the log of a partition ends, the partition or a half of it has this content, as a sum over its items.
    /// Yields whether both halves are known, and the whole: then they are compared.
    pub fn held(&self, whole: usize, end: u64, partition: usize, content: u128) -> bool {
        let held = {
            let ends = &mut self.inner.borrow_mut().ends;
            let held = ends.entry((whole, end)).or_default();
            held.insert(partition, content);
            held.clone()
        };
        let halves = held.iter().filter(|(partition, _)| **partition != whole).map(|(_, content)| *content);
        let (count, sum) = (held.len(), halves.fold(0, u128::wrapping_add));
        let Some(content) = held.get(&whole).filter(|_| count == 3) else { return false };
        if *content != sum {
            self.report(format!(
                "the halves of partition {whole} hold something else than it held at slot {end}"
            ));
        }
        true
    }

    /// Up to where a partition of an index has said that it has a feed.
    pub fn taken(&self, partition: usize, feed: u64) -> u64 {
        self.inner.borrow().taken.get(&(partition, feed)).copied().unwrap_or_default()
    }

    /// It says so again, to somebody whose question came when `before` had been said.
    pub fn takes(&self, partition: usize, feed: u64, before: u64, upto: u64) {
        if upto < before {
            self.report(format!(
                "partition {partition} of an index had feed {feed} up to {before}, and has it up to {upto}"
            ));
        }
        let taken = &mut self.inner.borrow_mut().taken;
        let known = taken.entry((partition, feed)).or_default();
        *known = upto.max(*known);
    }

    /// The transactions of clients.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// Reports that something is wrong in itself; the first report counts.
    pub fn report(&self, wrong: String) {
        self.inner.borrow_mut().wrong.get_or_insert(wrong);
    }

    /// What was reported.
    pub fn wrong(&self) -> Option<String> {
        self.inner.borrow().wrong.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_holds_as_far_as_the_log_is_chosen_and_never_shrinks() {
        let watch = PromiseChecker::default();
        watch.acknowledged(3, 1, (1, 1), 9);
        watch.acknowledged(3, 1, (1, 1), 7);
        watch.promised(3, 1, (2, 2));
        watch.promised(3, 1, (1, 3));
        assert_eq!(watch.word(3, 1), Promise { upto: 0, ballot: (2, 2) });
        watch.applied(3, 8);
        watch.applied(3, 5);
        assert_eq!(watch.word(3, 1).upto, 8);
        assert_eq!(watch.word(3, 2), Promise::default());
    }

    #[test]
    fn a_number_is_used_once() {
        let watch = PromiseChecker::default();
        [(3, 4), (3, 5), (2, 4)].into_iter().for_each(|(partition, member)| watch.ordered(partition, member));
        assert_eq!(watch.wrong(), None);
        watch.ordered(3, 4);
        assert!(watch.wrong().is_some());
    }

    #[test]
    fn children_hold_what_the_whole_held_at_the_end_of_its_log() {
        let watch = PromiseChecker::default();
        // A leader that lost its place had proposed to end the log earlier.
        assert!(!watch.held(3, 7, 3, 1));
        assert!(!watch.held(3, 9, 3, u128::MAX) && !watch.held(3, 9, 5, 1));
        assert!(watch.held(3, 9, 6, u128::MAX - 1));
        assert_eq!(watch.wrong(), None);
        assert!(watch.held(3, 9, 5, 2), "on another core the half begins with something else");
        assert!(watch.wrong().is_some());
    }

    #[test]
    fn an_index_never_has_less_of_a_feed_than_it_said() {
        let watch = PromiseChecker::default();
        watch.takes(4, 7, 0, 9);
        // An answer that was late is no fault.
        watch.takes(4, 7, 0, 5);
        assert_eq!((watch.taken(4, 7), watch.taken(5, 7), watch.wrong()), (9, 0, None));
        watch.takes(4, 7, 9, 8);
        assert!(watch.wrong().is_some());
    }

    #[test]
    fn what_a_later_leader_may_replace_is_no_word_any_more() {
        let watch = PromiseChecker::default();
        watch.acknowledged(3, 1, (1, 1), 9);
        watch.applied(3, 9);
        watch.replaces(3, 1, (1, 1), 4);
        assert_eq!(watch.word(3, 1).upto, 9, "the same leader has the same entries");
        watch.replaces(3, 1, (2, 2), 6);
        assert_eq!(watch.word(3, 1).upto, 6);
        watch.acknowledged(3, 1, (2, 2), 8);
        watch.replaces(3, 1, (2, 2), 6);
        assert_eq!(watch.word(3, 1), Promise { upto: 8, ballot: (2, 2) });
    }
}
