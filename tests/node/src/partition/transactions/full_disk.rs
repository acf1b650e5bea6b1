//! Transactions, their ledger, and changes of features and members on disks that fill up together.

use super::*;
use evenkeel_model::catalogue::features::{Role, Stream};
use evenkeel_model::key::encode_key;
use evenkeel_model::{KeyValue, MemberKind, ReplicaDescriptor};
use evenkeel_storage::Limits;

const DISK_BYTES: u64 = 12 << 20;
const ITEM_BYTES: usize = 64 << 10;
/// The core of a node that can be added, with a larger disk.
const SPARE: usize = 3;
const LEDGER: PartitionId = PartitionId(8);

fn small_disks() -> World {
    let mut world = World::tuned(1, 1 << 20, None, |engine, core| {
        engine.pages.bytes_max = if core.place == place(SPARE) { 4 * DISK_BYTES } else { DISK_BYTES };
        engine.pages.limits = Limits::default();
        engine.memtable_bytes_max = 2 << 20;
    });
    world.schedule.instant_disks = true;
    world
}

fn incompressible(world: &World, bytes: usize) -> String {
    (0..bytes).map(|_| char::from(b' ' + (world.runtime.random() % 95) as u8)).collect()
}

fn numbered_key(number: u64) -> Vec<u8> {
    encode_key(&partition_key("filler"), Some(&KeyValue::N(number.into())))
}

fn leader_of(world: &mut World, id: PartitionId) -> Rc<TestPartition> {
    let find = |world: &World| {
        (0..3).filter_map(|core| world.shard(core).serving(id, GENERATION)).find(|member| member.serves())
    };
    assert!(world.until(20 * SECOND, |world| find(world).is_some()), "partition {id} has no leader");
    find(world).unwrap()
}

fn put_numbered(world: &mut World, id: PartitionId, number: u64, text: &str) -> Result<(), WriteError> {
    let partition = leader_of(world, id);
    let item = item(text);
    let put = async move { partition.put(&numbered_key(number), &item).await };
    world.run(5 * SECOND, put).unwrap_or_else(|| panic!("put {number} in partition {id} gets no response"))
}

/// Puts items of this size until retries do not help. Returns how many were accepted.
fn fill(world: &mut World, id: PartitionId, item_bytes: usize) -> u64 {
    let mut count = 0;
    let mut failures = 0;
    loop {
        let text = incompressible(world, item_bytes);
        match put_numbered(world, id, count, &text) {
            Ok(()) => {
                count += 1;
                failures = 0;
            }
            // A flush may still free some space.
            Err(_) if failures < 8 => {
                failures += 1;
                world.pass(SECOND / 2);
            }
            Err(error) => {
                assert!(error.is_disk_full(), "after {count} items: {error:?}");
                return count;
            }
        }
        assert!(count * (item_bytes as u64) < 2 * DISK_BYTES, "partition {id} has no limit");
    }
}

/// Sends a transaction's only message for this partition to its leader.
fn submit(
    world: &mut World,
    number: u128,
    is_alone: bool,
    intents: impl Into<Vec<Intent>>,
) -> Result<PrepareOutcome, WriteError> {
    let leader = world.leader();
    // A prepare must be later than the last entry of the previous tenure.
    world.pass(SECOND / 10);
    let message = Message::new(world, number, is_alone, intents);
    prepare(world, leader, &message)
}

#[track_caller]
fn assert_prepared(world: &mut World, number: u128, intents: impl Into<Vec<Intent>>) {
    let outcome = submit(world, number, false, intents);
    assert!(matches!(outcome, Ok(PrepareOutcome::Ready(_))), "transaction {number}: {outcome:?}");
}

fn decide(world: &mut World, number: u128, commits: bool) {
    let leader = world.leader();
    finish(world, leader, number, commits);
}

fn read(world: &mut World, key: u8) -> Option<String> {
    let leader = world.leader();
    found(world, leader, key)
}

fn set_features(world: &mut World, version: u64, features: TableFeatures) {
    let leader = world.leader();
    renew(world, leader, version, features).unwrap();
}

fn put_large(world: &mut World, keys: std::ops::Range<u8>) {
    let leader = world.leader();
    for key in keys {
        let text = incompressible(world, ITEM_BYTES);
        put(world, leader, key, &text).unwrap().unwrap();
    }
}

/// Each core's available bytes, once all have applied the same entries.
fn available(world: &mut World) -> [u64; 3] {
    world.leader();
    world.pass(SECOND);
    world.settle(&[0, 1, 2]);
    [0, 1, 2].map(|core| world.shard(core).available_bytes(1 << 40))
}

#[test]
fn every_replica_reserves_the_stream_records_of_a_prepared_delete_until_it_ends() {
    let mut world = small_disks();
    put_large(&mut world, 11..19);
    set_features(&mut world, 2, stream(2));
    let record_bytes = 8 * ITEM_BYTES as u64;
    let before = available(&mut world);
    assert_prepared(&mut world, 1, (11..19).map(Delete).collect::<Vec<_>>());
    let prepared = available(&mut world);
    assert!((0..3).all(|core| prepared[core] + record_bytes <= before[core]), "{before:?} {prepared:?}");

    (0..3).for_each(|core| world.restart(core));
    let restarted = available(&mut world);
    decide(&mut world, 1, false);
    let aborted = available(&mut world);
    assert!((0..3).all(|core| restarted[core] + record_bytes <= aborted[core]), "{restarted:?} {aborted:?}");
}

