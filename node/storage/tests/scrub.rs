//! A scrub finds damage wherever it is, and everything else continues to work.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    BLOCK_BYTES, FileId, Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_storage::{
    CheckpointError, ReadError, ScrubFault, TreeError,
    space::PageError,
    tree::{inner::InnerView, leaf::LeafView, page::PAGE_MAGIC, verify::Fault},
    wal::frame::{self, FrameHeader},
};
use std::{cell::Cell, collections::BTreeSet, rc::Rc, time::Duration};

const ITEMS: u64 = 120;
const PACE: u64 = 1 << 20;

struct World {
    disk: MemoryDisk,
    runtime: TestRuntime,
    engine: TestEngine,
}

fn key(number: u64) -> String {
    format!("key {number:04}")
}

impl World {
    /// A partition with a tree of many leaves, and one that is only in the WAL.
    fn new() -> World {
        let (runtime, disk, engine) = empty_engine(config());
        let world = World { disk, runtime, engine };
        world.run(world.engine.create_partition(P1, G1, b"one")).unwrap();
        for number in 1..=ITEMS {
            let image = vec![number as u8; 300];
            world.run(world.engine.append_next(P1, put(number, &key(number), &image)).unwrap()).unwrap();
        }
        world.engine.apply_to(P1, Slot(ITEMS));
        world.run(world.engine.trees().checkpoint(P1, &[])).unwrap();
        world.run(world.engine.committer().commit_checkpoint()).unwrap();
        world.run(world.engine.create_partition(P2, G1, b"two")).unwrap();
        for number in 1..=40 {
            let entry = put(number, &key(number), &[7; 2000]);
            world.run(world.engine.append_next(P2, entry).unwrap()).unwrap();
        }
        world.engine.apply_to(P2, Slot(40));
        world
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    /// Opens the engine again on the same files, with an empty cache.
    fn reopened(mut self) -> World {
        self.run(self.engine.close()).unwrap();
        self.runtime = TestRuntime::new(2);
        self.engine = open(&self.runtime, &self.disk, config()).unwrap().0;
        self.engine.apply_to(P2, Slot(40));
        self
    }

    /// Checks everything once; returns the reported faults.
    fn scrub(&self) -> Vec<ScrubFault> {
        let mut reported = Vec::new();
        self.run(self.engine.scrubber().scrub_once(PACE, |fault| reported.push(fault.clone())));
        reported
    }

    /// The leaves' locations and keys.
    fn leaves(&self) -> Vec<(u64, BTreeSet<String>)> {
        let content = self.disk.content(FileId::Pages);
        let is_page = |block: &&[u8]| block[..4] == PAGE_MAGIC.to_le_bytes() && block[6] == 1;
        let text = |view: &LeafView<'_>, index| {
            let (prefix, rest, _) = view.item(index);
            String::from_utf8([prefix, rest].concat()).unwrap()
        };
        let keys = |view: LeafView<'_>| (0..view.count()).map(|index| text(&view, index)).collect();
        let blocks = content.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| is_page(block));
        blocks.map(|(at, block)| (at as u64, keys(LeafView::open(block).unwrap().1))).collect()
    }

    /// The WAL frames and their locations, excluding stale ones in recycled files.
    fn frames(&self) -> Vec<(FileId, u64, FrameHeader)> {
        let mut frames = Vec::new();
        for file in self.disk.file_ids() {
            let FileId::Segment(_) = file else { continue };
            let content = self.disk.content(file);
            let mut at = 0;
            let mut segment = None;
            while let Some(claim) = content.get(at..).and_then(|rest| frame::claim(rest, rest.len())) {
                if *segment.get_or_insert(claim.segment) != claim.segment {
                    break;
                }
                let header = frame::open(&content[at..at + claim.frame_bytes]).unwrap().0;
                frames.push((file, (at / BLOCK_BYTES) as u64, header));
                at += claim.frame_bytes;
            }
        }
        frames
    }

    fn get(&self, id: PartitionId, key: &str) -> Result<bool, ReadError> {
        Ok(self.run(self.engine.reader().get(id, key.as_bytes()))?.is_some())
    }

    fn rot(&self, file: FileId, block: u64) {
        self.disk.rot(file, block * BLOCK_BYTES as u64 + 77, 3);
    }
}

