//! A tokio thread, separate from the cores.

use evenkeel_host::Runtime;
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

/// The thread's nice increment.
const NICENESS: i32 = 10;

/// Tasks, clocks and random numbers of a thread with tokio.
#[derive(Clone, Copy, Debug)]
pub struct TokioRuntime {
    origin_ns: u64,
}

impl TokioRuntime {
    /// The origin of this thread's [clock](Runtime::now_ns), on the clock that the cores share.
    pub fn origin_ns(&self) -> u64 {
        self.origin_ns
    }
}

/// Nanoseconds since boot, including suspend.
fn boot_ns() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

/// Runs a future to completion on a dedicated low-priority thread. `work` receives the runtime.
///
/// # Errors
/// If the thread or its runtime cannot be created.
pub fn apart<T, Run>(
    name: String,
    work: impl FnOnce(TokioRuntime) -> Run + Send + 'static,
) -> io::Result<JoinHandle<T>>
where
    T: Send + 'static,
    Run: Future<Output = T> + 'static,
{
    let reactor = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name(name).spawn(move || {
        // Best effort: on failure the thread only competes more with the cores.
        let _ = rustix::process::nice(NICENESS);
        let runtime = TokioRuntime { origin_ns: boot_ns() };
        evenkeel_tasks::block_on_local(&reactor, async move { work(runtime).await })
    })
}

impl Runtime for TokioRuntime {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        drop(evenkeel_tasks::spawn_local(task));
    }

    fn now_ns(&self) -> u64 {
        boot_ns() - self.origin_ns
    }

    fn wall_ns(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(duration)
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("the kernel's random source works on every supported kernel")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::rc::Rc;

    #[test]
    fn tasks_run_on_the_thread_until_the_work_is_done() {
        let thread = apart("tests".to_owned(), |runtime| async move {
            let count = Rc::new(Cell::new(0));
            for _ in 0..3 {
                let count = count.clone();
                runtime.spawn(async move { count.set(count.get() + 1) });
            }
            let all = async {
                while count.get() < 3 {
                    tokio::task::yield_now().await;
                }
            };
            let done = runtime.within(Duration::from_secs(60), all).await;
            (done, std::thread::current().name().map(str::to_owned))
        });
        assert_eq!(thread.unwrap().join().unwrap(), (Some(()), Some("tests".to_owned())));
    }
}
