//! A contiguous page of sorted keys with small values.
//!
//! The common key prefix is stored once. The next bytes of each key are adjacent, so a search touches a few
//! neighbouring cache lines that are fetched together. Only the matching entry is read.
//!
//! ```text
//! page    common prefix, one slot per entry, then the entries
//! slot    entry offset (4 bytes), the first 4 bytes of the key suffix as an integer
//! entry   suffix length, key suffix, value
//! ```

use crate::varint;
use std::cmp::Ordering;
use std::hint::black_box;
use std::ops::{Add, Range, Sub};

/// The typical size of an entry.
const ENTRY_BYTES: usize = 40;
const CACHE_LINE_BYTES: usize = 64;

/// An entry's offset and the [`head`] of its key.
type Slot = [[u8; 4]; 2];

/// Two hashes of an entry, from its key and value.
pub(crate) type Hash = fn(&[u8], &[u8]) -> [u64; 2];

/// The count and hash sums of a set of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    pub entries: usize,
    pub hashes: [u64; 2],
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    bytes: Box<[u8]>,
    /// The length of the common key prefix.
    shared: u32,
    count: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    /// The key's prefix and suffix.
    key: [&'a [u8]; 2],
    pub value: &'a [u8],
}

impl Add for Sum {
    type Output = Sum;

    fn add(self, other: Sum) -> Sum {
        let [first, second] = self.hashes;
        let hashes = [first.wrapping_add(other.hashes[0]), second.wrapping_add(other.hashes[1])];
        Sum { entries: self.entries + other.entries, hashes }
    }
}

impl Sub for Sum {
    type Output = Sum;

    fn sub(self, other: Sum) -> Sum {
        let [first, second] = self.hashes;
        let hashes = [first.wrapping_sub(other.hashes[0]), second.wrapping_sub(other.hashes[1])];
        Sum { entries: self.entries - other.entries, hashes }
    }
}

impl<'a> Entry<'a> {
    pub fn new(key: &'a [u8], value: &'a [u8]) -> Entry<'a> {
        Entry { key: [&[], key], value }
    }

    /// What it adds to a sum.
    pub fn sum(&self, hash: Hash) -> Sum {
        Sum { entries: 1, hashes: hash(&self.key_suffix(0), self.value) }
    }

    /// Its key without the first `bytes` bytes.
    pub fn key_suffix(&self, bytes: usize) -> Vec<u8> {
        self.suffix_pieces(bytes).concat()
    }

    /// The same, replacing the content of `to`.
    pub fn copy_key(&self, bytes: usize, to: &mut Vec<u8>) {
        to.clear();
        for piece in &self.suffix_pieces(bytes) {
            to.extend_from_slice(piece);
        }
    }

    fn suffix_pieces(&self, bytes: usize) -> [&'a [u8]; 2] {
        let [first, second] = self.key;
        let of_first = bytes.min(first.len());
        [&first[of_first..], &second[bytes - of_first..]]
    }

    /// The length of the prefix shared with another key.
    pub fn common(&self, key: &[u8]) -> usize {
        let [first, second] = self.key;
        first.iter().chain(second).zip(key).take_while(|(own, other)| own == other).count()
    }

    /// The first bytes of its key, zero-padded.
    pub fn beginning<const N: usize>(&self) -> [u8; N] {
        let [first, second] = self.key;
        if let Some(beginning) = first.first_chunk() {
            return *beginning;
        }
        let mut beginning = [0; N];
        beginning.iter_mut().zip(first.iter().chain(second)).for_each(|(to, byte)| *to = *byte);
        beginning
    }

    pub fn begins_with(&self, beginning: &[u8]) -> bool {
        let [first, second] = self.key;
        let (of_first, of_second) = beginning.split_at(beginning.len().min(first.len()));
        first.starts_with(of_first) && second.starts_with(of_second)
    }
}

/// The first bytes of a key suffix as an order-preserving integer.
fn head(rest: &[u8]) -> u32 {
    let head = rest.first_chunk().copied().unwrap_or_else(|| {
        let mut head = [0; 4];
        head[..rest.len()].copy_from_slice(rest);
        head
    });
    u32::from_be_bytes(head)
}

