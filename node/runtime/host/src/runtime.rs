//! The interface to the executor: tasks, time and random numbers of one core.
//!
//! Everything here is local to a thread; nothing is `Send`. The simulator implements it with virtual time
//! and a seed, so that a run of a whole cluster can be repeated exactly.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
    time::Duration,
};

/// How long requests may keep all background work from running.
pub const STARVATION_NS: u64 = 200_000;

/// The queue in which background work waits. The queues take turns, so a crowd in one cannot starve the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// Work that may fall behind.
    Low,
    /// The few tasks on which requests soon depend, such as flushes.
    High,
}

/// Lets every other ready task run once.
pub fn yield_now() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The executor that a shard runs on.
pub trait Runtime: Clone + 'static {
    /// Runs `task` on this core until it ends or the executor does. It is named after the caller's module.
    #[track_caller]
    fn spawn(&self, task: impl Future<Output = ()> + 'static);

    /// Like [`spawn`](Runtime::spawn), for the request path. It saves an allocation, but compiles the executor's task
    /// code again for each type of task.
    #[track_caller]
    fn spawn_unboxed(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn(task);
    }

    /// Renames the calling task, for stall reports.
    fn set_task_name(&self, name: &'static str) {
        let _ = name;
    }

    /// Whether the calling task has used up its time slice. Takes a few nanoseconds.
    fn is_slice_over(&self) -> bool {
        false
    }

    /// Polls I/O and timers, and resumes when no request can make progress. A saturated core resumes waiting work at
    /// intervals of [`STARVATION_NS`].
    fn yield_to_requests(&self, urgency: Urgency) -> impl Future<Output = ()> {
        let _ = urgency;
        yield_now()
    }

    /// Yields to requests if the time slice is over. Background work calls this at least every 25 microseconds.
    fn yield_if_due(&self) -> impl Future<Output = ()> {
        async {
            if self.is_slice_over() {
                self.yield_to_requests(Urgency::Low).await;
            }
        }
    }

    /// Monotonic time in nanoseconds, from an arbitrary origin.
    fn now_ns(&self) -> u64;

    /// Reads two clocks at the same moment. The first is [`now_ns`](Self::now_ns). The second counts ticks
    /// at a steady but unknown rate, and may go on while the first stands still. If there is no second
    /// clock, the first replaces it.
    fn clocks(&self) -> (u64, u64) {
        let now_ns = self.now_ns();
        (now_ns, now_ns)
    }

    /// Nanoseconds since the Unix epoch by the wall clock, which may jump.
    fn wall_ns(&self) -> u64;

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;

    /// Sleeps at most `period` between rounds of periodic work. The executor may coalesce these wake-ups, since waking
    /// a core costs more than most such work.
    fn until_round(&self, period: Duration) -> impl Future<Output = ()> {
        self.sleep(period)
    }

    /// Returns the future's result, or `None` on timeout.
    fn within<F: Future>(&self, max_wait: Duration, future: F) -> impl Future<Output = Option<F::Output>> {
        async move {
            let mut future = pin!(future);
            let mut sleep = pin!(self.sleep(max_wait));
            poll_fn(|context| match future.as_mut().poll(context) {
                Poll::Ready(output) => Poll::Ready(Some(output)),
                Poll::Pending => sleep.as_mut().poll(context).map(|()| None),
            })
            .await
        }
    }

    /// 64 unpredictable bits.
    fn random(&self) -> u64;

    /// Whether this mutant is enabled. Production keeps the default, so mutant code is compiled out. Tests enable one
    /// mutant at a time to verify that they catch it.
    #[inline]
    fn mutant_enabled(&self, mutant: Mutant) -> bool {
        let _ = mutant;
        false
    }
}

/// A mutant: a deliberate bug known from similar systems, declared by the crate that it affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mutant(pub &'static str);
