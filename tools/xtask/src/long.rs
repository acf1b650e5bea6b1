//! `cargo xtask long PART`: the checks that take minutes or hours, or need more than a toolchain.
//!
//! A part that cannot run says NOT RUN and exits 1: a green run always means that tests ran.

use std::ops::Range;
use std::path::PathBuf;

use crate::failure::Failure;
use crate::run::{Call, SummaryFormat, TestCounts};
use crate::workspace::Workspace;

#[derive(clap::Args)]
pub struct Arguments {
    /// Which checks to run
    #[arg(value_enum)]
    part: Part,
    /// Seeds of the random parts: from A, up to but not including B
    #[arg(long, value_name = "A..B", value_parser = parse_seeds)]
    seeds: Option<Range<u64>>,
    /// Duration of the time-limited parts
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// Item count of `migrate` [default: a million] and `vectors` [default and maximum: 50,000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1000..))]
    items: Option<u64>,
    /// Binary to test [default: a fresh build]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Only one test of `archive`
    #[arg(long, value_enum, value_name = "TEST")]
    only: Option<ArchiveTest>,
    /// Leave the optimised install and the full suite out of `readme`
    #[arg(long)]
    quick: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum ArchiveTest {
    /// CPU and put latency overhead of archiving; needs no S3 server
    Cost,
    /// Point-in-time restore of a million items, then restore of the lost cluster
    Restore,
    /// Nodes are killed while the S3 server fails half the time, and for minutes
    Outage,
    /// After faults the cluster is destroyed, and every backup is restored; needs libfaketime, but no S3 server
    Wipe,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum Part {
    /// SIGKILL while writing, twenty times in a row, on a real cluster
    Crash,
    /// Requests at the API's limits through flush, split, restart, snapshot transfer and restore, 20 seeds
    Limits,
    /// The storage engine on the faulty disk, over many seeds
    Engine,
    /// The deterministic cluster simulator, 20,000 seeds
    Sim,
    /// Search over the consensus core
    Search,
    /// Power cuts replayed from recorded block writes
    Powercut,
    /// Nodes killed, stopped, cut off, damaged, lost, drained and added, each in a network namespace of its own
    Chaos,
    /// Errors, latency and memory with a slow node, a broken path, a noisy neighbour and overload; needs root
    Predictable,
    /// The slowest write of 64 writers in virtual time, with memtables of 16 MiB to 1 GiB; needs about 26 GiB of memory
    WriteStalls,
    /// Every item operation at five times capacity, with each process capped at its configured memory; needs root
    Overload,
    /// Three unequal ext4 or XFS disks are filled, and then freed as the errors advise, with kills; needs root
    FullDisk,
    /// Global tables: 2,000 simulator seeds, then an outage of one of three regions in network namespaces
    Regions,
    /// Real clients of the HTTP API, installed into a temporary directory
    Clients,
    /// The documented nginx and haproxy configurations, with a router stopped under load
    Proxies,
    /// boto3's retries of batches and table changes through lost responses, throttling and kills
    Retries,
    /// The SDKs of five languages behind a proxy that loses responses
    SdkRetries,
    /// OpenTofu applies encryption, resource policies and replicas without drift
    Opentofu,
    /// Encryption at rest with the root key in a real Vault or OpenBao
    Vault,
    /// Live migration there and back under writes, splits and kills; moto's server; a Lambda Powertools handler
    Migrate,
    /// Vector search on real embeddings: recall under faults, cost, and the stores of LangChain and Haystack
    Vectors,
    /// The Python package over the native client, built and installed into a temporary directory
    Python,
    /// The client's crates, packaged and used by a program outside the checkout
    Crates,
    /// Random requests compared with an emulator that is checked against the real service
    Oracle,
    /// Fuzzing of every parser
    Fuzz,
    /// The package on a fresh Debian 12: its services under systemd, and its container
    Packages,
    /// The README's commands, run verbatim on a fresh clone, with their times
    Readme,
    /// The operations guide, run verbatim on separate machines: from installation to an upgrade under load
    Guide,
    /// From the newest release to this commit and back, one process after the other, under load
    Upgrade,
    /// Thirty machines replaced in both orders under load, trusting only /readyz, beside a canary
    Replacements,
    /// A game day on five machines in three zones; a zone is lost
    Gameday,
    /// New versions zone by zone: a good one, and broken ones that must roll back
    Rollout,
    /// The Helm chart on a real kubelet, under load: upgrades, a lost volume, scaling, workload identity; needs root
    Kubernetes,
    /// The console in Chromium: desktop, mobile and dark mode
    Console,
    /// Archives on a real S3 server that fails half the time, a restore drill, and what archiving costs
    Archive,
    /// Metrics of every kind of process, the rules and the dashboard, checked by promtool and Prometheus
    Prometheus,
    /// An aarch64 build under QEMU: the demo, the tests of formats and SIMD kernels, and data written on x86-64
    Arm,
    /// The machine code of `cargo run` and of `cargo install`, against their limits
    Size,
    /// The instructions per item of the release build, against the accepted counts; needs valgrind
    Instructions,
    /// Every lock file against RustSec's security advisories; needs cargo-deny and the network
    Advisories,
}

/// Runs one part and prints how many tests ran.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let binary = match &arguments.binary {
        // Tests run in the workspace's root, wherever this was typed.
        Some(file) => std::path::absolute(file).map_err(Failure::file(file))?,
        None => workspace.program(arguments.part.profile())?,
    };
    let calls = calls(arguments, &binary.to_string_lossy());
    if arguments.binary.is_some() && !calls.iter().any(tests_program) {
        let what = format!("long {} --binary", name(arguments.part));
        return Err(Failure::not_run(what, "this part compiles what it tests"));
    }
    if arguments.only.is_some() && arguments.part != Part::Archive {
        let what = format!("long {} --only", name(arguments.part));
        return Err(Failure::not_run(what, "only `archive` has tests that can be chosen"));
    }
    if arguments.quick && arguments.part != Part::Readme {
        let what = format!("long {} --quick", name(arguments.part));
        return Err(Failure::not_run(what, "only `readme` has a quick form"));
    }
    let mut counts = TestCounts::default();
    let mut outcome = Ok(());
    for call in calls {
        let is_plain = call.words[0] == "bash" || call.words[1] == "xtask";
        let closing = if is_plain { SummaryFormat::Plain } else { SummaryFormat::Cargo };
        let (more, result) = call.run_counted(&workspace.root, closing);
        counts += more;
        outcome = result;
        if outcome.is_err() {
            break;
        }
    }
    println!("long {}: {counts}", name(arguments.part));
    outcome?;
    match counts {
        TestCounts { passed: 0, failed: 0, .. } => {
            Err(Failure::not_run(format!("long {}", name(arguments.part)), "it ran no test"))
        }
        TestCounts { failed: 0, .. } => Ok(()),
        TestCounts { failed, .. } => Err(Failure::Tests { failed }),
    }
}

