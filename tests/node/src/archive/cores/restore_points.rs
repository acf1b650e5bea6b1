//! The times that an archive claims to hold: restore points, watermarks and the reported lag.

use super::world::*;
use crate::harness::holds_unless;
use evenkeel_archive::names::GapName;
use evenkeel_archive::{
    ArchiverError, RebuildLimit, RebuildRequest, Watermark, Watermarks, mutants, oldest_unresolved, plan,
};
use evenkeel_host::memory::StoreFaults;
use evenkeel_model::{PartitionId, Timestamp};
use evenkeel_partition::{Action, Change, Preparation, PrepareOutcome};
use evenkeel_wire::message::ArchiveUpTo;

fn reliable_world() -> World {
    let world = World::new(1);
    world.topic.store.set_faults(StoreFaults::default());
    world.write(11, "first");
    world.pass(5 * SECOND);
    world
}

fn world_with_watermarks() -> World {
    let world = reliable_world();
    (0..3).for_each(|core| world.core(core).archiver.start_watermarks(place(core)));
    world.pass(2 * EVERY);
    world
}

fn watermark(world: &World, id: PartitionId) -> Watermark {
    world.run(Watermarks::read(&world.topic.store, CLUSTER)).unwrap().unwrap().partitions[&id]
}

/// Prepares a put in a transaction that has the key as its number. Returns a time just after that.
fn prepare(world: &World, key: u8) -> Timestamp {
    let (keys, item) = ([key], item("prepared"));
    let change = Some(Change::Put(&item));
    let preparation = Preparation {
        transaction: key.into(),
        time: world.now(),
        is_alone: false,
        request: (key.into(), 0),
        has_first: false,
        call: None,
        actions: vec![Action { key: &keys, change, condition: None, return_old_on_failure: false }],
    };
    let prepared = world.run(world.owner(key).1.transactions().prepare(&preparation));
    assert!(matches!(prepared, Ok(PrepareOutcome::Ready(_))), "{prepared:?}");
    world.now()
}

#[test]
fn a_cut_waits_for_the_transactions_that_are_open_at_its_time() {
    for changes_leader in [false, true] {
        let mut world = reliable_world();
        let time = prepare(&world, 12);
        world.pass(SECOND);
        // Prepared after the restore point, so it may stay open.
        prepare(&world, 13);
        if changes_leader {
            world.crash(world.owner(12).0);
        }
        let (core, partition) = world.owner(12);
        let order = ArchiveUpTo { partition: ID, generation: GENERATION, time };
        let early = world.run(world.core(core).archiver.waiters.archive_up_to(&order));
        assert!(matches!(early, Err(ArchiverError::InProgress(_))), "{early:?}");
        world.run(partition.transactions().finish(12, true, time)).unwrap();
        world.archive_up_to(12, time);
        assert_eq!(world.rebuild(&wanted(&partition, RebuildLimit::Time(time))).unwrap().items, 2);
    }
}

#[test]
fn idle_partitions_advance_with_one_put_per_shard_and_interval() {
    let world = world_with_watermarks();
    world.split(20, [11, 12]);
    world.pass(60 * SECOND);
    let (calls, slot) = (world.topic.store.calls(), world.owner(11).1.applied());
    world.pass(8 * EVERY);
    let recently = world.now();
    world.pass(2 * EVERY);
    let shards = if world.owner(11).0 == world.owner(30).0 { 1 } else { 2 };
    let after = world.topic.store.calls();
    assert_eq!((after.puts - calls.puts, after.lists - calls.lists), (10 * shards, 0));
    let [left, right] = [11, 12].map(|id| watermark(&world, PartitionId(id)));
    assert!(left.time > recently && right.time > recently && left.time < world.now());
    assert_eq!(left.slot, slot, "nothing was written to the log");
}

#[test]
fn a_watermark_stays_before_an_open_transaction() {
    let world = world_with_watermarks();
    let prepared = prepare(&world, 12);
    let unresolved = || {
        world.pass(5 * EVERY);
        let plan =
            world.run(plan(&world.topic.store, &RebuildRequest::all(folder(ID), RebuildLimit::End))).unwrap();
        assert!(watermark(&world, ID).holds_for(&plan));
        world.run(oldest_unresolved(&world.topic.store, &plan, Timestamp(0))).unwrap()
    };
    assert_eq!(unresolved(), Some(Timestamp(watermark(&world, ID).time.0 + 1)));
    world.run(world.owner(12).1.transactions().finish(12, false, Timestamp(0))).unwrap();
    assert_eq!(unresolved(), None);
    assert!(watermark(&world, ID).time > prepared);
}

