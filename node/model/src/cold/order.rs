//! The order of a [map](super::SortedMap)'s entries, as a list of their indexes. It knows nothing of their types, so it is
//! compiled once.
//!
//! The list is cut into chunks, so that an insertion or removal moves only the indexes of one chunk.

use std::cmp::Ordering;

/// A longer chunk is split in two.
const CHUNK_LENGTH_MAX: usize = 256;

/// No chunk is empty.
#[derive(Clone, Default)]
pub(super) struct Order(Vec<Vec<usize>>);

/// A position in the list. Its end is the start of the chunk after the last.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    chunk: usize,
    offset: usize,
}

impl Order {
    pub const fn new() -> Order {
        Order(Vec::new())
    }

    /// The order of entries that are stored in it.
    pub fn identity(count: usize) -> Order {
        let chunk = |first: usize| (first..count.min(first + CHUNK_LENGTH_MAX)).collect();
        Order((0..count).step_by(CHUNK_LENGTH_MAX).map(chunk).collect())
    }

    pub fn to_vec(&self) -> Vec<usize> {
        self.0.concat()
    }

    pub fn all(&self) -> Indexes<'_> {
        self.between(Position::default(), self.end())
    }

    pub fn between(&self, front: Position, back: Position) -> Indexes<'_> {
        Indexes { order: self, front, back }
    }

    pub fn end(&self) -> Position {
        Position { chunk: self.0.len(), offset: 0 }
    }

    pub fn after(&self, Position { chunk, offset }: Position) -> Position {
        if offset + 1 < self.0[chunk].len() {
            Position { chunk, offset: offset + 1 }
        } else {
            Position { chunk: chunk + 1, offset: 0 }
        }
    }

    /// The position before this one, which must not be the first.
    pub fn before(&self, Position { chunk, offset }: Position) -> Position {
        match offset.checked_sub(1) {
            Some(offset) => Position { chunk, offset },
            None => Position { chunk: chunk - 1, offset: self.0[chunk - 1].len() - 1 },
        }
    }

    /// The position of a key, or else the one where it belongs. `compare` compares the entry at an index with the key.
    pub fn search(&self, compare: &dyn Fn(usize) -> Ordering) -> Result<Position, Position> {
        let chunk = self.0.partition_point(|indexes| compare(indexes[indexes.len() - 1]).is_lt());
        let Some(indexes) = self.0.get(chunk) else { return Err(self.end()) };
        match indexes.binary_search_by(|&index| compare(index)) {
            Ok(offset) => Ok(Position { chunk, offset }),
            Err(offset) => Err(Position { chunk, offset }),
        }
    }

    pub fn get(&self, Position { chunk, offset }: Position) -> usize {
        self.0[chunk][offset]
    }

    pub fn set(&mut self, Position { chunk, offset }: Position, index: usize) {
        self.0[chunk][offset] = index;
    }

    pub fn insert(&mut self, position: Position, index: usize) {
        if position == self.end() {
            match self.0.last_mut().filter(|last| last.len() < CHUNK_LENGTH_MAX) {
                Some(last) => last.push(index),
                None => self.0.push(vec![index]),
            }
            return;
        }
        let indexes = &mut self.0[position.chunk];
        indexes.insert(position.offset, index);
        if indexes.len() > CHUNK_LENGTH_MAX {
            let upper_half = indexes.split_off(CHUNK_LENGTH_MAX / 2);
            self.0.insert(position.chunk + 1, upper_half);
        }
    }

    pub fn remove(&mut self, Position { chunk, offset }: Position) -> usize {
        let index = self.0[chunk].remove(offset);
        if self.0[chunk].is_empty() {
            self.0.remove(chunk);
        }
        index
    }
}

/// The indexes from `front` up to, but without, `back`.
#[derive(Clone)]
pub(super) struct Indexes<'a> {
    order: &'a Order,
    front: Position,
    back: Position,
}

impl Indexes<'_> {
    pub fn pop_front(&mut self) -> Option<usize> {
        if self.front >= self.back {
            return None;
        }
        let index = self.order.get(self.front);
        self.front = self.order.after(self.front);
        Some(index)
    }

    pub fn pop_back(&mut self) -> Option<usize> {
        if self.front >= self.back {
            return None;
        }
        self.back = self.order.before(self.back);
        Some(self.order.get(self.back))
    }
}
