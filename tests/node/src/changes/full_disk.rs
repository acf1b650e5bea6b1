//! Deleting gets a table and its index out of a full disk, whichever of them fills first.

use crate::changes::world::*;
use crate::harness::holds_unless;
use evenkeel_changes::mutants::{DELETES_WAIT_BEHIND_PUTS, OBSOLETE_PUTS_SENT};
use evenkeel_host::memory::Random;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::{Expiry, GlobalIndex, IndexStatus};
use evenkeel_model::index::Projection;
use evenkeel_model::vector::{Distance, VectorIndex};
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use evenkeel_partition::WriteError;
use std::ops::Range;

const PAYLOAD_BYTES: u64 = 16_000;
/// More items than fit on the small disk.
const TOO_MANY: u64 = SMALL_DISK_BYTES / PAYLOAD_BYTES * 5 / 4;
/// The lag at which an index throttles its table, and a little more.
const LONG_SECONDS: u32 = 310;

/// An incompressible item that both kinds of index hold.
fn large_item(id: u64) -> Attributes {
    expiring_item(id, 0)
}

/// The same with a time in the attribute `until`.
fn expiring_item(id: u64, until: u64) -> Attributes {
    let mut random = Random(id + 1);
    let mut payload = Vec::with_capacity(PAYLOAD_BYTES as usize);
    for _ in 0..PAYLOAD_BYTES / 8 {
        payload.extend_from_slice(&random.bits().to_le_bytes());
    }
    let vector = AttributeValue::L(vec![number(1), number(id)]);
    let kept = AttributeValue::B(payload);
    attributes(
        id,
        &[
            ("group", text("a")),
            ("value", number(id)),
            ("kept", kept),
            ("v", vector),
            ("until", number(until)),
        ],
    )
}

/// Puts or deletes an item. Retries only while the node is busy.
fn try_write(world: &World, id: u64, item: Option<Attributes>) -> Result<(), WriteError> {
    let key = key_of(&attributes(id, &[]));
    let item = item.map(|item| encode_item(&item));
    for _ in 0..1000 {
        let partitions = world.partitions(TABLES);
        let owner = partitions.iter().find(|partition| partition.row().owns(&key)).unwrap();
        let written = match &item {
            Some(item) => world.run(owner.put(&key, item)),
            None => world.run(owner.delete(&key)),
        };
        match written {
            Err(error @ (WriteError::Refused(_) | WriteError::NotReady(_))) if !error.is_disk_full() => {
                world.pass(SECOND / 10);
            }
            written => return written,
        }
    }
    panic!("the node stays too busy to write item {id}");
}

/// Puts items until one is rejected. Returns their number and the rejection.
fn fill(world: &World, item: impl Fn(u64) -> Attributes) -> (u64, WriteError) {
    for id in 0..2 * TOO_MANY {
        if let Err(error) = try_write(world, id, Some(item(id))) {
            return (id, error);
        }
        world.pass(SECOND / 100);
    }
    panic!("no put is rejected; the index has {} rows", world.content(INDEXES).len());
}

#[track_caller]
fn delete(world: &World, ids: Range<u64>) {
    for id in ids {
        if let Err(error) = try_write(world, id, None) {
            panic!("the delete of item {id} is rejected: {error}");
        }
    }
}

#[track_caller]
fn check_rows(world: &World, count: u64) {
    let is_filled = world.until(60 * SECOND, World::is_filled).is_some();
    let counts = [TABLES, INDEXES].map(|core| world.content(core).len() as u64);
    let is_full = [TABLES, INDEXES].map(|core| world.shard(core).is_disk_full());
    assert_eq!((is_filled, counts), (true, [count; 2]), "the disks are full: {is_full:?}");
}

/// Checks that the index lacks rows, and that the table therefore rejects puts.
#[track_caller]
fn check_blocked(world: &World) {
    let rows = world.content(INDEXES).len();
    assert!(!world.is_filled(), "all {rows} rows fit");
    let result = try_write(world, TOO_MANY, Some(large_item(TOO_MANY)));
    let is_full = world.shard(INDEXES).is_disk_full();
    assert!(matches!(result, Err(WriteError::IndexFull(_))), "{result:?}; {rows} rows, full: {is_full}");
}

#[track_caller]
fn check_puts_resume(world: &World) {
    let put = || try_write(world, 0, Some(large_item(0)));
    assert!(world.until(60 * SECOND, |_| put().is_ok()).is_some(), "{:?}", put());
}

