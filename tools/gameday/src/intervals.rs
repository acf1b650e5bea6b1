//! Request outcomes in ten-second buckets, as observed by the game day's clients, its canary and the routers.

use crate::workload::{ClientKind, ObservedOperation};
use evenkeel_model::cold::SortedMap;
use std::fmt;
use std::time::Duration;

/// Bucket width.
pub const BUCKET: Duration = Duration::from_secs(10);

/// A source of observations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Observer {
    /// Native clients of the game day: whole operations.
    Native,
    /// Its clients over HTTP: whole operations, three attempts each.
    Http,
    /// Its canary: the same.
    Canary,
    /// All routers: single attempts, those of real applications included.
    Routers,
}

impl Observer {
    pub const ALL: [Observer; 4] = [Observer::Native, Observer::Http, Observer::Canary, Observer::Routers];
}

impl fmt::Display for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Observer::Native => "native clients",
            Observer::Http => "clients over HTTP",
            Observer::Canary => "the canary",
            Observer::Routers => "the routers",
        })
    }
}

/// Counts of request outcomes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Successful requests.
    pub done: u64,
    pub failed: u64,
    /// Maximum latency, if known.
    pub slowest: Duration,
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.done += other.done;
        self.failed += other.failed;
        self.slowest = self.slowest.max(other.slowest);
    }

    /// The success rate in percent; `None` without requests.
    pub fn success_rate(self) -> Option<f64> {
        let all = self.done + self.failed;
        (all > 0).then(|| 100.0 * self.done as f64 / all as f64)
    }
}

/// Outcomes per observer and bucket. Missing buckets were not measured.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Intervals(SortedMap<(Observer, u32), Counts>);

impl Intervals {
    /// Records an observer's outcomes at this time.
    pub fn add(&mut self, observer: Observer, at: Duration, share: Counts) {
        self.0.entry((observer, bucket(at))).or_default().add(share);
    }

    /// Records the clients' operations, by completion time.
    pub fn add_clients(&mut self, observed: &[ObservedOperation]) {
        for one in observed {
            let observer = match one.asker {
                ClientKind::Client => Observer::Native,
                ClientKind::Router => Observer::Http,
            };
            let failed = u64::from(one.error.is_some());
            self.add(observer, one.ended, Counts { done: 1 - failed, failed, slowest: one.took() });
        }
    }

    /// An observer's outcomes in the bucket that contains `at`.
    pub fn at(&self, observer: Observer, at: Duration) -> Option<Counts> {
        self.0.get(&(observer, bucket(at))).copied()
    }

    /// An observer's measured buckets, with start times.
    pub fn of(&self, observer: Observer) -> impl Iterator<Item = (Duration, Counts)> {
        let own = self.0.range((observer, 0)..=(observer, u32::MAX));
        own.map(|((_, number), share)| (BUCKET * *number, *share))
    }

    /// Start times of all buckets up to the last measured one.
    pub fn starts(&self) -> impl Iterator<Item = Duration> + use<> {
        let count = self.0.keys().map(|(_, number)| number + 1).max().unwrap_or(0);
        (0..count).map(|number| BUCKET * number)
    }
}

/// The index of the bucket that contains `at`.
fn bucket(at: Duration) -> u32 {
    u32::try_from(at.as_secs() / BUCKET.as_secs()).expect("days are short")
}
