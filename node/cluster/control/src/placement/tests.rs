//! Plans for clusters that change.

mod copysets;
mod leader_zone;
mod world;

use super::*;
use crate::host::DynRuntime;
use evenkeel_host::memory::{Random, TestRuntime, seeds};
use evenkeel_model::{MemberId, MemberKind, NodeId, NodeStatus, ReplicaDescriptor, ShardAddr, ShardId};
use std::collections::BTreeSet;
use std::pin::pin;
use std::task::{Context, Waker};
use world::{DOWN, SPACE, UP, World};

/// Random clusters of one test run.
const SEEDS: u64 = 40;

/// The steps that copy data.
fn copying(steps: &[Step]) -> Vec<Step> {
    steps.iter().filter(|step| !step.new_shards().is_empty()).copied().collect()
}

/// Two nodes in each of three zones, with 60 partitions that are spread evenly.
fn six_nodes() -> World {
    let mut world = World::new(&["a", "b", "c", "a", "b", "c"]);
    world.populate(60, 1 << 20);
    let steps = copying(&world.settle());
    assert!(steps.is_empty(), "new tables are placed evenly: {steps:?}");
    world
}

#[test]
fn every_pass_of_a_plan_yields_after_a_few_groups() {
    let world = six_nodes();
    let runtime = DynRuntime::new(TestRuntime::new(1));
    let mut planning = pin!(plan_in_slices(&world.view, &world.limits, Slices::new(&runtime)));
    let mut context = Context::from_waker(Waker::noop());
    let yields = (0..).take_while(|_| planning.as_mut().poll(&mut context).is_pending()).count();
    // Nine passes, and the test runtime ends a slice at every fourth check.
    assert!(yields >= 9 * world.view.groups.len() / 4, "{yields}");
}

#[test]
fn a_node_that_stays_away_is_replaced_and_one_that_comes_back_is_not() {
    let mut world = six_nodes();
    let before = world.copies();
    let lost = world.copies_on(3);
    for _ in 0..4 {
        world.set_status(3, DOWN);
        world.add_log_replicas();
        let mut steps = world.settle();
        world.pass(world.limits.replace_after_ms - 1);
        steps.extend(world.settle());
        world.set_status(3, UP);
        steps.extend(world.settle());
        world.readmit(3);
        steps.extend(world.settle());
        assert!(copying(&steps).is_empty(), "{steps:?}");
        assert_eq!(world.copies(), before);
    }
    world.set_status(3, DOWN);
    world.add_log_replicas();
    world.pass(world.limits.replace_after_ms);
    let steps = copying(&world.settle());
    let to_last = |step: &Step| step.new_shards().iter().all(|place| place.node == NodeId(6));
    assert!(steps.len() == lost && steps.iter().all(to_last), "the log replicas are there too: {steps:?}");
    world.assert_whole();
}

#[test]
fn a_replica_that_does_not_return_with_its_node_is_rebuilt() {
    let mut world = six_nodes();
    let lost = world.copies_on(3);
    world.set_status(3, DOWN);
    world.add_log_replicas();
    world.set_status(3, UP);
    assert!(copying(&world.settle()).is_empty(), "it has a moment to come back");
    world.pass(world.limits.replace_after_ms);
    let steps = copying(&world.plan().steps);
    assert_eq!(steps.len(), lost.min(world.limits.repairs_at_once as usize));
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(6)), "{steps:?}");
}

#[test]
fn a_flapping_node_does_not_delay_a_rebuild_forever() {
    let mut world = six_nodes();
    let lost = world.copies_on(3);
    world.set_status(3, DOWN);
    world.add_log_replicas();
    world.set_status(3, UP);
    assert!(copying(&world.settle()).is_empty(), "it has just come up");
    for group in &mut world.view.groups {
        group.is_overdue = group.former.is_some();
    }
    let steps = copying(&world.settle());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(6)), "{steps:?}");
    assert_eq!(steps.len(), lost);
}