/// Whether a call is passed the binary to test.
fn tests_program(call: &Call) -> bool {
    call.environment.iter().any(|(name, _)| *name == "EVENKEEL_BINARY")
}

/// What a part runs, in order. Parts on real processes test `binary`, which is built first unless it was named.
fn calls(arguments: &Arguments, binary: &str) -> Vec<Call> {
    let build = arguments
        .binary
        .is_none()
        .then(|| Call::new(&format!("cargo build --profile {}", arguments.part.profile())));
    let on_program = |call: Call| -> Vec<Call> {
        let call = arguments.configure(call.with("EVENKEEL_BINARY", binary));
        build.iter().cloned().chain([call]).collect()
    };
    match arguments.part {
        Part::Crash => {
            let line = "cargo test --profile quick -p evenkeel-cluster-tests --test exclusive crash:: -- --nocapture";
            on_program(Call::new(line).with("EVENKEEL_LONG", 1))
        }
        Part::Replacements => {
            let line = "cargo test --workspace --test cluster unattended::rotation:: -- --nocapture";
            on_program(Call::new(line).with("EVENKEEL_LONG", 1))
        }
        Part::Limits => {
            let line = "cargo test --workspace --test exclusive limits:: -- --nocapture";
            on_program(Call::new(line).with("EVENKEEL_LONG", 1))
        }
        Part::Engine => {
            let line = "cargo test --profile quick -p evenkeel-storage -- --nocapture";
            vec![arguments.configure(Call::new(line).with("EVENKEEL_LONG", 1))]
        }
        Part::Search => {
            let line = "cargo test --profile quick -p evenkeel-paxos --test search -- --nocapture";
            let search = arguments.configure(Call::new(line).with("EVENKEEL_LONG", 1));
            vec![search, Call::new("bash node/replication/paxos/spec/check.sh")]
        }
        Part::Predictable => on_program(Call::new("bash tests/cluster/predictable/run.sh")),
        Part::WriteStalls => {
            let line =
                "cargo test --profile quick -p evenkeel-node-tests --test all write_stalls:: -- --nocapture";
            vec![arguments.configure(Call::new(line).with("EVENKEEL_LONG", 1))]
        }
        Part::Overload => on_program(Call::new("bash tests/cluster/overload/run.sh")),
        Part::FullDisk => on_program(Call::new("bash tests/cluster/full_disk/run.sh")),
        Part::Clients => on_program(Call::new("bash tests/cluster/clients/run.sh")),
        Part::Proxies => on_program(Call::new("bash tests/cluster/proxies/run.sh")),
        Part::Retries => on_program(Call::new("bash tests/cluster/retries/run.sh")),
        Part::SdkRetries => on_program(Call::new("bash tests/cluster/retries/sdks.sh")),
        Part::Opentofu => on_program(Call::new("bash tests/cluster/opentofu/run.sh")),
        Part::Vault => on_program(Call::new("bash tests/cluster/vault/run.sh")),
        Part::Kubernetes => on_program(Call::new("bash tests/cluster/kubernetes/run.sh")),
        Part::Migrate => on_program(Call::new("bash tests/cluster/migrate/run.sh")),
        Part::Vectors => on_program(Call::new("bash tests/cluster/vectors/run.sh")),
        Part::Python => on_program(Call::new("bash router/client/python/run.sh")),
        Part::Crates => vec![Call::new("bash tools/package/crates.sh")],
        Part::Oracle => on_program(Call::new("bash tests/cluster/oracle/run.sh")),
        Part::Fuzz => vec![arguments.configure(Call::new("bash tests/fuzz/run.sh"))],
        Part::Packages => vec![Call::new("bash tests/cluster/packages/run.sh")],
        Part::Readme => {
            let call = Call::new("bash tests/cluster/readme/run.sh");
            vec![if arguments.quick { call.with("EVENKEEL_QUICK", 1) } else { call }]
        }
        Part::Guide => vec![Call::new("bash tests/cluster/guide/run.sh")],
        Part::Upgrade => on_program(Call::new("bash tests/cluster/upgrade/run.sh")),
        Part::Gameday => vec![arguments.configure(Call::new("bash tests/cluster/gameday/run.sh"))],
        Part::Rollout => vec![Call::new("bash tests/cluster/rollout/run.sh")],
        Part::Console => on_program(Call::new("bash tests/cluster/console/run.sh")),
        Part::Prometheus => on_program(Call::new("bash tests/cluster/prometheus/run.sh")),
        Part::Arm => on_program(Call::new("bash tests/cluster/arm/run.sh")),
        Part::Archive => {
            let call = Call::new("bash tests/cluster/archive/run.sh");
            on_program(match arguments.only {
                Some(test) => call.with("EVENKEEL_ONLY", name(test)),
                None => call,
            })
        }
        Part::Sim => {
            let line =
                "cargo test --profile quick -p evenkeel-sim --test sim -- seeds:: full_disks:: --nocapture";
            vec![arguments.configure(Call::new(line).with("EVENKEEL_LONG", 1))]
        }
        Part::Chaos => {
            let both = Call::new(
                "cargo build --profile quick -p evenkeel -p evenkeel-cluster-tests --features evenkeel-cluster-tests/rigs",
            );
            let call = Call::new("bash tests/cluster/chaos/run.sh").with("EVENKEEL_BINARY", binary);
            let line = "cargo test --profile quick -p evenkeel-cluster-tests --test exclusive failover:: -- --nocapture";
            let import = Call::new(line).with("EVENKEEL_LONG", 1).with("EVENKEEL_BINARY", binary);
            vec![both, import, arguments.configure(call)]
        }
        Part::Regions => {
            let line = "cargo test --profile quick -p evenkeel-sim --test sim regions:: -- --nocapture";
            let seeds = arguments.configure(Call::new(line).with("EVENKEEL_LONG", 1));
            [vec![seeds], on_program(Call::new("bash tests/cluster/regions/run.sh"))].concat()
        }
        Part::Size => vec![Call::new("cargo xtask size")],
        Part::Instructions => {
            let run = format!("{binary}-counts.json");
            // Batches depend on the number of CPUs, and the accepted counts must hold on any machine.
            let count = Call::new("bench cost --instructions --json").arguments(&[&run]);
            let count = count.under(&["taskset", "--cpu-list", "0", binary]);
            [on_program(count), vec![Call::new("cargo xtask counts check").arguments(&[run])]].concat()
        }
        Part::Advisories => vec![Call::new("bash tools/xtask/advisories.sh")],
        Part::Powercut => on_program(Call::new("bash tests/cluster/powercut/run.sh")),
    }
}

