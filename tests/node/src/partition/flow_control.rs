//! Leaders pace their writers for the followers that their quorum needs.

use super::world::{GENERATION, ID, Tuning, World, descriptor, item, place, shortage};
use crate::harness::SECOND;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::{PartitionId, Shortage};
use evenkeel_partition::mutants::{FOLLOWER_SPACE_IGNORED, PACED_BY_ANY_FOLLOWER};
use evenkeel_partition::{Body, CoreMessage, GroupMessage, WriteClass, WriteDemand};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const GROUPS: [PartitionId; 3] = [ID, PartitionId(8), PartitionId(9)];
const ITEM_BYTES: usize = 2000;
const MILLISECOND: Duration = Duration::from_millis(1);

/// Three groups with these leaders. The `slow` cores have a slow page file, but a fast WAL.
fn cluster(leaders: [usize; 3], slow: &[usize], mutants: &'static [Mutant]) -> World {
    let mut world = World::tuned(1, 1 << 20, None, |engine, _| engine.memtable_bytes_max = 1 << 20);
    world.schedule.instant_disks = true;
    world.runtime.set_mutants(mutants);
    for &id in &GROUPS[1..] {
        (0..3).for_each(|core| world.create_of(id, core, descriptor(core).into()));
    }
    for (id, leader) in GROUPS.into_iter().zip(leaders) {
        lead(&mut world, id, leader);
    }
    for &core in slow {
        let (disk, runtime) = (world.disk(core).clone(), world.runtime.clone());
        disk.hold_all();
        world.runtime.spawn(async move {
            loop {
                // The cores differ a little, so that their flushes drift apart.
                runtime.sleep((20 + core as u32) * MILLISECOND).await;
                disk.operations_since(0).into_iter().for_each(|id| disk.complete_operation(id));
            }
        });
    }
    keep_reports_in_order(&world);
    world
}

pub(super) fn lead(world: &mut World, id: PartitionId, leader: usize) {
    let replicas = [0, 1, 2].map(|core| world.shard(core).serving(id, GENERATION).unwrap());
    assert!(world.until(10 * SECOND, |_| {
        replicas.iter().for_each(|replica| _ = replica.pass_lead(descriptor(leader).member));
        replicas[leader].serves()
    }));
}

/// A link delivers reports in order, but this network delays each by up to 100 us. An older report would then stand
/// until the newer one is repeated.
fn keep_reports_in_order(world: &World) {
    let (runtime, last_ns) = (world.runtime.clone(), RefCell::new(BTreeMap::new()));
    world.network.shaper.replace(Some(Box::new(move |from, _, message| {
        if !matches!(message.body, Body::Space { .. }) {
            return Some(Duration::ZERO);
        }
        let (mut last_ns, now_ns) = (last_ns.borrow_mut(), runtime.now_ns());
        let sent_ns = last_ns.entry((from, message.partition)).or_insert(0);
        *sent_ns = now_ns.max(*sent_ns + 100_000);
        Some(Duration::from_nanos(*sent_ns - now_ns))
    })));
}

#[derive(Debug)]
struct Counts {
    written: u64,
    stalls: u64,
    refusals: u64,
}

/// Runs three writers per group, which wait for room as the service does. Every write must succeed.
fn load(world: &mut World, leaders: [usize; 3]) -> Counts {
    let written = Rc::new(Cell::new(0));
    for (id, leader) in GROUPS.into_iter().zip(leaders).cycle().take(9) {
        let partition = world.shard(leader).serving(id, GENERATION).unwrap();
        let (runtime, written) = (world.runtime.clone(), written.clone());
        world.runtime.spawn(async move {
            loop {
                while shortage(&partition, &runtime, WriteClass::Heavy, ITEM_BYTES).is_some() {
                    runtime.sleep(MILLISECOND).await;
                }
                let key = [&[11][..], &runtime.random().to_be_bytes()].concat();
                partition.put(&key, &item(&"x".repeat(ITEM_BYTES))).await.unwrap();
                written.update(|count| count + 1);
                runtime.sleep(5 * MILLISECOND).await;
            }
        });
    }
    world.pass(SECOND);
    counts(world, written.get())
}

