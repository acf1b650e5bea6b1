//! A split completes whichever members crash or are unreachable.

use crate::harness::{SECOND, holds_unless};
use crate::partition::leader_changes::causes;
use crate::partition::world::*;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionRow, PartitionSettings, PlannedSplit};
use evenkeel_model::{Generation, PartitionId, Slot, encode_item};
use evenkeel_partition::{
    AttemptKind, Change, CreateError, NotReady, Outcome, RangeRequest, RequestToken, WriteError,
    WriteOptions, mutants,
};
use evenkeel_paxos::ElectionCause;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

const KEYS: Range<u8> = 11..19;

fn plan() -> PlannedSplit {
    PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) }
}

/// Sends the split command to the member on a core.
fn order(world: &mut World, core: usize) -> Result<(), WriteError> {
    let partition = world.partition(core);
    world.run(5 * SECOND, async move { partition.splitter().split(&plan()).await }).expect("it is answered")
}

/// Has the leader split the partition, once all members are ready for that.
pub fn split(world: &mut World, leader: usize) {
    world.settle(&[0, 1, 2]);
    for _ in 0..20 {
        match order(world, leader) {
            Err(WriteError::Refused(_) | WriteError::NotReady(_)) => world.pass(SECOND / 10),
            answer => return answer.unwrap(),
        }
    }
    panic!("not all members get ready");
}

/// The replica that serves a key, in whichever partition owns it now.
fn owner(world: &World, key: u8) -> Option<Rc<TestPartition>> {
    let mut up = (0..3).filter(|&core| world.is_up(core)).map(|core| world.shard(core));
    up.find_map(|shard| {
        let mut here = shard.partitions().into_iter();
        here.find(|partition| partition.row().owns(&[key]) && partition.serves())
    })
}

/// Writes a key, retrying until acknowledged. Returns its slot.
fn write(world: &mut World, key: u8, value: &str, sequence: u64) -> Slot {
    for attempt in 0..100 {
        assert!(
            world.until(20 * SECOND, |world| owner(world, key).is_some()),
            "no replica responds for {key}"
        );
        let (partition, item) = (owner(world, key).unwrap(), item(value));
        let written = world.run(5 * SECOND, async move {
            let token = Some(RequestToken { session: 7, sequence, lowest: 0 });
            let attempt = if attempt > 0 { AttemptKind::Retry } else { AttemptKind::First };
            let options = WriteOptions { token, attempt, ..WriteOptions::default() };
            partition.write(&[key], Change::Put(&item), options).await
        });
        match written {
            Some(Ok(Outcome::Written(written))) => return written.slot,
            Some(Ok(Outcome::ConditionFailed { .. })) => panic!("there is no condition"),
            Some(Err(_)) | None => world.pass(Duration::from_millis(20)),
        }
    }
    panic!("the write of {key} is not made");
}

/// Writes all keys and returns their slots. Equal sequences identify the same writes.
fn write_each(world: &mut World, value: &str, sequence: u64) -> Vec<Slot> {
    KEYS.map(|key| write(world, key, value, sequence + u64::from(key))).collect()
}

/// A core's items in both children.
fn content(world: &mut World, core: usize) -> Items {
    let children = world.shard(core).children(ID);
    let read = async move {
        let mut items = Vec::new();
        for half in children {
            let (items_max, bytes_max) = (usize::MAX, usize::MAX);
            let all =
                RangeRequest { lower: &[0], upper: None, reverse: false, items_max, bytes_max, filter: None };
            let page = half.range_eventual(all).await.unwrap();
            items.extend(page.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec())));
        }
        items
    };
    world.run(5 * SECOND, read).expect("an eventual read does not wait")
}

/// Waits until all cores have applied the same slots in both children. Returns their values.
fn settle(world: &mut World) -> Vec<(u8, String)> {
    let applied = |world: &World, core: usize| -> Vec<Slot> {
        world.shard(core).children(ID).iter().map(|half| half.applied()).collect()
    };
    let is_level = |world: &World| {
        let first = applied(world, 0);
        first.len() == 2 && (1..3).all(|core| applied(world, core) == first)
    };
    assert!(world.until(60 * SECOND, is_level), "{:?}", [0, 1, 2].map(|core| applied(world, core)));
    let contents = [0, 1, 2].map(|core| content(world, core));
    assert!(contents[1] == contents[0] && contents[2] == contents[0], "they hold the same");
    contents[0].iter().map(|(key, image)| (key[0], text(image))).collect()
}

