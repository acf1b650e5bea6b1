//! What sorted runs and compressed leaves write and read. The model checks their results under faults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::{shard::Shard, *};
use evenkeel_host::{Runtime, memory::Random};
use evenkeel_model::{KeyValue, item::outline, key::encode_key};
use evenkeel_storage::engine::offline::OfflineShard;
use evenkeel_storage::{Entry, Limits, Operation, RangeQuery, RunLimits};

/// A partition of numbered items, with a node's limits scaled down.
struct Table {
    shard: Shard,
    random: Random,
    /// Bytes of an image, and how many of them are random.
    image_bytes: (usize, usize),
    key: fn(u64) -> Vec<u8>,
}

fn hashed_key(number: u64) -> Vec<u8> {
    encode_key(&KeyValue::N(number.into()), None)
}

fn sorted_key(number: u64) -> Vec<u8> {
    encode_key(&KeyValue::N(0.into()), Some(&KeyValue::N(number.into())))
}

impl Table {
    fn loaded(items: u64, image_bytes: (usize, usize), key: fn(u64) -> Vec<u8>) -> Table {
        let mut config = config();
        config.wal = evenkeel_storage::WalConfig {
            keys: config.wal.keys,
            ..evenkeel_storage::WalConfig::new(8 << 20, 64 << 20)
        };
        let runs =
            RunLimits { base_bytes_min: 0, size_ratio_min: 0, step_bytes: 512 << 10, ..RunLimits::DEFAULT };
        (config.pages.cache_bytes, config.pages.step_bytes) = (512 << 10, 4 << 20);
        config.pages.limits = Limits { runs, ..Limits::default() };
        let mut table = Table { shard: Shard::new(config), random: Random(1), image_bytes, key };
        table.shard.run(table.shard.engine.create_partition(P1, G1, b"")).unwrap();
        table.write(0..items, false);
        table
    }

    /// Puts or deletes items, and flushes them.
    fn write(&mut self, numbers: impl IntoIterator<Item = u64>, deletes: bool) {
        let Table { shard: Shard { engine, runtime, disk, .. }, random, image_bytes, key } = self;
        for numbers in Vec::from_iter(numbers).chunks(100) {
            let operations = numbers.iter().map(|&number| {
                let (key, mut image) = (key(number).into(), outline(image_bytes.0 as u32).to_vec());
                image.truncate(8);
                (0..image_bytes.1 / 8).for_each(|_| image.extend(random.bits().to_le_bytes()));
                image.resize(image_bytes.0, 0);
                if deletes { Operation::Delete { key } } else { Operation::Put { key, image: image.into() } }
            });
            let slot = engine.end(P1).slot.next();
            let entry = Entry { chosen: slot, ..entry(slot.0, operations.collect()) };
            runtime.block_on(disk, engine.append_next(P1, entry).unwrap()).unwrap();
            engine.apply_to(P1, slot);
        }
        flush_and_commit(runtime, disk, engine, P1, b"");
    }

    fn overwrite(&mut self, count: u64, items: u64) {
        let numbers: Vec<_> = (0..count).map(|_| self.random.below(items)).collect();
        self.write(numbers, false);
    }

    fn runs(&self) -> usize {
        self.shard.run(self.shard.engine.reader().run_count(P1)).unwrap()
    }

    fn stored_bytes(&self) -> u64 {
        self.shard.engine.pages().used().used_blocks * 4096
    }

    /// The leaves that an operation reads, from the cache or the device.
    fn leaves_read(&self, operation: impl Future) -> u64 {
        let before = self.shard.engine.pages().cache_counts();
        self.shard.run(operation);
        let after = self.shard.engine.pages().cache_counts();
        after.leaf_hits + after.leaf_misses - before.leaf_hits - before.leaf_misses
    }
}

fn first_item(lower: Vec<u8>, upper: Option<Vec<u8>>) -> RangeQuery {
    RangeQuery { lower, upper, reverse: false, items_max: 1, bytes_max: usize::MAX }
}

#[test]
fn sparse_overwrites_write_little_and_a_read_takes_one_leaf() {
    const ITEMS: u64 = 20_000;
    let mut table = Table::loaded(ITEMS, (1024, 1024), hashed_key);
    let (engine, loaded) = (table.shard.engine.clone(), table.stored_bytes());
    let (before, mut flushes, mut leaves) = (engine.pages().write_counts().bytes, 0, [0, 0]);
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
    (0..5).for_each(|first| table.write((first..2000).step_by(5), true));
    let engine = table.shard.engine.clone();
    let head = || table.leaves_read(engine.reader().range(P1, first_item(Vec::new(), None)));
    assert!(head() > 50);
    table.shard.start_flushing();
    for _ in 0..20 {
        head();
        table.shard.pass(1);
    }
    assert_eq!((head(), table.runs(), engine.flush_counts().merges), (1, 0, 7));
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
            (0..8).for_each(|_| table.overwrite(items / 20, items));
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
    (0..5).for_each(|_| table.overwrite(60, 2000));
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
    assert!(scrub(50_000) > pages);
}

#[test]
fn a_repeated_get_searches_no_run_and_sees_the_next_flush() {
    let mut table = Table::loaded(2000, (200, 200), hashed_key);
    let (engine, key) = (table.shard.engine.clone(), hashed_key(7));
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
    (0..3).for_each(|_| table.overwrite(60, 2000));
    table.write(0..60, true);
    assert_eq!(table.runs(), 4);
    let all = RangeQuery { items_max: usize::MAX, ..first_item(Vec::new(), None) };
    let expected = table.shard.run(table.shard.engine.reader().range(P1, all)).unwrap().items;
    let (runtime, disk) = (evenkeel_host::memory::TestRuntime::new(2), table.shard.disk.power_off());
    runtime.block_on(&disk, async {
        let (shard, _) =
            OfflineShard::open(disk.clone(), runtime.clone(), None, &mut |_, _| ()).await.unwrap();
        let (mut items, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(lower) = next {
            let chunk = shard.read(P1, &lower, None).await;
            items.extend(chunk.flushed.unwrap());
            next = chunk.next;
        }
        assert!(items.len() == 1940 && items == expected);
    });
}
