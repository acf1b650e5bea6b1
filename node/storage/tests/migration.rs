//! A WAL that is too old to be written adopts the latest formats when it is opened.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use crate::crash::{Files, disk_of, files, frames, with_headers};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::Slot;
use evenkeel_storage::space::{Manifest, Pages, PagesConfig};
use evenkeel_storage::wal::frame::{FRAME_VERSION_FIRST, FrameHeader};
use evenkeel_storage::{Engine, EngineConfig, Entry, LOG_VERSION, LOG_VERSION_MIN, OpenError, Refused};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The space that the old release has left.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Space {
    Plenty,
    /// The disk is full, and one segment file is unused.
    SpareFile,
    /// The old release has restarted on the full disk and filled that file too, up to its reserve.
    Reserve,
}

struct OldShard {
    files: Files,
    items: Items,
    space: Space,
}

fn shard_config() -> EngineConfig {
    let mut config = config();
    config.wal.segment_bytes = 128 * 1024;
    config.wal.retains = true;
    config
}

/// Puts up to `count` new items. Returns whether the disk is full.
fn write(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine, count: usize) -> bool {
    for _ in 0..count {
        let slot = engine.end(P1).slot.next();
        let entry = put(slot.0, &format!("{:04}", slot.0), &[slot.0 as u8; 3000]);
        match engine.append_next(P1, Entry { chosen: Slot(slot.0 - 1), ..entry }) {
            Err(Refused::DiskFull) => return true,
            durable => runtime.block_on(disk, durable.unwrap()).unwrap(),
        }
        engine.apply_to(P1, slot);
    }
    false
}

/// The page file and its manifest.
fn open_pages(runtime: &TestRuntime, disk: &MemoryDisk) -> (Pages<MemoryDisk, TestRuntime>, Manifest) {
    let EngineConfig { cluster, node, shard, pages, .. } = shard_config();
    let config = PagesConfig {
        cluster,
        node,
        shard,
        first_bytes: pages.step_bytes,
        step_bytes: pages.step_bytes,
        bytes_max: pages.bytes_max,
        cache_bytes: pages.cache_bytes,
    };
    let (pages, opened) = runtime.block_on(disk, Pages::open(disk.clone(), runtime.clone(), config)).unwrap();
    (pages, opened.manifest)
}

impl OldShard {
    /// Items in a tree and in the WAL, under a manifest without bookmarks.
    fn new(version: u16, space: Space) -> OldShard {
        let (mut runtime, mut disk, mut engine) = started_with(shard_config());
        write(&runtime, &disk, &engine, 5);
        flush_and_commit(&runtime, &disk, &engine, P1, &[]);
        write(&runtime, &disk, &engine, 10);
        runtime.pass(&disk, Duration::from_millis(30));
        if space != Space::Plenty {
            disk.set_full(true);
            assert!(write(&runtime, &disk, &engine, 200));
        }
        if space == Space::Reserve {
            runtime.block_on(&disk, engine.close()).unwrap();
            (runtime, disk) = (TestRuntime::new(2), disk_of(&files(&disk)));
            disk.set_full(true);
            engine = open(&runtime, &disk, shard_config()).unwrap().0;
            engine.apply_to(P1, engine.end(P1).slot);
            assert!(write(&runtime, &disk, &engine, 200));
        }
        let items = items(&runtime, &disk, &engine, P1);
        runtime.block_on(&disk, engine.close()).unwrap();

        let disk = disk_of(&with_headers(&files(&disk), |header| FrameHeader { version, ..header }));
        let runtime = TestRuntime::new(3);
        let (pages, mut manifest) = open_pages(&runtime, &disk);
        manifest.bookmarks = None;
        runtime.block_on(&disk, pages.commit_checkpoint(&manifest, &mut Vec::new())).unwrap();
        OldShard { files: files(&disk), items, space }
    }

    fn disk(&self) -> MemoryDisk {
        let disk = disk_of(&self.files);
        disk.set_full(self.space != Space::Plenty);
        disk
    }

    /// Starts on what became of the shard's disk, which must hold all items in the latest formats.
    fn assert_migrates(&self, runtime: &TestRuntime, disk: &MemoryDisk) -> TestEngine {
        disk.set_automatic(true);
        disk.set_full(self.space != Space::Plenty);
        let (engine, _) = open(runtime, disk, shard_config()).unwrap();
        assert_eq!(engine.log_version(), LOG_VERSION);
        engine.apply_to(P1, engine.end(P1).slot);
        assert!(items(runtime, disk, &engine, P1) == self.items);
        engine
    }

