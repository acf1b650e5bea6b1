//! Closed-loop load: a fixed number of opaque operations in flight, each followed by the next.
//!
//! All run as tasks on the calling thread, with no think time.

use crate::tally::{PhaseResult, Tally};
use crate::{Span, machine};
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::Duration;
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
    fn operate(&mut self) -> impl Future<Output = Outcome>;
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
    let span = match lasting {
        RunLength::Time(time) => Span::new(time),
        RunLength::Operations(operations) => Span::endless().at_most(operations.into()),
    };
    for slot in slots {
        local.spawn_local(run_slot(slot, span.clone(), Rc::clone(&tally)));
    }
    local.await;
    let took = span.start.elapsed();
    let busy = before.and_then(machine::CpuSample::until_now);
    tally.take().measure(took, busy)
}

async fn run_slot<S: Slot>(mut slot: S, span: Span, tally: Rc<RefCell<Tally>>) {
    let operate = async |began| {
        tally.borrow_mut().attempt();
        let outcome = slot.operate().await;
        let mut tally = tally.borrow_mut();
        match outcome {
            Outcome::Right => tally.success(began),
            Outcome::Wrong(reason) => tally.wrong(reason),
            Outcome::Failed(reason) => tally.error(reason),
            Outcome::Broken(reason) => return Err(reason),
        }
        Ok(())
    };
    if let Err(reason) = span.repeat(tokio::time::sleep, operate).await {
        tally.borrow_mut().error(reason);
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
