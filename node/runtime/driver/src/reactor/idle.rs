//! The scheduler's step between two passes over the ready tasks, and the core's idle loop.
//!
//! An idle core sleeps in its reactor, with one system call, until an operation completes or a timer is due. glommio
//! never sees its queue empty, so it never sleeps in its own rings, which takes ten calls
//! (`docs/decisions/0015-one-syscall-per-sleep.md`).

use super::{Backend, Reactor};
use crate::{cycles::Cycles, limits::POLL_INTERVAL_NS, tasks, timer};
use evenkeel_host::runtime::yield_now;
use std::{rc::Rc, time::Duration};

const SLEEP_MAX: Duration = Duration::from_secs(60);
/// glommio accounts sleeps as its queue's run time, and overflows after 50 days unless the queue yields.
const PASSES_PER_QUEUE_YIELD: u32 = 1024;
/// For this long after the scheduler's poll, another is not worth a system call.
const POLL_FRESH_NS: u64 = 5_000;

impl Reactor {
    /// The scheduler as a glommio task, which is always queued but not counted as ready. It shares the queue of all
    /// other tasks, because glommio reads the clock twice per change of queue.
    pub async fn run_scheduler(self: Rc<Self>) {
        loop {
            for _ in 0..PASSES_PER_QUEUE_YIELD {
                if tasks::is_empty() {
                    return;
                }
                self.schedule();
                yield_now().await;
            }
            glommio::executor().yield_task_queue_now().await;
        }
    }

    /// Polls I/O and timers if due, resumes background work if it may run, and blocks until a task is ready.
    pub fn schedule(&self) {
        let is_idle = tasks::are_idle();
        let turn_ns = self.polled.get().elapsed_ns();
        if is_idle || turn_ns >= POLL_INTERVAL_NS {
            if let Some(observer) = self.turn_observer.get() {
                observer(Duration::from_nanos(turn_ns));
            }
            // Sleeping polls too.
            if !is_idle || tasks::has_deferred() {
                self.wake_ready();
            }
        }
        loop {
            tasks::resume_deferred();
            tasks::end_gap();
            if !tasks::are_idle() {
                return;
            }
            self.sleep();
            self.wake_ready();
        }
    }

    /// Polls instead of sleeping, for `duration` from now.
    #[inline]
    pub fn busy_poll(&self, duration: Duration) {
        self.busy_poll.set((!duration.is_zero()).then(|| (Cycles::now(), duration.as_nanos() as u64)));
    }

    fn sleep(&self) {
        if self.busy_poll.get().is_some_and(|(since, duration_ns)| since.elapsed_ns() < duration_ns) {
            return std::hint::spin_loop();
        }
        let timeout = || {
            [timer::until_next(), self.until_resubmission()]
                .into_iter()
                .flatten()
                .fold(SLEEP_MAX, Duration::min)
        };
        match &*self.backend.borrow() {
            Backend::Uring(_) if self.reads.keep_awake() => return,
            Backend::Uring(uring) => uring.sleep(timeout()),
            // Busy polling would take the CPU from the thread that reads.
            Backend::Portable(epoll, _) => epoll.sleep(timeout()),
        }
        // The cycle counter may have stopped meanwhile.
        timer::now();
    }

    /// Polls I/O and timers from a task, unless the scheduler has just done so. Returns whether any I/O completed.
    pub fn poll_unless_fresh(&self) -> bool {
        if self.polled.get().elapsed_ns() < POLL_FRESH_NS {
            return false;
        }
        timer::fire();
        self.turn()
    }

    /// Reports the time spent in tasks between two polls to `observer`. Only the first observer is kept.
    pub fn observe_turns(&self, observer: Box<dyn Fn(Duration)>) {
        self.turn_observer.get_or_init(|| observer);
    }

    /// Wakes the tasks whose operations have completed or whose timers are due.
    fn wake_ready(&self) {
        self.turn();
        timer::fire();
        self.polled.set(Cycles::now());
    }
}