impl Part {
    /// The profile of the tested binary. Only a part that publishes timings or counts waits for LTO.
    fn profile(self) -> &'static str {
        match self {
            Part::Archive | Part::Migrate | Part::Overload | Part::Predictable | Part::Vectors => "dist",
            Part::Instructions => "release",
            _ => "quick",
        }
    }
}

impl Arguments {
    /// Hands the options to the tests, which read them from the environment.
    fn configure(&self, call: Call) -> Call {
        let call = match &self.seeds {
            Some(seeds) => call.with("EVENKEEL_SEEDS", format!("{}..{}", seeds.start, seeds.end)),
            None => call,
        };
        let call = match self.items {
            Some(items) => call.with("EVENKEEL_ITEMS", items),
            None => call,
        };
        match self.minutes {
            Some(minutes) => call.with("EVENKEEL_MINUTES", minutes),
            None => call,
        }
    }
}

/// A part or a test, as it is typed.
fn name(choice: impl clap::ValueEnum) -> String {
    choice.to_possible_value().expect("no choice is skipped").get_name().to_owned()
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text.split_once("..").ok_or("expected A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    let seeds = number(start)?..number(end)?;
    if seeds.is_empty() {
        return Err("the range is empty".to_owned());
    }
    Ok(seeds)
}

#[cfg(test)]
mod tests {
    use clap::{Parser, ValueEnum};

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Line::try_parse_from(["long"].into_iter().chain(line.split_whitespace())).map(|line| line.arguments)
    }

    #[test]
    fn options_reach_the_tests_through_the_environment() {
        let lines = |line: &str| -> Vec<String> {
            calls(&parse(line).unwrap(), "evenkeel").iter().map(Call::line).collect()
        };
        assert_eq!(
            lines("engine --seeds 3..9"),
            [
                "EVENKEEL_LONG=1 EVENKEEL_SEEDS=3..9 cargo test --profile quick -p evenkeel-storage -- --nocapture"
            ]
        );
        assert_eq!(
            lines("crash --minutes 2")[1],
            "EVENKEEL_LONG=1 EVENKEEL_BINARY=evenkeel EVENKEEL_MINUTES=2 cargo test --profile quick -p evenkeel-cluster-tests --test exclusive crash:: -- --nocapture"
        );
        assert_eq!(
            lines("search --seeds 0..7"),
            [
                "EVENKEEL_LONG=1 EVENKEEL_SEEDS=0..7 cargo test --profile quick -p evenkeel-paxos --test search -- --nocapture",
                "bash node/replication/paxos/spec/check.sh"
            ]
        );
        assert_eq!(
            lines("clients"),
            ["cargo build --profile quick", "EVENKEEL_BINARY=evenkeel bash tests/cluster/clients/run.sh"]
        );
        assert_eq!(lines("python")[1], "EVENKEEL_BINARY=evenkeel bash router/client/python/run.sh");
        assert_eq!(
            lines("clients --binary a/b"),
            ["EVENKEEL_BINARY=evenkeel bash tests/cluster/clients/run.sh"],
            "nothing is built"
        );
        assert_eq!(
            lines("chaos --minutes 30 --seeds 4..5")[2],
            "EVENKEEL_BINARY=evenkeel EVENKEEL_SEEDS=4..5 EVENKEEL_MINUTES=30 bash tests/cluster/chaos/run.sh"
        );
        assert_eq!(
            lines("powercut --seeds 4..6")[1],
            "EVENKEEL_BINARY=evenkeel EVENKEEL_SEEDS=4..6 bash tests/cluster/powercut/run.sh"
        );
        assert_eq!(lines("packages"), ["bash tests/cluster/packages/run.sh"]);
        assert_eq!(lines("guide"), ["bash tests/cluster/guide/run.sh"]);
        assert_eq!(
            lines("upgrade --minutes 5")[1],
            "EVENKEEL_BINARY=evenkeel EVENKEEL_MINUTES=5 bash tests/cluster/upgrade/run.sh"
        );
        assert_eq!(lines("gameday --minutes 10"), ["EVENKEEL_MINUTES=10 bash tests/cluster/gameday/run.sh"]);
        assert_eq!(lines("rollout"), ["bash tests/cluster/rollout/run.sh"]);
        assert_eq!(lines("console")[1], "EVENKEEL_BINARY=evenkeel bash tests/cluster/console/run.sh");
        assert_eq!(lines("archive")[1], "EVENKEEL_BINARY=evenkeel bash tests/cluster/archive/run.sh");
        assert_eq!(
            lines("archive --only cost")[1],
            "EVENKEEL_ONLY=cost EVENKEEL_BINARY=evenkeel bash tests/cluster/archive/run.sh"
        );
        assert_eq!(lines("fuzz --minutes 9"), ["EVENKEEL_MINUTES=9 bash tests/fuzz/run.sh"]);
        assert_eq!(
            lines("oracle --seeds 0..9")[1],
            "EVENKEEL_BINARY=evenkeel EVENKEEL_SEEDS=0..9 bash tests/cluster/oracle/run.sh"
        );
    }

    #[test]
    fn parts_on_real_processes_can_be_given_a_program() {
        let tested = Part::value_variants()
            .iter()
            .filter(|part| {
                let arguments = parse(&format!("{} --binary evenkeel", name(**part))).unwrap();
                calls(&arguments, "evenkeel").iter().any(tests_program)
            })
            .map(|part| name(*part));
        assert_eq!(
            tested.collect::<Vec<_>>(),
            [
                "crash",
                "limits",
                "powercut",
                "chaos",
                "predictable",
                "overload",
                "full-disk",
                "regions",
                "clients",
                "proxies",
                "retries",
                "sdk-retries",
                "opentofu",
                "vault",
                "migrate",
                "vectors",
                "python",
                "oracle",
                "upgrade",
                "replacements",
                "kubernetes",
                "console",
                "archive",
                "prometheus",
                "arm",
                "instructions"
            ]
        );
    }

    #[test]
    fn invalid_parts_and_ranges_are_rejected() {
        for line in
            ["", "everything", "sim --seeds 3", "sim --seeds 9..3", "sim --seeds a..b", "sim --minutes 0"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
