//! `evenkeel bench quick`: the cost of a durable put and a get, against disk and transport baselines.
//!
//! Phases are interleaved in rounds, so that machine drift affects all alike. The cluster starts once, and idles while
//! baselines are measured.

use crate::arguments::QuickArguments;
use crate::echo::{ANSWER_BYTES, Echo};
use crate::error::BenchError;
use crate::items::Versions;
use crate::load::RunLength;
use crate::native::Access;
use crate::report::{Report, Row, RowIndexes, aims};
use crate::tally::PhaseResult;
use crate::{baseline, http, native, wake};
use evenkeel_client::ClientConfig;
use evenkeel_driver::SyncStrategy;
use evenkeel_local::{LocalCluster, LocalConfig};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Length of a phase of the check.
const CHECK_SECONDS: f64 = 0.2;
const SECONDS_MAX: f64 = 3600.0;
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
const PLACES: RowIndexes = RowIndexes {
    floor_small: 0,
    floor_large: 1,
    floor_lone: 13,
    echo: 2,
    echoes: 3,
    put: 4,
    put_lone: 14,
    puts: 5,
    gets: 7,
    http_gets: 11,
};

/// Runs it and prints the report.
pub fn run(arguments: &QuickArguments) -> Result<(), BenchError> {
    let (seconds, rounds) = match arguments.check {
        true => (CHECK_SECONDS, 1),
        false => (arguments.seconds, arguments.rounds),
    };
    check_span(seconds, rounds)?;
    let directory = temporary_directory(arguments.data.as_deref())?;
    let lasts = Duration::from_secs_f64(seconds);
    if !arguments.json {
        println!("measuring in {}", directory.path().display());
    }
    let (measured, strategy) = measure(directory.path(), lasts, rounds)?;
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
        aims: aims(&rows, PLACES),
        rows,
    };
    match arguments.json {
        true => {
            println!("{}", serde_json::to_string_pretty(&report).map_err(BenchError::in_phase("report"))?)
        }
        false => print!("{report}"),
    }
    if arguments.check { check(&measured, arguments.json) } else { Ok(()) }
}

/// Rejects invalid durations and round counts.
pub(crate) fn check_span(seconds: f64, rounds: u32) -> Result<(), BenchError> {
    if !(seconds > 0.0 && seconds <= SECONDS_MAX) {
        let reason = format!("{seconds} is not between 0 and {SECONDS_MAX}");
        return Err(BenchError::Argument { flag: "--seconds", reason });
    }
    if rounds == 0 {
        return Err(BenchError::Argument { flag: "--rounds", reason: "at least one is needed".to_owned() });
    }
    Ok(())
}

/// A temporary directory that supports direct I/O: the system default, unless that is in memory.
pub(crate) fn temporary_directory(parent: Option<&Path>) -> Result<TempDir, BenchError> {
    let parent = match parent {
        Some(parent) => parent.to_owned(),
        None => Some(std::env::temp_dir())
            .filter(|system| !evenkeel_node::is_memory_backed(system))
            .unwrap_or_else(|| PathBuf::from(".")),
    };
    let made = std::fs::create_dir_all(&parent)
        .and_then(|()| tempfile::Builder::new().prefix("evenkeel-bench-").tempdir_in(&parent));
    made.map_err(|source| BenchError::Directory { path: parent, source })
}

/// All rounds of each phase, in the order of [`PHASES`].
fn measure(
    directory: &Path,
    lasts: Duration,
    rounds: u32,
) -> Result<(Vec<Vec<PhaseResult>>, SyncStrategy), BenchError> {
    let cluster = LocalCluster::start(LocalConfig::measured(directory.join("cluster")))?;
    let measured = measure_with(&cluster, directory, lasts, rounds);
    // Report the first error, not its consequences.
    let stopped = cluster.stop();
    let measured = measured?;
    stopped?;
    Ok(measured)
}

fn measure_with(
    cluster: &LocalCluster,
    directory: &Path,
    lasts: Duration,
    rounds: u32,
) -> Result<(Vec<Vec<PhaseResult>>, SyncStrategy), BenchError> {
    let versions = Arc::new(Versions::new());
    let client = native::config(&cluster.client_file())?;
    native::prepare(&client, &versions)?;
    let echo = Echo::start(&directory.join("echo"), ANSWER_BYTES)?;
    let mut bench = Bench {
        floor: directory.join("floor"),
        strategy: None,
        echo,
        client,
        http: cluster.endpoint(),
        versions,
        lasts,
    };
    let mut measured: Vec<Vec<PhaseResult>> = PHASES.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (phase, rounds) in PHASES.iter().zip(&mut measured) {
            rounds.push(bench.measure(phase)?);
        }
    }
    bench.echo.stop()?;
    // The first round's disk baseline has set the strategy.
    Ok((measured, bench.strategy.unwrap_or(SyncStrategy::Linked)))
}

/// The fixtures shared by all phases.
struct Bench {
    floor: PathBuf,
    /// The strategy that the self-test of the first phase chose.
    strategy: Option<SyncStrategy>,
    echo: Echo,
    client: ClientConfig,
    http: SocketAddr,
    versions: Arc<Versions>,
    lasts: Duration,
}

impl Bench {
    fn measure(&mut self, phase: &Phase) -> Result<PhaseResult, BenchError> {
        let (lasts, in_flight, versions) = (RunLength::Time(self.lasts), phase.in_flight, &self.versions);
        match phase.work {
            Work::WakeUp => wake::measure(self.lasts),
            Work::Floor { frame_bytes } => {
                let measured = baseline::measure(self.floor.clone(), frame_bytes, self.lasts, self.strategy);
                measured.map(|(measured, strategy)| {
                    self.strategy = Some(strategy);
                    measured
                })
            }
            Work::LoneFloor => {
                let per_second = 1.0 / PAUSE.as_secs_f64();
                baseline::measure_at(self.floor.clone(), FRAME_BYTES, per_second, self.lasts, self.strategy)
            }
            Work::LonePut => native::measure_lone_puts(&self.client, PAUSE, lasts, versions),
            Work::Echo => self.echo.measure(u64::from(in_flight), self.lasts),
            Work::Native(operation) => native::measure(&self.client, operation, in_flight, lasts, versions),
            Work::Http(operation) => http::measure(self.http, operation, in_flight, lasts, versions),
        }
    }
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
    if !faults.is_empty() {
        return Err(BenchError::Check { faults });
    }
    if !is_quiet {
        println!("check: {} phases, {operations} operations, all correct", PHASES.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aims_are_about_the_rows_they_name() {
        let at = |place: usize| (PHASES[place].name, PHASES[place].in_flight);
        assert_eq!(at(PLACES.floor_small), ("log floor, 4 KiB frames", 1));
        assert_eq!(at(PLACES.floor_large), ("log floor, 64 KiB frames", 1));
        assert_eq!(at(PLACES.floor_lone), ("4 KiB frame after a pause", 1));
        assert_eq!(at(PLACES.echo), ("echo, 128 B -> 1 KiB", 1));
        assert_eq!(at(PLACES.echoes), ("echo, 128 B -> 1 KiB", 64));
        assert_eq!(at(PLACES.put), ("native put, 1 KiB", 1));
        assert_eq!(at(PLACES.put_lone), ("native put after a pause", 1));
        assert_eq!(at(PLACES.puts), ("native put, 1 KiB", 64));
        assert_eq!(at(PLACES.gets), ("native get, 1 KiB", 64));
        assert_eq!(at(PLACES.http_gets), ("HTTP GetItem, 1 KiB", 64));
    }
}
