//! Routes: a partition's key range and replica addresses.

use crate::replicas::{Replicas, Target};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, ShardAddr, TableId};
use evenkeel_wire::message::{LookupTarget, PartitionLocation, RouteVersion};

/// A partition, its key range and its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub table: TableId,
    pub partition: PartitionId,
    /// Its generation, sent with each request.
    pub generation: Generation,
    /// The membership version; 0 if the route comes only from the catalogue.
    pub version: u32,
    /// The leader's ballot; 0 if no leader has reported.
    pub ballot: Ballot,
    /// The inclusive lower bound, encoded.
    pub lower: Vec<u8>,
    /// The exclusive upper bound, encoded; `None` for the last partition.
    pub upper: Option<Vec<u8>>,
    pub replicas: Replicas,
}

impl Route {
    /// Builds a route, omitting replicas whose address `find` cannot resolve. Returns `None` if none remain or the key
    /// range is empty.
    pub fn new(
        location: PartitionLocation,
        mut find: impl FnMut(ShardAddr) -> Option<Target>,
    ) -> Option<Route> {
        let PartitionLocation { table, lower, upper, word, copies, logs } = location;
        let RouteVersion { partition, generation, version, ballot } = word;
        let mut found = |addrs: Vec<ShardAddr>| addrs.into_iter().filter_map(&mut find).collect::<Vec<_>>();
        let copies = found(copies);
        let logs = found(logs);
        let is_nowhere = copies.is_empty() && logs.is_empty();
        if is_nowhere || upper.as_ref().is_some_and(|upper| *upper <= lower) {
            return None;
        }
        let replicas = Replicas::with_logs(copies, logs);
        Some(Route { table, partition, generation, version, ballot, lower, upper, replicas })
    }

    /// Like [`Route::new`], from a catalogue row.
    pub fn of_row(row: PartitionRow, find: impl FnMut(ShardAddr) -> Option<Target>) -> Option<Route> {
        let of_kind = |kind: MemberKind| -> Vec<ShardAddr> {
            row.replicas
                .iter()
                .filter(|descriptor| descriptor.kind == kind)
                .map(|descriptor| descriptor.place)
                .collect()
        };
        let copies = of_kind(MemberKind::Storage);
        let logs = of_kind(MemberKind::Log);
        let version = 0;
        let ballot = Ballot::default();
        let word = RouteVersion { partition: row.id, generation: row.generation, version, ballot };
        let PartitionRow { table, lower, upper, .. } = row;
        Route::new(PartitionLocation { table, lower, upper, word, copies, logs }, find)
    }

    /// The route version.
    pub fn route_version(&self) -> RouteVersion {
        let Route { partition, generation, version, ballot, .. } = *self;
        RouteVersion { partition, generation, version, ballot }
    }

    /// Whether this is the partition that a request with this key is for.
    pub fn is_sought(&self, sought: LookupTarget, key: &[u8]) -> bool {
        let lower = self.lower.as_slice();
        let upper = self.upper.as_deref();
        match sought {
            LookupTarget::Owner => lower <= key && upper.is_none_or(|upper| key < upper),
            LookupTarget::Below => lower < key && upper.is_none_or(|upper| key <= upper),
            LookupTarget::Last => upper.is_none(),
            LookupTarget::Nothing | LookupTarget::Item => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{NodeId, ShardId};

    fn place(node: u32) -> ShardAddr {
        ShardAddr { node: NodeId(node), shard: ShardId(0) }
    }

    /// Knows nodes 1 to 3.
    fn find(place: ShardAddr) -> Option<Target> {
        let target = Target { place, address: "h:1".into(), zone: "a".into() };
        (place.node.0 <= 3).then_some(target)
    }

    fn location(copies: &[u32], logs: &[u32]) -> PartitionLocation {
        let addrs = |nodes: &[u32]| nodes.iter().copied().map(place).collect();
        let lower = b"b".to_vec();
        let upper = Some(b"d".to_vec());
        let copies = addrs(copies);
        let logs = addrs(logs);
        PartitionLocation { table: TableId(5), lower, upper, word: RouteVersion::default(), copies, logs }
    }

    #[test]
    fn replicas_on_unknown_nodes_are_left_out_and_one_must_be_left() {
        let replicas = |copies: &[u32], logs: &[u32]| {
            let route = Route::new(location(copies, logs), find)?;
            let nodes: Vec<u32> = route.replicas.targets().iter().map(|target| target.place.node.0).collect();
            Some((nodes, route.replicas.storage_replicas().len()))
        };
        assert_eq!(replicas(&[2, 9, 1], &[3]), Some((vec![2, 1, 3], 2)));
        assert_eq!((replicas(&[9], &[3]), replicas(&[9], &[8])), (Some((vec![3], 0)), None));
        let empty = PartitionLocation { upper: Some(b"b".to_vec()), ..location(&[1], &[]) };
        assert_eq!(Route::new(empty, find), None);
    }

    #[test]
    fn a_request_finds_its_partition_from_either_end_of_its_range() {
        let route = Route::new(location(&[1], &[]), find).unwrap();
        let last = Route { upper: None, ..route.clone() };
        let keys: [&[u8]; 5] = [b"a", b"b", b"c", b"d", b"e"];
        let sought = |route: &Route, sought| keys.map(|key| route.is_sought(sought, key));
        assert_eq!(sought(&route, LookupTarget::Owner), [false, true, true, false, false]);
        assert_eq!(sought(&route, LookupTarget::Below), [false, false, true, true, false]);
        assert_eq!(sought(&last, LookupTarget::Below), [false, false, true, true, true]);
        assert!(last.is_sought(LookupTarget::Last, b"") && !route.is_sought(LookupTarget::Last, b""));
    }
}
