//! What is due is deleted when its time comes, by two clocks: a node whose clock is ahead would delete what is still
//! needed.
//!
//! Nobody looks at items for that. The partition knows what is due first, so there is one timer for each, and another
//! look when something was written that may be due before.

use crate::Way;
use crate::ledger::settle;
use crate::mistakes;
use crate::pacing::{PAUSE_MAX, Pause};
use crate::progress::until;
use crate::seeing::Shared;
use evenkeel_host::together::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::duties::ledger;
use evenkeel_model::{AttributeValue, ItemView, Place};
use evenkeel_partition::{Due, Job, Partition, Retry, Swept, WriteError};
use std::time::Duration;

/// Most rows that one entry deletes.
const SWEPT_AT_ONCE: usize = 25;
/// How long the word of another clock counts.
const CLOCK_ASKED_EVERY: Duration = Duration::from_secs(60);
/// Longest rest before another look at what is due first, in milliseconds: a clock may be set meanwhile.
const REST_MS_MAX: u64 = 24 * 3_600_000;

/// Sweeps one partition.
pub(crate) struct Sweeper<'a, D: Disk, R: Runtime, W> {
    partition: &'a Partition<D, R>,
    reign: u64,
    shared: &'a Shared<R, W>,
    /// When another clock was asked, by the one that never goes back, and the time by both: nanoseconds.
    asked: Option<(u64, u64)>,
    /// Failures to read another clock, without which nothing expires.
    clock: Retry,
}

/// How long something stays that is due at a time in milliseconds, if it is deleted this much later. Items may name any
/// time.
fn rest_ms(at_ms: u64, delay: Duration, wall_ns: u64) -> u64 {
    let gone_ms = at_ms.saturating_add(delay.as_millis() as u64);
    gone_ms.saturating_sub(wall_ns / 1_000_000).min(REST_MS_MAX)
}

/// The transaction that a row of the ledger is about.
fn transaction_in(row: &[u8]) -> Option<u128> {
    match ItemView::parse(row).ok()?.to_attributes().get(ledger::ID)? {
        AttributeValue::B(id) => Some(u128::from_be_bytes(id.as_slice().try_into().ok()?)),
        _ => None,
    }
}

impl<'a, D: Disk, R: Runtime, W: Way> Sweeper<'a, D, R, W> {
    /// Of a partition.
    pub fn new(partition: &'a Partition<D, R>, reign: u64, shared: &'a Shared<R, W>) -> Self {
        let clock = partition.health().retry(Job::Ttl, partition.row().id);
        Sweeper { partition, reign, shared, asked: None, clock }
    }

    /// Sweeps the partition for as long as this is polled.
    pub async fn run(mut self) {
        let mut pause = Pause::new(self.partition, Job::Ttl);
        loop {
            let applied = self.partition.applied();
            // Nothing is due before the epoch, so this only looks.
            let first = self.partition.ttl().sweep(self.reign, &Due::default(), 0, 1).await;
            let swept = match first {
                Ok(Swept { next: Some(next), .. }) if self.rest_ms(next.at_ms) == 0 => self.sweep().await,
                first => first.inspect(|_| self.clock.succeeded()),
            };
            let Swept { next, is_left, .. } = match swept {
                Ok(swept) => swept,
                Err(error) => {
                    pause.wait(&self.shared.runtime, error).await;
                    continue;
                }
            };
            pause.end();
            let rest_ms = next.map(|next| self.rest_ms(next.at_ms));
            let look = (self.shared.pace.expiry_delay)().clamp(PAUSE_MAX, CLOCK_ASKED_EVERY);
            let another_look = async {
                // By the other clock something may be due a little later.
                if !is_left && rest_ms != Some(0) {
                    until(|| self.partition.applied() > applied && self.partition.ttl().may_have_due()).await;
                }
                self.shared.runtime.sleep(look).await;
            };
            match rest_ms.filter(|rest_ms| *rest_ms > 0) {
                Some(rest_ms) => {
                    let rest = self.shared.runtime.sleep(Duration::from_millis(rest_ms));
                    // Whichever comes first.
                    let _ = unless(another_look, rest).await;
                }
                None => another_look.await,
            }
        }
    }

