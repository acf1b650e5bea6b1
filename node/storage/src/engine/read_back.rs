//! Reads evicted entries back from the WAL for lagging replicas.
//!
//! The [record index](crate::wal::record_index) locates a partition's records, and only their sectors are read. Frame
//! checksums cannot be checked that way. Instead, the entries' checksum chain is followed backwards from a chosen
//! [waypoint](crate::partition::Tail::waypoints), which rejects corrupt entries and skips overwritten ones. An
//! encrypted WAL is read in blocks, each of which decrypts alone.

mod old_frames;

use super::frames::WalReader;
use super::{Entry, Position};
use crate::{
    mutants,
    partition::IndexPoint,
    partitions::read_entry,
    wal::{
        record::{RecordKind, read_record, record_bytes},
        record_index::RecordExtent,
    },
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime, SECTOR_BYTES, join::all};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, Slot};

/// Concurrent device reads.
const READS_AT_ONCE: usize = 32;
/// Adjacent records are read together if they start in the same aligned range of this size.
const READ_BYTES: u64 = 64 * 1024;

/// Entries that were read back.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadBack {
    /// The entry before the first one.
    pub after: Position,
    /// With their chained checksums.
    pub entries: Vec<(Entry, u128)>,
}

/// Entries of a partition by slot and checksum. A slot has several if an entry in it was replaced.
type CandidateEntries = SortedMap<(Slot, u128), Entry>;

impl<D: Disk, R: Runtime> WalReader<D, R> {
    /// Reads one message's worth of evicted, applied entries following `after`. Returns `None` if they are trimmed, if
    /// the engine closes, or if the partition's log from there exceeds both its data and `always_bytes`, making a
    /// snapshot cheaper.
    pub async fn read_back(&self, id: PartitionId, after: Slot, always_bytes: u64) -> Option<ReadBack> {
        let (generation, from, to) = loop {
            if !self.may_read_back(id, after, always_bytes) {
                return None;
            }
            match self.indexed_range(id, after) {
                Some(range) => break range,
                None => self.index_old_frames().await,
            }
        };
        let durable = self.state.log.borrow().commits.wait(to.frame);
        durable.await.ok()?;
        // Between waypoints, the checksum of `after` comes from its record.
        let slots = after.max(from.at.slot.next())..=to.at.slot;
        let mut search = self.state.log.borrow().records.search(id, slots, from.frame..=to.frame);
        let slicer = self.state.pages.slicer();
        while self.state.log.borrow().records.advance(&mut search) {
            slicer.yield_if_due().await;
        }
        let mut rivals = self.read_entries(id, generation, &search.found).await?;
        rivals.entry((from.at.slot, from.at.checksum)).or_default();
        let read = self.follow_back(id, generation, rivals, after, to.at)?;
        self.state.log.borrow_mut().count_read_back(read.entries.len(), 0);
        Some(read)
    }

    /// Whether [`crate::WalReader::read_back`] would attempt a read. Does no IO.
    pub fn may_read_back(&self, id: PartitionId, after: Slot, always_bytes: u64) -> bool {
        let partitions = self.state.partitions.borrow();
        let Some(partition) = partitions.get(id) else { return false };
        let waypoints = partition.tail.waypoints();
        let data = partition.content.counts();
        let entry_bytes =
            record_bytes(0) as u64 + waypoints.mean_bytes(after).unwrap_or(data.bytes / data.items.max(1));
        let log_bytes = partition.tail.applied().slot.0.saturating_sub(after.0).saturating_mul(entry_bytes);
        let may_be_found = self.indexed_range(id, after).is_some() || self.next_old_frames().is_some();
        may_be_found && after < waypoints.end().slot && log_bytes <= data.bytes.max(always_bytes)
    }

    /// The partition's generation and the waypoints around the entries after a slot, if their records are indexed.
    fn indexed_range(&self, id: PartitionId, after: Slot) -> Option<(Generation, IndexPoint, IndexPoint)> {
        let partitions = self.state.partitions.borrow();
        let log = self.state.log.borrow();
        let partition = partitions.get(id)?;
        let (from, to) = partition.tail.waypoints().around(after)?;
        let first_frame = log.records.first_frame().max(log.ring.index().first()?);
        (from.frame >= first_frame).then_some((partition.status.generation(), from, to))
    }

