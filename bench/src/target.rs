//! Load targets: Evenkeel over its native protocol or HTTP, any DynamoDB endpoint, or a peer system.

mod access;
pub(crate) mod echo;
pub(crate) mod http;
pub mod native;
mod ownership;
mod peer;
mod slowest;
#[cfg(test)]
mod smoke_tests;

use self::http::Http;
use self::native::Native;
use crate::error::{BenchError, InPhase};
use crate::load;
pub use access::AccessArguments;
use clap::Args;
pub use evenkeel_http::{Address, Protocol};
pub use evenkeel_load::items;
use evenkeel_load::{Interval, LoadError, Plan};
pub use slowest::Slowest;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

/// Timeout for a target's self-description.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments that say what is measured.
#[derive(Args, Clone, Debug)]
pub struct TargetArguments {
    /// What to measure: quic://HOST:PORT (a shard of any node), http://HOST:PORT or https://HOST:PORT (a router, or any
    /// other DynamoDB endpoint), redis://HOST:PORT or etcd://HOST:PORT. `quic://` alone is the cluster of --cluster.
    #[arg(long, value_name = "URL", default_value = "quic://")]
    pub target: Address,
    /// Connection options.
    #[command(flatten)]
    pub access: AccessArguments,
}

/// Executes a plan on any target. Calls `watch` with results every second and at the end of each stage.
///
/// # Errors
/// If the load cannot start. Later failures are part of the results.
pub fn measure(
    address: &Address,
    access: &AccessArguments,
    plan: &Plan,
    stop: &AtomicBool,
    slowest: &Arc<Slowest>,
    watch: impl FnMut(Interval),
) -> Result<(), BenchError> {
    let fault = BenchError::of_target::<LoadError>("load");
    match address.protocol {
        Protocol::Quic => {
            let target = Native::new(address, access, plan.timeout)?;
            evenkeel_load::run(&target, plan, stop, watch).map_err(fault)
        }
        Protocol::Http | Protocol::Https => {
            let target = Http::new(address, access)?.reporting_to(slowest);
            // Each request in flight has a connection of its own.
            evenkeel_driver::raise_limits();
            evenkeel_load::run(&target, plan, stop, watch).map_err(fault)
        }
        Protocol::Redis | Protocol::Etcd => peer::measure(address, access, plan, stop, watch),
    }
}

/// Checks that a load may write to a table, as preparing a target does, but creates none.
///
/// # Errors
/// The table may be an application's.
pub fn check_table(address: &Address, access: &AccessArguments, table: &str) -> Result<(), BenchError> {
    const PHASE: &str = "table";
    let runtime = load::runtime().phase(PHASE)?;
    let checked = match address.protocol {
        Protocol::Quic => evenkeel_tasks::block_on(
            &runtime,
            Native::new(address, access, RESPONSE_TIMEOUT)?.check_table(table),
        ),
        Protocol::Http | Protocol::Https => {
            evenkeel_tasks::block_on(&runtime, Http::new(address, access)?.check_table(table))
        }
        // They have no tables, and a load writes only keys of the form PREFIX:DIGITS:DIGITS.
        Protocol::Redis | Protocol::Etcd => Ok(()),
    };
    checked.map_err(BenchError::of_target(PHASE))
}

/// Adds the slow requests that a cluster has retained since a time. A native client's responses have no ids.
pub fn add_retained(address: &Address, access: &AccessArguments, since: SystemTime, slowest: &Slowest) {
    let Some(runtime) = load::runtime().ok().filter(|_| address.protocol == Protocol::Quic) else { return };
    let retained = async { Native::new(address, access, RESPONSE_TIMEOUT).ok()?.slowest_since(since).await };
    for request in evenkeel_tasks::block_on(&runtime, async { timeout(RESPONSE_TIMEOUT, retained).await })
        .into_iter()
        .flatten()
        .flatten()
    {
        let record = evenkeel_client_core::SlowRecord::parse(&request.what);
        let describe =
            || record.map(|record| format!("{} {}: {}", record.operation, request.id, record.main_stages()));
        slowest.record(Duration::from_nanos(request.took_ns), describe);
    }
}

/// The target's self-description, one fact per line; may be empty.
pub fn about(address: &Address, access: &AccessArguments) -> Vec<String> {
    let Ok(runtime) = load::runtime() else { return Vec::new() };
    let description = async {
        match address.protocol {
            Protocol::Quic => Native::new(address, access, RESPONSE_TIMEOUT).ok()?.about().await.ok(),
            Protocol::Http | Protocol::Https => Http::new(address, access).ok()?.about().await.ok(),
            Protocol::Redis | Protocol::Etcd => Some(peer::about(address, access)),
        }
    };
    let description =
        evenkeel_tasks::block_on(&runtime, async { timeout(RESPONSE_TIMEOUT, description).await });
    description.ok().flatten().unwrap_or_default()
}

/// Returns a flag that a background thread sets on SIGINT or SIGTERM. A second signal exits the process.
///
/// # Errors
/// If the thread cannot be spawned.
pub fn stop_on_signal() -> Result<Arc<AtomicBool>, BenchError> {
    const PHASE: &str = "waiting for signals";
    let stop = Arc::new(AtomicBool::new(false));
    let runtime = load::runtime().phase(PHASE)?;
    let (interrupt, terminate) = {
        let _inside = runtime.enter();
        let wait_for = |kind| signal(kind).phase(PHASE);
        (wait_for(SignalKind::interrupt())?, wait_for(SignalKind::terminate())?)
    };
    let waiting = listen(Arc::clone(&stop), interrupt, terminate);
    // It ends with the process.
    let thread = thread::Builder::new().name("bench-signals".to_owned());
    thread.spawn(move || evenkeel_tasks::block_on(&runtime, waiting)).phase(PHASE)?;
    Ok(stop)
}

async fn listen(stop: Arc<AtomicBool>, mut interrupt: Signal, mut terminate: Signal) {
    loop {
        let status = tokio::select! {
            _ = interrupt.recv() => 130,
            _ = terminate.recv() => 143,
        };
        if stop.swap(true, Ordering::Relaxed) {
            std::process::exit(status);
        }
    }
}
