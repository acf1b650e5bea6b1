//! Open-loop load generator: operations start on schedule, whether or not earlier ones have completed.
//!
//! Real clients do not wait for each other, so a one-second stall affects every operation scheduled in that second.
//! Latency is therefore measured from the scheduled time. A closed loop (`closed_loop`) would record just one slow
//! operation (coordinated omission).
//!
//! A load combines a schedule ([`ArrivalTimes`](crate::ArrivalTimes), or any iterator of non-decreasing times) with a [`Workload`].
//! Results go to a [`Recording`], which the caller can read during the load and keeps if the load is cancelled.
//!
//! This serves benchmarks that verify responses while injecting faults. Other loads are plans, executed by
//! [`run()`](crate::run()).

mod recording;

pub use recording::{Faults, Figures, Recording};

use crate::Pacer;
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Operations beyond this limit are dropped, so that an unresponsive target cannot exhaust memory.
const IN_FLIGHT_MAX: usize = 16_384;
const NO_PANIC: &str = "an operation says what went wrong and does not panic";

/// The operations of a load.
pub trait Workload {
    /// Names of the operation kinds. Statistics are kept per kind.
    const KINDS: &'static [&'static str];

    /// Chooses and executes one operation.
    fn operate(&self) -> impl Future<Output = Completion>;
}

/// The result of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Completion {
    /// Its kind, as an index of [`Workload::KINDS`].
    pub kind: usize,
    /// Whether it succeeded.
    pub result: Result<(), Fault>,
}

/// Why an operation did not succeed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    /// The code that failures are grouped by.
    pub code: &'static str,
    /// The error message.
    pub message: String,
}

/// Starts an operation at each scheduled time, relative to the start of the recording, and waits for all to complete.
/// Must run in a [`LocalSet`](tokio::task::LocalSet).
///
/// # Errors
/// If the OS timer fails.
pub async fn run<W: Workload + 'static>(
    starts: impl Iterator<Item = Duration>,
    workload: Rc<W>,
    recording: Rc<RefCell<Recording>>,
) -> io::Result<()> {
    run_within(IN_FLIGHT_MAX, starts, workload, recording).await
}

async fn run_within<W: Workload + 'static>(
    in_flight_max: usize,
    starts: impl Iterator<Item = Duration>,
    workload: Rc<W>,
    recording: Rc<RefCell<Recording>>,
) -> io::Result<()> {
    let began = recording.borrow().began();
    let (mut pacer, mut in_flight) = (Pacer::new()?, JoinSet::new());
    let mut starts = starts.peekable();
    while let Some(due) = starts.next() {
        pacer.until(began + due, starts.peek().map(|next| began + *next)).await?;
        while let Some(ended) = in_flight.try_join_next() {
            ended.expect(NO_PANIC);
        }
        recording.borrow_mut().due(due, in_flight.len());
        if in_flight.len() >= in_flight_max {
            recording.borrow_mut().leave_out(due);
            continue;
        }
        let (workload, recording) = (Rc::clone(&workload), Rc::clone(&recording));
        in_flight.spawn_local(async move {
            recording.borrow_mut().begin(began.elapsed().saturating_sub(due));
            let ended = workload.operate().await;
            recording.borrow_mut().end(due, began.elapsed().saturating_sub(due), ended);
        });
    }
    recording.borrow_mut().close();
    while let Some(ended) = in_flight.join_next().await {
        ended.expect(NO_PANIC);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;
    use tokio::sync::Barrier;
    use tokio::task::{LocalSet, yield_now};

    /// Operations that complete once all have started.
    struct BarrierWorkload(Barrier);

    impl Workload for BarrierWorkload {
        const KINDS: &'static [&'static str] = &["together"];

        async fn operate(&self) -> Completion {
            self.0.wait().await;
            Completion { kind: 0, result: Ok(()) }
        }
    }

    /// Operations that fail as soon as another fault is recorded.
    struct StuckWorkload(Rc<RefCell<Recording>>);

    impl Workload for StuckWorkload {
        const KINDS: &'static [&'static str] = &["stuck"];

        async fn operate(&self) -> Completion {
            while self.0.borrow().faults().is_empty() {
                yield_now().await;
            }
            let fault = Fault { code: "stuck", message: "nobody answers".to_owned() };
            Completion { kind: 0, result: Err(fault) }
        }
    }

    /// A recording that began a second ago.
    fn recording(kinds: &'static [&'static str]) -> Rc<RefCell<Recording>> {
        let began = Instant::now().checked_sub(Duration::from_secs(1)).expect("the machine runs for longer");
        Rc::new(RefCell::new(Recording::new(began, kinds, Duration::from_secs(1))))
    }

    fn at_once(operations: usize) -> impl Iterator<Item = Duration> {
        std::iter::repeat_n(Duration::ZERO, operations)
    }

    fn wait(load: impl Future<Output = io::Result<()>>) {
        crate::closed_loop::runtime().unwrap().block_on(LocalSet::new().run_until(load)).unwrap();
    }

    #[test]
    fn an_operation_begins_when_it_is_due_and_not_when_others_have_ended() {
        let recording = recording(BarrierWorkload::KINDS);
        wait(run(at_once(50), Rc::new(BarrierWorkload(Barrier::new(50))), Rc::clone(&recording)));
        let figures = recording.borrow().figures(0, Duration::ZERO..Duration::from_secs(1));
        assert_eq!((figures.successes, figures.failures), (50, 0));
        // They were scheduled a second ago, and the generator's lag counts as latency.
        assert!(figures.p50_ms >= 1_000.0, "{figures:?}");
        assert!(recording.borrow().lateness().p50_ms >= 1_000.0);
    }

    #[test]
    fn what_is_due_while_too_many_are_in_flight_is_left_out_and_marks_the_load() {
        let recording = recording(StuckWorkload::KINDS);
        let workload = Rc::new(StuckWorkload(Rc::clone(&recording)));
        wait(run_within(2, at_once(3), workload, Rc::clone(&recording)));
        let recording = recording.borrow();
        let counts: Vec<_> = recording.faults().iter().map(|(code, faults)| (*code, faults.count)).collect();
        assert_eq!(counts, [("not begun", 1), ("stuck", 2)]);
        assert_eq!(recording.overloaded_since(), Some(Duration::ZERO));
    }
}