#[test]
fn a_recently_lost_replica_is_awaited_regardless_of_uptime() {
    let mut world = six_nodes();
    world.set_status(3, DOWN);
    world.add_log_replicas();
    // It was only briefly unreachable, so its row does not show it.
    (world.view.nodes[2].status, world.view.nodes[2].since_ms) = (UP, 0);
    for group in &mut world.view.groups {
        group.is_recent_loss = group.former.is_some();
    }
    assert!(copying(&world.settle()).is_empty());
    for group in &mut world.view.groups {
        group.is_recent_loss = false;
    }
    assert!(!copying(&world.plan().steps).is_empty());
}

#[test]
fn a_replica_evicted_by_its_log_replica_is_not_awaited() {
    let mut world = six_nodes();
    let lost = world.copies_on(3);
    world.set_status(3, DOWN);
    world.add_log_replicas();
    world.set_status(3, UP);
    world.set_status(6, DOWN);
    world.add_log_replicas();
    for group in &mut world.view.groups {
        group.is_recent_loss = group.former.is_some();
    }
    assert!(copying(&world.settle()).is_empty(), "node 6 may be back in a moment");
    world.set_status(6, UP);
    let steps = copying(&world.settle());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(6)), "{steps:?}");
    assert_eq!(steps.len(), lost, "the copies of node 6 itself come back");
}

#[test]
fn nothing_moves_to_a_node_that_awaits_its_replicas() {
    let mut world = six_nodes();
    world.set_status(3, DOWN);
    world.add_log_replicas();
    (world.view.nodes[2].status, world.view.nodes[2].since_ms) = (UP, 0);
    for group in &mut world.view.groups {
        group.is_recent_loss = group.former.is_some();
    }
    world.plan();
    // The zone's other node still holds orphaned replicas.
    world.view.nodes[5].shards[0].partitions += 100;
    for is_partial in [false, true] {
        world.view.is_partial = is_partial;
        let steps = copying(&plan(&world.view, &world.limits).steps);
        assert!(steps.is_empty(), "{steps:?}");
    }
}

#[test]
fn a_log_replica_of_unknown_state_waits_for_its_zone() {
    let mut world = six_nodes();
    world.set_status(3, DOWN);
    world.add_log_replicas();
    for group in &mut world.view.groups {
        group.former = None;
    }
    assert!(copying(&world.settle()).is_empty());
    world.pass(world.limits.replace_after_ms);
    assert!(!copying(&world.settle()).is_empty());
    world.assert_whole();
}

#[test]
fn a_replica_of_unknown_state_is_awaited_unless_its_zone_lost_a_node() {
    let mut world = six_nodes();
    world.set_status(3, DOWN);
    world.add_log_replicas();
    // A new catalogue leader takes over and finds log replicas.
    for group in &mut world.view.groups {
        group.is_recent_loss = group.former.take().is_some();
    }
    world.set_status(3, NodeStatus::Gone);
    assert!(!copying(&world.plan().steps).is_empty());
    (world.view.nodes[2].status, world.view.nodes[2].since_ms) = (UP, 0);
    let steps = copying(&world.settle());
    assert!(steps.is_empty(), "it was silent for a moment only: {steps:?}");
    for group in &mut world.view.groups {
        group.is_recent_loss = false;
    }
    assert!(!copying(&world.plan().steps).is_empty());
}

#[test]
fn a_log_replica_that_runs_out_of_room_is_replaced_at_once() {
    let mut world = six_nodes();
    world.set_status(3, DOWN);
    world.add_log_replicas();
    assert!(copying(&world.settle()).is_empty(), "the node may come back");
    let group = world.view.groups.iter_mut().find(|group| group.former.is_some()).unwrap();
    group.needs_replica = true;
    let id = group.id;
    let steps = copying(&world.settle());
    assert_eq!(steps.iter().map(Step::partition).collect::<Vec<_>>(), [id]);
}

