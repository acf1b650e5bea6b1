//! `evenkeel bench quick`: the cost of a durable put and a get, against disk and transport baselines.
//!
//! Phases are interleaved in rounds, so that machine drift affects all alike. The cluster starts once, and idles while
//! baselines are measured.

use crate::arguments::QuickArguments;
use crate::baseline::UNPACED;
use crate::echo::{Echo, RESPONSE_BYTES};
use crate::error::BenchError;
use crate::harness::{check_span, temporary_directory, with_cluster};
use crate::load::RunLength;
use crate::native::{Access, Preloaded};
use crate::report::{Report, Row, aims};
use crate::tally::PhaseResult;
use crate::{baseline, http, wake};
use evenkeel_driver::SyncStrategy;
use evenkeel_local::{LocalCluster, LocalConfig};
use std::path::Path;
use std::time::Duration;

/// Length of a phase of the check.
const CHECK_SECONDS: f64 = 0.2;
const MANY: u32 = 64;
/// Size of a WAL frame with one put.
const FRAME_BYTES: usize = 4 << 10;
/// Idle time before an isolated put. The I/O path goes to sleep meanwhile, so the WAL write is slower than a
/// back-to-back one.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug)]
enum Work {
    WakeUp,
    Floor { frame_bytes: usize },
    LoneFloor,
    Echo,
    Native(Access),
    LonePut,
    Http(Access),
}

struct Phase {
    name: &'static str,
    in_flight: u32,
    work: Work,
}

const fn phase(name: &'static str, in_flight: u32, work: Work) -> Phase {
    Phase { name, in_flight, work }
}

const PHASES: [Phase; 15] = [
    phase("log floor, 4 KiB frames", 1, Work::Floor { frame_bytes: FRAME_BYTES }),
    phase("log floor, 64 KiB frames", 1, Work::Floor { frame_bytes: 64 << 10 }),
    phase("echo, 128 B -> 1 KiB", 1, Work::Echo),
    phase("echo, 128 B -> 1 KiB", MANY, Work::Echo),
    phase("native put, 1 KiB", 1, Work::Native(Access::Put)),
    phase("native put, 1 KiB", MANY, Work::Native(Access::Put)),
    phase("native get, 1 KiB", 1, Work::Native(Access::Get)),
    phase("native get, 1 KiB", MANY, Work::Native(Access::Get)),
    phase("HTTP PutItem, 1 KiB", 1, Work::Http(Access::Put)),
    phase("HTTP PutItem, 1 KiB", MANY, Work::Http(Access::Put)),
    phase("HTTP GetItem, 1 KiB", 1, Work::Http(Access::Get)),
    phase("HTTP GetItem, 1 KiB", MANY, Work::Http(Access::Get)),
    phase("wake-up of an idle core", 1, Work::WakeUp),
    phase("4 KiB frame after a pause", 1, Work::LoneFloor),
    phase("native put after a pause", 1, Work::LonePut),
];

pub fn run(arguments: &QuickArguments) -> Result<(), BenchError> {
    let (seconds, rounds) =
        if arguments.check { (CHECK_SECONDS, 1) } else { (arguments.seconds, arguments.rounds) };
    check_span(seconds, rounds)?;
    let directory = temporary_directory(arguments.data.parent.as_deref())?;
    let lasts = Duration::from_secs_f64(seconds);
    if !arguments.json {
        println!("measuring in {}", directory.path().display());
    }
    let config = LocalConfig::measured(directory.path().join("cluster"));
    let (measured, strategy) =
        with_cluster(config, |cluster| measure(cluster, directory.path(), lasts, rounds))?;
    let rows: Vec<Row> = PHASES
        .iter()
        .zip(&measured)
        .map(|(phase, measured)| Row::new(phase.name, phase.in_flight, measured))
        .collect();
    let report = Report {
        processors: std::thread::available_parallelism().map_or(1, usize::from),
        sync_strategy: format!("{strategy:?}"),
        rounds,
        seconds,
        aims: aims(&rows),
        rows,
    };
    if arguments.json {
        println!("{}", crate::harness::report_json(&report)?);
    } else {
        print!("{report}");
    }
    if arguments.check { check(&measured, arguments.json) } else { Ok(()) }
}

/// All rounds of each phase, in the order of [`PHASES`].
fn measure(
    cluster: &LocalCluster,
    directory: &Path,
    lasts: Duration,
    rounds: u32,
) -> Result<(Vec<Vec<PhaseResult>>, SyncStrategy), BenchError> {
    let table = Preloaded::create(&cluster.client_file())?;
    let after_pause = Preloaded { pause: PAUSE, ..table.clone() };
    let echo = Echo::start(&directory.join("echo"), RESPONSE_BYTES)?;
    // The self-test of the first phase chooses the strategy for all others.
    let mut strategy = None;
    let mut append = |frame_bytes, per_second| {
        let (result, chosen) =
            baseline::measure(directory.join("floor"), frame_bytes, per_second, lasts, strategy)?;
        strategy = Some(chosen);
        Ok::<_, BenchError>(result)
    };
    let lasting = RunLength::Time(lasts);
    let mut measured: Vec<Vec<PhaseResult>> = PHASES.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (&Phase { in_flight, work, .. }, rounds) in PHASES.iter().zip(&mut measured) {
            rounds.push(match work {
                Work::WakeUp => wake::measure(lasts)?,
                Work::Floor { frame_bytes } => append(frame_bytes, UNPACED)?,
                Work::LoneFloor => append(FRAME_BYTES, 1.0 / PAUSE.as_secs_f64())?,
                Work::LonePut => after_pause.measure(Access::Put, in_flight, lasting)?,
                Work::Echo => echo.measure(in_flight.into(), lasts)?,
                Work::Native(access) => table.measure(access, in_flight, lasting)?,
                Work::Http(access) => {
                    http::measure(cluster.endpoint(), access, in_flight, lasting, &table.versions)?
                }
            });
        }
    }
    echo.stop()?;
    // The first round's disk baseline has set the strategy.
    Ok((measured, strategy.unwrap_or(SyncStrategy::Linked)))
}

/// Checks every phase's counts. Latencies are checked only for their order.
fn check(measured: &[Vec<PhaseResult>], is_quiet: bool) -> Result<(), BenchError> {
    let mut faults = Vec::new();
    let mut operations = 0;
    for (phase, rounds) in PHASES.iter().zip(measured) {
        if rounds.is_empty() {
            faults.push(format!("{} at {}: not measured", phase.name, phase.in_flight));
        }
        for round in rounds {
            operations += round.successes;
            let named = |fault| format!("{} at {}: {fault}", phase.name, phase.in_flight);
            faults.extend(round.faults().into_iter().map(named));
        }
    }
    BenchError::check(faults)?;
    if !is_quiet {
        println!("check: {} phases, {operations} operations, all correct", PHASES.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_use_the_rows_they_name() {
        let rows = PHASES.map(|phase| Row::new(phase.name, phase.in_flight, &[]));
        assert_eq!(aims(&rows).len(), 6);
    }
}
