//! Cores that keep an archive, in one process, with a store that fails half of the calls.

mod histories;
mod repair;
mod restore_points;
mod world;

use evenkeel_archive::limits::POLL_EVERY;
use evenkeel_archive::names::{Folder, GapName, gaps, parent_in};
use evenkeel_archive::{ArchiverError, RebuildLimit};
use evenkeel_host::memory::{StoreFaults, seeds};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::compact::Item;
use evenkeel_model::{Generation, MemberKind, PartitionId, ReplicaDescriptor, Source, TableId, encode_item};
use evenkeel_storage::{DataKey, DataKeys};
use evenkeel_wire::message::ArchiveUpTo;
use std::rc::Rc;
use world::*;

#[test]
fn the_archive_matches_replicas_that_are_compared_range_by_range_under_writes() {
    let mut world = World::new(1);
    world.topic.store.set_faults(StoreFaults::default());
    world.topic.is_blind = true;
    (0..3).for_each(|core| world.restart(core));
    let write = |number: u16, text: &str| {
        let key = [&[11][..], &number.to_be_bytes()].concat();
        world.run(world.owner(11).1.put(&key, &item(&text.repeat(3800)))).unwrap();
    };
    // Each item takes a leaf, and one range covers 256 leaves.
    (0..400).for_each(|number| write(number, "a"));
    world.until_archived();
    let (core, leader) = world.owner(11);
    let counts = world.core(core).archiver.counts();
    world.pass(10 * SECOND);
    let checked = counts.references.get();
    let mut passes = 0;
    for round in 0..150 {
        // Both ranges change between their consistency points.
        [round % 100, 399 - round % 100].into_iter().for_each(|number| write(number, "b"));
        world.pass(SECOND / 5);
        passes += u32::from(world.shard(core).comparison_age() > SECOND / 4);
    }
    assert!(passes > 0, "no pass has waited between its ranges");
    assert!(leader.serves());
    assert!(counts.references.get() >= checked + 2);
    assert_eq!((counts.differences.get(), world.gap_count()), (0, 0));
}

#[test]
fn a_key_rotation_does_not_wait_for_the_upload_interval() {
    let keys = DataKeys::new([DataKey::new(1, &[1; 32])]);
    let world = World::encrypted(1, keys.clone());
    world.topic.store.set_faults(StoreFaults::default());
    world.write_all("under the old key");
    keys.add(DataKey::new(2, &[2; 32]));
    world.wait_for("the old key is retired", |world| {
        (0..3).all(|core| world.engine(core).key_rotation().oldest_key_id() == Some(2))
    });
    keys.remove_below(2);
    world.until_archived();
    assert_eq!(world.gap_count(), 0);
}

#[test]
fn a_conversion_takes_one_snapshot_of_each_idle_partition() {
    for seed in seeds(3) {
        let world = World::without_checks(seed);
        world.write_all("plaintext");
        world.split(20, [11, 12]);
        world.until_archived();
        let snapshots = |world: &World| {
            let (names, folders) =
                (world.topic.store.names(), [11, 12].map(|id| folder(PartitionId(id)).bases()));
            folders.map(|folder| names.iter().filter(|name| name.starts_with(&folder)).count())
        };
        assert_eq!(snapshots(&world), [0, 0]);
        (0..3).for_each(|core| world.core(core).store_proxy.set_converting(true));
        world.wait_for("both children have a snapshot", |world| !snapshots(world).contains(&0));
        world.pass(5 * EVERY);
        world.until_archived();
        assert_eq!((snapshots(&world), world.gap_count()), ([1, 1], 0), "seed={seed}");
    }
}

#[test]
fn a_partition_split_before_any_upload_is_fully_archived() {
    for seed in seeds(6) {
        let world = World::new(seed);
        world.set_down();
        world.write_all("of the whole");
        world.split(20, [11, 12]);
        world.split(25, [13, 14]);
        world.write(30, "of the last half");
        world.pass(seed as u32 * SECOND);
        world.fail_half();
        world.until_archived();
        let parents: Vec<_> = world.topic.store.names().iter().filter_map(|name| parent_in(name)).collect();
        assert_eq!(parents, [ID, ID, PartitionId(12), PartitionId(12)]);
        assert_eq!(world.gap_count(), 0, "seed={seed}");
    }
}

