//! Versions of absent keys, for transactional reads.
//!
//! A reader accepts two rounds that find equal versions. That is safe if the version of an absent key is at least the
//! slot of its last applied delete and at most the applied slot: any later write then gives it a greater version. The
//! slot of the partition's last delete meets both bounds, but changes with deletes of other keys. So the leader caches
//! the version that it first reported for a key, until it applies a delete of that key.
//!
//! Evicting an entry is always safe, and so is a hash collision: either costs a reader at most another round.

use evenkeel_model::{Ballot, PartitionId, Slot};
use evenkeel_storage::{Entry, Operation};
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hasher};

/// Keys in each of the cache's two generations, at 40 bytes each. A version stays cached until the core has read at
/// least this many other absent keys.
const GENERATION_KEYS_MAX: usize = 28_000;

/// A partition and the hash of a key.
type CacheKey = (PartitionId, u64);

/// The versions that the leaders on one core have recently reported for absent keys.
#[derive(Default)]
pub(crate) struct AbsentKeys {
    recent: HashMap<CacheKey, (Ballot, Slot)>,
    older: HashMap<CacheKey, (Ballot, Slot)>,
}

impl AbsentKeys {
    /// The version of a key if it is absent now. `last_delete` is used and cached unless this ballot has a version
    /// already. Versions of other ballots do not count: a snapshot may have replaced the content since.
    pub fn version(&mut self, id: PartitionId, ballot: Ballot, key: &[u8], last_delete: Slot) -> Slot {
        if self.recent.len() >= GENERATION_KEYS_MAX {
            std::mem::swap(&mut self.recent, &mut self.older);
            self.recent.clear();
        }
        let key = cache_key(id, key);
        let cached = self.recent.get(&key).or_else(|| self.older.get(&key));
        let version =
            cached.filter(|(cached_in, _)| *cached_in == ballot).map_or(last_delete, |(_, slot)| *slot);
        self.recent.insert(key, (ballot, version));
        version
    }

    pub fn remove(&mut self, id: PartitionId, key: &[u8]) {
        let key = cache_key(id, key);
        self.recent.remove(&key);
        self.older.remove(&key);
    }

    /// Evicts the keys that an entry deletes. Must be called when the entry is applied.
    pub fn invalidate(&mut self, id: PartitionId, entry: &Entry) {
        if self.recent.is_empty() && self.older.is_empty() {
            return;
        }
        for operation in &entry.operations {
            if let Operation::Delete { key } = operation {
                self.remove(id, key);
            }
        }
    }
}

fn cache_key(id: PartitionId, key: &[u8]) -> CacheKey {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    (id, hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: PartitionId = PartitionId(1);
    const BALLOT: Ballot = Ballot { round: 1, replica: 1 };

    #[test]
    fn a_version_counts_for_one_partition_and_one_ballot() {
        let mut keys = AbsentKeys::default();
        assert_eq!(keys.version(ID, BALLOT, b"a", Slot(1)), Slot(1));
        assert_eq!(keys.version(PartitionId(2), BALLOT, b"a", Slot(2)), Slot(2));
        assert_eq!(keys.version(ID, BALLOT, b"a", Slot(3)), Slot(1));
        assert_eq!(keys.version(ID, Ballot { round: 2, ..BALLOT }, b"a", Slot(4)), Slot(4));
    }

    #[test]
    fn memory_is_bounded_and_keys_in_use_stay() {
        let mut keys = AbsentKeys::default();
        keys.version(ID, BALLOT, b"cold", Slot(0));
        for number in 0..3 * GENERATION_KEYS_MAX as u64 {
            keys.version(ID, BALLOT, &number.to_le_bytes(), Slot(number));
            if number % 10_000 == 0 {
                assert_eq!(keys.version(ID, BALLOT, b"hot", Slot(number)), Slot(0));
            }
            assert!(keys.recent.len() + keys.older.len() <= 2 * GENERATION_KEYS_MAX);
        }
        keys.remove(ID, b"hot");
        assert_eq!(keys.version(ID, BALLOT, b"hot", Slot(7)), Slot(7));
        assert_eq!(keys.version(ID, BALLOT, b"cold", Slot(7)), Slot(7));
    }
}
