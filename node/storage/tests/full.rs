//! Full memtables, WALs and disks: what is rejected, what is still admitted, and what frees space.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    FileId,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{Ballot, Generation, Slot};
use evenkeel_storage::limits::{MOVED_BYTES_MAX, PROPOSED_BYTES_MIN};
use evenkeel_storage::{EngineConfig, PartitionError, Refused};
use std::time::Duration;

#[test]
fn the_memtable_budget_counts_what_is_in_flight_and_admits_what_frees() {
    let disk = MemoryDisk::automatic();
    let runtime = TestRuntime::new(1);
    // Three items: 32 bytes for the key, 896 for the image and 76 of overhead.
    let max = 3 * 1004;
    let (engine, _) = open(&runtime, &disk, EngineConfig { memtable_bytes_max: max, ..config() }).unwrap();
    runtime.block_on(&disk, engine.create_partition(P1, G1, b"")).unwrap();
    let mut slot = 0;
    let mut append = |key: &str, image: Option<usize>| {
        let image = image.map(|bytes| vec![1; bytes]);
        let entry = match &image {
            Some(image) => put(slot + 1, key, image),
            None => delete(slot + 1, key),
        };
        let result = engine.append_next(P1, entry).map(drop);
        slot += u64::from(result.is_ok());
        result
    };
    let full = |used| Err(Refused::MemtableFull { used, max });
    for key in ["a", "b", "c"] {
        assert_eq!(append(key, Some(871)), Ok(()));
    }
    assert_eq!(append("d", Some(0)), full(max), "nothing is applied, all of it counts");
    assert_eq!(append("a", Some(880)), Ok(()), "a replacement that takes as much memory adds nothing");
    assert_eq!(append("a", Some(881)), full(max), "a larger one does");
    assert_eq!(append("a", Some(240)), Ok(()));
    assert_eq!(append("d", Some(496)), Ok(()));
    assert_eq!(append("a", Some(241)), full(max - 20));
    engine.apply_to(P1, Slot(5));
    assert_eq!(append("a", Some(241)), full(max - 20));
    assert_eq!(append("b", None), Ok(()), "deletes are always admitted");
    assert_eq!(append("nowhere", None), Ok(()));
    assert_eq!(append("a", Some(1008)), Ok(()));
    let left = max - 20 - 1004 - 256 + 1024;
    assert_eq!(append("b", Some(200)), full(left));
    engine.apply_to(P1, Slot(slot));
    assert_eq!(engine.statistics().memtable_bytes, left);
    assert_eq!(engine.statistics().pending_bytes, 0);
    assert_eq!(engine.statistics().refused_memtable_full, 5);
    runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
    assert_eq!(engine.statistics().memtable_bytes, 0);
    let statistics = {
        let disk = disk.cut_power(|_, _, _| false);
        let (engine, _) = open(&TestRuntime::new(2), &disk, config()).unwrap();
        engine.statistics()
    };
    assert_eq!((statistics.memtable_bytes, statistics.partitions), (0, 0));
}

#[test]
fn recovery_counts_table_bytes_as_they_were() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=50 {
        let key = format!("k{}", slot % 7);
        let entry = if slot % 5 == 0 { delete(slot, &key) } else { put(slot, &key, &vec![1; slot as usize]) };
        runtime.block_on(&disk, engine.append_next(P1, entry).unwrap()).unwrap();
    }
    let bytes = engine.statistics().memtable_bytes;
    engine.apply_to(P1, Slot(50));
    assert_eq!(engine.statistics().memtable_bytes, bytes);
    let disk = disk.cut_power(|_, _, _| false);
    let (engine, _) = open(&TestRuntime::new(2), &disk, config()).unwrap();
    assert_eq!(engine.statistics().memtable_bytes, bytes);
    engine.apply_to(P1, Slot(50));
    assert_eq!(engine.statistics().memtable_bytes, bytes);
}

