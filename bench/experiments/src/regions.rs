//! `cargo xtask bench regions`: replication lag, backlog drain rate and memory of a global table in two local regions.

mod workload;

use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, block_on, check_seconds, write_report};
use crate::program::{self, Cluster};
use clap::Args;
use evenkeel_load::results::Percentiles;
use serde::Serialize;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::process::Command;
use workload::Workload;

const PHASE: &str = "regions";
const SOURCE: &str = "us-east-1";
const TARGET: &str = "eu-west-1";
/// The lag target is this much above the round trip: 200 ms at 80 ms.
const LAG_ALLOWANCE_MS: u32 = 120;
const DRAIN_RATIO_MIN: f64 = 2.0;
/// Below this share of the planned rate, the other figures would flatter.
const RATE_SHARE_MIN: f64 = 0.95;

/// Arguments of `cargo xtask bench regions`.
#[derive(Args, Clone, Debug)]
pub struct RegionsArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Round trip between the regions.
    #[arg(long, value_name = "MS", default_value_t = 80, value_parser = clap::value_parser!(u32).range(1..=1000))]
    round_trip_ms: u32,
    /// Packet loss in each direction, in percent; one run for each value.
    #[arg(long, value_name = "PERCENT", value_delimiter = ',', default_value = "0,0.1")]
    loss: Vec<f64>,
    /// Item size.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(64..=409_600))]
    item_bytes: u32,
    /// Duration of the saturation and lag measurements.
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// How long the link is cut.
    #[arg(long, value_name = "SECONDS", default_value_t = 30.0)]
    outage_seconds: f64,
    /// Also write the results to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The figures at one loss rate.
#[derive(Default, Serialize)]
struct Measurement {
    loss_percent: f64,
    saturating_per_second: f64,
    /// Achieved over the lag measurement, the outage and the drain.
    writes_per_second: f64,
    lag_samples: usize,
    lag_p50_ms: f64,
    lag_p99_ms: f64,
    backlog_mib: f64,
    drain_seconds: f64,
    /// The rate at which the backlog shrank under continuing writes, over the rate at which it grew.
    drain_ratio: f64,
    /// Of the region that used more.
    memory_peak_mib: u32,
    memory_budget_mib: u32,
    verified_items: u64,
}

/// Runs the benchmark, and fails if a target is missed.
pub fn run(arguments: &RegionsArguments) -> Result<(), BenchError> {
    check_seconds("--seconds", arguments.seconds)?;
    check_seconds("--outage-seconds", arguments.outage_seconds)?;
    if let Some(loss) = arguments.loss.iter().find(|loss| !(0.0..=20.0).contains(*loss)) {
        return Err(BenchError::Argument {
            flag: "--loss",
            reason: format!("must be from 0 to 20, not {loss}"),
        });
    }
    let (program, mut measurements) = (crate::binary::evenkeel(), Vec::new());
    for &loss in &arguments.loss {
        let directory = arguments.data.create()?;
        let data = directory.path().join("regions");
        let delay_us = arguments.round_trip_ms * 500;
        let flags = format!("--regions {SOURCE},{TARGET} --region-delay {delay_us}us --region-loss {loss}");
        let _regions = Cluster::start(&program, &data, &flags.split(' ').collect::<Vec<_>>())?;
        let measurement = Measurement { loss_percent: loss, ..block_on(measure(arguments, &data))? };
        measurement.print(arguments);
        measurements.push(measurement);
    }
    write_report(arguments.json.as_deref(), &measurements)?;
    BenchError::check(measurements.iter().flat_map(|measurement| measurement.misses(arguments)).collect())
}

