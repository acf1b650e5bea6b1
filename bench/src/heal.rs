//! `evenkeel bench heal`: recovery from permanent node loss, and its impact on clients.
//!
//! Runs six nodes in three zones and a router as processes, under a fixed-rate mixed load. One node is killed; once its
//! replicas are rebuilt, a node in another zone is killed. Both also host the catalogue.

mod recovery;
mod report;
mod traffic;
mod watch;

use crate::arguments::HealArguments;
use crate::error::BenchError;
use crate::generator::{self, Recording, Workload};
use crate::load;
use crate::native;
use crate::quick::temporary_directory;
use crate::replicated::send;
use evenkeel_client::NodeId;
use evenkeel_load::{ArrivalTimes, Arrivals};
use evenkeel_local::{LocalCluster, LocalConfig};
use recovery::{NodeLoss, Recovery};
use report::Report;
use serde::Serialize;
use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::{LocalSet, spawn_blocking};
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
/// Bucket width of the client statistics.
const TURN: Duration = Duration::from_secs(1);
const SEED: u64 = 26;
/// Default load, as a fraction of peak throughput.
const SHARE_OF_MOST: f64 = 1.0 / 3.0;
/// Operations per second that one thread can generate.
const RATES: RangeInclusive<f64> = 1.0..=100_000.0;
/// Ensures that no partition is empty: an empty replica looks like a missing one.
const ITEMS_PER_PARTITION_MIN: f64 = 50.0;
/// Observation time after the last replica is rebuilt.
const AFTER: Duration = Duration::from_secs(5);
/// Time limit of a run.
const LASTS_MAX: Duration = Duration::from_secs(29 * 60);

const QUICK_PARTITIONS: u32 = 30;
const QUICK_GIGABYTES: f64 = 0.05;

/// The run's parameters.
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

/// The loss of a node.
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
    whole_seconds: f64,
    losses: Vec<Loss>,
    looks: Vec<Sample>,
}

/// Runs the benchmark, prints the report, and writes the plot if requested.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if the cluster did not heal or returned an incorrect response.
pub fn run(arguments: &HealArguments) -> Result<(), BenchError> {
    let plan = Plan::new(arguments)?;
    let directory = temporary_directory(arguments.data.as_deref())?;
    println!("measuring in {}", directory.path().display());
    let cluster = LocalCluster::start(LocalConfig {
        nodes: Some(NODES),
        zones: Some(ZONES),
        processes: true,
        replace_after_seconds: Some(REPLACE_AFTER_SECONDS),
        ..LocalConfig::measured(directory.path().to_owned())
    })?;
    let measured = measure(&cluster, &plan);
    // Report the first error, not its consequences.
    let stopped = cluster.stop();
    let report = measured?;
    stopped?;
    print!("{report}");
    if let Some(file) = &arguments.json {
        let json = serde_json::to_string_pretty(&report).map_err(BenchError::in_phase(PHASE))?;
        std::fs::write(file, json).map_err(|source| BenchError::File { path: file.clone(), source })?;
    }
    if let Some(file) = &arguments.plot {
        report.draw(file)?;
    }
    match report.failures() {
        faults if faults.is_empty() => Ok(()),
        faults => Err(BenchError::Check { faults }),
    }
}

impl Plan {
    fn new(arguments: &HealArguments) -> Result<Plan, BenchError> {
        let (partitions, gigabytes, settling, before, max_wait) = match arguments.quick {
            true => (QUICK_PARTITIONS, QUICK_GIGABYTES, 1, 5, 60),
            false => (arguments.partitions, arguments.gigabytes, 20, 60, 600),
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
fn measure(cluster: &LocalCluster, plan: &Plan) -> Result<Report, BenchError> {
    let config = native::config(&cluster.client_file())?;
    let runtime = load::runtime().map_err(BenchError::in_phase(PHASE))?;
    let began = Instant::now();
    let ends = began + LASTS_MAX;
    let prepared = Traffic::prepare(config.clone(), plan.partitions, plan.items);
    let prepared = async { timeout_at(ends.into(), prepared).await };
    let prepared = runtime.block_on(LocalSet::new().run_until(prepared));
    let traffic = prepared.map_err(BenchError::in_phase("putting all items"))??;
    println!("{} items put in {:.0} s", plan.items, began.elapsed().as_secs_f64());
    let watched = |began| {
        let looks = Sampler::start(config.clone(), began).map_err(BenchError::in_phase(PHASE))?;
        Ok::<_, BenchError>(Run { cluster, plan, began, ends, looks })
    };
    // A put needs only two replicas, so the third may lag. Its catch-up reduces throughput.
    let mut filled = watched(Instant::now())?;
    let whole = runtime.block_on(filled.until_whole())?;
    println!("all replicas are in sync {:.0} s later", whole.as_secs_f64());
    // Keep polling during calibration, because polling will also use capacity later.
    let per_second = match plan.per_second {
        Some(per_second) => per_second,
        None => {
            // Puts first only fill the memtables. Sustained throughput shows once flushes must keep up.
            runtime.block_on(traffic.saturate(plan.settling))?;
            runtime.block_on(traffic.saturate(plan.settling))? * SHARE_OF_MOST
        }
    };
    drop(filled);
    println!("{per_second:.0} operations per second from now on");
    let began = Instant::now();
    let recording = Rc::new(RefCell::new(Recording::new(began, Traffic::KINDS, TURN)));
    let run = watched(began)?;
    let seen = runtime.block_on(LocalSet::new().run_until(run.under_load(&traffic, &recording, per_second)));
    runtime.block_on(traffic.close());
    let report = Report::new(plan, &seen?, &recording.borrow());
    Ok(report)
}

/// A healthy cluster and its monitor.
struct Run<'a> {
    cluster: &'a LocalCluster,
    plan: &'a Plan,
    began: Instant,
    ends: Instant,
    looks: Sampler,
}

impl Run<'_> {
    /// Kills the nodes while clients run at this rate.
    async fn under_load(
        mut self,
        traffic: &Rc<Traffic>,
        recording: &Rc<RefCell<Recording>>,
        per_second: f64,
    ) -> Result<Observations, BenchError> {
        let is_over = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&is_over);
        let starts = ArrivalTimes::new(Arrivals::Poisson, SEED, per_second)
            .take_while(move |_| !told.load(Ordering::Relaxed));
        let load = async {
            let ended = generator::run(starts, Rc::clone(traffic), Rc::clone(recording)).await;
            ended.map_err(BenchError::in_phase(PHASE))
        };
        let losses = async {
            let losses = self.lose_nodes().await?;
            is_over.store(true, Ordering::Relaxed);
            Ok::<_, BenchError>(losses)
        };
        let ((whole, losses), ()) = tokio::try_join!(losses, load)?;
        Ok(Observations { per_second, whole_seconds: whole.as_secs_f64(), losses, looks: self.looks.taken })
    }

