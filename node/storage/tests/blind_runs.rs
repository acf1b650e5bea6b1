//! What blind runs read and write, how far their counts are off, and that wrong merges are still caught.

use crate::common::{table::*, *};
use evenkeel_host::Mutant;
use evenkeel_storage::{RunLimits, mutants};

/// A table whose flushes are blind, although it is small.
fn blind(items: u64, shapes: &[Shape], sample_interval: usize) -> Table {
    let mut table = Table::mixed(items, shapes, hashed_key, 4 << 20);
    let runs = &mut table.shard.config.pages.limits.runs;
    *runs = RunLimits { blind_items_min: 0, sample_interval, ..*runs };
    table.shard = table.shard.restarted();
    table.shard.engine.trees().allow_blind_runs(P1, true);
    table
}

fn counts(table: &Table) -> (u64, u64) {
    let counts = table.shard.engine.counts(P1);
    (counts.items, counts.bytes)
}

/// Waits until an idle table's runs are folded.
fn fold(table: &mut Table) {
    table.shard = table.shard.restarted();
    table.shard.start_flushing();
    table.shard.pass(40);
    assert_eq!(table.runs(), 0);
}

#[test]
fn overwrites_of_an_aged_table_take_few_large_operations() {
    const ITEMS: u64 = 24_000;
    const FLUSHED: u64 = 1000;
    let mut table = blind(ITEMS, &[(1024, 1024)], RunLimits::DEFAULT.sample_interval);
    let pages = table.shard.engine.pages().clone();
    let overwrite = |table: &mut Table, flushes| (0..flushes).for_each(|_| table.overwrite(FLUSHED, ITEMS));
    overwrite(&mut table, 24);
    let reads = pages.cache_counts();
    let writes = pages.write_counts();
    overwrite(&mut table, 14);
    let puts = (14 * FLUSHED) as f64;
    let read_count = pages.cache_counts().device_reads - reads.device_reads;
    let read_bytes = pages.cache_counts().device_read_bytes - reads.device_read_bytes;
    let write_count = pages.write_counts().writes - writes.writes;
    let write_bytes = pages.write_counts().bytes - writes.bytes;
    println!("{read_count} reads of {read_bytes} bytes, {write_count} writes of {write_bytes} bytes");
    assert!(pages.write_counts().folds >= writes.folds + 2);
    assert!((read_count + write_count) as f64 / puts <= 0.15 && read_bytes as f64 / puts <= 7000.0);
    assert!(write_bytes / write_count >= 96 << 10);
    assert_eq!(counts(&table), (ITEMS, ITEMS * 1024), "overwrites of one size are guessed without error");
    let key = hashed_key(7);
    assert_eq!(table.leaves_read(table.shard.engine.reader().get(P1, &key)), 1);
}

#[test]
fn a_table_of_a_few_memtables_takes_few_operations() {
    const ITEMS: u64 = 24_000;
    // A flush has a third of the table, and then a sixth.
    for (flushed, has_runs) in [(ITEMS / 3, false), (ITEMS / 6, true)] {
        let mut table = blind(ITEMS, &[(1024, 1024)], RunLimits::DEFAULT.sample_interval);
        table.shard.config.pages.limits.runs.size_ratio_min = RunLimits::DEFAULT.size_ratio_min;
        table.shard.config.memtable_bytes_max = 12 << 20;
        table.shard = table.shard.restarted();
        table.shard.engine.trees().allow_blind_runs(P1, true);
        let pages = table.shard.engine.pages().clone();
        let operations = || pages.cache_counts().device_reads + pages.write_counts().writes;
        let before = operations();
        for _ in 0..6 {
            table.overwrite(flushed, ITEMS);
        }
        let per_put = (operations() - before) as f64 / (6 * flushed) as f64;
        assert!(per_put <= 0.15, "{per_put} operations per put in flushes of {flushed}");
        assert_eq!(pages.write_counts().runs > 0, has_runs);
    }
}

#[test]
fn counts_are_close_and_a_fold_makes_them_exact() {
    const ITEMS: u64 = 20_000;
    // One item in a thousand is huge.
    let mut shapes = Vec::from_iter((0..999).map(|index| (200 + index % 7 * 200, 200 + index % 7 * 200)));
    shapes.push((300_000, 300_000));
    let bytes_of = |items: u64| (0..items as usize).map(|index| shapes[index % 1000].0 as u64).sum::<u64>();
    let mut table = blind(ITEMS, &shapes, 16);
    table.write(ITEMS..ITEMS + 500, false);
    assert_eq!((table.runs(), counts(&table)), (1, (ITEMS + 500, bytes_of(ITEMS + 500))), "inserts alone");
    // Hot keys, cold keys and new keys, through a compaction.
    let mut items = ITEMS + 500;
    for round in 0..13 {
        let cold = (0..50).map(|index| 1000 + round * 50 + index);
        table.write((0..100).chain(cold).chain(items..items + 100), false);
        items += 100;
    }
    let (counted_items, counted_bytes) = counts(&table);
    assert!(table.shard.engine.pages().write_counts().compactions > 0);
    assert!(counted_items.abs_diff(items) < items / 100, "{counted_items} of {items}");
    assert!(counted_bytes.abs_diff(bytes_of(items)) < bytes_of(items) / 100, "{counted_bytes}");
    fold(&mut table);
    assert_eq!(counts(&table), (items, bytes_of(items)));
}

#[test]
fn an_estimate_never_makes_a_partition_empty() {
    let mut table = blind(2000, &[(200, 200)], usize::MAX);
    // The only sample is an overwrite, so the insert is taken for one too.
    table.write((0..100).chain([5000]), false);
    assert_eq!((table.runs(), counts(&table).0), (1, 2000));
    table.apply(0..2000, true);
    let engine = table.shard.engine.clone();
    assert!(counts(&table).0 == 0 && !engine.is_empty(P1));
    table.write([], false);
    assert!(table.scan().0 == 1 && !engine.is_empty(P1));
}

#[test]
fn deletes_of_absent_keys_do_not_make_a_partition_empty() {
    let mut table = Table::loaded(1, (200, 200), hashed_key);
    let engine = table.shard.engine.clone();
    table.write([0], true);
    assert!(engine.is_empty(P1));
    table.apply([1], false);
    table.apply([2], true);
    assert!(!engine.is_empty(P1));
    table.apply([1], true);
    assert!(engine.is_empty(P1));
}

#[test]
fn a_wrong_merge_of_blind_runs_fails_its_own_check() {
    for mutant in [&[mutants::RUNS_REORDERED], &[mutants::FOLD_INTERRUPTED]] as [&'static [Mutant]; 2] {
        let mut table = blind(8000, &[(1000, 1000)], RunLimits::DEFAULT.sample_interval);
        table.shard.runtime.set_mutants(mutant);
        let engine = table.shard.engine.clone();
        let error = (0..40).find_map(|_| {
            let numbers = Vec::from_iter((0..200).map(|_| table.random.below(1000)));
            table.apply(numbers, false);
            table.shard.run(engine.trees().checkpoint(P1, b"")).err()
        });
        assert!(error.is_some_and(|error| error.to_string().contains("merged runs")), "{mutant:?}");
        assert!(engine.damage().damage(P1).is_some());
    }
}
