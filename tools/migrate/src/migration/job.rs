//! One table's running migration: its phases, the copy, and its checkpoints.

use super::checksum::Checksum;
use super::context::Context;
use super::setup::Claim;
use super::spool::{Extent, Offset, Spool};
use super::state::{Record, Segment, State};
use super::table::{Table, Writer, put_request};
use super::verify::Verifier;
use crate::error::{Error, Result};
use crate::reader::Reader;
use evenkeel_host::join;
use evenkeel_model::cold::IndirectSort;
use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Mutex;

/// With this many uncertain keys, the cut-over compares everything instead.
pub const UNCERTAIN_KEYS_MAX: usize = 5_000;
const RECHECK_KEYS_MIN: u64 = 100_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Copying,
    Replaying,
    Verifying,
    Indexing,
    Following,
}

pub(super) struct Job<'a> {
    pub context: &'a Context<'a>,
    pub claim: &'a Claim<'a>,
    pub record: Record,
    pub source: Table<'a>,
    pub target: Table<'a>,
    pub reader: Reader<'a>,
    pub changes: Spool,
    pub recheck: Spool,
    pub state: RefCell<State>,
    /// Locked until a store is complete, even if its caller is cancelled.
    stored: Arc<Mutex<State>>,
    /// Held by the replay or by a repair, so that a key has one write in flight.
    pub writing: Mutex<()>,
    /// How far this run has compared the keys in `recheck`.
    rechecked: Cell<Offset>,
    /// The source at this run's last full comparison.
    pub checksum: Cell<Option<Checksum>>,
    pub phase: Cell<Phase>,
    /// Items of the source that the current verification has scanned.
    pub scanned: Cell<u64>,
    /// Changes read in this run, without TTL deletions.
    pub writes: Cell<u64>,
    /// The creation time of the newest of them.
    pub last_write_ms: Cell<u64>,
    /// Keys that the replay and the repairs of this run have written.
    pub replayed: Cell<u64>,
    pub repairs: Cell<u64>,
    /// Records created up to this time are late: they can take a verified key back in time.
    pub late_until_ms: Cell<u64>,
    /// Whether one has arrived since the last comparison began.
    pub has_late_records: Cell<bool>,
    /// The creation time of the oldest record that has arrived since the verifier reset this.
    pub oldest_record_ms: Cell<u64>,
    /// The source's time up to which changes are applied, or 0.
    pub applied_ms: Cell<u64>,
    /// Whether the closed stream was read to its end.
    pub drained: Cell<bool>,
}

