//! Compares replicas with the archive.
//!
//! ```text
//! replicas agree at a consistency point ── archive matches? ── yes: its snapshot is now verified
//!                                                           └─ no, snapshot unverified: its source replica was wrong
//!                                                           └─ no, snapshot verified: report it
//! ```
//!
//! If a verified archive differs from all replicas, neither side can be proved right, so nothing is repaired. The
//! archived content is saved separately and the archive restarts.

use crate::context::ArchiveContext;
use crate::counts::add;
use crate::limits::{CHECKS_QUEUED_MAX, RANGES_MAX, UPLOAD_TIMEOUT};
use crate::repair::Repairs;
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use crate::snapshot_writer::{Destination, SnapshotWriter};
use crate::snapshots::{Content, LostInterval, SnapshotError, Snapshots};
use crate::waiters::Waiters;
use bytes::Bytes;
use evenkeel_host::{Disk, RateLimiter, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_partition::{Agreement, Partition};
use evenkeel_storage::{Activity, attributed};
use evenkeel_wire::message::{KeyRange, ReferenceCompared};
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use tokio::sync::{Notify, Semaphore};

/// Items between progress updates.
const REPORT_EVERY: u64 = 10_000;

pub struct Verifications<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    waiters: Rc<Waiters<D, R>>,
    snapshots: Rc<Snapshots<D, R>>,
    repairs: Rc<Repairs<D, R>>,
    /// Allows one on-demand comparison at a time. These do not wait for the periodic ones, which queue with snapshots.
    turn: Semaphore,
    /// Limits the reads of the periodic comparisons.
    rate: RateLimiter,
    /// Each partition's newest consistency point at which all replicas agreed.
    marks: RefCell<SortedMap<PartitionId, Agreement>>,
    new: Notify,
    /// The partition checked last.
    last: Cell<PartitionId>,
    /// The latest on-demand comparisons.
    compared: RefCell<SortedMap<PartitionId, ReferenceCompared>>,
    /// When each partition was last found equal to its archive, in Unix milliseconds.
    matched_ms: RefCell<SortedMap<PartitionId, u64>>,
}

/// Key ranges that contain differences.
#[derive(Debug, Default)]
struct DifferingRanges {
    ranges: Vec<KeyRange>,
    /// The last key differed too.
    is_open: bool,
    items: u64,
}

impl DifferingRanges {
    /// Records the next key.
    fn add(&mut self, key: &[u8], is_same: bool) {
        self.items += 1;
        let belongs = self.is_open || self.ranges.len() >= RANGES_MAX;
        self.is_open = !is_same;
        if is_same {
            return;
        }
        let upper = Some([key, &[0]].concat());
        match self.ranges.last_mut().filter(|_| belongs) {
            Some(last) => last.upper = upper,
            None => self.ranges.push(KeyRange { lower: key.to_vec(), upper }),
        }
    }
}

