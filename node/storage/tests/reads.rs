//! Tests of the device reads that a read costs.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    BLOCK_BYTES, Runtime,
    memory::{Faults, MemoryDisk, TestRuntime},
};
use evenkeel_model::{Slot, limits::STORED_ITEM_BYTES_MAX};
use evenkeel_storage::{
    EngineConfig, Limits, RangeQuery,
    limits::{FRAME_BYTES_MAX, SEGMENT_BYTES_MIN},
};
use std::{
    cell::Cell,
    rc::Rc,
    task::{Context, Waker},
};

const ITEMS: u64 = 400;

fn key(number: u64) -> String {
    format!("key {number:05}")
}

/// An engine with a tree of some levels, freshly opened: nothing is in its cache.
fn opened(
    config: &EngineConfig,
    images: impl Iterator<Item = Vec<u8>>,
) -> (TestRuntime, MemoryDisk, TestEngine) {
    let runtime = TestRuntime::new(1);
    let disk = MemoryDisk::faulty(Faults::default());
    let (engine, _) = open(&runtime, &disk, config.clone()).unwrap();
    runtime.block_on(&disk, engine.create_partition(P1, G1, b"")).unwrap();
    let mut slot = 0;
    for image in images {
        slot += 1;
        let durable = engine.append_next(P1, put(slot, &key(slot), &image)).unwrap();
        runtime.block_on(&disk, durable).unwrap();
    }
    engine.apply_to(P1, Slot(slot));
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    runtime.block_on(&disk, engine.close()).unwrap();
    drop(engine);
    runtime.stop();
    let runtime = TestRuntime::new(2);
    let (engine, _) = open(&runtime, &disk, config.clone()).unwrap();
    (runtime, disk, engine)
}

#[test]
fn a_get_is_one_device_read_with_eighty_times_more_data_than_cache() {
    const IMAGE_BYTES: usize = 4000;
    let mut config = config();
    config.pages.limits = Limits::default();
    config.pages.cache_bytes = 256 * 1024;
    config.wal.segment_bytes = 1 << 20;
    config.wal.wal_bytes_max = 128 << 20;
    let items = 80 * config.pages.cache_bytes / IMAGE_BYTES as u64;
    let (runtime, disk, engine) = opened(&config, (0..items).map(|_| vec![7; IMAGE_BYTES]));
    for number in (0..1000).map(|number| 1 + number * 1733 % items) {
        assert!(runtime.block_on(&disk, engine.reader().get(P1, key(number).as_bytes())).unwrap().is_some());
    }
    let counts = engine.pages().cache_counts();
    assert!(counts.device_reads <= 1050 && counts.inner_misses == counts.inner_pages, "{counts:?}");
}

#[test]
fn a_point_read_is_one_device_read_once_inner_pages_are_in_memory_and_shared_if_it_overlaps() {
    let mut config = config();
    // The cache holds a few leaves at most, so each read of another one goes to the device.
    config.pages.cache_bytes = 96 * 1024;
    let (runtime, disk, engine) = opened(&config, (0..ITEMS).map(|number| vec![number as u8; 1200]));
    let reads = || engine.pages().cache_counts().device_reads;
    let get = |number| {
        let found = runtime.block_on(&disk, engine.reader().get(P1, key(number).as_bytes())).unwrap();
        assert!(found.is_some());
    };
    (1..=ITEMS).for_each(get);
    assert!(engine.pages().cache_counts().inner_pages > 2, "there are inner pages");
    let mut cold = 0;
    for number in (1..=ITEMS).map(|number| 1 + number * 173 % ITEMS) {
        let before = reads();
        get(number);
        assert!(reads() - before <= 1, "{} reads for item {number}", reads() - before);
        cold += reads() - before;
    }
    assert!(cold > ITEMS / 2, "{cold} reads went to the device");
    // Several readers of one leaf at the same time.
    let before = reads();
    let found = Rc::new(Cell::new(0));
    for _ in 0..20 {
        let engine = engine.clone();
        let found = Rc::clone(&found);
        runtime.spawn(async move {
            assert!(engine.reader().get(P1, key(7).as_bytes()).await.unwrap().is_some());
            found.set(found.get() + 1);
        });
    }
    while found.get() < 20 {
        runtime.run_ready();
        runtime.step(&disk);
    }
    assert_eq!(reads() - before, 1);
    assert!(engine.pages().cache_counts().shared_reads >= 19);
}

