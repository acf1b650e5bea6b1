//! The records of a run that await their upload.
//!
//! They are kept in blocks. Growing a single buffer would copy up to 32 MiB into fresh pages in one step, which holds
//! the core for tens of milliseconds.

use crate::buffer_pool::BufferPool;
use crate::format::add_record;
use crate::limits::LOG_BYTES_MAX;
use evenkeel_storage::wal::record::{RecordView, record_bytes};

/// A full block becomes one log object.
const BLOCK_BYTES: usize = LOG_BYTES_MAX;

/// Consecutive records in archive format. No record spans two blocks.
#[derive(Debug, Default)]
pub(crate) struct RecordBuffer {
    blocks: Vec<Vec<u8>>,
    bytes: usize,
}

impl RecordBuffer {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes space for a record, from the pool if possible.
    pub fn reserve(&mut self, record: &RecordView<'_>, pool: &mut BufferPool) {
        let more_bytes = record_bytes(record.payload.len());
        // Most partitions buffer a few records, so only later blocks start at their full size.
        let block_bytes_min = if self.bytes + more_bytes > BLOCK_BYTES { BLOCK_BYTES } else { 0 };
        let block = self.block_for(more_bytes);
        if block.len() + more_bytes <= block.capacity() {
            return;
        }
        match pool.take(block_bytes_min.max(block.len() + more_bytes)) {
            Some(mut pooled) => {
                pooled.extend_from_slice(block);
                *block = pooled;
            }
            None => block.reserve_exact(block_bytes_min.saturating_sub(block.len())),
        }
    }

    /// Appends a record, and returns its length in the buffer.
    pub fn push(&mut self, record: &RecordView<'_>) -> usize {
        let block = self.block_for(record_bytes(record.payload.len()));
        let before = block.len();
        add_record(block, record);
        let added = block.len() - before;
        self.bytes += added;
        added
    }

    /// The block to which a record of this length is appended.
    fn block_for(&mut self, bytes: usize) -> &mut Vec<u8> {
        if self.blocks.last().is_none_or(|last| !last.is_empty() && last.len() + bytes > BLOCK_BYTES) {
            self.blocks.push(Vec::new());
        }
        self.blocks.last_mut().expect("a block was just added if there was none")
    }

    /// Removes the last record, given its length.
    pub fn pop(&mut self, bytes: usize) {
        while self.blocks.pop_if(|last| last.is_empty()).is_some() {}
        if let Some(last) = self.blocks.last_mut() {
            last.truncate(last.len() - bytes);
        }
        self.bytes -= bytes;
    }

    /// The records in the first `bytes`, by block.
    pub fn prefix(&self, mut bytes: usize) -> Vec<&[u8]> {
        let mut prefix = Vec::new();
        for block in &self.blocks {
            let taken = bytes.min(block.len());
            if taken > 0 {
                prefix.push(&block[..taken]);
            }
            bytes -= taken;
        }
        prefix
    }

    /// Removes the records in the first `bytes`, and returns their blocks to the pool.
    pub fn release(&mut self, mut bytes: usize, pool: &mut BufferPool) {
        self.bytes -= bytes;
        for block in std::mem::take(&mut self.blocks) {
            if bytes == 0 && !block.is_empty() {
                self.blocks.push(block);
                continue;
            }
            let taken = bytes.min(block.len());
            if taken < block.len() {
                self.blocks.push(block[taken..].to_vec());
            }
            bytes -= taken;
            pool.keep(block);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::BUFFER_BYTES_MAX;
    use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};
    use evenkeel_storage::wal::record::{RecordHeader, RecordKind, payload_bytes, write_payload};

    fn add(buffer: &mut RecordBuffer, pool: &mut BufferPool, metadata_bytes: usize) -> usize {
        let header = RecordHeader {
            partition: PartitionId(7),
            generation: Generation(1),
            kind: RecordKind::Entry,
            lasting: false,
            has_kind: false,
            is_rewrite: false,
            ballot: Ballot::default(),
            slot: Slot(1),
            chosen: Slot(0),
            timestamp: Timestamp(1),
        };
        let metadata = vec![1; metadata_bytes];
        let mut payload = vec![0; payload_bytes(&[], &metadata)];
        write_payload(&mut payload, &[], &metadata);
        let record = RecordView { header, checksum: 0, payload: &payload };
        buffer.reserve(&record, pool);
        buffer.push(&record)
    }

    #[test]
    fn no_step_moves_or_allocates_more_than_a_block() {
        let mut pool = BufferPool::new(0);
        let mut buffer = RecordBuffer::default();
        let capacity = |buffer: &RecordBuffer| buffer.blocks.iter().map(Vec::capacity).sum::<usize>();
        while buffer.bytes() < BUFFER_BYTES_MAX / 4 {
            let before = capacity(&buffer);
            add(&mut buffer, &mut pool, 100_000);
            assert!(capacity(&buffer) - before <= BLOCK_BYTES, "at {} bytes", buffer.bytes());
        }
        assert!(buffer.blocks.iter().all(|block| block.len() <= BLOCK_BYTES));
    }

    #[test]
    fn records_are_removed_at_both_ends_across_blocks() {
        let mut pool = BufferPool::new(BUFFER_BYTES_MAX);
        let mut buffer = RecordBuffer::default();
        let bytes = add(&mut buffer, &mut pool, 400_000);
        for _ in 1..7 {
            add(&mut buffer, &mut pool, 400_000);
        }
        let counts = |buffer: &RecordBuffer, records: usize| -> Vec<usize> {
            buffer.prefix(records * bytes).iter().map(|block| block.len() / bytes).collect()
        };
        assert_eq!(counts(&buffer, 7), [2, 2, 2, 1]);
        assert_eq!(counts(&buffer, 3), [2, 1]);
        buffer.pop(bytes);
        buffer.pop(bytes);
        buffer.release(3 * bytes, &mut pool);
        assert_eq!((buffer.bytes(), counts(&buffer, 7)), (2 * bytes, vec![1, 1]));
    }

    #[test]
    fn uploaded_blocks_are_reused() {
        let mut pool = BufferPool::new(BLOCK_BYTES);
        let mut buffer = RecordBuffer::default();
        let sent = add(&mut buffer, &mut pool, 200_000);
        add(&mut buffer, &mut pool, 1);
        let memory = buffer.blocks[0].as_ptr();
        buffer.release(sent, &mut pool);
        assert!(buffer.blocks[0].capacity() < 200, "an idle partition keeps no large block");
        add(&mut buffer, &mut pool, 100_000);
        assert_eq!((buffer.blocks.len(), buffer.blocks[0].as_ptr()), (1, memory));
    }
}
