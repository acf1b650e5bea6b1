//! Salvage of a WAL that lost acknowledged frames: what remains is usable, and no loss is silent.
//!
//! The tests write one record per frame, so each frame's partition is known, then corrupt each frame in several ways.
//! Every partition must be intact or reported as corrupt.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    FileId,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{MemberKind, PartitionId, Slot};
use evenkeel_storage::{
    Damage, Missing, OpenError, Recovery,
    wal::frame::{self, FrameHeader},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Receives writes throughout the log.
const BUSY: PartitionId = P1;
/// Written only at first, and checkpointed since.
const CHECKPOINTED: PartitionId = P2;
/// Receives writes only at first.
const IDLE: PartitionId = PartitionId(9);
/// Created late.
const LATE: PartitionId = PartitionId(10);

/// The frames of a partition's records.
#[derive(Clone, Default)]
struct Written {
    created: u64,
    /// By slot, from 1.
    entries: Vec<u64>,
    /// The newest frame at the partition's checkpoint.
    checkpointed: u64,
}

struct World {
    disk: MemoryDisk,
    runtime: TestRuntime,
    engine: TestEngine,
    written: BTreeMap<PartitionId, Written>,
}

fn key(slot: u64) -> String {
    format!("{slot:04}")
}

fn image(id: PartitionId, slot: u64) -> Vec<u8> {
    vec![(id.0 * 31 + slot) as u8; 1500]
}

impl World {
    fn new() -> World {
        let (runtime, disk, engine) = empty_engine(config());
        let mut world = World { disk, runtime, engine, written: BTreeMap::new() };
        for id in [BUSY, CHECKPOINTED, IDLE] {
            world.create(id);
            for _ in 0..4 {
                world.append(id);
            }
        }
        world.commit_checkpoint(CHECKPOINTED);
        for _ in 0..12 {
            world.append(BUSY);
        }
        // An idle WAL covers its last frame with an empty one.
        world.runtime.pass(&world.disk, Duration::from_millis(12));
        world.create(LATE);
        for _ in 0..3 {
            world.append(LATE);
        }
        for _ in 0..2 {
            world.append(BUSY);
        }
        world.runtime.block_on(&world.disk, world.engine.close()).unwrap();
        world
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    fn newest(&self) -> u64 {
        self.engine.statistics().frame_durable
    }

    fn create(&mut self, id: PartitionId) {
        self.run(self.engine.create_partition(id, G1, b"meta")).unwrap();
        self.written.insert(id, Written { created: self.newest(), ..Written::default() });
    }

    fn append(&mut self, id: PartitionId) {
        let slot = self.written[&id].entries.len() as u64 + 1;
        let entry = put(slot, &key(slot), &image(id, slot));
        self.run(self.engine.append_next(id, entry).unwrap()).unwrap();
        let frame = self.newest();
        self.written.get_mut(&id).unwrap().entries.push(frame);
    }

    fn commit_checkpoint(&mut self, id: PartitionId) {
        let frame = self.newest();
        self.engine.apply_to(id, self.engine.end(id).slot);
        self.run(self.engine.trees().checkpoint(id, b"state")).unwrap();
        self.run(self.engine.committer().commit_checkpoint()).unwrap();
        self.written.get_mut(&id).unwrap().checkpointed = frame;
    }

    /// The live WAL frames and their locations.
    fn frames(&self) -> Vec<(FileId, FrameHeader)> {
        let mut frames = Vec::new();
        for file in self.disk.file_ids().into_iter().filter(|file| matches!(file, FileId::Segment(_))) {
            let content = self.disk.content(file);
            let mut at = 0;
            while let Some(claim) = content.get(at..).and_then(|rest| frame::claim(rest, rest.len())) {
                frames.push((file, frame::open(&content[at..at + claim.frame_bytes]).unwrap().0));
                at += claim.frame_bytes;
            }
        }
        frames.sort_by_key(|(_, header)| header.sequence);
        frames
    }

    /// The same files with one byte changed.
    fn with_damage(&self, file: FileId, offset: u64) -> MemoryDisk {
        let disk = self.disk.cut_power(|_, _, _| false);
        disk.rot(file, offset, 3);
        disk
    }

    /// Whether a partition must count as damaged once this frame is lost with everything in it.
    fn is_damaged(&self, id: PartitionId, frame: u64) -> bool {
        let Written { created, entries, checkpointed } = &self.written[&id];
        let is_verified = entries.last().is_some_and(|last| *last > frame);
        let is_its_own = *created == frame || entries.contains(&frame);
        *checkpointed <= frame && *created <= frame && (is_its_own || !is_verified)
    }

    /// All entries of a partition without those in a frame, unless they are in a tree.
    fn items_without(&self, id: PartitionId, frame: u64) -> Items {
        let Written { entries, checkpointed, .. } = &self.written[&id];
        let slots = (1..).zip(entries).filter(|(_, at)| **at != frame || *checkpointed > frame);
        slots.map(|(slot, _)| (key(slot).into_bytes(), image(id, slot))).collect()
    }
}

fn salvage(runtime: &TestRuntime, disk: &MemoryDisk) -> (TestEngine, Recovery) {
    runtime.block_on(disk, TestEngine::salvage(disk.clone(), runtime.clone(), config())).unwrap()
}

fn damaged(recovery: &Recovery) -> BTreeMap<PartitionId, Missing> {
    recovery.partitions.iter().filter_map(|found| Some((found.id, found.missing?))).collect()
}

/// Opens a corrupt WAL twice; both results must match the model.
fn check(world: &World, disk: &MemoryDisk, lost: &FrameHeader) {
    let strict = open(&TestRuntime::new(2), disk, config());
    assert!(matches!(strict, Err(OpenError::Corrupt { .. })), "frame {}", lost.sequence);
    let frame = lost.sequence;
    let expected: BTreeSet<PartitionId> = world
        .written
        .keys()
        .copied()
        .filter(|id| lost.record_count > 0 && world.is_damaged(*id, frame))
        .collect();
    let mut disk = disk.clone();
    for attempt in 0..2 {
        let runtime = TestRuntime::new(3 + attempt);
        let (engine, recovery) = salvage(&runtime, &disk);
        let found = damaged(&recovery);
        assert_eq!(
            found.keys().copied().collect::<BTreeSet<_>>(),
            expected,
            "frame {frame}, start {attempt}"
        );
        let [gap] = &recovery.gaps[..] else { panic!("{:?}", recovery.gaps) };
        assert_eq!((gap.first, gap.last, gap.offset), (frame, frame, u64::from(lost.offset)));
        assert_eq!(
            (gap.had_records, recovery.may_lack_replicas),
            (lost.record_count > 0, lost.record_count > 0)
        );
        for partition in &recovery.partitions {
            engine.apply_to(partition.id, partition.last_slot);
            assert_eq!(engine.damage().damage(partition.id), partition.missing.map(Damage::Log));
            let is_right =
                items(&runtime, &disk, &engine, partition.id) == world.items_without(partition.id, frame);
            assert!(is_right, "partition {} without frame {frame}", partition.id);
        }
        runtime.block_on(&disk, engine.close()).unwrap();
        disk = disk.cut_power(|_, _, _| false);
    }
}

#[test]
fn a_lost_frame_damages_only_partitions_that_do_not_chain_across_it() {
    let world = World::new();
    let frames = world.frames();
    assert!(frames.iter().map(|(file, _)| *file).collect::<BTreeSet<_>>().len() > 2);
    let last = world.newest();
    let mut with_records = 0;
    let mut without = 0;
    // No frame covers the last one.
    for (file, header) in frames.iter().filter(|(_, header)| header.sequence < last) {
        // In header fields unrelated to records, in the first record or padding, and at the end.
        for at in [57, 140, u64::from(header.frame_bytes) - 1] {
            check(&world, &world.with_damage(*file, u64::from(header.offset) + at), header);
        }
        *if header.record_count > 0 { &mut with_records } else { &mut without } += 1;
    }
    assert!(with_records > 25 && without > 1, "{with_records} frames with records, {without} without");
}

#[test]
fn what_is_missing_is_named() {
    let world = World::new();
    let frames = world.frames();
    let lost = |frame: u64| {
        let (file, header) = frames.iter().find(|(_, header)| header.sequence == frame).unwrap();
        let disk = world.with_damage(*file, u64::from(header.offset) + 200);
        damaged(&salvage(&TestRuntime::new(2), &disk).1)
    };
    let busy = &world.written[&BUSY];
    let missing = lost(busy.entries[7])[&BUSY];
    assert_eq!(missing, Missing { slots: Some((Slot(8), Slot(8))), ..Missing::default() });
    assert_eq!(missing.to_string(), "slot 8 of its log");
    let idle = lost(busy.entries[7])[&IDLE];
    assert_eq!(idle, Missing { after_end: true, ..Missing::default() });
    assert_eq!(idle.to_string(), "any writes after its last intact entry");
    let unnamed = lost(world.written[&LATE].created)[&LATE];
    assert_eq!(unnamed, Missing { description: true, ..Missing::default() });
}

#[test]
fn a_damaged_partition_stays_so_when_the_log_shows_no_gap_any_more_until_it_is_repaired() {
    let world = World::new();
    let busy = world.written[&BUSY].entries[7];
    let (file, header) = world.frames().into_iter().find(|(_, header)| header.sequence == busy).unwrap();
    let mut disk = world.with_damage(file, u64::from(header.offset) + 200);
    let ids = [BUSY, CHECKPOINTED, IDLE];
    // After checkpoints, the segments with the gap are no longer needed.
    let runtime = TestRuntime::new(2);
    let (engine, _) = salvage(&runtime, &disk);
    for id in [BUSY, CHECKPOINTED, IDLE, LATE] {
        engine.apply_to(id, engine.end(id).slot);
        runtime.block_on(&disk, engine.trees().checkpoint(id, b"state")).unwrap();
    }
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    runtime.block_on(&disk, engine.close()).unwrap();
    for start in 0..3 {
        disk = disk.cut_power(|_, _, _| false);
        let runtime = TestRuntime::new(5 + start);
        let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
        assert_eq!(recovery.may_lack_replicas, start < 2);
        let expected: Vec<PartitionId> = if start == 2 { vec![CHECKPOINTED, IDLE] } else { ids.to_vec() };
        assert_eq!(damaged(&recovery).into_keys().collect::<Vec<_>>(), expected);
        assert!(items(&runtime, &disk, &engine, BUSY) == world.items_without(BUSY, busy));
        if start == 1 {
            engine.confirm_replicas();
            runtime.block_on(&disk, engine.repair(BUSY, b"meta", b"state")).unwrap();
        }
        runtime.block_on(&disk, engine.close()).unwrap();
    }
}

#[test]
fn a_damaged_partition_is_replaced_atomically() {
    let world = World::new();
    let busy = world.written[&BUSY].entries[7];
    let (file, header) = world.frames().into_iter().find(|(_, header)| header.sequence == busy).unwrap();
    let disk = world.with_damage(file, u64::from(header.offset) + 200);
    let runtime = TestRuntime::new(2);
    let (engine, _) = salvage(&runtime, &disk);
    disk.set_automatic(false);
    let replaced = engine.replace_partition(BUSY, G1, G1, MemberKind::Storage, b"fresh").unwrap();
    runtime.run_ready();
    let before = disk.cut_power(|_, _, _| false);
    assert!(damaged(&salvage(&TestRuntime::new(3), &before).1).contains_key(&BUSY));
    runtime.block_on(&disk, replaced).unwrap();
    let after = disk.cut_power(|_, _, _| false);
    let (_, recovery) = salvage(&TestRuntime::new(4), &after);
    let fresh = recovery.partitions.iter().find(|found| found.id == BUSY).unwrap();
    assert_eq!((fresh.missing, &fresh.meta[..], fresh.last_slot), (None, &b"fresh"[..], Slot(0)));
}

#[test]
fn an_encrypted_wal_is_salvaged() {
    encrypted(a_lost_frame_damages_only_partitions_that_do_not_chain_across_it);
    encrypted(what_is_missing_is_named);
    encrypted(a_damaged_partition_stays_so_when_the_log_shows_no_gap_any_more_until_it_is_repaired);
    encrypted(a_damaged_partition_is_replaced_atomically);
}
