//! Clients that run random operations on a few keys and record the history.
//!
//! Keys rotate every second, so that each key's history stays short enough for an exhaustive search on any target. Runs
//! never share keys, because a history must start from an absent item.

use super::transport::Transport;
use crate::random::Random;
use evenkeel_history::final_state::FINAL_CLIENT;
use evenkeel_history::{Consistency, History, Outcome, Request};
use evenkeel_host::join;
use evenkeel_load::Span;
use evenkeel_load::history::{Chooser, Clock, Failure, Mix, Recorder};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

/// How long the same keys are used.
const KEY_LIFETIME: Duration = Duration::from_secs(1);
/// Maximum history length; a few hundred MB of memory.
const OPERATIONS_MAX: usize = 1_000_000;
/// Backoff after a failed operation.
const FAILURE_BACKOFF: Duration = Duration::from_millis(100);
const MIX: Mix = Mix { strong_reads: 5, increments: 3, conditional_puts: 3 };
/// Maximum number of invalid responses kept for the report.
const WRONG_MAX: usize = 10;

/// The workload's parameters.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Clients, each with one operation at a time.
    pub clients: u32,
    /// Keys that they share.
    pub keys: u32,
    pub lasts: Duration,
}

/// The clients' observations.
#[derive(Debug)]
pub struct Observations {
    /// Every operation, and how it ended.
    pub history: History,
    /// Invalid responses, which no failure explains.
    pub wrong: BTreeSet<String>,
    pub took: Duration,
}

/// Runs the clients until the time is up, `stop` is set or the history is full. Then reads every key to detect lost
/// writes, and deletes the items.
pub async fn run<W: Transport>(transport: W, plan: Plan, stop: Arc<AtomicBool>) -> Observations {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (prefix, recorder) = (since_1970.as_micros(), Recorder::new(Clock::start()));
    let execute = async |client: u64, key: &str, request: Request| {
        let response = async { transport.send(key, request).await.map_err(Failure::Wrong) };
        let (_, _, outcome, _) = recorder.record(client, key, request, response).await;
        outcome
    };
    let span = Span::new(plan.lasts).stopped_by(stop).at_least(1);
    let client = async |number: u64| {
        let (mut random, mut chooser) = (Random(number), Chooser::default());
        let operate = async |_| {
            let era = recorder.clock.now().as_secs() / KEY_LIFETIME.as_secs();
            let key = format!("{prefix:x}-{era}-{}", random.uniform(plan.keys.into()));
            let request = chooser.request(&recorder, MIX, &key, random.uniform(16));
            let outcome = execute(number, &key, request).await;
            chooser.observe(&key, request, outcome);
            if matches!(outcome, Outcome::Failed | Outcome::Unknown) {
                sleep(FAILURE_BACKOFF).await;
            }
            let is_full = recorder.history.borrow().operations().len() >= OPERATIONS_MAX;
            if is_full { Err(()) } else { Ok(()) }
        };
        span.repeat(sleep, operate).await
    };
    join::all((0..u64::from(plan.clients)).map(|number| client(number))).await;
    let (took, keys) = (recorder.clock.now(), recorder.history.borrow().keys());
    for key in &keys {
        let read = execute(FINAL_CLIENT, key, Request::Get { consistency: Consistency::Strong }).await;
        // An unreachable target would time out on each key. The deletion is not part of the history.
        if read == Outcome::Failed || transport.send(key, Request::Delete).await.is_err() {
            break;
        }
    }
    transport.close().await;
    let wrong = recorder.wrong.take().into_iter().take(WRONG_MAX).collect();
    Observations { history: recorder.history.take(), wrong, took }
}
