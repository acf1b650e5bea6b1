//! A table whose items have a chosen size and compressibility.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::{shard::Shard, *};
use evenkeel_host::memory::Random;
use evenkeel_model::{KeyValue, item::outline, key::encode_key};
use evenkeel_storage::{RangeQuery, RunLimits};

/// The bytes of an image, and how many of them are random.
pub type Shape = (usize, usize);

/// A partition of numbered items, with a node's limits scaled down.
pub struct Table {
    pub shard: Shard,
    pub random: Random,
    /// Items take these in turn.
    shapes: Vec<Shape>,
    key: fn(u64) -> Vec<u8>,
}

pub fn hashed_key(number: u64) -> Vec<u8> {
    encode_key(&KeyValue::N(number.into()), None)
}

pub fn sorted_key(number: u64) -> Vec<u8> {
    encode_key(&KeyValue::N(0.into()), Some(&KeyValue::N(number.into())))
}

impl Table {
    pub fn loaded(items: u64, shape: Shape, key: fn(u64) -> Vec<u8>) -> Table {
        Table::mixed(items, &[shape], key, 4 << 20)
    }

    /// Its page file grows by `step_bytes`. A small step makes those of folds small too.
    pub fn mixed(items: u64, shapes: &[Shape], key: fn(u64) -> Vec<u8>, step_bytes: u64) -> Table {
        let mut config = config();
        config.wal = WalConfig { keys: config.wal.keys, ..WalConfig::new(8 << 20, 64 << 20) };
        let runs = RunLimits {
            base_bytes_min: 0,
            size_ratio_min: 0,
            step_bytes: (step_bytes / 2).min(512 << 10),
            ..RunLimits::DEFAULT
        };
        config.pages.cache_bytes = 512 << 10;
        config.pages.step_bytes = step_bytes;
        config.pages.limits = Limits { runs, ..Limits::default() };
        let mut table = Table { shard: Shard::new(config), random: Random(1), shapes: shapes.to_vec(), key };
        table.shard.run(table.shard.engine.create_partition(P1, G1, b"")).unwrap();
        table.write(0..items, false);
        table
    }

    /// Puts or deletes items, and flushes them.
    pub fn write(&mut self, numbers: impl IntoIterator<Item = u64>, deletes: bool) {
        self.apply(numbers, deletes);
        flush_and_commit(&self.shard.runtime, &self.shard.disk, &self.shard.engine, P1, b"");
    }

    /// The same without the flush.
    pub fn apply(&mut self, numbers: impl IntoIterator<Item = u64>, deletes: bool) {
        let Table { shard: Shard { engine, runtime, disk, .. }, random, shapes, key } = self;
        let largest = shapes.iter().map(|shape| shape.0).max().unwrap();
        for numbers in Vec::from_iter(numbers).chunks(((1 << 20) / largest).min(100)) {
            let operations = numbers.iter().map(|&number| {
                let image_bytes = shapes[number as usize % shapes.len()];
                let key = key(number).into();
                let mut image = outline(image_bytes.0 as u32).to_vec();
                image.truncate(8);
                for _ in 0..image_bytes.1 / 8 {
                    image.extend(random.bits().to_le_bytes());
                }
                image.resize(image_bytes.0, 0);
                if deletes { Operation::Delete { key } } else { Operation::Put { key, image: image.into() } }
            });
            let slot = engine.end(P1).slot.next();
            let entry = Entry { chosen: slot, ..entry(slot.0, operations.collect()) };
            runtime.block_on(disk, engine.append_next(P1, entry).unwrap()).unwrap();
            engine.apply_to(P1, slot);
        }
    }

    pub fn overwrite(&mut self, count: u64, items: u64) {
        let numbers: Vec<_> = (0..count).map(|_| self.random.below(items)).collect();
        self.write(numbers, false);
    }

    pub fn runs(&self) -> usize {
        self.shard.run(self.shard.engine.reader().run_count(P1)).unwrap()
    }

    pub fn stored_bytes(&self) -> u64 {
        self.shard.engine.pages().used().used_blocks * 4096
    }

    /// What the page file takes of its file system.
    pub fn allocated_bytes(&self) -> u64 {
        let used = self.shard.engine.pages().used();
        (used.used_blocks + used.free_blocks + used.pending_blocks + used.pinned_blocks) * 4096
    }

    /// Reads all items in pages of 1 MiB, and returns their number and a hash.
    pub fn scan(&self) -> (u64, u128) {
        let mut next = Some(Vec::new());
        let mut count = 0;
        let mut hash = 0;
        while let Some(lower) = next {
            let query = RangeQuery { items_max: usize::MAX, bytes_max: 1 << 20, ..first_item(lower, None) };
            let page = self.shard.run(self.shard.engine.reader().range(P1, query)).unwrap();
            for (key, image) in &page.items {
                count += 1;
                hash ^= evenkeel_storage::tree::item_hash(key, image);
            }
            next = if page.more { page.items.last().map(|(key, _)| [&key[..], &[0]].concat()) } else { None };
        }
        (count, hash)
    }

    /// The leaves that an operation reads, from the cache or the device.
    pub fn leaves_read(&self, operation: impl Future) -> u64 {
        let before = self.shard.engine.pages().cache_counts();
        self.shard.run(operation);
        let after = self.shard.engine.pages().cache_counts();
        after.leaf_hits + after.leaf_misses - before.leaf_hits - before.leaf_misses
    }
}

pub fn first_item(lower: Vec<u8>, upper: Option<Vec<u8>>) -> RangeQuery {
    RangeQuery { lower, upper, reverse: false, items_max: 1, bytes_max: usize::MAX }
}
