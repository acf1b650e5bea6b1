//! Checks that acknowledged state survives crashes, that children match their parent after a split, and that index
//! cursors never regress. Also collects violations reported by cores.
//!
//! After any restart a member must still have the chosen entries that it acknowledged, and a ballot at least as high as
//! it promised. Only a new member id resets this.

use crate::transactions::Transactions;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A ballot, as its round and its replica.
pub type Ballot = (u64, u32);

/// A member's acknowledgement and promise.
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
    promises: BTreeMap<(usize, u32), (Promise, Ballot)>,
    /// The highest applied slot of each partition.
    chosen: BTreeMap<usize, u64>,
    /// The numbers under which members were ordered, by partition.
    ordered: BTreeSet<(usize, u32)>,
    /// Content hashes of a parent and its children, by parent and split slot.
    ends: BTreeMap<(usize, u64), BTreeMap<usize, u128>>,
    /// The partitions that were ever written into the catalogue, with their generations.
    listed: BTreeSet<(usize, u32)>,
    /// Reported cursors, by index partition and feed.
    taken: BTreeMap<(usize, u64), u64>,
    wrong: Option<String>,
}

/// A shared handle to a run's invariant checker.
#[derive(Clone, Default, Debug)]
pub struct PromiseChecker {
    inner: Rc<RefCell<Inner>>,
    transactions: Transactions,
}

impl PromiseChecker {
    /// A member says in a message that its log equals that of the leader of a ballot up to a slot.
    pub fn acknowledged(&self, partition: usize, member: u32, ballot: Ballot, upto: u64) {
        let promises = &mut self.inner.borrow_mut().promises;
        let (promise, under) = promises.entry((partition, member)).or_default();
        promise.upto = promise.upto.max(upto);
        *under = ballot.max(*under);
        promise.ballot = promise.ballot.max(ballot);
    }

    /// A leader has sent a member entries behind a slot: what the member held there under a lesser ballot may be
    /// replaced from now on.
    pub fn replaces(&self, partition: usize, member: u32, ballot: Ballot, after: u64) {
        let promises = &mut self.inner.borrow_mut().promises;
        if let Some((promise, under)) = promises.get_mut(&(partition, member))
            && *under < ballot
        {
            promise.upto = promise.upto.min(after);
        }
    }

    /// A member promises a ballot in a message.
    pub fn promised(&self, partition: usize, member: u32, ballot: Ballot) {
        let promises = &mut self.inner.borrow_mut().promises;
        let (promise, _) = promises.entry((partition, member)).or_default();
        promise.ballot = promise.ballot.max(ballot);
    }

    /// Records that a replica has applied up to a slot.
    pub fn applied(&self, partition: usize, slot: u64) {
        let chosen = &mut self.inner.borrow_mut().chosen;
        let known = chosen.entry(partition).or_default();
        *known = slot.max(*known);
    }

    /// Records that a leader requested a member with a reserved id, which must never be reused.
    pub fn ordered(&self, partition: usize, member: u32) {
        let is_new = self.inner.borrow_mut().ordered.insert((partition, member));
        if !is_new {
            self.report(format!("member {member} of partition {partition} is made a second time"));
        }
    }

    /// What a member must still hold. Only chosen entries count, since a later leader may overwrite the rest.
    pub fn promise(&self, partition: usize, member: u32) -> Promise {
        let inner = self.inner.borrow();
        let chosen = inner.chosen.get(&partition).copied().unwrap_or_default();
        let (Promise { upto, ballot }, _) =
            inner.promises.get(&(partition, member)).copied().unwrap_or_default();
        Promise { upto: upto.min(chosen), ballot }
    }

    /// The leader of the catalogue writes down a partition.
    pub fn listed(&self, partition: usize, generation: u32) {
        self.inner.borrow_mut().listed.insert((partition, generation));
    }

    /// Whether the catalogue ever listed this partition.
    pub fn was_listed(&self, partition: usize, generation: u32) -> bool {
        self.inner.borrow().listed.contains(&(partition, generation))
    }

    /// Records the content hash of a parent or child at the split slot. Once all three are known, compares them and
    /// returns true.
    pub fn held(&self, whole: usize, end: u64, partition: usize, content: u128) -> bool {
        let held = {
            let ends = &mut self.inner.borrow_mut().ends;
            let held = ends.entry((whole, end)).or_default();
            held.insert(partition, content);
            held.clone()
        };
        let children = held.iter().filter(|(partition, _)| **partition != whole).map(|(_, content)| *content);
        let (count, sum) = (held.len(), children.fold(0, u128::wrapping_add));
        let Some(content) = held.get(&whole).filter(|_| count == 3) else { return false };
        if *content != sum {
            self.report(format!(
                "the halves of partition {whole} hold something else than it held at slot {end}"
            ));
        }
        true
    }

    /// An index partition's reported cursor in a feed.
    pub fn taken(&self, partition: usize, feed: u64) -> u64 {
        self.inner.borrow().taken.get(&(partition, feed)).copied().unwrap_or_default()
    }

    /// Records a reported cursor. `before` was the cursor when the request arrived.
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

    /// Reports a violation. Only the first is kept.
    pub fn report(&self, wrong: String) {
        self.inner.borrow_mut().wrong.get_or_insert(wrong);
    }

    /// What was reported.
    pub fn wrong(&self) -> Option<String> {
        self.inner.borrow().wrong.clone()
    }
}
