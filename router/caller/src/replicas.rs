//! A partition's replicas as known to a client, and the presumed leader.
//!
//! The catalogue does not record leaders. Clients learn them from responses; a stale guess costs one redirect.

use crate::Credit;
use crate::pacing::CREDIT_BYTES_MIN;
use crate::stale_reads::SearchThrottle;
use evenkeel_model::{ShardAddr, ShardId};
use evenkeel_wire::message::NodeAddress;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// A shard and its network address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub place: ShardAddr,
    /// `host:port`, with brackets around an IPv6 address.
    pub address: Arc<str>,
    pub zone: Arc<str>,
}

impl Target {
    /// Finds a shard among these nodes. Its node may have gained it after the list was made.
    pub fn find(nodes: &[NodeAddress], place: ShardAddr) -> Option<Target> {
        Target::at(nodes.iter().find(|listed| listed.id == place.node)?, place.shard)
    }

    /// A shard of this node, if it exists.
    pub fn of(node: &NodeAddress, shard: ShardId) -> Option<Target> {
        if shard.0 < node.shards { Target::at(node, shard) } else { None }
    }

    /// A shard that the cluster has named, even if the node's known shard count is lower.
    pub(crate) fn at(node: &NodeAddress, shard: ShardId) -> Option<Target> {
        let port = node.port_base.checked_add(shard.0)?;
        let address = if node.host.contains(':') {
            format!("[{}]:{port}", node.host)
        } else {
            format!("{}:{port}", node.host)
        };
        let zone = node.zone.as_str().into();
        let place = ShardAddr { node: node.id, shard };
        Some(Target { place, address: address.into(), zone })
    }
}

/// The replicas of a partition; at least one.
#[derive(Debug)]
pub struct Replicas {
    targets: Vec<Target>,
    /// The number of full replicas, which come first. The rest are log replicas and serve no reads.
    copies: usize,
    /// The leader's index, according to the latest response.
    first: AtomicUsize,
    /// Created by the first write.
    credit: OnceLock<Box<Credit>>,
    pub(crate) search_throttle: SearchThrottle,
}

impl Replicas {
    /// Creates a replica set whose first member is the presumed leader.
    ///
    /// # Panics
    /// If there are none.
    pub fn new(targets: Vec<Target>) -> Replicas {
        Replicas::with_logs(targets, Vec::new())
    }

    /// Creates a replica set that includes log replicas.
    ///
    /// # Panics
    /// If there are none at all.
    pub fn with_logs(copies: Vec<Target>, logs: Vec<Target>) -> Replicas {
        let count = copies.len();
        let mut targets = copies;
        targets.extend(logs);
        assert!(!targets.is_empty(), "a partition has at least one replica");
        Replicas {
            targets,
            copies: count,
            first: AtomicUsize::new(0),
            credit: OnceLock::new(),
            search_throttle: SearchThrottle::default(),
        }
    }

    /// This client's credit for writes to the partition.
    #[inline]
    pub(crate) fn credit(&self) -> &Credit {
        self.credit.get_or_init(|| Box::new(Credit::new(CREDIT_BYTES_MIN)))
    }

    pub fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// The full replicas: a prefix of [`Replicas::targets`].
    pub fn storage_replicas(&self) -> &[Target] {
        &self.targets[..self.copies]
    }

    /// The replica to try first.
    pub fn first(&self) -> &Target {
        &self.targets[self.first.load(Ordering::Relaxed).min(self.targets.len() - 1)]
    }

    /// The presumed leader, and then the other full replicas.
    pub(crate) fn leader_first(&self) -> impl Iterator<Item = &Target> {
        let first = self.first();
        std::iter::once(first)
            .chain(self.storage_replicas().iter().filter(move |target| target.place != first.place))
    }

    /// Records this replica as the leader, if it is a member.
    pub fn prefer(&self, target: &Target) {
        if let Some(at) = self.targets.iter().position(|own| own.place == target.place) {
            self.first.store(at, Ordering::Relaxed);
        }
    }

    /// Picks the first `usable` replica, starting at [`Replicas::first`] or after `not`, which is avoided if possible.
    /// Successive calls therefore visit every replica.
    pub fn pick(&self, not: Option<&Target>, usable: impl Fn(&Target) -> bool) -> &Target {
        let left = not.and_then(|not| self.targets.iter().position(|target| target.place == not.place));
        let first = left.map_or(self.first.load(Ordering::Relaxed), |left| left + 1);
        let turn = |at: usize| &self.targets[(first + at) % self.targets.len()];
        let mut others = (0..self.targets.len())
            .map(turn)
            .filter(|target| not.is_none_or(|not| not.place != target.place));
        others.clone().find(|target| usable(target)).or_else(|| others.next()).unwrap_or_else(|| self.first())
    }

