//! Node versions, for rolling upgrades.

use crate::admin::Admin;
use crate::client::Client;
use crate::transport::exchange::call_within;
use evenkeel_caller::{Error, Target, join_all};
use evenkeel_model::{NodeId, NodeStatus, ShardAddr, ShardId};
use evenkeel_wire::message::{AdoptFormats, AskVersions, NodeAddress, Versions};
use evenkeel_wire::{Kind, decode};
use std::time::Duration;

/// Timeout for one shard's format switch, which may have to wait for a new WAL segment on a busy disk.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(20);

/// The versions reported by a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVersions {
    /// The node.
    pub node: NodeId,
    /// Its supported versions, or the error.
    pub versions: Result<Versions, String>,
}

/// The result of switching a shard to the latest WAL format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adoption {
    /// The shard.
    pub core: ShardAddr,
    /// The error, if it failed.
    pub result: Result<(), String>,
}

impl Admin<'_> {
    /// Fetches the supported versions of every current node, concurrently.
    ///
    /// # Errors
    /// Read errors, if the nodes cannot be listed.
    pub async fn node_versions(self) -> Result<Vec<NodeVersions>, Error> {
        let nodes = self.cluster_state().await?.nodes;
        let present = nodes.iter().filter(|node| node.life != NodeStatus::Gone);
        let calls: Vec<_> = present.map(|node| self.client.versions_on(&node.address)).collect();
        Ok(join_all(calls).await)
    }

    /// Switches every shard of every current node to the latest WAL format, one at a time. Idempotent but irreversible:
    /// earlier versions cannot read that format.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a node does not respond or does not support the latest formats.
    /// Read errors, if the nodes cannot be listed. In both cases no shard was switched.
    pub async fn adopt_formats(self) -> Result<Vec<Adoption>, Error> {
        check_protocols(&self.node_versions().await?).map_err(Error::invalid)?;
        self.client.adopt_formats_unchecked().await
    }
}

#[doc(hidden)]
impl Client {
    /// [`Admin::adopt_formats`] for callers that started every process from one binary. Nodes may be down.
    pub async fn adopt_formats_unchecked(&self) -> Result<Vec<Adoption>, Error> {
        let mut adoptions = Vec::new();
        for core in self.cores().await? {
            let link = self.inner().links.link(&core);
            let answer = call_within(&link, &AdoptFormats {}, Kind::Done, ADOPT_TIMEOUT).await;
            adoptions.push(Adoption { core: core.place, result: answer.map(drop) });
        }
        Ok(adoptions)
    }

    /// Every shard of every current node.
    pub(crate) async fn cores(&self) -> Result<Vec<Target>, Error> {
        let nodes = self.admin().cluster_state().await?.nodes;
        let present = nodes.iter().filter(|node| node.life != NodeStatus::Gone).map(|node| &node.address);
        let cores = present
            .flat_map(|node| (0..node.shards).filter_map(move |shard| Target::of(node, ShardId(shard))));
        Ok(cores.collect())
    }

    async fn versions_on(&self, node: &NodeAddress) -> NodeVersions {
        let versions = match Target::of(node, ShardId(0)) {
            Some(target) => self.versions_of(&target).await,
            None => Err("it has no shards".to_owned()),
        };
        NodeVersions { node: node.id, versions }
    }

    async fn versions_of(&self, target: &Target) -> Result<Versions, String> {
        let frame = self.inner().call_replica(target, &AskVersions {}, Kind::Versions).await?;
        decode::<Versions>(&frame).map(Versions::from).map_err(|error| error.to_string())
    }
}

