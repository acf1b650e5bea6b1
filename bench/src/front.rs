//! `evenkeel bench front`: whether large requests delay small ones on other connections.
//!
//! Measures GetItem on a few connections, alone and while another connection sends a few large requests per second:
//! full-page Scans, or 25-item batches near the request size limit. On small machines the results include CPU
//! contention.

use crate::arguments::FrontArguments;
use crate::error::BenchError;
use crate::items::{self, Versions};
use crate::load::{self, RunLength};
use crate::native::Access;
use crate::quick::{check_span, temporary_directory};
use crate::tally::PhaseResult;
use crate::{http, native};
use bytes::Bytes;
use evenkeel_http::{Connections, Endpoint};
use evenkeel_local::{LocalCluster, LocalConfig};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const PHASE: &str = "front";
/// Connections that get items, so that every worker of the router has some.
const CONNECTIONS: u32 = 8;
/// Items per batch, and numbers per item.
const BATCH_ITEMS: u32 = 25;
const BATCH_ITEM_NUMBERS: u32 = 35_000;

/// The background load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackgroundLoad {
    Nothing,
    Scans,
    Batches,
}

const PHASES: [(&str, BackgroundLoad); 3] = [
    ("GetItem by itself", BackgroundLoad::Nothing),
    ("GetItem beside Scans of 1 MB, 10/s", BackgroundLoad::Scans),
    ("GetItem beside batches of 16 MB, 1/s", BackgroundLoad::Batches),
];

/// Runs it and prints the report.
pub fn run(arguments: &FrontArguments) -> Result<(), BenchError> {
    check_span(arguments.seconds, arguments.rounds)?;
    let directory = temporary_directory(arguments.data.as_deref())?;
    println!("measuring in {}", directory.path().display());
    let cluster = LocalCluster::start(LocalConfig::measured(directory.path().join("cluster")))?;
    let measured = measure(&cluster, arguments);
    let stopped = cluster.stop();
    let measured = measured?;
    stopped?;
    println!("{:<38} {:>9} {:>9} {:>9} {:>9}", "", "p50 us", "p99 us", "max us", "large");
    for ((name, _), rounds) in PHASES.iter().zip(&measured) {
        let median = |figure: fn(&Round) -> f64| {
            let mut figures: Vec<f64> = rounds.iter().map(figure).collect();
            figures.sort_by(f64::total_cmp);
            figures[figures.len() / 2]
        };
        let (p50, p99) = (median(|round| round.gets.p50_us), median(|round| round.gets.p99_us));
        let (max, large) = (median(|round| round.gets.max_us), median(|round| f64::from(round.large)));
        println!("{name:<38} {p50:>9.0} {p99:>9.0} {max:>9.0} {large:>9.0}");
    }
    Ok(())
}

/// One phase of one round.
struct Round {
    gets: PhaseResult,
    /// Large requests answered meanwhile.
    large: u32,
}

fn measure(cluster: &LocalCluster, arguments: &FrontArguments) -> Result<Vec<Vec<Round>>, BenchError> {
    let versions = Arc::new(Versions::new());
    native::prepare(&native::config(&cluster.client_file())?, &versions)?;
    let lasting = RunLength::Time(Duration::from_secs_f64(arguments.seconds));
    let mut measured: Vec<Vec<Round>> = PHASES.iter().map(|_| Vec::new()).collect();
    for _ in 0..arguments.rounds {
        for ((_, beside), rounds) in PHASES.iter().zip(&mut measured) {
            let over = AtomicBool::new(false);
            let round = std::thread::scope(|scope| {
                let large = scope.spawn(|| keep_busy(cluster.endpoint(), *beside, &over));
                let gets = http::measure(cluster.endpoint(), Access::Get, CONNECTIONS, lasting, &versions);
                over.store(true, Ordering::Relaxed);
                let large = large.join().expect("sending requests does not panic")?;
                Ok::<Round, BenchError>(Round { gets: gets?, large })
            })?;
            if let Some(reason) = round.gets.faults().into_iter().next() {
                return Err(BenchError::Phase { phase: PHASE, reason });
            }
            rounds.push(round);
        }
    }
    Ok(measured)
}

/// Sends large requests until `over` is set. Returns the number completed.
fn keep_busy(address: SocketAddr, beside: BackgroundLoad, over: &AtomicBool) -> Result<u32, BenchError> {
    let (target, body, every) = match beside {
        BackgroundLoad::Nothing => return Ok(0),
        BackgroundLoad::Scans => {
            ("Scan", format!("{{\"TableName\":\"{}\"}}", items::TABLE), Duration::from_millis(100))
        }
        BackgroundLoad::Batches => ("BatchWriteItem", batch(), Duration::from_secs(1)),
    };
    let (body, router) = (Bytes::from(body), Connections::lazy(Endpoint::plain(address), 1));
    let runtime = load::runtime().map_err(BenchError::in_phase(PHASE))?;
    let mut answered = 0;
    while !over.load(Ordering::Relaxed) {
        let next = Instant::now() + every;
        runtime.block_on(router.ask(target, body.clone())).map_err(BenchError::in_phase(PHASE))?;
        answered += 1;
        while Instant::now() < next && !over.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    Ok(answered)
}

/// A BatchWriteItem that is expensive to parse and encode: many small numbers.
fn batch() -> String {
    let numbers: Vec<String> =
        (0..BATCH_ITEM_NUMBERS).map(|number| format!("{{\"N\":\"{number}\"}}")).collect();
    let list = numbers.join(",");
    let item = |at: u32| {
        format!(
            "{{\"PutRequest\":{{\"Item\":{{\"pk\":{{\"S\":\"large-{at}\"}},\"l\":{{\"L\":[{list}]}}}}}}}}"
        )
    };
    let items: Vec<String> = (0..BATCH_ITEMS).map(item).collect();
    format!("{{\"RequestItems\":{{\"{}\":[{}]}}}}", items::TABLE, items.join(","))
}