#[test]
fn a_full_log_replica_causes_readmission_instead_of_a_rebuild() {
    let mut world = six_nodes();
    let before = world.copies();
    let lost = world.copies_on(3);
    world.set_status(3, DOWN);
    world.add_log_replicas();
    // It was only briefly unreachable, and other replicas are lagging too.
    (world.view.nodes[2].status, world.view.nodes[2].since_ms) = (UP, 0);
    for group in world.view.groups.iter_mut().filter(|group| group.former.is_some()) {
        (group.is_recent_loss, group.needs_replica) = (true, true);
    }
    let steps = copying(&world.settle());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(3)), "{steps:?}");
    assert_eq!((steps.len(), world.copies()), (lost, before));
}

#[test]
fn a_partial_view_identifies_heavily_loaded_nodes() {
    let mut world = World::new(&["a", "b", "c", "a", "b", "c"]);
    world.populate(600, 1 << 20);
    world.plan();
    // Of the groups that are left, all have their third member on node 3. The reports show that node 6 has as many.
    let is_seen =
        |group: &GroupView| group.descriptors.iter().any(|descriptor| descriptor.place.node == NodeId(3));
    world.view.groups.retain(is_seen);
    world.view.is_partial = true;
    assert_eq!(plan(&world.view, &world.limits), Plan::default());
    for load in &mut world.view.nodes[5].shards {
        (load.partitions, load.used_bytes, load.leaders) = (load.partitions / 2, load.used_bytes / 2, 0);
    }
    let steps = copying(&plan(&world.view, &world.limits).steps);
    assert!(!steps.is_empty());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(6)), "{steps:?}");
}

#[test]
fn a_group_with_one_replica_left_is_repaired_at_once() {
    let mut world = six_nodes();
    world.set_status(3, DOWN);
    world.add_log_replicas();
    world.set_status(2, DOWN);
    let is_endangered = |group: &&GroupView| {
        group.former.is_some()
            && group.descriptors.iter().any(|descriptor| descriptor.place.node == NodeId(2))
    };
    let endangered: BTreeSet<PartitionId> =
        world.view.groups.iter().filter(is_endangered).map(|group| group.id).collect();
    assert!(!endangered.is_empty());
    let steps = copying(&world.settle());
    assert_eq!(steps.iter().map(Step::partition).collect::<BTreeSet<_>>(), endangered);
    assert_eq!(steps.len(), endangered.len());
}

#[test]
fn the_most_endangered_groups_come_first() {
    let mut world = World::new(&["a", "b", "c", "a", "b", "c"]);
    world.set_status(2, NodeStatus::Gone);
    world.set_status(3, NodeStatus::Gone);
    let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
    let storage = MemberKind::Storage;
    let log = MemberKind::Log;
    for (id, descriptors) in [
        (10, [(1, storage), (5, storage), (3, storage)]),
        (11, [(1, storage), (5, storage), (6, log)]),
        (12, [(1, storage), (2, storage), (6, log)]),
    ] {
        let descriptor = |(at, (node, kind)): (usize, (u32, MemberKind))| ReplicaDescriptor {
            member: MemberId(at as u32 + 1),
            kind,
            place: place(node),
        };
        world.view.groups.push(GroupView {
            id: PartitionId(id),
            descriptors: descriptors.into_iter().enumerate().map(descriptor).collect(),
            leader: Some(MemberId(1)),
            former: Some(place(3)),
            ..GroupView::default()
        });
    }
    let order: Vec<u64> = world.plan().steps.iter().map(|step| step.partition().0).collect();
    assert_eq!(order, [12, 10, 11]);
    world.settle();
    world.assert_whole();
}

