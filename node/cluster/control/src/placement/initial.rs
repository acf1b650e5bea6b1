//! Initial placement of a new table's replicas: one per zone, spread evenly over the nodes that are up.
//!
//! With fewer than three zones a partition has one replica, and grows once there are three. If a zone has no node up,
//! its replicas are assigned to a node that should return, and created when it does.
//!
//! A restored partition starts with one replica. The other two join together, which needs three zones. While only two
//! zones have a node up, it is placed like any other partition.

use super::accounting::is_full;
use super::copysets::Copysets;
use super::node_view::NodeView;
use super::topology::scatter;
use super::view::ShardLoad;
use crate::limits::REPLICAS;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use evenkeel_model::{
    Generation, MemberId, MemberKind, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
    TableId, key,
};
use std::collections::{BTreeSet, HashMap};

/// A shard is heavily loaded at this multiple of the average.
const HEAVY_FACTOR: f64 = 1.2;
/// In the choice of a copyset, a replica of another table weighs this much of one of the new table. Without that, every
/// table favours the same cores, and balancing has to move its replicas afterwards.
const OTHER_TABLES_WEIGHT: f64 = 0.25;

/// A shard's suitability for a new replica, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Up,
    /// Up, but with little headroom.
    Full,
    Joining,
    Suspect,
    Leaving,
    Down,
    Gone,
}

/// A candidate shard.
struct Host<'a> {
    place: ShardAddr,
    zone: &'a str,
    rank: Rank,
    /// Its replicas of this table, plus 0.5 if it is heavily loaded, so that it is picked later.
    copies: f64,
    /// The same for the groups that it leads.
    leads: f64,
    /// The replicas of all tables that it last reported.
    reported: u32,
}

/// The rows of a table's partitions, over all shards. Which shard comes first depends on the table, so that small
/// tables do not all begin on the same one.
pub fn place(
    nodes: &[NodeView],
    copysets: &Copysets,
    table: TableId,
    first_id: u64,
    count: usize,
) -> Vec<PartitionRow> {
    let lowers = key::even_bounds(count);
    let (mut hosts, copies) = hosts(nodes, table, count);
    let groups = on_copysets(&mut hosts, copysets, first_id, count)
        .unwrap_or_else(|| (0..count).map(|_| replicas(&mut hosts, copies)).collect());
    let row = |(index, members): (usize, Vec<ReplicaDescriptor>)| PartitionRow {
        table,
        lower: lowers[index].clone(),
        upper: lowers.get(index + 1).cloned(),
        ..new_row(first_id + index as u64, Generation(1), members)
    };
    groups.into_iter().enumerate().map(row).collect()
}

/// The rows of restored partitions with these ranges. Their data is loaded on nodes that are up, so at least one must
/// be.
pub fn place_content(
    nodes: &[NodeView],
    table: TableId,
    first_id: u64,
    ranges: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
) -> Vec<PartitionRow> {
    let ranges = Vec::from_iter(ranges);
    let (mut hosts, copies) = hosts(nodes, table, ranges.len());
    let up = hosts.iter().filter(|host| host.rank <= Rank::Full).map(|host| host.zone);
    let initial_members = if up.collect_by_insert::<BTreeSet<_>>().len() == 2 { copies } else { 1 };
    let row = |(id, (lower, upper)): (u64, (Vec<u8>, Option<Vec<u8>>))| PartitionRow {
        table,
        lower,
        upper,
        ..new_row(id, Generation::WITH_CONTENT, replicas(&mut hosts, initial_members))
    };
    (first_id..).zip(ranges).map(row).collect()
}

/// The row of a new partition, which has no table and no keys yet.
fn new_row(id: u64, generation: Generation, founders: Vec<ReplicaDescriptor>) -> PartitionRow {
    PartitionRow {
        table: TableId::default(),
        lower: Vec::new(),
        upper: None,
        id: PartitionId(id),
        generation,
        replicas: founders.clone(),
        founders,
        unmade: Vec::new(),
        split: None,
        parent: None,
    }
}

