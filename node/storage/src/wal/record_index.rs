//! The location of each log entry in the WAL, so that a partition's entries can be read without those of others.
//!
//! An entry takes 8 bytes of memory. Partition and slot are abbreviated, so a lookup may also return unrelated records.

use super::{
    frame::FRAME_HEADER_BYTES,
    index::FrameLocation,
    record::{RECORD_ALIGN_BYTES, RecordKind, read_record},
};
use crate::encryption::BlockLayout;
use evenkeel_host::SECTOR_BYTES;
use evenkeel_model::{PartitionId, Slot};
use std::{collections::VecDeque, ops::RangeInclusive};

/// Maximum entries per chunk.
const CHUNK_ENTRIES: usize = 1024;
/// The index may take 1/N as much memory as the memtables.
const BUDGET_PART: u64 = 16;
/// It may always take this much.
const BUDGET_BYTES_MIN: u64 = 4 * 1024 * 1024;

const _: () = assert!(crate::limits::STORED_FRAME_BYTES_MAX / SECTOR_BYTES < u16::MAX as usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordExtent {
    pub(crate) segment: u32,
    pub(crate) offset: u64,
    /// The end of its last sector.
    pub(crate) end: u64,
}

#[derive(Debug)]
struct IndexedEntry {
    partition: u16,
    slot: u16,
    /// From the start of the chunk, in units of the record alignment.
    offset: u16,
    sectors: u16,
}

/// Entries that are close together in one segment.
#[derive(Debug)]
struct Chunk {
    /// The frame and offset of the first record.
    start: FrameLocation,
    last_frame: u64,
    entries: Vec<IndexedEntry>,
}

/// The entries of consecutive frames.
#[derive(Debug, Default)]
pub(crate) struct RecordIndex {
    layout: BlockLayout,
    chunks: VecDeque<Chunk>,
    first_frame: Option<u64>,
    /// Chunks trimmed so far, which keeps a search's position valid.
    trimmed: usize,
    bytes: u64,
    budget_bytes: u64,
    /// Whether earlier frames can no longer be added.
    is_closed: bool,
}

/// A lookup that advances one chunk at a time.
pub(crate) struct Search {
    partition: u16,
    slots: RangeInclusive<Slot>,
    last_frame: u64,
    next_chunk: usize,
    /// The results so far, in WAL order.
    pub(crate) found: Vec<RecordExtent>,
}

fn abbreviate(id: PartitionId) -> u16 {
    (id.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 48) as u16
}

impl Chunk {
    /// The relative offset of a record, if it fits into this chunk.
    fn relative(&self, at: FrameLocation) -> Option<u16> {
        if self.start.segment != at.segment || self.entries.len() >= CHUNK_ENTRIES {
            return None;
        }
        u16::try_from((at.offset - self.start.offset) / RECORD_ALIGN_BYTES as u64).ok()
    }

    fn extent(&self, entry: &IndexedEntry) -> RecordExtent {
        let offset = self.start.offset + u64::from(entry.offset) * RECORD_ALIGN_BYTES as u64;
        let end = (offset / SECTOR_BYTES as u64 + u64::from(entry.sectors)) * SECTOR_BYTES as u64;
        RecordExtent { segment: self.start.segment, offset, end }
    }
}

impl RecordIndex {
    pub(crate) fn new(layout: BlockLayout) -> Self {
        RecordIndex { layout, ..RecordIndex::default() }
    }

    /// Derives the memory limit from the memtable budget.
    pub(crate) fn set_budget(&mut self, memtable_bytes: u64) {
        self.budget_bytes = memtable_bytes / BUDGET_PART;
    }

    /// All frames from this one on are indexed.
    pub(crate) fn first_frame(&self) -> u64 {
        self.first_frame.unwrap_or(u64::MAX)
    }

    /// Indexes the next frame.
    pub(crate) fn add_frame(&mut self, at: FrameLocation, mut records: &[u8]) {
        self.first_frame.get_or_insert(at.frame);
        let mut used = FRAME_HEADER_BYTES;
        while let Ok((record, bytes)) = read_record(records) {
            if record.header.kind == RecordKind::Entry {
                let first = self.layout.stored_offset(used);
                let last = self.layout.stored_offset(used + bytes - 1);
                let at = FrameLocation { offset: at.offset + first as u64, ..at };
                self.add_entry(at, record.header.partition, record.header.slot, last + 1 - first);
            }
            records = &records[bytes..];
            used += bytes;
        }
    }

    fn add_entry(&mut self, at: FrameLocation, id: PartitionId, slot: Slot, bytes: usize) {
        let offset = self.chunks.back().and_then(|chunk| chunk.relative(at)).unwrap_or_else(|| {
            if let Some(full) = self.chunks.back_mut() {
                full.entries.shrink_to_fit();
            }
            let entries = Vec::with_capacity(CHUNK_ENTRIES);
            self.chunks.push_back(Chunk { start: at, last_frame: at.frame, entries });
            0
        });
        let chunk = self.chunks.back_mut().expect("a chunk is open");
        let sectors = (at.offset as usize % SECTOR_BYTES + bytes).div_ceil(SECTOR_BYTES) as u16;
        chunk.entries.push(IndexedEntry { partition: abbreviate(id), slot: slot.0 as u16, offset, sectors });
        chunk.last_frame = at.frame;
        self.bytes += size_of::<IndexedEntry>() as u64;
    }

    /// Drops the oldest chunks while they precede `oldest_frame` or exceed the memory limit.
    pub(crate) fn trim(&mut self, oldest_frame: u64) {
        let bytes_max = self.budget_bytes.max(BUDGET_BYTES_MIN);
        while let Some(chunk) =
            self.chunks.pop_front_if(|chunk| chunk.last_frame < oldest_frame || self.bytes > bytes_max)
        {
            self.bytes -= size_of_val(&chunk.entries[..]) as u64;
            self.first_frame = Some(chunk.last_frame + 1);
            self.trimmed += 1;
            self.close();
        }
    }

    /// Whether earlier frames may be added.
    pub(crate) fn is_open(&self) -> bool {
        !self.is_closed
    }

    /// Gives up on earlier frames.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Adds the index of the frames just before the first.
    pub(crate) fn prepend(&mut self, earlier: RecordIndex) {
        self.first_frame = earlier.first_frame;
        self.bytes += earlier.bytes;
        for mut chunk in earlier.chunks.into_iter().rev() {
            chunk.entries.shrink_to_fit();
            self.chunks.push_front(chunk);
        }
        self.trim(0);
    }

    /// Starts a lookup of a partition's entries in fewer than 65,536 slots.
    pub(crate) fn search(
        &self,
        id: PartitionId,
        slots: RangeInclusive<Slot>,
        frames: RangeInclusive<u64>,
    ) -> Search {
        let next_chunk =
            self.trimmed + self.chunks.partition_point(|chunk| chunk.last_frame < *frames.start());
        Search { partition: abbreviate(id), slots, last_frame: *frames.end(), next_chunk, found: Vec::new() }
    }

    /// Searches one more chunk. Returns false at the end.
    pub(crate) fn advance(&self, search: &mut Search) -> bool {
        let chunk = search.next_chunk.checked_sub(self.trimmed).and_then(|at| self.chunks.get(at));
        let Some(chunk) = chunk.filter(|chunk| chunk.start.frame <= search.last_frame) else { return false };
        let first = search.slots.start().0;
        let last = search.slots.end().0;
        let matches = chunk.entries.iter().filter(|entry| {
            entry.partition == search.partition
                && u64::from(entry.slot.wrapping_sub(first as u16)) <= last - first
        });
        search.found.extend(matches.map(|entry| chunk.extent(entry)));
        search.next_chunk += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_found_where_slots_wrap_and_memory_is_bounded() {
        let mut index = RecordIndex::default();
        for frame in 0..600_000 {
            let at = FrameLocation { frame, segment: 1, offset: frame * 4096 + 128 };
            index.add_entry(at, PartitionId(frame % 2), Slot(frame / 2), 1200);
            index.trim(0);
        }
        assert!(index.bytes <= BUDGET_BYTES_MIN && index.first_frame() > 70_000 && !index.is_open());
        let mut search = index.search(PartitionId(0), Slot(65_535)..=Slot(65_536), 130_000..=132_000);
        while index.advance(&mut search) {}
        let extent =
            |frame: u64| RecordExtent { segment: 1, offset: frame * 4096 + 128, end: frame * 4096 + 1536 };
        assert_eq!(search.found, [extent(131_070), extent(131_072)]);
    }
}
