//! HTTP load with a cold, warm, flushed and disabled route cache.
//!
//! Runs three nodes and a router as processes, at a fixed request rate over many partitions. The cache state should
//! affect neither metadata servers nor applications.

use super::counts::{self, Count, Counts};
use super::gets::Gets;
use super::{PHASE, until};
use crate::error::BenchError;
use crate::generator::{self, Figures, Recording, Workload};
use crate::load;
use crate::native;
use crate::replicated::send;
use crate::tables;
use evenkeel_client::{Client, ClientConfig};
use evenkeel_load::{ArrivalTimes, Arrivals};
use evenkeel_local::{LocalCluster, LocalConfig};
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{LocalSet, spawn_blocking};
use tokio::time::{sleep, sleep_until};

/// Table name prefix.
const TABLES: &str = "flush";
const PARTITIONS: u32 = 10_000;
const QUICK_PARTITIONS: u32 = 1_000;
const PHASE_LASTS: Duration = Duration::from_secs(30);
const QUICK_PHASE_LASTS: Duration = Duration::from_secs(5);
const SEED: u64 = 28;
/// Offered load, as a fraction of peak throughput.
const SHARE_OF_MOST: f64 = 0.5;
const TURN: Duration = Duration::from_secs(1);
/// How long the cache is disabled in order to flush it.
const FORGETTING: Duration = Duration::from_millis(300);
/// Router restart timeout.
const BACK_WITHIN: Duration = Duration::from_secs(30);
/// The configuration key of the route cache size.
const CACHED: &str = "cached_routes = ";

/// Cache states, in measurement order.
pub const PHASES: [&str; 4] = ["cold", "warm", "flushed", "off"];

/// Results of one phase.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Observations {
    /// The cache state.
    pub phase: &'static str,
    /// When it began.
    pub from_seconds: f64,
    /// Lookups per request, both counted server-side.
    pub lookups_per_request: f64,
    /// Request latencies.
    #[serde(flatten)]
    pub figures: Figures,
}

/// Results of one second.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Second {
    /// When it began.
    pub at_seconds: f64,
    /// Request latencies.
    #[serde(flatten)]
    pub figures: Figures,
}

/// Results of a run.
#[derive(Debug, Serialize)]
pub struct ScenarioResult {
    /// Offered requests per second.
    pub per_second: f64,
    /// By phase.
    pub phases: Vec<Observations>,
    /// By time.
    pub requests: Vec<Second>,
    /// Time in seconds, and lookups per request.
    pub lookups: Vec<(f64, f64)>,
    /// Failure messages.
    pub faults: Vec<String>,
}

/// Runs it in a directory.
pub fn measure(data: &Path, is_quick: bool) -> Result<ScenarioResult, BenchError> {
    let config = LocalConfig::measured(data.to_owned());
    let cluster = LocalCluster::start(LocalConfig { processes: true, ..config })?;
    let measured = measure_with(&cluster, data, is_quick);
    // Report the first error, not its consequences.
    let stopped = cluster.stop();
    let shown = measured?;
    stopped?;
    for Observations { phase, lookups_per_request, figures, .. } in &shown.phases {
        let Figures { p50_ms, p99_ms, p999_ms, successes, .. } = figures;
        println!(
            "{phase:>8}: {lookups_per_request:.3} lookups per request, p50 {p50_ms:.2} ms, p99 {p99_ms:.2} \
             ms, p99.9 {p999_ms:.2} ms, {successes} requests"
        );
    }
    Ok(shown)
}

fn measure_with(cluster: &LocalCluster, data: &Path, is_quick: bool) -> Result<ScenarioResult, BenchError> {
    let (partitions, lasts) = match is_quick {
        true => (QUICK_PARTITIONS, QUICK_PHASE_LASTS),
        false => (PARTITIONS, PHASE_LASTS),
    };
    // Each request in flight has a connection of its own.
    evenkeel_driver::raise_limits();
    let config = native::config(&cluster.client_file())?;
    let runtime = load::runtime().map_err(BenchError::in_phase(PHASE))?;
    let began = Instant::now();
    let count = runtime.block_on(LocalSet::new().run_until(make_tables(config.clone(), partitions)))?;
    println!("{count} tables of {partitions} partitions created in {:.0} s", began.elapsed().as_secs_f64());
    let gets = Rc::new(Gets::new(cluster.endpoint(), TABLES, count));
    let router = Router { file: data.join("router.toml"), pid_file: data.join("router.pid") };
    let per_second = runtime.block_on(gets.saturate())? * SHARE_OF_MOST;
    println!("{per_second:.0} requests per second from now on");
    runtime.block_on(router.start_anew(&gets))?;
    let began = Instant::now();
    let recording = Rc::new(RefCell::new(Recording::new(began, Gets::KINDS, TURN)));
    let counting = Counts::start(config, began)?;
    let load = under_load(&router, lasts, &gets, &recording, per_second);
    runtime.block_on(LocalSet::new().run_until(load))?;
    Ok(shown(&recording.borrow(), &counting.end()?, lasts, per_second))
}

/// Creates enough tables for `partitions` partitions. Returns the table count.
async fn make_tables(config: ClientConfig, partitions: u32) -> Result<u32, BenchError> {
    let client = Client::connect(config).await.map_err(BenchError::in_phase(PHASE))?;
    let count = partitions.div_ceil(tables::make_first(&client, TABLES).await?);
    tables::make(&client, TABLES, 1..count).await?;
    client.close().await;
    Ok(count)
}