    /// How long something stays that is due at a time, by the own clock.
    fn rest_ms(&self, at_ms: u64) -> u64 {
        rest_ms(at_ms, (self.shared.pace.expiry_delay)(), self.shared.runtime.wall_ns())
    }

    /// Deletes all that is due; yields what comes next.
    async fn sweep(&mut self) -> Result<Swept, WriteError> {
        let delay_ms = (self.shared.pace.expiry_delay)().as_millis() as u64;
        let (mut from, mut is_left) = (Due::default(), false);
        loop {
            let Some(now_ms) = self.now_ms().await else {
                self.clock.failed("no other replica reports its clock");
                return Ok(Swept { is_left: true, ..Swept::default() });
            };
            self.clock.succeeded();
            let now_ms = now_ms.saturating_sub(delay_ms);
            let swept = self.partition.ttl().sweep(self.reign, &from, now_ms, SWEPT_AT_ONCE).await?;
            self.shared.counts.expired.set(self.shared.counts.expired.get() + swept.expired as u64);
            is_left |= swept.is_left;
            for row in &swept.ledger {
                is_left |= !self.settle(row).await;
            }
            let (done, per_second) = (swept.expired as u64, (self.shared.pace.expired_per_second)());
            self.shared.expiries.pay(&self.shared.runtime, done, per_second.into()).await;
            match swept.next.clone().filter(|next| next.at_ms <= now_ms) {
                Some(next) => from = next,
                None => return Ok(Swept { is_left, ..swept }),
            }
        }
    }

    /// Has the transaction of a row of the ledger finished, then deletes the row; yields whether it is gone.
    async fn settle(&self, row: &[u8]) -> bool {
        let Ok(found) = self.partition.get(row).await else { return false };
        let transaction = found.as_deref().and_then(transaction_in);
        if let Some(transaction) = transaction
            && !self.shared.runtime.errs(mistakes::LEDGER_ROW_DROPPED)
            && settle(&self.shared.routes, transaction, &self.shared.runtime).await.is_err()
        {
            return false;
        }
        self.partition.delete(row).await.is_ok()
    }

    /// The time by the own clock and by that of another member's node, whichever is less, in milliseconds since the
    /// Unix epoch. Nothing if no other one answers. The only member of a group has no other one.
    async fn now_ms(&mut self) -> Option<u64> {
        let (runtime, own) = (&self.shared.runtime, self.partition.member());
        let seats: Vec<_> = self.partition.redirect().members.seats().collect();
        let here = seats.iter().find(|seat| seat.member == own).map(|seat| seat.place.node);
        let others: Vec<Place> =
            seats.iter().map(|seat| seat.place).filter(|place| Some(place.node) != here).collect();
        if others.is_empty() {
            return Some(runtime.wall_ns() / 1_000_000);
        }
        let is_old = |asked_ns: u64| runtime.now_ns() - asked_ns >= CLOCK_ASKED_EVERY.as_nanos() as u64;
        if self.asked.is_none_or(|(asked_ns, _)| is_old(asked_ns)) {
            self.asked = None;
            for place in others {
                if let Some(wall_ns) = self.shared.routes.clock(place).await {
                    self.asked = Some((runtime.now_ns(), wall_ns.min(runtime.wall_ns())));
                    break;
                }
            }
        }
        let (asked_ns, time_ns) = self.asked?;
        Some((time_ns + (runtime.now_ns() - asked_ns)) / 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_may_be_due_at_any_time() {
        let rest = |at_ms: u64| rest_ms(at_ms, Duration::from_secs(60), 70_000_000_000);
        assert_eq!([0, 10_000, 10_001, u64::MAX].map(rest), [0, 0, 1, REST_MS_MAX]);
    }
}
