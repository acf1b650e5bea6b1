//! What sorted runs and compressed leaves write and read. The model checks their results under faults.

use crate::common::{shard::Shard, table::*, *};
use evenkeel_host::Runtime;
use evenkeel_storage::RangeQuery;
use evenkeel_storage::engine::offline::OfflineShard;

#[test]
fn sparse_overwrites_write_little_and_a_read_takes_one_leaf() {
    const ITEMS: u64 = 20_000;
    let mut table = Table::loaded(ITEMS, (1024, 1024), hashed_key);
    let engine = table.shard.engine.clone();
    let loaded = table.stored_bytes();
    let before = engine.pages().write_counts().bytes;
    let mut flushes = 0;
    let mut leaves = [0, 0];
    while engine.pages().write_counts().folds < 2 {
        let written = engine.pages().write_counts().bytes;
        table.overwrite(100, ITEMS);
        assert!(engine.pages().write_counts().bytes - written < loaded / 5, "a fold takes many flushes");
        assert!(table.runs() <= 24 && table.stored_bytes() < loaded * 4 / 3);
        assert_eq!((engine.counts(P1).items, engine.counts(P1).bytes), (ITEMS, ITEMS * 1024));
        flushes += 1;
        for _ in 0..10 {
            let key = hashed_key(table.random.below(ITEMS));
            leaves[0] += table.leaves_read(engine.reader().get(P1, &key));
            leaves[1] += table.leaves_read(
                engine.reader().range(P1, first_item(key.clone(), Some([key, vec![255]].concat()))),
            );
        }
    }
    let written = (engine.pages().write_counts().bytes - before) / (flushes * 100);
    assert!(written < 7 * 1024, "{written} bytes per put");
    // A range also reads the versions that the newest one hides.
    assert!(
        leaves[0] * 10 <= flushes * 105 && leaves[1] * 10 <= flushes * 125,
        "{leaves:?} in {flushes} flushes"
    );
}

#[test]
fn a_queue_gets_no_runs() {
    let mut table = Table::loaded(2000, (200, 200), sorted_key);
    for start in (0..2000).step_by(200) {
        table.write(2000 + start..2200 + start, false);
        assert_eq!(table.runs(), 0);
    }
    table.write(0..4000, true);
    assert!(table.runs() == 0 && table.stored_bytes() < 64 << 10);
}

#[test]
fn reads_that_skip_the_tombstones_of_runs_have_them_folded() {
    let mut table = Table::loaded(20_000, (200, 200), sorted_key);
    for first in 0..5 {
        table.write((first..2000).step_by(5), true);
    }
    let engine = table.shard.engine.clone();
    let head = || table.leaves_read(engine.reader().range(P1, first_item(Vec::new(), None)));
    assert!(head() > 50);
    table.shard.start_flushing();
    for _ in 0..20 {
        head();
        table.shard.pass(1);
    }
    assert_eq!((head(), table.runs(), engine.flush_counts().flushes), (1, 0, 7));
    assert_eq!(engine.counts(P1).items, 18_000);
}

#[test]
fn compressed_leaves_are_full_and_stay_so() {
    let test = || {
        for (image_bytes, stored_max) in
            [((400, 160), 215), ((1200, 560), 700), ((1024, 1024), 1200), ((60_000, 6000), 8400)]
        {
            let items = 3_000_000 / image_bytes.0 as u64;
            let mut table = Table::loaded(items, image_bytes, hashed_key);
            assert!(
                table.stored_bytes() <= items * stored_max + (32 << 10),
                "{image_bytes:?}: {}",
                table.stored_bytes() / items
            );
            for _ in 0..8 {
                table.overwrite(items / 20, items);
            }
            assert!(
                table.stored_bytes() <= items * stored_max * 5 / 4,
                "{image_bytes:?}: {}",
                table.stored_bytes() / items
            );
        }
    };
    test();
    encrypted(test);
}

#[test]
fn a_slow_scrub_reaches_every_page_of_every_run() {
    let mut table = Table::loaded(2000, (200, 200), hashed_key);
    for _ in 0..5 {
        table.overwrite(60, 2000);
    }
    let Shard { engine, runtime, .. } = &table.shard;
    let scrub = |bytes_per_second| {
        let before = engine.scrubber().scrub_counts().pages;
        let round = engine.scrubber().scrub_once(bytes_per_second, |fault| panic!("{fault}"));
        table.shard.run(runtime.within(std::time::Duration::from_secs(3600), round)).unwrap();
        engine.scrubber().scrub_counts().pages - before
    };
    // Each flush has replaced the previous one's stack.
    let pages = engine.pages().write_counts().pages - 4;
    assert_eq!((table.runs(), scrub(1 << 30)), (5, pages));
    assert_eq!(scrub(50_000), pages, "a tree that has not changed is walked once");
}

#[test]
fn a_repeated_get_searches_no_run_and_sees_the_next_flush() {
    let mut table = Table::loaded(2000, (200, 200), hashed_key);
    let engine = table.shard.engine.clone();
    let key = hashed_key(7);
    let mut before = None;
    for _ in 0..3 {
        table.write([7], false);
        let image = table.shard.run(engine.reader().get(P1, &key)).unwrap();
        let inner_hits = engine.pages().cache_counts().inner_hits;
        assert_eq!(table.shard.run(engine.reader().get(P1, &key)).unwrap(), image);
        assert_eq!(engine.reader().try_newest(P1, &key).unwrap().image, image);
        assert_eq!(engine.pages().cache_counts().inner_hits, inner_hits);
        assert_ne!(std::mem::replace(&mut before, image), before);
    }
}

