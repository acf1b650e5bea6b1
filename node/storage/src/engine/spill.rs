//! Moves log entries from memory to temporary pages.
//!
//! No checkpoint refers to these pages, so they are free again after a restart.

use super::Entry;
use super::checkpoint::TreeWriter;
use super::frames::Records;
use super::state::write_state;
use crate::{
    partitions::read_entry,
    space::{FinishedBatch, Pages, SpaceError, StateReference},
    wal::record::{payload_bytes, record_bytes, write_payload, write_record},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, PartitionId};

/// Log entries in the page file. Dropping this frees their pages.
pub struct Spilled<D: Disk, R: Runtime> {
    pages: Pages<D, R>,
    records: Option<StateReference>,
    _blocks: FinishedBatch<D, R>,
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// Writes entries and their chained checksums to temporary pages.
    ///
    /// # Errors
    /// The page file is full or has failed.
    pub async fn spill(&self, entries: &[(Entry, u128)]) -> Result<Spilled<D, R>, SpaceError> {
        let mut bytes = Vec::new();
        for (entry, checksum) in entries {
            let start = bytes.len();
            let length = payload_bytes(&entry.operations, &entry.metadata);
            bytes.resize(start + record_bytes(length), 0);
            // The caller knows the partition; these two fields are never read.
            let header = entry.header(PartitionId(0), Generation(0));
            write_record(&mut bytes[start..], &header, *checksum, length, |payload| {
                write_payload(payload, &entry.operations, &entry.metadata)
            });
        }
        let mut batch = self.state.pages.batch();
        let records = write_state(&mut batch, &bytes).await?;
        Ok(Spilled { pages: self.state.pages.clone(), records, _blocks: batch.finish().await? })
    }
}

impl<D: Disk, R: Runtime> Spilled<D, R> {
    /// Reads the entries back. Returns `None` if the pages are unreadable or corrupt.
    pub async fn read(&self) -> Option<Vec<(Entry, u128)>> {
        let Some(StateReference { page, bytes, .. }) = self.records else { return Some(Vec::new()) };
        let page = self.pages.read_from_device(page).await.ok()?;
        let entries = Records(&page[..bytes as usize]).map(|record| {
            let record = record.ok()?;
            Some((read_entry(&record).ok()?, record.checksum))
        });
        entries.collect()
    }
}
