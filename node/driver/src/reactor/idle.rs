//! Yielding between tasks, and the core's idle loop.
//!
//! An idle core sleeps in its reactor, with one system call, until an operation completes or a timer is due. glommio
//! never sees its queues empty, so it never sleeps in its own rings, which takes ten calls
//! (`docs/decisions/0015-one-syscall-per-sleep.md`). Outside a glommio executor, glommio's yields just requeue the task.

use super::{Backend, Reactor};
use crate::{tasks, timer};
use std::{
    rc::Rc,
    time::{Duration, Instant},
};

/// Once the core has been busy this long, the next yield polls completions and timers and runs other queues.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Maximum sleep. glommio accounts it as task run time, and cannot count more than an hour.
const SLEEP_MAX: Duration = Duration::from_secs(60);

impl Reactor {
    /// Lets every other ready task of the same queue run, and from time to time timers and the other queues.
    pub async fn yield_now(&self) {
        if self.poll_if_due() {
            glommio::executor().yield_task_queue_now().await;
        } else {
            glommio::executor().yield_now().await;
        }
    }

    /// Lets all other queues run, and from time to time timers.
    pub async fn yield_queue_now(&self) {
        self.poll_if_due();
        glommio::executor().yield_task_queue_now().await;
    }

    /// glommio's idle task. It belongs in the lowest-share queue and is not counted as ready.
    pub async fn idle(self: Rc<Self>) {
        while !tasks::have_ended() {
            self.wait_for_work();
            glommio::executor().yield_task_queue_now().await;
        }
    }

    /// Blocks until a task is ready.
    pub fn wait_for_work(&self) {
        let mut has_run_tasks = true;
        while tasks::are_waiting() {
            let now = Instant::now();
            if std::mem::take(&mut has_run_tasks) {
                self.end_turn(now);
            }
            let timeout = || timer::next().map_or(SLEEP_MAX, |due| SLEEP_MAX.min(due - now));
            match &*self.backend.borrow() {
                Backend::Uring(_) if self.reads.keep_awake(now) => {}
                Backend::Uring(uring) => uring.sleep(timeout()),
                // Busy polling would take the CPU from the thread that reads.
                Backend::Portable(epoll, _) => epoll.sleep(timeout()),
            }
            self.wake_ready(Instant::now());
        }
    }

    /// Polls completions and timers if the core has been busy for a while; returns whether it did.
    pub fn poll_if_due(&self) -> bool {
        let now = Instant::now();
        let is_due = now - self.polled.get() > POLL_INTERVAL;
        if is_due {
            self.end_turn(now);
            self.wake_ready(now);
        }
        is_due
    }

    /// Reports the time spent in tasks between two polls to `observer`. Only the first observer is kept.
    pub fn observe_turns(&self, observer: Box<dyn Fn(Duration)>) {
        self.turn_observer.get_or_init(|| observer);
    }

    fn end_turn(&self, now: Instant) {
        if let Some(observer) = self.turn_observer.get() {
            observer(now - self.polled.get());
        }
    }

    /// Wakes the tasks whose operations have completed or whose timers are due.
    fn wake_ready(&self, now: Instant) {
        self.polled.set(now);
        self.turn();
        timer::fire(now);
    }
}
