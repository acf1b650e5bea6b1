//! TTL: deletes a row once two clocks agree that it has expired. One node with a fast clock would delete live data.
//!
//! Items are not scanned. Each partition knows its earliest expiry, so it has one timer and rechecks after a write that
//! may expire sooner.
//!
//! A fixed rate would let a table whose items expire faster grow for ever. The configured rate therefore holds only while
//! the sweeper is on time, and [rises](speedup) with the age of the oldest due row.

use crate::ledger::settle;
use crate::mutants;
use crate::progress::until;
use crate::rate_limit::{JobRetry, PAUSE_MAX};
use crate::shared::Shared;
use crate::transport::Transport;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_model::catalogue::features::ledger;
use evenkeel_model::compact::{Decoded, Item};
use evenkeel_partition::{ExpiredRow, Job, Partition, Retry, SweepResult, WriteError};
use std::time::Duration;

/// Rows deleted per entry at the configured rate, and at most.
const SWEEP_ROWS: usize = 25;
const SWEEP_ROWS_MAX: usize = 400;
/// The rate doubles each time that the sweeper falls this much further behind, in milliseconds.
const DOUBLING_MS: u64 = 15_000;
const DOUBLINGS_MAX: u64 = 20;
/// How long a peer's clock reading stays valid.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum sleep before rechecking the earliest expiry, in milliseconds: the clock may be stepped meanwhile.
const SLEEP_MS_MAX: u64 = 24 * 3_600_000;

/// Deletes the expired rows of one partition.
pub(crate) struct TtlSweeper<'a, D: Disk, R: Runtime, W> {
    partition: &'a Partition<D, R>,
    tenure: u64,
    shared: &'a Shared<R, W>,
    /// The monotonic time of the last peer clock reading, and the wall time both clocks had reached, in nanoseconds.
    peer_clock: Option<(u64, u64)>,
    /// Failures to read another clock, without which nothing expires.
    clock: Retry,
}

/// Milliseconds until a row that expires at `at_ms` is deleted, `delay` later. Items may hold arbitrary times.
fn remaining_ms(at_ms: u64, delay: Duration, wall_ns: u64) -> u64 {
    let gone_ms = at_ms.saturating_add(delay.as_millis() as u64);
    gone_ms.saturating_sub(wall_ns / 1_000_000).min(SLEEP_MS_MAX)
}

/// The multiple of the configured rate for a sweeper that is this far behind.
fn speedup(behind_ms: u64) -> u64 {
    1 << (behind_ms / DOUBLING_MS).min(DOUBLINGS_MAX)
}

/// The transaction id of a ledger row.
fn transaction_in(row: &[u8]) -> Option<u128> {
    match Item::read(row).ok()?.get(ledger::ID)?.decode() {
        Decoded::B(id) => Some(u128::from_be_bytes(id.try_into().ok()?)),
        _ => None,
    }
}

impl<D: Disk, R: Runtime, W> Drop for TtlSweeper<'_, D, R, W> {
    fn drop(&mut self) {
        self.shared.counts.expiries_due_ms.borrow_mut().remove(&self.partition.row().id);
    }
}

impl<'a, D: Disk, R: Runtime, W: Transport> TtlSweeper<'a, D, R, W> {
    pub fn new(partition: &'a Partition<D, R>, tenure: u64, shared: &'a Shared<R, W>) -> Self {
        let clock = partition.health().retry(Job::Ttl, partition.row().id);
        TtlSweeper { partition, tenure, shared, peer_clock: None, clock }
    }

