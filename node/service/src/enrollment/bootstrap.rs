//! Forms a cluster from empty nodes.

use super::{Seeds, membership};
use crate::transport::{encoder, refusal_text};
use evenkeel_host::join::at_most;
use evenkeel_model::NodeId;
use evenkeel_model::catalogue::zones::{CATALOGUE_REPLICAS, check_zones};
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::message::{FormCluster, NamedNode};
use evenkeel_wire::{Cause, Kind, Refusal};
use std::net::SocketAddr;

const REQUESTS_IN_FLIGHT_MAX: usize = 32;

/// One run of the operator's command.
pub struct Bootstrap {
    node_count: usize,
    accepts_single_replica: bool,
    /// The node that was asked to form the cluster. It may have done so without responding.
    first: Option<String>,
    /// That node's last rejection.
    rejection: Option<String>,
    is_hopeless: bool,
}

impl Bootstrap {
    /// For a cluster of at least this many nodes.
    pub fn new(node_count: usize) -> Bootstrap {
        Bootstrap {
            node_count,
            accepts_single_replica: false,
            first: None,
            rejection: None,
            is_hopeless: false,
        }
    }

    /// Sets whether several nodes may form a cluster in fewer than three zones.
    #[must_use]
    pub fn with_single_replica(self, accepts_single_replica: bool) -> Bootstrap {
        Bootstrap { accepts_single_replica, ..self }
    }

    /// Whether this run has requested a new cluster.
    pub fn has_formed(&self) -> bool {
        self.first.is_some()
    }

    /// Whether the last attempt was rejected for a reason that waiting does not remove.
    pub fn is_hopeless(&self) -> bool {
        self.is_hopeless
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
        if response.header.kind != Kind::Done as u16 {
            self.is_hopeless =
                Refusal::read(&response).is_ok_and(|refusal| refusal.cause() == Some(Cause::Invalid));
            self.rejection = Some(refusal_text(&response));
        }
        // The node checks the archive after it has responded, so it rejects only every other request.
        Err(self
            .rejection
            .clone()
            .unwrap_or_else(|| "the first node is checking the archive, or starting".to_owned()))
    }

    /// The address of the first member, and all initial members. Concurrent runs choose alike.
    fn plan(
        &mut self,
        mut nodes: Vec<(SocketAddr, NamedNode)>,
    ) -> Result<(SocketAddr, Vec<NamedNode>), String> {
        nodes.sort_indirect_by_key(|(_, node)| {
            (self.first.as_ref() != Some(&node.name), node.name.clone(), node.nonce)
        });
        nodes.dedup_by(|(_, one), (_, other)| one == other);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].1.name == pair[1].1.name) {
            return Err(format!("{} and {} are both named {}", pair[0].0, pair[1].0, pair[0].1.name));
        }
        let Some((address, first)) = nodes.first().filter(|_| nodes.len() >= self.node_count) else {
            return Err(format!("the seeds lead to only {} of {} nodes", nodes.len(), self.node_count));
        };
        if !self.accepts_single_replica {
            check_zones(nodes.iter().map(|(_, node)| node.address.zone.as_str()))
                .map_err(|risk| format!("{risk}; check node.zone, or accept that with --single-replica"))?;
        }
        let mut members: Vec<NamedNode> = Vec::new();
        for (_, node) in &nodes {
            if members.len() < CATALOGUE_REPLICAS
                && members.iter().all(|member| member.address.zone != node.address.zone)
            {
                let id = NodeId(members.len() as u32 + 1);
                members.push_mut(node.clone()).address.id = id;
            }
        }
        if members.len() < CATALOGUE_REPLICAS {
            members.truncate(1);
        }
        match self.first.get_or_insert_with(|| first.name.clone()) {
            chosen if *chosen == first.name => Ok((*address, members)),
            chosen => {
                Err(format!("{chosen} was asked to form the cluster, and is no longer among the seeds"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_wire::message::NodeAddress;

    #[test]
    fn several_nodes_in_too_few_zones_need_consent() {
        let members = |node_count, zones: &str, accepts_single_replica| {
            let node = |(port_base, zone): (u16, char)| {
                let zone = zone.to_string();
                let host = String::new();
                let address = NodeAddress { id: NodeId(0), zone, host, port_base, shards: 1 };
                let node = NamedNode { name: format!("db{port_base}"), nonce: 1, address };
                (SocketAddr::from(([127, 0, 0, 1], port_base)), node)
            };
            let mut bootstrap = Bootstrap::new(node_count).with_single_replica(accepts_single_replica);
            bootstrap.plan((1..).zip(zones.chars()).map(node).collect()).map(|(_, members)| members.len())
        };
        for (node_count, zones) in [(2, "ab"), (3, "aab"), (1, "aa")] {
            assert!(members(node_count, zones, false).unwrap_err().contains("--single-replica"), "{zones}");
            assert_eq!(members(node_count, zones, true), Ok(1), "{zones}");
        }
        assert_eq!(members(1, "a", false), Ok(1));
        assert_eq!([false, true].map(|accepts| members(4, "aabc", accepts)), [Ok(3), Ok(3)]);
    }
}