#[test]
fn blocked_repairs_report_a_reason() {
    let reasons = |world: &mut World| {
        let plan = world.plan();
        assert!(copying(&plan.steps).is_empty(), "{plan:?}");
        plan.waiting.iter().map(BlockedPartitions::to_string).collect::<Vec<_>>()
    };
    let mut world = World::new(&["a", "b", "c"]);
    world.populate(6, 1 << 20);
    assert_eq!(reasons(&mut world), Vec::<String>::new());
    world.set_status(3, NodeStatus::Draining);
    world.settle();
    let alone = "partition 1 and 5 more are waiting: zone c has no other node that is up";
    assert_eq!(reasons(&mut world), [alone]);
    world.set_status(3, DOWN);
    assert_eq!(reasons(&mut world), Vec::<String>::new(), "it may come back");
    world.pass(world.limits.replace_after_ms);
    assert_eq!(reasons(&mut world), [alone]);
    world.set_status(2, DOWN);
    let stuck = "partition 1 and 5 more are waiting: a majority of its replicas is on nodes that are down";
    assert_eq!(reasons(&mut world), [stuck]);

    let mut world = World::new(&["a", "b", "c", "a", "b", "c"]);
    world.populate(4, SPACE / 5 * 2);
    world.set_status(3, NodeStatus::Gone);
    let full = "partition 1 and 1 more are waiting: no other node in zone c has space for a replica";
    assert_eq!(reasons(&mut world), [full]);

    let mut world = World::new(&["a"]);
    world.populate(1, 1 << 20);
    world.set_status(1, NodeStatus::Draining);
    let only = "partition 1 is waiting: its only replica is on node 1, and replication requires 3 zones";
    assert_eq!(reasons(&mut world), [only]);
    world.set_status(1, DOWN);
    assert_eq!(reasons(&mut world), ["partition 1 is waiting: its only replica is on node 1, which is down"]);
}

#[test]
fn single_replica_groups_grow_when_a_third_zone_appears() {
    let mut world = World::new(&["a"]);
    world.populate(5, 1 << 20);
    let catalogue = GroupView { id: PartitionId::CATALOGUE, ..world.view.groups[0].clone() };
    world.view.groups.push(catalogue);
    world.join("b");
    let plan = world.plan();
    assert_eq!(plan, Plan::default(), "two zones are too few");
    world.join("c");
    let steps = world.settle();
    let grown: Vec<u64> = copying(&steps).iter().map(|step| step.partition().0).collect();
    assert_eq!(grown, [0, 1, 2, 3, 4, 5]);
    world.assert_whole();
}

#[test]
fn a_drained_node_is_emptied_and_nothing_else_moves() {
    let mut world = six_nodes();
    let copies = world.copies_on(3);
    world.set_status(3, NodeStatus::Draining);
    assert_eq!(copying(&world.settle()).len(), copies);
    assert_eq!((world.copies_on(3), world.leads_on(3)), (0, 0));
    world.assert_whole();
}

#[test]
fn a_drained_leader_asks_another_member_if_one_could_not_lead() {
    let mut world = six_nodes();
    let GroupView { id, descriptors, leader, .. } = world.view.groups[0].clone();
    let leads = descriptors.iter().find(|descriptor| Some(descriptor.member) == leader).unwrap();
    world.set_status(leads.place.node.0, NodeStatus::Draining);
    let target = |world: &mut World| {
        let successor = |step: &Step| match *step {
            Step::Lead { partition, member } => Some(member).filter(|_| partition == id),
            _ => None,
        };
        world.plan().steps.iter().find_map(successor)
    };
    let first = target(&mut world);
    world.view.groups[0].unready = first;
    let second = target(&mut world);
    assert!(first.is_some() && second.is_some() && first != second, "{first:?}, {second:?}");
    // No other candidate is left.
    let other = descriptors.iter().find(|descriptor| Some(descriptor.member) == second).unwrap();
    world.set_status(other.place.node.0, NodeStatus::Suspect);
    assert_eq!(target(&mut world), first);
}

#[test]
fn a_new_node_takes_its_share_once_it_has_been_up_for_a_while() {
    let mut world = World::new(&["a", "b", "c", "a", "b", "c"]);
    world.populate(120, 1 << 20);
    world.settle();
    let new = world.join("a");
    let steps = world.settle();
    assert!(steps.is_empty(), "{steps:?}");
    world.pass(world.limits.replace_after_ms);
    let steps = copying(&world.settle());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(new)), "{steps:?}");
    assert!((30..=40).contains(&steps.len()), "a third of the zone's copies, and no more: {}", steps.len());
    assert!(world.leads_on(new) > 0);
}

