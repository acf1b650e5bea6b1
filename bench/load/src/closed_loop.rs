//! Closed-loop load: a fixed number of opaque operations in flight, each followed by the next.
//!
//! All run as tasks on the calling thread, with no think time unless the workload adds it.

use crate::machine;
use crate::tally::{PhaseResult, Tally};
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;

#[derive(Debug)]
pub enum Outcome {
    Right,
    /// The response differs from what was written.
    Wrong(String),
    /// No response, or an error response.
    Failed(String),
    /// No response, and the slot cannot continue.
    Broken(String),
}

impl Outcome {
    /// The reason as an error, unless the response was correct.
    pub fn into_result(self) -> Result<(), String> {
        match self {
            Outcome::Right => Ok(()),
            Outcome::Wrong(reason) | Outcome::Failed(reason) | Outcome::Broken(reason) => Err(reason),
        }
    }
}

/// A worker with one operation in flight.
pub trait Slot {
    /// Think time before the next operation; none by default.
    fn rest(&mut self) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    fn operate(&mut self) -> impl Future<Output = Outcome>;

    /// Whether the slot stops after the operation that has just ended.
    fn is_finished(&self) -> bool {
        false
    }
}

/// A slot whose operation is a closure.
pub struct FromFn<F>(pub F);

impl<F: AsyncFnMut() -> Outcome> Slot for FromFn<F> {
    async fn operate(&mut self) -> Outcome {
        self.0().await
    }
}

#[derive(Clone, Copy, Debug)]
pub enum RunLength {
    /// No operation starts after this duration.
    Time(Duration),
    /// This many operations per slot.
    Operations(u32),
    /// Until every slot [is finished](Slot::is_finished).
    UntilFinished,
}

/// Creates a runtime on the calling thread.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Runs all slots and measures them.
pub async fn run<S: Slot + 'static>(slots: Vec<S>, lasting: RunLength) -> PhaseResult {
    let tally = Rc::new(RefCell::new(Tally::default()));
    let local = LocalSet::new();
    let before = machine::now();
    let start = Instant::now();
    for slot in slots {
        local.spawn_local(run_slot(slot, start, lasting, Rc::clone(&tally)));
    }
    local.await;
    let took = start.elapsed();
    let busy = before.and_then(machine::CpuSample::until_now);
    tally.replace(Tally::default()).measure(took, busy)
}

async fn run_slot<S: Slot>(mut slot: S, start: Instant, lasting: RunLength, tally: Rc<RefCell<Tally>>) {
    let mut done = 0;
    loop {
        slot.rest().await;
        let began = Instant::now();
        let is_over = match lasting {
            RunLength::Time(time) => began - start >= time,
            RunLength::Operations(operations) => done == u64::from(operations),
            RunLength::UntilFinished => false,
        };
        if is_over {
            return;
        }
        done += 1;
        tally.borrow_mut().attempt();
        let outcome = slot.operate().await;
        let mut tally = tally.borrow_mut();
        match outcome {
            Outcome::Right => tally.success(began),
            Outcome::Wrong(reason) => tally.wrong(reason),
            Outcome::Failed(reason) => tally.error(reason),
            Outcome::Broken(reason) => return tally.error(reason),
        }
        if slot.is_finished() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns predefined outcomes.
    struct Scripted(Vec<Outcome>);

    impl Slot for Scripted {
        async fn operate(&mut self) -> Outcome {
            tokio::task::yield_now().await;
            self.0.pop().unwrap_or(Outcome::Right)
        }
    }

    #[test]
    fn every_outcome_is_counted_once_and_a_broken_slot_ends() {
        let slots = vec![
            Scripted(vec![Outcome::Right, Outcome::Wrong("w".into()), Outcome::Failed("f".into())]),
            Scripted(vec![Outcome::Right, Outcome::Broken("b".into()), Outcome::Right]),
        ];
        let runtime = runtime().unwrap();
        let measured = runtime.block_on(run(slots, RunLength::Operations(5)));
        let counts = (measured.attempts, measured.successes, measured.errors, measured.wrong);
        assert_eq!(counts, (7, 4, 2, 1));
        assert_eq!(measured.faults().len(), 1, "{:?}", measured.faults());
    }
}
