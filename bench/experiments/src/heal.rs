//! `cargo xtask bench heal`: recovery from permanent node loss, and its impact on clients.
//!
//! Runs six nodes in three zones and a router as processes, under a fixed-rate mixed load. One node is killed; once its
//! replicas are rebuilt, a node in another zone is killed. Both also host the catalogue.

mod recovery;
mod report;
mod traffic;
mod watch;

use crate::binary::multi_process;
use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, block_on, send, with_cluster, write_report};
use crate::native;
use clap::Args;
use evenkeel_client_core::NodeId;
use evenkeel_load::Session;
use evenkeel_local::{LocalCluster, LocalConfig};
use recovery::{NodeLoss, Recovery};
use report::Report;
use serde::Serialize;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;
use traffic::{ITEM_BYTES, Traffic};
use watch::{Groups, Sample, Sampler};

const PHASE: &str = "heal";
const NODES: u16 = 6;
const ZONES: u16 = 3;
/// The nodes that are lost, one after the other. They are in different zones.
const LOST: [u32; 2] = [1, 2];
/// Downtime after which a node is replaced; the minimum allowed.
const REPLACE_AFTER_SECONDS: u32 = 10;
/// Default load, as a fraction of peak throughput.
const SHARE_OF_PEAK: f64 = 1.0 / 3.0;
/// Operations per second that one thread can generate.
const RATES: RangeInclusive<f64> = 1.0..=100_000.0;
/// Ensures that no partition is empty: an empty replica looks like a missing one.
const ITEMS_PER_PARTITION_MIN: f64 = 50.0;
/// Observation time after the last replica is rebuilt.
const AFTER: Duration = Duration::from_secs(5);
/// Time limit of a run.
const DURATION_MAX: Duration = Duration::from_secs(29 * 60);

const QUICK_PARTITIONS: u32 = 30;
const QUICK_GIGABYTES: f64 = 0.05;

/// Arguments of `cargo xtask bench heal`.
#[derive(Args, Clone, Debug)]
pub struct HealArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Minimum number of partitions.
    #[arg(long, value_name = "PARTITIONS", default_value_t = 1_000)]
    partitions: u32,
    /// Total item size; needs ten times as much free disk space.
    #[arg(long, value_name = "GB", default_value_t = 4.0)]
    gigabytes: f64,
    /// Operations per second [default: a third of the measured maximum].
    #[arg(long, value_name = "RATE")]
    rate: Option<f64>,
    /// Stop after recovery from the first node loss.
    #[arg(long)]
    one_loss: bool,
    /// Also write the results as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Also plot replication and client latency over time as SVG.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// A small run of about a minute.
    #[arg(long, conflicts_with_all = ["partitions", "gigabytes"])]
    quick: bool,
}

