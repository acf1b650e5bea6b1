//! Runs each test in its own process, from several queues at once.
//!
//! Tests with real clocks mostly wait. Tests with virtual time only compute, so they run at idle priority and use the
//! CPU time that the others leave.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::build::TestBinary;
use crate::failure::Failure;
use crate::run::{Call, SummaryFormat, TestCounts};

/// The crates whose tests use much CPU time and no real clock.
const SIMULATED: [&str; 6] = [
    "tests/sim",
    "tests/node",
    "node/storage",
    "node/replication/paxos",
    "node/cluster/control",
    "router/history",
];
/// Tests that assert a latency or a rate, by target and name prefix.
const ALONE: [(&str, &str); 3] =
    [("backends", ""), ("exclusive", "tables::"), ("exclusive", "scale::a_rolling_restart")];
/// Clusters share one disk and one limit on locked memory, however many CPUs there are.
const REAL_TIME_WORKERS_MAX: usize = 8;
/// After this long without a result the running tests are listed, which names a test that hangs.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SLOWEST_COUNT: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    /// After all others, one at a time.
    Alone,
    /// Cluster tests under load, one at a time.
    Exclusive,
    RealTime,
    Simulated,
}

/// One test process.
pub struct Job {
    name: String,
    call: Call,
    directory: PathBuf,
    queue: Queue,
    /// Whether it must report exactly one test.
    is_single: bool,
}

struct Outcome {
    counts: TestCounts,
    output: String,
    elapsed_s: f64,
    cpu_s: f64,
}

enum Event<'a> {
    Started(&'a str),
    Finished(&'a str, Outcome),
}

/// A job for each test of a binary that the harness options select.
pub fn list(binary: &TestBinary, options: &[String]) -> Result<Vec<Job>, Failure> {
    // The build has brought the program up to date, so the cluster tests need not run cargo.
    let harness = Call::new("").path(&binary.executable).with("EVENKEEL_PREBUILT", 1);
    let (listing, result) =
        harness.clone().arguments(&["--list"]).arguments(options).capture(&binary.directory);
    result.inspect_err(|_| print!("{listing}"))?;
    let queue = |test: &str| match binary.target.as_str() {
        target if ALONE.iter().any(|alone| alone.0 == target && test.starts_with(alone.1)) => Queue::Alone,
        "exclusive" => Queue::Exclusive,
        _ if SIMULATED.contains(&binary.member.as_str()) => Queue::Simulated,
        _ => Queue::RealTime,
    };
    let job = |test: &str| Job {
        name: format!("{} {test}", binary.member),
        call: harness.clone().arguments(&["--exact", test, "--nocapture"]),
        directory: binary.directory.clone(),
        queue: queue(test),
        is_single: true,
    };
    Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(job).collect())
}

/// Runs all jobs, and prints each result, the slowest tests and the failures.
pub fn run(mut jobs: Vec<Job>, is_verbose: bool) -> TestCounts {
    // The long tests start first, so that short ones fill the end of the run.
    jobs.sort_by_cached_key(|job| (!job.name.starts_with("tests/"), job.name.clone()));
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    let workers = [
        (Queue::Exclusive, 1),
        (Queue::RealTime, (cpus + 1).min(REAL_TIME_WORKERS_MAX)),
        (Queue::Simulated, cpus),
    ];
    let mut outcomes = run_queues(&jobs, workers, is_verbose);
    outcomes.extend(run_queues(&jobs, [(Queue::Alone, 1)], is_verbose));
    summarize(outcomes)
}

/// Empties these queues concurrently, each with its number of workers.
fn run_queues<const N: usize>(
    jobs: &[Job],
    workers: [(Queue, usize); N],
    is_verbose: bool,
) -> Vec<(&str, Outcome)> {
    let queues =
        workers.map(|(queue, count)| (Mutex::new(jobs.iter().filter(move |job| job.queue == queue)), count));
    let (sender, events) = mpsc::channel();
    std::thread::scope(|scope| {
        for queue in queues.iter().flat_map(|(queue, count)| std::iter::repeat_n(queue, *count)) {
            let sender = sender.clone();
            let send = move |event| sender.send(event).expect("the receiver outlives the workers");
            scope.spawn(move || {
                for job in std::iter::from_fn(|| queue.lock().expect("no worker panics").next()) {
                    send(Event::Started(&job.name));
                    send(Event::Finished(&job.name, job.run()));
                }
            });
        }
        drop(sender);
        collect(&events, is_verbose)
    })
}

fn collect<'a>(events: &Receiver<Event<'a>>, is_verbose: bool) -> Vec<(&'a str, Outcome)> {
    let (mut running, mut outcomes) = (BTreeMap::new(), Vec::new());
    loop {
        match events.recv_timeout(SILENCE_MAX) {
            Ok(Event::Started(name)) => _ = running.insert(name, Instant::now()),
            Ok(Event::Finished(name, outcome)) => {
                running.remove(name);
                outcome.print(name);
                if is_verbose || outcome.counts.failed > 0 {
                    println!("{}", outcome.output);
                }
                outcomes.push((name, outcome));
            }
            Err(RecvTimeoutError::Timeout) => {
                for (name, started) in &running {
                    println!("running {:>6} s  {name}", started.elapsed().as_secs());
                }
            }
            Err(RecvTimeoutError::Disconnected) => return outcomes,
        }
    }
}

