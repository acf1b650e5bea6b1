//! The group registry, which answers queries without scanning all groups.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_partition::LeadershipWatch;

/// Whether a core reports a change for the group, and whether it leads it.
fn reported(world: &World, watches: &[LeadershipWatch], core: usize) -> (bool, bool) {
    let (is_news, led) = (watches[core].take().contains(&ID), world.shard(core).get_led(ID));
    assert_eq!(world.shard(core).leader_count(), usize::from(led.is_some()));
    (is_news, led.is_some())
}

#[test]
fn a_core_reports_each_leadership_change_once() {
    let (mut world, leader) = World::with_leader(41);
    let watches: Vec<LeadershipWatch> = (0..3).map(|core| world.shard(core).watch_led()).collect();
    for core in 0..3 {
        assert_eq!(reported(&world, &watches, core), (core == leader, core == leader));
    }
    world.pass(3 * SECOND);
    assert_eq!(reported(&world, &watches, leader), (false, true), "nothing has changed");

    assert_eq!(world.shard(leader).hand_over(), 1);
    let next = world.leader();
    assert_eq!(
        (reported(&world, &watches, leader), reported(&world, &watches, next)),
        ((true, false), (true, true))
    );

    let (shard, copies) = (world.shard(next), world.shard(next).replica_count());
    let dropping = async move { shard.drop_partition(ID, GENERATION, None).await };
    world.run(5 * SECOND, dropping).unwrap().unwrap();
    assert_eq!(reported(&world, &watches, next), (true, false));
    assert_eq!((copies, world.shard(next).replica_count()), (1, 0));
    assert!(world.shard(next).in_turn(None, 9).is_empty());
}

#[test]
fn a_core_knows_whether_any_group_has_a_leader_that_can_answer() {
    let (mut world, leader) = World::with_leader(42);
    let follower = (leader + 1) % 3;
    world.pass(SECOND);
    assert!([leader, follower].iter().all(|&core| world.shard(core).is_any_led()));
    assert!(world.shard(follower).orphan_candidates().is_empty());
    world.cut_off(follower, true);
    world.pass(3 * SECOND);
    let (alone, others) = (world.shard(follower), world.shard(leader));
    assert_eq!((alone.is_any_led(), others.is_any_led()), (false, true));
    assert_eq!((alone.orphan_candidates().len(), others.orphan_candidates().len()), (1, 0));
    world.cut_off(follower, false);
    assert!(world.until(5 * SECOND, |world| world.shard(follower).is_any_led()));
}
