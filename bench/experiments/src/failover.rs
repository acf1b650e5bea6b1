//! `cargo xtask bench failover`: measures and plots one failover as clients observe it.
//!
//! Runs three nodes and a router as processes, with writers on one partition. The leader's node is killed (SIGKILL) or
//! stopped gracefully, and restarted a second later, as by a service manager. The gap is the longest time without a
//! successful write.

use crate::binary::multi_process;
use crate::error::BenchError;
use crate::harness::{DataDirectory, with_client, with_cluster, write_plot};
use crate::native::Preloaded;
use crate::pace::{self, Gap, Success};
use crate::plot::{Marker, Scale, Series, Span, Timeline};
use clap::Args;
use evenkeel_bench::failover::write_through_failover;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long writes go on before the node is stopped, and after.
const BEFORE: Duration = Duration::from_secs(3);
const AFTER: Duration = Duration::from_secs(7);
/// Writes are counted in intervals of this length.
const BUCKET: Duration = Duration::from_millis(100);

/// Arguments of `cargo xtask bench failover`.
#[derive(Args, Clone, Debug)]
pub struct FailoverArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Also plot the results as SVG.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Signal that stops the leader.
    #[arg(long, value_enum, default_value_t = Signal::Kill)]
    signal: Signal,
}

/// The signal that stops a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
enum Signal {
    /// SIGKILL.
    Kill,
    /// SIGTERM: graceful shutdown.
    Term,
}

impl Signal {
    /// The name that `kill` accepts.
    fn name(self) -> &'static str {
        match self {
            Signal::Kill => "KILL",
            Signal::Term => "TERM",
        }
    }

    /// A description for reports.
    fn describe(self) -> &'static str {
        match self {
            Signal::Kill => "SIGKILL",
            Signal::Term => "graceful shutdown",
        }
    }
}

/// Runs the benchmark, prints the gap, and writes the plot if requested.
pub fn run(arguments: &FailoverArguments) -> Result<(), BenchError> {
    let directory = arguments.data.create()?;
    let successes = with_cluster(multi_process(directory.path()), |cluster| {
        with_client(&Preloaded::create(&cluster.client_file())?.config, async |client| {
            write_through_failover(client, cluster, arguments.signal.name(), BEFORE, AFTER).await
        })
    })?;
    let Gap { from, lasted } = pace::longest_gap(successes.iter().map(|success| success.at), BEFORE + AFTER);
    println!(
        "{} writes; {} of the leader after {:.1} s; the longest gap: {:.0} ms, from {:.2} s on",
        successes.len(),
        arguments.signal.describe(),
        BEFORE.as_secs_f64(),
        lasted.as_secs_f64() * 1000.0,
        from.as_secs_f64()
    );
    match &arguments.plot {
        Some(file) => draw(file, arguments.signal, &successes, Gap { from, lasted }),
        None => Ok(()),
    }
}

fn draw(file: &Path, signal: Signal, successes: &[Success], gap: Gap) -> Result<(), BenchError> {
    let steps = pace::steps(successes, BUCKET, BEFORE + AFTER);
    let series = |name: &str, points| [Series { name: name.to_owned(), points }];
    let (rates, slowest) = (series("writes", steps.rates), series("slowest", steps.slowest));
    let marks =
        [Marker { at_seconds: BEFORE.as_secs_f64(), label: format!("{} of the leader", signal.describe()) }];
    let spans = [Span {
        from_seconds: gap.from.as_secs_f64(),
        until_seconds: (gap.from + gap.lasted).as_secs_f64(),
        label: format!("no write succeeded for {:.0} ms", gap.lasted.as_secs_f64() * 1000.0),
    }];
    let title = "writes to one partition with three replicas, counted every 100 ms";
    let panels = [
        Timeline { title, unit: "writes per second", scale: Scale::Linear, series: &rates, marks: &marks },
        Timeline { title: "maximum latency", unit: "ms", scale: Scale::Linear, series: &slowest, marks: &[] },
    ];
    write_plot(file, &panels, &spans)
}
