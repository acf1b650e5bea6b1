//! Experiments on connections, links and route lookups.

use super::cluster::{Cluster, MIB, Settings};
use super::table::{Shape, Table, for_each};
use super::{Counts, Run, count};
use crate::error::{BenchError, InPhase};
use crate::{items, tables};
use evenkeel_client_core::{Client, Consistency, NodeId};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

const PHASE: &str = "clients";
const CONNECT_CONCURRENCY: usize = 16;
/// At a second or more each, these outlast the idle timeout of a temporary connection.
const CONNECTION_SAMPLES: u32 = 8;
const LINKS_MAX: u32 = 8;
const PUTS: u32 = 10_000;
const LOOKUPS: u32 = 10_000;
const GETS_PER_CLIENT: u32 = 20;
const SMALL_TABLE: Shape = Shape { partitions: 3, items: GETS_PER_CLIENT, item_bytes: 1024 };

/// Restarts a node while many clients are connected to every core.
pub async fn clients(run: Run<'_>) -> Counts {
    let (wanted, memory_mib) = (run.size(200, 20), run.size(400, 400));
    let node = vec![format!("memory_bytes = {}", u64::from(memory_mib) * MIB)];
    let (mut cluster, operator) = run.start(Settings { node, ..Settings::default() }).await?;
    Table::load(&operator, items::TABLE, SMALL_TABLE).await?;
    let _clients = connect(&cluster, wanted).await?;
    cluster.stop(3).await?;
    cluster.rejoin(3, &operator).await?;
    let late = Client::connect(cluster.client_config("admin")?.for_operator()).await.phase("new operator")?;
    late.admin().cluster_state().await.phase("new operator")?;
    let all = cluster.metrics(1..=3).await?;
    Ok(vec![
        count("clients", wanted),
        count("memory per node, MiB", memory_mib),
        count("client connection limit per core", all.max("quic_client_connections_max")?).at_least(wanted),
        count("client connections of the busiest core", all.max("quic_client_connections")?).at_least(wanted),
        count("connections refused", all.sum("quic_connections_refused_total")?).at_most(0),
        count("links of a node restarted beside them", cluster.latest_metrics(3).await?.sum("links")?)
            .at_least(2),
    ])
}

/// Counts the connections that are not replication links, as the same nodes get more cores.
pub async fn control_connections(run: Run<'_>) -> Counts {
    let (cluster, client) = run.start(sparse(3, run.factor as u16)).await?;
    tables::create(&client, items::TABLE, 0..1).await?;
    client.close().await;
    let Settings { nodes, shards, .. } = cluster.settings;
    // A stalled shard is bypassed over a temporary connection, so take each core's minimum over a longer time.
    let mut fewest = vec![f64::NAN; usize::from(nodes * shards)];
    for _ in 0..CONNECTION_SAMPLES {
        let all = cluster.metrics(1..=nodes).await?;
        let cores = all.samples("node_connections").into_iter().zip(all.samples("links"));
        for (fewest, (connections, links)) in fewest.iter_mut().zip(cores) {
            *fewest = fewest.min(connections - links);
        }
    }
    let most = fewest.into_iter().fold(f64::NAN, f64::max);
    Ok(vec![
        count("nodes", nodes),
        count("cores", nodes * shards),
        count("most lasting connections of a core, without links", most).at_most(2 * nodes),
    ])
}

