//! Key heads: the first eight bytes of keys as integers, which decide most comparisons.
//!
//! Dereferencing a key costs a cache miss. Encoded keys start with a hash, so eight bytes nearly always suffice, and
//! one cache line holds many heads.

use std::ops::Range;

const HEAD_BYTES: usize = 8;

/// A key's first bytes, zero-padded, as an order-preserving integer. Equal heads are inconclusive.
#[inline]
pub(crate) fn head_of(key: &[u8]) -> u64 {
    if let Some(head) = key.first_chunk() {
        return u64::from_be_bytes(*head);
    }
    let mut head = [0; HEAD_BYTES];
    head[..key.len()].copy_from_slice(key);
    u64::from_be_bytes(head)
}

/// The heads of keys at regular intervals in a sorted list.
#[derive(Clone, Debug)]
pub(crate) struct KeyPrefixes {
    stride: usize,
    heads: Box<[u64]>,
}

impl KeyPrefixes {
    /// Takes heads from `count` keys, in at most `bytes_max` of memory.
    pub(crate) fn of<'a>(count: usize, key: impl Fn(usize) -> &'a [u8], bytes_max: usize) -> KeyPrefixes {
        let stride = count.div_ceil((bytes_max / HEAD_BYTES).max(1)).max(1);
        KeyPrefixes { stride, heads: (0..count).step_by(stride).map(|index| head_of(key(index))).collect() }
    }

    /// Narrows a search among `count` keys to the range that may hold the first key >= `key`. Keys before the range are
    /// smaller; keys after it are not.
    pub(crate) fn around(&self, key: &[u8], count: usize) -> Range<usize> {
        let head = head_of(key);
        let before = self.heads.partition_point(|other| *other < head);
        let not_after = before + self.heads[before..].iter().take_while(|other| **other == head).count();
        let first = if before == 0 { 0 } else { (before - 1) * self.stride + 1 };
        first..(not_after * self.stride).min(count).max(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn heads_are_in_the_order_of_their_keys(
            one in prop::collection::vec(0u8..3, 0..12),
            other in prop::collection::vec(0u8..3, 0..12),
        ) {
            let of_one = head_of(&one);
            let of_other = head_of(&other);
            prop_assert!(of_one == of_other || of_one.cmp(&of_other) == one.cmp(&other));
        }

        #[test]
        fn prefixes_bound_the_position_of_a_key(
            keys in prop::collection::btree_set(prop::collection::vec(0u8..3, 0..12), 0..40),
            key in prop::collection::vec(0u8..3, 0..12),
            heads_max in 0usize..50,
        ) {
            let keys: Vec<_> = keys.into_iter().collect();
            let heads = KeyPrefixes::of(keys.len(), |index| &keys[index], heads_max * HEAD_BYTES);
            prop_assert!(heads.heads.len() <= heads_max.max(1));
            let around = heads.around(&key, keys.len());
            let first = keys.partition_point(|other| *other < key);
            let behind = keys.partition_point(|other| *other <= key);
            prop_assert!(around.start <= first && behind <= around.end, "{around:?}, {first}, {behind}");
        }
    }
}
