//! `evenkeel bench replicated`: the cost of three-way replication compared with other systems, and failover time.
//!
//! Runs a one-node and a three-node cluster as local processes, plus etcd, Redis and PostgreSQL if available. Phases
//! are interleaved in rounds. A partition's leader is then repeatedly killed or stopped under write load; the gap is
//! the longest time without a successful write.

mod peers;
pub(crate) mod process;
mod steady;
mod sweep;

pub(crate) use steady::SteadyArguments;

use crate::arguments::ReplicatedArguments;
use crate::error::{BenchError, InPhase};
use crate::failover::{until_healthy, write_through_failover};
use crate::harness::{check_span, multi_process, with_client, with_cluster, write_report};
use crate::load::RunLength;
use crate::native::{Access, Preloaded};
use crate::pace;
use crate::report::{Goal, median};
use crate::tally::PhaseResult;
use evenkeel_client_core::ClientConfig;
use evenkeel_load::bursts::{BurstPhase, BurstReport};
use evenkeel_load::exchange::{self, Load, System};
use evenkeel_local::{LocalCluster, LocalConfig};
use evenkeel_model::cold::SortedMap;
use peers::Peers;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

/// How long writes go on before a node is stopped, and after.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(5);
/// The zone whose replicas answer eventually consistent reads. The first node, which leads most partitions, is in
/// another.
const ZONE: &str = "b";

const KILL_GAP_MS_MAX: f64 = 2500.0;
const STOP_GAP_MS_MAX: f64 = 50.0;

struct Phase {
    name: &'static str,
    in_flight: u32,
    work: Work,
}

/// The operation of a phase, and the system that does it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Own {
        copies: u16,
        operation: Access,
    },
    /// Native puts on three replicas of this many partitions, instead of three.
    Partitions(u64),
    /// PutItem through the router, on three replicas.
    Http,
    Other(System),
}

const ONE_PUT: Work = Work::Own { copies: 1, operation: Access::Put };
const THREE_PUT: Work = Work::Own { copies: 3, operation: Access::Put };
const THREE_GET: Work = Work::Own { copies: 3, operation: Access::Get };
const THREE_GET_ANY: Work = Work::Own { copies: 3, operation: Access::GetAny };
const PARTITIONED: [(&str, u64); 2] = [("single", 1), ("many", 48)];
const ETCD: Work = Work::Other(System::Etcd);
const REDIS: Work = Work::Other(System::Redis);
const POSTGRESQL: Work = Work::Other(System::Postgresql);

const fn phase(name: &'static str, in_flight: u32, work: Work) -> Phase {
    Phase { name, in_flight, work }
}

/// Phases that are compared are next to each other, so that a machine that slows down affects all of them.
const PHASES: [Phase; 28] = [
    phase("one replica: put, 1 KiB", 1, ONE_PUT),
    phase("three replicas: put, 1 KiB", 1, THREE_PUT),
    phase("  1 partition instead of 3", 1, Work::Partitions(1)),
    phase("  48 partitions", 1, Work::Partitions(48)),
    phase("  PutItem over HTTP", 1, Work::Http),
    phase("etcd: put, 1 KiB", 1, ETCD),
    phase("Redis: put, 1 KiB", 1, REDIS),
    phase("PostgreSQL: put, 1 KiB", 1, POSTGRESQL),
    phase("one replica: put, 1 KiB", 32, ONE_PUT),
    phase("three replicas: put, 1 KiB", 32, THREE_PUT),
    phase("  1 partition instead of 3", 32, Work::Partitions(1)),
    phase("  48 partitions", 32, Work::Partitions(48)),
    phase("  PutItem over HTTP", 32, Work::Http),
    phase("etcd: put, 1 KiB", 32, ETCD),
    phase("Redis: put, 1 KiB", 32, REDIS),
    phase("PostgreSQL: put, 1 KiB", 32, POSTGRESQL),
    phase("one replica: put, 1 KiB", 256, ONE_PUT),
    phase("three replicas: put, 1 KiB", 256, THREE_PUT),
    phase("  1 partition instead of 3", 256, Work::Partitions(1)),
    phase("  48 partitions", 256, Work::Partitions(48)),
    phase("  PutItem over HTTP", 256, Work::Http),
    phase("etcd: put, 1 KiB", 256, ETCD),
    phase("Redis: put, 1 KiB", 256, REDIS),
    phase("PostgreSQL: put, 1 KiB", 256, POSTGRESQL),
    phase("three replicas: get", 1, THREE_GET),
    phase("three replicas: get", 32, THREE_GET),
    phase("three replicas: eventual get", 1, THREE_GET_ANY),
    phase("three replicas: eventual get", 32, THREE_GET_ANY),
];

