//! Runs the peer systems of the replicated benchmark, one per process.
//!
//! `evenkeel-bench-replicated-peers SYSTEM DIRECTORY` starts etcd, redis or postgresql in the directory and preloads
//! it. It then serves JSON-line requests from `evenkeel bench replicated` on stdin until EOF (see `exchange`). Items,
//! load and statistics come from `evenkeel_load`, so all systems get the same bytes and are measured the same way.
//!
//! `evenkeel-bench-replicated-peers steady SYSTEM DIRECTORY PLAN` starts the system in the plan's cgroups, configured for
//! their memory, and prints its measurement (`evenkeel_load::steady`).
//!
//! `evenkeel-bench-replicated-peers load SCHEME HOST:PORT` drives an existing Redis or etcd for `evenkeel bench run`.
//! It reads the plan from stdin and writes results to stdout (`evenkeel_load::serve`). With `about` instead of `load`,
//! it describes the server.

mod etcd_system;
mod load_etcd;
mod load_redis;
mod postgresql_system;
mod process;
mod puts;
mod records;
mod redis_system;

use evenkeel_load::steady::{self, Background, Driver, Plan};
use evenkeel_load::{
    Dataset, Session, ThreadIndex, closed_loop as load, exchange, items, open_loop, templates,
};
use exchange::{Load, Ready, System};
use load::RunLength;
use load_etcd::Etcd;
use load_redis::Redis;
use serde::Serialize;
use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

pub type Fault = Box<dyn Error + Send + Sync>;

/// Preload concurrency.
const PRELOADERS: u32 = 64;
/// How long a phase may overrun. Without a quorum or a standby, some puts never complete.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// The steady state's load has one thread.
const ONLY_THREAD: ThreadIndex = ThreadIndex { thread: 0, threads: 1, in_flight_max: steady::IN_FLIGHT };
/// Timeout of `about`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A system under test. Dropping it stops its processes.
trait Peer: Sized {
    /// One worker's connection.
    type Connection: Put + 'static;

    /// The same in the steady state.
    type Session: Session;

    /// The bytes that the steady state's load sends per request.
    const LOAD_BATCH_BYTES: u32 = 32 << 10;

    /// Starts it, for the steady state if there is a plan. It is ready for puts on return.
    async fn start(directory: &Path, plan: Option<&Plan>) -> Result<Self, Fault>;

    /// Opens a session for each operation in flight.
    async fn sessions(&self, dataset: &Dataset) -> Result<Vec<Rc<Self::Session>>, Fault>;

    /// The background work that it has completed so far.
    async fn background(&self) -> Result<Background, Fault>;

    /// Its version and the settings that matter.
    fn about(&self) -> String;

    /// Opens connections that are ready for puts.
    async fn connect(&self, connections: u32) -> Result<Vec<Self::Connection>, Fault>;
}

/// A connection to a system.
trait Put {
    /// Puts an item. On return it is durable on all required replicas.
    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault>;
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(fault) => {
            eprintln!("{fault}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Fault> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (system, directory, plan) = match &arguments[..] {
        [system, directory] => (system, directory, None),
        [task, system, directory, plan] if task == "steady" => {
            (system, directory, Some(serde_json::from_str(plan)?))
        }
        [task, scheme, address] => return ask(task, scheme, address),
        _ => return Err("give a system and a directory, or `load`, a scheme and an address".into()),
    };
    std::fs::create_dir_all(directory)?;
    let directory = std::fs::canonicalize(directory)?;
    match system.parse()? {
        System::Etcd => serve::<etcd_system::Etcd>(&directory, plan),
        System::Redis => serve::<redis_system::Redis>(&directory, plan),
        System::Postgresql => serve::<postgresql_system::Postgresql>(&directory, plan),
    }
}

/// Runs `load` or `about` against an existing server.
fn ask(task: &str, scheme: &str, address: &str) -> Result<(), Fault> {
    match (task, scheme) {
        ("load", "redis") => evenkeel_load::serve(&Redis::new(address)?)?,
        ("load", "etcd") => evenkeel_load::serve(&Etcd::new(address))?,
        ("about", "redis") => print_description(Redis::new(address)?.about())?,
        ("about", "etcd") => print_description(Etcd::new(address).about())?,
        _ => return Err(format!("unknown command `{task} {scheme}`").into()),
    }
    Ok(())
}

/// Prints a server's description.
fn print_description(about: impl Future<Output = Result<Vec<String>, Fault>>) -> Result<(), Fault> {
    let description =
        load::runtime()?.block_on(async { tokio::time::timeout(RESPONSE_TIMEOUT, about).await });
    description??.iter().for_each(|fact| println!("{fact}"));
    Ok(())
}

/// Runs a system until the plan is measured, or else until standard input ends.
fn serve<P: Peer>(directory: &Path, plan: Option<Plan>) -> Result<(), Fault> {
    let peer: P = load::runtime()?.block_on(P::start(directory, plan.as_ref()))?;
    if let Some(plan) = plan {
        return load::runtime()?.block_on(measure_steady(&peer, &plan));
    }
    let each = RunLength::Operations(templates::ITEMS / PRELOADERS);
    let filled = measure(&peer, PRELOADERS, Duration::ZERO, |slots| load::run(slots, each))?;
    filled.checked().map_err(|fault| format!("putting all items: {fault}"))?;
    print_json(&Ready { about: peer.about() })?;
    for line in std::io::stdin().lines() {
        let Load { in_flight, seconds, per_second } = serde_json::from_str(&line?)?;
        let lasts = Duration::from_secs_f64(seconds);
        match per_second {
            None => print_json(&measure(&peer, in_flight, lasts, |slots| {
                load::run(slots, RunLength::Time(lasts))
            })?)?,
            Some(rate) => {
                print_json(&measure(&peer, in_flight, lasts, |slots| open_loop::run(slots, rate, lasts))??)?
            }
        }
    }
    Ok(())
}

async fn measure_steady<P: Peer>(peer: &P, plan: &Plan) -> Result<(), Fault> {
    let driver = Driver::new(peer.sessions(&plan.dataset).await?, plan.dataset.items, plan.item_bytes);
    let batch_items = P::LOAD_BATCH_BYTES.div_ceil(plan.item_bytes) as usize;
    let load = driver.load((0..plan.dataset.items).collect(), batch_items);
    let background = async || peer.background().await.map_err(|fault| fault.to_string());
    print_json(&plan.measure(peer.about(), &driver, load, background).await?)
}

/// Measures puts on a fresh runtime, so that no connection survives from an earlier phase.
fn measure<P: Peer, F: Future>(
    peer: &P,
    in_flight: u32,
    lasts: Duration,
    run: impl FnOnce(Vec<puts::Puts<P::Connection>>) -> F,
) -> Result<F::Output, Fault> {
    let within = lasts + STUCK_AFTER;
    load::runtime()?.block_on(async {
        let measured = tokio::time::timeout(within, async {
            let connections = peer.connect(in_flight).await?;
            Ok(run(puts::of(connections)).await)
        });
        measured.await.unwrap_or_else(|_| Err(format!("puts are not answered after {within:?}").into()))
    })
}

fn print_json(what: &impl Serialize) -> Result<(), Fault> {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{}", serde_json::to_string(what)?)?;
    Ok(output.flush()?)
}