#[test]
fn a_full_wal_rejects_appends_until_a_partition_is_dropped() {
    let (runtime, disk, engine) = empty_engine(short_log());
    for round in 1..=20u32 {
        runtime.block_on(&disk, engine.create_partition(P1, Generation(round), b"m")).unwrap();
        let mut slot = 0;
        let refused = loop {
            match engine.append_next(P1, put(slot + 1, "k", &[1; 3000])) {
                Ok(durable) => runtime.block_on(&disk, durable).unwrap(),
                Err(refused) => break refused,
            }
            slot += 1;
        };
        assert!(matches!(refused, Refused::LogFull { max: 131_072, .. }), "{refused:?}");
        assert!((16..40).contains(&slot), "{slot} entries in round {round}");
        assert!(engine.append_next(P1, put(slot + 1, "k", &[1; 3000])).is_err(), "still full");
        runtime.block_on(&disk, engine.drop_partition(P1, Generation(round))).unwrap();
        runtime.pass(&disk, Duration::from_millis(30));
    }
    let segments = disk.file_ids().into_iter().filter(|file| matches!(file, FileId::Segment(_)));
    assert_eq!(segments.count(), 4, "files are recycled, not added");
    assert_eq!(engine.statistics().refused_log_full, 40);
    runtime.stop();
    let disk = disk.cut_power(|_, _, _| false);
    let (_, recovery) = open(&TestRuntime::new(2), &disk, short_log()).unwrap();
    assert_eq!((recovery.partitions.len(), recovery.torn_tail), (0, None));
}

#[test]
fn a_completely_full_wal_is_recycled_after_a_checkpoint() {
    let (runtime, disk, engine) = started_with(short_log());
    let mut slot = 0;
    while let Ok(durable) = engine.append_next(P1, put(slot + 1, "k", &[1; 3000])) {
        runtime.block_on(&disk, durable).unwrap();
        slot += 1;
    }
    // Records that are not entries take the rest.
    let mut round = 1;
    while let Ok(durable) = engine.promise(P1, Ballot { round, replica: 1 }) {
        runtime.block_on(&disk, durable).unwrap();
        round += 1;
    }
    // The idle WAL covers its last frame.
    runtime.pass(&disk, Duration::from_millis(30));
    engine.apply_to(P1, Slot(slot));
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    runtime.pass(&disk, Duration::from_millis(30));
    runtime.block_on(&disk, engine.append_next(P1, put(slot + 1, "k", &[1; 3000])).unwrap()).unwrap();
}

/// Appends 3 KB puts until one is rejected; returns the last slot and the error.
fn fill(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine, mut slot: u64) -> (u64, Refused) {
    loop {
        match engine.append_next(P1, put(slot + 1, "k", &[1; 3000])) {
            Ok(durable) => runtime.block_on(disk, durable).unwrap(),
            Err(refused) => return (slot, refused),
        }
        slot += 1;
    }
}

#[test]
fn a_wal_full_of_pending_entries_makes_room_to_resolve_them() {
    let mut config = config();
    config.wal.wal_bytes_max = 8 * config.wal.segment_bytes;
    let (runtime, disk, engine) = started_with(config.clone());
    let (slot, refused) = fill(&runtime, &disk, &engine, 0);
    assert!(matches!(refused, Refused::LogFull { .. }), "{refused:?}");
    assert!(engine.statistics().pending_bytes > MOVED_BYTES_MAX);
    assert_eq!(runtime.block_on(&disk, engine.schedule().checkpoints_due()), Some(vec![P1]));
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    runtime.pass(&disk, Duration::from_millis(30));
    runtime.block_on(&disk, engine.append_next(P1, put(slot + 1, "k", &[1; 3000])).unwrap()).unwrap();
    runtime.stop();
    let (_, recovery) = open(&TestRuntime::new(2), &disk.cut_power(|_, _, _| false), config).unwrap();
    assert_eq!(recovery.partitions[0].last_slot, Slot(slot + 1));
}

#[test]
fn too_many_pending_entries_pause_only_busy_leaders() {
    let mut config = config();
    config.wal.wal_bytes_max = 4 * PROPOSED_BYTES_MIN;
    let (runtime, disk, engine) = started_with(config);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"")).unwrap();
    let entry = |slot| put(slot, "k", &[1; 3000]);
    let mut slot = 1;
    while engine.admits_new_write(P1).is_ok() {
        runtime.block_on(&disk, engine.append_next(P1, entry(slot)).unwrap()).unwrap();
        slot += 1;
    }
    assert!(engine.statistics().pending_bytes.abs_diff(PROPOSED_BYTES_MIN) < 4096);
    assert_eq!(engine.admits(P1, [&entry(slot)]), Ok(()), "a follower still accepts it");
    assert_eq!(engine.admits_new_write(P2), Ok(()));
    engine.apply_to(P1, Slot(1));
    assert_eq!(engine.admits_new_write(P1), Ok(()));
}

