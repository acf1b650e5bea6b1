//! The last good addresses of nodes, so that a client depends neither on DNS nor on its configured seeds.
//!
//! The optional file has one line per node: `host:port` of its first shard, then the host's last good IP address, if any.

use crate::fork::inherit;
use evenkeel_caller::{Target, lock};
use evenkeel_model::ShardId;
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::message::NodeAddress;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The nodes in the file. Those with the highest ids are the least likely to have been replaced.
const SAVED_NODES_MAX: usize = 64;

/// The addresses that the clients of one configuration share.
#[derive(Debug, Default)]
pub(crate) struct AddressBook {
    file: Option<PathBuf>,
    /// The nodes that the file listed at the start.
    pub(crate) seeds: Vec<String>,
    hosts: Mutex<HashMap<String, IpAddr>>,
    /// What the file should contain.
    text: Mutex<String>,
    /// Held while the file is written; true once a failure has been logged.
    saving: Mutex<bool>,
}

/// Splits `host:port`.
pub(crate) fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

impl AddressBook {
    /// Reads what is intact of a file, which need not exist.
    pub(crate) fn open(file: PathBuf) -> AddressBook {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let mut seeds = Vec::new();
        let mut hosts = HashMap::new();
        for line in text.lines().take(SAVED_NODES_MAX) {
            let (seed, ip) = line.split_once(' ').unwrap_or((line, ""));
            if let Some((host, _)) = host_and_port(seed) {
                seeds.push(seed.to_owned());
                hosts.extend(ip.parse().map(|ip| (host.to_owned(), ip)));
            }
        }
        AddressBook { file: Some(file), seeds, hosts: hosts.into(), text: text.into(), saving: false.into() }
    }

    /// A copy for a forked process.
    pub(crate) fn after_fork(&self) -> AddressBook {
        let hosts = inherit(&self.hosts).into();
        let text = inherit(&self.text).into();
        AddressBook { file: self.file.clone(), seeds: self.seeds.clone(), hosts, text, saving: false.into() }
    }

    pub(crate) fn last_good(&self, host: &str) -> Option<IpAddr> {
        lock(&self.hosts).get(host).copied()
    }

    pub(crate) fn record(&self, host: &str, ip: IpAddr) {
        lock(&self.hosts).insert(host.to_owned(), ip);
    }

    /// Updates the file in the background, if there is one and it differs.
    pub(crate) fn save(self: &Arc<Self>, nodes: &[NodeAddress]) {
        let Some(file) = self.file.clone().filter(|_| !nodes.is_empty()) else { return };
        let mut nodes: Vec<&NodeAddress> = nodes.iter().collect();
        nodes.sort_indirect_by_key(|node| Reverse(node.id));
        let line = |node: &NodeAddress| {
            let ip = self.last_good(&node.host).map(|ip| format!(" {ip}")).unwrap_or_default();
            Some(format!("{}{ip}\n", Target::of(node, ShardId(0))?.address))
        };
        let text: String = nodes.into_iter().filter_map(line).take(SAVED_NODES_MAX).collect();
        if std::mem::replace(&mut *lock(&self.text), text.clone()) == text {
            return;
        }
        let book = Arc::clone(self);
        evenkeel_tasks::spawn_blocking(move || {
            let mut has_warned = lock(&book.saving);
            let text = lock(&book.text).clone();
            if let Err(error) = replace(&file, &text)
                && !std::mem::replace(&mut *has_warned, true)
            {
                tracing::warn!(file = %file.display(), "cannot save the nodes' addresses, so keep cluster.seeds current: {error}");
            }
        });
    }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension(format!("{:x}.tmp", crate::client::random()));
    let mut file = File::create(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))
}

#[cfg(test)]
mod tests {
    use crate::testing::Cluster;
    use crate::{Client, ClientConfig};

    #[tokio::test]
    async fn a_client_starts_from_saved_addresses_without_its_seeds_or_dns() {
        let cluster = Cluster::start().await;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("router.seeds");
        Client::connect(cluster.config().with_address_file(file.clone())).await.unwrap();
        while !file.exists() {
            tokio::task::yield_now().await;
        }
        let without_seeds = || ClientConfig { seeds: Vec::new(), ..cluster.config() };
        assert!(Client::connect(without_seeds()).await.is_err());
        Client::connect(without_seeds().with_address_file(file.clone())).await.unwrap();

        let node = cluster.endpoints()[0].local_addr().unwrap();
        std::fs::write(&file, format!("damaged\nno..such..host:{} {}\n", node.port(), node.ip())).unwrap();
        Client::connect(without_seeds().with_address_file(file)).await.unwrap();
    }
}
