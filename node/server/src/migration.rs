//! The check before a node migrates a WAL that is too old for a rolling upgrade.
//!
//! Opening such a shard adopts the newest formats, which no earlier release reads or replicates with. A node that did so in a
//! running cluster of an earlier release could neither rejoin it nor roll back. So it first shakes hands with every node
//! that it can find: those in its files, and those that they know. It writes nothing meanwhile.
//!
//! A node that does not listen counts as stopped. That includes one that is making this check, so nodes that start together
//! do not block each other. If an old node is missed, its links are rejected (`links/versions.rs`) until it is upgraded too.

use crate::config::NodeConfig;
use crate::enrollment::{Port, QuicSeeds, Record, SavedSeeds};
use crate::process::NodeError;
use crate::store::outdated_wal_version;
use evenkeel_driver::Core;
use evenkeel_host::join::at_most;
use evenkeel_model::cold::{CollectByInsert, SortedSet};
use evenkeel_model::{ClusterId, NodeId, ShardAddr};
use evenkeel_node_service::enrollment::{RETRY_INTERVAL, Seeds, membership};
use evenkeel_node_service::transport::{encoder, refusal_text};
use evenkeel_process::config::in_url;
use evenkeel_quic::CloseCode;
use evenkeel_storage::LOG_VERSION;
use evenkeel_wire::message::{Hello, NodeAddress, Welcome};
use evenkeel_wire::{Frame, PROTOCOL_VERSION, decode};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// What an operator must do with a cluster that is too old for a rolling upgrade.
pub const MIGRATION_STEPS: &str = "Stop all nodes of the cluster, then start them with this release, which migrates \
    their data and cannot be rolled back. Or, if no node has migrated yet, finish the upgrade with 0.5.0 first: run it on \
    all nodes, then run its `evenkeel rollout --finish`. See docs/upgrades.md";

/// A node counts as stopped after this long without a connection. It covers several retransmissions.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a host gets to report a closed port, which saves that timeout.
const CLOSED_PORT_WAIT: Duration = Duration::from_millis(20);
/// The handshakes with a node that responds, but fails them. It may be starting, stopping or overloaded.
const ATTEMPTS_MAX: usize = 5;
const PROBES_AT_ONCE: usize = 128;
/// How many nodes an error names.
const NAMED_MAX: usize = 5;

/// What runs at an address.
enum Peer {
    /// Nothing, an empty node, or a node of another cluster.
    Absent,
    /// A node of this release or a later one, with the nodes that it knows.
    Upgraded(Vec<NodeAddress>),
    Outdated(NodeId),
    /// A process whose handshake fails for this reason.
    Unknown(String),
}

/// Checks that the node may open its shards: none needs a migration, or no other node runs an earlier release.
///
/// # Errors
/// [`NodeError::Migration`]. Setting `cancel` cancels with [`NodeError::Stopped`].
pub fn check_migration(config: &NodeConfig, cancel: &AtomicBool) -> Result<(), NodeError> {
    let Some(version) = outdated_wal_version(&config.node.data) else { return Ok(()) };
    let node = config.node.id;
    let local = config.listen();
    let initial_members = Record::read(&config.node.data)?.initial_members();
    let listed = config.cluster.nodes.iter().filter(|other| other.id != node).map(NodeAddress::from);
    let listed = listed.chain(initial_members.into_iter().map(|member| member.address));
    let saved = config.node.data.iter().flat_map(|drive| SavedSeeds::read(drive).seeds);
    let known = listed.map(|other| seed_of(&other)).chain(config.seeds()).chain(saved).collect();
    let search = async move |core: Core, seeds, _| find_obstacles(&core, local, seeds).await;
    let mut obstacles = Port::of(config, 0, known)?.run(None, cancel, search)?;
    if obstacles.is_empty() {
        tracing::warn!(
            node,
            "migrating from WAL version {version} to {LOG_VERSION}, after which no earlier release can open this \
             node; run `evenkeel rollout --finish` once all nodes and routers are upgraded"
        );
        return Ok(());
    }
    if let Some(more @ 1..) = obstacles.len().checked_sub(NAMED_MAX) {
        obstacles.truncate(NAMED_MAX);
        obstacles.push(format!("and {more} more"));
    }
    Err(NodeError::Migration { node, version, obstacles })
}

