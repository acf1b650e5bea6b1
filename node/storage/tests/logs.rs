//! Log replicas, and entries retained for other replicas.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{MemberKind, PartitionId, Slot, Timestamp};
use evenkeel_storage::{Counts, EngineConfig, Entry, Position, RecoveredPartition, limits::RESERVED_PART};
use std::{ops::RangeInclusive, time::Duration};

fn started(config: EngineConfig, kind: MemberKind) -> (TestRuntime, MemoryDisk, TestEngine) {
    let (runtime, disk, engine) = empty_engine(config);
    runtime.block_on(&disk, engine.create_partition_of(kind, P1, G1, b"meta")).unwrap();
    (runtime, disk, engine)
}

/// Appends an entry that carries the applied slot.
fn accept(engine: &TestEngine, slot: u64, bytes: usize) {
    let entry = put(slot, &format!("k{slot}"), &vec![7; bytes]);
    drop(engine.append_next(P1, Entry { chosen: engine.applied(P1).slot, ..entry }).unwrap());
}

fn flush_all(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine) {
    flush_and_commit(runtime, disk, engine, P1, b"state");
    runtime.pass(disk, Duration::from_millis(50));
}

fn slots(found: &RecoveredPartition) -> Vec<u64> {
    found.pending.iter().map(|(entry, _)| entry.slot.0).collect()
}

#[test]
fn entries_wait_until_they_are_applied_and_leave_no_content() {
    let (runtime, disk, engine) = started(config(), MemberKind::Log);
    for slot in 1..=5 {
        accept(&engine, slot, 100);
    }
    assert!(engine.statistics().memtable_bytes > 5 * 100, "they take memory");
    assert_eq!(
        engine.log_replica_bytes(P1).0,
        engine.statistics().memtable_bytes,
        "what small entries take is memory"
    );
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((found.applied.slot, slots(&found)), (Slot(0), vec![1, 2, 3, 4, 5]));

    engine.apply_to(P1, Slot(3));
    flush_all(&runtime, &disk, &engine);
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((found.applied.slot, found.begun.as_deref()), (Slot(3), Some(&b"state"[..])));
    assert_eq!(slots(&found), [4, 5]);

    engine.apply_to(P1, Slot(4));
    accept(&engine, 6, 100);
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!(slots(&found), [5, 6], "the last entry says what was let go");

    engine.apply_to(P1, Slot(6));
    flush_all(&runtime, &disk, &engine);
    let statistics = engine.statistics();
    assert_eq!((statistics.memtable_bytes, statistics.memtable_items, statistics.pending_bytes), (0, 0, 0));
    assert_eq!((engine.counts(P1), items(&runtime, &disk, &engine, P1)), (Counts::default(), Vec::new()));
}

#[test]
fn logs_that_begin_at_the_same_time_share_a_frame() {
    let (runtime, disk, engine) = started(config(), MemberKind::Log);
    let others: Vec<PartitionId> = (20..40).map(PartitionId).collect();
    for &id in &others {
        runtime.block_on(&disk, engine.create_partition_of(MemberKind::Log, id, G1, b"meta")).unwrap();
    }
    runtime.pass(&disk, Duration::from_millis(50));
    let before = engine.statistics().frames;
    let base = Position { slot: Slot(9), checksum: 99 };
    for &id in &others {
        drop(engine.begin(id, base, Timestamp(7), b"state").unwrap());
    }
    runtime.pass(&disk, Duration::from_millis(50));
    let frames = engine.statistics().frames - before;
    assert!(frames <= 3, "{frames} frames, with empty ones that cover others");

    // A checkpointed log replica restarts in a new frame and is still recovered.
    flush_all(&runtime, &disk, &engine);
    drop(engine.begin(P1, base, Timestamp(7), b"state").unwrap());
    runtime.block_on(&disk, engine.close()).unwrap();
    drop(engine);
    let (_, recovery) = open(&TestRuntime::new(2), &disk.cut_power(|_, _, _| false), config()).unwrap();
    assert_eq!(recovery.partitions.len(), 1 + others.len());
    for found in recovery.partitions {
        assert_eq!((found.applied, found.begun.as_deref()), (base, Some(&b"state"[..])), "{}", found.id);
    }
}

#[test]
fn the_wal_is_recycled_despite_pending_entries() {
    let mut config = config();
    config.wal.wal_bytes_max = 16 * config.wal.segment_bytes;
    let (runtime, disk, engine) = started(config.clone(), MemberKind::Log);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"busy")).unwrap();
    for slot in 1..=3 {
        accept(&engine, slot, 3000);
    }
    let end = engine.end(P1);
    for slot in 1..=200 {
        drop(engine.append_next(P2, put(slot, "filler", &[7; 4096])).unwrap());
        runtime.pass(&disk, Duration::from_millis(1));
        if slot % 5 == 0 {
            engine.apply_to(P2, Slot(slot));
            runtime.block_on(&disk, engine.trees().checkpoint(P2, b"")).unwrap();
            flush_all(&runtime, &disk, &engine);
        }
    }
    assert!(engine.statistics().segments_recycled > 16);
    let (.., engine, found) = restarted_with(&runtime, &disk, engine, config);
    assert_eq!((slots(&found), engine.end(P1)), (vec![1, 2, 3], end));
}

