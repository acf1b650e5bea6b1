//! Adding members: id reservation, and growth from one member to three.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{PartitionId, ReplicaDescriptor, encode_item};
use evenkeel_partition::WriteError;
use evenkeel_paxos::{MemberId, MemberKind, ProposeError};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// A partition that starts with one replica, on core 0.
const SINGLE: PartitionId = PartitionId(8);
/// The keys written before it grows.
const EARLY: [u8; 4] = [11, 12, 13, 14];

fn single(world: &World, core: usize) -> Option<Rc<TestPartition>> {
    world.shard(core).serving(SINGLE, GENERATION)
}

fn put(world: &mut World, core: usize, key: u8) {
    let (partition, item) = (single(world, core).unwrap(), item("x"));
    world.run(5 * SECOND, async move { partition.put(&[key], &item).await }).unwrap().unwrap();
}

fn has(world: &mut World, core: usize, key: u8) -> bool {
    let partition = single(world, core).unwrap();
    world.run(5 * SECOND, async move { partition.get(&[key]).await }).unwrap().unwrap().is_some()
}

/// The core whose member of the partition answers strongly consistent reads, once there is one.
fn leader(world: &mut World) -> usize {
    let find = |world: &World| {
        let mut up = (0..3).filter(|&core| world.is_up(core));
        up.find(|&core| single(world, core).is_some_and(|member| member.serves()))
    };
    assert!(world.until(20 * SECOND, |world| find(world).is_some()), "no leader");
    find(world).unwrap()
}

/// Creates the partition and two members that may join it.
fn create(world: &mut World) -> [ReplicaDescriptor; 2] {
    let row = || encode_item(&PartitionRow { id: SINGLE, ..row() }.to_attributes());
    let shard = world.shard(0);
    world.run(5 * SECOND, async move { shard.create(SINGLE, &row()).await }).unwrap().unwrap();
    EARLY.into_iter().for_each(|key| put(world, 0, key));
    [1, 2].map(|core| {
        let partition = single(world, 0).unwrap();
        let reserved = world.run(5 * SECOND, async move { partition.membership().reserve_number().await });
        let add = ReplicaDescriptor {
            member: reserved.unwrap().unwrap(),
            kind: MemberKind::Storage,
            place: place(core),
        };
        let shard = world.shard(core);
        let created = async move { shard.create_member(SINGLE, &row(), &[descriptor(0)], add.into()).await };
        world.run(5 * SECOND, created).unwrap().unwrap();
        add
    })
}

/// Tells the leader to grow, and waits for a while; returns whether there are three members.
fn grow(world: &mut World, add: [ReplicaDescriptor; 2]) -> bool {
    let leader = leader(world);
    let partition = single(world, leader).unwrap();
    // Rejected if it has already grown.
    let _ = partition.membership().grow(add);
    world.until(5 * SECOND, |_| partition.redirect().members.descriptors().count() == 3)
}

#[test]
fn a_number_is_assigned_once_across_failovers() {
    for seed in seeds(4) {
        let mut world = World::new(seed, 1 << 20);
        let given = [(); 4].map(|()| {
            let leader = world.leader();
            let number = world.reserve_number(leader);
            world.partition(leader).transfer(None);
            number.0
        });
        assert_eq!(given, [4, 5, 6, 7], "seed={seed}");
    }
}

#[test]
fn only_leaders_reserve_member_ids_and_unreserved_ones_are_rejected() {
    let (mut world, leader) = World::with_leader(1);
    let other = (leader + 1) % 3;
    let follower = world.partition(other);
    let refused = world.run(SECOND, async move { follower.membership().reserve_number().await }).unwrap();
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
    let add = ReplicaDescriptor { member: MemberId(4), kind: MemberKind::Storage, place: place(3) };
    assert_eq!(
        world.partition(leader).membership().swap(descriptor(other).member, add),
        Err(ProposeError::BadSwap)
    );
}

fn put_behind_a_change(world: &mut World, leader: usize, timeout: Duration) -> Result<(), WriteError> {
    let (partition, item) = (world.partition(leader), item("x"));
    let written = async move {
        let mut reserving = pin!(partition.membership().reserve_number());
        // That proposes the entry, and no other member can have it yet.
        let waits = poll_fn(|context| Poll::Ready(reserving.as_mut().poll(context).is_pending())).await;
        (waits, partition.put(&[11], &item).await)
    };
    let (waits, written) = world.run(timeout, written).expect("the put ends in time");
    assert!(waits);
    written.map(drop)
}