/// A put metric with three replicas, relative to another configuration.
struct Ratio {
    name: &'static str,
    in_flight: u32,
    other: Work,
    figure: fn(&PhaseResult) -> f64,
    /// The goal's direction and bound.
    goal: fn(String, f64, f64) -> Goal,
    bound: f64,
}

const fn p50_ratio(name: &'static str, in_flight: u32, other: Work, bound: f64) -> Ratio {
    Ratio { name, in_flight, other, figure: |measured| measured.p50_us, goal: Goal::at_most, bound }
}

const fn p99_ratio(name: &'static str, in_flight: u32, other: Work, bound: f64) -> Ratio {
    Ratio { name, in_flight, other, figure: |measured| measured.p99_us, goal: Goal::at_most, bound }
}

const fn throughput_ratio(name: &'static str, in_flight: u32, other: Work, bound: f64) -> Ratio {
    Ratio { name, in_flight, other, figure: |measured| measured.per_second, goal: Goal::at_least, bound }
}

const RATIOS: [Ratio; 8] = [
    p50_ratio("put p50 at 1 in flight, three replicas to one, at most", 1, ONE_PUT, 2.0),
    p50_ratio("put p50 at 1 in flight, ours to etcd's, at most", 1, ETCD, 0.5),
    p50_ratio("put p50 at 1 in flight, ours to Redis', at most", 1, REDIS, 1.0),
    throughput_ratio("puts per second at 32 in flight, ours to etcd's, at least", 32, ETCD, 5.0),
    throughput_ratio("puts per second at 32 in flight, ours to Redis', at least", 32, REDIS, 1.7),
    throughput_ratio("puts per second at 256 in flight, ours to etcd's, at least", 256, ETCD, 7.0),
    throughput_ratio("puts per second at 256 in flight, ours to Redis', at least", 256, REDIS, 2.2),
    p99_ratio("put p99 at 32 in flight, ours to etcd's, at most", 32, ETCD, 1.0),
];

impl Ratio {
    /// The median of the per-round ratios; `None` if the other configuration was not measured.
    fn of(&self, measured: &[Vec<PhaseResult>]) -> Option<f64> {
        let rounds = |work| measured[index(work, self.in_flight)].iter().map(self.figure);
        median(rounds(THREE_PUT).zip(rounds(self.other)).map(|(ours, theirs)| ours / theirs).collect())
    }
}

/// The index of this phase.
fn index(work: Work, in_flight: u32) -> usize {
    let found = PHASES.iter().position(|phase| phase.work == work && phase.in_flight == in_flight);
    found.expect("ratios are of phases there are")
}

pub fn run(arguments: &ReplicatedArguments) -> Result<(), BenchError> {
    arguments.json.as_deref().map(crate::results::check).transpose()?;
    if arguments.steady.steady {
        return steady::run(arguments);
    }
    check_span(arguments.seconds, arguments.rounds)?;
    let directory = arguments.data.create()?;
    allow_traversal(directory.path())?;
    let config =
        |name, nodes| LocalConfig { nodes: Some(nodes), ..multi_process(&directory.path().join(name)) };
    if let Some(file) = &arguments.plot {
        crate::results::check(file)?;
        return with_cluster(config("three", 3), |three| {
            sweep::run(&Preloaded::create(&three.client_file())?, directory.path(), arguments, file)
        });
    }
    let figures = with_cluster(config("one", 1), |one| {
        with_cluster(config("three", 3), |three| measure(one, three, directory.path(), arguments))
    })?;
    print(&figures);
    write_report(arguments.json.as_deref(), &BurstReport::from(figures))
}

/// Lets other users reach their files in a directory, because PostgreSQL does not run as root.
fn allow_traversal(directory: &Path) -> Result<(), BenchError> {
    let set = fs::set_permissions(directory, Permissions::from_mode(0o711));
    set.map_err(|source| BenchError::Directory { path: directory.to_owned(), source })
}

