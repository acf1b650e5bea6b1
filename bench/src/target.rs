//! Load targets: Evenkeel over its native protocol or HTTP, any DynamoDB endpoint, or a peer system.

pub mod echo;
pub mod http;
pub mod native;
mod peer;
#[cfg(test)]
mod smoke_tests;

use self::http::Http;
use self::native::Native;
use crate::error::{BenchError, InPhase};
use crate::load;
use clap::Args;
pub use evenkeel_http::{Address, Protocol};
pub use evenkeel_load::items;
use evenkeel_load::{Interval, LoadError, Plan, ThreadIndex};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

/// Timeout for a target's self-description.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Table creation timeout: long enough for a freshly started target, and below the load's one-minute limit.
const CREATE_TIMEOUT: Duration = Duration::from_secs(50);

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

/// Arguments that say how to get access to it.
#[derive(Args, Clone, Debug)]
pub struct AccessArguments {
    /// The client configuration with the certificates for quic://, as `evenkeel dev` writes it, or its directory.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/client.toml")]
    pub cluster: PathBuf,
    /// The zone of this machine: over quic://, eventually consistent reads go to the replica there [default: all reads
    /// go to leaders].
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Number of connections. Over HTTP each has one request in flight, so this also limits concurrency [default: as
    /// many as are needed]. Over quic:// it is the number of clients, each with a connection to every shard [default:
    /// one for each thread].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub connections: Option<u32>,
    /// Do not sign requests. By default HTTP requests are signed with the keys in the environment (AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION), or with dummy keys, which `evenkeel dev` accepts.
    #[arg(long)]
    pub unsigned: bool,
    /// CA bundle (PEM) for https:// [default: AWS_CA_BUNDLE, SSL_CERT_FILE or the system's].
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Binary with the Redis and etcd clients, built with `cargo build --release --manifest-path
    /// bench/replicated-peers/Cargo.toml`.
    #[arg(
        long,
        value_name = "FILE",
        default_value = "bench/replicated-peers/target/release/evenkeel-bench-replicated-peers"
    )]
    pub peers: PathBuf,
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
    watch: impl FnMut(Interval),
) -> Result<(), BenchError> {
    let fault = BenchError::of_target::<LoadError>("load");
    match address.protocol {
        Protocol::Quic => {
            let target = Native::new(address, access, plan.timeout)?;
            evenkeel_load::run(&target, plan, stop, watch).map_err(fault)
        }
        Protocol::Http | Protocol::Https => {
            let target = Http::new(address, access)?;
            // Each request in flight has a connection of its own.
            evenkeel_driver::raise_limits();
            evenkeel_load::run(&target, plan, stop, watch).map_err(fault)
        }
        Protocol::Redis | Protocol::Etcd => peer::measure(address, access, plan, stop, watch),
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
    let description = runtime.block_on(async { timeout(RESPONSE_TIMEOUT, description).await });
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
    thread.spawn(move || runtime.block_on(waiting)).phase(PHASE)?;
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

/// A thread's share of the connections; at least one.
fn part_of(connections: u32, share: ThreadIndex) -> u32 {
    let one_more = u32::from(share.thread < connections % share.threads);
    (connections / share.threads + one_more).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_share_connections_and_each_has_one() {
        let parts = |connections| {
            let share = |thread| ThreadIndex { thread, threads: 3, in_flight_max: 100 };
            [0, 1, 2].map(|thread| part_of(connections, share(thread)))
        };
        assert_eq!([parts(1), parts(7), parts(9)], [[1, 1, 1], [3, 2, 2], [3, 3, 3]]);
    }
}
