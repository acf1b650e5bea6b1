//! A group with a log replica: what it retains and trims, and the effect on other members.

use crate::harness::{SECOND, holds_unless};
use crate::partition::world::*;
use evenkeel_model::ReplicaDescriptor;
use evenkeel_partition::{ReadError, WriteError, mutants};
use evenkeel_paxos::MemberKind;

/// The log replica's core.
const SPARE: usize = 3;

fn put(world: &mut World, core: usize, key: [u8; 2], value: &str) -> Result<(), WriteError> {
    let (partition, item) = (world.partition(core), item(value));
    world.run(5 * SECOND, async move { partition.put(&key, &item).await }).expect("it is answered")
}

/// Writes like a client, retrying until acknowledged.
fn retry_put(world: &mut World, key: [u8; 2], value: &str) {
    let tried = (0..5).any(|_| {
        let leader = world.leader();
        put(world, leader, key, value).is_ok()
    });
    assert!(tried, "key {key:?} takes no write");
}

fn get(world: &mut World, core: usize, key: [u8; 2]) -> String {
    let partition = world.partition(core);
    let read = world.run(5 * SECOND, async move { partition.get(&key).await }).unwrap();
    text(&read.unwrap().unwrap())
}

/// Bytes of the entries that the log replica holds.
fn held_bytes(world: &World) -> u64 {
    world.engine(SPARE).statistics().pending_bytes
}

/// A group in which a log replica has replaced a lost member. Returns the cores of the leader and the other storage
/// replica.
fn with_log_replica(seed: u64) -> (World, usize, usize) {
    let mut world = World::new(seed, 16 << 10);
    let leader = world.leader();
    for number in 0..40 {
        put(&mut world, leader, [11, number], "first").unwrap();
    }
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.crash(lost);
    world.start(SPARE);
    let add = ReplicaDescriptor {
        member: world.reserve_number(leader),
        kind: MemberKind::Log,
        place: place(SPARE),
    };
    world.create(SPARE, add.into());
    world.swap(leader, descriptor(lost).member, add, 10 * SECOND);
    (world, leader, other)
}

#[test]
fn a_new_log_replica_is_sent_nothing_that_two_others_hold() {
    for seed in seeds(6) {
        let (world, leader, _) = with_log_replica(seed);
        assert!(world.partition(leader).applied().0 > 40);
        let records = world.engine(SPARE).statistics().records;
        assert!(records < 20, "{records} records");
    }
}

#[test]
fn a_log_replica_has_no_items_and_truncates_replicated_entries() {
    for seed in seeds(6) {
        let (mut world, leader, _) = with_log_replica(seed);
        for number in 0..40 {
            put(&mut world, leader, [12, number], "second").unwrap();
        }
        assert!(world.until(2 * SECOND, |world| held_bytes(world) == 0), "{} bytes", held_bytes(&world));
        let statistics = world.engine(SPARE).statistics();
        assert_eq!((statistics.memtable_bytes, statistics.memtable_items), (0, 0));
        let partition = world.partition(SPARE);
        assert_eq!(partition.applied(), world.partition(leader).applied());
        let read = world.run(SECOND, async move { partition.get_eventual(&[12, 1]).await }).unwrap();
        assert!(matches!(read, Err(ReadError::NotLeader(_))), "{read:?}");
    }
}

#[test]
fn the_log_is_not_read_for_a_log_replica_that_was_away() {
    for seed in seeds(6) {
        let (mut world, leader, other) = with_log_replica(seed);
        world.cut_off(SPARE, true);
        for number in 0..40 {
            put(&mut world, leader, [12, number], &"x".repeat(1000)).unwrap();
        }
        world.cut_off(SPARE, false);
        put(&mut world, leader, [12, 0], "later").unwrap();
        let is_level = |world: &World| world.partition(SPARE).applied() == world.partition(leader).applied();
        assert!(world.until(10 * SECOND, is_level), "{}", world.describe(SPARE));
        assert_eq!(world.engine(leader).statistics().entries_read_back, 0);
        // It votes again.
        world.crash(other);
        retry_put(&mut world, [12, 1], "later");
    }
}

#[test]
fn entries_of_a_single_full_replica_survive_in_the_log_replica() {
    for seed in seeds(12) {
        let (mut world, leader, other) = with_log_replica(seed);
        world.crash(other);
        for number in 0..60 {
            retry_put(&mut world, [13, number], &"x".repeat(1000));
            if number == 30 {
                world.restart(SPARE);
            }
        }
        world.pass(SECOND);
        assert!(held_bytes(&world) > 60_000, "{} bytes", held_bytes(&world));
        // Now that disk is gone too.
        world.crash(leader);
        world.start(other);
        assert_eq!(world.leader(), other);
        for number in 0..60 {
            assert_eq!(get(&mut world, other, [13, number]).len(), 1000);
        }
        retry_put(&mut world, [13, 0], "later");
        assert_eq!(get(&mut world, other, [13, 0]), "later");
    }
}

/// A group whose log replica is full. Returns the leader's core too.
pub(super) fn with_full_log_replica() -> (World, usize) {
    let (mut world, leader, other) = with_log_replica(1);
    world.crash(other);
    assert!((0..60).any(|number| put(&mut world, leader, [14, number], &"x".repeat(300_000)).is_err()));
    (world, leader)
}

#[test]
fn writes_stall_before_a_log_replica_is_full() {
    let (mut world, leader, other) = with_log_replica(1);
    world.crash(other);
    let large = "x".repeat(300_000);
    let is_urgent = |world: &World| world.partition(leader).needs_replica();
    let mut was_urgent = false;
    let refused = (0..60).find_map(|number| {
        was_urgent |= is_urgent(&world);
        put(&mut world, leader, [14, number], &large).err()
    });
    assert!(matches!(refused, Some(WriteError::LacksReplica { .. })), "{refused:?}");
    assert!(was_urgent && is_urgent(&world), "that was known before");
    world.start(other);
    assert!(world.until(20 * SECOND, |world| held_bytes(world) == 0), "{} bytes", held_bytes(&world));
    assert!(!is_urgent(&world));
    put(&mut world, leader, [14, 0], "later").unwrap();
    world.settle(&[leader, other]);
}

#[test]
fn a_member_behind_a_damaged_leader_catches_up_from_the_log_replica() {
    holds_unless(&[mutants::LAGGING_SUCCESSOR_IGNORED], |mutants| {
        let (mut world, leader, other) = with_log_replica(1);
        world.runtime.set_mutants(mutants);
        world.crash(other);
        for number in 0..60 {
            retry_put(&mut world, [13, number], &"x".repeat(1000));
        }
        world.pass(4 * MARK_INTERVAL);
        world.crash(leader);
        world.corrupt_leaves(leader);
        world.start(leader);
        assert!(world.until(10 * SECOND, |world| world.partition(leader).serves()));
        let applied = world.partition(leader).applied();
        world.start(other);
        world.until(20 * SECOND, |world| world.partition(other).applied() >= applied)
    });
}