    /// The partition's entries among these records, unverified.
    async fn read_entries(
        &self,
        id: PartitionId,
        generation: Generation,
        records: &[RecordExtent],
    ) -> Option<CandidateEntries> {
        let is_adjacent = |one: &RecordExtent, next: &RecordExtent| {
            (one.segment, one.offset / READ_BYTES) == (next.segment, next.offset / READ_BYTES)
                && (one.offset..one.end + SECTOR_BYTES as u64).contains(&next.offset)
        };
        let runs: Vec<_> = records.chunk_by(is_adjacent).collect();
        let mut found = CandidateEntries::new();
        let slicer = self.state.pages.slicer();
        for runs in runs.chunks(READS_AT_ONCE) {
            if self.state.log.borrow().closing() {
                return None;
            }
            let reads = all(runs.iter().map(|run| self.read_run(run))).await;
            // An unreadable record matters only if the chain needs it.
            for (run, (start, mut bytes)) in
                runs.iter().zip(reads).filter_map(|(run, read)| Some((run, read?)))
            {
                if let Some(cipher) = self.state.pages.cipher()
                    && cipher.decrypt_blocks(run[0].segment, start, &mut bytes).is_err()
                {
                    continue;
                }
                found.extend(run.iter().filter_map(|extent| {
                    let at = self.state.pages.layout().content_bytes((extent.offset - start) as usize);
                    let (record, _) = read_record(&bytes[at..]).ok()?;
                    let of = &record.header;
                    let is_wanted =
                        (of.partition, of.generation, of.kind) == (id, generation, RecordKind::Entry);
                    if !is_wanted {
                        return None;
                    }
                    Some(((of.slot, record.checksum), read_entry(&record).ok()?))
                }));
                slicer.yield_if_due().await;
            }
        }
        Some(found)
    }

    /// Reads adjacent records. Also returns the offset at which the buffer starts.
    async fn read_run(&self, run: &[RecordExtent]) -> Option<(u64, D::Buffer)> {
        let first = run.first()?;
        let last = run.last()?;
        let disk = self.state.pages.disk();
        let file = self.readable_segment(first.segment)?.file;
        let aligned = |unit: usize| {
            let start = first.offset - first.offset % unit as u64;
            (start, ((last.end - start) as usize).next_multiple_of(unit))
        };
        let (start, bytes) =
            aligned(if self.state.pages.cipher().is_some() { BLOCK_BYTES } else { SECTOR_BYTES });
        let read = match disk.read_sectors(file, start, bytes).await.ok()? {
            Some(buffer) => (start, buffer),
            None => {
                let (start, bytes) = aligned(BLOCK_BYTES);
                (start, disk.read(file, start, disk.page_buffer(bytes)).await.ok()?)
            }
        };
        self.state.log.borrow_mut().count_read_back(0, read.1.len() as u64);
        Some(read)
    }

    /// The chain of entries that leads from a slot to a position.
    fn follow_back(
        &self,
        id: PartitionId,
        generation: Generation,
        mut rivals: CandidateEntries,
        after: Slot,
        to: Position,
    ) -> Option<ReadBack> {
        let mutant_enabled = self.state.runtime.mutant_enabled(mutants::RIVAL_READ_BACK);
        let mut entries = Vec::new();
        let mut next = to;
        while next.slot > after {
            let entry = rivals.remove(&(next.slot, next.checksum))?;
            let slot = Slot(next.slot.0 - 1);
            let mut checksums = rivals.range((slot, 0)..=(slot, u128::MAX)).map(|((_, sum), _)| *sum);
            let checksum = checksums
                .find(|&before| mutant_enabled || entry.checksum(id, generation, before) == next.checksum)?;
            entries.push((entry, next.checksum));
            next = Position { slot, checksum };
        }
        entries.reverse();
        Some(ReadBack { after: next, entries })
    }
}
