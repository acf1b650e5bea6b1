//! Checkpoints: when they are due, what they release and what they retain.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{Ballot, Slot};
use evenkeel_storage::CheckpointError;
use std::{cell::Cell, rc::Rc, time::Duration};

#[test]
fn a_checkpoint_recycles_the_wal_and_is_recovered() {
    let (runtime, disk, engine) = started_with(config());
    let mut model = std::collections::BTreeMap::new();
    for slot in 1..=400u64 {
        let key = format!("k{:03}", slot * 7 % 150);
        let entry =
            if slot % 5 == 0 { delete(slot, &key) } else { put(slot, &key, &slot.to_le_bytes().repeat(100)) };
        if slot % 5 == 0 {
            model.remove(key.as_bytes());
        } else {
            model.insert(key.into_bytes(), slot.to_le_bytes().repeat(100));
        }
        runtime.block_on(&disk, engine.append_next(P1, entry).unwrap()).unwrap();
        engine.apply_to(P1, Slot(slot));
        if slot % 90 == 0 {
            flush_and_commit(&runtime, &disk, &engine, P1, format!("state {slot}").as_bytes());
        }
    }
    let model: Items = model.into_iter().collect();
    assert_eq!(items(&runtime, &disk, &engine, P1), model);
    runtime.pass(&disk, Duration::from_millis(20));
    assert!(engine.statistics().segments_live <= 7, "{}", engine.statistics().segments_live);
    let disk = disk.cut_power(|_, _, _| false);
    let runtime = TestRuntime::new(2);
    let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
    let found = &recovery.partitions[0];
    assert_eq!((found.last_slot, found.begun.as_deref()), (Slot(400), Some(&b"state 360"[..])));
    assert_eq!(found.applied.slot, Slot(360));
    engine.apply_to(P1, Slot(400));
    assert_eq!(items(&runtime, &disk, &engine, P1), model);
}

#[test]
fn promises_alone_trigger_flushes_before_the_wal_is_full() {
    let (runtime, disk, engine) = started_with(short_log());
    let owner = engine.clone();
    let is_reported = Rc::new(Cell::new(false));
    let reported = Rc::clone(&is_reported);
    runtime.spawn(async move {
        owner.schedule().checkpoints_due().await;
        reported.set(true);
    });
    for round in 1..=22 {
        assert!(round > 8 || !is_reported.get(), "the log is nearly empty");
        runtime.block_on(&disk, engine.promise(P1, Ballot { round, replica: 1 }).unwrap()).unwrap();
    }
    assert!(is_reported.get(), "{:?}", engine.statistics());
}

#[test]
fn no_checkpoint_is_due_if_it_would_release_nothing() {
    let mut config = config();
    config.wal.wal_bytes_max = 8 * config.wal.segment_bytes;
    let (runtime, disk, engine) = started_with(config);
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    let mut slot = 1;
    // With one more segment the WAL is nearly full, and they would be relocated.
    while engine.statistics().segments_live < 7 {
        runtime.block_on(&disk, engine.append_next(P1, put(slot, "k", &[1; 3000])).unwrap()).unwrap();
        slot += 1;
    }
    assert!(slot > 32, "the log is more than half full of {slot} entries");
    assert!(!is_due(&engine), "none of them is applied, and they are too many to be written once more");
    engine.apply_to(P1, Slot(slot - 1));
    assert!(is_due(&engine), "a tree can hold them");
}

/// A partition is dropped and created again in the same generation, as happens to a member that is swapped
/// out and in.
fn comes_back(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine) {
    runtime.block_on(disk, engine.drop_partition(P1, G1)).unwrap();
    runtime.block_on(disk, engine.create_partition(P1, G1, b"again")).unwrap();
}

#[test]
fn a_flush_is_discarded_if_its_partition_was_recreated() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.append_next(P1, put(1, "k", b"old")).unwrap()).unwrap();
    engine.apply_to(P1, Slot(1));
    let merge = engine.trees().checkpoint(P1, &[]);
    comes_back(&runtime, &disk, &engine);
    assert_eq!(runtime.block_on(&disk, merge), Err(CheckpointError::Gone { id: P1 }));
    assert!(items(&runtime, &disk, &engine, P1).is_empty());
}

#[test]
fn a_checkpoint_of_an_old_incarnation_releases_nothing_of_the_new_one() {
    let (runtime, disk, engine) = started_with(short_log());
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"other")).unwrap();
    runtime.block_on(&disk, engine.append_next(P1, put(1, "k", b"old")).unwrap()).unwrap();
    engine.apply_to(P1, Slot(1));
    runtime.block_on(&disk, engine.trees().checkpoint(P1, &[])).unwrap();
    // The flushed tree awaits the checkpoint commit, which comes later.
    comes_back(&runtime, &disk, &engine);
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    // The creation is only in the WAL, which pins that segment.
    for slot in 1..=60 {
        let Ok(durable) = engine.append_next(P2, put(slot, "k", &[2; 3000])) else { break };
        runtime.block_on(&disk, durable).unwrap();
        engine.apply_to(P2, Slot(slot));
        flush_and_commit(&runtime, &disk, &engine, P2, &[]);
    }
    runtime.stop();
    let disk = disk.cut_power(|_, _, _| false);
    let (_, recovery) = open(&TestRuntime::new(2), &disk, short_log()).unwrap();
    let found: Vec<_> = recovery.partitions.iter().map(|one| (one.id, &one.meta[..])).collect();
    assert_eq!(found, [(P1, &b"again"[..]), (P2, &b"other"[..])]);
}

/// The keys of a pinned state from `lower` on, through pages of a few hundred bytes.
fn pinned_keys(runtime: &TestRuntime, disk: &MemoryDisk, pinned: &TestPinned, lower: &[u8]) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let mut lower = lower.to_vec();
    loop {
        let page = runtime.block_on(disk, pinned.items_from(&lower, 300)).unwrap();
        keys.extend(page.items.iter().map(|(key, _)| key.to_vec()));
        if !page.more {
            return keys;
        }
        lower = keys.last().expect("more items follow some").clone();
        lower.push(0);
    }
}

#[test]
fn a_pinned_state_outlives_changes_checkpoints_and_its_partition() {
    let (runtime, disk, engine) = started_with(config());
    let append = |slot: u64| {
        let durable = engine.append_next(P1, put(slot, &format!("k{slot:02}"), &[1; 2000])).unwrap();
        runtime.block_on(&disk, durable).unwrap();
    };
    (1..=20).for_each(append);
    engine.apply_to(P1, Slot(20));
    let early = engine.reader().pin(P1).unwrap();
    runtime.block_on(&disk, engine.trees().checkpoint(P1, b"")).unwrap();
    (21..=30).for_each(append);
    engine.apply_to(P1, Slot(30));
    let late = engine.reader().pin(P1).unwrap();
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    flush_and_commit(&runtime, &disk, &engine, P1, b"");
    runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    runtime.pass(&disk, Duration::from_millis(20));
    assert_eq!(engine.statistics().segments_live, 1);
    assert_eq!((pinned_keys(&runtime, &disk, &early, b"").len(), early.slot()), (20, Slot(20)));
    assert_eq!((pinned_keys(&runtime, &disk, &late, b"k05").len(), late.slot()), (26, Slot(30)));
    let free = || engine.pages().used().free_blocks;
    let before = free();
    drop((early, late));
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    assert!(free() > before, "their pages are free");
}