fn counts(world: &World, written: u64) -> Counts {
    let shards = || (0..3).filter(|&core| world.is_up(core)).map(|core| world.shard(core));
    let statistics = shards().map(|shard| shard.statistics());
    let counts = Counts {
        written,
        stalls: shards().map(|shard| shard.follower_stalls()).sum(),
        refusals: statistics.map(|engine| engine.refused_memtable_full + engine.refused_above_share).sum(),
    };
    println!("{counts:?}");
    counts
}

fn run(leaders: [usize; 3], slow: &[usize], mutants: &'static [Mutant]) -> Counts {
    load(&mut cluster(leaders, slow, mutants), leaders)
}

#[test]
fn two_slow_followers_slow_the_writers() {
    let [paced, unpaced] = [&[][..], &[FOLLOWER_SPACE_IGNORED]].map(|mutants| run([0; 3], &[1, 2], mutants));
    assert!(paced.refusals == 0 && paced.stalls * 10 < unpaced.stalls);
    assert!(paced.written * 10 > unpaced.written * 7);
}

#[test]
fn a_slow_follower_never_stalls_while_the_other_is_down() {
    let [paced, unpaced] = [&[][..], &[FOLLOWER_SPACE_IGNORED]].map(|mutants| {
        let mut world = cluster([0; 3], &[1], mutants);
        world.crash(2);
        world.pass(2 * SECOND);
        load(&mut world, [0; 3])
    });
    assert!(paced.stalls == 0 && paced.refusals == 0 && unpaced.stalls > 0);
    assert!(paced.written * 10 > unpaced.written * 7);
}

#[test]
fn one_slow_follower_does_not_slow_the_writers() {
    let least = run([0; 3], &[], &[]).written * 98 / 100;
    let [paced, mutated] = [&[][..], &[PACED_BY_ANY_FOLLOWER]].map(|mutants| run([0; 3], &[1], mutants));
    assert!(paced.written > least && mutated.written < least);
}

#[test]
fn a_stuck_follower_is_left_behind_even_if_the_other_is_slow() {
    let mut world = cluster([0; 3], &[1], &[]);
    world.disk(2).hold_all();
    load(&mut world, [0; 3]);
    let end = world.partition(0).report().end;
    assert!(world.until(2 * SECOND, |world| world.partition(0).report().end.0 > end.0 + 100));
    assert_eq!(world.shard(1).follower_stalls(), 0);
}

#[test]
fn slow_leaders_that_follow_each_other_make_progress() {
    let all = [0, 1, 2];
    let [paced, unpaced] = [&[][..], &[FOLLOWER_SPACE_IGNORED]].map(|mutants| {
        let mut world = cluster(all, &all, mutants);
        let first = load(&mut world, all);
        // No leader waits for the slowest core while the other two have room, so only that one may be overrun.
        let slowest = world.shard(2).statistics();
        assert_eq!(first.refusals, slowest.refused_memtable_full + slowest.refused_above_share);
        // The memtables take most of the first second to fill.
        world.pass(2 * SECOND);
        counts(&world, first.written)
    });
    assert!(paced.refusals * 10 < unpaced.refusals && paced.stalls * 10 < unpaced.stalls);
    assert!(paced.written * 10 > unpaced.written * 7);
}

