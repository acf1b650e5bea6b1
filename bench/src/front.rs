//! `evenkeel bench front`: whether large requests delay small ones on other connections.
//!
//! Measures GetItem on a few connections, alone and while another connection sends a few large requests per second:
//! full-page Scans, or 25-item batches near the request size limit. On small machines the results include CPU
//! contention.

use crate::arguments::FrontArguments;
use crate::error::{BenchError, InPhase};
use crate::harness::{Background, check_span, with_cluster};
use crate::load::{self, RunLength};
use crate::native::{Access, Preloaded};
use crate::tally::PhaseResult;
use crate::{http, items};
use bytes::Bytes;
use evenkeel_http::{Connections, Endpoint};
use evenkeel_local::{LocalCluster, LocalConfig};
use std::net::SocketAddr;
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

pub fn run(arguments: &FrontArguments) -> Result<(), BenchError> {
    check_span(arguments.seconds, arguments.rounds)?;
    let directory = arguments.data.create()?;
    let config = LocalConfig::measured(directory.path().join("cluster"));
    let measured = with_cluster(config, |cluster| measure(cluster, arguments))?;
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
    let (table, router) = (Preloaded::create(&cluster.client_file())?, cluster.endpoint());
    let lasting = RunLength::Time(Duration::from_secs_f64(arguments.seconds));
    let mut measured: Vec<Vec<Round>> = PHASES.iter().map(|_| Vec::new()).collect();
    for _ in 0..arguments.rounds {
        for (&(_, beside), rounds) in PHASES.iter().zip(&mut measured) {
            let large = Background::start("bench-large", move |stop| keep_busy(router, beside, &stop))?;
            let gets = http::measure(router, Access::Get, CONNECTIONS, lasting, &table.versions)?;
            rounds.push(Round { large: large.end()?, gets: gets.checked().phase(PHASE)? });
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
    let runtime = load::runtime().phase(PHASE)?;
    let mut answered = 0;
    while !over.load(Ordering::Relaxed) {
        let next = Instant::now() + every;
        runtime.block_on(router.ask(target, body.clone())).phase(PHASE)?;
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
