//! Plan execution.

use crate::interval::Interval;
use crate::operation::{Dataset, Fault, FaultKind, Session, Target, ThreadIndex};
use crate::plan::{Plan, Workload};
use crate::probe::Probe;
use crate::thread::{self, ThreadContext};
use crate::workload::Operations;
use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{Builder, scope, sleep};
use std::time::{Duration, Instant, SystemTime};
use tokio::runtime::{self, LocalOptions, LocalRuntime};
use tokio::sync::oneshot;
use tokio::time::timeout;

#[cfg(test)]
mod tests;

/// Timeouts for connecting and for preparing the target.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);
/// A load that misses its start time by more would not run beside the other machines' loads.
const START_LATE_MAX: Duration = Duration::from_secs(1);
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Connecting to the target or preparing it failed.
    #[error("the target cannot be measured: {0}")]
    Connect(Fault),
    /// An OS thread or timer could not be created.
    #[error("load thread: {0}")]
    Thread(io::Error),
    /// The load was ready only this long after its start time.
    #[error("the start time passed {0:.1?} before the load was ready; choose a later one")]
    Late(Duration),
    /// The plan is invalid, or its sender has stopped reading.
    #[error("{0}")]
    Protocol(String),
}

/// Executes a plan on `plan.threads` threads. Calls `watch` on the calling thread with their merged results, every
/// second and at the end of each stage. [`Workload::Fill`] prepares the target first.
///
/// Once `stop` is set, no operation starts, and those in flight get one second to complete. Losing the target mid-run
/// is not an error: its operations fail at the planned rate.
///
/// # Errors
/// See [`LoadError`]. Nothing was measured in that case.
pub fn run<T: Target>(
    target: &T,
    plan: &Plan,
    stop: &AtomicBool,
    mut watch: impl FnMut(Interval),
) -> Result<(), LoadError> {
    plan.check().map_err(LoadError::Protocol)?;
    if plan.workload == Workload::Fill {
        prepare(target, &plan.dataset)?;
    }
    let body = || -> ThreadBody<'_> {
        let target = target.clone();
        Box::new(move |part, connected, started| run_thread(&target, part, connected, started))
    };
    run_threads(&body, plan, stop, &mut watch)
}

/// [`run_thread`] for one target.
type ThreadBody<'a> = Box<
    dyn FnOnce(ThreadContext<'_>, Sender<()>, oneshot::Receiver<Instant>) -> Result<(), LoadError>
        + Send
        + 'a,
>;

fn run_threads<'a>(
    new_body: &dyn Fn() -> ThreadBody<'a>,
    plan: &Plan,
    stop: &AtomicBool,
    watch: &mut dyn FnMut(Interval),
) -> Result<(), LoadError> {
    let probe = &Probe::default();
    scope(|scope| {
        let (connected, are_connected) = mpsc::channel();
        let (mut handles, mut starts, mut receivers) = (Vec::new(), Vec::new(), Vec::new());
        for (thread, operations) in (0..).zip(Operations::of_threads(plan)) {
            let share = ThreadIndex {
                thread,
                threads: plan.threads,
                in_flight_max: plan.in_flight_max / plan.threads,
            };
            let (intervals, receiver) = mpsc::channel();
            let (start, started) = oneshot::channel();
            let part = ThreadContext { plan, share, operations, stop, intervals };
            let connected = connected.clone();
            let body = new_body();
            let body = move || body(part, connected, started);
            let spawned = Builder::new().name(format!("load-{thread}")).spawn_scoped(scope, body);
            handles.push(spawned.map_err(LoadError::Thread)?);
            starts.push(start);
            receivers.push(receiver);
        }
        drop(connected);
        let (_keeps_probing, until_closed) = mpsc::channel();
        // All threads start together or not at all: a thread that gets no start time exits.
        if are_connected.iter().count() == starts.len() && wait_for_start(plan, stop)? {
            let prober = Builder::new().name("load-probe".to_owned());
            prober.spawn_scoped(scope, move || probe.run(&until_closed)).map_err(LoadError::Thread)?;
            let began = Instant::now();
            for start in starts {
                let _ = start.send(began);
            }
        } else {
            drop(starts);
        }
        merge_intervals(&receivers, |interval| {
            watch(Interval { machine_stalls: probe.take(Instant::now()), ..interval });
        });
        handles.into_iter().try_for_each(|thread| match thread.join() {
            Ok(ended) => ended,
            Err(panic) => resume_unwind(panic),
        })
    })
}

/// Waits for the plan's start time, if it has one. Returns false if the load is stopped first.
fn wait_for_start(plan: &Plan, stop: &AtomicBool) -> Result<bool, LoadError> {
    let Some(start_at) = plan.start_at else { return Ok(true) };
    loop {
        match start_at.duration_since(SystemTime::now()) {
            Ok(_) if stop.load(Ordering::Relaxed) => return Ok(false),
            Ok(left) => sleep(left.min(STOP_POLL_INTERVAL)),
            Err(passed) if passed.duration() > START_LATE_MAX => {
                return Err(LoadError::Late(passed.duration()));
            }
            Err(_) => return Ok(true),
        }
    }
}

/// Merges the threads' intervals until all threads have exited.
fn merge_intervals(receivers: &[Receiver<Interval>], mut watch: impl FnMut(Interval)) {
    loop {
        let mut parts = receivers.iter().filter_map(|receivers| receivers.recv().ok());
        let Some(mut total) = parts.next() else { return };
        parts.for_each(|part| total.add(&part));
        watch(total);
    }
}

/// The body of a load thread. Reports when it is connected, then waits for the start time.
fn run_thread<T: Target>(
    target: &T,
    part: ThreadContext<'_>,
    connected: Sender<()>,
    started: oneshot::Receiver<Instant>,
) -> Result<(), LoadError> {
    let runtime = runtime()?;
    runtime.block_on(async move {
        let session = target.connect(&part.plan.dataset, part.share);
        let session = within(CONNECT_TIMEOUT, session).await.map_err(LoadError::Connect)?;
        let _ = connected.send(());
        drop(connected);
        match started.await {
            Ok(began) => thread::execute(part, session, began, None).await.map_err(LoadError::Thread),
            Err(_) => {
                let _ = timeout(CONNECT_TIMEOUT, Session::close(&session)).await;
                Ok(())
            }
        }
    })
}

fn prepare<T: Target>(target: &T, dataset: &Dataset) -> Result<(), LoadError> {
    let prepared = within(PREPARE_TIMEOUT, target.prepare(dataset));
    let runtime = runtime()?;
    runtime.block_on(prepared).map_err(LoadError::Connect)
}

/// Operations and the target's client share one task queue. A `LocalSet` would add a second queue, and one system call
/// per response that crosses between them.
fn runtime() -> Result<LocalRuntime, LoadError> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    runtime.map_err(LoadError::Thread)
}

async fn within<V>(max_wait: Duration, answer: impl Future<Output = Result<V, Fault>>) -> Result<V, Fault> {
    timeout(max_wait, answer).await.unwrap_or_else(|_| {
        let message = format!("no answer within {max_wait:?}");
        Err(Fault { kind: FaultKind::Unanswered, code: "timeout".to_owned(), message })
    })
}