async fn measure(arguments: &RegionsArguments, data: &Path) -> Result<Measurement, BenchError> {
    let (duration, lag_max) = (Duration::from_secs_f64(arguments.seconds), arguments.lag_max_ms());
    let lag_max = Duration::from_millis(lag_max.into());
    let one_way = Duration::from_millis(arguments.round_trip_ms.into()) / 2;
    let workload = Workload::create(data, arguments.item_bytes as usize).await?;
    let mut result = Measurement { memory_budget_mib: program::memory_mib(), ..Measurement::default() };
    let wait = async {
        tokio::time::sleep(duration).await;
        Ok(())
    };
    result.saturating_per_second = workload.write_during(None, wait).await?;
    workload.catch_up(lag_max).await?;
    let rate = result.saturating_per_second / 3.0;
    let phases = async {
        let lags = workload.sample_lag(duration, one_way).await?;
        result.lag_samples = lags.len();
        let lags = Percentiles::of_times(lags).ok_or("no write was sampled; raise --seconds").phase(PHASE)?;
        (result.lag_p50_ms, result.lag_p99_ms) = (lags.p50_us / 1e3, lags.p99_us / 1e3);
        // If the lag misses its target even without a backlog, the drain ends when it is back at that level.
        let lag_max = lag_max.max(Duration::from_secs_f64(lags.p99_us / 1e6));
        change_link("cut", data).await?;
        let before = workload.written();
        tokio::time::sleep(Duration::from_secs_f64(arguments.outage_seconds)).await;
        result.backlog_mib =
            f64::from(workload.written() - before) * f64::from(arguments.item_bytes) / f64::from(1 << 20);
        let restored = Instant::now();
        change_link("restore", data).await?;
        workload.catch_up(lag_max).await?;
        result.drain_seconds = restored.elapsed().as_secs_f64();
        Ok(())
    };
    result.writes_per_second = workload.write_during(Some(rate), phases).await?;
    result.drain_ratio = arguments.outage_seconds / result.drain_seconds;
    result.memory_peak_mib = peak_mib(data, SOURCE)?.max(peak_mib(data, TARGET)?);
    result.verified_items = workload.verify().await?;
    Ok(result)
}

async fn change_link(action: &str, data: &Path) -> Result<(), BenchError> {
    let mut command = Command::new(crate::binary::evenkeel());
    let output =
        command.args(["dev", "link", action, TARGET, "--data"]).arg(data).output().await.phase(PHASE)?;
    output.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&output.stderr)).phase(PHASE)
}

/// The peak resident memory of a region's process.
fn peak_mib(data: &Path, region: &str) -> Result<u32, BenchError> {
    let pid = fs::read_to_string(data.join(format!("{region}.pid"))).phase(PHASE)?;
    let bytes = crate::machine::proc_bytes(&format!("{}/status", pid.trim()), "VmHWM");
    u32::try_from(bytes.ok_or("a region has exited").phase(PHASE)? >> 20).phase(PHASE)
}

impl RegionsArguments {
    fn lag_max_ms(&self) -> u32 {
        self.round_trip_ms + LAG_ALLOWANCE_MS
    }
}

impl Measurement {
    fn print(&self, arguments: &RegionsArguments) {
        let RegionsArguments { round_trip_ms, item_bytes, outage_seconds, .. } = arguments;
        let Measurement {
            saturating_per_second, writes_per_second, lag_p50_ms, lag_p99_ms, lag_samples, ..
        } = self;
        let Measurement {
            backlog_mib, drain_seconds, drain_ratio, memory_peak_mib, memory_budget_mib, ..
        } = self;
        println!("round trip {round_trip_ms} ms, loss {} %, items of {item_bytes} bytes", self.loss_percent);
        println!("  writes    {writes_per_second:.0} per second; {saturating_per_second:.0} at saturation");
        println!("  lag       p50 {lag_p50_ms:.0} ms, p99 {lag_p99_ms:.0} ms ({lag_samples} samples)");
        println!(
            "  backlog   {backlog_mib:.0} MiB after {outage_seconds} s, drained under load in {drain_seconds:.1} s: \
             {drain_ratio:.1} times as fast as it grew"
        );
        println!("  memory    peak {memory_peak_mib} MiB of {memory_budget_mib} MiB per region");
        println!("  verified  {} items are equal in both regions", self.verified_items);
    }

    fn misses(&self, arguments: &RegionsArguments) -> Vec<String> {
        let lag_max_ms = arguments.lag_max_ms();
        let has_kept_up = self.writes_per_second >= RATE_SHARE_MIN * self.saturating_per_second / 3.0;
        let targets = [
            (has_kept_up, "writes fell below a third of the saturating rate".to_owned()),
            (self.lag_p99_ms < f64::from(lag_max_ms), format!("lag p99 is not below {lag_max_ms} ms")),
            (
                self.drain_ratio >= DRAIN_RATIO_MIN,
                "the backlog drained less than twice as fast as it grew".to_owned(),
            ),
            (self.memory_peak_mib <= self.memory_budget_mib, "memory exceeded the budget".to_owned()),
        ];
        let missed = targets.into_iter().filter(|(is_met, _)| !is_met);
        missed.map(|(_, text)| format!("at {} % loss, {text}", self.loss_percent)).collect()
    }
}
