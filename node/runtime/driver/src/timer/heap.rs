//! A binary min-heap whose entries can be removed by id. It does not allocate in steady state.

/// Keys, each with a small id that the caller chooses.
pub struct Heap<K> {
    entries: Vec<(K, u32)>,
    /// Indices into `entries`, by id.
    positions: Vec<Option<usize>>,
}

impl<K: Ord + Copy> Heap<K> {
    pub fn new() -> Self {
        Heap { entries: Vec::new(), positions: Vec::new() }
    }

    /// The least key and its id.
    pub fn first(&self) -> Option<(K, u32)> {
        self.entries.first().copied()
    }

    /// Adds an id that is absent.
    pub fn insert(&mut self, key: K, id: u32) {
        self.positions.resize(self.positions.len().max(id as usize + 1), None);
        self.entries.push((key, id));
        self.sift(self.entries.len() - 1);
    }

    /// Removes an id that was once inserted, if it is still present.
    pub fn remove(&mut self, id: u32) {
        let Some(index) = self.positions[id as usize].take() else { return };
        self.entries.swap_remove(index);
        if index < self.entries.len() {
            self.sift(index);
        }
    }

    /// Moves an entry up or down to its place.
    fn sift(&mut self, mut index: usize) {
        let entry = self.entries[index];
        while index > 0 && entry < self.entries[(index - 1) / 2] {
            self.set(index, self.entries[(index - 1) / 2]);
            index = (index - 1) / 2;
        }
        while let Some(child) = self.min_child(index).filter(|&child| self.entries[child] < entry) {
            self.set(index, self.entries[child]);
            index = child;
        }
        self.set(index, entry);
    }

    fn min_child(&self, index: usize) -> Option<usize> {
        (2 * index + 1..self.entries.len()).take(2).min_by_key(|&child| self.entries[child])
    }

    fn set(&mut self, index: usize, entry: (K, u32)) {
        self.entries[index] = entry;
        self.positions[entry.1 as usize] = Some(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_come_out_in_order_whichever_were_removed() {
        let mut heap = Heap::new();
        let mut entries: Vec<_> = (0..500).map(|id| (id * 7919 % 263, id)).collect();
        for &(key, id) in &entries {
            heap.insert(key, id);
        }
        entries.extract_if(.., |(_, id)| *id % 3 == 1).for_each(|(_, id)| heap.remove(id));
        entries.sort_unstable();
        let popped = std::iter::from_fn(|| heap.first().inspect(|&(_, id)| heap.remove(id)));
        assert_eq!(popped.collect::<Vec<_>>(), entries);
    }
}