    /// Sweeps the partition for as long as this is polled.
    pub async fn run(mut self) {
        let mut pause = JobRetry::new(self.partition, Job::Ttl);
        loop {
            let applied = self.partition.applied();
            // Nothing expires before the epoch, so this only reads.
            let first = self.partition.ttl().sweep(self.tenure, &ExpiredRow::default(), 0, 1).await;
            if let Ok(first) = &first {
                self.report_next(first);
            }
            let swept = match first {
                Ok(SweepResult { next: Some(next), .. }) if self.remaining_ms(next.at_ms) == 0 => {
                    self.sweep(&mut pause).await
                }
                first => first.inspect(|_| self.clock.succeeded()),
            };
            let SweepResult { next, is_left, .. } = match swept {
                Ok(swept) => swept,
                Err(error) => {
                    pause.wait(&self.shared.runtime, error).await;
                    continue;
                }
            };
            pause.end();
            let remaining_ms = next.map(|next| self.remaining_ms(next.at_ms));
            let interval = (self.shared.limits.expiry_delay)().clamp(PAUSE_MAX, CLOCK_POLL_INTERVAL);
            let recheck = async {
                // By the peer's clock a row may expire slightly later.
                if !is_left && remaining_ms != Some(0) {
                    until(|| self.partition.applied() > applied && self.partition.ttl().may_expire()).await;
                }
                unless(self.until_floor_catches_up(is_left), self.shared.runtime.sleep(interval)).await;
            };
            match remaining_ms.filter(|remaining_ms| *remaining_ms > 0) {
                Some(remaining_ms) => {
                    let rest = self.shared.runtime.sleep(Duration::from_millis(remaining_ms));
                    // Whichever comes first.
                    let _ = unless(recheck, rest).await;
                }
                None => recheck.await,
            }
        }
    }

    /// Resolves if items were left for a global table's floor, and that has passed them. In an idle table it advances only
    /// after a sweep has asked for it.
    async fn until_floor_catches_up(&self, is_left: bool) {
        let due_ns =
            self.partition.wall_ns().saturating_sub((self.shared.limits.expiry_delay)().as_nanos() as u64);
        let is_behind = || self.partition.global().state().is_some_and(|state| state.floor().0 < due_ns);
        if is_left && is_behind() {
            self.partition.global().until(|| !is_behind()).await
        } else {
            std::future::pending().await
        }
    }

    /// Publishes when the next row is due, from which the metrics derive the backlog.
    fn report_next(&self, swept: &SweepResult) {
        let delay_ms = (self.shared.limits.expiry_delay)().as_millis() as u64;
        let due_ms = swept.next.as_ref().map_or(u64::MAX, |next| next.at_ms.saturating_add(delay_ms));
        self.shared.counts.expiries_due_ms.borrow_mut().insert(self.partition.row().id, due_ms);
    }

    /// Milliseconds until a row that expires at `at_ms` is deleted, by the local clock.
    fn remaining_ms(&self, at_ms: u64) -> u64 {
        remaining_ms(at_ms, (self.shared.limits.expiry_delay)(), self.shared.runtime.wall_ns())
    }

