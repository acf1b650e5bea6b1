//! Plans for clusters with copysets.

use super::*;
use std::collections::BTreeMap;

fn cluster(zones: &[&str], shards: usize, groups: usize) -> World {
    let mut world = World::new(zones);
    world.set_shards(shards);
    for _ in 0..groups / 12 {
        world.populate(12, 1 << 20);
    }
    world
}

fn join(world: &mut World, zone: &str, shards: usize) -> u32 {
    let id = world.join(zone);
    world.view.nodes[id as usize - 1].shards = vec![ShardLoad::default(); shards];
    world.pass(world.limits.replace_after_ms);
    id
}

/// The cores that each core shares a group with.
fn links(world: &World) -> BTreeMap<ShardAddr, BTreeSet<ShardAddr>> {
    let mut links: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for group in &world.view.groups {
        let places = group.descriptors.iter().map(|member| member.place);
        for one in places.clone() {
            links.entry(one).or_default().extend(places.clone().filter(|&other| other != one));
        }
    }
    links
}

fn links_max(world: &World) -> usize {
    links(world).values().map(BTreeSet::len).max().unwrap()
}

/// The number of nodes that share a group with this one.
fn partner_nodes(world: &World, node: u32) -> usize {
    let partners =
        links(world).into_iter().filter(|(core, _)| core.node.0 == node).flat_map(|(_, cores)| cores);
    partners.map(|core| core.node).collect::<BTreeSet<_>>().len()
}

/// The replicas that move until the cluster has converged.
fn moved(world: &mut World) -> usize {
    world.settle().iter().map(|step| step.new_shards().len()).sum()
}

#[test]
fn links_per_core_do_not_grow_with_the_cluster_and_a_node_has_many_partners() {
    for per_zone in [3, 30] {
        let world = cluster(&["a", "b", "c"].repeat(per_zone), 4, 1200);
        assert_eq!((links(&world).len(), links_max(&world)), (per_zone * 12, 4));
        assert!((1..=3).all(|node| partner_nodes(&world, node) >= (2 * per_zone).min(12)));
    }
}

#[test]
fn a_lost_node_is_rebuilt_on_many_others_within_the_link_limit() {
    for per_zone in [3, 9] {
        let mut world = cluster(&["a", "b", "c"].repeat(per_zone), 4, 600);
        world.settle();
        let lost = world.copies_on(3);
        world.set_status(3, DOWN);
        world.add_log_replicas();
        assert_eq!(moved(&mut world), 0, "it may return");
        world.pass(world.limits.replace_after_ms);
        let steps = world.settle();
        let repairs: Vec<_> = steps.iter().filter(|step| matches!(step, Step::Replace { .. })).collect();
        let receivers: BTreeSet<_> = repairs.iter().map(|step| step.new_shards()[0].node).collect();
        assert_eq!((repairs.len(), receivers.len()), (lost, per_zone - 1));
        assert!(links_max(&world) <= 6);
        world.assert_whole();
    }
}

#[test]
fn new_nodes_get_their_share_and_about_as_much_else_moves() {
    for (per_zone, added) in
        [(1, &["a", "b", "c"][..]), (3, &["a"]), (3, &["d"]), (6, &["a"]), (6, &["a", "b", "c"])]
    {
        let mut world = cluster(&["a", "b", "c"].repeat(per_zone), 6, 720);
        world.settle();
        let new: Vec<u32> = added.iter().map(|zone| join(&mut world, zone, 6)).collect();
        let moved = moved(&mut world);
        let received = new.iter().map(|&node| world.copies_on(node)).sum::<usize>();
        let share =
            if added == ["d"] { 3 * 720 / (3 * per_zone + 1) } else { added.len() * 720 / (per_zone + 1) };
        assert!(
            received * 10 >= share * 8 && moved * 4 <= 9 * share,
            "{added:?}: {received} and {moved} for {share}"
        );
        assert!(links_max(&world) <= 6 && partner_nodes(&world, new[0]) >= 4);
    }
}