#[test]
fn a_partition_that_is_split_goes_on_in_its_children() {
    let settings = PartitionSettings { version: 7, ..PartitionSettings::default() };
    for seed in seeds(10) {
        let (mut world, leader) = World::with_leader(seed);
        let partition = world.partition(leader);
        world.run(5 * SECOND, async move { partition.renew_settings(settings).await }).unwrap().unwrap();
        let slots = write_each(&mut world, "first", 0);
        let before = world.partition(leader).report();
        split(&mut world, leader);

        let shard = world.shard(leader);
        assert!(shard.serving(ID, GENERATION).is_none());
        assert_eq!(shard.split_count(), 1);
        let children = shard.children(ID);
        let range = |half: &Rc<TestPartition>| (half.row().lower.clone(), half.row().upper.clone());
        assert_eq!(children[0].row().id, plan().left);
        assert_eq!(range(&children[0]), (vec![10], Some(vec![15])));
        assert_eq!(range(&children[1]), (vec![15], Some(vec![20])));
        assert!(children.iter().all(|half| half.settings() == settings));
        assert!(children.iter().all(|half| half.report().timestamp >= before.timestamp));

        assert_eq!(write_each(&mut world, "first", 0), slots, "repeated writes have their first outcome");
        for key in KEYS.step_by(2) {
            assert!(write(&mut world, key, "second", 100 + u64::from(key)) > before.end);
        }
        let expected = KEYS.map(|key| (key, if key % 2 == 1 { "second" } else { "first" }.to_owned()));
        assert_eq!(settle(&mut world), expected.collect::<Vec<_>>());
    }
}

#[test]
fn the_elections_of_the_children_count_as_creations() {
    for seed in seeds(4) {
        let (mut world, leader) = World::with_leader(seed);
        split(&mut world, leader);
        write_each(&mut world, "first", 0);
        assert_eq!(causes(&world), [ElectionCause::Created; 3], "seed={seed}");
    }
}

#[test]
fn a_split_outside_the_range_or_that_a_member_cannot_follow_is_refused() {
    let (mut world, leader) = World::with_leader(3);
    for key in [vec![10], vec![20], vec![25]] {
        let partition = world.partition(leader);
        let plan = PlannedSplit { key: key.clone(), ..plan() };
        let refused = world.run(SECOND, async move { partition.splitter().split(&plan).await }).unwrap();
        assert!(matches!(refused, Err(WriteError::NotOwned(_))), "{key:?}: {refused:?}");
    }
    let refused = order(&mut world, (leader + 1) % 3);
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
    world.settle(&[0, 1, 2]);
    world.crash((leader + 1) % 3);
    world.pass(3 * SECOND);
    let refused = order(&mut world, leader);
    assert!(matches!(refused, Err(WriteError::NotReady(NotReady::SplitMustWait))), "{refused:?}");
    write(&mut world, 11, "first", 1);
}

/// Creates a child's replica on a core, unless it exists.
fn create_child(world: &mut World, core: usize, row: &PartitionRow) -> Result<(), CreateError> {
    let founder = *row.founders.iter().find(|descriptor| descriptor.place == place(core)).unwrap();
    let (shard, row) = (world.shard(core), row.clone());
    let created = async move {
        let stored = encode_item(&row.to_attributes());
        shard.create_member(row.id, &stored, &row.founders, founder.into()).await
    };
    world.run(5 * SECOND, created).expect("it is answered")
}

/// Acts as the control plane: splits the partition, then creates missing child replicas until all cores have both.
fn finish(world: &mut World) {
    for _ in 0..60 {
        let children = [0, 1, 2].map(|core| world.shard(core).children(ID));
        if children.iter().all(|children| children.len() == 2) {
            return;
        }
        let serves = |partition: Rc<TestPartition>| partition.serves();
        let leader = (0..3).find(|&core| world.network.serving(core).is_some_and(serves));
        if let Some(children) = children.iter().find(|children| children.len() == 2) {
            for (core, half) in (0..3).flat_map(|core| children.iter().map(move |half| (core, half))) {
                // Temporarily rejected where the split was missed.
                let _ = create_child(world, core, half.row());
            }
        } else if let Some(leader) = leader {
            let partition = world.partition(leader);
            world.run(5 * SECOND, async move { partition.splitter().split(&plan()).await });
        }
        world.pass(SECOND / 2);
    }
    panic!("the split is never over");
}

fn all_are(value: &str) -> Vec<(u8, String)> {
    KEYS.map(|key| (key, value.to_owned())).collect()
}

