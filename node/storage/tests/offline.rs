//! What is read from a stopped shard in which pages are destroyed.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::{shard::Shard, *};
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime};
use evenkeel_host::{BLOCK_BYTES, FileId};
use evenkeel_model::{KeyValue, item::outline, key::encode_key};
use evenkeel_storage::engine::offline::{OfflineShard, PageCorrector};
use evenkeel_storage::space::PageError;
use evenkeel_storage::tree::page::{KIND_INNER, KIND_RUN_LEAF, PAGE_MAGIC};
use evenkeel_storage::{Entry, Limits, Operation, RunLimits, TreeError};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const ITEMS: u64 = 400;

type Key = Rc<[u8]>;

/// A partition, and the current image of each of its items.
struct Table {
    shard: Shard,
    random: Random,
    current: BTreeMap<Key, Rc<[u8]>>,
}

#[derive(Default)]
struct Salvaged {
    /// Items that were not returned.
    missing: BTreeSet<Key>,
    named: BTreeSet<Key>,
    errors: Vec<TreeError>,
}

/// Four items share each partition key.
fn key(number: u64) -> Key {
    encode_key(&KeyValue::N((number / 4).into()), Some(&KeyValue::N(number.into()))).into()
}

impl Table {
    fn loaded(runs: RunLimits) -> Table {
        let mut config = config();
        config.pages.limits = Limits { runs, ..Limits::EAGER };
        let mut table = Table { shard: Shard::new(config), random: Random(1), current: BTreeMap::new() };
        table.shard.run(table.shard.engine.create_partition(P1, G1, b"")).unwrap();
        table.flush((0..ITEMS).map(|number| (number, true)).collect());
        table
    }

    /// Puts the items that are marked true, and deletes the others.
    fn flush(&mut self, changes: BTreeMap<u64, bool>) {
        let Table { shard: Shard { engine, runtime, disk, .. }, random, current } = self;
        for changes in Vec::from_iter(changes).chunks(20) {
            let operations = changes.iter().map(|&(number, is_put)| {
                let key = key(number);
                let mut image = outline(200).to_vec();
                if !is_put {
                    current.remove(&key);
                    return Operation::Delete { key };
                }
                image.truncate(8);
                for _ in 0..24 {
                    image.extend(random.bits().to_le_bytes());
                }
                let image = Rc::<[u8]>::from(image);
                current.insert(key.clone(), image.clone());
                Operation::Put { key, image }
            });
            let slot = engine.end(P1).slot.next();
            let entry = Entry { chosen: slot, ..entry(slot.0, operations.collect()) };
            runtime.block_on(disk, engine.append_next(P1, entry).unwrap()).unwrap();
            engine.apply_to(P1, slot);
        }
        flush_and_commit(runtime, disk, engine, P1, b"");
    }

    /// The offsets of pages, including free ones, with their kind and level.
    fn pages(&self) -> Vec<(usize, u8, u8)> {
        let content = self.shard.disk.content(FileId::Pages);
        let blocks = content.chunks(BLOCK_BYTES).enumerate();
        let pages = blocks.filter(|(_, block)| block[..4] == PAGE_MAGIC.to_le_bytes());
        pages.map(|(at, block)| (at * BLOCK_BYTES, block[6], block[7])).collect()
    }

    fn without_pages(&self, offsets: &[usize]) -> Salvaged {
        self.read(|file| offsets.iter().for_each(|&at| file[at..at + BLOCK_BYTES].fill(0)))
    }

    /// Reads a damaged copy. Every row must be current, and every other item must be reported as unknown.
    fn read(&self, damage: impl FnOnce(&mut Vec<u8>)) -> Salvaged {
        let disk = self.shard.disk.power_off();
        let mut file = disk.content(FileId::Pages);
        damage(&mut file);
        disk.set_content(FileId::Pages, file);
        let runtime = TestRuntime::new(2);
        runtime.block_on(&disk, self.salvage(&disk, &runtime))
    }

