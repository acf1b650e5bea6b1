//! Admits an entry by the bytes that it will take in the page file, the memtables and the WAL.
//!
//! Each of the three has a reserve. How much of it an entry may use depends on its [`Purpose`] and its [`Source`], so
//! that what frees space is rejected last. The last part of each reserve is the catalogue's.

use super::margin::Margin;
use super::records::can_move;
use super::{Engine, Entry, Operation};
use crate::{
    error::Refused,
    limits::{PENDING_MEMORY_PART, PROPOSED_BYTES_MIN, PROPOSED_PART},
    partition::cost,
    partitions::{Overdraft, Partitions},
    purpose::Purpose,
    wal::{
        log::Class,
        record::{payload_bytes, record_bytes},
    },
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;

/// The parts of the page file's reserve that a leader keeps free of upstream data, and of stream records with keys.
const UPSTREAM_SIXTEENTHS: u64 = 10;
const STREAM_KEYS_SIXTEENTHS: u64 = 7;

/// Who has admitted an entry before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// It is a new write, which this replica proposes.
    #[default]
    Proposal,
    /// This replica proposes it for a write that another partition has admitted, as with the rows of an index. It may use
    /// a little less of the reserves than the followers will.
    Upstream,
    /// The leader has admitted it.
    Leader,
    /// It ends a transaction, whose space is [reserved](Engine::set_reserved).
    Decided,
}

/// How much of its reserve a shard has used, by the entries that it would no longer propose. Followers report this, so
/// that a leader with more space stops where they would.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fullness {
    HasSpace,
    /// New data is rejected; see [`Engine::is_disk_full`].
    Full,
    /// So is data from [`Source::Upstream`].
    RejectsUpstream,
    /// So are deletes that write [`Purpose::StreamKeys`].
    RejectsStreamKeys,
}

/// What a shard tells the leaders of its replicas about its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskReport {
    pub fullness: Fullness,
    /// The bytes of admitted data that it can still take, with a part of its reserve. `None` if that is more than a leader
    /// has in flight.
    pub available_bytes: Option<u64>,
}

impl DiskReport {
    pub const PLENTY: DiskReport = DiskReport { fullness: Fullness::HasSpace, available_bytes: None };
}

/// The properties of an entry that decide its limits.
#[derive(Clone, Copy, Debug)]
struct Claim {
    id: PartitionId,
    source: Source,
    purpose: Purpose,
    /// Whether it is a put that is admitted like a delete, because deletes depend on it.
    is_for_deletes: bool,
}

impl Claim {
    fn new(partitions: &Partitions, id: PartitionId, source: Source, purpose: Purpose) -> Claim {
        let is_for_deletes = purpose.adds_data() && partitions.is_system(id);
        Claim { id, source, purpose: if is_for_deletes { Purpose::Delete } else { purpose }, is_for_deletes }
    }

    fn is_catalogue(self) -> bool {
        self.id == PartitionId::CATALOGUE
    }

    fn is_new_data(self) -> bool {
        self.source == Source::Proposal && self.purpose.adds_data()
    }

    /// The sixteenths of the page file's reserve that must stay free; `None` if the page file never rejects the entry.
    /// A follower that rejects an entry cannot accept the deletes after it, so it goes further than its leader.
    fn kept_sixteenths(self) -> Option<u64> {
        if self.is_catalogue() {
            return None;
        }
        match (self.purpose, self.source) {
            (Purpose::Metadata, _) | (_, Source::Decided) => None,
            (Purpose::Put | Purpose::StreamCopy, Source::Proposal) => Some(16),
            (Purpose::Put | Purpose::StreamCopy, Source::Upstream) => Some(UPSTREAM_SIXTEENTHS),
            (Purpose::Put | Purpose::StreamCopy, Source::Leader) => Some(8),
            (Purpose::StreamKeys, Source::Proposal | Source::Upstream) => Some(STREAM_KEYS_SIXTEENTHS),
            (Purpose::StreamKeys, Source::Leader) => Some(6),
            // Rejected transactions write to the ledger too, and must not take the space of real deletes.
            (Purpose::Delete, Source::Proposal) if self.is_for_deletes => Some(6),
            (Purpose::Delete, Source::Proposal | Source::Upstream) => Some(5),
            (Purpose::Delete, Source::Leader) => Some(4),
            (Purpose::Free, Source::Proposal | Source::Upstream) => Some(2),
            (Purpose::Free, Source::Leader) => Some(1),
        }
    }

