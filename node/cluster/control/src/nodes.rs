//! This shard's view of node addresses and states, from its configuration, authenticated peers and the catalogue
//! leader.
//!
//! Of a removed node only the id and zone are kept, so that nothing contacts it and no stale source can bring its address
//! back.

use evenkeel_model::catalogue::NodeRow;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, NodeStatus, ShardAddr};
use evenkeel_wire::message::{ClusterMap, NodeAddress};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

pub struct Nodes {
    known: RefCell<Vec<NodeAddress>>,
    /// The nodes whose addresses are only second-hand.
    unconfirmed: RefCell<BTreeSet<NodeId>>,
    /// The removed nodes, with their zones if those were known.
    removed: RefCell<SortedMap<NodeId, Option<String>>>,
    holders: RefCell<Vec<ShardAddr>>,
    map: RefCell<Rc<ClusterMap>>,
}

impl Nodes {
    /// Starts with the configured nodes and catalogue hosts.
    pub fn new(known: Vec<NodeAddress>, holders: Vec<ShardAddr>) -> Nodes {
        Nodes {
            known: RefCell::new(known),
            unconfirmed: RefCell::default(),
            removed: RefCell::default(),
            holders: RefCell::new(holders),
            map: RefCell::default(),
        }
    }

    /// The latest cluster map from the catalogue leader; empty until the first arrives.
    pub fn map(&self) -> Rc<ClusterMap> {
        self.map.borrow().clone()
    }

    /// Applies a map from the catalogue leader. An address that has changed since the last map is the newest; an
    /// unchanged one may be older than the configuration.
    pub fn take_map(&self, map: ClusterMap) {
        let map = Rc::new(map);
        let former = self.map.replace(map.clone());
        for node in &map.nodes {
            if node.life == NodeStatus::Gone {
                self.forget(node.address.id);
                continue;
            }
            let before = former.nodes.iter().find(|before| before.address.id == node.address.id);
            match before {
                Some(before) if before.address != node.address => self.learn(node.address.clone()),
                _ => self.merge_registered(node.address.clone()),
            }
        }
        self.holders
            .replace(map.catalogue.iter().copied().filter(|holder| !self.is_gone(holder.node)).collect());
    }

    /// Records that a node was permanently removed or replaced, and drops its address.
    pub fn forget(&self, id: NodeId) {
        if !self.is_gone(id) {
            let zone = self.zone(id);
            self.removed.borrow_mut().insert(id, zone);
            self.known.borrow_mut().retain(|node| node.id != id);
            self.unconfirmed.borrow_mut().remove(&id);
            self.holders.borrow_mut().retain(|holder| holder.node != id);
        }
    }

    /// Replaces the addresses of other nodes with those in the map. For a node that has not registered yet, that happens
    /// when a map first lists it.
    pub fn prefer_map(&self, own: NodeId) {
        let others = self.all().into_iter().map(|node| node.id).filter(|&id| id != own);
        self.unconfirmed.borrow_mut().extend(others);
        for node in &self.map().nodes {
            self.merge_registered(node.address.clone());
        }
    }

    /// Whether a node is known to be permanently gone.
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.removed.borrow().contains_key(&node)
    }

    /// The shards that host or hosted the catalogue. One of them knows every node.
    pub fn holders(&self) -> Vec<ShardAddr> {
        self.holders.borrow().clone()
    }

    /// Records a shard reported to host the catalogue.
    pub fn record_holder(&self, holder: ShardAddr) {
        let mut holders = self.holders.borrow_mut();
        if !holders.contains(&holder) && !self.is_gone(holder.node) {
            holders.push(holder);
        }
    }

    pub fn all(&self) -> Vec<NodeAddress> {
        self.known.borrow().clone()
    }

    pub fn get(&self, id: NodeId) -> Option<NodeAddress> {
        self.known.borrow().iter().find(|node| node.id == id).cloned()
    }

    /// The zone of a node, even of a removed one: its replicas occupy that zone in their groups until they are replaced.
    pub fn zone(&self, id: NodeId) -> Option<String> {
        let of_known = self.get(id).map(|node| node.zone);
        let of_removed = || self.removed.borrow().get(&id).cloned().flatten();
        let of_listed =
            || Some(self.map().nodes.iter().find(|node| node.address.id == id)?.address.zone.clone());
        of_known.or_else(of_removed).or_else(of_listed)
    }

    /// Records a node's address; the newest wins.
    pub fn learn(&self, node: NodeAddress) {
        if self.is_gone(node.id) {
            return;
        }
        self.unconfirmed.borrow_mut().remove(&node.id);
        let mut known = self.known.borrow_mut();
        match known.iter_mut().find(|present| present.id == node.id) {
            Some(present) => *present = node,
            None => known.push(node),
        }
    }

    /// Records a node's address from a possibly stale source, unless one is known. The node may have moved, so the
    /// configuration and the node itself take precedence.
    pub fn add_hint(&self, node: NodeAddress) {
        let mut known = self.known.borrow_mut();
        if !known.iter().any(|present| present.id == node.id) && !self.is_gone(node.id) {
            self.unconfirmed.borrow_mut().insert(node.id);
            known.push(node);
        }
    }

    /// Like [`Nodes::add_hint`] for an address from the catalogue, but also raises the shard count, which the
    /// configuration may omit or understate, and overrides a second-hand address.
    pub fn merge_registered(&self, node: NodeAddress) {
        let mut known = self.known.borrow_mut();
        match known.iter_mut().find(|present| present.id == node.id) {
            Some(present) if self.unconfirmed.borrow_mut().remove(&node.id) => *present = node,
            Some(present) => present.shards = present.shards.max(node.shards),
            None if self.is_gone(node.id) => {}
            None => known.push(node),
        }
    }

    /// Host and port of a core, if its node is known. The host may be a name. The shard count is not checked, because
    /// the node may have grown.
    pub fn address(&self, place: ShardAddr) -> Option<(String, u16)> {
        let known = self.known.borrow();
        let node = known.iter().find(|node| node.id == place.node)?;
        let port = node.port_base.checked_add(place.shard.0)?;
        Some((node.host.clone(), port))
    }
}

