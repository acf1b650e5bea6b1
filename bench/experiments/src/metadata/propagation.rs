//! Propagation delay of a new table, a split and a new leader to all metadata servers.
//!
//! The servers are polled continuously. The delay runs from when the cluster reports the change until the last server
//! does.

use super::{PHASE, until};
use crate::error::{BenchError, InPhase};
use crate::harness::{leader, send, with_client};
use crate::load::{self, Outcome, RunLength};
use crate::{items, native, tables};
use evenkeel_client_core::{Client, CreateTable, MetadataServer, PartitionDescription, PartitionLocation};
use evenkeel_local::LocalCluster;
use evenkeel_model::catalogue::TableRow;
use serde::Serialize;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

const NEW_TABLE: &str = "news";
const HOT_TABLE: &str = "hot";
const LED_TABLE: &str = "led";
/// Writers that make a partition hot, and the keys that they write in turn.
const WRITERS: usize = 16;
const KEYS: usize = 1_000;
const REJECTION_BACKOFF: Duration = Duration::from_millis(5);
/// An otherwise idle cluster splits a partition that has been hot for 30 seconds.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for the election, and for each write during it.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const WRITE_TIMEOUT: Duration = Duration::from_millis(200);
const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Propagation delays in milliseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct PropagationTimes {
    /// A new table, from the CreateTable response.
    pub table: f64,
    /// Child partitions, from when the catalogue lists them. Skipped in a quick run.
    pub split: Option<f64>,
    /// A new leader after the old one is stopped, from when writes resume.
    pub leader: f64,
}

/// Measures the delays. The cluster needs a low partition throughput limit, so that it splits soon.
pub fn measure(cluster: &LocalCluster, is_quick: bool) -> Result<PropagationTimes, BenchError> {
    let config = native::config(&cluster.client_file())?;
    let news = with_client(&config, async |client| {
        let servers = client.metadata_servers().await.phase(PHASE)?;
        let servers = servers.into_iter().map(|report| report.server).collect();
        let watched = WatchedCluster { client: client.clone(), servers };
        let table = watched.of_table().await?;
        let split = if is_quick { None } else { Some(watched.of_split().await?) };
        let leader = watched.of_leader(cluster).await?;
        Ok(PropagationTimes { table, split, leader })
    })?;
    let split = news.split.map_or_else(|| "not measured".to_owned(), |ms| format!("{ms:.0} ms"));
    println!(
        "propagated to all servers: a table after {:.0} ms, a split: {split}, a leader after {:.0} ms",
        news.table, news.leader
    );
    Ok(news)
}

/// A cluster, and its metadata servers.
struct WatchedCluster {
    client: Client,
    servers: Vec<MetadataServer>,
}

impl WatchedCluster {
    /// Milliseconds until the key's route satisfies a predicate on all servers.
    async fn until_known(
        &self,
        table: &str,
        key: &[u8],
        is_updated: impl Fn(&PartitionLocation) -> bool,
    ) -> Result<f64, BenchError> {
        let all_know = async || {
            for server in &self.servers {
                let location = self.client.whereabouts(server, table, key).await;
                if !location.ok().flatten().is_some_and(|location| is_updated(&location)) {
                    return false;
                }
            }
            true
        };
        match until(ROUTE_TIMEOUT, all_know).await {
            Some(took) => Ok(took.as_secs_f64() * 1000.0),
            None => Err(late("the update has not reached every metadata server", ROUTE_TIMEOUT)),
        }
    }

    async fn of_table(&self) -> Result<f64, BenchError> {
        let table = CreateTable::new(NEW_TABLE, items::schema());
        self.client.create_table(table).await.phase(PHASE)?;
        self.until_known(NEW_TABLE, &items::encoded_key(0), |_| true).await
    }

