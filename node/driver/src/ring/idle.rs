//! Yielding between tasks, and the core's idle loop.
//!
//! An idle core sleeps in this ring, with one system call, until an operation completes or a timer is due. glommio
//! never sees its queues empty, so it never sleeps in its own rings, which takes ten calls
//! (`docs/decisions/0015-one-syscall-per-sleep.md`).

use super::Ring;
use crate::{tasks, timer};
use std::{
    rc::Rc,
    time::{Duration, Instant},
};

/// Once the core has been busy this long, the next yield polls completions and timers and runs other queues.
const LOOK_AFTER: Duration = Duration::from_millis(1);

/// Maximum sleep. glommio accounts it as task run time, and cannot count more than an hour.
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

    /// The idle task. It belongs in the lowest-share queue and is not counted as ready.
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