struct Plan {
    partitions: u32,
    items: u32,
    /// Operations per second; `None` to calibrate.
    per_second: Option<f64>,
    /// The nodes that are lost, one after the other.
    lost: &'static [u32],
    /// Unmeasured warm-up until flushes reach steady state.
    settling: Duration,
    /// Measurement time before a node is killed.
    before: Duration,
    /// Timeout for all partitions to have three replicas.
    max_wait: Duration,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Loss {
    node: u32,
    at_seconds: f64,
    /// How its groups recovered.
    recovery: Recovery,
    /// How long it took until all partitions had three voters again, if they did.
    voters_after_seconds: Option<f64>,
    /// Likewise for three full replicas.
    copies_after_seconds: Option<f64>,
}

/// A run's observations, apart from client statistics.
struct Observations {
    per_second: f64,
    /// When the cluster was first fully healthy.
    healthy_seconds: f64,
    losses: Vec<Loss>,
    samples: Vec<Sample>,
}

/// Runs the benchmark, prints the report, and writes the plot if requested.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if the cluster did not heal or returned an incorrect response.
pub fn run(arguments: &HealArguments) -> Result<(), BenchError> {
    let plan = Plan::new(arguments)?;
    let directory = arguments.data.create()?;
    let config = LocalConfig {
        nodes: Some(NODES),
        zones: Some(ZONES),
        replace_after_seconds: Some(REPLACE_AFTER_SECONDS),
        ..multi_process(directory.path())
    };
    let report = with_cluster(config, |cluster| block_on(measure(cluster, &plan)))?;
    print!("{report}");
    write_report(arguments.json.as_deref(), &report)?;
    if let Some(file) = &arguments.plot {
        report.draw(file)?;
    }
    BenchError::check(report.failures())
}

impl Plan {
    fn new(arguments: &HealArguments) -> Result<Plan, BenchError> {
        let (partitions, gigabytes, settling, before, max_wait) = if arguments.quick {
            (QUICK_PARTITIONS, QUICK_GIGABYTES, 1, 5, 60)
        } else {
            (arguments.partitions, arguments.gigabytes, 20, 60, 600)
        };
        let refuse = |flag, reason| Err(BenchError::Argument { flag, reason });
        if partitions == 0 {
            return refuse("--partitions", "at least one is needed".to_owned());
        }
        let item_gigabytes = ITEM_BYTES as f64 / 1e9;
        let least = f64::from(partitions) * ITEMS_PER_PARTITION_MIN * item_gigabytes;
        let most = f64::from(u32::MAX) * item_gigabytes;
        if !(least..most).contains(&gigabytes) {
            let reason = format!("{partitions} partitions can have {least:.2} to {most:.0}, not {gigabytes}");
            return refuse("--gigabytes", reason);
        }
        if let Some(rate) = arguments.rate.filter(|rate| !RATES.contains(rate)) {
            let reason = format!("{rate} is not between {} and {}", RATES.start(), RATES.end());
            return refuse("--rate", reason);
        }
        Ok(Plan {
            partitions,
            items: (gigabytes / item_gigabytes).round() as u32,
            per_second: arguments.rate,
            lost: if arguments.one_loss { &LOST[..1] } else { &LOST },
            settling: Duration::from_secs(settling),
            before: Duration::from_secs(before),
            max_wait: Duration::from_secs(max_wait),
        })
    }
}

/// Preloads the cluster, then kills nodes under load.
async fn measure(cluster: &LocalCluster, plan: &Plan) -> Result<Report, BenchError> {
    let config = native::config(&cluster.client_file())?;
    let began = Instant::now();
    let ends = began + DURATION_MAX;
    let prepared = Traffic::prepare(config.clone(), plan.partitions, plan.items);
    let traffic = timeout_at(ends.into(), prepared).await.phase("putting all items")??;
    println!("{} items put in {:.0} s", plan.items, began.elapsed().as_secs_f64());
    let watched = |began| {
        let samples = Sampler::start(config.clone(), began).phase(PHASE)?;
        Ok::<_, BenchError>(Run { cluster, plan, began, ends, samples })
    };
    // A put needs only two replicas, so the third may lag. Its catch-up reduces throughput.
    let mut filled = watched(Instant::now())?;
    let healthy = filled.until_healthy().await?;
    println!("all replicas are in sync {:.0} s later", healthy.as_secs_f64());
    // Keep polling during calibration, because polling will also use capacity later.
    let per_second = match plan.per_second {
        Some(per_second) => per_second,
        None => {
            // Puts first only fill the memtables. Sustained throughput shows once flushes must keep up.
            traffic.saturate(plan.settling).await?;
            traffic.saturate(plan.settling).await? * SHARE_OF_PEAK
        }
    };
    drop(filled);
    println!("{per_second:.0} operations per second from now on");
    let began = Instant::now();
    let mut run = watched(began)?;
    let (losses, recording) =
        traffic.experiment().at_rate(per_second, began, run.kill_nodes()).await.phase(PHASE)?;
    traffic.close().await;
    let (healthy, losses) = losses?;
    let seen = Observations {
        per_second,
        healthy_seconds: healthy.as_secs_f64(),
        losses,
        samples: run.samples.taken,
    };
    Ok(Report::new(plan, &seen, &recording))
}

/// A healthy cluster and its monitor.
struct Run<'a> {
    cluster: &'a LocalCluster,
    plan: &'a Plan,
    began: Instant,
    ends: Instant,
    samples: Sampler,
}