struct Figures {
    /// All rounds of each phase, in the order of [`PHASES`].
    measured: Vec<Vec<PhaseResult>>,
    /// How each of the other systems was set up, or why it was not run.
    others: Vec<(System, Result<String, String>)>,
    gaps: Gaps,
}

impl From<Figures> for BurstReport {
    fn from(Figures { measured, others, gaps }: Figures) -> BurstReport {
        let phase = |(phase, rounds): (&Phase, _)| BurstPhase {
            name: phase.name.trim_start().to_owned(),
            in_flight: phase.in_flight,
            rounds,
        };
        BurstReport {
            phases: PHASES.iter().zip(measured).map(phase).collect(),
            peers: others.into_iter().filter_map(|(_, about)| about.ok()).collect(),
            kill_gaps_ms: gaps.kill,
            stop_gaps_ms: gaps.stop,
        }
    }
}

/// Gaps of both kinds, in milliseconds.
#[derive(Default)]
struct Gaps {
    kill: Vec<f64>,
    stop: Vec<f64>,
}

fn measure(
    one: &LocalCluster,
    three: &LocalCluster,
    directory: &Path,
    arguments: &ReplicatedArguments,
) -> Result<Figures, BenchError> {
    let clusters = [Preloaded::create(&one.client_file())?, Preloaded::create(&three.client_file())?];
    let mut peers = Peers::start(&arguments.peers, directory, &System::ALL);
    let seconds = arguments.seconds;
    let lasting = RunLength::Time(Duration::from_secs_f64(seconds));
    let mut partitioned = SortedMap::new();
    for (name, count) in PARTITIONED {
        partitioned.insert(count, Preloaded::create_as(&three.client_file(), name, Some(count))?);
    }
    let mut measured: Vec<Vec<PhaseResult>> = PHASES.iter().map(|_| Vec::new()).collect();
    for _ in 0..arguments.rounds {
        for (phase, rounds) in PHASES.iter().zip(&mut measured) {
            match phase.work {
                Work::Own { copies, operation } => {
                    let mut table = clusters[usize::from(copies > 1)].clone();
                    table.config.zone = (operation == Access::GetAny).then(|| ZONE.to_owned());
                    rounds.push(
                        table.measure(operation, phase.in_flight, lasting)?.checked().phase(phase.name)?,
                    );
                }
                Work::Partitions(count) => {
                    rounds.push(
                        partitioned[&count]
                            .measure(Access::Put, phase.in_flight, lasting)?
                            .checked()
                            .phase(phase.name)?,
                    );
                }
                Work::Http => {
                    let result = crate::http::measure(
                        three.endpoint(),
                        Access::Put,
                        phase.in_flight,
                        lasting,
                        &clusters[1].versions,
                    );
                    rounds.push(result?.checked().phase(phase.name)?);
                }
                Work::Other(system) => {
                    let load = Load { in_flight: phase.in_flight, seconds, per_second: None };
                    rounds.extend(peers.measure(system, load));
                }
            }
        }
    }
    let others = peers.stop();
    for (system, _) in others.iter().filter(|(_, about)| about.is_err()) {
        // The system may have failed after some rounds; incomplete rounds are not shown beside complete ones.
        let of_it = PHASES.iter().zip(&mut measured).filter(|(phase, _)| phase.work == Work::Other(*system));
        of_it.for_each(|(_, rounds)| rounds.clear());
    }
    let mut gaps = Gaps::default();
    for _ in 0..arguments.failovers {
        gaps.kill.push(gap(&clusters[1].config, three, "KILL")?);
        gaps.stop.push(gap(&clusters[1].config, three, "TERM")?);
    }
    Ok(Figures { measured, others, gaps })
}

/// Kills or stops a leader under write load. Returns the longest write gap in milliseconds.
fn gap(config: &ClientConfig, cluster: &LocalCluster, signal: &str) -> Result<f64, BenchError> {
    with_client(config, async |client| {
        let successes = write_through_failover(client, cluster, signal, BEFORE, AFTER).await?;
        until_healthy(client).await?;
        Ok(longest(successes.iter().map(|success| success.at)))
    })
}

/// The longest time without a success after the signal, in milliseconds.
fn longest(successes: impl IntoIterator<Item = Duration>) -> f64 {
    let since_signal = successes.into_iter().filter_map(|at| at.checked_sub(BEFORE));
    // A write that ends after the measurement still closes its gap.
    let times: Vec<Duration> = since_signal.collect();
    let end = times.last().map_or(AFTER, |last| AFTER.max(*last));
    pace::longest_gap(times.into_iter(), end).lasted.as_secs_f64() * 1000.0
}

