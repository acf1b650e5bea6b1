//! What HTTP and native targets share.

use clap::Args;
use evenkeel_load::ThreadIndex;
use std::path::PathBuf;
use std::time::Duration;

/// Table creation timeout: long enough for a freshly started target, and below the load's one-minute limit.
pub(crate) const CREATE_TIMEOUT: Duration = Duration::from_secs(50);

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
    /// Write to the table even if it holds items that no benchmark wrote. They may be lost.
    #[arg(long)]
    pub overwrite: bool,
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

/// A thread's share of the connections; at least one.
pub(crate) fn part_of(connections: u32, share: ThreadIndex) -> u32 {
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