    /// A usable replica in this zone, for eventually consistent reads.
    pub fn near(&self, zone: &str, usable: impl Fn(&Target) -> bool) -> Option<&Target> {
        self.storage_replicas().iter().find(|target| &*target.zone == zone && usable(target))
    }
}

impl Clone for Replicas {
    fn clone(&self) -> Replicas {
        let first = AtomicUsize::new(self.first.load(Ordering::Relaxed));
        Replicas {
            targets: self.targets.clone(),
            copies: self.copies,
            first,
            credit: OnceLock::new(),
            search_throttle: SearchThrottle::default(),
        }
    }
}

impl PartialEq for Replicas {
    /// Ignores the presumed leader.
    fn eq(&self, other: &Replicas) -> bool {
        (&self.targets, self.copies) == (&other.targets, other.copies)
    }
}

impl Eq for Replicas {}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::NodeId;

    fn target(node: u32, zone: &str) -> Target {
        let place = ShardAddr { node: NodeId(node), shard: ShardId(0) };
        Target { place, address: "h:1".into(), zone: zone.into() }
    }

    fn three() -> Replicas {
        Replicas::new(vec![target(1, "a"), target(2, "b"), target(3, "c")])
    }

    #[test]
    fn shards_beyond_the_last_port_have_no_address() {
        let zone = "a".to_owned();
        let host = "fd00::2".to_owned();
        let node = NodeAddress { id: NodeId(1), zone, host, port_base: u16::MAX, shards: 2 };
        let address = |shard| Target::of(&node, ShardId(shard)).map(|target| target.address);
        assert_eq!((address(0).as_deref(), address(1), address(2)), (Some("[fd00::2]:65535"), None, None));
        let non_member = ShardAddr { node: NodeId(2), shard: ShardId(0) };
        assert_eq!(Target::find(&[node], non_member), None);
    }

    #[test]
    fn the_reported_leader_is_tried_first() {
        let replicas = three();
        assert_eq!(replicas.first().place.node, NodeId(1));
        replicas.prefer(&target(3, "elsewhere"));
        assert_eq!(replicas.first().place.node, NodeId(3));
        replicas.prefer(&target(9, "a"));
        assert_eq!(replicas.first().place.node, NodeId(3), "a non-member changes nothing");
        assert_eq!(replicas.clone().first().place.node, NodeId(3));
    }

    #[test]
    fn the_next_usable_one_is_picked_and_any_rather_than_none() {
        let replicas = three();
        replicas.prefer(&target(2, "b"));
        type Case = (Option<u32>, &'static [u32], u32);
        let cases: [Case; 8] = [
            (None, &[1, 2, 3], 2),
            (Some(2), &[1, 2, 3], 3),
            (Some(3), &[1, 2, 3], 1),
            (None, &[1], 1),
            (Some(2), &[2], 3),
            (None, &[], 2),
            (Some(2), &[], 3),
            (Some(3), &[1, 3], 1),
        ];
        for (not, usable, expected) in cases {
            let not = not.map(|node| target(node, ""));
            let picked = replicas.pick(not.as_ref(), |target| usable.contains(&target.place.node.0));
            assert_eq!(picked.place.node, NodeId(expected), "{not:?} {usable:?}");
        }
        let alone = Replicas::new(vec![target(1, "a")]);
        assert_eq!(alone.pick(Some(&target(1, "a")), |_| false).place.node, NodeId(1));
    }

    #[test]
    fn the_nearest_is_of_the_same_zone() {
        let replicas = three();
        assert_eq!(replicas.near("c", |_| true).map(|target| target.place.node), Some(NodeId(3)));
        assert_eq!(replicas.near("c", |_| false), None);
        assert_eq!(replicas.near("x", |_| true), None);
        let replicas = Replicas::with_logs(vec![target(1, "a"), target(2, "b")], vec![target(4, "c")]);
        assert_eq!(replicas.near("c", |_| true), None, "a log replica has no items");
        assert_eq!((replicas.targets().len(), replicas.storage_replicas().len()), (3, 2));
    }
}
