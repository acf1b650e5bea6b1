//! Writes to three replicas: replication, what conditions wait for, and crash durability.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_expression::ConditionView;
use evenkeel_host::Runtime;
use evenkeel_model::PartitionId;
use evenkeel_partition::{Change, Outcome, Progress, WriteOptions, Written};
use evenkeel_paxos::ReplicaRole;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

#[test]
fn a_traced_write_reaches_each_disk_and_is_then_applied() {
    let (mut world, leader) = World::with_leader(3);
    let (followed, writing) = (world.partition(leader), world.partition(leader));
    let seen = Rc::new(RefCell::new(vec![followed.progress()]));
    let following = seen.clone();
    world.runtime.spawn(async move {
        loop {
            let last = following.borrow().last().unwrap().clone();
            let next = followed.progressed(&last).await;
            following.borrow_mut().push(next);
        }
    });
    let write = async move { writing.write(&[11], Change::Put(&item("a")), WriteOptions::default()).await };
    let Some(Ok(Outcome::Written(Written { slot, .. }))) = world.run(5 * SECOND, write) else {
        panic!("it is not written");
    };
    let disks = |progress: &Progress| progress.durable.iter().filter(|(_, upto)| *upto >= slot).count();
    let is_everywhere = |_: &World| disks(seen.borrow().last().unwrap()) == 3;
    assert!(world.until(5 * SECOND, is_everywhere), "{seen:?}");
    let seen = seen.borrow();
    assert!(seen.iter().any(|progress| progress.end >= slot && disks(progress) == 0), "{seen:?}");
    assert!(seen.iter().all(|progress| progress.applied < slot || disks(progress) >= 2), "{seen:?}");
    assert!(seen.last().unwrap().applied >= slot, "{seen:?}");
}

/// The member of a group that leads, if there is one.
fn leading(world: &World, id: PartitionId) -> Option<Rc<TestPartition>> {
    let mut members = (0..3).filter_map(|core| world.shard(core).serving(id, GENERATION));
    members.find(|member| member.role() == ReplicaRole::Leader)
}

#[test]
fn writes_that_are_made_together_are_sent_and_acknowledged_together() {
    const GROUPS: [PartitionId; 2] = [ID, PartitionId(8)];
    const WRITES: u8 = 50;
    let mut world = World::new(5, 1 << 20);
    world.schedule.instant_disks = true;
    (0..3).for_each(|core| world.create_of(GROUPS[1], core, descriptor(core).into()));
    // With this, messages arrive in the order in which they were sent.
    world.network.work.set(Duration::from_micros(1));
    let all_led = |world: &World| GROUPS.iter().all(|&id| leading(world, id).is_some());
    assert!(world.until(30 * SECOND, all_led));
    world.pass(2 * SECOND);
    let counts = |world: &World| (world.network.accepts.get(), world.network.acknowledgements.get());
    let before = counts(&world);
    let done = Rc::new(Cell::new(0));
    for write in 0..WRITES {
        for id in GROUPS {
            let (partition, done, item) = (leading(&world, id).unwrap(), done.clone(), item("a"));
            world.runtime.spawn(async move {
                partition.put(&[11, write], &item).await.unwrap();
                done.set(done.get() + 1);
            });
        }
    }
    // Everything arrives before a disk has written anything.
    let arrived_ns = world.runtime.now_ns() + 5_000_000;
    while world.runtime.now_ns() < arrived_ns {
        world.runtime.run_ready();
        assert!(world.runtime.next_timer(), "support is sent for ever");
    }
    assert_eq!(done.get(), 0);
    assert!(world.until(SECOND, |_| done.get() == 2 * u32::from(WRITES)));
    let after = counts(&world);
    let (accepts, acknowledged) = (after.0 - before.0, after.1 - before.1);
    assert_eq!(accepts, 4, "one message for each group and follower");
    assert!(acknowledged <= 20, "100 writes on two followers took {acknowledged} acknowledgements");
}

#[test]
fn a_failed_condition_waits_for_the_pending_write_it_read() {
    for comes_back in [true, false] {
        let (mut world, leader) = World::with_leader(8);
        put(&mut world, leader, 11, "a").unwrap().unwrap();
        world.cut_off(leader, true);
        let answers: Rc<RefCell<Vec<String>>> = Rc::default();
        for (value, wanted) in [("b", "a"), ("c", "a")] {
            let (partition, answers) = (world.partition(leader), answers.clone());
            world.runtime.spawn(async move {
                let condition = text_is(wanted);
                let condition = Some(ConditionView::check(&condition).unwrap());
                let options = WriteOptions { condition, ..WriteOptions::default() };
                let answer = match partition.write(&[11], Change::Put(&item(value)), options).await {
                    Ok(Outcome::Written(_)) => "written".to_owned(),
                    Ok(Outcome::ConditionFailed { .. }) => "failed".to_owned(),
                    Err(error) => format!("{error}"),
                };
                answers.borrow_mut().push(format!("{value} {answer}"));
            });
        }
        world.pass(Duration::from_millis(300));
        assert!(answers.borrow().is_empty(), "{:?}", answers.borrow());
        if comes_back {
            world.heal();
            assert!(world.until(5 * SECOND, |_| answers.borrow().len() == 2));
            assert_eq!(*answers.borrow(), ["b written", "c failed"]);
        } else {
            assert!(world.until(5 * SECOND, |_| answers.borrow().len() == 2));
            let is_reported =
                answers.borrow().iter().any(|answer| answer == "c failed" || answer == "b written");
            assert!(!is_reported, "what may be lost is not reported: {:?}", answers.borrow());
        }
    }
}

#[test]
fn a_write_survives_the_crash_of_the_leader_that_acknowledged_it() {
    for seed in 0..20 {
        let mut world = World::new(seed, 1 << 20);
        let first = world.leader();
        put(&mut world, first, 11, "a").unwrap().unwrap();
        world.crash(first);
        let second = world.leader();
        assert_ne!(first, second);
        assert_eq!(get(&mut world, second, 11), Some(Some("a".to_owned())));
        put(&mut world, second, 12, "b").unwrap().unwrap();
        world.start(first);
        world.settle(&[0, 1, 2]);
        world.crash(second);
        let third = world.leader();
        assert_eq!(get(&mut world, third, 12), Some(Some("b".to_owned())));
    }
}

#[test]
fn everything_acknowledged_survives_a_crash_of_everything() {
    for seed in seeds(20) {
        let mut world = World::new(seed, 1 << 20);
        let mut acknowledged = Vec::new();
        for round in 0..3u8 {
            let leader = world.leader();
            for key in 0..8 {
                let value = format!("{round} {key}");
                put(&mut world, leader, 11 + key, &value).unwrap().unwrap();
                acknowledged.push((11 + key, value));
            }
            // One write in flight.
            let (partition, item) = (world.partition(leader), item("lost"));
            world.runtime.spawn(async move { drop(partition.put(&[19], &item).await) });
            (0..world.random.below(6)).for_each(|_| world.turn());
            (0..3).for_each(|core| world.crash(core));
            (0..3).for_each(|core| world.start(core));
        }
        let leader = world.leader();
        for (key, value) in &acknowledged[16..] {
            assert_eq!(get(&mut world, leader, *key), Some(Some(value.clone())), "seed={seed}");
        }
        world.settle(&[0, 1, 2]);
    }
}
