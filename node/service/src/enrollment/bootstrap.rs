//! Forms a cluster from empty nodes.

use super::{Seeds, membership};
use crate::transport::{encoder, refusal_text};
use evenkeel_host::join::at_most;
use evenkeel_model::NodeId;
use evenkeel_wire::Kind;
use evenkeel_wire::message::{FormCluster, NamedNode};
use std::net::SocketAddr;

const REQUESTS_IN_FLIGHT_MAX: usize = 32;
const CATALOGUE_REPLICAS: usize = 3;

/// One run of the operator's command.
pub struct Bootstrap {
    node_count: usize,
    /// The node that was asked to form the cluster. It may have done so without responding.
    first: Option<String>,
}

impl Bootstrap {
    /// For a cluster of at least this many nodes. With fewer than three, the catalogue starts with one replica.
    pub fn new(node_count: usize) -> Bootstrap {
        Bootstrap { node_count, first: None }
    }

    /// Whether this run has requested a new cluster.
    pub fn has_formed(&self) -> bool {
        self.first.is_some()
    }

    /// Succeeds once the cluster exists. Forms it only if every seed is an empty node: a silent one may have data.
    ///
    /// # Errors
    /// Why another attempt is necessary.
    pub async fn attempt(&mut self, seeds: &dyn Seeds) -> Result<(), String> {
        let requests = seeds.resolve().await.into_iter().map(|seed| membership(seeds, seed));
        let responses = at_most(REQUESTS_IN_FLIGHT_MAX, requests).await;
        if responses.iter().flatten().any(|(_, found)| found.is_formed) {
            return Ok(());
        }
        let nodes =
            responses.into_iter().map(|response| response.map(|(address, found)| (address, found.own)));
        let nodes =
            nodes.collect::<Result<_, _>>().map_err(|reason| format!("every seed must respond: {reason}"))?;
        let (address, initial_members) = self.plan(nodes)?;
        let request = FormCluster { cluster: seeds.cluster(), initial_members };
        let response = seeds.request(address, &encoder(&request)).await?;
        Err(if response.header.kind == Kind::Done as u16 {
            "the first node is starting".to_owned()
        } else {
            refusal_text(&response)
        })
    }

    /// The address of the first member, and all initial members. Concurrent runs choose alike.
    fn plan(
        &mut self,
        mut nodes: Vec<(SocketAddr, NamedNode)>,
    ) -> Result<(SocketAddr, Vec<NamedNode>), String> {
        nodes.sort_by_cached_key(|(_, node)| {
            (self.first.as_ref() != Some(&node.name), node.name.clone(), node.nonce)
        });
        nodes.dedup_by(|(_, one), (_, other)| one == other);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].1.name == pair[1].1.name) {
            return Err(format!("{} and {} are both named {}", pair[0].0, pair[1].0, pair[0].1.name));
        }
        let Some((address, first)) = nodes.first().filter(|_| nodes.len() >= self.node_count) else {
            return Err(format!("the seeds lead to only {} of {} nodes", nodes.len(), self.node_count));
        };
        let wanted = if self.node_count < CATALOGUE_REPLICAS { 1 } else { CATALOGUE_REPLICAS };
        let mut members: Vec<NamedNode> = Vec::new();
        for (_, node) in &nodes {
            if members.len() < wanted && members.iter().all(|member| member.address.zone != node.address.zone)
            {
                let id = NodeId(members.len() as u32 + 1);
                members.push_mut(node.clone()).address.id = id;
            }
        }
        if members.len() < wanted {
            return Err(format!(
                "replication needs three zones, but the nodes have {}; check node.zone",
                members.len()
            ));
        }
        match self.first.get_or_insert_with(|| first.name.clone()) {
            chosen if *chosen == first.name => Ok((*address, members)),
            chosen => {
                Err(format!("{chosen} was asked to form the cluster, and is no longer among the seeds"))
            }
        }
    }
}