/// Counts links and datagrams with many on-demand tables.
pub async fn batching(run: Run<'_>) -> Counts {
    let (nodes, shards) = if run.factor == 1 { (3, 1) } else { (9, 4) };
    let (mut cluster, client) = run.start(sparse(nodes, shards)).await?;
    let table_count = run.size(10, 1);
    let mut tables = Vec::new();
    for number in 0..table_count {
        tables::create(&client, items::TABLE, number..number + 1).await?;
        tables
            .push(Table::open(&client, &tables::name(items::TABLE, number), PUTS / table_count, 1024).await?);
    }
    cluster.wait_until_healthy(&client).await?;
    let mut peers: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
    for partition in client.admin().partitions().await.phase(PHASE)? {
        let members = || partition.replicas.iter().map(|replica| replica.node);
        members()
            .for_each(|node| peers.entry(node).or_default().extend(members().filter(|peer| *peer != node)));
    }
    let peers_min = peers.values().map(BTreeSet::len).min().unwrap_or(0);
    let before = cluster.metrics(1..=nodes).await?;
    let put = async |put: u32| tables[(put % table_count) as usize].put(put / table_count).await;
    for_each(&Vec::from_iter(0..PUTS), put).await?;
    let after = cluster.metrics(1..=nodes).await?;
    let per_put = |name| Ok::<_, BenchError>((after.sum(name)? - before.sum(name)?) / f64::from(PUTS));
    Ok(vec![
        count("cores", nodes * shards),
        count("tables", table_count),
        count("most links of a core", before.max("links")?).at_most(LINKS_MAX),
        // More than half of the nodes in the other two zones.
        count("fewest nodes that a lost node heals from", peers_min as f64).at_least(nodes / 3 + 1),
        count("datagrams per put", per_put("quic_datagrams_sent_total")?),
        count("WAL writes per put", per_put("wal_frames_total")?),
    ])
}

/// Counts the route lookups that each node serves while one client reads one key.
pub async fn lookups(run: Run<'_>) -> Counts {
    let nodes = run.size(3, 3) as u16;
    let (mut cluster, operator) = run.start(sparse(nodes, 1)).await?;
    Table::load(&operator, items::TABLE, SMALL_TABLE).await?;
    let connect = async |cluster: &Cluster| {
        let client = Client::connect(cluster.client_config("client")?).await.phase(PHASE)?;
        let servers = client.metadata_servers().await.phase(PHASE)?.len();
        (servers >= nodes.into()).then_some(client).ok_or_else(|| format!("found {servers}")).phase(PHASE)
    };
    // A client's own list may be older than the one that it reports, so use a second client.
    cluster.wait_for("a metadata server on every node", connect).await?;
    let client = cluster.wait_for("a metadata server on every node", connect).await?;
    let (table, key) = (client.table(items::TABLE).await.phase(PHASE)?, items::encoded_key(0));
    let get = async |_| client.get_encoded(&table, &key, Consistency::Strong).await.map(drop).phase(PHASE);
    for_each(&Vec::from_iter(0..LOOKUPS), get).await?;
    let all = cluster.metrics(1..=nodes).await?;
    let metric = "metadata_lookups_total";
    let serving = all.samples(metric).into_iter().filter(|lookups| *lookups > 0.0).count();
    Ok(vec![
        count("nodes", nodes),
        count("nodes that served lookups", serving as f64),
        count("share of the busiest node, %", 100.0 * all.max(metric)? / all.sum(metric)?)
            .at_most(200.0 / f64::from(nodes)),
    ])
}

/// Many shards with little data.
pub fn sparse(nodes: u16, shards: u16) -> Settings {
    let mut settings = Settings { nodes, shards, ..Settings::default() };
    settings.storage.insert("sparse_files", true.into());
    settings
}

/// Connects application clients, each of which reads the whole small table.
async fn connect(cluster: &Cluster, clients: u32) -> Result<Vec<Client>, BenchError> {
    let config = cluster.client_config("client")?;
    let connect = async |_| {
        let client = Client::connect(config.clone()).await?;
        let table = client.table(items::TABLE).await?;
        for number in 0..GETS_PER_CLIENT {
            client.get_encoded(&table, &items::encoded_key(number), Consistency::Strong).await?;
        }
        Ok::<_, evenkeel_client_core::Error>(client)
    };
    stream::iter(0..clients)
        .map(connect)
        .buffer_unordered(CONNECT_CONCURRENCY)
        .try_collect()
        .await
        .phase(PHASE)
}
