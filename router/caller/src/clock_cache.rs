//! A CLOCK eviction ring ("second chance", Corbató, 1968). The hand evicts the first value not used since its last
//! pass. A hit moves nothing.

/// Values with stable indexes.
pub(crate) struct ClockCache<T> {
    places: Vec<Option<CacheEntry<T>>>,
    /// Free slots.
    free: Vec<usize>,
    hand: usize,
}

struct CacheEntry<T> {
    value: T,
    is_used: bool,
}

const KNOWN: &str = "who knows a place knows that a value is there";

impl<T> ClockCache<T> {
    pub(crate) fn new() -> ClockCache<T> {
        ClockCache { places: Vec::new(), free: Vec::new(), hand: 0 }
    }

    /// How many values there are.
    pub(crate) fn count(&self) -> usize {
        self.places.len() - self.free.len()
    }

    /// The number of slots, occupied or free.
    pub(crate) fn room(&self) -> usize {
        self.places.len()
    }

    /// The values with their indexes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        let kept = self.places.iter().enumerate();
        kept.filter_map(|(place, kept)| kept.as_ref().map(|kept| (place, &kept.value)))
    }

    /// Inserts a value and returns its index.
    pub(crate) fn insert(&mut self, value: T) -> usize {
        let kept = Some(CacheEntry { value, is_used: false });
        match self.free.pop() {
            Some(place) => {
                self.places[place] = kept;
                place
            }
            None => {
                self.places.push(kept);
                self.places.len() - 1
            }
        }
    }

    /// Returns a value without marking it used.
    pub(crate) fn get(&self, place: usize) -> &T {
        &self.places[place].as_ref().expect(KNOWN).value
    }

    /// Marks a value as used.
    pub(crate) fn touch(&mut self, place: usize) {
        self.places[place].as_mut().expect(KNOWN).is_used = true;
    }

    pub(crate) fn remove(&mut self, place: usize) -> T {
        self.free.push(place);
        self.places[place].take().expect(KNOWN).value
    }

    /// The index of the value to evict. The hand scans free slots, so this is fast only if there are few.
    ///
    /// # Panics
    /// If there is none.
    pub(crate) fn least_used(&mut self) -> usize {
        assert!(self.count() > 0, "there is nothing to evict");
        loop {
            self.hand = (self.hand + 1) % self.places.len();
            match &mut self.places[self.hand] {
                Some(kept) if kept.is_used => kept.is_used = false,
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
    fn what_was_used_since_the_hand_came_by_stays() {
        let mut ring = ClockCache::new();
        let places: Vec<usize> = (0..4).map(|value| ring.insert(value)).collect();
        ring.touch(places[1]);
        ring.touch(places[3]);
        let mut out = || {
            let place = ring.least_used();
            ring.remove(place)
        };
        assert_eq!([out(), out()], [2, 0], "the hand begins behind the first place");
        assert_eq!([out(), out()], [1, 3], "they were not used again");
        assert_eq!(ring.count(), 0);
        let place = ring.insert(9);
        assert_eq!(
            (*ring.get(place), ring.iter().count(), ring.places.len()),
            (9, 1, 4),
            "room is used again"
        );
    }
}
