//! HTTP load with a cold, warm, flushed and disabled route cache.
//!
//! Runs three nodes and a router as processes, at a fixed request rate over many partitions. The cache state should
//! affect neither metadata servers nor applications.

use super::counts::{self, Count};
use super::gets::Gets;
use super::{PHASE, until};
use crate::binary::multi_process;
use crate::error::{BenchError, InPhase};
use crate::harness::{Background, block_on, send, with_client, with_cluster};
use crate::recording::{Faults, Figures, Recording};
use crate::{native, tables};
use evenkeel_load::Kind;
use evenkeel_local::LocalCluster;
use serde::Serialize;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, sleep_until};

/// Table name prefix.
const TABLES: &str = "flush";
const PARTITIONS: u32 = 10_000;
const QUICK_PARTITIONS: u32 = 1_000;
const PHASE_TIME: Duration = Duration::from_secs(30);
const QUICK_PHASE_TIME: Duration = Duration::from_secs(5);
/// Offered load, as a fraction of peak throughput.
const SHARE_OF_PEAK: f64 = 0.5;
/// How long the cache is disabled in order to flush it.
const FLUSH_TIME: Duration = Duration::from_millis(300);
/// Router restart timeout.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// The configuration key of the route cache size.
const CACHED: &str = "cached_routes = ";

/// Cache states, in measurement order.
pub const PHASES: [&str; 4] = ["cold", "warm", "flushed", "off"];

/// Results of one phase.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Observations {
    /// The cache state.
    pub phase: &'static str,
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
    pub at_seconds: f64,
    /// Request latencies.
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Debug, Serialize)]
pub struct ScenarioResult {
    /// Offered requests per second.
    pub per_second: f64,
    pub phases: Vec<Observations>,
    /// By time.
    pub requests: Vec<Second>,
    /// Time in seconds, and lookups per request.
    pub lookups: Vec<(f64, f64)>,
    /// Failure messages.
    pub faults: Vec<String>,
}

pub fn measure(data: &Path, is_quick: bool) -> Result<ScenarioResult, BenchError> {
    let shown = with_cluster(multi_process(data), |cluster| measure_with(cluster, data, is_quick))?;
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
    let (partitions, lasts) =
        if is_quick { (QUICK_PARTITIONS, QUICK_PHASE_TIME) } else { (PARTITIONS, PHASE_TIME) };
    // Growing the descriptor table later would stall the generator.
    evenkeel_driver::raise_limits();
    let config = native::config(&cluster.client_file())?;
    let began = Instant::now();
    let count =
        with_client(&config, async |client| tables::create_partitions(client, TABLES, partitions).await)?;
    println!("{count} tables of {partitions} partitions created in {:.0} s", began.elapsed().as_secs_f64());
    let gets = Rc::new(Gets::new(cluster.endpoint(), TABLES, count));
    let router = Router { file: data.join("router.toml"), pid_file: data.join("router.pid") };
    block_on(async {
        let per_second = gets.saturate().await? * SHARE_OF_PEAK;
        println!("{per_second:.0} requests per second from now on");
        router.restart(cluster, &gets).await?;
        let began = Instant::now();
        let counting = Background::start("bench-counts", move |stop| counts::poll(&stop, &config, began))?;
        let phases = change_cache(&router, began, lasts);
        let (changed, recording) = gets.experiment().at_rate(per_second, began, phases).await.phase(PHASE)?;
        changed?;
        Ok(shown(&recording, &counting.end()?, lasts, per_second))
    })
}

/// Takes the route cache through all phases.
async fn change_cache(router: &Router, began: Instant, lasts: Duration) -> Result<(), BenchError> {
    // The router has just started, and its cache is warming up.
    sleep_until((began + lasts * 2).into()).await;
    let before = router.set_cache_size("0").await?;
    sleep(FLUSH_TIME).await;
    router.set_cache_size(&before).await?;
    sleep_until((began + lasts * 3).into()).await;
    router.set_cache_size("0").await?;
    sleep_until((began + lasts * 4).into()).await;
    Ok(())
}