/// The shard count of nodes that are not permanently gone; at least 1.
pub fn shard_count(nodes: &[NodeView]) -> usize {
    let there = nodes.iter().filter(|node| node.status != NodeStatus::Gone);
    there.map(|node| node.shards.len()).sum::<usize>().max(1)
}

impl Rank {
    fn of(status: NodeStatus, load: &ShardLoad) -> Rank {
        match status {
            NodeStatus::Up if is_full(load) => Rank::Full,
            NodeStatus::Up => Rank::Up,
            NodeStatus::Joining => Rank::Joining,
            NodeStatus::Suspect => Rank::Suspect,
            NodeStatus::Draining => Rank::Leaving,
            NodeStatus::Down => Rank::Down,
            NodeStatus::Gone => Rank::Gone,
        }
    }
}

/// The candidate shards and the replica count per partition. Shards are interleaved so that consecutive ones are on
/// different nodes.
fn hosts<'a>(nodes: &'a [NodeView], table: TableId, count: usize) -> (Vec<Host<'a>>, usize) {
    let shards =
        move || nodes.iter().flat_map(|node| node.shards.iter().enumerate().map(move |shard| (node, shard)));
    let average = |of: fn(&ShardLoad) -> u32| {
        let all: f64 = shards().map(|(_, (_, load))| f64::from(of(load))).sum();
        (all / shards().count() as f64).max(1.0)
    };
    let much = (average(|load| load.partitions) * HEAVY_FACTOR, average(|load| load.leaders) * HEAVY_FACTOR);
    let late = |load: u32, much: f64| if f64::from(load) > much { 0.5 } else { 0.0 };
    let host = |(node, (shard, load)): (&'a NodeView, (usize, &ShardLoad))| Host {
        place: ShardAddr { node: node.id, shard: ShardId(shard as u16) },
        zone: &node.zone,
        rank: Rank::of(node.status, load),
        copies: late(load.partitions, much.0),
        leads: late(load.leaders, much.1),
        reported: load.partitions,
    };
    let mut hosts: Vec<Host<'a>> = shards().map(host).collect();
    let mut best: SortedMap<&str, Rank> = SortedMap::new();
    for host in &hosts {
        let best = best.entry(host.zone).or_insert(host.rank);
        *best = host.rank.min(*best);
    }
    let mut ranks: Vec<Rank> = best.values().copied().collect();
    ranks.sort_indirect();
    let (copies, worst) = match ranks[..] {
        // A group needs a majority to start, so two zones must be up.
        [_, second, third, ..] if second <= Rank::Leaving && third <= Rank::Down => (REPLICAS, third),
        [first, ..] => (1, first),
        [] => (1, Rank::Gone),
    };
    hosts.retain(|host| host.rank == best[host.zone] && host.rank <= worst);
    hosts.sort_indirect_by_key(|host| (host.place.shard, host.place.node));
    // A table takes `count + 1` ids. Without the tables' own, each small table continues where the last one ended.
    let tables = if count < hosts.len() { table.0 as usize / (count + 1) } else { 0 };
    let first = (table.0 as usize - tables) % hosts.len().max(1);
    hosts.rotate_left(first);
    (hosts, copies)
}