#[test]
fn a_split_loses_nothing_under_any_crash() {
    for seed in seeds(40) {
        let (mut world, leader) = World::with_leader(seed);
        write_each(&mut world, "first", 0);
        let partition = world.partition(leader);
        world.runtime.spawn(async move { drop(partition.splitter().split(&plan()).await) });
        let pause = Duration::from_micros(world.random.below(8_000));
        world.pass(pause);
        let dies = if seed % 2 == 0 { leader } else { (leader + 1) % 3 };
        world.crash(dies);
        write_each(&mut world, "second", 100);
        world.start(dies);
        finish(&mut world);
        assert_eq!(settle(&mut world), all_are("second"));
    }
}

#[test]
fn a_member_that_the_last_entry_did_not_reach_gets_it_before_the_others_stop() {
    for seed in seeds(10) {
        let (mut world, leader) = World::with_leader(seed);
        write_each(&mut world, "first", 0);
        world.settle(&[0, 1, 2]);
        let (other, missed) = ((leader + 1) % 3, (leader + 2) % 3);
        let (partition, sent) = (world.partition(leader), world.network.accepts.get());
        world.cut(leader, missed, true);
        world.runtime.spawn(async move { drop(partition.splitter().split(&plan()).await) });
        assert!(world.until(SECOND, |world| world.network.accepts.get() == sent + 2));
        world.cut(leader, missed, false);
        assert!(world.until(SECOND, |world| world.shard(leader).split_count() == 1));
        // Only the one that missed it can vote with the leader now.
        world.crash(other);
        write_each(&mut world, "second", 100);
    }
}

#[test]
fn children_and_the_outcomes_that_they_know_survive_a_restart() {
    for seed in seeds(10) {
        let (mut world, leader) = World::with_leader(seed);
        let slots = write_each(&mut world, "first", 0);
        split(&mut world, leader);
        write_each(&mut world, "second", 100);
        // Their shared tree may or may not be split meanwhile.
        let pause = Duration::from_millis(world.random.below(2_000));
        world.pass(pause);
        (0..3).for_each(|core| world.crash(core));
        (0..3).for_each(|core| world.start(core));
        assert_eq!(write_each(&mut world, "first", 0), slots, "repeated writes have their first outcome");
        finish(&mut world);
        assert_eq!(settle(&mut world), all_are("second"));
    }
}

#[test]
fn a_member_that_missed_the_split_gives_way_to_the_children_after_a_while() {
    let (mut world, leader) = World::with_leader(5);
    write_each(&mut world, "first", 0);
    world.settle(&[0, 1, 2]);
    let behind = (leader + 1) % 3;
    world.cut_off(behind, true);
    order(&mut world, leader).unwrap();
    world.cut_off(behind, false);
    write_each(&mut world, "second", 100);
    let rows: Vec<PartitionRow> =
        world.shard(leader).children(ID).iter().map(|half| half.row().clone()).collect();
    for _ in 0..2 {
        let refused = create_child(&mut world, behind, &rows[0]);
        assert!(matches!(refused, Err(CreateError::Present { partition: ID, .. })), "{refused:?}");
        world.pass(2 * SECOND);
    }
    world.pass(2 * SECOND);
    rows.iter().for_each(|row| create_child(&mut world, behind, row).unwrap());
    assert!(world.shard(behind).serving(ID, GENERATION).is_none());
    assert_eq!(settle(&mut world), all_are("second"));
}

#[test]
fn a_child_reported_as_created_survives_a_crash() {
    for seed in seeds(20) {
        let (mut world, leader) = World::with_leader(seed);
        split(&mut world, leader);
        let follower = (leader + 1) % 3;
        let children = world.shard(leader).children(ID);
        for row in children.iter().map(|half| half.row()) {
            while create_child(&mut world, follower, row).is_err() {
                world.pass(SECOND / 10);
            }
        }
        world.restart(follower);
        assert_eq!(world.shard(follower).children(ID).len(), 2);
    }
}

#[test]
fn a_split_holds_up_clients_for_less_than_50_ms() {
    for seed in seeds(20) {
        let mut world = World::new(seed, 1 << 20);
        world.schedule.instant_disks = true;
        let leader = world.leader();
        write(&mut world, 11, "first", 1);
        world.settle(&[0, 1, 2]);
        let from_ns = world.runtime.now_ns();
        order(&mut world, leader).unwrap();
        let serve = |world: &World| [11, 18].iter().all(|&key| owner(world, key).is_some());
        assert!(world.until(SECOND, serve), "no replica responds");
        let gap = Duration::from_nanos(world.runtime.now_ns() - from_ns);
        assert!(gap < Duration::from_millis(50), "{gap:?}");
    }
}

