//! Each leader change is counted once, by the winner, under its cause.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_partition::ElectionTally;
use evenkeel_paxos::ElectionCause::{self, Created, Failure, Restart, StepDown, Transfer};

/// The causes of all elections that the running cores have won.
pub fn causes(world: &World) -> Vec<ElectionCause> {
    let shards = || (0..3).filter(|&core| world.is_up(core)).map(|core| world.shard(core));
    let count = |cause| shards().map(|shard| shard.leader_changes()[cause].count as usize).sum();
    ElectionCause::ALL.into_iter().flat_map(|cause| vec![cause; count(cause)]).collect()
}

/// Checks that `event`, which is given the leader's core, causes exactly one election.
#[track_caller]
fn check(cause: ElectionCause, event: impl Fn(&mut World, usize)) {
    for seed in seeds(4) {
        let (mut world, old) = World::with_leader(seed);
        world.pass(SECOND);
        assert_eq!(causes(&world), [Created], "seed={seed}");
        event(&mut world, old);
        world.pass(4 * SECOND);
        let new = world.leader();
        let expected = ElectionTally { count: 1, partition: ID, former: Some(place(old).node) };
        assert_eq!(world.shard(new).leader_changes()[cause], expected, "seed={seed}");
        let later: Vec<_> = causes(&world).into_iter().filter(|cause| *cause != Created).collect();
        assert_eq!(later, [cause], "seed={seed}");
    }
}

#[test]
fn a_crashed_leader_is_a_failure() {
    check(Failure, |world, leader| world.crash(leader));
}

#[test]
fn a_leader_that_can_only_send_is_a_failure() {
    check(Failure, |world, leader| (0..3).for_each(|core| world.cut(core, leader, true)));
}

#[test]
fn an_orderly_stop_is_a_transfer() {
    check(Transfer, |world, leader| {
        assert_eq!(world.shard(leader).hand_over(), 1);
        world.pass(SECOND / 10);
        world.crash(leader);
    });
}

#[test]
fn a_transfer_remains_one_if_another_member_wins() {
    check(Transfer, |world, leader| {
        let successor = (leader + 1) % 3;
        world.crash(successor);
        world.partition(leader).transfer(Some(descriptor(successor).member));
    });
}

#[test]
fn deleting_the_leaders_replica_is_no_failure() {
    check(StepDown, |world, leader| {
        let shard = world.shard(leader);
        let dropping = async move { shard.drop_partition(ID, GENERATION, None).await };
        world.run(5 * SECOND, dropping).unwrap().unwrap();
    });
}

#[test]
fn only_a_restart_of_the_whole_group_causes_an_election() {
    for seed in seeds(4) {
        let (mut world, leader) = World::with_leader(seed);
        world.pass(SECOND);
        world.restart((leader + 1) % 3);
        world.pass(3 * SECOND);
        assert_eq!(causes(&world), [Created], "seed={seed}");
        (0..3).for_each(|core| world.crash(core));
        (0..3).for_each(|core| world.start(core));
        let leader = world.leader();
        assert_eq!(causes(&world), [Restart], "seed={seed}");
        assert_eq!(world.shard(leader).leader_changes()[Restart].former, None, "seed={seed}");
    }
}