/// The members of `count` partitions. The shards lead in turn, each on its least loaded copyset. `None` if no copyset
/// consists of candidates.
fn on_copysets(
    hosts: &mut [Host<'_>],
    copysets: &Copysets,
    first_id: u64,
    count: usize,
) -> Option<Vec<Vec<ReplicaDescriptor>>> {
    let indexes: HashMap<ShardAddr, usize> =
        hosts.iter().enumerate().map(|(at, host)| (host.place, at)).collect();
    let partners = |core: ShardAddr| {
        copysets.partners(core).filter_map(|[one, other]| Some([*indexes.get(&one)?, *indexes.get(&other)?]))
    };
    let (early, late): (Vec<usize>, Vec<usize>) = (0..hosts.len())
        .filter(|&at| hosts[at].rank <= Rank::Joining)
        .partition(|&at| hosts[at].leads == 0.0);
    let leaders = early.into_iter().chain(late).filter(|&at| partners(hosts[at].place).next().is_some());
    let leaders: Vec<usize> = leaders.take(count).collect();
    let group = |index: usize| {
        let leader = leaders[index.checked_rem(leaders.len())?];
        let of_host = |at: usize| hosts[at].copies + OTHER_TABLES_WEIGHT * f64::from(hosts[at].reported);
        let load = |&[one, other]: &[usize; 2]| of_host(one) + of_host(other);
        let tie =
            |&[one, other]: &[usize; 2]| scatter((first_id + index as u64) << 16 ^ (one + 3 * other) as u64);
        let [second, third] = partners(hosts[leader].place)
            .min_by(|one, other| load(one).total_cmp(&load(other)).then(tie(one).cmp(&tie(other))))?;
        let mut chosen = [leader, second, third];
        chosen[1..].sort_indirect_by_key(|&at| hosts[at].rank);
        for &at in &chosen {
            hosts[at].copies += 1.0;
        }
        Some(descriptors(hosts, &chosen))
    };
    (0..count).map(group).collect()
}

/// The members of the next partition. The intended leader comes first, on the shard with the fewest leaders; the others
/// go to the least loaded shards.
fn replicas(hosts: &mut [Host<'_>], copies: usize) -> Vec<ReplicaDescriptor> {
    let mut chosen: Vec<usize> = Vec::with_capacity(copies);
    while chosen.len() < copies {
        let leads = chosen.is_empty();
        let order = |host: &Host<'_>| {
            if leads {
                // During cluster startup, a node that comes up slightly later still gets its share of leaders.
                (host.rank.max(Rank::Joining), host.leads)
            } else {
                (host.rank, host.copies)
            }
        };
        let is_free = |host: &Host<'_>| chosen.iter().all(|&at| hosts[at].zone != host.zone);
        let free = hosts.iter().enumerate().filter(|(_, host)| is_free(host));
        let ranked = free.map(|(at, host)| (order(host), at));
        let best =
            ranked.min_by(|((rank, load), _), ((other, more), _)| rank.cmp(other).then(load.total_cmp(more)));
        let Some((_, best)) = best else { break };
        hosts[best].copies += 1.0;
        if leads {
            hosts[best].leads += 1.0;
        }
        chosen.push(best);
    }
    descriptors(hosts, &chosen)
}

fn descriptors(hosts: &[Host<'_>], chosen: &[usize]) -> Vec<ReplicaDescriptor> {
    let descriptor = |(at, &host): (usize, &usize)| {
        let member = MemberId(at as u32 + 1);
        ReplicaDescriptor { member, kind: MemberKind::Storage, place: hosts[host].place }
    };
    chosen.iter().enumerate().map(descriptor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::NodeId;
    use evenkeel_model::catalogue::loaders;

    const UP: NodeStatus = NodeStatus::Up;

    fn nodes(list: &[(u32, &str, usize, NodeStatus)]) -> Vec<NodeView> {
        let node = |&(id, zone, shards, status): &(u32, &str, usize, NodeStatus)| NodeView {
            id: NodeId(id),
            zone: zone.to_owned(),
            shards: vec![ShardLoad::default(); shards],
            status,
            since_ms: 0,
        };
        list.iter().map(node).collect()
    }

    fn place(nodes: &[NodeView], table: TableId, first_id: u64, count: usize) -> Vec<PartitionRow> {
        super::place(nodes, &Copysets::new(nodes), table, first_id, count)
    }

    #[test]
    fn tables_of_one_partition_are_led_by_all_shards_in_turn() {
        for shards in [2, 8] {
            let nodes = nodes(&[(1, "a", shards, UP), (2, "b", shards, UP), (3, "c", shards, UP)]);
            let leader =
                |turn: u64| place(&nodes, TableId(2 * turn + 1), 2 * turn + 2, 1)[0].replicas[0].place;
            assert_eq!((0..3 * shards as u64).map(leader).collect::<BTreeSet<_>>().len(), 3 * shards);
        }
    }

    /// The replica count per node for these partitions.
    fn copies_by_node(rows: &[PartitionRow]) -> SortedMap<u32, usize> {
        let mut copies = SortedMap::new();
        for descriptor in rows.iter().flat_map(|row| &row.replicas) {
            *copies.entry(descriptor.place.node.0).or_insert(0) += 1;
        }
        copies
    }

    #[test]
    fn replicas_are_in_distinct_zones_and_leaders_are_balanced() {
        let nodes = nodes(&[(1, "a", 2, UP), (2, "b", 2, UP), (3, "c", 2, UP), (4, "a", 2, UP)]);
        let rows = place(&nodes, TableId(5), 100, 8);
        let mut leads = SortedMap::new();
        for row in &rows {
            let zones: BTreeSet<_> = row
                .replicas
                .iter()
                .map(|descriptor| &nodes.iter().find(|node| node.id == descriptor.place.node).unwrap().zone)
                .collect();
            assert_eq!(zones.len(), 3, "{row:?}");
            assert_eq!(
                row.replicas.iter().map(|descriptor| descriptor.member.0).collect::<Vec<_>>(),
                [1, 2, 3]
            );
            assert!(row.replicas.iter().all(|descriptor| descriptor.place.shard.0 < 2));
            *leads.entry(row.replicas[0].place).or_insert(0) += 1;
        }
        assert_eq!(leads.into_values().collect::<Vec<_>>(), [1; 8]);
        assert_eq!(copies_by_node(&rows), SortedMap::from([(1, 4), (2, 8), (3, 8), (4, 4)]));
        assert_eq!(rows.iter().map(|row| row.id.0).collect::<Vec<_>>(), (100..108).collect::<Vec<_>>());
    }

    #[test]
    fn partitions_with_content_begin_with_one_member_each_evenly_over_all_shards() {
        let nodes = nodes(&[(1, "a", 2, UP), (2, "b", 1, UP), (3, "c", 1, UP)]);
        let ranges = [(vec![], Some(vec![7])), (vec![7], Some(vec![9])), (vec![9], None)];
        let rows = place_content(&nodes, TableId(5), 100, ranges.iter().cloned().chain(ranges[2..].to_vec()));
        let places: BTreeSet<ShardAddr> = rows.iter().map(|row| row.replicas[0].place).collect();
        assert_eq!(places.len(), 4);
        for (row, (lower, upper)) in rows.iter().zip(&ranges) {
            assert_eq!((&row.lower, &row.upper, row.table), (lower, upper, TableId(5)));
            assert_eq!((row.generation, row.replicas.len()), (Generation::WITH_CONTENT, 1));
            assert_eq!((&row.founders, row.replicas[0].member), (&row.replicas, MemberId(1)));
        }
        assert_eq!(rows.iter().map(|row| row.id.0).collect::<Vec<_>>(), [100, 101, 102, 103]);
    }

    #[test]
    fn content_goes_to_two_initial_members_while_one_zone_is_down() {
        let founders = |third: NodeStatus, others: &[(u32, &str, usize, NodeStatus)]| {
            let mut list = vec![(1, "a", 1, UP), (2, "b", 1, UP), (3, "c", 1, third)];
            list.extend(others);
            let ranges = [(vec![], Some(vec![7])), (vec![7], None)];
            let rows = place_content(&nodes(&list), TableId(5), 100, ranges);
            let ids = |descriptors: &[ReplicaDescriptor]| {
                descriptors.iter().map(|descriptor| descriptor.place.node.0).collect::<BTreeSet<_>>()
            };
            assert!(rows.iter().all(|row| row.replicas == row.founders));
            rows.iter().map(|row| (row.founders.len(), ids(loaders(&row.founders)))).collect::<Vec<_>>()
        };
        for status in [NodeStatus::Suspect, NodeStatus::Draining, NodeStatus::Down] {
            assert_eq!(founders(status, &[]), vec![(3, BTreeSet::from([1, 2])); 2], "{status}");
            let found = founders(status, &[(4, "c", 1, UP)]);
            assert!(found.iter().all(|(count, _)| *count == 1), "others can join the only member: {found:?}");
        }
        let found = founders(NodeStatus::Gone, &[]);
        assert!(found.iter().all(|(count, _)| *count == 1), "two zones are left: {found:?}");
    }

    #[test]
    fn fewer_than_three_zones_give_one_replica() {
        for list in [
            &[(1, "a", 1, UP)][..],
            &[(1, "a", 1, UP), (2, "b", 1, UP)],
            &[(1, "a", 1, UP), (2, "a", 1, UP), (3, "a", 1, UP)],
            &[(1, "a", 1, UP), (2, "b", 1, UP), (3, "c", 1, NodeStatus::Gone)],
            &[(1, "a", 1, UP), (2, "b", 1, NodeStatus::Down), (3, "c", 1, NodeStatus::Down)],
        ] {
            let rows = place(&nodes(list), TableId(1), 1, 2);
            assert!(
                rows.iter().all(|row| row.replicas.len() == 1 && row.replicas == row.founders),
                "{list:?}"
            );
        }
    }

    #[test]
    fn only_live_nodes_get_replicas_unless_their_zone_has_none() {
        for status in [NodeStatus::Joining, NodeStatus::Suspect, NodeStatus::Draining, NodeStatus::Down] {
            let mut list = vec![(1, "a", 1, UP), (2, "b", 1, UP), (3, "c", 1, status)];
            let alone = place(&nodes(&list), TableId(1), 1, 3);
            assert_eq!(copies_by_node(&alone), SortedMap::from([(1, 3), (2, 3), (3, 3)]), "{status}");
            // Only a joining node gets as many leaders as the others.
            let leads = alone.iter().filter(|row| row.replicas[0].place.node == NodeId(3)).count();
            assert_eq!(leads, usize::from(status == NodeStatus::Joining), "{status}");
            list.extend([(4, "c", 1, UP), (5, "d", 1, status)]);
            let others = place(&nodes(&list), TableId(1), 1, 3);
            assert_eq!(copies_by_node(&others), SortedMap::from([(1, 3), (2, 3), (4, 3)]), "{status}");
        }
    }

    #[test]
    fn lightly_loaded_nodes_come_first_and_full_ones_are_skipped() {
        let list = [(1, "a", 1, UP), (2, "b", 1, UP), (3, "c", 1, UP), (4, "c", 1, UP), (5, "c", 1, UP)];
        let mut nodes = nodes(&list);
        for node in &mut nodes {
            let partitions = if node.id == NodeId(4) { 0 } else { 100 };
            let free_bytes = if node.id == NodeId(5) { 1 } else { 1 << 30 };
            node.shards[0] =
                ShardLoad { used_bytes: 1 << 30, free_bytes, partitions, leaders: 0, traffic: 0 };
        }
        for table in 1..=5 {
            let small = place(&nodes, TableId(table), 1, 2);
            let copies = copies_by_node(&small);
            assert!(copies[&4] >= 1 && !copies.contains_key(&5), "table {table}: {copies:?}");
        }
        let large = copies_by_node(&place(&nodes, TableId(1), 1, 12));
        assert_eq!((large[&3], large[&4]), (6, 6));
    }
}