#[test]
fn a_scrub_pauses_until_it_has_a_rate() {
    let world = World::new();
    let pace = Rc::new(Cell::new(0));
    let engine = world.engine.clone();
    let shared_pace = pace.clone();
    world
        .runtime
        .spawn(async move { engine.scrubber().scrub(|| shared_pace.get(), |fault| panic!("{fault}")).await });
    let after = |bytes_per_second| {
        pace.set(bytes_per_second);
        world.runtime.pass(&world.disk, Duration::from_secs(10));
        let counts = world.engine.scrubber().scrub_counts();
        (counts.rounds, counts.pages > 0)
    };
    assert_eq!((after(0), after(PACE)), ((0, false), (1, true)));
    world.run(world.engine.close()).unwrap();
}

#[test]
fn intact_data_is_scrubbed_without_a_report() {
    let world = World::new();
    let before_ns = world.runtime.now_ns();
    assert_eq!(world.scrub(), []);
    let counts = world.engine.scrubber().scrub_counts();
    assert_eq!((counts.rounds, counts.bad_pages, counts.bad_frames), (1, 0, 0));
    let leaves = world.leaves().len() as u64;
    assert!(leaves > 5 && counts.pages > leaves && counts.frames > 40, "{leaves} leaves, {counts:?}");
    let least_ns = (counts.bytes - 4096) * 1_000_000_000 / PACE;
    assert!(world.runtime.now_ns() - before_ns >= least_ns, "it keeps to its pace");
}

#[test]
fn a_wal_with_a_single_frame_is_intact() {
    let (runtime, disk, engine) = empty_engine(config());
    let world = World { disk, runtime, engine };
    assert_eq!(world.engine.statistics().frame_durable, 1);
    assert_eq!(world.scrub(), []);
}

#[test]
fn a_wal_whose_only_segment_is_being_opened_is_intact() {
    let (runtime, disk, engine) = empty_engine(config());
    let world = World { disk, runtime, engine };
    // With the first frame these fill a segment of eight blocks, and leave nothing in it that is needed.
    for (id, meta) in [(P1, vec![1; 6000]), (P2, vec![])] {
        world.run(world.engine.create_partition(id, G1, &meta)).unwrap();
        if id == P1 {
            world.run(world.engine.append_next(id, put(1, "k", b"v")).unwrap()).unwrap();
        }
        world.run(world.engine.drop_partition(id, G1)).unwrap();
    }
    world.disk.set_automatic(false);
    while world.disk.in_flight().is_empty() {
        assert!(world.runtime.next_timer());
        world.runtime.run_ready();
    }
    let begun = world.engine.statistics();
    assert_eq!((begun.segments_live, begun.writes_in_flight), (1, 1));
    assert_eq!(world.disk.history().last().unwrap().offset, 0);
    assert_eq!(world.scrub(), []);
}

#[test]
fn a_corrupt_page_is_reported_once_and_only_its_keys_are_refused() {
    let mut world = World::new();
    for (block, keys) in world.leaves() {
        world.rot(FileId::Pages, block);
        world = world.reopened();
        let reported = world.scrub();
        let [ScrubFault::Page { partition: P1, block: found, fault }] = &reported[..] else {
            panic!("{reported:?}")
        };
        assert_eq!(*found, block);
        let Fault::Unreadable(TreeError::Page(PageError::Corrupt { expected, found, .. })) = fault else {
            panic!("{fault:?}")
        };
        assert_ne!(expected, found);
        assert_eq!(world.scrub(), [], "it is reported once");
        assert_eq!(
            (world.engine.scrubber().scrub_counts().bad_pages, world.engine.scrubber().scrub_faults()),
            (1, reported)
        );
        for number in 1..=ITEMS {
            let read = world.get(P1, &key(number));
            if keys.contains(&key(number)) {
                let refused = matches!(&read, Err(ReadError::Tree(TreeError::Page(PageError::Corrupt { block: at, .. }))) if *at == block);
                assert!(refused, "{read:?}");
            } else {
                assert_eq!(read, Ok(true));
            }
        }
        assert_eq!(world.get(P2, &key(3)), Ok(true));
        world.rot(FileId::Pages, block);
        assert_eq!(world.scrub(), []);
        assert_eq!(world.engine.scrubber().scrub_counts().bad_pages, 0, "it is intact again");
    }
}