/// Sends requests at a rate, through all phases.
async fn under_load(
    router: &Router,
    lasts: Duration,
    gets: &Rc<Gets>,
    recording: &Rc<RefCell<Recording>>,
    per_second: f64,
) -> Result<(), BenchError> {
    let (began, is_over) = (recording.borrow().began(), Rc::new(Cell::new(false)));
    let told = Rc::clone(&is_over);
    let starts = ArrivalTimes::new(Arrivals::Poisson, SEED, per_second).take_while(move |_| !told.get());
    let load = async {
        let ended = generator::run(starts, Rc::clone(gets), Rc::clone(recording)).await;
        ended.map_err(BenchError::in_phase(PHASE))
    };
    let phases = async {
        // The router has just started, and its cache is warming up.
        sleep_until((began + lasts * 2).into()).await;
        let before = router.remember("0").await?;
        sleep(FORGETTING).await;
        router.remember(&before).await?;
        sleep_until((began + lasts * 3).into()).await;
        router.remember("0").await?;
        sleep_until((began + lasts * 4).into()).await;
        is_over.set(true);
        Ok::<(), BenchError>(())
    };
    tokio::try_join!(phases, load).map(drop)
}

/// The router's process.
struct Router {
    file: PathBuf,
    pid_file: PathBuf,
}

impl Router {
    /// Restarts the router and waits until it responds.
    async fn start_anew(&self, gets: &Gets) -> Result<(), BenchError> {
        let pid = || fs::read_to_string(&self.pid_file).unwrap_or_default();
        let former = pid();
        send("TERM", &self.pid_file)?;
        gets.forget_connections();
        let is_back = async || ![former.as_str(), ""].contains(&pid().as_str()) && gets.get().await.is_ok();
        match until(BACK_WITHIN, is_back).await {
            Some(_) => Ok(()),
            None => {
                let reason = format!("the router did not restart within {BACK_WITHIN:?}");
                Err(BenchError::Phase { phase: PHASE, reason })
            }
        }
    }

    /// Sets the route cache size and returns the previous one.
    async fn remember(&self, ways: &str) -> Result<String, BenchError> {
        let (file, pid_file, ways) = (self.file.clone(), self.pid_file.clone(), ways.to_owned());
        // On another thread, to avoid stalling the load.
        let told = spawn_blocking(move || {
            let text = fs::read_to_string(&file).map_err(|error| error.to_string())?;
            let (text, before) =
                with_ways(&text, &ways).ok_or("the router's configuration has no cached_routes")?;
            fs::write(&file, text).map_err(|error| error.to_string())?;
            send("HUP", &pid_file).map_err(|error| error.to_string())?;
            Ok::<String, String>(before)
        });
        told.await.map_err(BenchError::in_phase(PHASE))?.map_err(BenchError::in_phase("router"))
    }
}

/// Returns the router configuration with a new cache size, and the previous size.
fn with_ways(text: &str, ways: &str) -> Option<(String, String)> {
    let line = text.lines().find(|line| line.starts_with(CACHED))?;
    Some((text.replace(line, &format!("{CACHED}{ways}")), line[CACHED.len()..].to_owned()))
}

fn shown(recording: &Recording, counts: &[Count], lasts: Duration, per_second: f64) -> ScenarioResult {
    let seen = |(phase, number): (&'static str, u32)| {
        let period: Range<Duration> = lasts * number..lasts * (number + 1);
        Observations {
            phase,
            from_seconds: period.start.as_secs_f64(),
            lookups_per_request: counts::ratio(counts, &period).unwrap_or(f64::NAN),
            figures: recording.figures(0, period),
        }
    };
    let second = |(at, figures): (Duration, Figures)| Second { at_seconds: at.as_secs_f64(), figures };
    let fault = |(code, faults): (&&str, &generator::Faults)| {
        format!("{} requests failed ({code}), the first one: {}", faults.count, faults.first)
    };
    ScenarioResult {
        per_second,
        phases: PHASES.into_iter().zip(0..).map(seen).collect(),
        requests: recording.over_time(0).map(second).collect(),
        lookups: counts::over_time(counts),
        faults: recording.faults().iter().map(fault).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_router_remembers_is_changed_in_its_file() {
        let text = "[http]\nworkers = 2\n[cluster]\n# Most ways.\ncached_routes = 100000\nzone = \"a\"\n";
        let (none, before) = with_ways(text, "0").unwrap();
        assert_eq!((before.as_str(), none.contains("\ncached_routes = 0\n")), ("100000", true));
        assert_eq!(with_ways(&none, &before), Some((text.to_owned(), "0".to_owned())));
        assert_eq!(with_ways("[http]", "0"), None);
    }

    #[test]
    fn each_phase_has_the_lookups_and_the_latencies_of_its_time() {
        let second = |at: u64| Duration::from_secs(at);
        let mut recording = Recording::new(Instant::now(), Gets::KINDS, TURN);
        for at in 0..8 {
            let ended = generator::Completion { kind: 0, result: Ok(()) };
            recording.end(second(at), Duration::from_millis(1 + at), ended);
        }
        // In the third phase each request causes two lookups.
        let lookups = [0, 10, 20, 30, 40, 60, 70, 80];
        let count = |(at, lookups): (u64, u64)| Count { at: second(at), requests: 10 * at, lookups };
        let counts: Vec<Count> = (0..).zip(lookups).map(count).collect();
        let shown = shown(&recording, &counts, second(2), 1.0);
        let ratios: Vec<f64> = shown.phases.iter().map(|seen| seen.lookups_per_request).collect();
        assert_eq!(ratios, [1.0, 1.0, 2.0, 1.0]);
        assert_eq!(shown.phases[2].figures.successes, 2);
        assert!(shown.phases[3].figures.longest_ms > 7.0 && shown.faults.is_empty());
    }
}
