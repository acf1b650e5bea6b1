//! Contacts each node directly. This needs no quorum.

use crate::Error;
use crate::client::dialer;
use crate::config::ClientConfig;
use crate::routing::router_seed;
use crate::transport::connection::Dialer;
use evenkeel_caller::{Target, join_all};
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_model::{ClusterId, NodeId, ShardId};
use evenkeel_wire::message::{AskMembership, AskPanic, PanicReport};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A node, or a seed that belongs to no known node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbedNode {
    /// `None` for such a seed.
    pub node: Option<NodeId>,
    /// Its name, if it has one and responds.
    pub name: Option<String>,
    /// Its availability zone; empty if unknown.
    pub zone: String,
    /// Its host and port; empty if unknown.
    pub address: String,
    /// Whether it has a replica of the catalogue, according to the nodes that respond.
    pub holds_catalogue: bool,
    /// Why it is unreachable; `None` if it responds.
    pub error: Option<String>,
    /// The name of the empty node that waits for an id at this address, if there is one.
    pub empty_node: Option<String>,
    pub last_panic: Option<PanicReport>,
}

/// Contacts the seeds, and all nodes that they know directly or indirectly.
///
/// # Errors
/// The certificates are invalid, or no socket can be opened.
pub async fn probe(config: &ClientConfig) -> Result<Vec<ProbedNode>, Error> {
    let dialer = dialer(config, Default::default())?;
    let mut greetings = SortedMap::new();
    let mut errors = BTreeMap::new();
    let mut pending = Vec::new();
    for seed in
        join_all(config.seeds.iter().map(|seed| router_seed::nodes(seed, &config.tls)).collect()).await
    {
        match seed {
            Ok(addresses) => pending.extend(addresses),
            Err(failure) => drop(errors.insert(failure.address, failure.reason)),
        }
    }
    // A name stands for several nodes, of which a connection finds only one. No member knows the empty ones.
    let resolved = join_all(pending.iter().map(|seed| dialer.resolve(seed)).collect()).await;
    let mut aliases: BTreeSet<String> =
        resolved.iter().flatten().map(ToString::to_string).collect_by_insert();
    aliases.retain(|address| !pending.contains(address));
    pending.extend(aliases.iter().cloned());
    let address_of = |node: &_| Target::of(node, ShardId(0)).map(|target| target.address.to_string());
    let mut running = SortedMap::new();
    while !pending.is_empty() {
        let results = join_all(pending.iter().map(|address| dialer.dial(address)).collect()).await;
        for (address, result) in pending.into_iter().zip(results) {
            match result {
                Ok(connection) => {
                    running.insert(address.clone(), connection.address);
                    greetings.insert(address, connection.handshake().clone());
                }
                Err(failure) => {
                    running.extend(failure.rejected_by.map(|server| (address.clone(), server)));
                    errors.insert(address, failure.to_string());
                }
            }
        }
        pending = dialer.nodes().iter().filter_map(address_of).collect();
        pending.retain(|address| !greetings.contains_key(address) && !errors.contains_key(address));
    }
    let cluster = config.cluster.or(greetings.values().next().map(|handshake| handshake.cluster));
    let (mut names, empty) = read_names(&dialer, cluster, &running).await;
    let asked = greetings.iter().map(async |(address, handshake)| {
        let response = dialer.ask_once(*running.get(address)?, AskPanic {}).await?;
        Some((handshake.place.node, super::read_panic(&response)?))
    });
    let mut panics: SortedMap<_, _> = join_all(asked.collect()).await.into_iter().flatten().collect();
    dialer.endpoint().close();

    let mut nodes = SortedMap::new();
    for node in dialer.nodes() {
        let address = address_of(&node).unwrap_or_default();
        let responds = greetings.values().any(|handshake| handshake.place.node == node.id);
        let error = errors.remove(&address).unwrap_or_else(|| "another node uses its address".to_owned());
        let id = node.id;
        let zone = node.zone;
        let error = (!responds).then_some(error);
        let name = names.remove(&id);
        let empty_node = empty.get(&address).cloned().filter(|_| !responds);
        nodes.insert(
            id,
            ProbedNode {
                node: Some(id),
                name,
                zone,
                address,
                holds_catalogue: false,
                error,
                empty_node,
                last_panic: panics.remove(&id),
            },
        );
    }
    // A replica knows the current members. Another node that has restarted knows only those in its configuration.
    let best = greetings.values().max_by_key(|one| (one.catalogue.contains(&one.place), one.catalogue.len()));
    for member in best.iter().flat_map(|handshake| &handshake.catalogue) {
        let error = Some("its address is unknown".to_owned());
        let unknown = ProbedNode { node: Some(member.node), error, ..ProbedNode::default() };
        nodes.entry(member.node).or_insert(unknown).holds_catalogue = true;
    }
    let mut nodes: Vec<ProbedNode> = nodes.into_values().collect();
    for (address, error) in errors {
        let empty_node = empty.get(&address).cloned();
        let is_new = match empty_node {
            Some(_) => nodes.iter().all(|listed| listed.empty_node != empty_node),
            None => !aliases.contains(&address) || running.contains_key(&address),
        };
        if is_new {
            nodes.push(ProbedNode { address, error: Some(error), empty_node, ..ProbedNode::default() });
        }
    }
    Ok(nodes)
}

/// The names of members by id, and of empty nodes by address.
async fn read_names(
    dialer: &Dialer,
    cluster: Option<ClusterId>,
    running: &SortedMap<String, SocketAddr>,
) -> (BTreeMap<NodeId, String>, BTreeMap<String, String>) {
    let cluster = cluster.unwrap_or(AskMembership::ANY_CLUSTER);
    let requests = running.values().map(|&server| dialer.identify(server, cluster)).collect();
    let mut names = BTreeMap::new();
    let mut empty = BTreeMap::new();
    for (node, address) in join_all(requests).await.into_iter().zip(running.keys()) {
        match node.filter(|node| !node.name.is_empty()) {
            Some(node) if node.is_member() => drop(names.insert(node.address.id, node.name)),
            Some(node) => drop(empty.insert(address.clone(), node.name)),
            None => {}
        }
    }
    (names, empty)
}
