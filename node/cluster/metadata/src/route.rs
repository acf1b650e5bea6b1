//! The compact encoding of a route: one to two dozen bytes for three members.
//!
//! ```text
//! partition, generation, membership version, ballot round and replica,
//! storage replica count, then node and shard of each storage replica and log replica
//! ```
//!
//! All fields are varints. The key range is omitted, because it is the map's key. Map comparison hashes these bytes, so
//! all releases must encode them identically.

use crate::varint;
use evenkeel_model::{Ballot, Generation, NodeId, PartitionId, ShardAddr, ShardId};
use evenkeel_wire::message::{PartitionLocation, RouteVersion};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The index in [`hashes`] of the partition identity hash.
pub(crate) const PARTITION_HASH: usize = 0;
/// The index of the full route hash.
pub(crate) const ROUTE_HASH: usize = 1;

pub(crate) fn write(location: &PartitionLocation) -> Vec<u8> {
    let RouteVersion { partition, generation, version, ballot } = location.word;
    let places = location.copies.iter().chain(&location.logs);
    let mut to = Vec::with_capacity(32);
    let numbers = [partition.0, generation.0.into(), version.into(), ballot.round, ballot.replica.into()];
    for number in numbers {
        varint::write(&mut to, number);
    }
    varint::write(&mut to, location.copies.len() as u64);
    for place in places {
        varint::write(&mut to, place.node.0.into());
        varint::write(&mut to, place.shard.0.into());
    }
    to
}

/// Decodes the route version from the front of a route.
fn read_version(from: &mut &[u8]) -> RouteVersion {
    RouteVersion {
        partition: PartitionId(varint::read(from)),
        generation: Generation(varint::read(from) as u32),
        version: varint::read(from) as u32,
        ballot: Ballot { round: varint::read(from), replica: varint::read(from) as u32 },
    }
}

/// A route's version.
pub(crate) fn word(mut route: &[u8]) -> RouteVersion {
    read_version(&mut route)
}

/// Decodes a route's version, storage replicas and log replicas.
pub(crate) fn read(mut route: &[u8], to: &mut PartitionLocation) {
    to.word = read_version(&mut route);
    let replica_count = varint::read(&mut route) as usize;
    to.copies.clear();
    to.logs.clear();
    while !route.is_empty() {
        let node = varint::read(&mut route) as u32;
        let shard = varint::read(&mut route) as u16;
        let replicas = if to.copies.len() < replica_count { &mut to.copies } else { &mut to.logs };
        replicas.push(ShardAddr { node: NodeId(node), shard: ShardId(shard) });
    }
}

/// The hashes by which two maps compare a partition.
pub(crate) fn hashes(key: &[u8], route: &[u8]) -> [u64; 2] {
    let mut behind = route;
    for _id_and_generation in 0..2 {
        varint::read(&mut behind);
    }
    let partition = xxh3_64_with_seed(&route[..route.len() - behind.len()], xxh3_64(key));
    [partition, xxh3_64_with_seed(behind, partition)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::TableId;

    #[test]
    fn routes_round_trip_and_their_encoding_is_stable() {
        let place = |node, shard| ShardAddr { node: NodeId(node), shard: ShardId(shard) };
        let location = PartitionLocation {
            table: TableId(1),
            lower: Vec::new(),
            upper: None,
            word: RouteVersion {
                partition: PartitionId(300),
                generation: Generation(1),
                version: 2,
                ballot: Ballot { round: 1 << 20, replica: 3 },
            },
            copies: vec![place(1, 0), place(200, 2)],
            logs: vec![place(3, 1)],
        };
        let route = write(&location);
        assert_eq!(route, [0xAC, 2, 1, 2, 0x80, 0x80, 0x40, 3, 2, 1, 0, 0xC8, 1, 2, 3, 1]);
        let mut found = PartitionLocation { logs: location.copies.clone(), ..PartitionLocation::default() };
        read(&route, &mut found);
        assert_eq!((found.word, found.copies, found.logs), (location.word, location.copies, location.logs));
        assert_eq!(word(&route), location.word);
    }

    #[test]
    fn another_leader_changes_one_hash_and_another_partition_both() {
        let hashed = |partition, version| {
            let word = RouteVersion { partition: PartitionId(partition), version, ..RouteVersion::default() };
            let (table, lower, upper, copies, logs) = Default::default();
            hashes(b"key", &write(&PartitionLocation { table, lower, upper, word, copies, logs }))
        };
        let one = hashed(7, 1);
        let other = hashed(7, 2);
        assert!(one[PARTITION_HASH] == other[PARTITION_HASH] && one[ROUTE_HASH] != other[ROUTE_HASH]);
        let another = hashed(8, 1);
        assert!(one[PARTITION_HASH] != another[PARTITION_HASH] && one[ROUTE_HASH] != another[ROUTE_HASH]);
    }
}