pub(crate) fn address_of(row: &NodeRow) -> NodeAddress {
    let NodeRow { id, port_base, shards, .. } = *row;
    NodeAddress { id, zone: row.zone.clone(), host: row.host.clone(), port_base, shards }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::ShardId;
    use evenkeel_wire::message::MapNode;

    fn node(id: u32, port_base: u16) -> NodeAddress {
        let zone = "a".to_owned();
        let host = "127.0.0.1".to_owned();
        NodeAddress { id: NodeId(id), zone, host, port_base, shards: 2 }
    }

    #[test]
    fn a_seed_that_moves_before_it_registers_is_found() {
        let nodes = Nodes::new(vec![node(1, 7000)], Vec::new());
        nodes.learn(node(2, 7000));
        nodes.prefer_map(NodeId(1));
        let listed = [1, 2].map(|id| MapNode { address: node(id, 8000), store: 1, life: NodeStatus::Up });
        nodes.take_map(ClusterMap { version: 1, nodes: listed.into(), catalogue: Vec::new() });
        assert_eq!(nodes.all(), [node(1, 7000), node(2, 8000)]);
    }

    #[test]
    fn the_catalogue_raises_a_shard_count_but_another_configuration_does_not() {
        let nodes = Nodes::new(vec![node(1, 7000)], Vec::new());
        nodes.add_hint(NodeAddress { shards: 9, ..node(1, 8000) });
        nodes.merge_registered(NodeAddress { shards: 4, ..node(1, 8000) });
        nodes.merge_registered(node(1, 8000));
        assert_eq!(nodes.all(), [NodeAddress { shards: 4, ..node(1, 7000) }]);
    }

    #[test]
    fn no_source_brings_back_the_address_of_a_removed_node() {
        let holders = [1, 2].map(|id| ShardAddr { node: NodeId(id), shard: ShardId(0) });
        let nodes = Nodes::new(vec![node(1, 7000), node(2, 8000)], holders.into());
        let map = |life| {
            let listed = vec![MapNode { address: node(2, 8000), store: 1, life }];
            ClusterMap { version: 1, nodes: listed, catalogue: holders.into() }
        };
        nodes.take_map(map(NodeStatus::Gone));
        nodes.learn(node(2, 8000));
        nodes.add_hint(node(2, 8000));
        nodes.merge_registered(node(2, 8000));
        nodes.record_holder(holders[1]);
        nodes.prefer_map(NodeId(1));
        // The map of a deposed leader.
        nodes.take_map(map(NodeStatus::Up));
        assert_eq!((nodes.all(), nodes.holders()), (vec![node(1, 7000)], vec![holders[0]]));
        assert!(nodes.is_gone(NodeId(2)) && nodes.address(holders[1]).is_none());
    }

    #[test]
    fn a_removed_node_keeps_its_zone() {
        let nodes = Nodes::new(vec![node(1, 7000)], Vec::new());
        let zones = || [1, 2, 3].map(|id| nodes.zone(NodeId(id)));
        nodes.forget(NodeId(1));
        nodes.forget(NodeId(2));
        assert_eq!(zones(), [Some("a".to_owned()), None, None]);
        let listed = vec![MapNode { address: node(2, 8000), store: 1, life: NodeStatus::Gone }];
        nodes.take_map(ClusterMap { version: 1, nodes: listed, catalogue: Vec::new() });
        assert_eq!(zones(), [Some("a".to_owned()), Some("a".to_owned()), None]);
    }

    #[test]
    fn the_newest_node_address_wins() {
        let nodes = Nodes::new(vec![node(1, 7000)], Vec::new());
        let address = |id, shard| {
            let place = ShardAddr { node: NodeId(id), shard: ShardId(shard) };
            nodes.address(place).map(|(_, port)| port)
        };
        assert_eq!((address(1, 1), address(1, 2), address(2, 0)), (Some(7001), Some(7002), None));
        nodes.learn(node(2, 8000));
        nodes.learn(node(1, 9000));
        nodes.add_hint(node(1, 7000));
        assert_eq!((address(1, 0), address(2, 0), nodes.all().len()), (Some(9000), Some(8000), 2));
    }

    #[test]
    fn a_map_adds_nodes_and_moves_those_that_it_once_had_elsewhere() {
        let first = ShardAddr::default();
        let second = ShardAddr { node: NodeId(2), shard: ShardId(0) };
        let nodes = Nodes::new(vec![node(1, 9000)], vec![first]);
        let map = |port_base| {
            let known =
                |id, port_base| MapNode { address: node(id, port_base), store: 1, life: NodeStatus::Up };
            let nodes = vec![known(1, port_base), known(2, 8000)];
            ClusterMap { version: port_base.into(), nodes, catalogue: vec![second] }
        };
        let port = |id| nodes.get(NodeId(id)).map(|node| node.port_base);
        assert_eq!((nodes.map().version, nodes.holders()), (0, vec![first]));
        nodes.take_map(map(7000));
        assert_eq!((port(1), port(2)), (Some(9000), Some(8000)), "the configuration may be newer");
        nodes.take_map(map(7100));
        assert_eq!((port(1), nodes.map().version, nodes.holders()), (Some(7100), 7100, vec![second]));
    }
}