#[test]
fn watermarks_cover_all_earlier_writes_through_restarts_and_store_failures() {
    let mut world = world_with_watermarks();
    let mut writes = Vec::new();
    for key in 12..30 {
        world.fail_half();
        world.write(key, "next");
        let (core, partition) = world.owner(key);
        writes.push((world.now(), partition.applied()));
        if key % 4 == 0 {
            world.crash(core);
            world.start(core);
            world.core(core).archiver.start_watermarks(place(core));
        }
        world.pass(SECOND * u32::from(key % 3));
        world.topic.store.set_faults(StoreFaults::default());
        let Watermark { slot, time, .. } = watermark(&world, ID);
        assert!(writes.iter().all(|write| write.0 > time || write.1 <= slot), "{key}");
        world.rebuild(&RebuildRequest::all(folder(ID), RebuildLimit::Slot(slot))).unwrap();
    }
    let end = world.now();
    world.wait_for("that the watermark catches up", |world| watermark(world, ID).time > end);
}

#[test]
fn a_short_clock_jump_closes_no_future_time() {
    const HOUR_NS: i64 = 3_600_000_000_000;
    let world = world_with_watermarks();
    // Between them, the jumps cover every phase of the interval.
    for _ in 0..2 {
        world.pass(5 * EVERY);
        world.runtime.jump_wall(HOUR_NS);
        world.pass(EVERY * 3 / 4);
        world.runtime.jump_wall(-HOUR_NS);
        assert!(watermark(&world, ID).time < world.now());
    }
}

#[test]
fn the_reported_lag_grows_from_the_start_of_an_outage() {
    for is_idle in [false, true] {
        let world = world_with_watermarks();
        world.set_down();
        if !is_idle {
            world.write(11, "unsent");
        }
        let archiver = &world.core(world.owner(11).0).archiver;
        let lag_s = || (world.now().0 / 1_000_000 - archiver.state().sent_ms) / 1000;
        for outage_s in [10, 20, 30, 40] {
            world.pass(10 * SECOND);
            assert!(lag_s().abs_diff(outage_s) <= 2 * EVERY.as_secs(), "{} of {outage_s} s", lag_s());
        }
        world.topic.store.set_faults(StoreFaults::default());
        world.wait_for("that the lag is gone", |_| lag_s() == 0);
    }
}

#[test]
fn a_partition_in_the_future_gets_one_gap_from_its_last_watermark() {
    const HOUR_NS: i64 = 3_600_000_000_000;
    let mut world = world_with_watermarks();
    let closed = watermark(&world, ID).time;
    world.runtime.jump_wall(HOUR_NS);
    world.write(11, "early");
    world.runtime.jump_wall(-HOUR_NS);
    let jumped = world.now();
    world.pass(3 * EVERY);
    world.crash(world.owner(11).0);
    world.write(11, "later");
    world.pass(3 * EVERY);
    let gaps: Vec<GapName> =
        world.topic.store.names().iter().filter_map(|name| GapName::parse(name)).collect();
    let ([gap], future) = (&gaps[..], watermark(&world, ID)) else { panic!("{gaps:?}") };
    assert!((closed..jumped).contains(&gap.from) && gap.to > world.now(), "{gap:?}");
    assert!(future.is_future && future.clock > gap.to && future.settled < world.now(), "{future:?}");
}

#[test]
fn a_gap_starts_before_a_transaction_whose_outcome_it_has_lost() {
    holds_unless(&[mutants::GAP_IGNORES_PREPARED], |mutants| {
        let world = reliable_world();
        world.runtime.set_mutants(mutants);
        let prepared = prepare(&world, 12);
        world.pass(SECOND);
        world.write(11, "while it is open");
        world.pass(5 * EVERY);
        let kept = world.topic.store.names();
        world.run(world.owner(12).1.transactions().finish(12, true, prepared)).unwrap();
        let gap = || world.topic.store.names().iter().find_map(|name| GapName::parse(name));
        world.wait_for("that the loss is noticed", |world| {
            world.write(11, "a consistency point needs a write");
            for name in world.topic.store.names() {
                if name.starts_with(&folder(ID).logs()) && !kept.contains(&name) {
                    world.topic.store.lose(&name);
                }
            }
            gap().is_some()
        });
        gap().unwrap().from < prepared
    });
}
