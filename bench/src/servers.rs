//! Nodes on loopback and their metrics, for benchmarks that need more than `evenkeel dev` offers.

mod nodes;

pub use nodes::{Nodes, Settings as NodeSettings};

use crate::error::{BenchError, InPhase};
use evenkeel_model::cold::IndirectSort;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::sleep;

pub const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of a measured node: it serves metrics at this TCP port, and neither throttles nor splits under load.
pub fn measured_node(port: u16) -> String {
    format!("admin.listen = '{HOST}:{port}'\nadmission = {{ throttle = false, partition_units = 1000000 }}")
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
        samples.sort_indirect_by_key(|(line, _)| *line);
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