    /// Writes to one partition until it is split.
    async fn of_split(&self) -> Result<f64, BenchError> {
        let table = self.create(HOT_TABLE).await?;
        let parent = self.owner(HOT_TABLE, &items::encoded_key(0)).await?;
        let is_owned = |number: &u32| {
            let key = items::encoded_key(*number);
            key >= parent.lower && parent.upper.as_ref().is_none_or(|upper| key < *upper)
        };
        let numbers: Rc<[u32]> = (0..).filter(is_owned).take(KEYS).collect();
        let writer = |writer: usize| {
            let (client, table, numbers) = (self.client.clone(), Arc::clone(&table), Rc::clone(&numbers));
            let (mut item, mut next) = (items::encoded_item(), writer * KEYS / WRITERS);
            load::FromFn(async move || {
                let number = numbers[next % KEYS];
                next += 1;
                // Some puts are throttled, because the partition is at its limit.
                if client
                    .put_encoded(&table, &items::encoded_key(number), item.fill(number, 0), false)
                    .await
                    .is_err()
                {
                    sleep(REJECTION_BACKOFF).await;
                }
                Outcome::Right
            })
        };
        let writers =
            spawn_local(load::run((0..WRITERS).map(writer).collect(), RunLength::Time(Duration::MAX)));
        let is_split = async || match self.partitions(HOT_TABLE).await {
            Ok(partitions) => partitions.iter().all(|partition| partition.partition != parent.partition),
            Err(_) => false,
        };
        until(SPLIT_TIMEOUT, is_split).await.ok_or_else(|| late("no partition was split", SPLIT_TIMEOUT))?;
        let is_child = |location: &PartitionLocation| location.word.partition != parent.partition;
        let took_ms = self.until_known(HOT_TABLE, &items::encoded_key(numbers[0]), is_child).await;
        writers.abort();
        took_ms
    }

    /// Stops the node that leads a partition, and waits until another one takes writes.
    async fn of_leader(&self, cluster: &LocalCluster) -> Result<f64, BenchError> {
        let table = self.create(LED_TABLE).await?;
        let (key, item) = (items::encoded_key(0), items::encoded_item().fill(0, 0).to_vec());
        let client = self.client.within(WRITE_TIMEOUT);
        let is_written = async || client.put_encoded(&table, &key, &item, false).await.is_ok();
        until(ELECTION_TIMEOUT, &is_written)
            .await
            .ok_or_else(|| late("a new table takes no writes", ELECTION_TIMEOUT))?;
        let partition = self.owner(LED_TABLE, &key).await?;
        let former = leader(&partition).ok_or_else(|| late("a partition has no leader", ELECTION_TIMEOUT))?;
        // After a restart it could lead again before all servers have shown another leader.
        cluster.keep_down(former.0);
        // The node transfers leadership immediately and redirects its clients.
        send("TERM", &cluster.pid_file(former.0))?;
        until(ELECTION_TIMEOUT, &is_written)
            .await
            .ok_or_else(|| late("no other node takes writes", ELECTION_TIMEOUT))?;
        let is_elsewhere =
            |location: &PartitionLocation| location.copies.first().is_some_and(|first| first.node != former);
        self.until_known(LED_TABLE, &key, is_elsewhere).await
    }

    async fn create(&self, name: &str) -> Result<Arc<TableRow>, BenchError> {
        tables::create_one(&self.client, CreateTable::new(name, items::schema())).await?;
        self.client.table(name).await.phase(PHASE)
    }

    async fn partitions(&self, table: &str) -> Result<Vec<PartitionDescription>, BenchError> {
        let mut all = self.client.admin().partitions().await.phase(PHASE)?;
        all.retain(|partition| partition.table == table);
        Ok(all)
    }

    /// The partition that owns a key, as its replicas describe it.
    async fn owner(&self, table: &str, key: &[u8]) -> Result<PartitionDescription, BenchError> {
        let all = self.partitions(table).await?;
        let below = all.into_iter().filter(|partition| partition.lower.as_slice() <= key);
        below.max_by(|one, other| one.lower.cmp(&other.lower)).ok_or_else(|| BenchError::Phase {
            phase: PHASE,
            reason: format!("table {table} has no partitions"),
        })
    }
}

fn late(what: &str, max_wait: Duration) -> BenchError {
    BenchError::Phase { phase: PHASE, reason: format!("{what} after {max_wait:?}") }
}
