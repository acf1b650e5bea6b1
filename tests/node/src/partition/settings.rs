//! Table settings across crashes, snapshots and late commands.

use crate::harness::SECOND;
use crate::partition::world::{World, descriptor, engine_config, item, place, put, seeds};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionSettings, Throughput};
use evenkeel_model::{ReplicaDescriptor, Slot, Timestamp};
use evenkeel_partition::{Activity, WriteError, needed_held_work};
use evenkeel_paxos::MemberKind;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

fn settings(version: u64) -> PartitionSettings {
    let throughput = Some(Throughput { read_units: 10 * version, write_units: 1 });
    PartitionSettings { version, throughput, ..PartitionSettings::default() }
}

fn renew(world: &mut World, core: usize, version: u64) -> Result<(), WriteError> {
    let partition = world.partition(core);
    world.run(5 * SECOND, async move { partition.renew_settings(settings(version)).await }).unwrap()
}

fn known(world: &World) -> [PartitionSettings; 3] {
    [0, 1, 2].map(|core| world.partition(core).settings())
}

#[test]
fn all_members_know_the_newest_settings_after_crashes_and_copies() {
    for (tail_bytes_max, by_snapshot) in [(1 << 20, false), (0, true)] {
        let mut world = World::new(3, tail_bytes_max);
        let leader = world.leader();
        assert_eq!(known(&world), [PartitionSettings::default(); 3]);
        renew(&mut world, leader, 3).unwrap();
        world.settle(&[0, 1, 2]);
        assert_eq!(known(&world), [settings(3); 3]);

        let behind = (leader + 1) % 3;
        world.crash(behind);
        renew(&mut world, leader, 4).unwrap();
        let end = world.partition(leader).report().end;
        for version in [2, 4] {
            renew(&mut world, leader, version).unwrap();
        }
        assert_eq!(world.partition(leader).report().end, end, "nothing is written that the group knows");
        for count in 0..300u32 {
            let (partition, item) = (world.partition(leader), item(&"x".repeat(2000)));
            let put = async move { partition.put(&[11 + (count % 8) as u8], &item).await };
            world.run(5 * SECOND, put).unwrap().unwrap();
        }
        world.start(behind);
        world.settle(&[0, 1, 2]);
        assert_eq!(world.network.snapshots.get() > 0, by_snapshot);
        assert_eq!(known(&world), [settings(4); 3]);

        (0..3).for_each(|core| world.crash(core));
        (0..3).for_each(|core| world.start(core));
        world.leader();
        world.settle(&[0, 1, 2]);
        assert_eq!(known(&world), [settings(4); 3]);
    }
}

#[test]
fn a_new_member_knows_the_settings_whatever_it_keeps() {
    for kind in [MemberKind::Storage, MemberKind::Log] {
        let (mut world, leader) = World::with_leader(6);
        renew(&mut world, leader, 3).unwrap();
        let gone = (leader + 1) % 3;
        world.crash(gone);
        world.start(3);
        let add = ReplicaDescriptor { member: world.reserve_number(leader), kind, place: place(3) };
        world.create(3, add.into());
        world.partition(leader).membership().swap(descriptor(gone).member, add).unwrap();
        let knows = |world: &World| world.partition(3).settings() == settings(3);
        assert!(world.until(10 * SECOND, knows), "{kind:?}");
        world.restart(3);
        assert!(world.until(10 * SECOND, knows), "{kind:?}, after a restart");
    }
}

#[test]
fn a_reset_log_replica_gets_the_settings_despite_message_loss() {
    for seed in seeds(8) {
        let (mut world, leader) = World::with_leader(seed);
        renew(&mut world, leader, 3).unwrap();
        let gone = (leader + 1) % 3;
        world.crash(gone);
        world.start(3);
        let member = world.reserve_number(leader);
        let add = ReplicaDescriptor { member, kind: MemberKind::Log, place: place(3) };
        world.create(3, add.into());
        world.network.faults.set(3);
        world.partition(leader).membership().swap(descriptor(gone).member, add).unwrap();
        let has_begun = |world: &World| world.partition(3).applied() > Slot(0);
        assert!(world.until(30 * SECOND, has_begun));
        assert_eq!(world.partition(3).settings(), settings(3));
    }
}