/// The router's process.
struct Router {
    file: PathBuf,
    pid_file: PathBuf,
}

impl Router {
    /// Restarts the router and waits until it responds.
    async fn restart(&self, cluster: &LocalCluster, gets: &Gets) -> Result<(), BenchError> {
        let pid = || fs::read_to_string(&self.pid_file).unwrap_or_default();
        let former = pid();
        cluster.restart_router();
        gets.drop_connections();
        let is_back = async || ![former.as_str(), ""].contains(&pid().as_str()) && gets.get(0).await.is_ok();
        let late = || format!("the router did not restart within {RESTART_TIMEOUT:?}");
        until(RESTART_TIMEOUT, is_back).await.map(drop).ok_or_else(late).phase(PHASE)
    }

    /// Sets the route cache size and returns the previous one.
    async fn set_cache_size(&self, size: &str) -> Result<String, BenchError> {
        let (file, pid_file, size) = (self.file.clone(), self.pid_file.clone(), size.to_owned());
        // On another thread, to avoid stalling the load.
        let changed = spawn_blocking(move || {
            let text = fs::read_to_string(&file).map_err(|error| error.to_string())?;
            let (text, before) =
                with_cache_size(&text, &size).ok_or("the router's configuration has no cached_routes")?;
            fs::write(&file, text).map_err(|error| error.to_string())?;
            send("HUP", &pid_file).map_err(|error| error.to_string())?;
            Ok::<String, String>(before)
        });
        changed.await.phase(PHASE)?.phase("router")
    }
}

/// Returns the router configuration with a new cache size, and the previous size.
fn with_cache_size(text: &str, size: &str) -> Option<(String, String)> {
    let line = text.lines().find(|line| line.starts_with(CACHED))?;
    Some((text.replace(line, &format!("{CACHED}{size}")), line[CACHED.len()..].to_owned()))
}

fn shown(recording: &Recording, counts: &[Count], lasts: Duration, per_second: f64) -> ScenarioResult {
    let seen = |(phase, number): (&'static str, u32)| {
        let period: Range<Duration> = lasts * number..lasts * (number + 1);
        Observations {
            phase,
            from_seconds: period.start.as_secs_f64(),
            lookups_per_request: counts::ratio(counts, &period).unwrap_or(f64::NAN),
            figures: recording.figures(Kind::Get, period),
        }
    };
    let second = |(at, figures): (Duration, Figures)| Second { at_seconds: at.as_secs_f64(), figures };
    let fault = |(code, faults): (&String, &Faults)| {
        format!("{} requests failed ({code}), the first one: {}", faults.count, faults.first)
    };
    ScenarioResult {
        per_second,
        phases: PHASES.into_iter().zip(0..).map(seen).collect(),
        requests: recording.over_time(Kind::Get).map(second).collect(),
        lookups: counts::over_time(counts),
        faults: recording.faults().iter().map(fault).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cache_size_changes_in_the_router_config() {
        let text = "[http]\nworkers = 2\n[cluster]\n# Most ways.\ncached_routes = 100000\nzone = \"a\"\n";
        let (none, before) = with_cache_size(text, "0").unwrap();
        assert_eq!((before.as_str(), none.contains("\ncached_routes = 0\n")), ("100000", true));
        assert_eq!(with_cache_size(&none, &before), Some((text.to_owned(), "0".to_owned())));
        assert_eq!(with_cache_size("[http]", "0"), None);
    }

    #[test]
    fn each_phase_has_the_lookups_and_the_latencies_of_its_time() {
        let second = |at: u64| Duration::from_secs(at);
        let mut recording = Recording::default();
        for at in 0..8 {
            recording.end(Kind::Get, second(at), Duration::from_millis(1 + at), &Ok(()));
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