/// Prefetches memory.
fn fetch(bytes: &[u8]) {
    let end = bytes.last().copied().unwrap_or_default();
    black_box(bytes.chunks(CACHE_LINE_BYTES).fold(end, |all, line| all ^ line[0]));
}

impl Page {
    /// A page of these entries, which are in order.
    pub fn new(entries: &[Entry<'_>]) -> Page {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Page::default() };
        let first = first.key_suffix(0);
        let shared = last.common(&first);
        let slots = shared..shared + entries.len() * size_of::<Slot>();
        let mut bytes = Vec::with_capacity(slots.end + entries.len() * ENTRY_BYTES);
        bytes.extend_from_slice(&first[..shared]);
        bytes.resize(slots.end, 0);
        for (at, entry) in slots.step_by(size_of::<Slot>()).zip(entries) {
            let begin = bytes.len() as u32;
            let rest = entry.suffix_pieces(shared);
            varint::write(&mut bytes, (rest[0].len() + rest[1].len()) as u64);
            let key = bytes.len();
            for piece in &rest {
                bytes.extend_from_slice(piece);
            }
            let slot: Slot = [begin.to_le_bytes(), head(&bytes[key..]).to_le_bytes()];
            bytes.extend_from_slice(entry.value);
            bytes[at..at + size_of::<Slot>()].copy_from_slice(slot.as_flattened());
        }
        Page { bytes: bytes.into_boxed_slice(), shared: shared as u32, count: entries.len() as u32 }
    }

    /// The memory that it has allocated.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn len(&self) -> usize {
        self.count as usize
    }

    fn shared(&self) -> &[u8] {
        &self.bytes[..self.shared as usize]
    }

    fn slots(&self) -> &[Slot] {
        let (words, _) = self.bytes[self.shared as usize..].as_chunks();
        let (slots, _) = words.as_chunks();
        &slots[..self.len()]
    }

    /// An entry's byte range.
    fn range(&self, at: usize) -> Option<Range<usize>> {
        let begin = |&[begin, _]: &Slot| u32::from_le_bytes(begin) as usize;
        let slots = self.slots();
        Some(begin(slots.get(at)?)..slots.get(at + 1).map_or(self.bytes.len(), begin))
    }

    pub fn entry(&self, at: usize) -> Option<Entry<'_>> {
        let mut entry = &self.bytes[self.range(at)?];
        let key_bytes = varint::read(&mut entry) as usize;
        let (rest, value) = entry.split_at(key_bytes);
        Some(Entry { key: [self.shared(), rest], value })
    }

    /// All of them, in order.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.len()).filter_map(|at| self.entry(at))
    }

    /// The index of a key, or else its insertion point.
    pub fn seek(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(rest) = key.strip_prefix(self.shared()) else {
            return Err(if key < self.shared() { 0 } else { self.len() });
        };
        let slots = self.slots();
        let head = head(rest);
        let head_of = |&[_, head]: &Slot| u32::from_le_bytes(head);
        // Read all slots, so that no cache line load depends on another.
        let before = slots.iter().map(|slot| u32::from(head_of(slot) < head));
        let mut at = before.fold(0, u32::wrapping_add) as usize;
        while slots.get(at).is_some_and(|slot| head_of(slot) == head) {
            match self.entry(at).map(|entry| entry.key[1].cmp(rest)) {
                Some(Ordering::Less) => at += 1,
                Some(Ordering::Equal) => return Ok(at),
                Some(Ordering::Greater) | None => break,
            }
        }
        Err(at)
    }

    /// Prefetches the entire page.
    pub fn fetch(&self) {
        fetch(&self.bytes);
    }

    /// Prefetches what [`seek`](Page::seek) reads.
    pub fn fetch_slots(&self) {
        fetch(&self.bytes[..self.shared as usize + self.len() * size_of::<Slot>()]);
    }

    /// Prefetches the entries on either side of an index.
    pub fn fetch_around(&self, place: usize) {
        let before = self.range(place.saturating_sub(1)).unwrap_or_default();
        let behind = self.range(place).unwrap_or_else(|| before.clone());
        fetch(&self.bytes[before.start..behind.end]);
    }

    /// Overwrites an entry's value with one of the same length.
    pub fn overwrite(&mut self, at: usize, value: &[u8]) {
        if let Some(range) = self.range(at) {
            self.bytes[range.end - value.len()..range.end].copy_from_slice(value);
        }
    }
}
