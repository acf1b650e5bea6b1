//! How a core waits: its tasks for each other, and the core for the kernel when no task is ready.
//!
//! The core sleeps in this ring, by one system call, until an operation completes or a timer is due. glommio never finds
//! its queues empty, and so never sleeps in rings of its own: that takes ten calls
//! (`docs/decisions/0015-one-call-a-sleep.md`).

use super::Ring;
use crate::{tasks, timer};
use std::{
    rc::Rc,
    time::{Duration, Instant},
};

/// If tasks keep coming for longer than this, whoever yields looks at completions and timers, and lets other queues run.
const LOOK_AFTER: Duration = Duration::from_millis(1);

/// The longest sleep. glommio takes it for the running time of a task, and cannot count more than an hour of that.
const SLEEP_MAX: Duration = Duration::from_secs(60);

impl Ring {
    /// Lets every other ready task of the same queue run, and from time to time timers and the other queues.
    pub async fn yield_now(&self) {
        if self.look_if_due() {
            glommio::executor().yield_task_queue_now().await;
        } else {
            glommio::executor().yield_now().await;
        }
    }

    /// Lets all other queues run, and from time to time timers.
    pub async fn yield_queue_now(&self) {
        self.look_if_due();
        glommio::executor().yield_task_queue_now().await;
    }

    /// The task that is left when all others wait. It belongs into a queue of the least share, and is not counted.
    pub async fn idle(self: Rc<Self>) {
        while !tasks::have_ended() {
            while tasks::are_waiting() {
                let now = Instant::now();
                if !self.reads.keep_awake(now) {
                    self.sleep(timer::next().map_or(SLEEP_MAX, |due| SLEEP_MAX.min(due - now)));
                }
                self.look(Instant::now());
            }
            glommio::executor().yield_task_queue_now().await;
        }
    }

    fn look_if_due(&self) -> bool {
        let now = Instant::now();
        let is_due = now - self.looked.get() > LOOK_AFTER;
        if is_due {
            self.look(now);
        }
        is_due
    }

    /// Wakes the tasks whose operations have completed or whose timers are due.
    fn look(&self, now: Instant) {
        self.looked.set(now);
        self.turn();
        timer::fire(now);
    }
}
