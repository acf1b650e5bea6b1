//! Carries out plans.

use crate::interval::Interval;
use crate::operation::{Dataset, Fault, FaultKind, Session, Share, Target};
use crate::plan::{Plan, Workload};
use crate::thread::{self, Part};
use crate::workload::Operations;
use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{Builder, scope};
use std::time::{Duration, Instant};
use tokio::runtime::{self, LocalOptions, LocalRuntime};
use tokio::sync::oneshot;
use tokio::time::timeout;

#[cfg(test)]
mod tests;

/// How long a system may take until a thread is connected to it, and until it has room for the items.
const CONNECTED_WITHIN: Duration = Duration::from_secs(10);
const PREPARED_WITHIN: Duration = Duration::from_secs(60);

/// Why a load did not take place.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The system cannot be reached, or has no room for the items.
    #[error("the target cannot be measured: {0}")]
    Connect(Fault),
    /// The system has no thread or timer for it.
    #[error("load thread: {0}")]
    Thread(io::Error),
    /// The plan makes no sense, or the program that gave it does not listen.
    #[error("{0}")]
    Protocol(String),
}

/// Carries out a plan on `plan.threads` threads. `watch` is called on the calling thread with what all of them have
/// ended since the last time: at each whole second, and at the end of each stretch. With [`Workload::Fill`] the target
/// is prepared first.
///
/// When `stop` becomes true nothing more begins, and what is in flight has a second to end. A target that goes away
/// while it is measured is no error of the load: its operations fail, at the pace of the plan.
///
/// # Errors
/// See [`LoadError`]. Nothing was measured then.
pub fn run<T: Target>(
    target: &T,
    plan: &Plan,
    stop: &AtomicBool,
    watch: impl FnMut(Interval),
) -> Result<(), LoadError> {
    plan.check().map_err(LoadError::Protocol)?;
    if plan.workload == Workload::Fill {
        prepare(target, &plan.dataset)?;
    }
    scope(|scope| {
        let (connected, are_connected) = mpsc::channel();
        let (mut asking, mut starts, mut told) = (Vec::new(), Vec::new(), Vec::new());
        for (thread, operations) in (0..).zip(Operations::of_threads(plan)) {
            let share =
                Share { thread, threads: plan.threads, in_flight_max: plan.in_flight_max / plan.threads };
            let (tell, hear) = mpsc::channel();
            let (start, started) = oneshot::channel();
            let part = Part { plan, share, operations, stop, tell };
            let (target, connected) = (target.clone(), connected.clone());
            let body = move || ask(&target, part, connected, started);
            let spawned = Builder::new().name(format!("load-{thread}")).spawn_scoped(scope, body);
            asking.push(spawned.map_err(LoadError::Thread)?);
            starts.push(start);
            told.push(hear);
        }
        drop(connected);
        // All begin at the same moment, or none does: a thread without a beginning ends.
        if are_connected.iter().count() == starts.len() {
            let began = Instant::now();
            for start in starts {
                let _ = start.send(began);
            }
        } else {
            drop(starts);
        }
        gather(&told, watch);
        asking.into_iter().try_for_each(|thread| match thread.join() {
            Ok(ended) => ended,
            Err(panic) => resume_unwind(panic),
        })
    })
}

/// Adds up what all threads hand over, until all have ended.
fn gather(told: &[Receiver<Interval>], mut watch: impl FnMut(Interval)) {
    loop {
        let mut parts = told.iter().filter_map(|told| told.recv().ok());
        let Some(mut whole) = parts.next() else { return };
        parts.for_each(|part| whole.add(&part));
        watch(whole);
    }
}

/// What one thread does from its beginning to its end. It says when it is connected, and waits to be started.
fn ask<T: Target>(
    target: &T,
    part: Part<'_>,
    connected: Sender<()>,
    started: oneshot::Receiver<Instant>,
) -> Result<(), LoadError> {
    let runtime = runtime()?;
    runtime.block_on(async move {
        let session = target.connect(&part.plan.dataset, part.share);
        let session = within(CONNECTED_WITHIN, session).await.map_err(LoadError::Connect)?;
        let _ = connected.send(());
        drop(connected);
        match started.await {
            Ok(began) => thread::carry_out(part, session, began).await.map_err(LoadError::Thread),
            Err(_) => {
                let _ = timeout(CONNECTED_WITHIN, Session::close(&session)).await;
                Ok(())
            }
        }
    })
}

fn prepare<T: Target>(target: &T, dataset: &Dataset) -> Result<(), LoadError> {
    let prepared = within(PREPARED_WITHIN, target.prepare(dataset));
    let runtime = runtime()?;
    runtime.block_on(prepared).map_err(LoadError::Connect)
}

/// One queue for the tasks of operations and those of the target's client. With a `LocalSet` there would be two, and one more
/// call of the system for each answer that passes between them.
fn runtime() -> Result<LocalRuntime, LoadError> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    runtime.map_err(LoadError::Thread)
}

async fn within<V>(patience: Duration, answer: impl Future<Output = Result<V, Fault>>) -> Result<V, Fault> {
    timeout(patience, answer).await.unwrap_or_else(|_| {
        let message = format!("no answer within {patience:?}");
        Err(Fault { kind: FaultKind::Unanswered, code: "timeout".to_owned(), message })
    })
}