    /// The frames that were written to `disk` since.
    fn new_frames(&self, disk: &MemoryDisk) -> Vec<FrameHeader> {
        let last = frames(&self.files).0.last().unwrap().1.sequence;
        frames(&files(disk))
            .0
            .into_iter()
            .map(|(_, header)| header)
            .filter(|new| new.sequence > last)
            .collect()
    }
}

#[test]
fn every_old_version_continues_in_the_latest_one() {
    for version in FRAME_VERSION_FIRST..LOG_VERSION_MIN {
        let old = OldShard::new(version, Space::Plenty);
        let runtime = TestRuntime::new(4);
        let disk = old.disk();
        let engine = old.assert_migrates(&runtime, &disk);
        assert!(
            !old.new_frames(&disk.cut_power(|_, _, _| false)).is_empty(),
            "it is durable before the start ends"
        );
        write(&runtime, &disk, &engine, 1);
        assert!(old.new_frames(&disk).iter().all(|frame| frame.version == LOG_VERSION), "from {version}");
    }
}

#[test]
fn a_full_disk_migrates_without_a_new_file_and_can_then_free_space() {
    for space in [Space::SpareFile, Space::Reserve] {
        let old = OldShard::new(LOG_VERSION_MIN - 1, space);
        let runtime = TestRuntime::new(4);
        let disk = old.disk();
        let engine = old.assert_migrates(&runtime, &disk);
        assert_eq!(old.new_frames(&disk)[0].resumes, space == Space::Reserve);
        assert!(disk.file_ids().iter().eq(old.files.keys()));
        runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
        runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
        runtime.pass(&disk, Duration::from_millis(30));
        assert_eq!(engine.statistics().segments_live, 1, "{space:?}");
    }
}

#[test]
fn a_kill_or_a_power_cut_at_any_step_of_a_migration_leaves_the_old_shard_or_the_new_one() {
    for space in [Space::Plenty, Space::SpareFile, Space::Reserve] {
        let old = OldShard::new(FRAME_VERSION_FIRST, space);
        let old_manifest = open_pages(&TestRuntime::new(4), &old.disk()).1;
        let runtime = TestRuntime::new(5);
        let disk = old.disk();
        disk.set_automatic(false);
        disk.hold_all();
        // The small budget makes the replay flush.
        let config = EngineConfig { memtable_bytes_max: 16 * 1024, ..shard_config() };
        let opening = Engine::open(disk.clone(), runtime.clone(), config);
        let is_done = Rc::new(Cell::new(false));
        let done = Rc::clone(&is_done);
        runtime.spawn(async move {
            let (engine, recovery) = opening.await.unwrap();
            assert!(recovery.flushed_bytes > 0);
            engine.committer().commit_checkpoint().await.unwrap();
            done.set(true);
        });
        let mut outcomes = [0, 0];
        while !is_done.get() {
            runtime.run_ready();
            let operations = disk.operations_since(0);
            if !operations.iter().all(|&operation| disk.is_read(operation)) {
                for left in [
                    disk.cut_power(|_, _, _| false),
                    disk.cut_power(|_, sector, _| sector > 0),
                    disk.kill_process(|_, _, _| true),
                ] {
                    let is_migrated = !old.new_frames(&left).is_empty();
                    if !is_migrated {
                        let manifest = open_pages(&TestRuntime::new(6), &disk_of(&files(&left))).1;
                        assert!(manifest == old_manifest, "{space:?}: the old release could not read it");
                    }
                    outcomes[usize::from(is_migrated)] += 1;
                    let runtime = TestRuntime::new(7);
                    old.assert_migrates(&runtime, &left);
                    runtime.stop();
                }
            }
            match operations.first() {
                Some(&operation) => disk.complete_operation(operation),
                None => assert!(is_done.get() || runtime.next_timer()),
            }
        }
        assert!(outcomes.iter().all(|&count| count > 3), "{space:?}: {outcomes:?}");
    }
}

#[test]
fn a_corrupt_old_wal_migrates_only_when_it_is_salvaged() {
    let old = OldShard::new(FRAME_VERSION_FIRST, Space::Plenty);
    let runtime = TestRuntime::new(4);
    let disk = old.disk();
    let (live, _) = frames(&old.files);
    let (file, last) = live.iter().rfind(|(_, frame)| frame.record_count > 0).unwrap();
    disk.rot(*file, u64::from(last.offset) + 200, 0);
    let before = files(&disk);
    assert!(matches!(open(&runtime, &disk, shard_config()), Err(OpenError::Corrupt { .. })));
    assert!(files(&disk) == before);
    let salvage = Engine::salvage(disk.clone(), runtime.clone(), shard_config());
    let (engine, _) = runtime.block_on(&disk, salvage).unwrap();
    assert_eq!((engine.log_version(), engine.end(P1).slot), (LOG_VERSION, Slot(old.items.len() as u64 - 1)));
}
