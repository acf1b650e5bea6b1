//! Turns SIGINT and SIGTERM into an error, so that the servers are killed and their directory is deleted. Left to
//! themselves, they would take many minutes to stop on their slow clocks.

use super::waves::Generator;
use crate::cost::PHASE;
use crate::error::{BenchError, InPhase};
use crate::harness::until_interrupted;
use std::future::pending;
use std::thread::JoinHandle;

/// Only a cold put has more waves in a round.
const WAVES_PER_CHECK: u32 = 256;

/// A thread that ends with the first signal.
pub struct Interruption(JoinHandle<()>);

impl Interruption {
    pub fn watch() -> Result<Interruption, BenchError> {
        let wait = || drop(until_interrupted::<()>(pending()));
        evenkeel_tasks::spawn_thread("signals", wait).map(Interruption).phase(PHASE)
    }

    pub fn check(&self) -> Result<(), BenchError> {
        if self.0.is_finished() { Err("interrupted").phase(PHASE) } else { Ok(()) }
    }

    /// Sends this many waves, unless a signal arrives.
    pub fn send(&self, generator: &mut Generator, waves: u32) -> Result<(), BenchError> {
        for sent in (0..waves).step_by(WAVES_PER_CHECK as usize) {
            self.check()?;
            generator.run(WAVES_PER_CHECK.min(waves - sent))?;
        }
        Ok(())
    }
}
