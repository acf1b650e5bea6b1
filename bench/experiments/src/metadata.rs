//! `cargo xtask bench metadata`: measures the cost of a route lookup per request, and checks that it is independent of the
//! route cache.
//!
//! A high hit rate hides the load that a cold cache would cause, so routers look up every route even when it is cached.
//! Lookups are counted at the servers, because clients cannot know what arrived.

mod counts;
mod flush;
mod gets;
mod map;
mod overhead;
mod propagation;
mod quic;
mod report;
mod world;

use crate::binary::multi_process;
use crate::error::BenchError;
use crate::harness::{DataDirectory, with_cluster, write_report};
use clap::Args;
use evenkeel_local::LocalConfig;
use report::{Measurements, Report};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PHASE: &str = "metadata";
/// Dedicated metadata servers.
const SERVERS: u16 = 2;
/// Write units per second and partition in the split measurement.
const PARTITION_UNITS: u32 = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Arguments of `cargo xtask bench metadata`.
#[derive(Args, Clone, Debug)]
pub struct MetadataArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Also write the results as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also plot lookups and latency over time as SVG.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// A small run of about a minute: fewer partitions, and no split.
    #[arg(long)]
    quick: bool,
    /// Baseline `evenkeel` binary to compare HTTP GetItem throughput with.
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) against: Option<PathBuf>,
}

/// Runs all measurements, prints them, and writes the requested files.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if requests fail or do not cause one lookup each.
pub fn run(arguments: &MetadataArguments) -> Result<(), BenchError> {
    let MetadataArguments { data, quick, .. } = arguments;
    let directory = data.create()?;
    let maps = map::measure(*quick);
    let (quic, news) = with_servers(&directory.path().join("servers"), *quick)?;
    let flush = flush::measure(&directory.path().join("flush"), *quick)?;
    let against = arguments.against.as_deref();
    let price = against.map(|against| overhead::measure(against, data)).transpose()?;
    let report = Report::new(Measurements { maps, quic, news, flush, price });
    report.aims().iter().for_each(|aim| println!("{aim}"));
    write_report(arguments.json.as_deref(), &report)?;
    if let Some(file) = &arguments.plot {
        report.draw(file)?;
    }
    BenchError::check(report.failures())
}

/// Measurements on a cluster with dedicated metadata server processes.
fn with_servers(
    data: &Path,
    is_quick: bool,
) -> Result<(quic::Figures, propagation::PropagationTimes), BenchError> {
    let config = LocalConfig {
        metadata_servers: SERVERS,
        throttle: true,
        partition_units: Some(PARTITION_UNITS),
        ..multi_process(data)
    };
    with_cluster(config, |cluster| Ok((quic::measure(cluster)?, propagation::measure(cluster, is_quick)?)))
}

/// Waits for a condition. Returns the elapsed time, or `None` after `max_wait`.
async fn until(max_wait: Duration, condition: impl AsyncFn() -> bool) -> Option<Duration> {
    let began = Instant::now();
    while !condition().await {
        if began.elapsed() > max_wait {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
    Some(began.elapsed())
}
