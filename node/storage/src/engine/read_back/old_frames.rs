//! Indexes the WAL from before the last start, newest frames first and only as far as a lagging replica needs.
//!
//! Each frame is scanned once for all partitions. That also yields waypoints for entries that recovery did not replay.

use crate::engine::frames::WalReader;
use crate::{
    engine::{Position, frames::Frames},
    limits::{SHORT_READ_BYTES, TAIL_READ_BYTES},
    partition::{IndexPoint, OldRecord, Predecessor},
    partitions::read_entry,
    wal::{
        index::FrameLocation,
        record::{RecordHeader, RecordKind, stored_checksum},
        record_index::RecordIndex,
    },
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;

impl<D: Disk, R: Runtime> WalReader<D, R> {
    /// The first of the frames to index next, and the frame after them. They are in one segment.
    pub(super) fn next_old_frames(&self) -> Option<(FrameLocation, u64)> {
        let log = self.state.log.borrow();
        if !log.records.is_open() {
            return None;
        }
        let end = log.records.first_frame();
        Some((self.indexed_at(end.checked_sub(1)?)?, end))
    }

    /// Indexes the next old frames. If they are unreadable, none are left afterwards.
    pub(super) async fn index_old_frames(&self) {
        let Some((start, end)) = self.next_old_frames() else { return };
        let Some((index, records)) = self.scan_old_frames(start, end).await else {
            return self.state.log.borrow_mut().records.close();
        };
        let slicer = self.state.pages.slicer();
        for record in records.into_iter().rev() {
            self.state
                .partitions
                .borrow_mut()
                .counted(record.partition, |partition| partition.tail.extend_index(record));
            slicer.yield_if_due().await;
        }
        if self.next_old_frames() == Some((start, end)) {
            self.state.log.borrow_mut().records.prepend(index);
        }
    }

    async fn scan_old_frames(
        &self,
        mut at: FrameLocation,
        end: u64,
    ) -> Option<(RecordIndex, Vec<OldRecord>)> {
        let bytes = self.log_bytes_from(at.frame).saturating_sub(self.log_bytes_from(end));
        let mut frames =
            Frames::before(self, at.frame, (bytes as usize).clamp(SHORT_READ_BYTES, TAIL_READ_BYTES))?;
        let mut index = RecordIndex::new(self.state.pages.layout());
        let mut found = Vec::new();
        let mut last_checksums = SortedMap::new();
        let slicer = self.state.pages.slicer();
        while at.frame < end {
            if self.state.log.borrow().closing() {
                return None;
            }
            let (frame_bytes, records) = frames.pass().await.ok()?;
            index.add_frame(at, records.0);
            for record in records.flatten().filter(|record| self.precedes_index(&record.header)) {
                let RecordHeader { partition, generation, slot, .. } = record.header;
                let checksum = record.checksum;
                let predecessor = match last_checksums.insert(partition, checksum) {
                    Some(last) if stored_checksum(&record.header, last, record.payload) == checksum => {
                        Predecessor::Checksum(last)
                    }
                    _ => Predecessor::Of(Box::new(read_entry(&record).ok()?)),
                };
                let point = IndexPoint { at: Position { slot, checksum }, frame: at.frame };
                found.push(OldRecord {
                    partition,
                    generation,
                    point,
                    bytes: record.payload.len() as u32,
                    predecessor,
                });
            }
            self.state.log.borrow_mut().count_read_back(0, frames.take_read_bytes());
            at.frame += 1;
            at.offset += frame_bytes;
            slicer.yield_if_due().await;
        }
        Some((index, found))
    }

    /// Whether a record is an entry up to its partition's first waypoint.
    fn precedes_index(&self, record: &RecordHeader) -> bool {
        self.state.partitions.borrow().get(record.partition).is_some_and(|partition| {
            (record.kind, record.generation) == (RecordKind::Entry, partition.status.generation())
                && record.slot <= partition.tail.waypoints().begin()
        })
    }
}