#[test]
fn rebalancing_waits_for_lost_replicas() {
    let mut world = World::new(&["a", "b", "c", "a", "b", "c"]);
    world.populate(120, 1 << 20);
    world.settle();
    let new = world.join("a");
    world.pass(world.limits.replace_after_ms);
    world.set_status(3, DOWN);
    world.add_log_replicas();
    let steps = copying(&world.settle());
    assert!(steps.is_empty(), "{steps:?}");
    world.set_status(3, UP);
    world.readmit(3);
    let steps = copying(&world.settle());
    assert!(!steps.is_empty());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(new)), "{steps:?}");
}

#[test]
fn an_unrepairable_group_blocks_no_other() {
    let mut world = six_nodes();
    let [one, other] = ["b", "c"].map(|zone| world.join(zone));
    let mut group = GroupView { id: PartitionId(1000), ..world.view.groups[0].clone() };
    for (descriptor, node) in group.descriptors.iter_mut().zip([1, one, other]) {
        descriptor.place.node = NodeId(node);
    }
    world.view.groups.push(group);
    for node in [one, other] {
        world.set_status(node, NodeStatus::Gone);
    }
    let new = world.join("a");
    world.pass(world.limits.replace_after_ms);
    assert_eq!(world.plan().waiting.len(), 1, "most of its members are gone");
    let steps = copying(&world.settle());
    assert!(!steps.is_empty());
    assert!(steps.iter().flat_map(Step::new_shards).all(|place| place.node == NodeId(new)), "{steps:?}");
}

#[test]
fn leaders_are_rebalanced_after_one_node_led_everything() {
    let mut world = World::new(&["a", "b", "c"]);
    world.populate(40, 1 << 20);
    for group in &mut world.view.groups {
        let first = group.descriptors.iter().find(|descriptor| descriptor.place.node == NodeId(1)).unwrap();
        group.leader = Some(first.member);
    }
    assert!(copying(&world.settle()).is_empty());
    let leads = [1, 2, 3].map(|node| world.leads_on(node));
    assert!(leads.iter().all(|leads| (12..=15).contains(leads)), "{leads:?}");
}

#[test]
fn two_hot_children_do_not_stay_on_one_core_while_others_are_idle() {
    for (nodes, shards) in [(3, 2), (3, 4), (6, 1), (6, 2)] {
        let mut world = World::new(&["a", "b", "c"].repeat(nodes / 3));
        world.set_shards(shards);
        world.populate(nodes * shards, 1 << 20);
        let left = &mut world.view.groups[0];
        (left.bytes, left.traffic) = (left.bytes / 2, 10_000);
        let right = GroupView { id: PartitionId(1000), ..left.clone() };
        let ids = [left.id, right.id];
        world.view.groups.push(right);
        let steps = copying(&world.settle());
        let copies = world.copies();
        let [left, right] = ids.map(|child| {
            let own = copies.iter().filter(|(id, _)| *id == child);
            own.map(|(_, place)| *place).collect::<BTreeSet<ShardAddr>>()
        });
        assert!(left.is_disjoint(&right), "{nodes} nodes with {shards} shards: {left:?}, {right:?}");
        assert_eq!(steps.len(), 3, "nothing else moves: {steps:?}");
    }
}

#[test]
fn steps_in_flight_count_and_their_groups_are_left_alone() {
    let mut world = six_nodes();
    world.limits.repairs_at_once = 2;
    world.limits.moves_at_once = 2;
    world.set_status(3, NodeStatus::Gone);
    let first = copying(&world.plan().steps);
    assert_eq!(first.len(), 2);
    world.view.in_flight = first.clone();
    assert!(copying(&world.plan().steps).is_empty(), "node 6 is busy");
    world.limits.repairs_at_once = 3;
    let next = copying(&world.plan().steps);
    assert_eq!(next.len(), 1);
    assert!(first.iter().all(|step| step.partition() != next[0].partition()));
    for group in &mut world.view.groups {
        group.is_busy = true;
    }
    assert!(world.plan().steps.is_empty());
}