impl Run<'_> {
    /// Returns when the cluster was first healthy, and the losses that followed.
    async fn kill_nodes(&mut self) -> Result<(Duration, Vec<Loss>), BenchError> {
        self.until_healthy().await?;
        self.keep_polling(self.plan.settling).await?;
        let healthy = self.began.elapsed();
        self.keep_polling(self.plan.before).await?;
        let mut losses = Vec::new();
        for &node in self.plan.lost {
            let loss = self.kill_node(node).await?;
            losses.push(loss);
            if loss.copies_after_seconds.is_none() {
                // Another loss would leave some partitions with one replica and no quorum.
                break;
            }
            self.keep_polling(AFTER).await?;
        }
        Ok((healthy, losses))
    }

    /// Waits until every partition has three in-sync replicas. Returns the time of that observation.
    async fn until_healthy(&mut self) -> Result<Duration, BenchError> {
        let max_wait = self.plan.max_wait;
        let Some(healthy) = self.until(Duration::ZERO, max_wait, Groups::are_healthy).await? else {
            let Groups { all, with_three_copies, .. } =
                self.samples.taken.last().map(|sample| sample.groups).unwrap_or_default();
            let reason = format!(
                "only {with_three_copies} of {all} partitions have three in-sync replicas after {max_wait:?}"
            );
            return Err(BenchError::Phase { phase: PHASE, reason });
        };
        Ok(healthy)
    }

    /// Kills a node permanently and waits for the cluster to heal.
    async fn kill_node(&mut self, node: u32) -> Result<Loss, BenchError> {
        let (at, max_wait) = (self.began.elapsed(), self.plan.max_wait);
        self.cluster.keep_down(node);
        let pid_file = self.cluster.pid_file(node);
        // On another thread, to avoid stalling the load.
        spawn_blocking(move || send("KILL", &pid_file)).await.phase(PHASE)??;
        let (killed_at, until) = (self.began + at, self.instant(at + max_wait));
        let recovery = self.samples.track(NodeLoss { node: NodeId(node), at: killed_at, until }).await?;
        let copies = self.until(at, max_wait, Groups::are_healthy).await?;
        Ok(Loss {
            node,
            at_seconds: at.as_secs_f64(),
            recovery,
            voters_after_seconds: recovery.voters_after_seconds(),
            copies_after_seconds: copies.map(|ended| (ended - at).as_secs_f64()),
        })
    }

    /// The instant `after` the start, capped at the run's deadline.
    fn instant(&self, after: Duration) -> Instant {
        (self.began + after).min(self.ends)
    }

    /// Waits for a matching poll started at or after `since`. Returns its end time, or `None` after `max_wait`.
    async fn until(
        &mut self,
        since: Duration,
        max_wait: Duration,
        is_wanted: impl Fn(&Groups) -> bool,
    ) -> Result<Option<Duration>, BenchError> {
        while let Some(sample) = self.samples.next(self.instant(since + max_wait)).await? {
            if sample.begun >= since && is_wanted(&sample.groups) {
                return Ok(Some(sample.ended));
            }
        }
        Ok(None)
    }

    /// Keeps polling for this duration.
    async fn keep_polling(&mut self, lasts: Duration) -> Result<(), BenchError> {
        self.until(self.began.elapsed(), lasts, |_| false).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_rates_that_measure_nothing_are_refused() {
        let plan = |partitions, gigabytes, rate| {
            let (data, json, plot, quick, one_loss) = Default::default();
            Plan::new(&HealArguments { data, partitions, gigabytes, rate, one_loss, json, plot, quick })
        };
        let plain = plan(1_000, 4.0, None).unwrap();
        assert_eq!((plain.items, plain.per_second), (1_000_000, None));
        for (refused, flag) in [
            (plan(0, 4.0, None), "--partitions"),
            (plan(1_000, 0.1, None), "--gigabytes"),
            (plan(1_000, f64::NAN, None), "--gigabytes"),
            (plan(1_000, 1e9, None), "--gigabytes"),
            (plan(1_000, 4.0, Some(0.0)), "--rate"),
            (plan(1_000, 4.0, Some(f64::INFINITY)), "--rate"),
        ] {
            let reason = refused.err().expect("it makes no sense").to_string();
            assert!(reason.starts_with(flag), "{reason}");
        }
    }
}