#[test]
fn a_follower_refuses_settings_and_names_the_leader() {
    let (mut world, leader) = World::with_leader(4);
    let refused = renew(&mut world, (leader + 1) % 3, 1);
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
}

#[test]
fn an_older_version_is_not_written_behind_a_newer_one_that_is_in_flight() {
    let (mut world, leader) = World::with_leader(5);
    world.settle(&[0, 1, 2]);
    world.cut_off(leader, true);
    let end = world.partition(leader).report().end;
    let answered = Rc::new(Cell::new(0));
    for version in [5, 4] {
        let (partition, count) = (world.partition(leader), answered.clone());
        world.runtime.spawn(async move {
            partition.renew_settings(settings(version)).await.unwrap();
            count.set(count.get() + 1);
        });
        world.pass(Duration::from_millis(50));
        assert_eq!((answered.get(), world.partition(leader).report().end), (0, end.next()), "{version}");
    }
    world.cut_off(leader, false);
    assert!(world.until(5 * SECOND, |_| answered.get() == 2));
    world.settle(&[0, 1, 2]);
    assert_eq!(known(&world), [settings(5); 3]);
    // Recovery returns only the last settings in the log.
    (0..3).for_each(|core| world.crash(core));
    (0..3).for_each(|core| world.start(core));
    world.leader();
    world.settle(&[0, 1, 2]);
    assert_eq!(known(&world), [settings(5); 3]);
}

#[test]
fn a_leader_that_holds_back_work_rejects_it_and_serves_the_rest() {
    let (mut world, leader) = World::with_leader(7);
    renew(&mut world, leader, 3).unwrap();
    world.settle(&[0, 1, 2]);
    (0..3).for_each(|core| world.engine(core).hold_back(Activity::Settings));
    assert!(matches!(renew(&mut world, leader, 4), Err(WriteError::HeldBack(Activity::Settings))));
    put(&mut world, leader, 11, "a").unwrap().unwrap();
    // This repeats the settings in an entry.
    let partition = world.partition(leader);
    let time = Timestamp(partition.wall_ns() + 1);
    world.run(5 * SECOND, async move { partition.close_time(time).await }).unwrap().unwrap();
    world.settle(&[0, 1, 2]);
    assert_eq!(known(&world), [settings(3); 3]);

    world.engine(leader).hold_back(Activity::Writes);
    assert!(matches!(put(&mut world, leader, 11, "b"), Some(Err(WriteError::HeldBack(Activity::Writes)))));
    assert_eq!(world.leader(), leader);
}

#[test]
fn a_follower_that_holds_back_settings_skips_no_entry_and_catches_up_once_released() {
    let (mut world, leader) = World::with_leader(8);
    world.settle(&[0, 1, 2]);
    let follower = (leader + 1) % 3;
    let applied = world.partition(follower).applied();
    world.engine(follower).hold_back(Activity::Settings);
    renew(&mut world, leader, 3).unwrap();
    for key in 11..15 {
        put(&mut world, leader, key, "a").unwrap().unwrap();
        world.pass(2 * SECOND);
    }
    assert_eq!(world.partition(follower).applied(), applied);
    assert_eq!(world.partition(follower).settings(), PartitionSettings::default());
    world.restart(follower);
    world.settle(&[0, 1, 2]);
    assert_eq!(known(&world), [settings(3); 3]);
}

#[test]
fn only_a_replica_that_has_yet_to_apply_settings_needs_them_at_its_start() {
    let needed = |world: &World, core| {
        let runtime = evenkeel_host::memory::TestRuntime::new(1);
        let disk = world.copy_disk(core);
        let (engine, recovery) =
            evenkeel_storage::testing::open(&runtime, &disk, engine_config(core)).unwrap();
        engine.hold_back(Activity::Settings);
        needed_held_work(&engine, &recovery.partitions[0])
    };
    let (mut world, leader) = World::with_leader(9);
    renew(&mut world, leader, 3).unwrap();
    world.pass(2 * SECOND);
    assert_eq!([0, 1, 2].map(|core| needed(&world, core)), [None; 3]);

    world.cut_off(leader, true);
    let partition = world.partition(leader);
    world.run(SECOND, async move { partition.renew_settings(settings(4)).await });
    assert_eq!(needed(&world, leader), Some(Activity::Settings));
}