#[test]
fn two_members_in_one_zone_are_separated() {
    let mut world = six_nodes();
    let group = &mut world.view.groups[0];
    for (descriptor, node) in group.descriptors.iter_mut().zip([1, 4, 2]) {
        descriptor.place.node = NodeId(node);
    }
    group.leader = Some(group.descriptors[1].member);
    let partition = group.id;
    let lost = group.descriptors[0].member;
    let steps = copying(&world.settle());
    let parts = |step: &Step| match *step {
        Step::Replace { partition: of, lost: leaves, .. } => (of, leaves) == (partition, lost),
        _ => false,
    };
    assert!(steps.iter().any(parts), "{steps:?}");
    world.assert_whole();
}

/// Applies a random event. At most one node is down at a time, and no zone permanently loses its last node.
fn disturb(world: &mut World, random: &mut Random) {
    let count = world.view.nodes.len() as u64;
    let one = random.below(count) as u32 + 1;
    let down = (1..=count as u32).find(|&id| world.node_status(id) == DOWN);
    let is_spare = |world: &World, id: u32| {
        let zone = &world.view.nodes[id as usize - 1].zone;
        let mut others = world.view.nodes.iter().filter(|node| node.id != NodeId(id));
        others.any(|node| node.zone == *zone && node.status == UP)
    };
    match (random.below(6), down) {
        (0, None) if world.node_status(one) != NodeStatus::Gone => world.set_status(one, DOWN),
        (1, Some(down)) => {
            world.set_status(down, UP);
            world.readmit(down);
        }
        (2, Some(down)) if is_spare(world, down) => {
            world.pass(world.limits.replace_after_ms);
            world.settle();
            assert_eq!(world.copies_on(down), 0, "all that it had is elsewhere");
            world.set_status(down, NodeStatus::Gone);
        }
        (3, _) if world.node_status(one) == UP && is_spare(world, one) => {
            world.set_status(one, NodeStatus::Draining)
        }
        (4, _) if count < 12 => {
            let zone = world.view.nodes[one as usize - 1].zone.clone();
            world.join(&zone);
        }
        _ => world.pass(random.below(2 * world.limits.replace_after_ms)),
    }
}

#[test]
fn random_clusters_heal_after_any_faults() {
    for seed in seeds(SEEDS) {
        println!("seed={seed}");
        let mut random = Random(seed);
        let zones = ["a", "b", "c", "d"];
        let mut world = World::new(&zones[..3 + random.below(2) as usize].repeat(2));
        world.set_shards(1 + random.below(3) as usize);
        world.limits.repairs_at_once = 1 + random.below(8) as u32;
        world.limits.moves_at_once = 1 + random.below(4) as u32;
        world.populate(1 + random.below(60) as usize, 1 << 20);
        for group in &mut world.view.groups {
            (group.bytes, group.traffic) = (random.below(1 << 30), random.below(1000));
        }
        for _ in 0..20 {
            disturb(&mut world, &mut random);
            if random.once_in(2) {
                world.add_log_replicas();
            }
            let steps = world.plan().steps;
            for step in &steps {
                world.execute(step);
            }
        }
        for id in 1..=world.view.nodes.len() as u32 {
            if world.node_status(id) == DOWN {
                world.set_status(id, UP);
            }
        }
        world.pass(2 * world.limits.replace_after_ms);
        world.settle();
        world.assert_whole();
        assert_eq!(world.plan(), Plan::default());
    }
}

#[test]
fn a_node_receiving_many_snapshots_sheds_leaders_within_limits() {
    for (zones, lost, is_relieved) in [(2, &[3][..], true), (2, &[3, 1], false), (3, &[3, 1], false)] {
        let mut world = World::new(&["a", "b", "c"].repeat(zones));
        world.populate(600, 1 << 20);
        world.settle();
        world.limits.repairs_at_once = 8;
        let before = world.leads_on(6);
        // No group loses two members at once.
        for &node in lost {
            world.set_status(node, DOWN);
            world.add_log_replicas();
        }
        world.pass(world.limits.replace_after_ms);
        for _ in 0..8 {
            for step in &world.plan().steps {
                world.execute(step);
            }
        }
        assert_eq!(world.leads_on(6) == 0, is_relieved, "{zones} nodes a zone, {lost:?} lost");
        world.settle();
        world.assert_whole();
        assert!(world.leads_on(6) >= before, "it has its share again");
    }
}