fn check_index_that_fills_first(index: GlobalIndex) {
    let mut world = World::with_small_disk(1, Some(INDEXES));
    let name = index.name.clone();
    world.renew(TABLES, TableFeatures { global: vec![index], ..TableFeatures::default() });
    let (count, error) = fill(&world, large_item);
    assert!(matches!(&error, WriteError::IndexFull(full) if *full == name), "after {count} items: {error}");
    // The rejected item is not written, and all accepted ones reach the index.
    check_rows(&world, count);
    try_write(&world, count, Some(attributes(count, &[]))).expect("an item without a row needs no space");
    world.pass(LONG_SECONDS * SECOND);
    delete(&world, 0..count + 1);
    check_rows(&world, 0);
    check_puts_resume(&world);
    check_rows(&world, 1);
}

#[test]
fn a_secondary_index_that_fills_first_stops_puts_and_gets_the_deletes() {
    check_index_that_fills_first(by_group(IndexStatus::Backfilling));
}

#[test]
fn a_vector_index_that_fills_first_stops_puts_and_gets_the_deletes() {
    let mut index = VectorIndex::new("near", "v", 2, Distance::Cosine);
    index.projection = Projection::All;
    check_index_that_fills_first(GlobalIndex {
        table: INDEX,
        status: IndexStatus::Backfilling,
        ..index.into()
    });
}

/// A table that accepted more items than its index can hold while that was down.
fn with_backlog(mutants: &'static [Mutant]) -> World {
    let mut world = World::with_small_disk(1, Some(INDEXES));
    world.runtime.set_mutants(mutants);
    world.renew(TABLES, with_index());
    world.wait_for("that the index is backfilled", World::is_filled);
    world.crash(INDEXES);
    (0..TOO_MANY).for_each(|id| world.write(id, Some(large_item(id))));
    world.start(INDEXES);
    world.pass(30 * SECOND);
    check_blocked(&world);
    world
}

fn converges(world: &World) -> bool {
    world.until(40 * SECOND, World::is_filled).is_some() && world.content(INDEXES) == world.expected()
}

#[test]
fn deletes_overtake_the_puts_that_an_index_has_no_space_for() {
    holds_unless(&[DELETES_WAIT_BEHIND_PUTS], |mutants| {
        let world = with_backlog(mutants);
        // Only rows that the index has are deleted, so the rejected puts stay valid.
        delete(&world, 0..world.content(INDEXES).len() as u64);
        converges(&world)
    });
}

#[test]
fn a_full_index_skips_the_puts_of_deleted_items() {
    holds_unless(&[OBSOLETE_PUTS_SENT], |mutants| {
        let world = with_backlog(mutants);
        // These deletes free no space in the index.
        delete(&world, world.content(INDEXES).len() as u64..TOO_MANY);
        converges(&world)
    });
}

#[test]
fn an_old_backlog_blocks_no_deletes_and_drains_across_splits_and_restarts() {
    let mut world = with_backlog(&[]);
    world.pass(LONG_SECONDS * SECOND);
    delete(&world, 0..10);
    world.split(TABLES);
    world.restart(TABLES);
    world.pass(5 * SECOND);
    world.network.faults.set(10);
    delete(&world, 10..TOO_MANY - 20);
    world.pass(10 * SECOND);
    world.heal();
    check_rows(&world, 20);
    // By now the last duplicate batch has arrived.
    world.pass(6 * SECOND);
    assert!(converges(&world));
    check_puts_resume(&world);
}

#[test]
fn a_backfill_onto_a_full_disk_waits_for_deletes() {
    let mut world = World::with_small_disk(1, Some(INDEXES));
    (0..TOO_MANY).for_each(|id| world.write(id, Some(large_item(id))));
    world.renew(TABLES, with_index());
    world.pass(2 * LONG_SECONDS * SECOND);
    check_blocked(&world);
    delete(&world, 20..TOO_MANY);
    world.wait_for("that the backfill ends", World::is_filled);
    check_rows(&world, 20);
    assert!(converges(&world));
    check_puts_resume(&world);
}

#[test]
fn items_expire_whichever_disk_is_full() {
    for core in [TABLES, INDEXES] {
        let mut world = World::with_small_disk(1, Some(core));
        let expiry = Some(Expiry { attribute: "until".to_owned() });
        world.renew(TABLES, TableFeatures { expiry, ..with_index() });
        let until = world.runtime.wall_ns() / 1_000_000_000 + 100;
        let (count, error) = fill(&world, |id| expiring_item(id, until));
        assert!(error.is_disk_full(), "core {core}, after {count} items: {error}");
        world.wait_for("that all items expire", |world| world.topic.counts.expired.get() == count);
        check_rows(&world, 0);
        check_puts_resume(&world);
    }
}
