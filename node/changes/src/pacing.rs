//! How fast a core does what follows its partitions: not faster than allowed, not again at once what has failed, and
//! never with more memory than a limit.

use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Job, Partition, Retry};
use std::cell::Cell;
use std::fmt::Display;
use std::time::Duration;

/// The first pause before something that has failed is tried again.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The longest one.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Most bytes of changes in a page.
const PAGE_BYTES_MAX: usize = 256 * 1024;
/// Least bytes of changes for which it is worth to ask others.
const PAGE_BYTES_MIN: usize = 8 * 1024;
/// What all pages on a core should take together.
const PAGES_BYTES: usize = 64 * 1024 * 1024;

/// Pauses between attempts, each twice as long as the one before. Each pause records its cause, so that no loop can
/// keep failing unnoticed.
pub(crate) struct Pause {
    next: Duration,
    retry: Retry,
}

impl Pause {
    /// For a job of a partition.
    pub fn new<D: Disk, R: Runtime>(partition: &Partition<D, R>, job: Job) -> Pause {
        Pause { next: PAUSE_MIN, retry: partition.health().retry(job, partition.row().id) }
    }

    /// Records a failed attempt, and waits for the next one.
    pub async fn wait(&mut self, runtime: &impl Runtime, error: impl Display) {
        self.retry.failed(error);
        runtime.sleep(self.next).await;
        self.next = (2 * self.next).min(PAUSE_MAX);
    }

    /// An attempt has succeeded.
    pub fn end(&mut self) {
        self.next = PAUSE_MIN;
        self.retry.succeeded();
    }
}

/// Work that a core does at some rate only. Everybody waits for those before.
#[derive(Default)]
pub(crate) struct Rate {
    /// When the next one may go on.
    free_ns: Cell<u64>,
}

impl Rate {
    /// So much was done; waits until more may be.
    pub async fn pay(&self, runtime: &impl Runtime, done: u64, per_second: u64) {
        let now_ns = runtime.now_ns();
        let takes_ns = u128::from(done) * 1_000_000_000 / u128::from(per_second.max(1));
        let takes_ns = u64::try_from(takes_ns).unwrap_or(u64::MAX);
        let free_ns = self.free_ns.get().max(now_ns).saturating_add(takes_ns);
        self.free_ns.set(free_ns);
        runtime.sleep(Duration::from_nanos(free_ns - now_ns)).await;
    }
}

/// Pages of changes that are under way on a core. The more there are, the smaller each is: nobody waits for an index
/// that does not answer, but for its own.
#[derive(Default)]
pub(crate) struct Pages(Cell<usize>);

/// One of them, until this is dropped.
pub(crate) struct PageShare<'a> {
    pages: &'a Pages,
    /// How many bytes it may have.
    pub bytes_max: usize,
}

impl Pages {
    /// One more.
    pub fn begin(&self) -> PageShare<'_> {
        self.0.set(self.0.get() + 1);
        PageShare {
            pages: self,
            bytes_max: (PAGES_BYTES / self.0.get()).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX),
        }
    }
}

impl Drop for PageShare<'_> {
    fn drop(&mut self) {
        assert!(self.pages.0.get() > 0, "every page in flight is counted");
        self.pages.0.set(self.pages.0.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn everybody_waits_for_those_before_and_nobody_for_what_was_long_ago() {
        let (runtime, disk, rate) = (TestRuntime::new(1), MemoryDisk::automatic(), Rate::default());
        let pay = |done: u64| {
            let before_ns = runtime.now_ns();
            runtime.block_on(&disk, rate.pay(&runtime, done, 1000));
            (runtime.now_ns() - before_ns) / 1_000_000
        };
        assert_eq!((pay(500), pay(1000), pay(0)), (500, 1000, 0));
        runtime.pass(&disk, Duration::from_secs(10));
        assert_eq!(pay(250), 250);
    }

    #[test]
    fn pages_get_smaller_when_there_are_many() {
        let pages = Pages::default();
        let shares: Vec<_> = (0..20_000).map(|_| pages.begin()).collect();
        let bytes_max = [0, 511, 19_999].map(|at: usize| shares[at].bytes_max);
        assert_eq!(bytes_max, [PAGE_BYTES_MAX, PAGES_BYTES / 512, PAGE_BYTES_MIN]);
        drop(shares);
        assert_eq!(pages.begin().bytes_max, PAGE_BYTES_MAX);
    }
}
