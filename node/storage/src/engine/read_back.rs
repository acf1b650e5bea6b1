//! Reads evicted entries back from the WAL for lagging replicas.
//!
//! It scans the WAL between two indexed entries ([trail](crate::partition::Tail::trail)) and follows the checksum chain
//! backwards from the later one, which skips overwritten entries.

use super::{Engine, Entry, Position, frames::Frames};
use crate::{
    limits::SCRUB_READ_BYTES, mutants, partition::IndexPoint, partitions::read_entry, wal::record::RecordKind,
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, PartitionId, Slot};
use std::collections::BTreeMap;

/// Entries that were read back.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadBack {
    /// The entry before the first one.
    pub after: Position,
    /// With their chained checksums.
    pub entries: Vec<(Entry, u128)>,
}

/// Entries of a partition by slot and checksum. A slot has several if an entry in it was replaced.
type CandidateEntries = BTreeMap<(Slot, u128), Entry>;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Reads one message's worth of evicted, applied entries following `after`. Returns `None` if they are trimmed, if
    /// the engine closes, or if the WAL from there exceeds both the partition's size and `always_bytes`, making a
    /// snapshot cheaper.
    pub async fn read_back(&self, id: PartitionId, after: Slot, always_bytes: u64) -> Option<ReadBack> {
        let (generation, from, to) = self.places_around(id, after, always_bytes)?;
        let durable = self.inner.log.borrow().commits.wait(to.frame);
        durable.await.ok()?;
        let rivals = self.entries_between(id, generation, from, to).await?;
        let mut entries = self.follow_back(id, generation, rivals, from.at, to.at)?;
        let begin = usize::try_from(after.0 - from.at.slot.0).ok()?;
        let behind = entries.split_off(begin);
        let checksum = entries.last().map_or(from.at.checksum, |(_, checksum)| *checksum);
        self.inner.log.borrow_mut().count_read_back(behind.len());
        Some(ReadBack { after: Position { slot: after, checksum }, entries: behind })
    }

    /// Whether [`Engine::read_back`] would attempt a read. Does no IO.
    pub fn may_read_back(&self, id: PartitionId, after: Slot, always_bytes: u64) -> bool {
        self.places_around(id, after, always_bytes).is_some()
    }

    /// The partition's generation and the waypoints that enclose the entries after a slot.
    fn places_around(
        &self,
        id: PartitionId,
        after: Slot,
        always_bytes: u64,
    ) -> Option<(Generation, IndexPoint, IndexPoint)> {
        let partitions = self.inner.partitions.borrow();
        let partition = partitions.get(id)?;
        let (from, to) = partition.tail.trail().around(after)?;
        let log_bytes = self.inner.log.borrow().ring.bytes_from(from.frame)?;
        let is_short = log_bytes <= partition.content.counts().bytes.max(always_bytes);
        is_short.then_some((partition.standing.generation(), from, to))
    }

    /// All of a partition's entries in the frames between two waypoints.
    async fn entries_between(
        &self,
        id: PartitionId,
        generation: Generation,
        from: IndexPoint,
        to: IndexPoint,
    ) -> Option<CandidateEntries> {
        let mut frames = Frames::before(self, from.frame, SCRUB_READ_BYTES)?;
        let mut found = CandidateEntries::new();
        while frames.next() <= to.frame {
            if self.inner.log.borrow().closing() {
                return None;
            }
            let is_before = frames.next() < from.frame;
            let (_, records) = frames.pass().await?;
            if is_before {
                continue;
            }
            for record in records {
                let record = record.ok()?;
                let of = &record.header;
                let is_wanted = (of.partition, of.generation, of.kind) == (id, generation, RecordKind::Entry)
                    && from.at.slot < of.slot
                    && of.slot <= to.at.slot;
                if is_wanted {
                    found.insert((of.slot, record.checksum), read_entry(&record).ok()?);
                }
            }
        }
        Some(found)
    }

    /// The chain of entries that leads from one entry to the other.
    fn follow_back(
        &self,
        id: PartitionId,
        generation: Generation,
        mut rivals: CandidateEntries,
        from: Position,
        to: Position,
    ) -> Option<Vec<(Entry, u128)>> {
        let mutant_enabled = self.inner.runtime.mutant_enabled(mutants::RIVAL_READ_BACK);
        let (mut entries, mut next) = (Vec::new(), to);
        while next.slot > from.slot {
            let entry = rivals.remove(&(next.slot, next.checksum))?;
            let continues =
                |before: u128| mutant_enabled || entry.checksum(id, generation, before) == next.checksum;
            let before = Slot(next.slot.0 - 1);
            let checksum = match before == from.slot {
                true => Some(from.checksum).filter(|&before| continues(before))?,
                false => {
                    let mut of_slot =
                        rivals.range((before, 0)..=(before, u128::MAX)).map(|((_, sum), _)| *sum);
                    of_slot.find(|&before| continues(before))?
                }
            };
            entries.push((entry, next.checksum));
            next = Position { slot: before, checksum };
        }
        entries.reverse();
        Some(entries)
    }
}
