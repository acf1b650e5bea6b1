//! The baseline for requests to an idle cluster: a sleeping core's wake-up latency on a packet.

use crate::error::{BenchError, InPhase};
use crate::harness::on_core;
use crate::machine;
use crate::tally::{PhaseResult, Tally};
use evenkeel_driver::Core;
use std::time::{Duration, Instant};

const PHASE: &str = "wake-up";

/// Measures wake-ups, one at a time.
///
/// # Errors
/// If the core could not be started.
pub fn measure(lasts: Duration) -> Result<PhaseResult, BenchError> {
    on_core("bench-wake", move |core: Core| async move {
        let mut alarm = core.alarm().phase(PHASE)?;
        let mut tally = Tally::default();
        let before = machine::now();
        let start = Instant::now();
        while start.elapsed() < lasts {
            tally.attempt();
            match alarm.ring().await {
                Ok(sent) => tally.success(sent),
                Err(error) => {
                    tally.error(error);
                    break;
                }
            }
        }
        Ok(tally.measure(start.elapsed(), before.and_then(machine::CpuSample::until_now)))
    })
}
