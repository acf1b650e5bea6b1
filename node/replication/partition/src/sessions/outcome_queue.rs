//! Outcomes by age, found by their tokens, in at most 64 bytes each.

use super::token::RequestToken;
use evenkeel_model::Slot;
use evenkeel_model::item::{HEADER_BYTES, outline, stored_item_bytes};
use hashbrown::HashTable;
use rustc_hash::FxBuildHasher;
use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::rc::Rc;

/// Maximum size of an outcome, including its index entry.
pub(super) const OUTCOME_BYTES: usize = 64;
/// The queue shrinks only if its capacity exceeds this.
const CAPACITY_MIN: usize = 256;

/// The outcome of a write, without the bytes of items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CompactOutcome {
    pub session: u128,
    pub sequence: u64,
    pub slot: Slot,
    /// By the log's time.
    pub written_ns: u64,
    pub old: ItemSummary,
    pub new: ItemSummary,
}

const _: () = assert!(size_of::<CompactOutcome>() == 48);

/// An item in an outcome: its size, unless its bytes were requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ItemSummary(pub u32);

impl ItemSummary {
    /// The item was absent or not requested.
    const NONE: ItemSummary = ItemSummary(u32::MAX);
    /// Its bytes were requested and are stored elsewhere.
    pub const WHOLE: ItemSummary = ItemSummary(u32::MAX - 1);

    /// Summarizes an item or its size-only header.
    pub fn of(item: Option<&[u8]>) -> ItemSummary {
        match item {
            None => ItemSummary::NONE,
            Some(item) if item.len() > HEADER_BYTES => ItemSummary::WHOLE,
            Some(outline) => {
                ItemSummary(u32::try_from(stored_item_bytes(outline)).expect("it fits a 32-bit header field"))
            }
        }
    }

    /// The item for a response. `None` if its bytes were requested and `image` no longer has them.
    pub fn returned(self, image: Option<&Rc<[u8]>>) -> Option<Option<Rc<[u8]>>> {
        match self {
            ItemSummary::NONE => Some(None),
            ItemSummary::WHOLE => image.map(|image| Some(image.clone())),
            ItemSummary(item_bytes) => Some(Some(Rc::from(outline(item_bytes)))),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct OutcomeQueue {
    queue: VecDeque<CompactOutcome>,
    /// The number of the oldest; the rest are numbered consecutively.
    first: u32,
    /// The numbers, indexed by token. Of several calls with one token, only the newest is here.
    numbers: HashTable<u32>,
}

fn hash(outcome: &CompactOutcome) -> u64 {
    FxBuildHasher.hash_one((outcome.session, outcome.sequence))
}

impl OutcomeQueue {
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    pub fn oldest(&self) -> Option<&CompactOutcome> {
        self.queue.front()
    }

    pub fn iter(&self) -> impl Iterator<Item = &CompactOutcome> {
        self.queue.iter()
    }

    pub fn find(&self, token: RequestToken) -> Option<&CompactOutcome> {
        let name = (token.session, token.sequence);
        let at = |number: u32| &self.queue[number.wrapping_sub(self.first) as usize];
        let is_it = |&number: &u32| (at(number).session, at(number).sequence) == name;
        self.numbers.find(FxBuildHasher.hash_one(name), is_it).map(|&number| at(number))
    }

    pub fn push(&mut self, outcome: CompactOutcome) {
        if self.queue.len() == self.queue.capacity() {
            // Doubling would exceed the memory budget per outcome.
            self.queue.reserve_exact(self.queue.len() / 16 + 8);
        }
        let number = self.first.wrapping_add(u32::try_from(self.queue.len()).expect("memory is bounded"));
        self.queue.push_back(outcome);
        let OutcomeQueue { queue, first, numbers } = self;
        let at = |number: &u32| &queue[number.wrapping_sub(*first) as usize];
        let is_same =
            |other: &u32| (at(other).session, at(other).sequence) == (outcome.session, outcome.sequence);
        numbers.entry(hash(&outcome), is_same, |other| hash(at(other))).insert(number);
    }

    /// Takes the oldest one out.
    pub fn pop(&mut self) -> Option<CompactOutcome> {
        let oldest = self.queue.pop_front()?;
        let number = self.first;
        if let Ok(entry) = self.numbers.find_entry(hash(&oldest), |&found| found == number) {
            entry.remove();
        }
        self.first = number.wrapping_add(1);
        if self.queue.capacity() > CAPACITY_MIN.max(4 * self.queue.len()) {
            let capacity = 2 * self.queue.len();
            let OutcomeQueue { queue, first, numbers } = self;
            queue.shrink_to(capacity);
            numbers.shrink_to(capacity, |number| hash(&queue[number.wrapping_sub(*first) as usize]));
        }
        Some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(sequence: u64) -> CompactOutcome {
        CompactOutcome {
            session: 7,
            sequence,
            slot: Slot(sequence),
            written_ns: sequence,
            old: ItemSummary::NONE,
            new: ItemSummary(9),
        }
    }

    fn find(aged: &OutcomeQueue, sequence: u64) -> Option<u64> {
        aged.find(RequestToken { session: 7, sequence, lowest: 0 }).map(|outcome| outcome.slot.0)
    }

    #[test]
    fn outcomes_are_found_until_they_are_taken_out_and_take_64_bytes_each() {
        let mut aged = OutcomeQueue { first: u32::MAX - 1000, ..OutcomeQueue::default() };
        for sequence in 0..60_000 {
            aged.push(outcome(sequence));
            let bytes = aged.queue.capacity() * size_of::<CompactOutcome>() + aged.numbers.allocation_size();
            assert!(aged.len() < 1000 || bytes <= aged.len() * OUTCOME_BYTES, "{bytes} for {}", aged.len());
        }
        assert_eq!((find(&aged, 0), find(&aged, 59_999), find(&aged, 60_000)), (Some(0), Some(59_999), None));
        for sequence in 0..59_990 {
            assert_eq!(aged.pop(), Some(outcome(sequence)));
        }
        assert_eq!((find(&aged, 59_989), find(&aged, 59_990), aged.len()), (None, Some(59_990), 10));
        assert!(aged.queue.capacity() <= CAPACITY_MIN);
    }
}