impl<'a> Job<'a> {
    pub fn open(
        context: &'a Context<'a>,
        claim: &'a Claim<'a>,
        (record, state): (Record, State),
    ) -> Result<Job<'a>> {
        let [source, target] = context.tables(&claim.plan.settings.table);
        let spool = |name: &str, end| {
            Spool::open(&claim.directory.join(name), end).map_err(Error::file(&claim.directory))
        };
        Ok(Job {
            context,
            claim,
            record,
            source,
            target,
            reader: Reader::resume(
                &context.source.api,
                &state.stream,
                &context.stream_pages,
                state.positions.clone(),
            ),
            changes: spool("changes", state.changes.end)?,
            recheck: spool("recheck", state.recheck.end)?,
            rechecked: Cell::new(state.recheck.start),
            state: RefCell::new(state),
            stored: Arc::default(),
            writing: Mutex::new(()),
            checksum: Cell::new(None),
            phase: Cell::new(Phase::Copying),
            scanned: Cell::new(0),
            writes: Cell::new(0),
            last_write_ms: Cell::new(0),
            replayed: Cell::new(0),
            repairs: Cell::new(0),
            late_until_ms: Cell::new(0),
            has_late_records: Cell::new(false),
            oldest_record_ms: Cell::new(u64::MAX),
            applied_ms: Cell::new(0),
            drained: Cell::new(false),
        })
    }

    /// Brings the target in sync, while [`Job::follow`] runs.
    pub async fn synchronize(&self) -> Result {
        self.copy().await?;
        self.phase.set(Phase::Replaying);
        self.late_until_ms.set(self.context.source.api.now_ms());
        self.catch_up().await;
        // The cut-over has its own comparison.
        if !self.context.arguments.cutover.cutover {
            self.verify().await?;
        }
        self.phase.set(Phase::Indexing);
        let (settings, api) = (&self.claim.plan.settings, &self.context.target.api);
        match self.claim.plan.protections().preserve(api).await {
            // Until the cut-over, the source has every item. Stopping here could let its stream expire.
            Err(error) if !self.context.arguments.cutover.cutover => {
                tracing::warn!("the cut-over will fail: {error}");
            }
            result => result?,
        }
        settings.create_indexes(api).await?;
        self.phase.set(Phase::Following);
        Ok(())
    }

    async fn copy(&self) -> Result {
        let State { segments, copied_items: before, .. } = self.state.borrow().clone();
        if segments.iter().all(|segment| *segment == Segment::Copied) {
            return Ok(());
        }
        let began = Instant::now();
        join::try_all((0..segments.len()).map(|index| self.copy_segment(index, segments.len()))).await?;
        // Once the replay has begun, no page may be copied again.
        self.checkpoint().await?;
        let items = self.state.borrow().copied_items - before;
        self.print(&format!("copied {items} items in {:.2} s", began.elapsed().as_secs_f64()));
        Ok(())
    }

    async fn copy_segment(&self, index: usize, segments: usize) -> Result {
        loop {
            let Segment::Pending(after) = self.state.borrow().segments[index].clone() else { return Ok(()) };
            let (page, _permit) = self.source.scan(index, segments, after).await?;
            let requests: Vec<String> = page.items.into_iter().map(put_request).collect();
            self.target.write(&requests, self).await?;
            let mut state = self.state.borrow_mut();
            state.segments[index] =
                page.last_evaluated_key.map_or(Segment::Copied, |key| Segment::Pending(Some(key)));
            state.copied_items += requests.len() as u64;
        }
    }

    /// Compares all items, and records the keys that change from now on.
    pub async fn verify(&self) -> Result {
        self.phase.set(Phase::Verifying);
        let _exclusive = self.context.verification.lock().await;
        self.has_late_records.set(false);
        self.wait_for_replay().await;
        self.update(|state| {
            self.rechecked.set(state.recheck.end);
            (state.verified, state.recheck.start) = (false, state.recheck.end);
            state.recheck_budget = self.item_count(state).max(RECHECK_KEYS_MIN);
        });
        self.checkpoint().await?;
        self.scanned.set(0);
        Verifier::of(self).compare_all(&self.claim.directory).await?;
        self.update(|state| (state.verified, state.overwriting) = (state.recheck_budget > 0, false));
        self.checkpoint().await
    }

    /// Compares the keys written since the last comparison, and those of uncertain writes. Compares all items if those
    /// keys are not known.
    pub async fn recheck(&self) -> Result {
        self.has_late_records.set(false);
        self.wait_for_replay().await;
        let State { recheck: Extent { end, .. }, uncertain, .. } = self.state.borrow().clone();
        let mut keys = Vec::from_iter(uncertain);
        let (mut verifier, mut count) = (Verifier::of(self), 0);
        while self.state.borrow().verified {
            if keys.is_empty() {
                let start = self.rechecked.get();
                if start >= end {
                    return verifier.conclude(&format!("{count} recently written keys"));
                }
                let next;
                (keys, next) = self.on_disk(self.recheck.read(Extent { start, end }))?;
                self.rechecked.set(next);
                keys.sort_indirect();
                keys.dedup();
            }
            count += keys.len();
            verifier.compare_keys(std::mem::take(&mut keys)).await?;
        }
        Box::pin(self.verify()).await
    }

    /// An estimate.
    pub fn item_count(&self, state: &State) -> u64 {
        self.claim.plan.item_count().max(state.copied_items)
    }

    pub fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.borrow_mut());
    }

    /// Makes the spools and then the state durable.
    pub async fn checkpoint(&self) -> Result {
        let mut stored = self.stored.clone().lock_owned().await;
        let state = self.state.borrow().clone();
        if state == *stored {
            return Ok(());
        }
        let spools = [(self.changes.clone(), state.changes), (self.recheck.clone(), state.recheck)];
        let directory = self.claim.directory.clone();
        let store = evenkeel_tasks::spawn_blocking(move || {
            spools.iter().try_for_each(|(spool, extent)| spool.sync(extent.end))?;
            state.store(&directory)?;
            *stored = state;
            spools.iter().try_for_each(|(spool, extent)| spool.trim(extent.start))
        });
        self.on_disk(store.await.unwrap_or_else(|error| Err(error.into())))
    }

    pub fn on_disk<T>(&self, result: io::Result<T>) -> Result<T> {
        result.map_err(Error::file(&self.claim.directory))
    }

    pub fn print(&self, line: &str) {
        self.context.progress.print(&format!("{}: {line}", self.source.name));
    }
}

impl Writer for Job<'_> {
    async fn permitted(&self) {
        self.claim.lease.valid().await;
    }

    fn uncertain(&self, more: Vec<String>) {
        let keys = &mut self.state.borrow_mut().uncertain;
        if keys.len() < UNCERTAIN_KEYS_MAX {
            keys.extend(more);
        }
    }
}