fn summarize(mut outcomes: Vec<(&str, Outcome)>) -> TestCounts {
    outcomes.sort_by(|(_, a), (_, b)| b.elapsed_s.total_cmp(&a.elapsed_s));
    if outcomes.len() > SLOWEST_COUNT {
        let cpu_s: f64 = outcomes.iter().map(|(_, outcome)| outcome.cpu_s).sum();
        println!("\nThe tests used {cpu_s:.0} s of CPU time. The slowest tests:");
        outcomes[..SLOWEST_COUNT].iter().for_each(|(name, outcome)| outcome.print(name));
    }
    println!();
    let mut counts = TestCounts::default();
    for (name, outcome) in &outcomes {
        counts += outcome.counts;
        if outcome.counts.failed + outcome.counts.skipped > 0 {
            outcome.print(name);
        }
    }
    counts
}

impl Job {
    /// All doctests, which only cargo can run.
    pub fn doctests(call: Call, directory: &Path) -> Job {
        let (name, directory) = ("doctests".to_owned(), directory.to_owned());
        Job { name, call, directory, queue: Queue::RealTime, is_single: false }
    }

    fn run(&self) -> Outcome {
        let call =
            if self.queue == Queue::Simulated { self.call.clone().when_idle() } else { self.call.clone() };
        let call = call.under(&["bash", "-c", r#"TIMEFORMAT=$'\n%U %S'; time "$@""#, "test"]);
        let started = Instant::now();
        let (output, result) = call.capture(&self.directory);
        let elapsed_s = started.elapsed().as_secs_f64();
        let (output, times) = output.trim_end().rsplit_once('\n').unwrap_or_default();
        let cpu_s = times.split(' ').filter_map(crate::compile_times::seconds).sum();
        // A test may start a harness of its own, whose summary comes earlier.
        let summaries = output.lines().rev().filter(|line| line.starts_with("test result: "));
        let mut counts = TestCounts::default();
        for line in summaries.take(if self.is_single { 1 } else { usize::MAX }) {
            counts.add_line(line, SummaryFormat::Cargo);
        }
        let failure = match result {
            Err(Failure::Command { status, .. }) => status.to_string(),
            Err(failure) => failure.to_string(),
            Ok(()) if self.is_single && counts.passed + counts.skipped != 1 => {
                "no result was reported".to_owned()
            }
            Ok(()) => return Outcome { counts, output: output.to_owned(), elapsed_s, cpu_s },
        };
        let counts = TestCounts { failed: counts.failed.max(1), ..TestCounts::default() };
        Outcome { counts, output: format!("{output}{failure}"), elapsed_s, cpu_s }
    }
}

impl Outcome {
    fn print(&self, name: &str) {
        let status = match self.counts {
            TestCounts { failed: 1.., .. } => "FAILED",
            TestCounts { skipped: 1.., .. } => "skipped",
            _ => "ok",
        };
        println!("{status:<7} {:>6.1} s {:>6.1} s CPU  {name}", self.elapsed_s, self.cpu_s);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASS: &str = "echo 'test result: ok. 1 passed; 0 failed; 0 ignored'";

    fn job(script: &str, directory: &Path, queue: Queue) -> Job {
        let call = Call::new("sh -c").arguments(&[script]);
        Job { name: "script".to_owned(), call, directory: directory.to_owned(), queue, is_single: true }
    }

    #[test]
    fn a_test_passes_only_if_it_reports_so_and_exits_with_success() {
        for (script, expected) in [
            (PASS, "1 passed, 0 failed"),
            (&format!("{PASS}; {PASS}"), "1 passed, 0 failed"),
            (&format!("{PASS}; kill -KILL $$"), "0 passed, 1 failed"),
            ("exit 0", "0 passed, 1 failed"),
            ("echo 'test result: ok. 0 passed; 0 failed; 0 ignored'", "0 passed, 1 failed"),
            ("echo 'test result: ok. 0 passed; 0 failed; 1 ignored'", "0 passed, 0 failed, 1 skipped"),
        ] {
            let outcome = job(script, Path::new("."), Queue::RealTime).run();
            assert_eq!(outcome.counts.to_string(), expected, "{script}");
        }
    }

    #[test]
    fn queues_overlap_and_continue_after_a_failure() {
        let directory = tempfile::tempdir().unwrap();
        Call::new("mkfifo pipe").run(directory.path()).unwrap();
        let jobs = vec![
            job("false", directory.path(), Queue::Exclusive),
            job("timeout 600 cat pipe", directory.path(), Queue::Exclusive),
            job(&format!("{PASS} | timeout 600 tee pipe"), directory.path(), Queue::RealTime),
            job(PASS, directory.path(), Queue::Alone),
        ];
        assert_eq!(run(jobs, false).to_string(), "3 passed, 1 failed");
    }

    #[test]
    fn the_simulated_crates_exist() {
        for directory in SIMULATED {
            assert!(
                crate::layers::RULES.crates.iter().any(|member| member.directory == directory),
                "{directory}"
            );
        }
    }
}