/// Checks that all nodes have the same request version. Each WAL version comes with a new request version, so these nodes
/// also read the same WAL versions. Program versions prove nothing: releases with different formats have shared one.
fn check_protocols(nodes: &[NodeVersions]) -> Result<(), String> {
    let reported = nodes.iter().filter_map(|node| node.versions.as_ref().ok());
    let latest = reported.map(|versions| versions.requests.highest).max().unwrap_or_default();
    let obstacle = |NodeVersions { node, versions }: &NodeVersions| match versions {
        Err(reason) => {
            Some(format!("node {node} did not report its version ({reason}); start it, or remove it"))
        }
        Ok(Versions { program, requests, .. }) if requests.highest < latest => Some(format!(
            "node {node} cannot read the latest formats: it runs {program} with protocol {}, not {latest}; upgrade it first",
            requests.highest
        )),
        Ok(_) => None,
    };
    let obstacles: Vec<String> = nodes.iter().filter_map(obstacle).collect();
    if obstacles.is_empty() { Ok(()) } else { Err(obstacles.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use crate::testing::inside::IncomingRequest;
    use evenkeel_caller::lock;
    use evenkeel_wire::message::{ClusterState, Done, NodeState, ShardLoad};
    use std::sync::{Arc, Mutex};

    /// A cluster state with these nodes.
    fn state(nodes: &[NodeAddress]) -> ClusterState {
        let state = |address: &NodeAddress| NodeState {
            address: address.clone(),
            life: NodeStatus::Up,
            life_ms: None,
            silent_ms: 0,
            copies: 0,
            load: ShardLoad::default(),
        };
        ClusterState {
            nodes: nodes.iter().map(state).collect(),
            copies_wanted: 3,
            partitions: [0; 4],
            ..ClusterState::default()
        }
    }

    /// A node that still writes WAL version 4.
    fn release(program: &str, protocol: u16) -> Versions {
        let mut versions = Versions { program: program.to_owned(), ..Versions::own(4) };
        versions.requests.highest = protocol;
        versions
    }

    /// Adopts formats on nodes of these releases, and checks that either all shards or none were switched.
    async fn adopt(releases: [(&str, u16); 3]) -> Result<(), String> {
        let cluster = Cluster::with_nodes(3);
        let state = state(&cluster.data().nodes);
        let shards: u16 = state.nodes.iter().map(|node| node.address.shards).sum();
        let versions = Mutex::new(releases.map(|(program, protocol)| release(program, protocol)).to_vec());
        let switched = Arc::new(Mutex::new(0));
        let counter = switched.clone();
        cluster.intercept(move |request| {
            match request.kind() {
                Some(Kind::DescribeCluster) => request.send(request.reply(&state)),
                Some(Kind::AskVersions) => request.send(request.reply(&lock(&versions).pop().unwrap())),
                Some(Kind::AdoptFormats) => {
                    *lock(&counter) += 1;
                    request.send(request.reply(&Done {}));
                }
                _ => return Some(request),
            }
            None
        });
        let result = cluster.client().await.admin().adopt_formats().await;
        assert_eq!(*lock(&switched), if result.is_ok() { shards } else { 0 }, "{result:?}");
        result.map(drop).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn adoption_depends_on_readable_formats_and_not_on_version_strings() {
        let error = adopt([("0.1.0", 5), ("0.1.0", 4), ("0.1.0", 4)]).await.unwrap_err();
        assert_eq!(error.matches("runs 0.1.0 with protocol 4, not 5").count(), 2, "{error}");
        assert_eq!(adopt([("0.1.0", 5), ("0.2.0", 5), ("0.2.0+0123456789ab", 5)]).await, Ok(()));
    }

    #[test]
    fn an_unreachable_node_prevents_adoption() {
        let nodes = [
            NodeVersions { node: NodeId(1), versions: Ok(release("0.2.0", 5)) },
            NodeVersions { node: NodeId(2), versions: Err("timeout".to_owned()) },
        ];
        let error = check_protocols(&nodes).unwrap_err();
        assert!(error.starts_with("node 2 did not report its version (timeout)"), "{error}");
    }

    #[tokio::test]
    async fn node_versions_are_requested_concurrently() {
        let cluster = Cluster::with_nodes(3);
        let state = state(&cluster.data().nodes);
        let asked = Mutex::<Vec<IncomingRequest>>::default();
        cluster.intercept(move |request| {
            match request.kind() {
                Some(Kind::DescribeCluster) => request.send(request.reply(&state)),
                Some(Kind::AskVersions) => {
                    let mut asked = lock(&asked);
                    asked.push(request);
                    if asked.len() == 3 {
                        for request in asked.drain(..) {
                            request.send(request.reply(&Versions::own(7)));
                        }
                    }
                }
                _ => return Some(request),
            }
            None
        });
        let found = cluster.client().await.admin().node_versions().await.unwrap();
        let nodes: Vec<NodeId> = found.iter().map(|node| node.node).collect();
        assert_eq!(nodes, [NodeId(1), NodeId(2), NodeId(3)]);
        assert!(found.iter().all(|node| node.versions.is_ok()), "{found:?}");
    }
}
