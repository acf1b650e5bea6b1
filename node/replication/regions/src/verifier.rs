//! Compares a partition with another replica, page by page: continuously at a low rate, and faster on request.
//!
//! A page whose sums differ is narrowed to keys by listing its hashes, in one more round trip. Differences are never
//! merged automatically, because a lost put looks like a lost delete. An operator names the region to repair from.

use crate::digest::{Comparison, compare, digest_rows};
use crate::follower::{Follower, Repair, Run};
use crate::pipeline::BATCH_BYTES;
use crate::{RequestError, add, mutants};
use evenkeel_host::join::{at_most, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_partition::{Job, Partition, WriteError};
use evenkeel_wire::message::{DigestRange, Done, PeerVerification, RangeDigest, RewriteKey, Verification};
use evenkeel_wire::{decode, encode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The size of a page, in batches.
pub(crate) const PAGE_BATCHES: usize = 2;
pub(crate) const PAGE_BYTES: usize = PAGE_BATCHES * BATCH_BYTES;
/// Maximum requested comparisons that a follower remembers.
const RUNS_MAX: usize = 8;
/// A requested comparison is abandoned if it is not polled for this long.
const ABANDONED_AFTER_NS: u64 = 30_000_000_000;
/// Maximum differing keys returned per partition and peer.
const KEYS_MAX: usize = 100;
/// Maximum immediate attempts to compare a page at a newer horizon.
const ATTEMPTS_MAX: usize = 3;
/// Maximum keys repaired concurrently.
const REPAIRS_MAX: usize = 32;
/// The longest sleep, in intervals: after failures, between checks of the settings, and until a partition that
/// differs is compared again.
const SLEEP_INTERVALS_MAX: u64 = 30;

type Failure = Box<dyn std::error::Error>;

/// A compared page.
struct Page {
    comparison: Comparison,
    horizon: Timestamp,
    /// `None` at the end of the partition.
    next: Option<Vec<u8>>,
}

impl Page {
    /// A comparison is dated by the time up to which all its pages cover every write.
    fn add_to(&self, total: &mut Verification, covered: Timestamp) {
        assert!(self.horizon.0 > 0, "replicas are compared only at a horizon");
        let covered_ms = (covered.0 / 1_000_000).max(1);
        total.finished_ms =
            if total.finished_ms == 0 { covered_ms } else { total.finished_ms.min(covered_ms) };
        total.items += self.comparison.items;
        total.skipped += self.comparison.in_flight.len() as u64;
        total.differences += self.comparison.differences.len() as u64;
    }
}

impl<D: Disk, R: Runtime> Follower<D, R> {
    /// Returns the state of a requested comparison, which is queued if it is new.
    pub fn poll_run(&self, id: u64, repair: Option<&Repair>) -> Result<PeerVerification, RequestError> {
        let mut runs = self.runs.borrow_mut();
        let now_ns = self.core.runtime.now_ns();
        if let Some(run) = runs.iter().find(|run| run.id == id) {
            run.polled_ns.set(now_ns);
            return Ok(run.state.borrow().clone());
        }
        if runs.len() >= RUNS_MAX {
            let done = runs.iter().position(|run| run.state.borrow().is_done);
            runs.remove(done.ok_or(RequestError::TooManyRuns)?);
        }
        let state = PeerVerification { region: self.region.clone(), ..PeerVerification::default() };
        let started = Timestamp(self.partition.wall_ns()).max(self.partition.last_timestamp());
        let repair = repair.cloned();
        let polled_ns = Cell::new(now_ns);
        runs.push(Rc::new(Run { id, repair, started, polled_ns, state: RefCell::new(state.clone()) }));
        self.changed.notify();
        Ok(state)
    }

    /// Verifies for as long as it is polled. Requests interrupt the continuous comparison.
    pub async fn verify(&self) {
        let requested = || self.runs.borrow().iter().find(|run| !run.state.borrow().is_done).cloned();
        loop {
            unless(self.changed.until(|| requested().is_some()), self.verify_continuously()).await;
            if let Some(run) = requested() {
                Box::pin(self.verify_on_request(&run)).await;
            }
        }
    }

    async fn verify_continuously(&self) {
        let Follower { core, partition, .. } = self;
        let retry = partition.health().retry(Job::RegionVerification, partition.row().id);
        let mut failures = 0;
        self.changed.until(|| self.resync.borrow().is_none()).await;
        self.applied.until(|| self.floor().0 > 0).await;
        loop {
            while let Some(pause) = self.pause() {
                retry.succeeded();
                core.runtime.sleep(pause).await;
            }
            let from = self.notes.borrow().resume.clone();
            let mut read_bytes = 0;
            match Box::pin(self.compare_page(&from, &mut read_bytes)).await {
                Ok(page) => {
                    failures = 0;
                    retry.succeeded();
                    self.record(page);
                }
                Err(error) => {
                    failures = SLEEP_INTERVALS_MAX.min(failures + 1);
                    // An outage or a joining replica shows in the table's status, not once per partition.
                    if error.is::<crate::CallError>() {
                        retry.succeeded();
                    } else {
                        retry.failed(format!("comparing with region {}: {error}", self.region));
                    }
                    core.runtime.sleep(core.settings().intervals(failures)).await;
                }
            }
            self.limits
                .verify_rate
                .charge(&core.runtime, read_bytes, || core.settings().verify_bytes_per_second)
                .await;
        }
    }

    /// How long to sleep, unless the next page is due.
    fn pause(&self) -> Option<Duration> {
        let settings = self.core.settings();
        let notes = self.notes.borrow();
        let longest = settings.intervals(SLEEP_INTERVALS_MAX);
        if settings.verify_bytes_per_second == 0 {
            return Some(longest);
        }
        let period = Duration::from_millis(settings.verify_interval_ms.max(1));
        // The alarm should clear soon after a repair that was run in another region.
        let period = if notes.last.differences > 0 { period.min(longest) } else { period };
        let last_ms = notes.last.finished_ms.max(self.compared_ms.get());
        let age = Duration::from_millis((self.partition.wall_ns() / 1_000_000).abs_diff(last_ms));
        let is_due = !notes.resume.is_empty() || notes.last.finished_ms == 0 || age >= period;
        (!is_due).then(|| period.saturating_sub(age).min(longest))
    }

    /// Adds a page to the continuous comparison.
    fn record(&self, page: Page) {
        let mut total = self.notes.borrow().running.clone();
        page.add_to(&mut total, page.horizon);
        let Some(next) = page.next else { return self.finish(&total) };
        let mut notes = self.notes.borrow_mut();
        (notes.running, notes.resume) = (total, next);
        self.changed.notify();
    }

    /// Publishes the result of a complete comparison, which supersedes any partial one.
    fn finish(&self, total: &Verification) {
        let mut notes = self.notes.borrow_mut();
        if total.differences > notes.last.differences {
            let partition = self.partition.row().id.0;
            let region = &self.region;
            let keys = total.differences;
            tracing::error!(partition, %region, keys, "items differ between regions; run `evenkeel region verify`");
        }
        self.compared_ms.set(self.partition.wall_ns() / 1_000_000);
        (notes.last, notes.running, notes.resume) = (total.clone(), Verification::default(), Vec::new());
        self.changed.notify();
    }

    async fn verify_on_request(&self, run: &Run) {
        let core = &self.core;
        let mut from = Vec::new();
        while core.runtime.now_ns() - run.polled_ns.get() < ABANDONED_AFTER_NS {
            let mut read_bytes = 0;
            match self.advance(run, &from, &mut read_bytes).await {
                Ok(Some(next)) => from = next,
                Ok(None) => {
                    let mut state = run.state.borrow_mut();
                    state.is_done = true;
                    return self.finish(&state.result);
                }
                Err(error) => {
                    run.state.borrow_mut().blocked = Some(error.to_string());
                    core.runtime.sleep(core.settings().intervals(1) / 4).await;
                }
            }
            self.limits
                .resync_rate
                .charge(&core.runtime, read_bytes, || core.settings().resync_bytes_per_second)
                .await;
        }
        self.runs.borrow_mut().retain(|other| other.id != run.id);
    }

    /// Compares and repairs one page of a requested comparison. Returns the start of the next.
    async fn advance(
        &self,
        run: &Run,
        from: &[u8],
        read_bytes: &mut u64,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let page = self.compare_page(from, read_bytes).await?;
        let Comparison { in_flight, differences, .. } = &page.comparison;
        if in_flight.iter().any(|&time| time <= run.started) {
            self.partition.global().request_floor();
            return Err("earlier writes have not reached all regions yet".into());
        }
        if let Some(repair) = &run.repair {
            let rewrites = differences.iter().map(|one| self.repair(repair, &one.key, page.horizon));
            at_most(REPAIRS_MAX, rewrites).await.into_iter().collect::<Result<(), Failure>>()?;
            run.state.borrow_mut().repaired += differences.len() as u64;
        }
        let mut state = run.state.borrow_mut();
        page.add_to(&mut state.result, page.horizon.max(run.started));
        let free = KEYS_MAX - state.keys.len();
        state.keys.extend(differences.iter().take(free).cloned());
        state.blocked = None;
        Ok(page.next)
    }

    async fn repair(&self, source: &Repair, key: &[u8], time: Timestamp) -> Result<(), Failure> {
        match source {
            Repair::Local => rewrite_unless_newer(&self.partition, key, time).await?,
            Repair::Remote(region, link) => {
                let request = encode(&RewriteKey { link: *link, key: key.to_vec(), time }, 0, 0);
                decode::<Done>(&self.call(region, request).await?)?;
            }
        }
        Ok(())
    }

    fn floor(&self) -> Timestamp {
        self.partition.global().state().map(|state| state.floor()).unwrap_or_default()
    }

    /// Compares the page that starts at a key, and adds to `read_bytes` even if that fails.
    async fn compare_page(&self, from: &[u8], read_bytes: &mut u64) -> Result<Page, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(page) = self.try_compare_page(from, read_bytes).await? {
                return Ok(page);
            }
        }
        Err("tombstones keep being purged during the comparison".into())
    }

    /// Returns `None` if either side has purged tombstones beyond the chosen horizon.
    async fn try_compare_page(&self, from: &[u8], read_bytes: &mut u64) -> Result<Option<Page>, Failure> {
        let Follower { core, partition, remote_floor, .. } = self;
        let row = partition.row();
        let _permit = self.limits.verify.acquire(PAGE_BYTES).await;
        if self.floor().0 == 0 {
            return Err(RequestError::NoHorizon.into());
        }
        // Every floor is a horizon. It must be chosen before either side reads.
        let horizon = self.floor().max(remote_floor.get());
        let from = from.max(row.lower.as_slice());
        if row.upper.as_deref().is_some_and(|upper| from >= upper) {
            // The comparison had passed the key at which the partition was split.
            return Ok(Some(Page { comparison: Comparison::default(), horizon, next: None }));
        }
        let rows_max = PAGE_BATCHES * core.settings().batch_rows_max;
        let page = partition.global().scan(from, None, rows_max, PAGE_BYTES).await?;
        *read_bytes += page.bytes;
        let local = digest_rows(partition, &core.runtime, page.rows).await;
        let mut request = DigestRange {
            link: self.address,
            lower: from.to_vec(),
            upper: page.next.clone().or_else(|| row.upper.clone()),
            time: Some(horizon),
            listed: local.iter().filter(|row| row.time > horizon).map(|row| row.key.clone()).collect(),
        };
        let includes_newer = core.runtime.mutant_enabled(mutants::VERIFY_INCLUDES_NEWER);
        let settled = if includes_newer { Timestamp(u64::MAX) } else { horizon };
        loop {
            let remote = self.remote_digest(&request).await?;
            remote_floor.set(remote_floor.get().max(remote.purged));
            if page.purged.max(remote.purged) > horizon {
                return Ok(None);
            }
            if let Some(comparison) = compare(&local, &request, &remote, settled) {
                add(&core.counts.verified, comparison.items);
                return Ok(Some(Page { comparison, horizon, next: remote.next.or(page.next) }));
            }
            request.listed.clear();
            request.time.take().ok_or("the other region did not list its rows")?;
        }
    }

    async fn remote_digest(&self, request: &DigestRange) -> Result<RangeDigest, Failure> {
        let response = self.call(&self.region, encode(request, 0, 0)).await?;
        let digest = RangeDigest::from(decode::<RangeDigest>(&response)?);
        let is_inside =
            |key: &Vec<u8>| *key >= request.lower && request.upper.as_ref().is_none_or(|end| key < end);
        let is_valid = digest.next.iter().all(|next| is_inside(next) && *next != request.lower)
            && digest.rows.iter().all(|row| is_inside(&row.key));
        if is_valid { Ok(digest) } else { Err("the other region returned keys outside the range".into()) }
    }
}

/// Gives a key's state a new version, unless a write after `time` has done so. That makes a repair idempotent.
pub(crate) async fn rewrite_unless_newer<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    key: &[u8],
    time: Timestamp,
) -> Result<(), WriteError> {
    let page = partition.global().scan(key, None, 1, BATCH_BYTES).await?;
    if page.rows.iter().any(|row| *row.key == *key && row.version.time > time) {
        return Ok(());
    }
    partition.global().rewrite(key).await
}