#[test]
fn new_shards_get_replicas() {
    for (before, after, nodes) in [(2, 4, 1), (2, 4, 3), (4, 8, 1), (8, 16, 3)] {
        let mut world = cluster(&["a", "b", "c"], before, 240);
        for node in &mut world.view.nodes[..nodes] {
            node.shards.resize(after, ShardLoad::default());
        }
        world.settle();
        let counts: Vec<usize> =
            world.view.nodes[0].shards.iter().map(|load| load.partitions as usize).collect();
        assert!(counts.iter().all(|count| count * after * 4 >= 240 * 3), "{counts:?}");
        assert!(links_max(&world) <= 8);
    }
}

#[test]
fn the_children_of_one_partition_spread_over_all_cores() {
    let mut world = cluster(&["a", "b", "c"].repeat(3), 4, 0);
    world.populate(1, 1 << 20);
    let parent = world.view.groups[0].clone();
    world.view.groups.extend((2..=48).map(|id| GroupView { id: PartitionId(id), ..parent.clone() }));
    world.settle();
    assert!(
        world.view.nodes.iter().flat_map(|node| &node.shards).all(|load| (3..=5).contains(&load.partitions))
    );
}

#[test]
fn restored_groups_grow_onto_copysets() {
    let mut world = cluster(&["a", "b", "c"].repeat(3), 4, 120);
    for group in &mut world.view.groups {
        group.descriptors.truncate(1);
    }
    for step in &world.plan().steps {
        world.execute(step);
    }
    world.assert_whole();
    assert!(links_max(&world) <= 4);
}

#[test]
fn concurrent_repairs_and_moves_grow_with_shards() {
    for (status, per_shard) in [(NodeStatus::Gone, 16), (NodeStatus::Draining, 4)] {
        for shards in [2, 20] {
            let mut world = cluster(&["a", "b", "c"].repeat(2), shards, 48 * shards);
            world.set_status(3, status);
            let steps = world.plan().steps;
            assert_eq!(
                steps.iter().filter(|step| matches!(step, Step::Replace { .. })).count(),
                per_shard * shards
            );
        }
    }
}

#[test]
fn random_clusters_without_copysets_converge_to_them_and_stay_after_a_failover() {
    for seed in seeds(SEEDS / 4) {
        println!("seed={seed}");
        let mut random = Random(seed);
        let zones = &["a", "b", "c", "d", "e", "f"][..3 + random.below(4) as usize];
        let mut world = World::new(&zones.repeat(2));
        for node in &mut world.view.nodes {
            node.shards = vec![ShardLoad::default(); 3 + random.below(4) as usize];
        }
        world.populate(100, 1 << 20);
        world.view.is_partial = random.once_in(4);
        for group in &mut world.view.groups {
            for member in &mut group.descriptors {
                member.place.shard = ShardId(random.below(3) as u16);
            }
            group.leader_zone = zones.get(random.below(20) as usize).map(|&zone| zone.into());
            (group.bytes, group.traffic) = (random.below(1 << 30), random.below(1000));
        }
        world.fail_over();
        assert!(links_max(&world) > 8);
        world.settle();
        assert!(links_max(&world) <= 8);
        for group in &world.view.groups {
            let leader = group.descriptors.iter().find(|member| Some(member.member) == group.leader).unwrap();
            let zone = &world.view.nodes[leader.place.node.0 as usize - 1].zone;
            assert!(group.leader_zone.as_deref().is_none_or(|wanted| wanted == zone), "{group:?}");
        }
        // A group on every copyset.
        let before = world.view.copysets.all();
        let mut usage = Usage::default();
        let member = |place| ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place };
        for set in before {
            usage.add(PartitionId(1), &set.map(member));
        }
        let topology = Topology::new(&world.view.nodes, 0, u64::MAX);
        let after = Slices::unsliced(|slices| Copysets::derive(&topology, usage, slices));
        assert!(before.iter().all(|set| after.all().contains(set)));
    }
}
