//! Background tasks of the control plane, retried until they succeed.
//!
//! Requests for identical work, such as creating replicas whose nodes were down, are coalesced into one task. Otherwise
//! deleting a hundred tables while a node is down would start a hundred catalogue scans.

use crate::catalogue::Tenure;
use crate::control::Control;
use crate::error::StepError;
use crate::limits::{RETRY_PAUSE, RETRY_PAUSE_MAX, RETRY_PAUSE_PER_GROUP};
use crate::state::background_task::BackgroundTask;
use evenkeel_host::Runtime;
use std::future::poll_fn;
use std::pin::Pin;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

type Attempt<'a> = Pin<Box<dyn Future<Output = Result<(), StepError>> + 'a>>;

/// Resolves when a background task completes, or with an error if another leader must finish it.
pub(crate) type Completion = oneshot::Receiver<()>;

impl Control {
    /// Retries work until it succeeds, this member loses leadership, or the shard stops. The returned future signals
    /// success.
    pub(crate) fn in_background<Work, Run>(
        self: &Rc<Self>,
        tenure: Tenure,
        what: String,
        work: Work,
    ) -> Completion
    where
        Work: Fn(Rc<Control>) -> Run + 'static,
        Run: Future<Output = Result<(), StepError>>,
    {
        let control = Rc::clone(self);
        let (sender, finished) = oneshot::channel();
        self.runtime.spawn(async move {
            if control.until_done(tenure, &what, work).await {
                // There is usually no receiver.
                let _ = sender.send(());
            }
        });
        finished
    }

    /// The same for coalesced work, which runs once more after the last request.
    pub(crate) fn background_task<Work, Run>(
        self: &Rc<Self>,
        tenure: Tenure,
        background_task: fn(&Rc<Control>) -> &BackgroundTask,
        what: &'static str,
        work: Work,
    ) where
        Work: Fn(Rc<Control>) -> Run + 'static,
        Run: Future<Output = Result<(), StepError>>,
    {
        if !background_task(self).request(tenure) {
            return;
        }
        let control = Rc::clone(self);
        self.runtime.spawn(async move {
            loop {
                let requests = background_task(&control).requests.get();
                let is_done = control.until_done(tenure, what, &work).await;
                if !is_done || background_task(&control).requests.get() == requests {
                    return background_task(&control).end(tenure);
                }
            }
        });
    }

    /// Runs work that visits many partitions and may be retried for hours while a node is down. A failure is returned
    /// after a delay that grows with the partition count.
    pub(crate) async fn with_backoff(
        &self,
        work: impl Future<Output = Result<(), StepError>>,
    ) -> Result<(), StepError> {
        let done = work.await;
        if let Some(pause) = pause_after(self.catalogue.partition_count()).filter(|_| done.is_err()) {
            self.catalogue.sleep_while_leading(pause).await;
        }
        done
    }

    /// Retries the work until it succeeds. Returns whether it did.
    pub(crate) async fn until_done<Work, Run>(self: &Rc<Self>, tenure: Tenure, what: &str, work: Work) -> bool
    where
        Work: Fn(Rc<Control>) -> Run,
        Run: Future<Output = Result<(), StepError>>,
    {
        self.until_erased_done(tenure, what, &|control| Box::pin(work(control))).await
    }

    async fn until_erased_done<'a>(
        self: &Rc<Self>,
        tenure: Tenure,
        what: &str,
        work: &dyn Fn(Rc<Control>) -> Attempt<'a>,
    ) -> bool {
        let _end = self.begin_work();
        let retry = self.retry();
        let mut is_logged = false;
        while let Err(error) = work(Rc::clone(self)).await {
            if self.is_closing() || self.catalogue.check(tenure).is_err() {
                return false;
            }
            retry.failed(format_args!("{what}: {error}"));
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(what, "waiting: {error}");
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
        true
    }
}

/// Runs a future and also returns the time spent polling it.
pub(super) async fn timed<R: Runtime, F: Future>(runtime: &R, work: F) -> (F::Output, Duration) {
    let mut work = pin!(work);
    let mut worked_ns = 0;
    let output = poll_fn(|context| {
        let from_ns = runtime.now_ns();
        let polled = work.as_mut().poll(context);
        worked_ns += runtime.now_ns().saturating_sub(from_ns);
        polled
    })
    .await;
    (output, Duration::from_nanos(worked_ns))
}

/// The extra delay, if any, in a catalogue with this many partitions.
fn pause_after(partitions: usize) -> Option<Duration> {
    let pause = RETRY_PAUSE_PER_GROUP.saturating_mul(u32::try_from(partitions).unwrap_or(u32::MAX));
    pause.min(RETRY_PAUSE_MAX).checked_sub(RETRY_PAUSE).filter(|longer| !longer.is_zero())
}

#[cfg(test)]
mod tests {
    use super::{Duration, Runtime, pause_after, timed};
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn time_spent_yielding_does_not_count_as_work() {
        let runtime = TestRuntime::new(1);
        let second = Duration::from_secs(1);
        let work = timed(&runtime, runtime.sleep(second));
        let ((), worked) = runtime.block_on(&MemoryDisk::automatic(), work);
        assert_eq!((worked, runtime.now_ns()), (Duration::ZERO, second.as_nanos() as u64));
    }

    #[test]
    fn searches_through_a_large_catalogue_are_repeated_less_often() {
        assert_eq!([0, 1000].map(pause_after), [None, None]);
        assert_eq!(pause_after(1_000_000), pause_after(100_000));
        assert_eq!(pause_after(11_000), Some(Duration::from_secs(1)));
    }
}
