//! Node versions, for rolling upgrades.

use crate::client::Client;
use crate::transport::exchange::ask_within;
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

impl Client {
    /// Fetches the supported versions of every current node, concurrently.
    ///
    /// # Errors
    /// Read errors, if the nodes cannot be listed.
    pub async fn node_versions(&self) -> Result<Vec<NodeVersions>, Error> {
        let nodes = self.cluster_state().await?.nodes;
        let present = nodes.iter().filter(|node| node.life != NodeStatus::Gone);
        let asking: Vec<_> = present.map(|node| self.versions_on(&node.address)).collect();
        Ok(join_all(asking).await)
    }

    /// Switches every shard of every current node to the latest WAL format, one at a time. Idempotent but irreversible:
    /// earlier versions cannot read that format.
    ///
    /// # Errors
    /// Read errors, if the nodes cannot be listed.
    pub async fn adopt_formats(&self) -> Result<Vec<Adoption>, Error> {
        let mut adoptions = Vec::new();
        for core in self.cores().await? {
            let link = self.inner().links.link(&core);
            let answer = ask_within(&link, &AdoptFormats {}, Kind::Done, ADOPT_TIMEOUT).await;
            adoptions.push(Adoption { core: core.place, result: answer.map(drop) });
        }
        Ok(adoptions)
    }

    /// Every shard of every current node.
    pub(crate) async fn cores(&self) -> Result<Vec<Target>, Error> {
        let nodes = self.cluster_state().await?.nodes;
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
        let frame = self.inner().ask_replica(target, &AskVersions {}, Kind::Versions).await?;
        decode::<Versions>(&frame).map(Versions::from).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use crate::testing::inside::IncomingRequest;
    use evenkeel_caller::lock;
    use evenkeel_wire::message::{ClusterState, NodeState, ShardLoad};
    use std::sync::Mutex;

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
            stand_ins: 0,
            healing: None,
            endangered: Vec::new(),
            waiting: Vec::new(),
            replace_after_ms: 0,
        }
    }

    #[tokio::test]
    async fn node_versions_are_requested_concurrently() {
        let cluster = Cluster::with_nodes(3);
        let (state, asked) = (state(&cluster.data().nodes), Mutex::<Vec<IncomingRequest>>::default());
        cluster.intercept(move |request| {
            match request.kind() {
                Some(Kind::DescribeCluster) => request.send(request.reply(&state)),
                Some(Kind::AskVersions) => {
                    let mut asked = lock(&asked);
                    asked.push(request);
                    if asked.len() == 3 {
                        asked.drain(..).for_each(|request| request.send(request.reply(&Versions::own(7))));
                    }
                }
                _ => return Some(request),
            }
            None
        });
        let found = cluster.client().await.node_versions().await.unwrap();
        let nodes: Vec<NodeId> = found.iter().map(|node| node.node).collect();
        assert_eq!(nodes, [NodeId(1), NodeId(2), NodeId(3)]);
        assert!(found.iter().all(|node| node.versions.is_ok()), "{found:?}");
    }
}
