//! The Bloom filter of a run's leaf. It is stored in the leaf's parent, so it is cached, split and verified with that.
//!
//! A filter holds the first eight bytes of each key, which are the hash of its partition key. It also holds the whole
//! key, unless that has no sort key.

use evenkeel_model::system_rows::collection_of;
use xxhash_rust::xxh3::xxh3_64;

/// About one in 700 absent keys passes.
pub(super) const BITS_PER_ENTRY: usize = 14;
const BITS_PER_PROBE: usize = 9;
const PREFIX_BYTES: usize = 8;

/// What a reader looks for in filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe(u64);

impl Probe {
    pub(super) fn of_key(key: &[u8]) -> Probe {
        let is_alone = collection_of(key).is_some_and(|collection| key.len() <= collection.len() + 1);
        if is_alone { Probe::of_prefix(key) } else { Probe(xxh3_64(key)) }
    }

    pub(super) fn of_prefix(key: &[u8]) -> Probe {
        Probe(xxh3_64(&key[..key.len().min(PREFIX_BYTES)]))
    }

    /// The probe of a range within one partition key.
    pub(super) fn of_range(lower: &[u8], upper: Option<&[u8]>) -> Option<Probe> {
        (lower.get(..PREFIX_BYTES)? == upper?.get(..PREFIX_BYTES)?).then(|| Probe::of_prefix(lower))
    }

    /// Whether a leaf may have a match. An empty filter passes everything.
    pub(super) fn passes(self, filter: &[u8]) -> bool {
        filter.is_empty() || self.bits(filter.len()).all(|(at, mask)| filter[at] & mask != 0)
    }

    /// Double hashing would repeat its patterns in filters this small.
    fn bits(self, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let mut state = self.0;
        (0..BITS_PER_PROBE).map(move |_| {
            state = state.wrapping_mul(0xD134_2543_DE82_EF95).wrapping_add(1);
            let bit = ((state >> 32) * (filter_bytes as u64 * 8)) >> 32;
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

/// The filter of these keys, which are in order.
pub(super) fn build<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut probes = Vec::new();
    let mut last_prefix = None;
    for key in keys {
        let prefix = Probe::of_prefix(key);
        if last_prefix != Some(prefix) {
            probes.push(prefix);
            last_prefix = Some(prefix);
        }
        let of_key = Probe::of_key(key);
        if of_key != prefix {
            probes.push(of_key);
        }
    }
    let bytes = probes.len() * BITS_PER_ENTRY / 8 + 2;
    let mut filter = vec![0; bytes];
    probes.iter().flat_map(|probe| probe.bits(bytes)).for_each(|(at, mask)| filter[at] |= mask);
    filter
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{KeyValue, key::encode_key};

    fn key(partition: u64, sort: Option<u64>) -> Vec<u8> {
        encode_key(&KeyValue::N(partition.into()), sort.map(|sort| KeyValue::N(sort.into())).as_ref())
    }

    #[test]
    fn few_absent_keys_pass() {
        for (count, key) in [1, 7, 70].into_iter().flat_map(|count| {
            [|number| key(number, None), |number| key(0, Some(number))].map(|key| (count, key))
        }) {
            let passed = (0..100).map(|leaf| {
                let keys: Vec<_> = (0..count + 200).map(|number| key(leaf * 1000 + number as u64)).collect();
                let filter = build(keys[..count].iter().map(Vec::as_slice));
                assert!(filter.len() <= 2 * count + 3);
                let passes = |key: &&Vec<u8>| Probe::of_key(key).passes(&filter);
                assert_eq!(keys[..count].iter().filter(passes).count(), count);
                keys[count..].iter().filter(passes).count()
            });
            assert!(passed.sum::<usize>() < 50, "{count} keys");
        }
    }

    #[test]
    fn the_stored_bits_do_not_change() {
        let keys = [key(1, None), key(2, Some(3)), b"other key".to_vec()];
        assert_eq!(build(keys.iter().map(Vec::as_slice)), [236, 81, 61, 16, 54, 100, 129, 86, 40, 170]);
    }
}
