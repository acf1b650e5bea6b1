//! Detects that a client of a stretched cluster is confined to one region, so that requests that need a quorum fail at
//! once and the application can move to another region.
//!
//! A client is in *contact* while a write succeeds, a catalogue replica knows a live leader, or nodes of two regions
//! respond. The second covers a client that depends on detours, and the third an election. Probes run in the background,
//! because a write that found out for itself would be sent on a dead connection and have an unknown outcome.

use crate::mutants::{ISOLATED_DESPITE_DETOUR, ISOLATED_DESPITE_MAJORITY, ISOLATION_IGNORED};
use crate::{Caller, Deadline, Error, LaneChoice, Outcome, Target, Transport, join_all};
use evenkeel_wire::message::{Range, Redirect, named_leader};
use evenkeel_wire::{Kind, decode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Exceeds the longest supported round trip.
const ROUND: Duration = Duration::from_millis(500);
/// Five seconds. Counting rounds instead of time keeps a pause of the client from looking like isolation.
const ISOLATED_AFTER_ROUNDS: u64 = 10;
/// The timeout that a node sees. It would otherwise hold the probe for much of the round, waiting for a leader.
const NODE_TIMEOUT_US: u64 = 100_000;

/// Whether a client is isolated.
#[derive(Default)]
pub struct Isolation {
    rounds_since_contact: AtomicU64,
}

impl Isolation {
    /// Whether requests that need a quorum are rejected.
    #[inline]
    pub fn is_isolated(&self) -> bool {
        self.rounds() >= ISOLATED_AFTER_ROUNDS
    }

    /// Fails if they are.
    #[inline]
    pub fn check(&self) -> Result<(), Error> {
        if self.is_isolated() { Err(Error::isolated()) } else { Ok(()) }
    }

    /// Ends or postpones isolation.
    #[inline]
    pub fn record_contact(&self) {
        // Most writes only read the counter, so its cache line stays shared.
        if self.rounds() != 0 {
            self.rounds_since_contact.store(0, Ordering::Relaxed);
        }
    }

    /// Skips the wait, for a client that has already failed to find a leader.
    pub fn presume(&self) {
        self.rounds_since_contact.store(ISOLATED_AFTER_ROUNDS, Ordering::Relaxed);
    }

    #[inline]
    fn rounds(&self) -> u64 {
        self.rounds_since_contact.load(Ordering::Relaxed)
    }
}

impl<T: Transport> Caller<'_, T> {
    /// Runs one round of detection. `targets` are the catalogue's presumed leader, and then shards of every region,
    /// including its other replicas.
    pub async fn detect_isolation(self, targets: &[Target]) {
        let isolation = &self.0.state().isolation;
        let end = self.0.now() + ROUND;
        // In a healthy cluster, a client that writes sends no probe, and any other sends one per second.
        let count = match isolation.rounds() {
            0 | 1 => 0,
            2 => 1,
            _ => targets.len(),
        };
        let probes: Vec<_> = targets.iter().take(count).map(|target| self.probe(target, end)).collect();
        let regions: Vec<&str> = join_all(probes).await.into_iter().flatten().collect();
        if regions.iter().any(|region| *region != regions[0])
            && !self.0.mutant_enabled(ISOLATED_DESPITE_MAJORITY)
        {
            isolation.record_contact();
        }
        self.0.sleep(end - self.0.now().min(end)).await;
        if !self.0.mutant_enabled(ISOLATION_IGNORED) {
            isolation.rounds_since_contact.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records contact if a shard knows the catalogue's leader. Returns its region if it responds at all.
    async fn probe(self, target: &Target, at: T::Instant) -> Option<&str> {
        let link = self.0.link(target);
        let deadline = Deadline { at, left_us: NODE_TIMEOUT_US };
        let reply =
            self.0.exchange(&link, LaneChoice::BySize, |out| out.write(&Range::CATALOGUE), deadline).await;
        if reply.as_ref().is_err_and(|failure| matches!(failure.outcome, Outcome::ConnectionLost { .. })) {
            self.0.suspect(&link);
        }
        let frame = reply.ok()?;
        // A leader that has lost its lease names itself until it steps down.
        let leader =
            decode::<Redirect>(&frame).ok().and_then(named_leader).filter(|leader| *leader != target.place);
        let follows = leader.is_some() && !self.0.mutant_enabled(ISOLATED_DESPITE_DETOUR);
        if follows || frame.header.kind == Kind::Page as u16 {
            self.0.state().isolation.record_contact();
        }
        Some(&*target.zone)
    }
}