    async fn salvage(&self, disk: &MemoryDisk, runtime: &TestRuntime) -> Salvaged {
        let keys = self.shard.config.wal.keys.clone();
        let (shard, _) =
            OfflineShard::open(disk.clone(), runtime.clone(), keys, &mut |_, _| ()).await.unwrap();
        let mut salvaged = Salvaged::default();
        let mut next = Some(Vec::new());
        while let Some(lower) = next {
            let chunk = shard.read(P1, &lower, None).await;
            let is_inside = |key: &[u8]| *key >= *lower && chunk.next.as_ref().is_none_or(|end| *key < **end);
            let mut expected = self.current.clone();
            expected.retain(|key, _| is_inside(key));
            if let Err(damage) = &chunk.flushed {
                salvaged.missing.extend(expected.keys().filter(|key| damage.lacks(key)).cloned());
                expected.retain(|key, _| !damage.lacks(key));
                salvaged.named.extend(damage.uncertain.iter().map(|entry| entry.key.clone()));
                salvaged.errors.extend(damage.pages.iter().map(|page| page.error.clone()));
            }
            assert!(chunk.rows() == Vec::from_iter(expected));
            next = chunk.next;
        }
        salvaged
    }
}

fn five_changes() -> Table {
    let mut table = Table::loaded(RunLimits { base_bytes_min: 0, size_ratio_min: 0, ..RunLimits::DEFAULT });
    table.flush([(3, true), (90, true), (170, true), (250, false), (399, true)].into());
    table
}

#[test]
fn the_only_leaf_of_a_run_loses_only_keys_that_pass_its_filter() {
    let test = || {
        let mut table = five_changes();
        let (leaf, ..) = table.pages().into_iter().find(|page| page.1 == KIND_RUN_LEAF).unwrap();
        let own: BTreeSet<_> = [3, 90, 170, 250, 399].map(key).into();
        let named = table.without_pages(&[leaf]).named;
        let false_positives = &named - &own;
        assert!(named.is_superset(&own) && false_positives.len() <= 3, "{named:?}");
        table.flush([(3, true), (90, false)].into());
        let Salvaged { named, missing, .. } = table.without_pages(&[leaf]);
        assert_eq!(&named - &false_positives, [170, 250, 399].map(key).into());
        assert_eq!(&missing - &false_positives, [170, 399].map(key).into());
    };
    test();
    encrypted(test);
}

#[test]
fn no_destroyed_page_brings_back_an_older_value() {
    let mut table = Table::loaded(RunLimits { fold_percent: 60, ..RunLimits::EAGER });
    let mut kinds = BTreeSet::new();
    // The stack is read after every flush, so also between the steps of compactions and folds.
    while table.shard.engine.pages().write_counts().folds == 0 {
        let random = &mut table.random;
        let changes = (0..1 + random.below(60)).map(|_| (random.below(ITEMS + 40), !random.once_in(4)));
        let changes = changes.collect();
        table.flush(changes);
        let pages = table.pages();
        for &(at, kind, level) in &pages {
            let Salvaged { missing, errors, .. } = table.without_pages(&[at]);
            assert!(kind == KIND_INNER || missing.len() <= 45, "a leaf loses {} items", missing.len());
            if !errors.is_empty() {
                kinds.insert((kind, level));
            }
        }
        let some = pages.iter().map(|page| page.0).filter(|_| table.random.once_in(5));
        let some: Vec<_> = some.collect();
        table.without_pages(&some);
    }
    assert!(table.shard.engine.pages().write_counts().compactions > 0);
    assert_eq!(kinds, [(1, 0), (KIND_INNER, 1), (KIND_INNER, 255), (KIND_RUN_LEAF, 0)].into());
}

#[test]
fn a_flipped_bit_is_corrected_in_every_kind_of_page() {
    let test = || {
        let table = five_changes();
        let kinds: BTreeMap<_, _> =
            table.pages().into_iter().map(|(at, kind, level)| ((kind, level), at)).collect();
        assert_eq!(kinds.len(), 4);
        for at in kinds.into_values() {
            let flip = |file: &mut Vec<u8>| file[at + 100] ^= 8;
            let errors = table.read(flip).errors;
            let TreeError::Page(PageError::Corrupt { blocks, expected, .. }) = errors[0] else {
                panic!("{errors:?}")
            };
            let corrected = table.read(|file| {
                flip(file);
                let page = &mut file[at..at + blocks as usize * BLOCK_BYTES];
                assert!(PageCorrector::default().correct(page, expected));
            });
            assert!(corrected.errors.is_empty());
        }
    };
    test();
    encrypted(test);
}
