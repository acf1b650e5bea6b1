//! Restarts while the WAL is pinned: a run that gets no new segment resumes the last one.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    FileId, Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::Slot;
use evenkeel_storage::{Engine, EngineConfig, LogEnd, OpenError};
use std::time::Duration;

fn long_segments(count: u64) -> EngineConfig {
    let mut config = config();
    config.wal.segment_bytes = 1 << 20;
    config.wal.wal_bytes_max = count << 20;
    // Leaves space for a flush on a full disk.
    config.pages.step_bytes = 1 << 19;
    config
}

/// A disk whose WAL is pinned by P1.
fn pinned(config: EngineConfig) -> MemoryDisk {
    let (runtime, disk, engine) = started_with(config);
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    runtime.pass(&disk, Duration::from_millis(30));
    runtime.stop();
    disk.cut_power(|_, _, _| false)
}

#[test]
fn a_full_disk_survives_many_power_cuts_and_the_wal_is_recycled_afterwards() {
    for seed in 1..=4 {
        println!("seed={seed}");
        let mut disk = pinned(long_segments(16));
        let mut incarnation = 0;
        let mut acknowledged = Slot(0);
        let mut reported = Vec::new();
        for start in 0..24 {
            let runtime = TestRuntime::new(100 * seed + start);
            disk.set_full(true);
            let (engine, recovery) = open(&runtime, &disk, long_segments(16)).unwrap();
            assert!(
                recovery.incarnation > incarnation && engine.end(P1).slot >= acknowledged,
                "start {start}"
            );
            assert!(reported.iter().all(|&end| engine.has_reached(end)));
            assert!(!reported.iter().any(|&end| engine.has_reached(LogEnd { frame: end.frame + 5, ..end })));
            incarnation = recovery.incarnation;
            acknowledged = engine.end(P1).slot.next();
            let append = || engine.append_next(P1, put(engine.end(P1).slot.0 + 1, "k", &[1; 5000])).unwrap();
            runtime.block_on(&disk, append()).unwrap();
            if start == 20 {
                engine.apply_to(P1, acknowledged);
                runtime.block_on(&disk, engine.trees().checkpoint(P1, &[])).unwrap();
            }
            runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
            runtime.block_on(&disk, engine.scrubber().scrub_once(u64::MAX, |fault| panic!("{fault}")));
            runtime.pass(&disk, Duration::from_millis(30));
            assert!(start != 20 || engine.statistics().segments_live == 1);
            reported.extend(engine.log_end());
            disk.set_automatic(false);
            drop((append(), append()));
            runtime.run_ready();
            runtime.stop();
            disk = disk.cut_power(|_, _, _| !runtime.random().is_multiple_of(16));
        }
    }
}

#[test]
fn no_segment_is_resumed_while_the_disk_has_space() {
    let mut disk = pinned(long_segments(3));
    for start in 2..=8 {
        let runtime = TestRuntime::new(start);
        let (engine, _) = open(&runtime, &disk, long_segments(3)).unwrap();
        runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
        runtime.stop();
        disk = disk.cut_power(|_, _, _| false);
    }
    assert_eq!(disk.file_ids().into_iter().filter(|&file| file != FileId::Pages).count(), 8);
}

#[test]
fn a_salvaged_wal_restarts_on_a_full_disk() {
    let mut disk = pinned(long_segments(16));
    let mut incarnation = 0;
    disk.rot(FileId::Segment(0), 2000, 0);
    for slot in 1..10 {
        let runtime = TestRuntime::new(slot + 1);
        disk.set_full(true);
        assert!(matches!(open(&runtime, &disk, long_segments(16)), Err(OpenError::Corrupt { .. })));
        let salvage = Engine::salvage(disk.clone(), runtime.clone(), long_segments(16));
        let (engine, recovery) = runtime.block_on(&disk, salvage).unwrap();
        assert!(recovery.incarnation > incarnation);
        incarnation = recovery.incarnation;
        runtime.block_on(&disk, engine.append_next(P1, put(slot, "k", b"v")).unwrap()).unwrap();
        runtime.stop();
        disk = disk.cut_power(|_, _, _| false);
    }
}

#[test]
fn an_encrypted_wal_restarts_on_a_full_disk() {
    encrypted(a_full_disk_survives_many_power_cuts_and_the_wal_is_recycled_afterwards);
    encrypted(a_salvaged_wal_restarts_on_a_full_disk);
}
