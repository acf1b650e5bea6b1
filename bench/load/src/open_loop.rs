//! Open-loop load on a pool of [closed-loop workers](crate::closed_loop::Slot).
//!
//! An operation waits for a free worker, and its latency counts from its scheduled start.

use crate::closed_loop::Slot;
use crate::experiment::Experiment;
use crate::{Fault, FaultKind, Kind, Operation, Session};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// A system is overloaded if its backlog takes this share of the load's duration to drain.
const DRAIN_SHARE_MAX: f64 = 0.1;

/// How a system handled one offered rate.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RateResult {
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// Successes per second, including the time to drain the backlog.
    pub per_second: f64,
    /// Whether operations failed, were dropped, or left a long backlog.
    pub is_overloaded: bool,
}

/// Offers Poisson arrivals at this rate, after one unmeasured operation per worker.
///
/// # Errors
/// If one of those first operations or the OS timer fails.
pub async fn run<S: Slot + 'static>(
    mut slots: Vec<S>,
    per_second: f64,
    lasts: Duration,
) -> io::Result<RateResult> {
    for slot in &mut slots {
        slot.operate().await.into_result().map_err(io::Error::other)?;
    }
    let pool = Pool { permits: Semaphore::new(slots.len()), idle: RefCell::new(slots.into()) };
    // The workers choose their own operations and items.
    let experiment = Experiment { session: Rc::new(pool), kinds: &[Kind::Put], items: 1 };
    let began = Instant::now();
    let ((), recording) = experiment.at_rate(per_second, began, sleep(lasts)).await?;
    let (took, figures) = (began.elapsed(), recording.figures(Kind::Put, Duration::ZERO..Duration::MAX));
    // A generator that falls behind has a backlog too, but discards it at the end.
    let backlog = took.saturating_sub(lasts) + Duration::from_secs_f64(recording.lateness().p99_ms / 1e3);
    Ok(RateResult {
        p50_ms: figures.p50_ms,
        p99_ms: figures.p99_ms,
        per_second: figures.successes as f64 / took.as_secs_f64(),
        is_overloaded: !recording.faults().is_empty() || backlog > lasts.mul_f64(DRAIN_SHARE_MAX),
    })
}

struct Pool<S> {
    permits: Semaphore,
    idle: RefCell<VecDeque<S>>,
}

impl<S: Slot + 'static> Session for Pool<S> {
    async fn execute(&self, _: &Operation) -> Result<(), Fault> {
        let _permit = self.permits.acquire().await.expect("it is never closed");
        let mut slot = self.idle.borrow_mut().pop_front().expect("there is a worker for each permit");
        let result = slot.operate().await.into_result();
        self.idle.borrow_mut().push_back(slot);
        result.map_err(|message| Fault { kind: FaultKind::Refused, code: "failed".to_owned(), message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::closed_loop::{FromFn, Outcome};

    #[tokio::test]
    async fn waiting_for_a_worker_counts_as_latency() {
        let mut completed = 0;
        // The first measured operation blocks the only worker until after the load has ended.
        let worker = FromFn(async move || {
            completed += 1;
            if completed == 2 {
                sleep(Duration::from_millis(1500)).await;
            }
            Outcome::Right
        });
        let result = run(vec![worker], 1000.0, Duration::from_secs(1)).await.unwrap();
        assert!(result.is_overloaded && result.p50_ms >= 400.0, "{result:?}");
    }
}
