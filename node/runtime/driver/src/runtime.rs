//! The executor of a core, with the interface that the storage engine uses.

use crate::{
    executor, system,
    tasks::{self, Priority, TrackedFuture},
    timer,
};
use evenkeel_host::{Runtime, Urgency};
use glommio::TaskQueueHandle;
use std::{
    future::Future,
    panic::Location,
    pin::Pin,
    time::{Duration, SystemTime},
};

/// The run queue of either executor. The choice is made at run time, so the engine is compiled once.
#[derive(Clone, Copy, Debug)]
pub enum TaskQueue {
    Glommio(TaskQueueHandle),
    Portable,
}

/// The core's tasks and timers, and the system's clocks and random source.
#[derive(Clone, Copy, Debug)]
pub struct CoreRuntime {
    queue: TaskQueue,
    priority: Priority,
    /// Clock value at core startup, shared so that all of the core's runtimes report the same time.
    origin_ns: u64,
}

impl CoreRuntime {
    pub(crate) fn new(queue: TaskQueue, priority: Priority, origin_ns: u64) -> Self {
        CoreRuntime { queue, priority, origin_ns }
    }
}

impl Runtime for CoreRuntime {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn_unboxed(Box::pin(task) as Pin<Box<dyn Future<Output = ()>>>);
    }

    fn spawn_unboxed(&self, task: impl Future<Output = ()> + 'static) {
        let task = TrackedFuture::new(Location::caller().file(), self.priority, task);
        match self.queue {
            TaskQueue::Glommio(queue) => {
                let task = glommio::spawn_local_into(task, queue);
                drop(task.expect("the core's task queue exists as long as its executor").detach());
            }
            TaskQueue::Portable => executor::spawn(Box::pin(task)),
        }
    }

    fn set_task_name(&self, name: &'static str) {
        tasks::set_name(name);
    }

    fn is_slice_over(&self) -> bool {
        tasks::is_slice_over()
    }

    fn yield_to_requests(&self, urgency: Urgency) -> impl Future<Output = ()> {
        tasks::defer(urgency)
    }

    fn now_ns(&self) -> u64 {
        system::boot_ns() - self.origin_ns
    }

    fn clocks(&self) -> (u64, u64) {
        let (boot_ns, ticks) = system::boot_ns_with(system::ticks);
        (boot_ns - self.origin_ns, ticks)
    }

    fn wall_ns(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        timer::sleep(duration)
    }

    fn until_round(&self, period: Duration) -> impl Future<Output = ()> {
        timer::sleep(rest_of_round(self.now_ns(), period))
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("the kernel's random source works on every supported kernel")
    }
}

/// Time until the core's clock reaches the next multiple of `period`. Each core has its own clock, which staggers
/// periodic work across the cluster.
fn rest_of_round(now_ns: u64, period: Duration) -> Duration {
    let period_ns = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX).max(1);
    Duration::from_nanos(period_ns - now_ns % period_ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_end_together_whenever_they_began() {
        let end_ms = |now_ms: u64, period_ms| {
            let rest = rest_of_round(now_ms * 1_000_000, Duration::from_millis(period_ms));
            u128::from(now_ms) + rest.as_millis()
        };
        assert_eq!([end_ms(7_003, 1000), end_ms(7_512, 500), end_ms(7_900, 100)], [8_000; 3]);
        assert_eq!(end_ms(8_000, 1000), 9_000, "no round is done twice");
    }
}
