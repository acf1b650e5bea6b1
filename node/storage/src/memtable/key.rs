//! Memtable keys with an inline prefix, so that most comparisons avoid a pointer dereference.

use crate::key_prefixes::head_of;
use std::{borrow::Borrow, cmp::Ordering, rc::Rc};

/// A key in the map.
#[derive(Clone, Debug)]
pub(super) struct MemtableKey {
    head: u64,
    bytes: Rc<[u8]>,
}

/// A key to search for.
pub(super) struct Probe<'a> {
    head: u64,
    bytes: &'a [u8],
}

/// The common interface of a key in the map and a key to search for.
pub(super) trait Keyed {
    /// The first bytes, as a number that sorts as they do; a shorter key is padded with zeros.
    fn head(&self) -> u64;
    fn bytes(&self) -> &[u8];
}

impl MemtableKey {
    pub(super) fn bytes(&self) -> &Rc<[u8]> {
        &self.bytes
    }

    pub(super) fn into_bytes(self) -> Rc<[u8]> {
        self.bytes
    }
}

impl From<Rc<[u8]>> for MemtableKey {
    fn from(bytes: Rc<[u8]>) -> Self {
        MemtableKey { head: head_of(&bytes), bytes }
    }
}

impl<'a> Probe<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        Probe { head: head_of(bytes), bytes }
    }
}

impl Keyed for MemtableKey {
    fn head(&self) -> u64 {
        self.head
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Keyed for Probe<'_> {
    fn head(&self) -> u64 {
        self.head
    }

    fn bytes(&self) -> &[u8] {
        self.bytes
    }
}

fn order(one: &(impl Keyed + ?Sized), other: &(impl Keyed + ?Sized)) -> Ordering {
    one.head().cmp(&other.head()).then_with(|| one.bytes().cmp(other.bytes()))
}

impl PartialEq for MemtableKey {
    fn eq(&self, other: &Self) -> bool {
        order(self, other).is_eq()
    }
}

impl Eq for MemtableKey {}

impl PartialOrd for MemtableKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for MemtableKey {
    fn cmp(&self, other: &Self) -> Ordering {
        order(self, other)
    }
}

impl<'a> Borrow<dyn Keyed + 'a> for MemtableKey {
    fn borrow(&self) -> &(dyn Keyed + 'a) {
        self
    }
}

impl PartialEq for dyn Keyed + '_ {
    fn eq(&self, other: &Self) -> bool {
        order(self, other).is_eq()
    }
}

impl Eq for dyn Keyed + '_ {}

impl PartialOrd for dyn Keyed + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for dyn Keyed + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        order(self, other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn keys_are_in_the_order_of_their_bytes(
            one in prop::collection::vec(0u8..3, 0..12),
            other in prop::collection::vec(0u8..3, 0..12),
        ) {
            let held = |bytes: &[u8]| MemtableKey::from(Rc::from(bytes));
            prop_assert_eq!(held(&one).cmp(&held(&other)), one.cmp(&other));
            let held = held(&one);
            let probe = Probe::of(&other);
            let held: &dyn Keyed = &held;
            let probe: &dyn Keyed = &probe;
            prop_assert_eq!(held.cmp(probe), one.cmp(&other));
        }
    }
}
