//! Sorts and collections for code that is off the request path.
//!
//! The standard library compiles a whole sort, about 20 KB of unoptimised machine code, for each pair of element type and
//! comparison. It does so for each `collect()` into a B-tree too. Hundreds of such calls make a build noticeably slower,
//! so the forms here share their code, at the price of some run time.

#[allow(missing_docs, reason = "the methods are those of the standard library's B-trees")]
mod map;
mod order;
#[allow(missing_docs, reason = "likewise")]
mod set;

pub use map::SortedMap;
pub use set::SortedSet;

use std::cmp::Ordering;

/// Stable sorts that order the positions of the elements first, and then move each element once.
///
/// They allocate, and compare through a function pointer.
pub trait IndirectSort<T> {
    /// Like [`slice::sort_by`].
    fn sort_indirect_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like [`slice::sort`].
    fn sort_indirect(&mut self)
    where
        T: Ord,
    {
        self.sort_indirect_by(T::cmp);
    }

    /// Like [`slice::sort_by_cached_key`]: `key` is called once per element, in order.
    fn sort_indirect_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> IndirectSort<T> for [T] {
    fn sort_indirect_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_positions(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }

    fn sort_indirect_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        let mut keys = Vec::with_capacity(self.len());
        for element in &*self {
            keys.push(key(element));
        }
        let order = sorted_positions(keys.len(), &mut |one, other| keys[one].cmp(&keys[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }
}

fn sorted_positions(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..count).collect();
    positions.sort_by(|one, other| compare(*one, *other));
    positions
}

/// Moves the element at `sources[position]` to `position`, one cycle of the permutation after the other.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut position = start;
        loop {
            // A position that is its own source is final.
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

/// Builds a B-tree map or set without the sort that [`Iterator::collect`] begins with.
pub trait CollectByInsert: Iterator + Sized {
    /// Inserts the elements one by one. Of equal keys, the last value stays.
    fn collect_by_insert<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectByInsert for I {}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn every_short_sequence_is_sorted_as_the_stable_sort_does() {
        for length in 0..=6 {
            for number in 0..4_u32.pow(length) {
                let digit = |position: u32| (number / 4_u32.pow(position) % 4, position);
                let input: Vec<(u32, u32)> = (0..length).map(digit).collect();
                let mut expected = input.clone();
                expected.sort_by_key(|(digit, _)| *digit);

                let mut by_key = input.clone();
                by_key.sort_indirect_by_key(|(digit, _)| *digit);
                let mut by_comparison = input.clone();
                by_comparison.sort_indirect_by(|one, other| one.0.cmp(&other.0));
                let mut whole = input;
                whole.sort_indirect();
                assert_eq!([by_key, by_comparison, whole], [&expected; 3].map(Vec::clone));
            }
        }
    }

    #[test]
    fn a_key_is_computed_once() {
        let mut calls = 0;
        let mut letters = ['a', 'b', 'c'];
        letters.sort_indirect_by_key(|_| {
            calls += 1;
            -calls
        });
        assert_eq!((letters, calls), (['c', 'b', 'a'], 3));
    }

    #[test]
    fn inserting_gives_the_map_that_collecting_does() {
        let pairs = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(pairs.into_iter().collect_by_insert::<BTreeMap<_, _>>(), BTreeMap::from(pairs));
    }
}