    /// Deletes all expired rows. The result has the next expiry.
    async fn sweep(&mut self, pause: &mut JobRetry) -> Result<SweepResult, WriteError> {
        let delay_ms = (self.shared.limits.expiry_delay)().as_millis() as u64;
        let mut from = ExpiredRow::default();
        let mut is_left = false;
        let mut rows_max = SWEEP_ROWS;
        let began_ns = self.shared.runtime.now_ns();
        loop {
            let Some(now_ms) = self.now_ms().await else {
                self.clock.failed("no other replica reports its clock");
                return Ok(SweepResult { is_left: true, ..SweepResult::default() });
            };
            self.clock.succeeded();
            // Both clocks may be ahead of the cluster time, which stamps the deletion.
            let now_ms = now_ms.min(self.partition.wall_ns() / 1_000_000).saturating_sub(delay_ms);
            let swept = match self.partition.ttl().sweep(self.tenure, &from, now_ms, rows_max).await {
                // The stream records do not fit. A single one may, and a large one must not hold up the rest.
                Err(error) if error.is_disk_full() => {
                    pause.wait(&self.shared.runtime, error).await;
                    if rows_max == 1 {
                        from = self.after_first(from).await?;
                        is_left = true;
                    }
                    rows_max = 1;
                    continue;
                }
                swept => swept?,
            };
            pause.end();
            self.report_next(&swept);
            // Rows that were long overdue at the start, as when TTL is enabled, do not show that the rate is too low.
            let elapsed_ms = (self.shared.runtime.now_ns() - began_ns) / 1_000_000;
            let overdue_ms = swept.next.as_ref().map_or(0, |next| now_ms.saturating_sub(next.at_ms));
            let speedup = speedup(overdue_ms.min(elapsed_ms));
            rows_max = (2 * rows_max).min(SWEEP_ROWS * speedup as usize).min(SWEEP_ROWS_MAX);
            self.shared.counts.expired.set(self.shared.counts.expired.get() + swept.expired as u64);
            is_left |= swept.is_left;
            for row in &swept.ledger {
                is_left |= !self.settle(row).await;
            }
            let per_second = || u64::from((self.shared.limits.expired_per_second)()) * speedup;
            self.shared.expiries.charge(&self.shared.runtime, swept.expired as u64, per_second).await;
            match swept.next.clone().filter(|next| next.at_ms <= now_ms) {
                Some(next) => from = next,
                None => return Ok(SweepResult { is_left, ..swept }),
            }
        }
    }

    /// The position after the first scheduled row from `from` on.
    async fn after_first(&self, from: ExpiredRow) -> Result<ExpiredRow, WriteError> {
        let swept = self.partition.ttl().sweep(self.tenure, &from, 0, 1).await?;
        let mut first = swept.next.unwrap_or(from);
        first.key.push(0);
        Ok(first)
    }

    /// Finishes the transaction of a ledger row, then deletes the row. Returns whether it is gone.
    async fn settle(&self, row: &[u8]) -> bool {
        let Ok(found) = self.partition.get(row).await else { return false };
        let transaction = found.as_deref().and_then(transaction_in);
        if let Some(transaction) = transaction
            && !self.shared.runtime.mutant_enabled(mutants::LEDGER_ROW_DROPPED)
            && settle(&self.shared.routes, transaction, &self.shared.runtime).await.is_err()
        {
            return false;
        }
        self.partition.delete(row).await.is_ok()
    }

    /// The earlier of the local clock and another member's, in milliseconds since the Unix epoch. `None` if no peer
    /// responds. A single-member group uses only the local clock.
    async fn now_ms(&mut self) -> Option<u64> {
        let runtime = &self.shared.runtime;
        let own = self.partition.member();
        let descriptors: Vec<_> = self.partition.redirect().members.descriptors().collect();
        let here = descriptors
            .iter()
            .find(|descriptor| descriptor.member == own)
            .map(|descriptor| descriptor.place.node);
        let others: Vec<ShardAddr> = descriptors
            .iter()
            .map(|descriptor| descriptor.place)
            .filter(|place| Some(place.node) != here)
            .collect();
        if others.is_empty() {
            return Some(runtime.wall_ns() / 1_000_000);
        }
        let is_old = |asked_ns: u64| runtime.now_ns() - asked_ns >= CLOCK_POLL_INTERVAL.as_nanos() as u64;
        if self.peer_clock.is_none_or(|(asked_ns, _)| is_old(asked_ns)) {
            self.peer_clock = None;
            for place in others {
                if let Some(wall_ns) = self.shared.routes.clock(place).await {
                    self.peer_clock = Some((runtime.now_ns(), wall_ns.min(runtime.wall_ns())));
                    break;
                }
            }
        }
        let (asked_ns, time_ns) = self.peer_clock?;
        Some((time_ns + (runtime.now_ns() - asked_ns)) / 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_may_be_due_at_any_time() {
        let rest = |at_ms: u64| remaining_ms(at_ms, Duration::from_secs(60), 70_000_000_000);
        assert_eq!([0, 10_000, 10_001, u64::MAX].map(rest), [0, 0, 1, SLEEP_MS_MAX]);
    }
}