#[test]
fn a_stopped_shard_is_read_with_its_runs() {
    let mut table = Table::loaded(2000, (200, 200), hashed_key);
    for _ in 0..3 {
        table.overwrite(60, 2000);
    }
    table.write(0..60, true);
    assert_eq!(table.runs(), 4);
    let all = RangeQuery { items_max: usize::MAX, ..first_item(Vec::new(), None) };
    let expected = table.shard.run(table.shard.engine.reader().range(P1, all)).unwrap().items;
    let runtime = evenkeel_host::memory::TestRuntime::new(2);
    let disk = table.shard.disk.power_off();
    runtime.block_on(&disk, async {
        let (shard, _) =
            OfflineShard::open(disk.clone(), runtime.clone(), None, &mut |_, _| ()).await.unwrap();
        let mut items = Vec::new();
        let mut next = Some(Vec::new());
        while let Some(lower) = next {
            let chunk = shard.read(P1, &lower, None).await;
            items.extend(chunk.flushed.unwrap());
            next = chunk.next;
        }
        assert!(items.len() == 1940 && items == expected);
    });
}

/// A table with six runs, which is large enough for its shard to look for folds.
fn table_with_runs() -> Table {
    let mut table = Table::loaded(18_000, (1000, 1000), sorted_key);
    for _ in 0..6 {
        table.overwrite(100, 18_000);
    }
    assert_eq!(table.runs(), 6);
    table
}

#[test]
fn wasted_reads_fold_the_runs() {
    let table = table_with_runs();
    let reader = table.shard.engine.reader();
    let before = table.scan();
    let query = |number| table.leaves_read(reader.range(P1, first_item(sorted_key(number * 53), None)));
    table.shard.start_flushing();
    for (queries, runs) in [(50, 6), (250, 0)] {
        assert!((0..queries).map(query).sum::<u64>() >= queries * 7);
        table.shard.pass(3);
        assert_eq!(table.runs(), runs);
    }
    assert!((0..100).map(query).sum::<u64>() <= 120);
    assert!(table.scan() == before);
}

#[test]
fn idle_time_folds_the_runs_but_not_under_writes_or_a_snapshot() {
    let mut table = table_with_runs();
    table.shard = table.shard.restarted();
    table.shard.start_flushing();
    for number in 0..3 {
        table.apply([number], false);
        table.shard.pass(20);
    }
    let before = table.scan();
    let loaded = table.allocated_bytes();
    assert_eq!(table.shard.engine.pages().write_counts().pages, 0);
    let snapshot = table.shard.engine.reader().pin(P1).unwrap();
    table.shard.pass(60);
    assert!(table.runs() > 0 && table.allocated_bytes() <= loaded + (8 << 20));
    drop(snapshot);
    table.shard.pass(3);
    table.shard = table.shard.restarted();
    assert!(table.runs() == 0 && table.scan() == before);
}

#[test]
fn compression_does_not_make_folds_more_frequent() {
    let puts_until_fold = |shape| {
        let mut table = Table::loaded(8000, shape, hashed_key);
        (1..).find(|_| {
            table.overwrite(100, 8000);
            table.shard.engine.pages().write_counts().folds > 0
        })
    };
    let [plain, compressed] = [(800, 800), (800, 200)].map(|shape| puts_until_fold(shape).unwrap());
    assert!(compressed * 4 >= plain * 3, "{compressed} flushes against {plain}");
}

#[test]
fn a_queue_of_large_items_fetches_each_deleted_one_once() {
    for (reverse, flushes) in [(false, false), (true, false), (false, true)] {
        let mut table = Table::loaded(200, (100_000, 1000), sorted_key);
        let engine = table.shard.engine.clone();
        let mut leaves = 0;
        let head = || engine.reader().range(P1, RangeQuery { reverse, ..first_item(Vec::new(), None) });
        let nth_number = |taken| if reverse { 199 - taken } else { taken };
        if flushes {
            table.write([199], true);
            assert_eq!(table.runs(), 1);
            table.shard.start_flushing();
        }
        for number in (0..190).map(nth_number) {
            leaves += table
                .leaves_read(async { assert_eq!(*head().await.unwrap().items[0].0, sorted_key(number)) });
            table.apply([number], true);
            table.shard.runtime.pass(&table.shard.disk, std::time::Duration::from_millis(1));
        }
        // The deleted item, the returned one, and the one that shows that there are more. The run and the flush add two.
        assert!(leaves <= 190 * (3 + 2 * u64::from(flushes)) + 10, "{leaves} leaves");
        assert_eq!(table.stored_bytes() < 100 * 4096, flushes, "hidden bytes make a flush due");
        table.apply([nth_number(180)], false);
        for _ in 0..2 {
            assert_eq!(*table.shard.run(head()).unwrap().items[0].0, sorted_key(nth_number(180)));
            table.write([], false);
        }
    }
}