fn seed_of(node: &NodeAddress) -> String {
    format!("{}:{}", in_url(&node.host), node.port_base)
}

/// Probes the seeds, then the nodes that they know, and so on. Describes those that prevent a migration.
async fn find_obstacles(core: &Core, local: IpAddr, mut seeds: QuicSeeds) -> Vec<String> {
    let mut names: BTreeSet<String> = seeds.seeds.iter().cloned().collect_by_insert();
    let mut addresses = SortedSet::new();
    let mut obstacles = Vec::new();
    while !seeds.seeds.is_empty() {
        let mut new = Vec::new();
        let mut next = Vec::new();
        for resolved in seeds.resolve().await {
            match resolved {
                Ok(address) => new.extend(addresses.insert(address).then_some(address)),
                // Orchestrators delete the names of stopped nodes.
                Err(reason) => tracing::warn!("a node is taken to be stopped: {reason}"),
            }
        }
        let peers =
            at_most(PROBES_AT_ONCE, new.iter().map(|&address| probe(core, local, &seeds, address))).await;
        for (address, peer) in new.into_iter().zip(peers) {
            let address = SocketAddr::new(address.ip().to_canonical(), address.port());
            match peer {
                Peer::Absent => {}
                Peer::Upgraded(nodes) => {
                    next.extend(nodes.iter().map(seed_of).filter(|name| names.insert(name.clone())));
                }
                Peer::Outdated(id) => {
                    obstacles.push(format!("node {id} at {address} runs an earlier release"))
                }
                Peer::Unknown(reason) => obstacles.push(format!(
                    "the process at {address} may run one, since its handshake fails: {reason}"
                )),
            }
        }
        seeds.seeds = next;
    }
    obstacles
}

async fn probe(core: &Core, local: IpAddr, seeds: &QuicSeeds, address: SocketAddr) -> Peer {
    for _ in 1..ATTEMPTS_MAX {
        match identify(core, local, seeds, address).await {
            Peer::Unknown(_) => core.sleep(RETRY_INTERVAL).await,
            peer => return peer,
        }
    }
    identify(core, local, seeds, address).await
}

async fn identify(core: &Core, local: IpAddr, seeds: &QuicSeeds, address: SocketAddr) -> Peer {
    if is_closed(core, local, address).await {
        return Peer::Absent;
    }
    let lane = match seeds.peers.connect_address(address, CONNECT_TIMEOUT).await {
        None => return Peer::Absent,
        Some(Err(reason)) => return Peer::Unknown(reason),
        Some(Ok(lane)) => lane,
    };
    // Every release accepts this, and responds with its cluster and its highest version.
    let hello = Hello::new(None, 0);
    let response = seeds.peers.exchange(&lane, &encoder(&hello)).await;
    lane.connection().close(CloseCode::Unwanted, "the call has ended");
    let peer = response.map_or_else(Peer::Unknown, |frame| classify(&frame, seeds.cluster));
    // A node that waits for an id rejects every handshake.
    let is_empty =
        async || membership(seeds, Ok(address)).await.is_ok_and(|(_, found)| !found.own.is_member());
    if matches!(peer, Peer::Unknown(_)) && is_empty().await { Peer::Absent } else { peer }
}

fn classify(response: &Frame, cluster: ClusterId) -> Peer {
    let Ok(welcome) = decode::<Welcome>(response) else { return Peer::Unknown(refusal_text(response)) };
    if u128::from(welcome.cluster.0) != cluster.0 {
        Peer::Absent
    } else if u16::from(welcome.version) < PROTOCOL_VERSION {
        Peer::Outdated(ShardAddr::from(&welcome.place).node)
    } else {
        Peer::Upgraded(welcome.nodes.iter().map(NodeAddress::from).collect())
    }
}

/// Whether the host reports that nothing listens on this port. Only a connected socket receives that report.
async fn is_closed(core: &Core, local: IpAddr, address: SocketAddr) -> bool {
    let Ok(socket) = UdpSocket::bind((local, 0)) else { return false };
    let is_sent = socket.connect(address).and_then(|()| socket.send(&[0])).is_ok();
    core.sleep(CLOSED_PORT_WAIT).await;
    is_sent && matches!(socket.take_error(), Ok(Some(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
