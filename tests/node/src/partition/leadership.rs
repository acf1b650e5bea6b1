//! Leader election, discovery and transfer.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{PartitionId, encode_item};
use evenkeel_partition::{Change, WriteError, WriteOptions};
use evenkeel_paxos::ReplicaRole;
use std::rc::Rc;
use std::time::Duration;

#[test]
fn a_follower_redirects_and_serves_only_eventual_reads() {
    let (mut world, leader) = World::with_leader(1);
    put(&mut world, leader, 11, "a").unwrap().unwrap();
    world.settle(&[0, 1, 2]);
    let other = (leader + 1) % 3;
    let refused = put(&mut world, other, 11, "b").unwrap().unwrap_err();
    let WriteError::NotLeader(redirect) = refused else { panic!("{refused}") };
    assert_eq!(redirect.leader, Some(descriptor(leader).member));
    let descriptors: Vec<_> = redirect.members.descriptors().collect();
    assert_eq!(descriptors, [descriptor(0), descriptor(1), descriptor(2)]);
    assert_eq!(get(&mut world, other, 11), None);
    let partition = world.partition(other);
    let read = world.run(SECOND, async move { partition.get_eventual(&[11]).await }).unwrap();
    assert_eq!(text(&read.unwrap().unwrap()), "a");
}

#[test]
fn followers_of_a_lost_leader_name_none_until_an_election() {
    for seed in seeds(4) {
        let (mut world, leader) = World::with_leader(seed);
        let follower = world.partition((leader + 1) % 3);
        assert_eq!(follower.redirect().leader, Some(descriptor(leader).member), "seed={seed}");
        world.crash(leader);
        let asked = follower.clone();
        let unknown = world.until(Duration::from_millis(1100), move |_| asked.redirect().leader.is_none());
        assert!(unknown, "seed={seed}");
        let led = async move { follower.until_led(Duration::from_secs(5)).await.leader };
        let next = world.run(Duration::from_secs(5), led).flatten();
        assert!(next.is_some_and(|id| id != descriptor(leader).member), "seed={seed}: {next:?}");
    }
}

#[test]
fn leadership_is_handed_over_without_a_wait() {
    let mut world = World::new(4, 1 << 20);
    let old = world.leader();
    let new = (old + 1) % 3;
    world.partition(old).transfer(Some(descriptor(new).member));
    let next = world.partition(new);
    let leads = |_: &World| next.role() == ReplicaRole::Leader;
    assert!(world.until(Duration::from_millis(50), leads), "no support has to run out");
    put(&mut world, new, 11, "a").unwrap().unwrap();
    assert_eq!(get(&mut world, new, 11), Some(Some("a".to_owned())));
}

#[test]
fn an_orderly_stop_hands_leadership_over_within_milliseconds() {
    for seed in seeds(4) {
        let (mut world, leader) = World::with_leader(seed);
        let tenure = world.partition(leader).tenure();
        assert!(tenure.is_some(), "seed={seed}");
        world.schedule.instant_disks = true;
        assert_eq!(world.shard(leader).hand_over(), 1, "seed={seed}");
        let asked = world.partition(leader);
        let led = async move { asked.until_led(Duration::from_millis(20)).await.leader };
        let next = world.run(Duration::from_millis(20), led).flatten();
        assert!(next.is_some_and(|id| id.0 as usize != leader + 1), "seed={seed}: {next:?}");
        assert_eq!(world.shard(leader).hand_over(), 0, "seed={seed}: it leads no more");
        assert_eq!(world.partition(leader).tenure(), None, "seed={seed}");
    }
}

#[test]
fn no_member_waits_for_a_leader_that_was_dropped_from_its_shard() {
    let mut world = World::new(14, 1 << 20);
    let dropped = world.leader();
    let shard = world.shard(dropped);
    let dropping = async move { shard.drop_partition(ID, GENERATION, None).await };
    world.run(5 * SECOND, dropping).unwrap().unwrap();
    assert_ne!(world.leader(), dropped, "its core is still there");
}

#[test]
fn a_write_bound_to_a_tenure_is_not_made_in_another() {
    let (mut world, leader) = World::with_leader(3);
    let partition = world.partition(leader);
    let tenure = partition.tenure();
    let write = move |partition: Rc<TestPartition>| async move {
        let options = WriteOptions { tenure, ..WriteOptions::default() };
        partition.write(&[11], Change::Put(&item("x")), options).await.map(drop)
    };
    let made = world.run(Duration::from_secs(5), write(partition.clone())).unwrap();
    assert!(made.is_ok(), "{made:?}");
    // It is deposed, and elected again.
    world.shard(leader).hand_over();
    world.leader();
    let others: Vec<usize> = (0..3).filter(|&core| core != leader).collect();
    let back = world.until(Duration::from_secs(30), |world| {
        others.iter().for_each(|&core| world.partition(core).transfer(Some(descriptor(leader).member)));
        world.partition(leader).tenure().is_some()
    });
    assert!(back);
    let refused = world.run(Duration::from_secs(5), write(partition)).unwrap();
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
}

#[test]
fn a_group_whose_disks_take_long_to_make_its_members_elects_a_leader() {
    let id = PartitionId(8);
    let mut world = World::new(1, 1 << 20);
    world.settle(&[0, 1, 2]);
    let stored = encode_item(&PartitionRow { id, ..row() }.to_attributes());
    for core in 0..3 {
        let (shard, stored) = (world.shard(core), stored.clone());
        world.runtime.spawn(async move {
            let initial_members = [descriptor(0), descriptor(1), descriptor(2)];
            shard.create_member(id, &stored, &initial_members, descriptor(core).into()).await.unwrap();
        });
    }
    let written_ns = world.runtime.now_ns() + 3_000_000_000;
    while world.runtime.now_ns() < written_ns {
        world.runtime.run_ready();
        assert!(world.runtime.next_timer(), "support is sent for ever");
    }
    let member = |world: &World, core| world.shard(core).serving(id, GENERATION);
    assert!((0..3).all(|core| member(&world, core).is_none()), "nothing is written yet");
    let is_led = |world: &World| (0..3).any(|core| member(world, core).is_some_and(|one| one.serves()));
    assert!(world.until(20 * SECOND, is_led));
}