#[test]
fn a_range_reads_the_leaves_ahead_that_it_needs_and_no_others() {
    // Leaves have a block and three items. The ranges are within one inner page each.
    let (runtime, disk, engine) = opened(&config(), (0..ITEMS).map(|_| vec![0; 1200]));
    let counts = || {
        let counts = engine.pages().cache_counts();
        (counts.device_read_bytes / BLOCK_BYTES as u64, counts.device_reads)
    };
    // From here on the inner pages are in memory.
    for number in (1..=ITEMS).step_by(30) {
        runtime.block_on(&disk, engine.reader().get(P1, key(number).as_bytes())).unwrap();
    }
    let all = |from: u64, reverse| if reverse { (String::new(), Some(key(from))) } else { (key(from), None) };
    let one = |from: u64| (key(from), Some(key(from + 1)));
    for ((lower, upper), reverse, items_max, expected) in [
        (all(35, false), false, 1, 1..=2),
        (all(95, true), true, 1, 1..=2),
        (one(155), false, 9, 1..=1),
        (one(214), true, 9, 1..=1),
        (all(295, false), false, 30, 9..=12),
        (all(140, true), true, 30, 9..=12),
    ] {
        let lower = lower.into_bytes();
        let upper = upper.map(String::into_bytes);
        let query = RangeQuery { lower, upper, reverse, items_max, bytes_max: usize::MAX };
        let before = counts();
        let found = runtime.block_on(&disk, engine.reader().range(P1, query)).unwrap().items.len();
        assert_eq!(found, if expected == (1..=1) { 1 } else { items_max });
        let leaves = counts().0 - before.0;
        let reads = counts().1 - before.1;
        assert!(expected.contains(&leaves), "{leaves} leaves for {items_max} items, reverse: {reverse}");
        assert!(reads <= 4, "{reads} reads of {leaves} leaves that are neighbours");
    }
}

/// Asks for 60 items, which are in some 20 leaves.
fn sixty_from(lower: &[u8]) -> RangeQuery {
    RangeQuery { lower: lower.to_vec(), upper: None, reverse: false, items_max: 60, bytes_max: usize::MAX }
}

#[test]
fn the_leaves_of_a_range_are_read_at_the_same_time_even_if_they_have_different_parents() {
    let mut config = config();
    config.pages.cache_bytes = 1 << 20;
    let (runtime, disk, engine) = opened(&config, (0..ITEMS).map(|_| vec![0; 1200]));
    for number in (1..=ITEMS).step_by(30) {
        runtime.block_on(&disk, engine.reader().get(P1, key(number).as_bytes())).unwrap();
    }
    assert!(engine.pages().cache_counts().inner_pages > 2, "leaves have different parents");
    let looked_for = || engine.pages().cache_counts().leaf_hits + engine.pages().cache_counts().leaf_misses;
    for from in (1..=ITEMS - 70).step_by(10) {
        let before = looked_for();
        let mut range = Box::pin(engine.reader().range(P1, sixty_from(key(from).as_bytes())));
        assert!(range.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let leaves = looked_for() - before;
        assert!((18..=24).contains(&leaves), "{leaves} leaves from item {from} on");
    }
}

#[test]
fn a_scan_that_goes_on_finds_its_next_leaves_and_its_first_page_reads_none_of_them() {
    let mut config = config();
    config.pages.cache_bytes = 1 << 20;
    let (runtime, disk, engine) = opened(&config, (0..ITEMS).map(|_| vec![0; 1200]));
    let mut lower = Vec::new();
    let mut found = Vec::new();
    for _ in 0..3 {
        let before = engine.pages().cache_counts();
        let page = runtime.block_on(&disk, engine.reader().range(P1, sixty_from(&lower))).unwrap();
        let after = engine.pages().cache_counts();
        assert_eq!((page.items.len(), page.more), (60, true));
        lower = [&page.items[59].0[..], &[0]].concat();
        found.push(after.leaf_hits + after.shared_reads - before.leaf_hits - before.shared_reads);
        if found.len() == 1 {
            assert!(after.leaf_misses <= 24, "{} leaves for the first page", after.leaf_misses);
        }
    }
    assert!(found[1] <= 3 && found[2] >= 20, "leaves that were there or on their way: {found:?}");
}

#[test]
fn largest_items_pass_through_wal_memtable_and_tree() {
    let mut config = config();
    config.wal.segment_bytes = SEGMENT_BYTES_MIN;
    config.wal.wal_bytes_max = 8 * SEGMENT_BYTES_MIN;
    config.wal.frame_bytes_max = FRAME_BYTES_MAX;
    let sizes = [STORED_ITEM_BYTES_MAX, 10, STORED_ITEM_BYTES_MAX - 1, 400 * 1024];
    let (runtime, disk, engine) =
        opened(&config, sizes.iter().enumerate().map(|(at, bytes)| vec![at as u8; *bytes]));
    for (at, bytes) in sizes.iter().enumerate() {
        let key = key(at as u64 + 1);
        let found = runtime.block_on(&disk, engine.reader().get(P1, key.as_bytes())).unwrap();
        assert_eq!(found.as_deref(), Some(&vec![at as u8; *bytes][..]));
    }
    let found = items(&runtime, &disk, &engine, P1);
    assert_eq!(found.iter().map(|(_, image)| image.len()).collect::<Vec<_>>(), sizes);
}