#[test]
fn a_log_needed_by_followers_is_retained_after_a_flush() {
    let (runtime, disk, engine) = started(config(), MemberKind::Storage);
    for slot in 1..=20 {
        accept(&engine, slot, 4096);
        runtime.pass(&disk, Duration::from_millis(1));
    }
    engine.apply_to(P1, Slot(20));
    engine.retain_after(P1, Some(Slot(5)));
    flush_all(&runtime, &disk, &engine);
    assert!(engine.statistics().segments_live > 3, "{:?}", engine.statistics());
    let read = runtime.block_on(&disk, engine.wal().read_back(P1, Slot(5), u64::MAX)).unwrap();
    assert_eq!(read.entries[0].0.slot, Slot(6));

    engine.retain_after(P1, None);
    flush_all(&runtime, &disk, &engine);
    assert!(engine.statistics().segments_live < 3, "{:?}", engine.statistics());
}

#[test]
fn a_log_needed_by_followers_is_released_once_flushes_are_due() {
    let mut config = config();
    config.wal.wal_bytes_max = 16 * config.wal.segment_bytes;
    let (runtime, disk, engine) = started(config, MemberKind::Storage);
    engine.retain_after(P1, Some(Slot(0)));
    let mut slot = 0;
    while engine.statistics().segments_live < 10 {
        slot += 1;
        accept(&engine, slot, 4096);
        runtime.pass(&disk, Duration::from_millis(1));
    }
    engine.apply_to(P1, Slot(slot));
    flush_all(&runtime, &disk, &engine);
    assert!(engine.statistics().segments_live < 3, "{:?}", engine.statistics());
}

#[test]
fn no_flush_is_due_for_memory_held_by_log_replicas() {
    let config = EngineConfig { memtable_bytes_max: 1 << 20, ..config() };
    let (runtime, disk, engine) = started(config, MemberKind::Log);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"busy")).unwrap();
    let mut slot = 0;
    while engine.statistics().memtable_bytes < 600 << 10 {
        slot += 1;
        accept(&engine, slot, 3800);
        runtime.pass(&disk, Duration::from_millis(1));
    }
    drop(engine.append_next(P2, put(1, "k", b"v")).unwrap());
    engine.apply_to(P2, Slot(1));
    assert!(!is_due(&engine), "a merge would free a few bytes, and be due again at once");
    for slot in 2..=60 {
        drop(engine.append_next(P2, put(slot, &format!("k{slot}"), &[7; 3800])).unwrap());
        runtime.pass(&disk, Duration::from_millis(1));
    }
    engine.apply_to(P2, Slot(60));
    assert!(is_due(&engine), "it has taken half of what is left");
}

#[test]
fn log_replicas_leave_wal_space_to_rewrite_their_entries() {
    let mut config = config();
    config.wal.wal_bytes_max = 16 * config.wal.segment_bytes;
    let (runtime, disk, engine) = started(config, MemberKind::Log);
    let alone = engine.log_replica_bytes(P1).1;
    for id in (10..16).map(PartitionId) {
        runtime.block_on(&disk, engine.create_partition_of(MemberKind::Log, id, G1, b"")).unwrap();
        for slot in 1..=6 {
            drop(engine.append_next(id, put(slot, "k", &[7; 3800])).unwrap());
            runtime.pass(&disk, Duration::from_millis(1));
        }
        assert!(engine.log_replica_bytes(id).0 < alone, "none of them holds too much");
    }
    assert!(engine.log_replica_bytes(P1).1 < alone / 2, "{:?} of {alone}", engine.log_replica_bytes(P1));
}

#[test]
fn small_log_replicas_accept_entries_when_memtables_are_full() {
    let config = EngineConfig { memtable_bytes_max: 256 << 10, ..config() };
    let (runtime, disk, engine) = started(config, MemberKind::Log);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"busy")).unwrap();
    let alone = engine.log_replica_bytes(P1).1;
    let mut slot = 0;
    while engine.statistics().memtable_bytes < 200 << 10 {
        slot += 1;
        drop(engine.append_next(P2, put(slot, &format!("k{slot}"), &[7; 3800])).unwrap());
        runtime.pass(&disk, Duration::from_millis(1));
    }
    let hold = |slots: RangeInclusive<u64>| {
        for slot in slots {
            accept(&engine, slot, 3800);
            runtime.pass(&disk, Duration::from_millis(1));
        }
        engine.log_replica_bytes(P1)
    };
    let (held, most) = hold(1..=5);
    assert!(most == alone && held > (256 << 10) / RESERVED_PART / 2, "more than a share: {held} of {most}");
    let (held, most) = hold(6..=20);
    assert!(held > 64 << 10 && most < alone / 4, "a quarter of the memory is enough: {held} of {most}");
}

#[test]
fn a_log_replica_accepts_admitted_entries_and_others_keep_their_share() {
    let config = EngineConfig { memtable_bytes_max: 64 << 10, ..config() };
    let (runtime, disk, engine) = started(config, MemberKind::Log);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"busy")).unwrap();
    for slot in 1..=30 {
        accept(&engine, slot, 3800);
        runtime.pass(&disk, Duration::from_millis(1));
    }
    let statistics = engine.statistics();
    assert!(statistics.memtable_bytes > statistics.memtable_bytes_max, "{statistics:?}");
    drop(engine.append_next(P2, put(1, "k", b"v")).unwrap());
    engine.apply_to(P2, Slot(1));
    assert!(is_due(&engine), "only a flush can free more space for it");
}