#[test]
fn the_leader_uploads_a_split_parent_from_memory() {
    let world = World::encrypted(1, DataKeys::new([DataKey::new(1, &[1; 32])]));
    world.topic.store.set_faults(StoreFaults::default());
    world.write_all("buffered");
    world.pass(POLL_EVERY + SECOND);
    let (leader, _) = world.owner(11);
    world.split(20, [11, 12]);
    // The archivers read the split entry after the parent has gone.
    world.pass(POLL_EVERY + SECOND);
    let uploads = || [0, 1, 2].map(|core| world.core(core).archiver.counts().objects.get());
    let expected = [0, 1, 2].map(|core| u64::from(core == leader));
    assert_eq!(uploads(), expected, "{:?}", world.topic.store.names());
    world.pass(60 * SECOND);
    assert_eq!(uploads(), expected, "the followers find it archived: {:?}", world.topic.store.names());
}

#[test]
fn slow_uploads_leave_no_gap_after_a_split() {
    for latency_s in [2, 5, 10] {
        let world = World::without_checks(latency_s);
        world.write_all("archived");
        world.until_archived();
        world
            .topic
            .store
            .set_faults(StoreFaults { latency_ns: latency_s * 1_000_000_000, ..StoreFaults::default() });
        world.write_all("of the parent");
        world.split(20, [11, 12]);
        world.split(25, [13, 14]);
        world.write_all("of the children");
        world.pass(30 * latency_s as u32 * SECOND);
        world.topic.store.set_faults(StoreFaults::default());
        world.until_archived();
        assert_eq!(world.gap_count(), 0, "latency={latency_s}");
    }
}

#[test]
fn pending_entries_are_uploaded_after_all_cores_restart() {
    for seed in seeds(6) {
        let mut world = World::new(seed);
        world.set_down();
        world.write_all("before");
        if seed % 2 == 0 {
            world.split(20, [11, 12]);
        }
        world.pass(SECOND);
        (0..3).for_each(|core| world.crash(core));
        world.fail_half();
        (0..3).for_each(|core| world.start(core));
        world.until_archived();
        assert_eq!(world.gap_count(), 0, "seed={seed}");
    }
}

#[test]
fn a_new_leader_resumes_the_upload() {
    for seed in seeds(12) {
        let mut world = World::new(seed);
        for round in 0..4 {
            world.write_all(&format!("round {round}"));
            // Before an object is stored, while that is being done, or after it.
            world.pass(SECOND * (seed as u32 % 6));
            let (leader, _) = world.owner(11);
            world.crash(leader);
            world.write(11, "without it");
            world.start(leader);
        }
        world.until_archived();
        assert_eq!(world.gap_count(), 0, "seed={seed}");
    }
}

