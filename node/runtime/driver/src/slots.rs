//! A slab of in-flight operations or tasks, with stable indices that are reused without allocating.
//!
//! The kernel identifies an operation only by its index, so a slot is reused only after the kernel has completed the
//! previous operation.

/// Values by index, with a free list.
#[derive(Debug)]
pub struct Slots<T> {
    entries: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Slots<T> {
    pub fn with_capacity(capacity: usize) -> Self {
        Slots { entries: Vec::with_capacity(capacity), free: Vec::with_capacity(capacity) }
    }

    pub fn insert(&mut self, value: T) -> u32 {
        if let Some(index) = self.free.pop() {
            self.entries[index as usize] = Some(value);
            return index;
        }
        self.entries.push(Some(value));
        (self.entries.len() - 1) as u32
    }

    /// # Panics
    /// If the slot is empty: the caller holds an index only while its operation lives.
    pub fn get_mut(&mut self, index: u32) -> &mut T {
        self.entries[index as usize].as_mut().expect("the operation is in its slot until it is taken")
    }

    /// The value in a slot, if there is one.
    pub fn find(&mut self, index: u32) -> Option<&mut T> {
        self.entries.get_mut(index as usize)?.as_mut()
    }

    /// All indices allocated so far.
    pub fn indices(&self) -> std::ops::Range<u32> {
        0..self.entries.len() as u32
    }

    /// # Panics
    /// If the slot is empty.
    pub fn remove(&mut self, index: u32) -> T {
        let value = self.entries[index as usize].take().expect("an operation is taken from its slot once");
        self.free.push(index);
        value
    }

    pub fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_reused_after_it_was_taken() {
        let mut slots = Slots::with_capacity(2);
        let (a, b) = (slots.insert('a'), slots.insert('b'));
        assert_eq!((slots.remove(a), slots.len()), ('a', 1));
        assert_eq!(slots.insert('c'), a);
        assert_eq!((*slots.get_mut(a), *slots.get_mut(b)), ('c', 'b'));
    }
}