#[test]
fn a_write_waits_only_until_a_membership_change_is_chosen() {
    let (mut world, leader) = World::with_leader(4);
    put_behind_a_change(&mut world, leader, SECOND / 4).unwrap();
}

#[test]
fn a_write_behind_a_change_that_stays_unchosen_reports_it() {
    let (mut world, leader) = World::with_leader(4);
    world.cut_off(leader, true);
    let written = put_behind_a_change(&mut world, leader, SECOND);
    assert!(
        matches!(written, Err(WriteError::Shortage(evenkeel_model::Shortage::Membership))),
        "{written:?}"
    );
    world.cut_off(leader, false);
    world.pass(SECOND);
    crate::partition::world::put(&mut world, leader, 11, "x").unwrap().unwrap();
}

/// An idle group with a new replica on the spare core. Returns the world, the leader and that replica.
fn with_new_replica(seed: u64) -> (World, usize, ReplicaDescriptor) {
    let (mut world, leader) = World::with_leader(seed);
    world.start(3);
    let add = ReplicaDescriptor {
        member: world.reserve_number(leader),
        kind: MemberKind::Storage,
        place: place(3),
    };
    world.create(3, add.into());
    world.pass(2 * SECOND);
    (world, leader, add)
}

/// Starts admitting the new member, which at first receives no messages.
fn swap_isolated(world: &mut World, leader: usize, add: ReplicaDescriptor) {
    world.cut_off(3, true);
    world.partition(leader).membership().swap(descriptor((leader + 1) % 3).member, add).unwrap();
    world.pass(Duration::from_millis(20));
    world.cut_off(3, false);
}

fn is_listed(world: &World, leader: usize, descriptor: ReplicaDescriptor) -> bool {
    world.partition(leader).redirect().members.descriptors().any(|listed| listed == descriptor)
}

#[test]
fn a_new_member_joins_despite_a_lost_first_message() {
    let (mut world, leader, add) = with_new_replica(2);
    swap_isolated(&mut world, leader, add);
    assert!(world.until(10 * SECOND, |world| is_listed(world, leader, add)), "{}", world.describe(leader));
}

#[test]
fn an_abandoned_new_member_does_not_join() {
    let (mut world, leader, add) = with_new_replica(3);
    swap_isolated(&mut world, leader, add);
    world.partition(leader).membership().abandon(&[add]);
    assert!(!world.until(5 * SECOND, |world| is_listed(world, leader, add)));
    world.partition(leader).membership().swap(descriptor((leader + 1) % 3).member, add).unwrap();
    assert!(world.until(10 * SECOND, |world| is_listed(world, leader, add)), "{}", world.describe(leader));
}

#[test]
fn a_group_of_one_grows_to_three_and_outlives_its_first_member() {
    for seed in seeds(6) {
        let mut world = World::new(seed, 1 << 20);
        let add = create(&mut world);
        assert!(grow(&mut world, add));
        put(&mut world, 0, 16);
        world.crash(0);
        let next = leader(&mut world);
        assert!(EARLY.into_iter().chain([16]).all(|key| has(&mut world, next, key)));
        put(&mut world, next, 17);
        world.start(0);
        let is_level = |world: &World| {
            let applied = |core| single(world, core).map(|member| member.applied());
            applied(0) == applied(next)
        };
        assert!(world.until(20 * SECOND, is_level), "the first member follows");
    }
}

#[test]
fn growth_that_a_crash_interrupts_loses_nothing_and_can_be_repeated() {
    for seed in seeds(20) {
        let mut world = World::new(seed, 1 << 20);
        let add = create(&mut world);
        single(&world, 0).unwrap().membership().grow(add).unwrap();
        let pause = Duration::from_micros(world.random.below(20_000));
        world.pass(pause);
        world.restart(0);
        assert!((0..10).any(|_| grow(&mut world, add)));
        let leader = leader(&mut world);
        assert!(EARLY.into_iter().all(|key| has(&mut world, leader, key)));
        put(&mut world, leader, 16);
    }
}
