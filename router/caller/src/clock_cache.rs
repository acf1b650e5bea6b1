//! A CLOCK eviction ring ("second chance", Corbató, 1968). The hand evicts the first value not used since its last
//! pass. A hit moves nothing.

use slab::Slab;

/// Values with stable indexes.
pub(crate) struct ClockCache<T> {
    entries: Slab<CacheEntry<T>>,
    /// One more than the highest index so far.
    end: usize,
    hand: usize,
}

struct CacheEntry<T> {
    value: T,
    is_used: bool,
}

impl<T> ClockCache<T> {
    pub(crate) fn new() -> ClockCache<T> {
        ClockCache { entries: Slab::new(), end: 0, hand: 0 }
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }

    /// The number of slots, occupied or free.
    pub(crate) fn capacity(&self) -> usize {
        self.end
    }

    /// The values with their indexes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.entries.iter().map(|(index, entry)| (index, &entry.value))
    }

    /// Inserts a value and returns its index.
    pub(crate) fn insert(&mut self, value: T) -> usize {
        let index = self.entries.insert(CacheEntry { value, is_used: false });
        self.end = self.end.max(index + 1);
        index
    }

    /// Returns a value without marking it used.
    pub(crate) fn get(&self, index: usize) -> &T {
        &self.entries[index].value
    }

    /// Marks a value as used.
    pub(crate) fn touch(&mut self, index: usize) {
        self.entries[index].is_used = true;
    }

    pub(crate) fn remove(&mut self, index: usize) -> T {
        self.entries.remove(index).value
    }

    /// The index of the value to evict. The hand scans free slots, so this is fast only if there are few.
    ///
    /// # Panics
    /// If there is none.
    pub(crate) fn least_used(&mut self) -> usize {
        assert!(self.count() > 0, "there is nothing to evict");
        loop {
            self.hand = (self.hand + 1) % self.end;
            match self.entries.get_mut(self.hand) {
                Some(entry) if entry.is_used => entry.is_used = false,
                Some(_) => return self.hand,
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_used_entries_survive_the_sweep() {
        let mut ring = ClockCache::new();
        let entries: Vec<usize> = (0..4).map(|value| ring.insert(value)).collect();
        ring.touch(entries[1]);
        ring.touch(entries[3]);
        let mut out = || {
            let index = ring.least_used();
            ring.remove(index)
        };
        assert_eq!([out(), out()], [2, 0], "the hand begins behind the first index");
        assert_eq!([out(), out()], [1, 3], "they were not used again");
        assert_eq!(ring.count(), 0);
        let index = ring.insert(9);
        assert_eq!((*ring.get(index), ring.iter().count(), ring.capacity()), (9, 1, 4), "room is used again");
    }
}
