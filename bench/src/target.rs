//! What is measured: a cluster by its own protocol or over HTTP, another DynamoDB, or another system.

pub mod echo;
pub mod endpoint;
pub mod http;
pub mod items;
pub mod native;
mod peer;
#[cfg(test)]
mod trial;

use self::http::Http;
use self::native::Native;
use crate::error::BenchError;
use crate::load;
use clap::Args;
use evenkeel_load::{Interval, LoadError, Plan, Share};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

/// How long a target may take to say something about itself.
const TOLD_WITHIN: Duration = Duration::from_secs(5);
/// How long it may take to make a table. A target that has just started may be slow; the load waits for a minute.
const TABLE_MADE_WITHIN: Duration = Duration::from_secs(50);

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

/// The address of what is measured.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// How it is spoken to.
    pub protocol: Protocol,
    /// `host:port`; nothing for the seeds of the client's configuration.
    pub authority: Option<String>,
}

/// How a system is spoken to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// The native protocol of this store.
    Quic,
    /// DynamoDB's API.
    Http,
    /// The same over TLS.
    Https,
    /// Redis'.
    Redis,
    /// etcd's.
    Etcd,
}

/// Carries out a plan, whatever the target is. `watch` is called with what has ended, every second and at the end of
/// each stretch.
///
/// # Errors
/// If the target cannot be measured at all. What goes wrong later is among the results.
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

/// What the target says about itself, a fact a line. It is no error if it says nothing.
pub fn about(address: &Address, access: &AccessArguments) -> Vec<String> {
    let Ok(runtime) = load::runtime() else { return Vec::new() };
    let told = async {
        match address.protocol {
            Protocol::Quic => Native::new(address, access, TOLD_WITHIN).ok()?.about().await.ok(),
            Protocol::Http | Protocol::Https => Http::new(address, access).ok()?.about().await.ok(),
            Protocol::Redis | Protocol::Etcd => Some(peer::about(address, access)),
        }
    };
    let told = runtime.block_on(async { timeout(TOLD_WITHIN, told).await });
    told.ok().flatten().unwrap_or_default()
}

/// Becomes true after SIGINT or SIGTERM, which a thread of its own waits for. The second one ends the process.
///
/// # Errors
/// If the system has no thread for it.
pub fn stop_on_signal() -> Result<Arc<AtomicBool>, BenchError> {
    const PHASE: &str = "waiting for signals";
    let stop = Arc::new(AtomicBool::new(false));
    let runtime = load::runtime().map_err(BenchError::in_phase(PHASE))?;
    let (interrupt, terminate) = {
        let _inside = runtime.enter();
        let wait_for = |kind| signal(kind).map_err(BenchError::in_phase(PHASE));
        (wait_for(SignalKind::interrupt())?, wait_for(SignalKind::terminate())?)
    };
    let waiting = listen(Arc::clone(&stop), interrupt, terminate);
    // It ends with the process.
    let thread = thread::Builder::new().name("bench-signals".to_owned());
    thread.spawn(move || runtime.block_on(waiting)).map_err(BenchError::in_phase(PHASE))?;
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

/// The part of all connections that a thread has: at least one.
fn part_of(connections: u32, share: Share) -> u32 {
    let one_more = u32::from(share.thread < connections % share.threads);
    (connections / share.threads + one_more).max(1)
}

impl Protocol {
    const ALL: [Protocol; 5] =
        [Protocol::Quic, Protocol::Http, Protocol::Https, Protocol::Redis, Protocol::Etcd];

    /// The beginning of its URLs.
    pub fn scheme(self) -> &'static str {
        match self {
            Protocol::Quic => "quic",
            Protocol::Http => "http",
            Protocol::Https => "https",
            Protocol::Redis => "redis",
            Protocol::Etcd => "etcd",
        }
    }

    /// The port of URLs that name none.
    fn port(self) -> Option<u16> {
        match self {
            Protocol::Quic => None,
            Protocol::Http => Some(80),
            Protocol::Https => Some(443),
            Protocol::Redis => Some(6379),
            Protocol::Etcd => Some(2379),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.protocol.scheme(), self.authority.as_deref().unwrap_or_default())
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(url: &str) -> Result<Address, String> {
        let (scheme, rest) = url.split_once("://").ok_or("expected a scheme such as quic:// or http://")?;
        let protocol = Protocol::ALL.into_iter().find(|protocol| protocol.scheme() == scheme);
        let protocol = protocol.ok_or_else(|| {
            let known: Vec<&str> = Protocol::ALL.into_iter().map(Protocol::scheme).collect();
            format!("unknown scheme {scheme}; available: {}", known.join(", "))
        })?;
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.is_empty() && protocol == Protocol::Quic {
            return Ok(Address { protocol, authority: None });
        }
        if authority.contains(['/', '?', '#', '@']) {
            return Err("only a host and a port may follow".to_owned());
        }
        // The last colon of an IPv6 address without brackets is none of a port.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
            _ => (authority, None),
        };
        if host.is_empty() || (host.contains(':') && !(host.starts_with('[') && host.ends_with(']'))) {
            return Err("missing host; put IPv6 addresses in brackets".to_owned());
        }
        let port = match port {
            Some(port) => port.parse::<u16>().map_err(|_| format!("{port:?} is not a port"))?,
            None => protocol.port().ok_or("give the port of a shard, too")?,
        };
        Ok(Address { protocol, authority: Some(format!("{host}:{port}")) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_and_printed_with_their_port() {
        let cases = [
            ("quic://", "quic://"),
            ("quic://127.0.0.1:7101", "quic://127.0.0.1:7101"),
            ("http://localhost", "http://localhost:80"),
            ("https://db.example/", "https://db.example:443"),
            ("http://[::1]:8000", "http://[::1]:8000"),
            ("http://[::1]", "http://[::1]:80"),
            ("redis://h", "redis://h:6379"),
            ("etcd://h", "etcd://h:2379"),
        ];
        for (given, printed) in cases {
            assert_eq!(given.parse::<Address>().map(|address| address.to_string()), Ok(printed.to_owned()));
        }
    }

    #[test]
    fn threads_share_connections_and_each_has_one() {
        let parts = |connections| {
            let share = |thread| Share { thread, threads: 3, in_flight_max: 100 };
            [0, 1, 2].map(|thread| part_of(connections, share(thread)))
        };
        assert_eq!([parts(1), parts(7), parts(9)], [[1, 1, 1], [3, 2, 2], [3, 3, 3]]);
    }

    #[test]
    fn what_is_no_address_is_refused_with_its_reason() {
        let cases = [
            ("localhost:8000", "expected a scheme"),
            ("ftp://h", "available: quic, http, https, redis, etcd"),
            ("quic://h", "the port of a shard"),
            ("http://h:port", "\"port\" is not a port"),
            ("http://h/path", "only a host and a port"),
            ("http://::1", "IPv6"),
            ("http://", "missing host"),
        ];
        for (given, reason) in cases {
            let refused = given.parse::<Address>().unwrap_err();
            assert!(refused.contains(reason), "{given}: {refused}");
        }
    }
}