    fn wal_class(self) -> Class {
        if self.is_catalogue() {
            return Class::Catalogue;
        }
        match (self.purpose, self.source) {
            (Purpose::Metadata, _) => Class::Metadata,
            (Purpose::Put | Purpose::StreamCopy, Source::Proposal) => Class::Entry,
            (Purpose::Put | Purpose::StreamCopy, Source::Upstream | Source::Leader) => Class::Admitted,
            _ => Class::Relief,
        }
    }

    /// How far the entry may exceed the memtable budget. Rows wait for a flush instead, if one can succeed.
    fn overdraft(self, can_flush: bool) -> Option<Overdraft> {
        if self.is_catalogue() {
            return Some(Overdraft::Catalogue);
        }
        match self.purpose {
            Purpose::Metadata => Some(Overdraft::Metadata),
            Purpose::Free => Some(Overdraft::Tombstones),
            _ if can_flush => None,
            _ if self.source == Source::Decided => Some(Overdraft::Tombstones),
            Purpose::StreamKeys | Purpose::Delete => Some(Overdraft::Rows),
            Purpose::Put | Purpose::StreamCopy => None,
        }
    }

    /// Names the stream as the cause, if discarding its records is the way out for this write.
    fn explain(self, refused: Refused) -> Refused {
        let is_stream = self.source == Source::Proposal && self.purpose.is_streamed_delete();
        if is_stream && refused == Refused::DiskFull { Refused::StreamFull } else { refused }
    }
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Checks that all these new entries can be appended in sequence.
    ///
    /// # Errors
    /// See [`Refused`]; nothing was done.
    pub fn admits<'a>(
        &self,
        id: PartitionId,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), Refused> {
        self.admits_from(Source::Proposal, id, entries)
    }

    /// The same for entries from any source. A follower retries those of its leader, so their failure counts only if it gives
    /// up and calls [`count_refusal`](Self::count_refusal).
    ///
    /// # Errors
    /// See [`Refused`]; nothing was done.
    pub fn admits_from<'a>(
        &self,
        source: Source,
        id: PartitionId,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), Refused> {
        let Err(refused) = self.check_entries(source, id, entries) else { return Ok(()) };
        // This may be the only call that wakes the checkpoint task to free space.
        self.inner.schedule.wake_flusher();
        Err(if source == Source::Leader { refused } else { self.count_refusal(refused) })
    }

    /// Checks that the page file has space for `bytes` more of new writes with this purpose, so that a transaction may
    /// [reserve](Self::set_reserved) them.
    ///
    /// # Errors
    /// See [`Refused`]; nothing was done.
    pub fn admits_reservation(&self, id: PartitionId, purpose: Purpose, bytes: u64) -> Result<(), Refused> {
        let claim = Claim::new(&self.inner.state.partitions.borrow(), id, Source::Proposal, purpose);
        self.check_page_file(claim, &self.inner.reclaimer.watch(), bytes)
            .map_err(|refused| self.count_refusal(claim.explain(refused)))
    }

    /// How full this shard is.
    pub fn disk_report(&self) -> DiskReport {
        let margin = self.inner.state.margin();
        let space = margin.memtable_space(UPSTREAM_SIXTEENTHS);
        // A leader with a similar budget never has more pending.
        let pending_max = self.inner.state.partitions.borrow().bytes_max() / PENDING_MEMORY_PART;
        // Rounded down by less than a quarter, so that few appends change the figure.
        let dropped_bits = space.checked_ilog2().map_or(0, |bits| bits.saturating_sub(2));
        let rounded = space >> dropped_bits << dropped_bits;
        let is_short = margin.is_kept() && space < pending_max;
        DiskReport { fullness: self.fullness(&margin), available_bytes: is_short.then_some(rounded) }
    }

    fn fullness(&self, margin: &Margin) -> Fullness {
        if !self.is_disk_full() {
            return Fullness::HasSpace;
        }
        if !margin.is_kept() {
            Fullness::Full
        } else if !self.inner.state.margin_for_deletes(margin).fits(0, STREAM_KEYS_SIXTEENTHS) {
            Fullness::RejectsStreamKeys
        } else if !margin.fits(0, UPSTREAM_SIXTEENTHS) {
            Fullness::RejectsUpstream
        } else {
            Fullness::Full
        }
    }

    /// The least fullness at which a replica should not be sent such an entry; `None` if the entry always goes on.
    pub fn rejected_from(&self, id: PartitionId, source: Source, purpose: Purpose) -> Option<Fullness> {
        let claim = Claim::new(&self.inner.state.partitions.borrow(), id, source, purpose);
        match (claim.purpose, source) {
            _ if claim.is_catalogue() => None,
            (Purpose::Put | Purpose::StreamCopy, Source::Proposal) => Some(Fullness::Full),
            (Purpose::Put | Purpose::StreamCopy, Source::Upstream) => Some(Fullness::RejectsUpstream),
            (Purpose::StreamKeys, Source::Proposal | Source::Upstream) => Some(Fullness::RejectsStreamKeys),
            // Otherwise a leader with space would let the ledger take all of its followers' reserves.
            (Purpose::Delete, Source::Proposal) if claim.is_for_deletes => Some(Fullness::RejectsStreamKeys),
            _ => None,
        }
    }

    /// Sets the total bytes that a partition's prepared transactions will write. Proposals cannot take that space. The
    /// reservation is not durable, and ends with the partition.
    pub fn set_reserved(&self, id: PartitionId, bytes: u64) {
        self.inner.state.partitions.borrow_mut().set_reserved(id, bytes);
    }

    /// Admits a partition's puts like deletes, because deletes elsewhere depend on them. The mark is not durable, and ends
    /// with the partition.
    pub fn set_system(&self, id: PartitionId) {
        self.inner.state.partitions.borrow_mut().set_system(id);
    }

    /// Adds a rejection to the statistics, and returns it.
    pub fn count_refusal(&self, refused: Refused) -> Refused {
        self.inner.state.refuse(refused)
    }

    /// Checks that a leader may take a new write. This bounds the shard's pending entries, whose WAL space no flush frees.
    /// Followers and transaction commits are exempt, because they complete earlier writes.
    ///
    /// # Errors
    /// See [`Refused`]; nothing was done.
    pub fn admits_new_write(&self, id: PartitionId) -> Result<(), Refused> {
        let is_over =
            self.has_many_pending() && !self.inner.state.partitions.borrow().get(id).is_none_or(can_move);
        if is_over { Err(self.inner.state.refuse(Refused::TooManyPending)) } else { Ok(()) }
    }

    pub(super) fn has_many_pending(&self) -> bool {
        let limit =
            PROPOSED_BYTES_MIN.max(self.inner.state.log.borrow().config().wal_bytes_max / PROPOSED_PART);
        self.inner.state.partitions.borrow().unapplied_bytes() > limit
    }

    fn check_entries<'a>(
        &self,
        source: Source,
        id: PartitionId,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Result<(), Refused> {
        let partitions = self.inner.state.partitions.borrow();
        let partition = partitions.get(id);
        if partition.is_some_and(|partition| partition.status.is_sealed()) {
            return Err(Refused::Sealed);
        }
        // A log replica flushes no items.
        let has_items = partition.is_some_and(|partition| !partition.content.is_log_replica());
        let log = self.inner.state.log.borrow();
        let mut margin = self.inner.reclaimer.watch();
        if source == Source::Leader {
            // The entry may be the commit for which the space is reserved.
            margin = margin.without_reservations();
        }
        let mut lowest_class = Class::Catalogue;
        let mut wal_bytes = 0;
        let mut memtable_bytes = 0;
        for entry in entries {
            let claim = Claim::new(&partitions, id, source, Purpose::of(entry));
            let class = claim.wal_class();
            let bytes = record_bytes(payload_bytes(&entry.operations, &entry.metadata));
            let logged = log.admit(class, bytes);
            // A permanent rejection comes first, or the caller would wait for space that cannot help.
            if let Err(too_large @ Refused::TooLarge { .. }) = logged {
                return Err(too_large);
            }
            if has_items {
                let earlier_bytes = memtable_bytes;
                memtable_bytes += entry.operations.iter().map(cost).sum::<u64>();
                self.check_page_file(claim, &margin, memtable_bytes)
                    .and_then(|()| self.check_long_extent(claim, &margin, entry))
                    .and_then(|()| self.check_memtables(claim, entry, earlier_bytes, memtable_bytes))
                    .map_err(|refused| claim.explain(refused))?;
            }
            if class < Class::Metadata && log.ring.is_nearly_full() {
                partitions.check_log_share(id, bytes as u64, log.config().wal_bytes_max)?;
            }
            logged.map_err(|refused| claim.explain(refused))?;
            lowest_class = lowest_class.min(class);
            wal_bytes += bytes;
        }
        log.admit_together(lowest_class, wal_bytes)
    }

    /// Checks that `bytes` more in the memtables can be flushed later.
    fn check_page_file(&self, claim: Claim, margin: &Margin, bytes: u64) -> Result<(), Refused> {
        let Some(sixteenths) = claim.kept_sixteenths() else { return Ok(()) };
        let state = &self.inner.state;
        let can_flush = !self.inner.schedule.is_out_of_space();
        if !margin.is_kept() {
            // Without a reserve, the rest of the memtables has to take what was admitted elsewhere.
            return if claim.is_new_data() && !can_flush { Err(Refused::DiskFull) } else { Ok(()) };
        }
        if claim.purpose.adds_data() {
            let mut fits = margin.fits(bytes, sixteenths);
            if claim.is_new_data() {
                state.was_full.update(|was_full| was_full || !fits);
                fits = fits && !state.is_page_file_full(margin);
            }
            return if fits { Ok(()) } else { Err(Refused::DiskFull) };
        }
        let margin = state.margin_for_deletes(margin);
        if margin.fits(bytes, sixteenths) {
            return Ok(());
        }
        if !can_flush || !margin.after_flush().fits(bytes, sixteenths) {
            return Err(Refused::DiskFull);
        }
        // Tombstones take far less than their flush space, so the delete only has to wait for their flush.
        self.inner.schedule.request_space_flush();
        let used = state.partitions.borrow().bytes();
        Err(Refused::MemtableFull { used, max: used })
    }

    /// Checks that the free space has extents that are long enough for the leaf of the entry's largest item.
    fn check_long_extent(&self, claim: Claim, margin: &Margin, entry: &Entry) -> Result<(), Refused> {
        let is_checked = margin.is_kept()
            && margin.is_capped()
            && claim.purpose.adds_data()
            && claim.kept_sixteenths().is_some();
        if !is_checked {
            return Ok(());
        }
        let state = &self.inner.state;
        let item_bytes = largest_put_bytes(entry);
        if claim.source != Source::Proposal {
            state.await_extents_for(margin, item_bytes);
        }
        if state.has_extents_for(margin, item_bytes, 0) { Ok(()) } else { Err(Refused::DiskFull) }
    }

    /// `bytes` includes the `earlier` bytes of the entries before this one that are admitted with it.
    fn check_memtables(&self, claim: Claim, entry: &Entry, earlier: u64, bytes: u64) -> Result<(), Refused> {
        let partitions = self.inner.state.partitions.borrow();
        let checked = partitions
            .check_space(claim.id, &entry.operations)
            .and_then(|()| partitions.check_batch(earlier));
        // That check does not count tombstones.
        if checked.is_ok() && (claim.purpose != Purpose::Free || partitions.is_within_budget()) {
            return Ok(());
        }
        let can_flush = !self.inner.schedule.is_out_of_space();
        if claim.overdraft(can_flush).is_some_and(|limit| partitions.fits_overdraft(claim.id, limit, bytes)) {
            return Ok(());
        }
        if !can_flush {
            return Err(Refused::DiskFull);
        }
        checked?;
        Err(Refused::MemtableFull { used: partitions.bytes(), max: partitions.bytes_max() })
    }
}

fn largest_put_bytes(entry: &Entry) -> usize {
    let bytes = |operation: &Operation| match operation {
        Operation::Put { key, image } => key.len() + image.len(),
        Operation::Delete { .. } => 0,
    };
    entry.operations.iter().map(bytes).max().unwrap_or(0)
}
