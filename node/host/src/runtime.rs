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

/// The executor that a shard runs on.
pub trait Runtime: Clone + 'static {
    /// Runs `task` on this core until it ends or the executor does.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);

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

    /// Resolves when `duration` has passed.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;

    /// Sleeps at most `period` between rounds of periodic work. The executor may coalesce these wake-ups, since waking
    /// a core costs more than most such work.
    fn until_round(&self, period: Duration) -> impl Future<Output = ()> {
        self.sleep(period)
    }

    /// Returns the future's result, or `None` on timeout.
    fn within<F: Future>(&self, max_wait: Duration, future: F) -> impl Future<Output = Option<F::Output>> {
        async move {
            let (mut future, mut sleep) = (pin!(future), pin!(self.sleep(max_wait)));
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
