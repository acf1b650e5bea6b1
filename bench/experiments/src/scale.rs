//! `cargo xtask bench scale`: counts that must stay bounded as clusters and data grow, each at two sizes.
//!
//! Every experiment starts its own node processes and reads their metrics. docs/benchmark-methods.md#scale has the methods.

mod network;
mod replication;
mod storage;

use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, temporary_directory, until_interrupted};
use clap::{Args, ValueEnum};
use evenkeel_bench::large::{cluster, report, table};
use evenkeel_client_core::Client;
use futures_util::future::LocalBoxFuture;
use report::{Counts, Outcome, Output, count};
use std::path::Path;

const FACTORS: [u32; 2] = [1, 10];
const MB: f64 = 1e6;

/// Arguments of `cargo xtask bench scale`.
#[derive(Args, Clone, Debug)]
pub struct ScaleArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Rows to measure, by name or number, separated by commas [default: all].
    #[arg(long, value_name = "ROWS", value_delimiter = ',')]
    rows: Vec<Row>,
    /// Use smaller sizes, with the same bounds.
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Row {
    /// 2: the connection limit, rejoining beside many clients, and control connections.
    #[value(alias = "2")]
    Connections = 2,
    /// 3: links per core and datagrams per put.
    #[value(alias = "3")]
    Batching,
    /// 4: bytes sent and read for a node that missed writes.
    #[value(alias = "4")]
    CatchUp,
    /// 5: the window, parallelism and rate of snapshot transfers.
    #[value(alias = "5")]
    Transfers,
    /// 6: the work of checkpoints, of a start and of an interrupted scrub.
    #[value(alias = "6")]
    Checkpoint,
    /// 7: catalogue rows decoded, and the spread of route lookups.
    #[value(alias = "7")]
    ControlPlane,
}

/// One size of an experiment.
#[derive(Clone, Copy)]
struct Run<'a> {
    directory: &'a Path,
    factor: u32,
    quick: bool,
}

impl Run<'_> {
    async fn start(self, settings: cluster::Settings) -> Result<(cluster::Cluster, Client), BenchError> {
        cluster::Cluster::start(&crate::binary::evenkeel(), self.directory, settings).await
    }

    /// Scales a quantity, given its small size in a full run and in a quick one.
    fn size(self, full: u32, quick: u32) -> u32 {
        self.factor * if self.quick { quick } else { full }
    }
}

type Experiment = for<'a> fn(Run<'a>) -> LocalBoxFuture<'a, Counts>;

const EXPERIMENTS: [(Row, &str, Experiment); 11] = [
    (Row::Connections, "client connections", |run| Box::pin(network::clients(run))),
    (Row::Connections, "control connections", |run| Box::pin(network::control_connections(run))),
    (Row::Batching, "batching", |run| Box::pin(network::batching(run))),
    (Row::CatchUp, "catch-up from the WAL, 3 partitions", |run| Box::pin(replication::within_wal(run, 3))),
    (Row::CatchUp, "catch-up from the WAL, 48 partitions", |run| Box::pin(replication::within_wal(run, 48))),
    (Row::CatchUp, "catch-up beyond the WAL", |run| Box::pin(replication::beyond_wal(run))),
    (Row::Transfers, "transfer window", |run| Box::pin(replication::window(run))),
    (Row::Transfers, "transfer parallelism and rate", |run| Box::pin(replication::parallelism(run))),
    (Row::Checkpoint, "checkpoint, start and scrub", |run| Box::pin(storage::measure(run))),
    (Row::ControlPlane, "control plane (simulated nodes)", |run| Box::pin(rows_decoded(run))),
    (Row::ControlPlane, "metadata serving", |run| Box::pin(network::lookups(run))),
];

/// Runs it and prints the report. Progress goes to stderr.
pub fn run(arguments: &ScaleArguments) -> Result<(), BenchError> {
    arguments.output.check()?;
    let directory = temporary_directory(arguments.data.parent.as_deref())?;
    // Each client has its own socket.
    evenkeel_driver::raise_limits();
    let outcomes = until_interrupted(async { Ok(measure(arguments, directory.path()).await) })?;
    arguments.output.finish(&outcomes)
}

async fn measure(arguments: &ScaleArguments, directory: &Path) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for (row, name, experiment) in EXPERIMENTS {
        if !arguments.rows.is_empty() && !arguments.rows.contains(&row) {
            continue;
        }
        let mut outcome = Outcome { row: Some(row as u8), name, sizes: Vec::new(), error: None };
        for factor in FACTORS {
            eprintln!("measuring {name} at size {factor}");
            match experiment(Run { directory, factor, quick: arguments.quick }).await {
                Ok(counts) => outcome.sizes.push(counts),
                Err(error) => {
                    outcome.error = Some(error.to_string());
                    break;
                }
            }
        }
        arguments.output.show(&outcome);
        outcomes.push(outcome);
    }
    outcomes
}

/// Both sizes must decode as many rows as a catalogue of 1,000 partitions.
async fn rows_decoded(run: Run<'_>) -> Counts {
    let decoded = async |partitions: u32| {
        let simulate = move || evenkeel_control::simulation::rows_decoded_for_one_change(partitions.into());
        tokio::task::spawn_blocking(simulate).await.phase("simulation")?.phase("simulation")
    };
    let (partitions, expected) = (run.size(10_000, 1000), decoded(1000).await? as f64);
    Ok(vec![
        count("partitions", partitions),
        count("rows decoded for one change", decoded(partitions).await? as f64)
            .at_least(expected)
            .at_most(expected),
        count("the same with 1,000 partitions", expected),
    ])
}
