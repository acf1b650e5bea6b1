//! Retry backoff and memory limits for a core's partition workers.

use evenkeel_host::{Disk, Runtime};
use evenkeel_model::backoff::Backoff;
use evenkeel_partition::{Job, Partition, Retry, WriteError};
use std::cell::Cell;
use std::fmt::Display;
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_millis(5);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);

/// Maximum bytes of changes per page.
const PAGE_BYTES_MAX: usize = 256 * 1024;
/// The smallest page size that is worth a request.
const PAGE_BYTES_MIN: usize = 8 * 1024;
/// Memory target for all pages on a core.
const PAGES_BYTES: usize = 64 * 1024 * 1024;

/// Paces the retries of a job. Each delay records its cause, so that no loop can keep failing unnoticed.
pub(crate) struct JobRetry {
    backoff: Backoff,
    retry: Retry,
}

impl JobRetry {
    pub fn new<D: Disk, R: Runtime>(partition: &Partition<D, R>, job: Job) -> JobRetry {
        JobRetry { backoff: BACKOFF, retry: partition.health().retry(job, partition.row().id) }
    }

    /// Records a failed attempt, and waits for the next one.
    pub async fn wait(&mut self, runtime: &impl Runtime, error: impl Display) {
        self.retry.failed(error);
        runtime.sleep(self.backoff.delay()).await;
        self.backoff.grow();
    }

    /// The same for a backfill. On a full disk it waits for space, instead of reading the same page again and again.
    pub async fn wait_to_write<D: Disk, R: Runtime>(
        &mut self,
        partition: &Partition<D, R>,
        runtime: &R,
        error: WriteError,
    ) {
        self.wait(runtime, &error).await;
        while error.is_disk_full() && partition.rejects_puts() {
            self.wait(runtime, &error).await;
        }
    }

    /// Records a successful attempt.
    pub fn end(&mut self) {
        self.backoff = BACKOFF;
        self.retry.succeeded();
    }
}

/// Counts a core's in-flight pages of changes. Pages shrink as the count grows, so an unresponsive index blocks no
/// other.
#[derive(Default)]
pub(crate) struct PagePermits(Cell<usize>);

/// A permit for one page, released on drop.
pub(crate) struct PagePermit<'a> {
    pages: &'a PagePermits,
    /// The page's size limit.
    pub bytes_max: usize,
}

impl PagePermits {
    pub fn begin(&self) -> PagePermit<'_> {
        self.0.set(self.0.get() + 1);
        PagePermit {
            pages: self,
            bytes_max: (PAGES_BYTES / self.0.get()).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX),
        }
    }
}

impl Drop for PagePermit<'_> {
    fn drop(&mut self) {
        assert!(self.pages.0.get() > 0, "every page in flight is counted");
        self.pages.0.set(self.pages.0.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_get_smaller_when_there_are_many() {
        let pages = PagePermits::default();
        let shares: Vec<_> = (0..20_000).map(|_| pages.begin()).collect();
        let bytes_max = [0, 511, 19_999].map(|at: usize| shares[at].bytes_max);
        assert_eq!(bytes_max, [PAGE_BYTES_MAX, PAGES_BYTES / 512, PAGE_BYTES_MIN]);
        drop(shares);
        assert_eq!(pages.begin().bytes_max, PAGE_BYTES_MAX);
    }
}