#[test]
fn deleting_a_partition_finds_its_children_without_their_generation() {
    let (mut world, leader) = World::with_leader(4);
    split(&mut world, leader);
    for (id, generation, left) in [
        (ID, GENERATION, 2),
        (plan().left, GENERATION, 2),
        (plan().left, Generation(0), 1),
        (plan().left, Generation(0), 1),
        (plan().right, Generation(0), 0),
    ] {
        let shard = world.shard(leader);
        let dropped = async move { shard.drop_partition(id, generation, None).await };
        world.run(5 * SECOND, dropped).unwrap().unwrap();
        assert_eq!(world.shard(leader).children(ID).len(), left, "{id} {generation:?}");
    }
}

#[test]
fn the_only_member_of_a_group_splits_alone() {
    let mut world = World::new(2, 1 << 20);
    let single = PartitionId(8);
    let stored = encode_item(&PartitionRow { id: single, ..row() }.to_attributes());
    let create = |world: &mut World| {
        let (shard, stored) = (world.shard(0), stored.clone());
        world.run(5 * SECOND, async move { shard.create(single, &stored).await }).unwrap().unwrap();
    };
    create(&mut world);
    let partition = world.shard(0).serving(single, GENERATION).unwrap();
    let splitting = async move {
        partition.put(&[11], &item("a")).await?;
        partition.splitter().split(&plan()).await
    };
    world.run(5 * SECOND, splitting).unwrap().unwrap();
    for _ in 0..2 {
        let serve = |world: &World| {
            let children = world.shard(0).children(single);
            children.len() == 2 && children.iter().all(|half| half.serves())
        };
        assert!(world.until(5 * SECOND, serve));
        let left = world.shard(0).children(single)[0].clone();
        let found = world.run(5 * SECOND, async move { left.get(&[11]).await }).unwrap().unwrap();
        assert_eq!(found.map(|item| text(&item)).as_deref(), Some("a"));
        create(&mut world);
        assert!(world.shard(0).serving(single, GENERATION).is_none(), "the order comes late");
        world.restart(0);
    }
}

#[test]
fn a_child_can_split_at_once_and_its_children_survive_a_restart() {
    let again = || PlannedSplit { key: vec![13], left: PartitionId(21), right: PartitionId(22) };
    for seed in seeds(6) {
        let (mut world, leader) = World::with_leader(seed);
        let slots = write_each(&mut world, "first", 0);
        split(&mut world, leader);
        let count = |world: &World| [0, 1, 2].map(|core| world.shard(core).partition_count());
        for _ in 0..100 {
            if let Some(half) = owner(&world, 11).filter(|half| half.row().id == plan().left) {
                // Rejected until all members are ready.
                world.run(5 * SECOND, async move { half.splitter().split(&again()).await });
            }
            world.pass(SECOND / 10);
            if count(&world) == [3; 3] {
                break;
            }
        }
        assert_eq!(count(&world), [3; 3]);
        write_each(&mut world, "second", 100);
        (0..3).for_each(|core| world.crash(core));
        (0..3).for_each(|core| world.start(core));
        assert_eq!(write_each(&mut world, "first", 0), slots, "repeated writes have their first outcome");
        for key in KEYS {
            let partition = owner(&world, key).unwrap();
            let found = world.run(5 * SECOND, async move { partition.get(&[key]).await }).unwrap().unwrap();
            assert_eq!(found.map(|item| text(&item)).as_deref(), Some("second"), "{key}");
        }
    }
}

#[test]
fn a_damaged_member_that_missed_the_split_gives_way_at_once() {
    holds_unless(&[mutants::DAMAGED_PARENT_AWAITED], |mutants| {
        let (mut world, leader) = World::with_leader(5);
        world.runtime.set_mutants(mutants);
        write_each(&mut world, "first", 0);
        let behind = (leader + 1) % 3;
        assert!(world.until(4 * MARK_INTERVAL, |world| world.partition(behind).report().point.is_some()));
        world.pass(SECOND);
        world.cut_off(behind, true);
        order(&mut world, leader).unwrap();
        write_each(&mut world, "second", 100);
        world.crash(behind);
        world.corrupt_leaves(behind);
        world.start(behind);
        let parent = world.partition(behind);
        world.run(5 * SECOND, async move { parent.get_eventual(&[KEYS.start]).await });
        assert!(world.partition(behind).is_damaged());
        let child = world.shard(leader).children(ID)[0].row().clone();
        create_child(&mut world, behind, &child).is_ok()
    });
}