#[test]
fn a_member_resumes_archiving_after_its_installed_snapshot() {
    let mut world = World::new(1);
    let (leader, _) = world.owner(11);
    let (behind, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.write_all("early");
    world.crash(behind);
    (0..5).for_each(|round| world.write_all(&format!("round {round}")));
    world.start(behind);
    let applied = |world: &World, core: usize| world.engine(core).applied(ID);
    world.wait_for("that it catches up", |world| applied(world, behind) == applied(world, leader));
    // Its own log has a gap, and it has to lead.
    world.crash(leader);
    world.write(11, "late");
    world.crash(other);
    world.start(leader);
    world.write_all("later");
    world.start(other);
    world.until_archived();
}

#[test]
fn a_log_replica_uploads_nothing() {
    let mut world = World::new(1);
    world.write_all("early");
    let (leader, partition) = world.owner(11);
    let gone = (leader + 1) % 3;
    world.crash(gone);
    world.start(3);
    let member = world.run(partition.membership().reserve_number()).unwrap();
    let add = ReplicaDescriptor { member, kind: MemberKind::Log, place: place(3) };
    world.create(3, add);
    partition.membership().swap(descriptor(gone).member, add).unwrap();
    world.wait_for("that it comes in", |_| {
        partition.redirect().members.descriptors().any(|descriptor| descriptor == add)
    });
    world.write_all("late");
    world.until_archived();
    assert_eq!((world.core(3).archiver.counts().objects.get(), world.gap_count()), (0, 0));
}

#[test]
fn replacing_a_member_loses_no_archive_data() {
    let mut world = World::new(3);
    world.set_down();
    world.write_all("early");
    world.start(3);
    let (leader, partition) = world.owner(11);
    let gone = (leader + 1) % 3;
    let member = world.run(partition.membership().reserve_number()).unwrap();
    let add = ReplicaDescriptor { member, kind: MemberKind::Storage, place: place(3) };
    world.create(3, add);
    partition.membership().swap(descriptor(gone).member, add).unwrap();
    world.wait_for("that it comes in", |_| {
        partition.redirect().members.descriptors().any(|descriptor| descriptor == add)
    });
    world.run(world.shard(gone).drop_partition(ID, GENERATION, Some(descriptor(gone).member))).unwrap();
    drop(partition);
    // Only the dropped replica and the new one are up when the store returns.
    world.crash(leader);
    world.fail_half();
    world.write_all("late");
    world.start(leader);
    world.until_archived();
}

#[test]
fn every_partition_is_restorable_to_a_given_second_even_if_idle() {
    let world = World::new(2);
    world.write(11, "left");
    world.split(20, [11, 12]);
    world.pass(5 * SECOND);
    let now = world.now();
    for key in [11, 30] {
        world.archive_up_to(key, now);
        let rebuilt = world.rebuild(&wanted(&world.owner(key).1, RebuildLimit::Time(now))).unwrap();
        assert_eq!((rebuilt.items, rebuilt.time <= now), (u64::from(key == 11), true));
    }
    let (core, partition) = world.owner(11);
    let follower = world.core((core + 1) % 3);
    let row = partition.row();
    let order = ArchiveUpTo { partition: row.id, generation: row.generation, time: world.now() };
    let refused = world.run(follower.archiver.waiters.archive_up_to(&order));
    assert!(matches!(refused, Err(ArchiverError::NotLeader(_))), "{refused:?}");
}

/// A partition restored on the second core.
const NEW: PartitionId = PartitionId(50);

/// Its row. It has the keys from 25 on.
fn new_row() -> Vec<u8> {
    let row = PartitionRow {
        table: TableId(9),
        id: NEW,
        generation: Generation::WITH_CONTENT,
        lower: vec![25],
        founders: vec![ReplicaDescriptor { member: descriptor(0).member, ..descriptor(1) }],
        ..row()
    };
    encode_item(&row.to_attributes())
}

#[test]
fn a_partition_is_restored_from_others_at_a_given_time() {
    let world = World::new(4);
    world.write_all("wanted");
    world.split(20, [11, 12]);
    let time = world.now();
    world.pass(SECOND);
    world.write_all("too late");
    let partition = world.archive_up_to(30, time);
    let source = Source { cluster: CLUSTER, table: TABLE, partition, time };
    let (stored, archiver) = (new_row(), world.core(1).archiver.clone());
    world.wait_for("that it is there", |_| match archiver.loads.begin_with_content(&stored, &source) {
        Ok(()) => true,
        Err(ArchiverError::InProgress(_) | ArchiverError::Loading(_)) => false,
        Err(error) => panic!("{error}"),
    });
    let (shard, item) = (world.shard(1), item("wanted"));
    let attributes = |image: &[u8]| Item::check(image).unwrap().to_attributes();
    let begun = shard.serving(NEW, Generation::WITH_CONTENT).unwrap();
    for key in 11..=30 {
        let found = world.run(begun.get(&[key]));
        if key >= 25 {
            let found = found.unwrap().expect("it was written in time");
            assert_eq!(attributes(&found), attributes(&item), "{key}");
        } else {
            assert!(found.is_err(), "{key} is not its own");
        }
    }
    // It has an archive of its own from now on.
    world.run(begun.put(&[26], &item)).unwrap();
    let mine = Folder { cluster: CLUSTER, table: TableId(9), partition: NEW };
    world.wait_for("that its archive begins", |world| {
        world.topic.store.names().iter().any(|name| name.starts_with(&mine.bases()))
    });
}

#[test]
fn an_archive_with_a_lost_object_restarts_and_reports_the_gap() {
    let world = World::new(5);
    world.write_all("early");
    world.until_archived();
    let early = world.now();
    let logs: Vec<_> =
        world.topic.store.names().into_iter().filter(|name| name.starts_with(&folder(ID).logs())).collect();
    assert!(logs.iter().all(|name| world.topic.store.lose(name)) && !logs.is_empty());
    // Verifying the replicas against the archive detects it.
    world.write_all("late");
    world.wait_for("that it is noticed", |world| {
        world.write(11, "a consistency point needs a write");
        let named =
            world.topic.store.names().into_iter().filter(|name| name.starts_with(&gaps(CLUSTER, TABLE)));
        named.filter_map(|name| GapName::parse(&name)).any(|gap| gap.partition == ID)
    });
    world.until_archived();
    world.pass(SECOND);
    let archiver = &world.core(1).archiver;
    let cut = |time, is_now| world.run(archiver.reject_gap(TABLE, time, is_now));
    assert!(matches!(cut(early, false), Err(ArchiverError::Failed(_))));
    assert!(matches!(cut(early, true), Err(ArchiverError::InProgress(_))), "the next attempt will do");
    assert!(cut(world.now(), true).is_ok());
    // A restore to that time fails without waiting for data that will never arrive.
    let source = Source { cluster: CLUSTER, table: TABLE, partition: ID, time: early };
    let begin = || archiver.loads.begin_with_content(&new_row(), &source);
    world.wait_for("that it is given up", |_| matches!(begin(), Err(ArchiverError::Failed(_))));
}

#[test]
fn a_restore_from_lost_or_corrupt_objects_fails_within_seconds() {
    for (is_lost, reason) in [(true, "the archive of partition 7"), (false, "is corrupt")] {
        let world = World::new(8);
        world.topic.store.set_faults(StoreFaults::default());
        world.write_all("wanted");
        let time = world.now();
        let source =
            Source { cluster: CLUSTER, table: TABLE, partition: world.archive_up_to(11, time), time };
        // Otherwise followers would upload the log again.
        world.pass(60 * SECOND);
        for name in world.topic.store.names().iter().filter(|name| name.starts_with(&folder(ID).logs())) {
            assert!(if is_lost { world.topic.store.lose(name) } else { world.topic.store.damage(name, 900) });
        }
        let begin = || world.core(1).archiver.loads.begin_with_content(&new_row(), &source);
        assert!(matches!(begin(), Err(ArchiverError::InProgress(_) | ArchiverError::Loading(_))));
        world.pass(15 * SECOND);
        let ended = begin();
        assert!(matches!(&ended, Err(ArchiverError::Failed(text)) if text.contains(reason)), "{ended:?}");
    }
}

/// The manual states these numbers.
#[test]
fn a_written_partition_costs_at_most_one_put_per_interval_and_twice_as_many_lists() {
    const INTERVALS: u64 = 50;
    let world = World::without_checks(9);
    world.topic.store.set_faults(StoreFaults::default());
    let write = |intervals: u64| {
        for _ in 0..4 * intervals {
            world.write(11, "steady");
            world.pass(EVERY / 4);
        }
        (world.topic.store.calls(), world.topic.store.names().len())
    };
    let ((before, sent_before), (after, sent)) = (write(10), write(INTERVALS));
    let (puts, lists) = ((sent - sent_before) as u64, after.lists - before.lists);
    println!("{puts} PUTs, {lists} LISTs");
    assert!((1..=INTERVALS + 1).contains(&puts) && lists.abs_diff(2 * puts) <= 2);
    assert!(after.puts - before.puts <= puts + 3 * (INTERVALS + 1), "and one watermark per shard");
    assert_eq!(after.gets, before.gets);
}

#[test]
fn an_idle_core_calls_the_store_for_nothing_but_watermarks() {
    let world = World::new(6);
    world.write_all("early");
    world.until_archived();
    world.pass(60 * SECOND);
    let before = world.topic.store.calls();
    world.pass(600 * SECOND);
    assert_eq!(world.topic.store.calls(), before);
}

#[test]
fn closing_while_the_store_hangs_takes_less_than_a_second() {
    let world = World::new(7);
    let hour_ns = 3600 * SECOND.as_nanos() as u64;
    world.topic.store.set_faults(StoreFaults { latency_ns: hour_ns, ..StoreFaults::default() });
    world.write_all("unsent");
    world.pass(20 * SECOND);
    let calls = world.topic.store.calls();
    assert!(calls.lists + calls.puts > 0, "nothing waits for the store");
    (0..3).for_each(|core| world.core(core).archiver.close());
    world.pass(SECOND);
    let archivers = (0..3).map(|core| &world.core(core).archiver);
    assert_eq!(archivers.map(Rc::strong_count).collect::<Vec<_>>(), [1; 3], "only this test holds them");
}