#[test]
fn a_corrupt_frame_is_reported_with_its_place() {
    let world = World::new();
    let newest = world.engine.statistics().frame_durable;
    let frames = world.frames();
    let oldest_segment = frames.iter().map(|(.., header)| header.oldest_segment).max().unwrap();
    let mut checked = 0;
    for (file, block, header) in frames {
        if header.segment < oldest_segment || header.sequence >= newest {
            continue;
        }
        world.rot(file, block);
        let reported = world.scrub();
        let location = |fault: &ScrubFault| match fault {
            ScrubFault::Frame { file, block, .. } => (*file, *block),
            ScrubFault::Page { .. } => panic!("{fault}"),
        };
        assert_eq!(reported.iter().map(location).collect::<Vec<_>>(), [(file, block)], "{reported:?}");
        assert_eq!(world.engine.scrubber().scrub_counts().bad_frames, 1);
        world.rot(file, block);
        checked += 1;
    }
    assert!(checked > 10, "{checked} frames");
    assert_eq!(world.scrub(), []);
}

#[test]
fn a_flush_that_hits_a_corrupt_page_fails_alone_and_loses_nothing() {
    let world = World::new();
    let (block, keys) = world.leaves().swap_remove(2);
    world.rot(FileId::Pages, block);
    let world = world.reopened();
    let touched = keys.first().unwrap().clone();
    let changed = format!("{touched}+");
    let other = key(ITEMS + 1);
    for (slot, key) in [(ITEMS + 1, &changed), (ITEMS + 2, &other)] {
        world.run(world.engine.append_next(P1, put(slot, key, b"new")).unwrap()).unwrap();
    }
    world.engine.apply_to(P1, Slot(ITEMS + 2));
    let merged = world.run(world.engine.trees().checkpoint(P1, &[]));
    let met = |at: &u64| *at == block;
    assert!(
        matches!(&merged, Err(CheckpointError::Tree(TreeError::Page(PageError::Corrupt { block, .. }))) if met(block)),
        "{merged:?}"
    );
    assert_eq!(world.run(world.engine.trees().checkpoint(P2, &[])), Ok(()), "others are merged");
    assert_eq!(world.run(world.engine.committer().commit_checkpoint()), Ok(()));
    assert_eq!((world.get(P1, &changed), world.get(P1, &other)), (Ok(true), Ok(true)));
    assert!(world.get(P1, &touched).is_err());
    // Data that could not be flushed is still in the WAL.
    let world = world.reopened();
    world.engine.apply_to(P1, Slot(ITEMS + 2));
    assert_eq!((world.get(P1, &changed), world.get(P1, &other)), (Ok(true), Ok(true)));
    world.rot(FileId::Pages, block);
    world.run(world.runtime.sleep(Duration::from_secs(60)));
    assert_eq!(world.run(world.engine.trees().checkpoint(P1, &[])), Ok(()));
    assert_eq!(world.run(world.engine.committer().commit_checkpoint()), Ok(()));
    let world = world.reopened();
    assert_eq!((world.get(P1, &changed), world.get(P1, &other)), (Ok(true), Ok(true)));
    assert_eq!(world.scrub(), []);
}

#[test]
fn a_partition_with_corrupt_pages_is_dropped_and_blocks_no_flush() {
    let world = World::new();
    let leaves: Vec<u64> = world.leaves().into_iter().map(|(block, _)| block).collect();
    let blocks = world.disk.content(FileId::Pages).len() / BLOCK_BYTES;
    let inner = |block: &u64| {
        let content = world.disk.content(FileId::Pages);
        InnerView::open(&content[*block as usize * BLOCK_BYTES..][..BLOCK_BYTES]).is_ok()
    };
    let inner: Vec<u64> = (0..blocks as u64).filter(inner).collect();
    assert!(!inner.is_empty() && leaves.len() > 5);
    for &block in &inner {
        world.rot(FileId::Pages, block);
    }
    let world = world.reopened();
    world.run(world.engine.drop_partition(P1, G1)).unwrap();
    world.run(world.engine.trees().checkpoint(P2, &[])).unwrap();
    world.run(world.engine.committer().commit_checkpoint()).unwrap();
    assert!(world.engine.flush_counts().unreleased > 0);
    let world = world.reopened();
    assert_eq!(world.get(P1, &key(3)), Err(ReadError::Unknown { id: P1 }));
    assert_eq!(world.get(P2, &key(3)), Ok(true));
}