fn print(Figures { measured, others, gaps }: &Figures) {
    println!("{:<34} {:>9} {:>9} {:>9} {:>10}", "", "in flight", "p50 us", "p99 us", "per second");
    for (Phase { name, in_flight, .. }, rounds) in PHASES.iter().zip(measured) {
        let of = |figure: fn(&PhaseResult) -> f64| median(rounds.iter().map(figure).collect());
        match (of(|round| round.p50_us), of(|round| round.p99_us), of(|round| round.per_second)) {
            (Some(p50_us), Some(p99_us), Some(per_second)) => {
                println!("{name:<34} {in_flight:>9} {p50_us:>9.0} {p99_us:>9.0} {per_second:>10.0}");
            }
            _ => println!("{name:<34} {in_flight:>9} {:>9}", "NOT RUN"),
        }
    }
    print_peers(others);
    print_gaps(gaps);
    for ratio in RATIOS {
        match ratio.of(measured) {
            Some(found) => println!("{}", (ratio.goal)(ratio.name.to_owned(), found, ratio.bound)),
            None => println!("{}: {:.2}, NOT RUN", ratio.name, ratio.bound),
        }
    }
}

fn print_peers(peers: &[(System, Result<String, String>)]) {
    for (system, about) in peers {
        match about {
            Ok(about) => println!("compared with {about}"),
            Err(reason) => println!("compared with {system}: NOT RUN, {reason}"),
        }
    }
}

fn print_gaps(gaps: &Gaps) {
    let kinds =
        [("SIGKILL", &gaps.kill, KILL_GAP_MS_MAX), ("a graceful shutdown", &gaps.stop, STOP_GAP_MS_MAX)];
    for (name, gaps, bound) in kinds {
        let Some(median) = median(gaps.clone()) else {
            println!("gap after {name} of a leader: NOT RUN, no failovers were asked for");
            continue;
        };
        let all: Vec<String> = gaps.iter().map(|gap| format!("{gap:.0}")).collect();
        println!("gap after {name} of a leader, ms: median {median:.0} ({})", all.join(" "));
        let worst = gaps.iter().copied().fold(0.0, f64::max);
        println!("{}", Goal::at_most(format!("longest gap after {name}, ms, at most"), worst, bound));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::Tally;

    #[test]
    fn the_longest_gap_counts_from_the_moment_and_to_the_end() {
        let at = |ms: u64| BEFORE + Duration::from_millis(ms);
        assert_eq!(longest([at(10), at(1210), at(1220), at(4900)]), 3680.0);
        assert_eq!(longest([at(4000)]), 4000.0);
        assert_eq!(longest([]), AFTER.as_secs_f64() * 1000.0);
    }

    #[test]
    fn every_ratio_names_existing_phases() {
        for ratio in &RATIOS {
            for work in [THREE_PUT, ratio.other] {
                let phase = &PHASES[index(work, ratio.in_flight)];
                assert!(phase.name.ends_with("put, 1 KiB"), "{}", phase.name);
            }
            assert!(ratio.name.contains(&format!("at {} in flight", ratio.in_flight)), "{}", ratio.name);
            let is_met = |measured| (ratio.goal)(ratio.name.to_owned(), measured, ratio.bound).met;
            assert_eq!(is_met(ratio.bound + 1.0), ratio.name.ends_with("at least"));
            assert_eq!(is_met(ratio.bound - 0.1), ratio.name.ends_with("at most"));
        }
    }

    #[test]
    fn a_ratio_is_the_median_of_the_rounds_ratios_or_nothing() {
        let round =
            |p50_us: f64| PhaseResult { p50_us, ..Tally::default().measure(Duration::from_secs(1), None) };
        let mut measured: Vec<Vec<PhaseResult>> = PHASES.iter().map(|_| Vec::new()).collect();
        measured[index(THREE_PUT, 1)] = [10.0, 90.0, 20.0].map(round).into();
        assert_eq!(RATIOS[1].of(&measured), None);
        measured[index(ETCD, 1)] = [20.0, 100.0, 100.0].map(round).into();
        assert_eq!(RATIOS[1].of(&measured), Some(0.5));
    }
}
