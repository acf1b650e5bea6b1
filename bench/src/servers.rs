//! Server processes on loopback, for benchmarks that need settings or metrics that `evenkeel dev` does not offer.

mod nodes;

pub use nodes::{Nodes, Settings as NodeSettings};

use crate::error::{BenchError, InPhase};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::sleep;

pub const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Below the kernel's ephemeral ports.
const PORTS: Range<u16> = 10_000..30_000;

/// A process that is killed on drop. Its data is discarded, so it need not shut down gracefully.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It fails only if the process has exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The command that runs a server. It logs to a file beside its configuration, and stops when its stdin is closed, so
/// also if this process is killed.
pub fn command(program: &Path, role: &str, config: &Path) -> Result<Command, BenchError> {
    let path = config.with_extension("log");
    let log = File::options().create(true).append(true).open(&path);
    let log = log.map_err(|source| BenchError::File { path, source })?;
    let mut command = Command::new(program);
    command.args([role, "--attached", "--config"]).arg(config);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
    // Ctrl-C must not stop the servers while the load still drains.
    command.process_group(0);
    // Configuration overrides are meant for a single server.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("EVENKEEL__"))
    {
        command.env_remove(name);
    }
    Ok(command)
}

pub fn write(path: &Path, text: &str) -> Result<(), BenchError> {
    fs::write(path, text).map_err(|source| BenchError::File { path: path.to_owned(), source })
}

/// The `[tls]` section of an identity in the directory `certs`.
pub fn tls(name: &str) -> String {
    format!("[tls]\nca = 'certs/ca.pem'\ncertificate = 'certs/{name}.pem'\nkey = 'certs/{name}.key'\n")
}

/// Consecutive ports that are free for both UDP and TCP.
pub fn free_ports(count: u16) -> Result<Range<u16>, BenchError> {
    let is_free = |port| UdpSocket::bind((HOST, port)).is_ok() && TcpListener::bind((HOST, port)).is_ok();
    let random = |attempt| PORTS.start + (RandomState::new().hash_one(attempt) % PORTS.len() as u64) as u16;
    let found =
        (0..64).map(random).map(|first| first..first + count).find(|ports| ports.clone().all(is_free));
    found.ok_or_else(|| format!("no {count} consecutive ports are free in {PORTS:?}")).phase("cluster")
}

/// The metrics of one or more nodes, in Prometheus text format.
pub struct Metrics(String);

impl Metrics {
    /// What a node published last, which is up to a second old.
    pub async fn latest(port: u16) -> Option<Metrics> {
        let response =
            evenkeel_http::get(&format!("http://{HOST}:{port}/metrics"), None, usize::MAX).await.ok()?;
        String::from_utf8(response.into_body().into()).ok().map(Metrics)
    }

    /// Waits until one of the node's shards publishes again.
    pub async fn next(port: u16) -> Option<Metrics> {
        // Heartbeats keep this counter moving, so a change shows that the page is fresh.
        let age = |page: &Metrics| page.sum("quic_datagrams_received_total").ok();
        let stale = age(&Metrics::latest(port).await?)?;
        loop {
            sleep(POLL_INTERVAL).await;
            let page = Metrics::latest(port).await?;
            if age(&page)? != stale {
                return Some(page);
            }
        }
    }

    /// The samples of `evenkeel_NAME`, usually one per shard, ordered by their labels.
    pub fn samples(&self, name: &str) -> Vec<f64> {
        let sample = |line: &str| {
            let rest = line.strip_prefix("evenkeel_")?.strip_prefix(name)?.strip_prefix(['{', ' '])?;
            rest.rsplit(' ').next()?.parse().ok()
        };
        let mut samples: Vec<_> = self.0.lines().filter_map(|line| Some((line, sample(line)?))).collect();
        samples.sort_by_key(|(line, _)| *line);
        samples.into_iter().map(|(_, value)| value).collect()
    }

    pub fn sum(&self, name: &str) -> Result<f64, BenchError> {
        self.reduce(name, |sum, sample| sum + sample)
    }

    pub fn max(&self, name: &str) -> Result<f64, BenchError> {
        self.reduce(name, f64::max)
    }

    /// A missing metric is an error, because a count of zero would meet most bounds.
    fn reduce(&self, name: &str, combine: fn(f64, f64) -> f64) -> Result<f64, BenchError> {
        let value = self.samples(name).into_iter().reduce(combine);
        value.ok_or_else(|| format!("no node exports evenkeel_{name}")).phase("metrics")
    }
}

impl FromIterator<Metrics> for Metrics {
    fn from_iter<I: IntoIterator<Item = Metrics>>(pages: I) -> Metrics {
        Metrics(pages.into_iter().map(|page| page.0).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_match_by_their_full_name_and_must_exist() {
        let text = "# TYPE evenkeel_links gauge\nevenkeel_links{shard=\"0\"} 2\nevenkeel_links{shard=\"1\"} 5\n\
                    evenkeel_links_made_total{shard=\"0\"} 90\nevenkeel_ready 1\n";
        let page = Metrics(text.to_owned());
        assert_eq!((page.sum("links").unwrap(), page.max("links").unwrap()), (7.0, 5.0));
        assert_eq!(page.samples("ready"), [1.0]);
        assert!(page.sum("link").is_err());
    }
}