#[test]
fn a_prepared_transaction_commits_on_a_full_disk_under_another_leader() {
    let mut world = small_disks();
    let text = incompressible(&world, 2 * ITEM_BYTES);
    assert_prepared(&mut world, 1, put_all(11..17, &text));
    assert_prepared(&mut world, 2, put_all(17..19, &text));
    fill(&mut world, ID, ITEM_BYTES);
    let old = world.leader();
    world.crash(old);
    decide(&mut world, 1, true);
    decide(&mut world, 2, false);
    assert!((11..17).all(|key| read(&mut world, key).as_ref() == Some(&text)));
    assert_eq!(read(&mut world, 17), None);
}

#[test]
fn a_full_disk_accepts_only_transactions_that_delete() {
    let mut world = small_disks();
    put_large(&mut world, 11..15);
    fill(&mut world, ID, ITEM_BYTES);
    let text = incompressible(&world, ITEM_BYTES);
    for (number, is_alone) in [(1, false), (2, true)] {
        let refused = submit(&mut world, number, is_alone, [Delete(11), Put(15, text.clone())]);
        assert!(refused.as_ref().is_err_and(WriteError::is_disk_full), "{is_alone}: {refused:?}");
    }
    // As for a single write, the condition comes first.
    let unmet = submit(&mut world, 3, false, [Check(16, "none"), Put(15, text)]);
    assert_eq!(faults(unmet)[0].0, FaultKind::ConditionFailed);

    assert_prepared(&mut world, 4, [Delete(11), Delete(12)]);
    assert_prepared(&mut world, 5, [Delete(13)]);
    decide(&mut world, 4, true);
    decide(&mut world, 5, false);
    let done = submit(&mut world, 6, true, [Delete(14)]);
    assert!(matches!(done, Ok(PrepareOutcome::Done(_))), "{done:?}");
    let exists = [11, 12, 13, 14, 15].map(|key| read(&mut world, key).is_some());
    assert_eq!(exists, [false, false, true, false, false]);
}

#[test]
fn a_stream_blocks_deleting_transactions_on_a_full_disk_until_it_is_disabled() {
    let mut world = small_disks();
    put_large(&mut world, 11..13);
    let indexed = TableFeatures { global: by_group(9).global, ..stream(2) };
    set_features(&mut world, 2, indexed);
    fill(&mut world, ID, ITEM_BYTES / 2);
    let refused = submit(&mut world, 1, false, [Delete(11), Delete(12)]);
    assert!(matches!(refused, Err(WriteError::StreamFull { is_global: false, .. })), "{refused:?}");

    // The index is deleted, and then the stream is disabled.
    set_features(&mut world, 3, stream(2));
    let disabled = stream(2).stream.map(|stream| Stream { is_on: false, ..stream });
    set_features(&mut world, 4, TableFeatures { stream: disabled, ..TableFeatures::default() });
    assert_prepared(&mut world, 2, [Delete(11), Delete(12)]);
    decide(&mut world, 2, true);
    assert_eq!(read(&mut world, 11), None);
}

#[test]
fn the_ledger_is_created_on_a_full_disk_and_takes_a_bounded_part_of_the_reserve() {
    let mut world = small_disks();
    put_large(&mut world, 11..12);
    fill(&mut world, ID, ITEM_BYTES);
    (0..3).for_each(|core| world.create_of(LEDGER, core, descriptor(core).into()));
    let ledger = leader_of(&mut world, LEDGER);
    let row = table(1, TableFeatures { role: Role::Ledger, ..expiry() });
    let created = world.run(5 * SECOND, async move { ledger.changelog().update_features(&row).await });
    assert!(matches!(created, Some(Ok(()))), "{created:?}");

    let row_bytes = 8 << 10;
    let rows = fill(&mut world, LEDGER, row_bytes);
    let reserve_bytes = DISK_BYTES / 8;
    assert!(rows >= 8 && rows * (row_bytes as u64) < reserve_bytes, "{rows} rows in {reserve_bytes} bytes");
    // An open transaction can still be decided, and deletes still have space.
    let decision = incompressible(&world, row_bytes);
    put_numbered(&mut world, LEDGER, 0, &decision).unwrap();
    assert_prepared(&mut world, 1, [Delete(11)]);
    decide(&mut world, 1, true);
    assert_eq!(read(&mut world, 11), None);
}

#[test]
fn a_replica_moves_off_a_full_disk_with_its_prepared_transaction() {
    let mut world = small_disks();
    assert_prepared(&mut world, 1, put_all(11..12, "new"));
    fill(&mut world, ID, ITEM_BYTES);
    let leader = world.leader();
    world.start(SPARE);
    let member = world.reserve_number(leader);
    let add = ReplicaDescriptor { member, kind: MemberKind::Storage, place: place(SPARE) };
    world.create(SPARE, add.into());
    world.swap(leader, descriptor((leader + 1) % 3).member, add, 30 * SECOND);
    decide(&mut world, 1, true);
    world.settle(&[leader, (leader + 2) % 3, SPARE]);
    assert_eq!(read(&mut world, 11).as_deref(), Some("new"));
}
