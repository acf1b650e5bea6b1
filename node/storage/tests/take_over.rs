//! Replica takeover keeps data and log, but discards promises and pending entries.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{Ballot, Generation, Slot};
use evenkeel_storage::{Entry, PartitionError};
use std::time::Duration;

const FORMER: Ballot = Ballot { round: 9, replica: 1 };
const PRESENT: Ballot = Ballot { round: 2, replica: 2 };

fn accept(engine: &TestEngine, slot: u64, ballot: Ballot, image: &[u8]) {
    let entry = Entry { ballot, chosen: Slot(slot - 1), ..put(slot, &format!("k{slot}"), image) };
    drop(engine.append_next(P1, entry).unwrap());
}

/// A replica with four entries, three of them applied, and a promise.
fn left() -> (TestRuntime, MemoryDisk, TestEngine) {
    let (runtime, disk, engine) = empty_engine(config());
    runtime.block_on(&disk, engine.create_partition(P1, G1, b"former")).unwrap();
    for slot in 1..=4 {
        accept(&engine, slot, PRESENT, b"v");
    }
    drop(engine.promise(P1, FORMER).unwrap());
    engine.apply_to(P1, Slot(3));
    (runtime, disk, engine)
}

fn keys(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine) -> Vec<String> {
    let items = items(runtime, disk, engine, P1);
    items.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect()
}

#[test]
fn a_takeover_keeps_applied_entries_and_discards_promises() {
    let (runtime, disk, engine) = left();
    let other = engine.take_over(P1, Generation(2), b"present");
    assert!(matches!(other, Err(PartitionError::Unknown { .. })));
    let taken = engine.take_over(P1, G1, b"present").unwrap();
    runtime.block_on(&disk, taken).unwrap();
    assert_eq!((engine.end(P1), engine.statistics().pending_bytes), (engine.applied(P1), 0));
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((&found.meta[..], found.promised), (&b"present"[..], Ballot::default()));
    assert_eq!((found.applied.slot, found.last_slot), (Slot(3), Slot(3)));
    assert_eq!(keys(&runtime, &disk, &engine), ["k1", "k2", "k3"]);

    // The log continues, also after a checkpoint.
    accept(&engine, 4, PRESENT, b"other");
    engine.apply_to(P1, Slot(4));
    flush_and_commit(&runtime, &disk, &engine, P1, b"state");
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((&found.meta[..], found.promised), (&b"present"[..], PRESENT));
    assert_eq!(keys(&runtime, &disk, &engine), ["k1", "k2", "k3", "k4"]);
}

#[test]
fn a_flush_of_the_former_replica_does_not_resurrect_it() {
    let (runtime, disk, engine) = left();
    let flushing = engine.trees().checkpoint(P1, b"state");
    let taken = engine.take_over(P1, G1, b"present").unwrap();
    runtime.block_on(&disk, flushing).unwrap();
    runtime.block_on(&disk, taken).unwrap();
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((&found.meta[..], found.promised), (&b"present"[..], Ballot::default()));
    assert_eq!(found.last_slot, Slot(3));
    assert_eq!(keys(&runtime, &disk, &engine), ["k1", "k2", "k3"]);
}

#[test]
fn a_takeover_releases_the_log_retained_for_followers() {
    let (runtime, disk, engine) = left();
    engine.retain_after(P1, Some(Slot(0)));
    let taken = engine.take_over(P1, G1, b"present").unwrap();
    runtime.block_on(&disk, taken).unwrap();
    for slot in 4..=24 {
        accept(&engine, slot, PRESENT, &[7; 4096]);
        runtime.pass(&disk, Duration::from_millis(1));
    }
    engine.apply_to(P1, Slot(24));
    flush_and_commit(&runtime, &disk, &engine, P1, b"state");
    runtime.pass(&disk, Duration::from_millis(50));
    assert!(engine.statistics().segments_live < 3, "{:?}", engine.statistics());
}
