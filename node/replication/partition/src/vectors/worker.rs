//! Builds a replica's codes and keeps them up to date.
//!
//! One task does both, and codes whatever a written key holds when it gets to it. A write that races with a build is
//! therefore handled after it, and handling a write twice is harmless.

use super::{Charge, Codes, PAGE_BYTES, PAGE_ROWS, PENDING_KEYS_MAX, Segment, continuation, is_below, least};
use crate::error::ReadError;
use crate::health::Job;
use crate::mutants;
use crate::partition::{Page, Partition, RangeRequest};
use evenkeel_host::{Disk, Runtime, Slicer, Urgency};
use evenkeel_model::Slot;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::compact::Item;
use evenkeel_model::item::is_system_row;
use evenkeel_model::key::INDEX_TABLE;
use evenkeel_storage::IoClass;
use evenkeel_vectors::{Block, Centre};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The rows of a new segment.
const SEGMENT_ROWS: usize = 512;
/// Larger filter attributes are not kept in memory, and the filter then needs the row.
const FILTER_BYTES_MAX: usize = 1024;
/// The wait after a failed read, and between checks for free memory.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// No segment is built for this long after one was dropped. It may be larger than the margin, and be dropped again.
const BUILD_PAUSE_NS: u64 = 10_000_000_000;

enum Progress {
    Unfinished,
    Complete,
    OutOfMemory,
}

struct Worker<'a, D: Disk, R: Runtime> {
    partition: &'a Partition<D, R>,
    codes: &'a Codes,
    filters: BTreeSet<&'a str>,
    slicer: Slicer<R>,
    paused_until_ns: Cell<u64>,
}

/// Runs until the replica stops, then frees its codes.
pub(super) async fn run<D: Disk, R: Runtime>(partition: Rc<Partition<D, R>>, codes: Rc<Codes>) {
    let runtime = &partition.hub.runtime;
    let lifecycle = &partition.lifecycle;
    let id = partition.row.id;
    let filters = codes.index.filters.iter().map(|filter| filter.name.as_str()).collect_by_insert();
    let worker = Worker {
        partition: &partition,
        codes: &codes,
        filters,
        slicer: Slicer::new(runtime, Urgency::Low),
        paused_until_ns: Cell::new(0),
    };
    let [reads, memory] = [Job::Backfill, Job::VectorMemory].map(|job| partition.hub.health.retry(job, id));
    let has_ended = || {
        lifecycle.is_closed()
            || if lifecycle.is_split() { lifecycle.is_split_finished() } else { lifecycle.is_halted() }
    };
    let has_work =
        || has_ended() || partition.applied() > codes.applied.get() || !partition.watches.has_keys();
    while !has_ended() {
        let progress = worker.step().await;
        reads.record(&progress);
        match progress {
            Ok(Progress::Unfinished) => runtime.yield_if_due().await,
            Ok(Progress::Complete) => {
                codes.is_building.set(false);
                memory.succeeded();
                lifecycle.until(has_work).await;
            }
            Ok(Progress::OutOfMemory) => {
                codes.is_building.set(false);
                memory.failed(
                    "vector codes do not fit into memory, so searches read rows; add memory or nodes",
                );
                runtime.within(RETRY_DELAY, lifecycle.until(has_work)).await;
            }
            Err(_) => drop(runtime.within(RETRY_DELAY, lifecycle.until(has_ended)).await),
        }
    }
    worker.clear().await;
}