#[test]
fn a_report_holds_while_it_is_repeated_and_then_expires() {
    let mut world = cluster([0; 3], &[], &[]);
    (1..3).for_each(|core| world.disk(core).hold_all());
    assert_eq!(load(&mut world, [0; 3]).stalls, 0);
    let leader = world.partition(0);
    let end = leader.report().end;
    assert_eq!(
        shortage(&leader, &world.runtime, WriteClass::Heavy, ITEM_BYTES),
        Some(Shortage::FollowerMemory)
    );
    assert_eq!(shortage(&leader, &world.runtime, WriteClass::Light, 100), None);
    world.network.shaper.replace(Some(Box::new(|_, _, message| {
        (!matches!(message.body, Body::Space { .. })).then_some(Duration::ZERO)
    })));
    assert!(world.until(SECOND, |_| leader.report().end > end.next()));
}

/// Hands the leader on core 0 this report from both followers.
pub(super) fn report_room(world: &World, bytes: Option<u64>) {
    (1..3).for_each(|core| report_room_of(world, core, bytes));
}

fn report_room_of(world: &World, core: usize, bytes: Option<u64>) {
    let message = GroupMessage {
        partition: ID,
        generation: GENERATION,
        from: descriptor(core).member,
        to: descriptor(0).member,
        body: Body::Space { bytes },
    };
    world.shard(0).receive(place(core), CoreMessage::Group(message));
}

/// Starts a writer that waits for room on core 0. Returns the time at which it resumed, once it has.
fn wait_for_room(world: &World) -> Rc<Cell<Option<u64>>> {
    let leader = world.partition(0);
    let runtime = world.runtime.clone();
    let resumed_ns = Rc::new(Cell::new(None));
    let result = resumed_ns.clone();
    world.runtime.spawn(async move {
        let demand = WriteDemand::new(WriteClass::Heavy, ITEM_BYTES as u64, runtime.now_ns(), 60 * SECOND);
        leader.until_admitted(&demand).await.unwrap();
        resumed_ns.set(Some(runtime.now_ns()));
    });
    result
}

#[test]
fn a_writer_resumes_when_the_reports_are_lifted() {
    let mut world = cluster([0; 3], &[], &[]);
    world.pass(SECOND);
    report_room(&world, Some(0));
    let resumed_ns = wait_for_room(&world);
    world.pass(37 * MILLISECOND);
    world.runtime.run_ready();
    assert_eq!(resumed_ns.get(), None);
    report_room(&world, None);
    world.runtime.run_ready();
    assert_eq!(resumed_ns.get(), Some(world.runtime.now_ns()));
}

#[test]
fn a_follower_counts_as_saturated_for_a_flush_cycle_of_the_memtables() {
    let small: Tuning = |engine, _| engine.memtable_bytes_max = 1 << 20;
    let large: Tuning = |engine, _| engine.memtable_bytes_max = 256 << 20;
    for (tuning, pause_seconds, waits) in
        [(small, 4, true), (small, 6, false), (large, 30, true), (large, 34, false)]
    {
        let mut world = World::tuned(1, 1 << 20, None, tuning);
        lead(&mut world, ID, 0);
        world.pass(SECOND);
        report_room_of(&world, 2, Some(0));
        report_room_of(&world, 2, None);
        world.pass(pause_seconds * SECOND);
        report_room_of(&world, 1, Some(0));
        let shortage = shortage(&world.partition(0), &world.runtime, WriteClass::Heavy, ITEM_BYTES);
        assert_eq!(shortage, waits.then_some(Shortage::FollowerMemory), "after {pause_seconds} s");
    }
}

#[test]
fn a_writer_resumes_when_the_reports_expire() {
    let mut world = cluster([0; 3], &[], &[]);
    world.pass(SECOND);
    report_room(&world, Some(0));
    let expiry_ns = world.runtime.now_ns() + 600_000_000;
    // The engine's periodic wake-up must not coincide with the expiry.
    let runtime = world.runtime.clone();
    world.run(SECOND, async move { runtime.sleep(37 * MILLISECOND).await }).unwrap();
    let resumed_ns = wait_for_room(&world);
    world.pass(SECOND);
    assert_eq!(resumed_ns.get(), Some(expiry_ns));
}
