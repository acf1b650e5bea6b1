//! Which members a leader considers failed, and which cores may have theirs readmitted.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_model::ReplicaDescriptor;

/// The members that the leader's core considers failed with a two-second timeout.
fn failing(world: &World, leader: usize) -> Vec<ReplicaDescriptor> {
    let failing = world.shard(leader).failing(2 * SECOND);
    assert!(failing.iter().all(|one| (one.partition, one.generation) == (ID, GENERATION)));
    failing.iter().map(|one| one.descriptor).collect()
}

#[test]
fn an_unreachable_member_is_failing_until_it_responds() {
    let (mut world, leader) = World::with_leader(31);
    let lost = (leader + 1) % 3;
    world.pass(2 * SECOND);
    assert_eq!(failing(&world, leader), []);
    world.cut_off(lost, true);
    world.pass(SECOND);
    assert_eq!(failing(&world, leader), [], "a moment of silence is none");
    world.pass(2 * SECOND);
    assert_eq!(failing(&world, leader), [descriptor(lost)]);

    world.cut_off(lost, false);
    world.pass(SECOND);
    let is_steady = |world: &World| world.shard(leader).is_steady(place(lost));
    assert_eq!((failing(&world, leader), is_steady(&world)), (Vec::new(), false));
    assert!(world.until(10 * SECOND, is_steady));
}

#[test]
fn a_flapping_member_is_failing_even_while_reachable() {
    let (mut world, leader) = World::with_leader(32);
    let degraded = (leader + 1) % 3;
    let mut rounds = 0;
    while failing(&world, leader).is_empty() {
        world.cut_off(degraded, true);
        world.pass(SECOND * 3 / 2);
        world.cut_off(degraded, false);
        world.pass(3 * SECOND);
        rounds += 1;
        assert!(rounds < 10);
    }
    assert!(rounds > 2, "once is not enough");
    assert_eq!(
        (failing(&world, leader), world.shard(leader).is_steady(place(degraded))),
        (vec![descriptor(degraded)], false)
    );
    let is_steady = |world: &World| world.shard(leader).is_steady(place(degraded));
    assert!(!world.until(10 * SECOND, is_steady), "it has to prove itself for longer");
    assert!(world.until(120 * SECOND, is_steady));
}

#[test]
fn a_link_is_kept_while_either_core_needs_it_and_returns_with_a_new_member() {
    let (mut world, leader) = World::with_leader(34);
    world.start(3);
    let old = (leader + 1) % 3;
    let replace = |world: &mut World, lost, core| {
        let new = ReplicaDescriptor { member: world.reserve_number(leader), ..descriptor(core) };
        world.create(core, new.into());
        world.swap(leader, lost, new, 5 * SECOND);
        world.reserve_number(leader);
        new.member
    };
    let links = |world: &World| {
        world.network.links.borrow().iter().filter(|(from, to)| *from == old || *to == old).count()
    };
    let new = replace(&mut world, descriptor(old).member, 3);
    let is_silent = |world: &World| world.shard(old).is_silent(place(leader).node);
    assert!(!world.until(25 * SECOND, is_silent), "the orphaned replica still needs its leader");

    let shard = world.shard(old);
    world.run(5 * SECOND, async move { shard.drop_partition(ID, GENERATION, None).await }).unwrap().unwrap();
    world.pass(25 * SECOND);
    assert_eq!((links(&world), world.network.links.borrow().len()), (0, 6));
    assert!(!is_silent(&world) && world.shard(leader).supported_for(2 * SECOND).is_some());

    replace(&mut world, new, old);
    assert!(!world.until(15 * SECOND, |world| !failing(world, leader).is_empty()));
    world.crash(leader);
    assert_ne!(world.leader(), leader);
}