impl<D: Disk, R: Runtime> Verifications<D, R> {
    pub(crate) fn new(
        context: Rc<ArchiveContext<D, R>>,
        waiters: Rc<Waiters<D, R>>,
        snapshots: Rc<Snapshots<D, R>>,
        repairs: Rc<Repairs<D, R>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            turn: Semaphore::new(1),
            rate: RateLimiter::default(),
            marks: RefCell::default(),
            new: Notify::default(),
            last: Cell::default(),
            compared: RefCell::default(),
            matched_ms: RefCell::default(),
            context,
            waiters,
            snapshots,
            repairs,
        })
    }

    /// When each partition of this shard was last found equal to its archive here, in Unix milliseconds.
    pub(crate) fn matched_ms(&self) -> Vec<(PartitionId, u64)> {
        let mut matched_ms = self.matched_ms.borrow_mut();
        matched_ms.retain(|id, _| self.context.engine.generation(*id).is_some());
        matched_ms.iter().map(|(id, time_ms)| (*id, *time_ms)).collect()
    }

    fn note_match(&self, id: PartitionId) {
        self.matched_ms.borrow_mut().insert(id, self.context.shard.wall_ns() / 1_000_000);
    }

    /// The next consistency point to check, round-robin over partitions.
    fn next_point(&self) -> Option<Agreement> {
        let mut marks = self.marks.borrow_mut();
        let next = marks.range((Excluded(self.last.get()), Unbounded)).next().or_else(|| marks.iter().next());
        let id = *next?.0;
        self.last.set(id);
        marks.remove(&id)
    }

    fn note(&self, id: PartitionId, change: impl FnOnce(&mut ReferenceCompared)) {
        if let Some(compared) = self.compared.borrow_mut().get_mut(&id) {
            change(compared);
        }
    }

    /// Collects the consistency points at which replicas agreed.
    pub(crate) fn take_agreements(&self) {
        let mut marks = self.marks.borrow_mut();
        for agreed in self.context.shard.take_agreements() {
            if marks.len() < CHECKS_QUEUED_MAX || marks.contains_key(&agreed.partition) {
                marks.insert(agreed.partition, agreed);
                self.new.notify_one();
            }
        }
    }

    /// Checks the archive against each agreed consistency point in turn.
    pub(crate) async fn check_points(self: &Rc<Self>) {
        loop {
            let Some(agreed) = self.next_point() else {
                self.new.notified().await;
                continue;
            };
            match self.check(agreed).await {
                Ok(bytes) => {
                    let per_second = || (self.context.settings.verify_bytes_per_second)().max(1);
                    self.rate.charge(&self.context.runtime, bytes, per_second).await;
                }
                Err(error) => self.context.failed(&error),
            }
        }
    }

    /// Rebuilds the content at a consistency point and returns its size.
    async fn check(self: &Rc<Self>, agreed: Agreement) -> Result<u64, RebuildError> {
        let Agreement { partition: id, generation, point, ranges, content_hash, copies } = agreed;
        let Some(partition) = self.context.led_here(id, generation) else { return Ok(0) };
        let is_sent =
            self.context.runtime.within(UPLOAD_TIMEOUT, self.waiters.until_archived(&partition, point)).await;
        let wanted = self.context.wanted(partition.row(), RebuildLimit::Slot(point));
        drop(partition);
        if is_sent.is_none() {
            return Ok(0);
        }
        let as_compared = RebuildRequest { range_limits: ranges, ..wanted.clone() };
        let rebuilt = match self.context.store_proxy.hash_in_background(as_compared).await {
            // The archive starts after the consistency point.
            Err(RebuildError::Missing(MissingData::Earlier { from: Some(_), .. })) => return Ok(0),
            Err(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => {
                self.repairs.suspect(id, generation);
                return Ok(0);
            }
            rebuilt => rebuilt?,
        };
        add(&self.context.counts.references, 1);
        let base = rebuilt.base.filter(|_| !rebuilt.is_verified);
        if rebuilt.hash == content_hash {
            self.note_match(id);
            // A single replica verifies nothing, and a child covers only part of its parent's snapshot.
            if let Some(base) = base.filter(|(folder, _)| copies > 1 && folder.partition == id) {
                self.context.store_proxy.confirm(base).await?;
            }
        } else if let Some((_, base)) = base {
            tracing::warn!(
                partition = id.0,
                "the archived snapshot came from a divergent replica; taking a new one"
            );
            self.snapshots.start_local(id, generation, LostInterval::Since(base.time));
        } else {
            add(&self.context.counts.differences, 1);
            tracing::error!(
                partition = id.0,
                slot = point.0,
                "the archive differs from all replicas; run `evenkeel partition scrub --reference` for details"
            );
            self.keep_archived(wanted, generation, point).await?;
            self.snapshots.start_local(id, generation, LostInterval::Nothing);
        }
        Ok(rebuilt.bytes)
    }

    /// Saves the archived content as of a slot for inspection.
    async fn keep_archived(
        &self,
        wanted: RebuildRequest,
        generation: Generation,
        slot: Slot,
    ) -> Result<(), RebuildError> {
        let put = async |name: String, object: Bytes| self.context.put(name, object).await;
        let writer = self.context.runtime.random();
        let mut base =
            SnapshotWriter::new(wanted.folder, generation, slot, writer, Destination::Kept, put, || {
                self.context.runtime.yield_if_due()
            });
        let mut items = self.context.store_proxy.rebuild(wanted).items();
        while let Some(item) = items.next().await {
            base.add(&item.key, &item.image).await?;
        }
        let rebuilt = items.end().await?;
        base.finish(rebuilt.at, rebuilt.time, rebuilt.is_verified).await?;
        Ok(())
    }

    /// If `begin` is set and none is running, starts comparing a locally led partition with the archive. Returns the
    /// latest comparison's progress.
    pub fn compare_reference(
        self: &Rc<Self>,
        partition: &Rc<Partition<D, R>>,
        begin: bool,
    ) -> ReferenceCompared {
        let id = partition.row().id;
        let mut compared = self.compared.borrow_mut();
        let last = compared.get(&id).cloned().unwrap_or_default();
        let is_in_flight = last.number > 0 && !last.is_over;
        if !begin || is_in_flight {
            return last;
        }
        if compared.len() >= CHECKS_QUEUED_MAX {
            compared.retain(|_, one| !one.is_over);
        }
        let begun = ReferenceCompared { number: last.number + 1, ..ReferenceCompared::default() };
        compared.insert(id, begun.clone());
        drop(compared);
        let verifications = Rc::clone(self);
        let partition = Rc::clone(partition);
        self.context.spawn(attributed(id, Activity::Archive, async move {
            let failure = verifications.compare(&partition).await.err().map(|error| error.to_string());
            verifications.note(id, |compared| (compared.is_over, compared.failure) = (true, failure));
        }));
        begun
    }

    async fn compare(&self, partition: &Partition<D, R>) -> Result<(), SnapshotError> {
        if partition.is_held_back(Activity::Archive) {
            return Err(SnapshotError::HeldBack);
        }
        let _turn = self.turn.acquire().await.expect("it is never closed");
        let (pinned, at, _) = partition.content()?;
        let id = partition.row().id;
        self.note(id, |compared| compared.slot = at.slot);
        let sent = self
            .context
            .runtime
            .within(UPLOAD_TIMEOUT, self.waiters.until_archived(partition, at.slot))
            .await;
        sent.ok_or(SnapshotError::Unsent)?;
        let mut wanted = self.context.wanted(partition.row(), RebuildLimit::Slot(at.slot));
        loop {
            let compared = self.differences(id, Content::new(pinned.clone()), &wanted).await;
            match &compared {
                // Other objects may cover the same entries.
                Err(SnapshotError::Archive(RebuildError::Corrupt { name, .. }))
                    if wanted.without.insert(name.clone()) => {}
                Err(SnapshotError::Archive(RebuildError::Missing(_) | RebuildError::Corrupt { .. })) => {
                    self.repairs.suspect(id, partition.row().generation);
                    return compared;
                }
                _ => return compared,
            }
        }
    }

    async fn differences(
        &self,
        id: PartitionId,
        mut content: Content<D, R>,
        wanted: &RebuildRequest,
    ) -> Result<(), SnapshotError> {
        let mut archived = self.context.store_proxy.rebuild(wanted.clone()).items();
        let mut here = content.next(&self.context).await?;
        let mut there = archived.next().await;
        let mut found = DifferingRanges::default();
        loop {
            let order = match (&here, &there) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((key, _)), Some(item)) => key[..].cmp(&item.key),
            };
            let images =
                (here.as_ref().map(|(_, image)| &image[..]), there.as_ref().map(|item| &item.image[..]));
            let is_same = order.is_eq() && images.0 == images.1;
            match (&here, &there) {
                (Some((key, _)), _) if order.is_le() => found.add(key, is_same),
                (_, Some(item)) => found.add(&item.key, false),
                _ => {}
            }
            if order.is_le() {
                here = content.next(&self.context).await?;
            }
            if order.is_ge() {
                there = archived.next().await;
            }
            if found.items.is_multiple_of(REPORT_EVERY) {
                self.note(id, |compared| compared.items = found.items);
            }
        }
        archived.end().await?;
        let DifferingRanges { ranges, items, .. } = found;
        if ranges.is_empty() {
            self.note_match(id);
        }
        self.note(id, |compared| (compared.ranges, compared.items) = (ranges, items));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_differences_coalesce_and_overflow_joins_the_last_range() {
        let range = |lower: &[u8], last: &[u8]| KeyRange {
            lower: lower.to_vec(),
            upper: Some([last, &[0]].concat()),
        };
        let mut found = DifferingRanges::default();
        for (key, is_same) in [(1, false), (2, false), (3, true), (4, false), (5, true)] {
            found.add(&[key], is_same);
        }
        assert_eq!((&found.ranges[..], found.items), (&[range(&[1], &[2]), range(&[4], &[4])][..], 5));
        for key in 0..=255 {
            found.add(&[6, key], key % 2 == 0);
        }
        assert_eq!(found.ranges.len(), RANGES_MAX);
        assert_eq!(found.ranges.last().unwrap().upper, range(&[], &[6, 255]).upper);
    }
}