    /// Returns when the cluster was first healthy, and the losses that followed.
    async fn lose_nodes(&mut self) -> Result<(Duration, Vec<Loss>), BenchError> {
        self.until_whole().await?;
        self.look_on(self.plan.settling).await?;
        let whole = self.began.elapsed();
        self.look_on(self.plan.before).await?;
        let mut losses = Vec::new();
        for &node in self.plan.lost {
            let loss = self.lose(node).await?;
            losses.push(loss);
            if loss.copies_after_seconds.is_none() {
                // Another loss would leave some partitions with one replica and no quorum.
                break;
            }
            self.look_on(AFTER).await?;
        }
        Ok((whole, losses))
    }

    /// Waits until every partition has three in-sync replicas. Returns the time of that observation.
    async fn until_whole(&mut self) -> Result<Duration, BenchError> {
        let max_wait = self.plan.max_wait;
        let Some(whole) = self.until(Duration::ZERO, max_wait, Groups::are_whole).await? else {
            let Groups { all, with_three_copies, .. } =
                self.looks.taken.last().map(|look| look.groups).unwrap_or_default();
            let reason = format!(
                "only {with_three_copies} of {all} partitions have three in-sync replicas after {max_wait:?}"
            );
            return Err(BenchError::Phase { phase: PHASE, reason });
        };
        Ok(whole)
    }

    /// Kills a node permanently and waits for the cluster to heal.
    async fn lose(&mut self, node: u32) -> Result<Loss, BenchError> {
        let (at, max_wait) = (self.began.elapsed(), self.plan.max_wait);
        self.cluster.keep_away(node);
        let pid_file = self.cluster.pid_file(node);
        // On another thread, to avoid stalling the load.
        let killed = spawn_blocking(move || send("KILL", &pid_file).map_err(|error| error.to_string())).await;
        killed.map_err(BenchError::in_phase(PHASE))?.map_err(BenchError::in_phase(PHASE))?;
        let (killed_at, until) = (self.began + at, self.moment(at + max_wait));
        let recovery = self.looks.follow(NodeLoss { node: NodeId(node), at: killed_at, until }).await?;
        let copies = self.until(at, max_wait, Groups::are_whole).await?;
        Ok(Loss {
            node,
            at_seconds: at.as_secs_f64(),
            recovery,
            voters_after_seconds: recovery.voters_after_seconds(),
            copies_after_seconds: copies.map(|ended| (ended - at).as_secs_f64()),
        })
    }

    /// The instant `after` the start, capped at the run's deadline.
    fn moment(&self, after: Duration) -> Instant {
        (self.began + after).min(self.ends)
    }

    /// Waits for a matching poll started at or after `since`. Returns its end time, or `None` after `max_wait`.
    async fn until(
        &mut self,
        since: Duration,
        max_wait: Duration,
        is_wanted: impl Fn(&Groups) -> bool,
    ) -> Result<Option<Duration>, BenchError> {
        while let Some(look) = self.looks.next(self.moment(since + max_wait)).await? {
            if look.begun >= since && is_wanted(&look.groups) {
                return Ok(Some(look.ended));
            }
        }
        Ok(None)
    }

    /// Keeps polling for this duration.
    async fn look_on(&mut self, lasts: Duration) -> Result<(), BenchError> {
        self.until(self.began.elapsed(), lasts, |_| false).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_rates_that_measure_nothing_are_refused() {
        let plan = |partitions, gigabytes, rate| {
            let (data, json, plot, quick, one_loss) = (None, None, None, false, false);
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
