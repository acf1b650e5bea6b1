//! The baseline for requests to an idle cluster: a sleeping core's wake-up latency on a packet.

use crate::error::BenchError;
use crate::machine;
use crate::tally::{PhaseResult, Tally};
use evenkeel_driver::{Core, CoreConfig, Placement, run_core};
use std::time::{Duration, Instant};

const PHASE: &str = "wake-up";

/// Measures wake-ups, one at a time.
///
/// # Errors
/// If the core could not be started.
pub fn measure(lasts: Duration) -> Result<PhaseResult, BenchError> {
    let config = CoreConfig { name: "bench-wake".to_owned(), placement: Placement::Unbound };
    let run = move |core: Core| async move {
        let mut alarm = core.alarm().map_err(|error| error.to_string())?;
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
    };
    let core = run_core(config, run).map_err(BenchError::in_phase(PHASE))?;
    core.join()
        .map_err(BenchError::in_phase(PHASE))?
        .map_err(|reason: String| BenchError::in_phase(PHASE)(reason))
}