#[test]
fn the_partition_that_pins_a_full_wal_can_be_dropped() {
    let (runtime, disk, engine) = started_with(short_log());
    fill(&runtime, &disk, &engine, 0);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"m")).unwrap();
    let mut round = 1;
    while let Ok(durable) = engine.promise(P2, Ballot { round, replica: 1 }) {
        runtime.block_on(&disk, durable).unwrap();
        round += 1;
    }
    runtime.pass(&disk, Duration::from_millis(30));
    let refused = runtime.block_on(&disk, engine.drop_partition(P2, G1));
    assert!(
        matches!(refused, Err(PartitionError::Refused(Refused::LogFull { .. }))),
        "it gives nothing back"
    );
    runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
    runtime.pass(&disk, Duration::from_millis(30));
    runtime.block_on(&disk, engine.append_next(P2, put(1, "k", &[1; 3000])).unwrap()).unwrap();
}

#[test]
fn a_full_disk_allows_only_deletes_and_restarts_until_space_returns() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.append_next(P1, put(1, "a", b"1")).unwrap()).unwrap();
    runtime.pass(&disk, Duration::from_millis(1));
    assert!(!engine.is_disk_full());
    disk.set_full(true);
    let (mut slot, refused) = fill(&runtime, &disk, &engine, 1);
    assert_eq!(refused, Refused::DiskFull);
    assert!(engine.is_disk_full());
    slot += 1;
    runtime.block_on(&disk, engine.append_next(P1, delete(slot, "a")).unwrap()).unwrap();
    // In a table with a stream or a global index, a delete also writes a change.
    slot += 1;
    let mut entry = put(slot, "change", &evenkeel_model::item::system_row_image(&[1; 3000]));
    assert_eq!(engine.append_next(P1, entry.clone()).err(), Some(Refused::DiskFull));
    entry.operations.extend(delete(slot, "b").operations);
    runtime.block_on(&disk, engine.append_next(P1, entry).unwrap()).unwrap();
    runtime.stop();

    let disk = disk.cut_power(|_, _, _| false);
    disk.set_full(true);
    let runtime = TestRuntime::new(2);
    let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
    assert_eq!(recovery.partitions[0].last_slot, Slot(slot));
    engine.apply_to(P1, Slot(slot));
    assert_eq!(
        runtime.block_on(&disk, engine.reader().get(P1, b"k")).unwrap().as_deref(),
        Some(&[1; 3000][..])
    );
    runtime.pass(&disk, Duration::from_millis(1));
    slot += 1;
    runtime.block_on(&disk, engine.append_next(P1, delete(slot, "k")).unwrap()).unwrap();
    assert_eq!(engine.append_next(P1, put(slot + 1, "k", &[1; 3000])).err(), Some(Refused::DiskFull));

    disk.set_full(false);
    runtime.pass(&disk, Duration::from_millis(1100));
    runtime.block_on(&disk, engine.append_next(P1, put(slot + 1, "k", &[1; 3000])).unwrap()).unwrap();
    assert!(!engine.is_disk_full());
}

#[test]
fn a_segment_that_cannot_be_created_for_another_reason_is_no_full_disk() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.append_next(P1, put(1, "a", b"1")).unwrap()).unwrap();
    runtime.pass(&disk, Duration::from_millis(1));
    disk.set_lacks_descriptors(true);
    let (slot, refused) = fill(&runtime, &disk, &engine, 1);
    assert!(matches!(refused, Refused::LogFull { .. }), "{refused:?}");
    assert!(!engine.is_disk_full());
    assert_eq!(engine.wal_file_error().unwrap().operation, "create");

    disk.set_lacks_descriptors(false);
    runtime.pass(&disk, Duration::from_millis(1100));
    assert_eq!(engine.wal_file_error(), None);
    runtime.block_on(&disk, engine.append_next(P1, put(slot + 1, "k", &[1; 3000])).unwrap()).unwrap();
}

#[test]
fn on_a_full_disk_the_wal_recycles_existing_files() {
    let (runtime, disk, engine) = started_with(config());
    let mut slot = 0;
    let mut rounds = 0;
    while slot < 30 {
        slot += 1;
        runtime.block_on(&disk, engine.append_next(P1, put(slot, "k", &[1; 3000])).unwrap()).unwrap();
    }
    engine.apply_to(P1, Slot(slot));
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    runtime.pass(&disk, Duration::from_millis(1));
    disk.set_full(true);
    while rounds < 5 {
        let refused;
        (slot, refused) = fill(&runtime, &disk, &engine, slot);
        assert_eq!(refused, Refused::DiskFull);
        engine.apply_to(P1, Slot(slot));
        assert!(is_due(&engine), "a flush frees memory");
        flush_and_commit(&runtime, &disk, &engine, P1, &[]);
        runtime.pass(&disk, Duration::from_millis(30));
        rounds += 1;
    }
}