impl<D: Disk, R: Runtime> Worker<'_, D, R> {
    /// Handles the writes so far, then adds, trims or drops one segment.
    async fn step(&self) -> Result<Progress, ReadError> {
        self.follow().await?;
        let row = &self.partition.row;
        let (used, budget) = self.memory();
        let now_ns = self.partition.hub.runtime.now_ns();
        if used > budget {
            self.paused_until_ns.set(now_ns + BUILD_PAUSE_NS);
            let dropped = self.codes.segments.borrow_mut().pop_last();
            return Ok(if dropped.is_some() { Progress::Unfinished } else { Progress::OutOfMemory });
        }
        let last = self
            .codes
            .segments
            .borrow()
            .last_key_value()
            .map(|(lower, last)| (lower.clone(), last.upper.clone()));
        let (last_lower, end) = last.unwrap_or_else(|| (Rc::default(), Some(row.lower[..].into())));
        if self.codes.segment(&row.lower).is_some_and(|(lower, _)| *lower < *row.lower) {
            self.rebuild(&row.lower).await?;
        } else if end.as_deref() == row.upper.as_deref() {
            return Ok(Progress::Complete);
        } else if let Some(end) = end.filter(|end| row.owns(end)) {
            // The margin leaves room for existing segments to grow.
            if used >= budget - budget / 8 || now_ns < self.paused_until_ns.get() {
                return Ok(Progress::OutOfMemory);
            }
            let _permit = self.partition.hub.vectors.builds.acquire(1).await;
            let nearby = self.codes.segment(&last_lower).map(|(_, last)| last.block.centre().clone());
            let segment = self.build(&end, row.upper.as_deref(), SEGMENT_ROWS, nearby.as_ref()).await?;
            self.codes.segments.borrow_mut().insert(end, segment);
        } else {
            self.rebuild(&last_lower).await?;
        }
        Ok(Progress::Unfinished)
    }

    /// Charges the shard's codes to its page cache. Returns their bytes and their budget.
    fn memory(&self) -> (u64, u64) {
        let used = self.partition.hub.vectors.code_bytes.get();
        (used, self.partition.engine.borrow_cache(used))
    }

    async fn clear(&self) {
        for segment in self.codes.segments.take() {
            drop(segment);
            self.slicer.yield_if_due().await;
        }
        self.memory();
    }

    async fn follow(&self) -> Result<(), ReadError> {
        let Codes { pending, applied, is_building, .. } = self.codes;
        if !self.partition.watches.has_keys() {
            // A snapshot has replaced the rows, or too many were written.
            self.partition.watch_keys(PENDING_KEYS_MAX);
            pending.take();
            is_building.set(true);
            if !self.partition.mutant_enabled(mutants::CODES_SURVIVE_SNAPSHOT) {
                self.clear().await;
            }
        }
        // While reads fail, new keys stay in the watch, which has a limit.
        if pending.borrow().is_empty()
            && let (slot, Some(keys)) = self.partition.take_keys()
        {
            pending.borrow_mut().push_back((slot, Rc::new(keys)));
        }
        // A batch stays queued until it is done, because a split may hand it down at any await.
        let next = || pending.borrow().front().cloned();
        while let Some((slot, keys)) = next() {
            for key in keys.iter().filter(|key| self.partition.row.owns(key)) {
                self.update(key, slot).await?;
                self.slicer.yield_if_due().await;
            }
            pending.borrow_mut().pop_front();
            applied.set(slot);
            // Searches wait for the codes of recent writes.
            self.partition.lifecycle.wake_watchers();
        }
        Ok(())
    }

    /// Handles a write at or before `slot`.
    async fn update(&self, key: &[u8], slot: Slot) -> Result<(), ReadError> {
        let outdated = self.codes.segment(key).filter(|(_, segment)| segment.built_at < slot);
        match outdated.map(|(lower, segment)| (lower, segment.writes_left)) {
            None => {}
            Some((_, 0)) => self.rebuild(key).await?,
            Some((lower, _)) => {
                let row = self.partition.applied_image(key).await?;
                if !row.as_deref().is_some_and(is_system_row)
                    && let Some(segment) = self.codes.segments.borrow_mut().get_mut(&lower)
                {
                    segment.writes_left -= 1;
                    self.write(segment, key, row.as_deref())?;
                }
                self.drop_if_empty(lower);
            }
        }
        Ok(())
    }

    fn write(&self, segment: &mut Segment, key: &[u8], row: Option<&[u8]>) -> Result<(), ReadError> {
        let block = Rc::make_mut(&mut segment.block);
        let mut vector = Vec::new();
        match row.map(Item::read).transpose()?.filter(|row| self.codes.index.read_vector(row, &mut vector)) {
            Some(row) => {
                let filters = (!self.filters.is_empty()).then(|| row.project(Some(&self.filters)));
                block.put(
                    key,
                    &vector,
                    &filters.filter(|item| item.len() <= FILTER_BYTES_MAX).unwrap_or_default(),
                );
                segment.put_bytes += row.bytes().len();
                segment.put_count += 1;
            }
            None => block.remove(key),
        }
        segment.charge =
            Charge::new(&segment.charge.load, block.row_count() as u64, block.memory_bytes() as u64);
        Ok(())
    }

    /// Replaces the segment of a key with new ones from its rows. That splits a large segment, merges a small one with
    /// the next, frees dead slots and lets the centre follow the data.
    async fn rebuild(&self, key: &[u8]) -> Result<(), ReadError> {
        let Some((lower, old)) = self.codes.segment(key) else { return Ok(()) };
        let is_small = old.block.row_count() < SEGMENT_ROWS / 4;
        let merged = match &old.upper {
            Some(upper) if is_small => self.codes.segment(upper),
            _ => None,
        };
        let rows = old.block.row_count() + merged.as_ref().map_or(0, |(_, next)| next.block.row_count());
        // The slack keeps a few new rows from getting a segment of their own.
        let rows_max = (rows / (rows / SEGMENT_ROWS).max(1)).max(SEGMENT_ROWS) + PAGE_ROWS;
        let row = &self.partition.row;
        let upper =
            least(merged.as_ref().map_or(&old, |(_, next)| next).upper.as_deref(), row.upper.as_deref());
        let before = self
            .codes
            .segments
            .borrow()
            .range(..lower.clone())
            .next_back()
            .map(|(_, of)| of.block.centre().clone());
        let mut centre = before.unwrap_or_else(|| old.block.centre().clone());
        let mut next = Some(lower.clone().max(row.lower[..].into()));
        let mut built = Vec::new();
        while let Some(start) = next.filter(|start| is_below(start, upper)) {
            let segment = self.build(&start, upper, rows_max, Some(&centre)).await?;
            next = segment.upper.clone();
            centre = segment.block.centre().clone();
            built.push((start, segment));
        }
        let mut segments = self.codes.segments.borrow_mut();
        for lower in merged.iter().map(|(lower, _)| lower).chain([&lower]) {
            segments.remove(lower);
        }
        segments.extend(built);
        drop(segments);
        self.drop_if_empty(lower);
        Ok(())
    }

    /// Gives the range of an empty segment to its predecessor. It may never get the writes that would merge it.
    fn drop_if_empty(&self, lower: Rc<[u8]>) {
        let mut segments = self.codes.segments.borrow_mut();
        let mut backwards = segments.range_mut(..=lower);
        if let (Some((lower, empty)), Some((_, before))) = (backwards.next_back(), backwards.next_back())
            && empty.block.row_count() == 0
        {
            before.upper = empty.upper.take();
            before.built_at = before.built_at.min(empty.built_at);
            let lower = Rc::clone(lower);
            segments.remove(&lower);
        }
    }

    /// Codes the first rows of a range.
    async fn build(
        &self,
        lower: &[u8],
        upper: Option<&[u8]>,
        rows_max: usize,
        nearby: Option<&Centre>,
    ) -> Result<Segment, ReadError> {
        let Codes { index, metric, .. } = self.codes;
        let hub = &self.partition.hub;
        let mut page = self.read(lower, upper).await?;
        let mut sample = vec![Vec::new(); page.items.len()];
        for ((_, row), vector) in page.items.iter().zip(&mut sample) {
            index.read_vector(&Item::read(row)?, vector);
        }
        sample.retain(|vector| vector.len() == index.dimensions);
        let mut segment = Segment {
            upper: None,
            block: Rc::new(Block::new(Centre::of(*metric, index.dimensions, &sample, nearby))),
            built_at: page.applied,
            writes_left: 0,
            put_bytes: 0,
            put_count: 0,
            charge: Charge::new(&hub.vectors, 0, 0),
        };
        segment.upper = loop {
            for (key, row) in &page.items {
                self.slicer.yield_if_due().await;
                self.write(&mut segment, key, Some(row))?;
            }
            match continuation(&page).filter(|next| is_below(next, upper)) {
                Some(next) if segment.put_count < rows_max => page = self.read(&next, upper).await?,
                next => break next.or(upper.map(Rc::from)),
            }
        };
        // Keys are hashed, so without jitter all segments would be due at once.
        let half = (segment.put_count / 2).max(PAGE_ROWS);
        segment.writes_left = half + hub.runtime.random() as usize % half;
        Ok(segment)
    }

    async fn read(&self, lower: &[u8], upper: Option<&[u8]>) -> Result<Page, ReadError> {
        let request =
            RangeRequest { lower, upper, items_max: PAGE_ROWS, bytes_max: PAGE_BYTES, ..RangeRequest::all() };
        self.partition
            .engine
            .background()
            .run_as(IoClass::Backfill, self.partition.page(request, INDEX_TABLE))
            .await
    }
}
