//! Plans for tables with a leader zone.

use super::*;

/// Gives the first `count` groups a leader zone.
fn prefer(world: &mut World, zone: &str, count: usize) {
    for group in &mut world.view.groups[..count] {
        group.leader_zone = Some(zone.into());
    }
}

fn leader(group: &GroupView) -> ShardAddr {
    group.descriptors.iter().find(|descriptor| Some(descriptor.member) == group.leader).unwrap().place
}

/// Six nodes with all 60 leaders in zone a, on nodes 1 and 4.
fn led_in_a() -> World {
    let mut world = six_nodes();
    prefer(&mut world, "a", 60);
    assert_eq!(world.plan().steps.len(), 2 * world.limits.leads_at_once as usize, "they move gradually");
    assert_eq!(world.settle().len(), 40, "each moves once");
    assert_eq!([1, 4].map(|node| world.leads_on(node)), [30, 30]);
    world
}

#[test]
fn leaders_spread_again_without_a_zone_that_exists() {
    for zone in [None, Some("z".into())] {
        let mut world = led_in_a();
        for group in &mut world.view.groups {
            group.leader_zone = zone.clone();
        }
        world.settle();
        assert!((1..=6).all(|node| (8..=12).contains(&world.leads_on(node))));
    }
}

#[test]
fn leaders_return_to_a_node_only_after_the_delay_and_with_all_its_replicas() {
    let mut world = led_in_a();
    world.set_status(1, DOWN);
    world.add_log_replicas();
    world.set_status(1, UP);
    let late = world.view.groups.iter().position(|group| group.former.is_some()).unwrap();
    let missing = world.view.groups[late].clone();
    world.readmit(1);
    world.view.groups[late] = missing;
    world.settle();
    assert_eq!(world.leads_on(1), 0);
    world.readmit(1);
    world.pass(world.limits.replace_after_ms);
    for (is_delayed, leads) in [(true, 0), (false, 30)] {
        for group in &mut world.view.groups {
            group.is_return_delayed = is_delayed;
        }
        assert_eq!((world.settle().len(), world.leads_on(1)), (leads, leads));
    }
}

#[test]
fn a_drain_moves_each_leader_out_and_back_once() {
    let mut world = led_in_a();
    world.set_status(1, NodeStatus::Draining);
    assert_eq!((world.settle().len(), world.leads_on(4)), (3 * 30, 60));
}

#[test]
fn a_new_node_of_the_zone_gets_its_share_of_the_leaders() {
    for count in [30, 60] {
        let mut world = six_nodes();
        prefer(&mut world, "a", count);
        world.settle();
        let new = world.join("a");
        world.pass(world.limits.replace_after_ms);
        world.settle();
        for node in [1, 4, new] {
            let led = world.view.groups[..count].iter().filter(|group| leader(group).node.0 == node).count();
            assert!(led.abs_diff(count / 3) <= 2, "node {node} leads {led} of {count}");
        }
    }
}

#[test]
fn busy_children_of_a_split_are_led_by_different_cores_of_the_zone() {
    let mut world = World::new(&["a", "b", "c"]);
    world.set_shards(2);
    world.populate(1, 1 << 20);
    prefer(&mut world, "b", 1);
    world.settle();
    world.view.groups.push(GroupView { id: PartitionId(1000), ..world.view.groups[0].clone() });
    world.settle();
    let [left, right] = [0, 1].map(|at| leader(&world.view.groups[at]));
    assert!(left != right && world.leads_on(2) == 2, "{left} and {right}");
}

#[test]
fn random_clusters_converge_with_every_leader_in_its_zone() {
    for seed in seeds(SEEDS) {
        let mut random = Random(seed);
        let zones = &["a", "b", "c", "d", "e"][..3 + random.below(3) as usize];
        let mut world = World::new(zones);
        world.populate(40, 1 << 20);
        for _ in 0..random.below(6) {
            world.join(zones[random.below(3) as usize]);
        }
        world.set_shards(1 + random.below(3) as usize);
        world.pass(world.limits.replace_after_ms);
        world.view.is_partial = random.below(4) == 0;
        for group in &mut world.view.groups {
            group.leader_zone = zones.get(random.below(8) as usize).map(|&zone| zone.into());
            (group.bytes, group.traffic) = (random.below(1 << 30), random.below(1000));
        }
        world.settle();
        for group in &world.view.groups {
            let zone = &world.view.nodes[leader(group).node.0 as usize - 1].zone;
            assert!(
                group.leader_zone.as_deref().is_none_or(|wanted| wanted == zone),
                "seed={seed}: {group:?}"
            );
        }
    }
}
