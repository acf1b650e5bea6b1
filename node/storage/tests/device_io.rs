//! What reaches the drive: the size of the scrub's reads, and the counters that add up to all bytes.

use crate::common::{shard::Shard, table::*, *};
use evenkeel_host::memory::{DriveProfile, MemoryDrive};
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, FileId, Runtime};
use evenkeel_model::Slot;
use evenkeel_storage::{DEFAULT_RATE, IoClass, ScrubFault, tree::leaf::LeafView};
use std::{collections::BTreeSet, time::Duration};

const ITEMS: u64 = 5000;
const MIB: u64 = 1 << 20;

/// A base of about 1 MiB, and as many small flushes on top.
fn table(flushes: usize) -> Table {
    let mut table = Table::loaded(ITEMS, (200, 200), hashed_key);
    for _ in 0..flushes {
        table.overwrite(150, ITEMS);
    }
    table
}

fn attach(shard: &Shard) -> MemoryDrive {
    shard.pass(1);
    let drive = MemoryDrive::new(&shard.runtime, DriveProfile::NVME);
    shard.disk.attach(&drive);
    drive
}

fn scrub(shard: &Shard, bytes_per_second: u64) {
    shard.run(shard.engine.scrubber().scrub_once(bytes_per_second, |fault| panic!("{fault}")));
}

#[test]
fn the_scrub_reads_in_large_operations_and_bypasses_the_cache() {
    // After many flushes, folds have reused the blocks of earlier runs.
    for flushes in [0, 40] {
        let shard = table(flushes).shard;
        let drive = attach(&shard);
        let cached = shard.engine.pages().cache_counts();
        scrub(&shard, DEFAULT_RATE);
        let scrubbed = shard.engine.scrubber().scrub_counts();
        let seen = drive.counts();
        println!("{flushes} flushes: {scrubbed:?}, {seen:?}");
        assert!(scrubbed.pages > 120 && scrubbed.frames > 40);
        assert!(seen.operations * MIB / scrubbed.bytes <= 20, "a read per page would be 128");
        assert!(seen.read_bytes <= scrubbed.bytes * 5 / 4 + BURST_BYTES as u64);
        let after = shard.engine.pages().cache_counts();
        assert_eq!((after.bytes, after.evictions), (cached.bytes, cached.evictions));
    }
}

#[test]
fn corrupt_pages_within_one_read_are_reported_each_by_its_block() {
    let shard = table(3).shard;
    let content = shard.disk.content(FileId::Pages);
    let is_leaf = |block: &usize| LeafView::open(&content[block * BLOCK_BYTES..][..2 * BLOCK_BYTES]).is_ok();
    let leaves = (0..content.len() / BLOCK_BYTES - 1).filter(is_leaf);
    let corrupt: BTreeSet<u64> = leaves.step_by(3).map(|block| block as u64).collect();
    for block in &corrupt {
        shard.disk.rot(FileId::Pages, block * BLOCK_BYTES as u64 + 77, 3);
    }
    let mut reported = Vec::new();
    let report = |fault: &ScrubFault| match fault {
        ScrubFault::Page { partition: P1, block, .. } => reported.push(*block),
        other => panic!("{other}"),
    };
    shard.run(shard.engine.scrubber().scrub_once(200_000, report));
    reported.sort_unstable();
    assert!(corrupt.len() > 30, "{corrupt:?}");
    assert_eq!(reported, Vec::from_iter(corrupt));
}

#[test]
fn a_slow_scrub_of_a_changing_tree_does_not_read_its_pages_again() {
    let mut table = table(3);
    let engine = table.shard.engine.clone();
    let pages = table.shard.engine.pages().write_counts().pages;
    let scrubbing = engine.clone();
    table.shard.runtime.spawn(async move {
        scrubbing.scrubber().scrub_once(200_000, |fault| panic!("{fault}")).await;
    });
    for _ in 0..4 {
        table.shard.pass(1);
        table.overwrite(20, ITEMS);
    }
    table.shard.pass(60);
    let scrubbed = engine.scrubber().scrub_counts();
    let read = engine.background().counts(IoClass::Scrub).bytes;
    println!("{pages} pages at first: {scrubbed:?}, {read} bytes read");
    assert!(scrubbed.rounds == 1 && scrubbed.pages >= pages);
    assert!(read <= scrubbed.bytes * 9 / 8 + BURST_BYTES as u64);
}

/// The terms that add up to a shard's device bytes.
fn counted_bytes(engine: &TestEngine) -> Vec<(&'static str, u64)> {
    let wal = engine.statistics();
    let mut terms = vec![
        ("wal", wal.frame_bytes + wal.rewritten_bytes),
        ("read_back", wal.bytes_read_back),
        ("foreground", engine.pages().cache_counts().foreground_read_bytes),
    ];
    terms.extend(IoClass::ALL.map(|(class, name)| (name, engine.background().counts(class).bytes)));
    terms
}

#[test]
fn the_counters_add_up_to_the_bytes_of_the_drive() {
    let mut table = table(0);
    let drive = attach(&table.shard);
    let engine = table.shard.engine.clone();
    let before = counted_bytes(&engine);
    let check = |step: &str, expected: &str| {
        let terms: Vec<_> =
            counted_bytes(&engine).iter().zip(&before).map(|(now, then)| (now.0, now.1 - then.1)).collect();
        println!("{step}: {terms:?}, {:?}", drive.counts());
        assert_eq!(terms.iter().map(|term| term.1).sum::<u64>(), drive.counts().bytes, "{step}");
        assert!(terms.iter().any(|term| term.0 == expected && term.1 > 0), "{step}");
    };
    // Work that is counted when it is admitted has reached the drive after this.
    let settle = |shard: &Shard| shard.run(shard.runtime.sleep(Duration::from_millis(1500)));

    for _ in 0..20 {
        table.overwrite(300, ITEMS);
    }
    table.write(ITEMS..2 * ITEMS, false);
    settle(&table.shard);
    check("writes", "fold");
    assert_eq!(counted_bytes(&engine)[2], before[2], "flushes read only in their classes");

    let shard = &table.shard;
    table.scan();
    for number in (0..ITEMS).step_by(100) {
        shard.run(engine.reader().get(P1, &hashed_key(number))).unwrap();
    }
    shard.run(engine.pages().probe());
    settle(shard);
    check("requests", "foreground");

    scrub(shard, DEFAULT_RATE);
    settle(shard);
    check("scrub", "scrub");

    shard.run(engine.reader().pin(P1).unwrap().items_from(&[], usize::MAX)).unwrap();
    settle(shard);
    check("snapshot", "snapshot");

    table.apply(0..ITEMS, false);
    let shard = &table.shard;
    shard.run(engine.wal().read_log(0, u64::MAX, |_, _| ()));
    settle(shard);
    check("WAL tail", "archive");

    shard.run(engine.wal().read_back(P1, Slot(1), u64::MAX)).unwrap();
    settle(shard);
    check("read-back", "read_back");
}
