//! A shard that fills its disk, with a node's sizes scaled down: deletes free space, and free space can be used.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::{shard::Shard, *};
use evenkeel_host::{
    FileId, Runtime,
    memory::{Faults, Random},
};
use evenkeel_model::changes::{Cause, Change};
use evenkeel_model::item::{outline, system_row_image};
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{KeyValue, PartitionId, TableId, key::encode_key};
use evenkeel_storage::space::PageKind;
use evenkeel_storage::{
    EngineConfig, Entry, Fullness, Limits, Operation, Purpose, RangeQuery, Refused, RunLimits, Source,
    WalConfig, item_hash,
};
use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};

const MIB: u64 = 1 << 20;
const PARTITIONS: u64 = 8;
const DISK_BYTES: u64 = 28 * MIB;
const ITEM_BYTES: usize = 3000;

/// What limits the page file.
#[derive(Clone, Copy, Debug)]
enum Limit {
    None,
    Configured,
    /// The WAL shares the space.
    FileSystem,
}

fn scaled_config(limit: Limit) -> EngineConfig {
    let mut config = config();
    let wal = WalConfig { keys: config.wal.keys, ..WalConfig::new(8 * MIB, 256 * MIB) };
    config.wal = WalConfig { segment_bytes: MIB, frame_bytes: 64 << 10, frame_bytes_max: 512 << 10, ..wal };
    if !matches!(limit, Limit::FileSystem) {
        config.wal.wal_bytes_max = 8 * MIB;
    }
    let runs = RunLimits { base_bytes_min: MIB / 4, step_bytes: MIB / 8, ..RunLimits::DEFAULT };
    config.memtable_bytes_max = MIB;
    config.pages.step_bytes = MIB;
    config.pages.cache_bytes = 2 * MIB;
    config.pages.limits = Limits { runs, ..Limits::default() };
    if let Limit::Configured = limit {
        config.pages.bytes_max = DISK_BYTES;
    }
    config
}

/// Numbered, incompressible items in several partitions.
struct Table {
    shard: Shard,
    random: Random,
    item_bytes: usize,
    has_state: Rc<Cell<bool>>,
    /// The hashes of the items that exist.
    model: BTreeMap<u64, u128>,
    next_number: u64,
}

fn partition_of(number: u64) -> PartitionId {
    PartitionId(1 + number % PARTITIONS)
}

fn key_of(number: u64) -> Rc<[u8]> {
    encode_key(&KeyValue::N(number.into()), None).into()
}

/// Flushes as a node does. Each flush writes deduplication state, whose size varies up to a quarter of a growth step.
fn start_flushing(shard: &Shard, has_state: &Rc<Cell<bool>>) {
    let engine = shard.engine.clone();
    let runtime = shard.runtime.clone();
    let has_state = Rc::clone(has_state);
    let state_bytes = shard.config.pages.step_bytes / 4;
    shard.runtime.spawn(async move {
        while let Some(due) = engine.schedule().checkpoints_due().await {
            let mut failed = false;
            for id in due {
                let bytes = state_bytes / 2 + runtime.random() % (state_bytes / 2 + 1);
                let state = vec![1; if has_state.get() { bytes as usize } else { 0 }];
                failed |= engine.trees().checkpoint(id, &state).await.is_err();
            }
            failed |= engine.committer().commit_checkpoint().await.is_err()
                || engine.reclaimer().step().await.is_err();
            if failed {
                runtime.sleep(Duration::from_millis(100)).await;
            }
        }
    });
}

impl Table {
    fn new(limit: Limit, item_bytes: usize) -> Table {
        let table = Table::with_config(scaled_config(limit), item_bytes);
        if let Limit::FileSystem = limit {
            let capacity_bytes = Some(DISK_BYTES + 16 * MIB);
            table.shard.disk.set_faults(Faults { capacity_bytes, ..Faults::default() });
        }
        table
    }

    fn with_config(config: EngineConfig, item_bytes: usize) -> Table {
        let shard = Shard::new(config);
        for number in 0..PARTITIONS {
            shard.run(shard.engine.create_partition(partition_of(number), G1, b"")).unwrap();
        }
        let has_state = Rc::new(Cell::new(true));
        start_flushing(&shard, &has_state);
        Table { shard, random: Random(1), item_bytes, has_state, model: BTreeMap::new(), next_number: 0 }
    }

    fn entry(&self, number: u64, operation: Operation) -> Entry {
        self.entry_of(number, vec![operation])
    }

    fn entry_of(&self, number: u64, operations: Vec<Operation>) -> Entry {
        let slot = self.shard.engine.end(partition_of(number)).slot.next();
        Entry { chosen: slot, ..entry(slot.0, operations) }
    }

    fn image(&mut self) -> Rc<[u8]> {
        let mut image = outline(self.item_bytes as u32).to_vec();
        while image.len() < self.item_bytes {
            image.extend(self.random.bits().to_le_bytes());
        }
        image.into()
    }

    /// Writes an entry, and retries for up to `timeout` as a client does.
    fn write(&self, number: u64, operation: Operation, timeout: Duration) -> Result<(), Refused> {
        self.write_all(number, vec![operation], timeout)
    }

    fn write_all(&self, number: u64, operations: Vec<Operation>, timeout: Duration) -> Result<(), Refused> {
        let Shard { engine, runtime, disk, .. } = &self.shard;
        let id = partition_of(number);
        let entry = self.entry_of(number, operations);
        let mut waited = Duration::ZERO;
        let durable = loop {
            match engine.append_next(id, entry.clone()) {
                Ok(durable) => break durable,
                Err(refused) if waited >= timeout => return Err(refused),
                Err(_) => runtime.pass(disk, Duration::from_millis(20)),
            }
            waited += Duration::from_millis(20);
        };
        engine.apply_to(id, entry.slot);
        // Several writes share a frame.
        if number.is_multiple_of(8) {
            self.shard.run(durable).unwrap();
        }
        Ok(())
    }

    fn put(&mut self, number: u64) -> Result<(), Refused> {
        let key = key_of(number);
        let image = self.image();
        let hash = item_hash(&key, &image);
        self.write(number, Operation::Put { key, image }, Duration::from_secs(3))?;
        self.model.insert(number, hash);
        Ok(())
    }

    /// Puts new items until the disk is full, and returns their number.
    fn fill(&mut self) -> u64 {
        let first = self.next_number;
        while self
            .put(self.next_number)
            .inspect_err(|refused| assert_eq!(*refused, Refused::DiskFull))
            .is_ok()
        {
            self.next_number += 1;
        }
        self.next_number - first
    }

    fn shuffled(&mut self) -> Vec<u64> {
        let mut numbers: Vec<_> = self.model.keys().map(|&number| (self.random.bits(), number)).collect();
        numbers.sort_unstable();
        numbers.into_iter().map(|(_, number)| number).collect()
    }

    /// Deletes random items, and returns their number.
    fn delete_percent(&mut self, percent: usize) -> u64 {
        let numbers = self.shuffled();
        let deleted = &numbers[..numbers.len() * percent / 100];
        for (count, &number) in deleted.iter().enumerate() {
            let written =
                self.write(number, Operation::Delete { key: key_of(number) }, Duration::from_millis(200));
            assert_eq!(written, Ok(()), "after {count} of {} deletes", deleted.len());
            self.model.remove(&number);
        }
        deleted.len() as u64
    }

    fn used_bytes(&self) -> u64 {
        self.shard.engine.pages().used().used_blocks * 4096
    }

    fn written_bytes(&self) -> u64 {
        self.shard.engine.pages().write_counts().bytes
    }

    /// On a file system that is full, apart from what the shard has returned to it.
    fn available_bytes(&self) -> u64 {
        self.shard.engine.available_bytes(self.shard.engine.pages().used().returned_blocks * 4096)
    }

    fn restart(&mut self) {
        let restarted = self.shard.restarted();
        std::mem::replace(&mut self.shard, restarted).runtime.stop();
    }

    /// Compares all items with the model, after a power cut.
    fn check_items(&self) {
        self.shard.run(self.shard.engine.until_written()).unwrap();
        let shard = self.shard.restarted();
        let mut found = BTreeMap::new();
        for id in (0..PARTITIONS).map(partition_of) {
            let mut next = Some(Vec::new());
            while let Some(lower) = next {
                let query =
                    RangeQuery { lower, upper: None, reverse: false, items_max: 500, bytes_max: usize::MAX };
                let page = shard.run(shard.engine.reader().range(id, query)).unwrap();
                next =
                    if page.more { page.items.last().map(|(key, _)| [key, &[0][..]].concat()) } else { None };
                found.extend(
                    page.items.into_iter().map(|(key, image)| (key.clone(), item_hash(&key, &image))),
                );
            }
        }
        let expected: BTreeMap<_, _> =
            self.model.iter().map(|(&number, &hash)| (key_of(number), hash)).collect();
        assert!(found == expected, "{} items instead of {}", found.len(), expected.len());
        shard.runtime.stop();
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        self.shard.runtime.stop();
    }
}

fn deletes_make_space_for_new_items(limit: Limit, item_bytes: usize) {
    let mut table = Table::new(limit, item_bytes);
    let engine = table.shard.engine.clone();
    table.fill();
    let used = table.used_bytes();
    let written = table.written_bytes();
    table.shard.pass(20);
    assert!(engine.is_disk_full() && table.available_bytes() == 0);
    assert!(used > table.shard.disk.allocated_bytes(FileId::Pages) * 7 / 10, "{used} bytes are in use");
    assert!(table.written_bytes() == written, "an idle shard writes nothing");

    let deleted = table.delete_percent(60);
    table.shard.pass(20);
    let available = table.available_bytes();
    let written = table.written_bytes() - written;
    assert!(!engine.is_disk_full() && available > used / 4, "{available} of {used} bytes are available");
    assert!(written < 2 * used, "{written} bytes were written");
    table.check_items();

    let refilled = table.fill();
    assert!(refilled > deleted * 9 / 10, "{refilled} items fit after {deleted} deletes");
    assert!(engine.flush_counts().failed <= 5, "{:?}", engine.flush_counts());
    table.check_items();
}

#[test]
fn deletes_free_a_page_file_at_its_limit() {
    deletes_make_space_for_new_items(Limit::Configured, ITEM_BYTES);
}

#[test]
fn deletes_free_a_full_file_system() {
    deletes_make_space_for_new_items(Limit::FileSystem, ITEM_BYTES);
}

#[test]
fn deletes_of_large_encrypted_items_free_a_full_disk() {
    encrypted(|| deletes_make_space_for_new_items(Limit::Configured, 40_000));
}

#[test]
fn overwrites_do_not_fragment_the_page_file() {
    let mut table = Table::new(Limit::None, ITEM_BYTES);
    for number in 0..5000 {
        table.put(number).unwrap();
    }
    let mut used = 0;
    let mut count = 0;
    for _ in 0..2 {
        for number in table.shuffled() {
            table.put(number).unwrap();
            used += table.used_bytes();
            count += 1;
        }
    }
    let file = table.shard.disk.allocated_bytes(FileId::Pages);
    let used = used / count;
    // The reserve, twice the memtables, and a growth step.
    assert!(file <= used * 10 / 7 + 7 * MIB, "{file} bytes for {used} in use");
    table.check_items();
}

/// A file whose gaps have at most 24 blocks, which fit no state and no large item.
fn fragmented_table(item_bytes: usize) -> Table {
    let mut table = Table::new(Limit::Configured, ITEM_BYTES);
    let pages = table.shard.engine.pages().clone();
    let mut gaps = pages.batch();
    let mut data = pages.batch();
    let gaps = table.shard.run(async {
        let mut page = |blocks| vec![1; (8 + table.random.below(blocks) as usize) * 4096];
        while gaps.write(&page(16), PageKind::Leaf).await.is_ok()
            && data.write(&page(16), PageKind::Leaf).await.is_ok()
        {}
        drop(data.finish().await.unwrap());
        gaps.finish().await.unwrap()
    });
    table.has_state.set(false);
    table.fill();
    drop(gaps);
    table.item_bytes = item_bytes;
    table
}

fn fill_fragmented(item_bytes: usize, percent_min: u64) {
    let mut table = fragmented_table(item_bytes);
    let engine = table.shard.engine.clone();
    table.has_state.set(true);
    let available = engine.available_bytes(u64::MAX);
    let used = table.used_bytes();
    table.fill();
    let taken = table.used_bytes() - used;
    assert!(
        available > DISK_BYTES / 3 && taken >= available * percent_min / 100,
        "{taken} of {available} bytes were used"
    );
    assert_eq!(
        engine.statistics().memtable_bytes,
        0,
        "{:?}, {:?}",
        engine.flush_counts(),
        engine.pages().used()
    );
    table.check_items();
}

#[test]
fn the_space_that_a_fragmented_file_reports_can_be_used() {
    fill_fragmented(ITEM_BYTES, 90);
}

#[test]
fn large_items_fit_into_a_fragmented_file() {
    encrypted(|| fill_fragmented(100_000, 75));
}

#[test]
fn a_follower_reports_a_lack_of_long_runs_before_it_rejects_a_large_item() {
    let mut table = fragmented_table(100_000);
    let engine = table.shard.engine.clone();
    let id = partition_of(0);
    let mut accepted = 0;
    while engine.disk_report().fullness == Fullness::HasSpace {
        let number = PARTITIONS * (table.next_number + accepted);
        let image = table.image();
        let entry = table.entry(number, Operation::Put { key: key_of(number), image });
        if let Err(refused) = engine.admits_from(Source::Leader, id, [&entry]) {
            assert!(matches!(refused, Refused::MemtableFull { .. }), "{refused:?} after {accepted} puts");
            table.shard.pass(1);
            continue;
        }
        let slot = entry.slot;
        let checksum = entry.checksum(id, G1, engine.end(id).checksum);
        table.shard.run(engine.append(id, entry, checksum).unwrap()).unwrap();
        engine.apply_to(id, slot);
        accepted += 1;
    }
    let available = table.available_bytes();
    assert!(available > DISK_BYTES / 8, "{available} bytes are available after {accepted} puts");
    table.shard.pass(20);
    assert_eq!(engine.disk_report().fullness, Fullness::HasSpace, "{:?}", engine.pages().used());
}

#[test]
fn power_cuts_and_snapshots_only_delay_the_freeing_of_space() {
    let mut table = Table::new(Limit::Configured, ITEM_BYTES);
    table.fill();
    let engine = table.shard.engine.clone();
    let snapshots: Vec<_> =
        (0..PARTITIONS).map(|number| engine.reader().pin(partition_of(number)).unwrap()).collect();
    let deleted = table.delete_percent(40);
    table.shard.pass(5);
    assert!(engine.is_disk_full() && engine.statistics().memtable_bytes == 0);
    let first = table.shard.run(snapshots[0].items_from(b"", 1 << 20)).unwrap();
    assert!(first.items.len() > 300);
    drop((snapshots, engine));

    for _ in 0..4 {
        table.restart();
        start_flushing(&table.shard, &table.has_state);
        let Shard { engine, runtime, disk, .. } = &table.shard;
        let mut steps = 0;
        let bytes = MIB / 2 + table.random.below(MIB);
        disk.hold_all();
        disk.set_automatic(false);
        disk.set_faults(Faults::crashes_only(bytes));
        while engine.pages().write_counts().bytes < bytes {
            runtime.run_ready();
            runtime.step(disk);
            steps += 1;
            assert!(steps < 10_000, "no fold has started");
        }
    }
    table.shard.disk.set_faults(Faults::default());
    table.check_items();
    assert!(table.fill() > deleted * 8 / 10);
}

#[test]
fn a_restarted_shard_frees_space_on_a_full_file_system_before_it_needs_any() {
    let mut table = Table::new(Limit::FileSystem, ITEM_BYTES);
    table.fill();
    let full = table.used_bytes();
    // With this much free, the file does not try to grow.
    table.delete_percent(25);
    table.shard.pass(10);
    table.shard.run(table.shard.engine.until_written()).unwrap();
    table.restart();

    table.delete_percent(60);
    for id in (0..PARTITIONS).map(partition_of) {
        table.shard.run(table.shard.engine.trees().checkpoint(id, b"")).unwrap();
    }
    start_flushing(&table.shard, &table.has_state);
    table.shard.pass(20);
    assert!(table.used_bytes() < full / 2, "{} of {full} bytes are still in use", table.used_bytes());
}

#[test]
fn a_few_deletes_free_a_file_that_accepts_puts_but_is_nearly_full() {
    let mut config = scaled_config(Limit::Configured);
    // The reserve is then small beside the data, as on a real disk.
    config.pages.step_bytes = MIB / 2;
    let mut table = Table::with_config(config, 40_000);
    table.has_state.set(false);
    table.fill();
    let engine = table.shard.engine.clone();
    // One partition at a time, because a fold needs a sixteenth of its items deleted.
    for first in 0..PARTITIONS {
        for number in (0..10).map(|at| first + at * PARTITIONS) {
            table.write(number, Operation::Delete { key: key_of(number) }, Duration::from_secs(1)).unwrap();
        }
        table.shard.pass(10);
    }
    let available = table.available_bytes();
    let used = table.used_bytes();
    assert!(
        !engine.is_disk_full() && available > used / 16,
        "{available} bytes are available, {used} in use"
    );
}

#[test]
fn deletes_that_take_little_memory_free_their_space_without_further_writes() {
    let mut table = Table::new(Limit::Configured, 40_000);
    table.fill();
    table.delete_percent(30);
    table.shard.pass(10);
    let used = table.used_bytes();
    table.delete_percent(80);
    table.shard.pass(10);
    assert!(table.used_bytes() < used / 2, "{} of {used} bytes are still in use", table.used_bytes());
}

#[test]
fn the_reserve_is_closed_to_loads_and_half_open_to_a_follower() {
    let mut table = Table::new(Limit::Configured, ITEM_BYTES);
    table.fill();
    let engine = table.shard.engine.clone();
    let mut items =
        Vec::from_iter((0..900u32).map(|number| (Rc::from(number.to_be_bytes()), table.image()))).into_iter();
    assert!(table.shard.run(engine.trees().load_content(PartitionId(99), async || items.next())).is_err());
    let id = partition_of(0);
    let mut accepted = 0;
    loop {
        let number = PARTITIONS * (table.next_number + accepted);
        let key = key_of(number);
        let image = table.image();
        let hash = item_hash(&key, &image);
        let entry = table.entry(number, Operation::Put { key, image });
        if engine.admits_from(Source::Leader, id, [&entry]).is_err() {
            table.shard.pass(3);
            if engine.admits_from(Source::Leader, id, [&entry]).is_err() {
                break;
            }
        }
        let slot = entry.slot;
        let checksum = entry.checksum(id, G1, engine.end(id).checksum);
        table.shard.run(engine.append(id, entry, checksum).unwrap()).unwrap();
        engine.apply_to(id, slot);
        table.model.insert(number, hash);
        accepted += 1;
    }
    assert!((310..1000).contains(&accepted), "{accepted} puts");
    let deleted = table.delete_percent(30);
    table.shard.pass(10);
    assert!(table.fill() + accepted > deleted * 8 / 10);
    table.check_items();
}

/// A shard without a margin whose memtable does not fit into its page file.
fn overfull_shard(memtable_bytes_max: u64) -> Shard {
    let mut config = scaled_config(Limit::None);
    config.memtable_bytes_max = memtable_bytes_max;
    let shard = Shard::new(config);
    shard.run(shard.engine.create_partition(P1, G1, b"")).unwrap();
    let mut random = Random(1);
    for key in 0..400 {
        let image: Vec<u8> = (0..500).flat_map(|_| random.bits().to_le_bytes()).collect();
        let slot = shard.engine.end(P1).slot.next();
        shard.run(shard.engine.append_next(P1, put(slot.0, &format!("{key:05}"), &image)).unwrap()).unwrap();
        shard.engine.apply_to(P1, slot);
    }
    shard.disk.set_full(true);
    shard
}

#[test]
fn a_flush_that_cannot_fit_is_not_repeated_at_once() {
    let shard = overfull_shard(64 * MIB);
    let flush = || shard.run(shard.engine.trees().checkpoint(P1, b""));
    for _ in 0..40 {
        assert!(flush().is_err());
        shard.runtime.pass(&shard.disk, Duration::from_millis(10));
    }
    // An ordinary flush and a minimal one.
    let written = shard.engine.pages().write_counts().bytes;
    assert!(written <= 2 * shard.disk.allocated_bytes(FileId::Pages), "{written} bytes were written");
    shard.disk.set_full(false);
    flush().unwrap();
    assert_eq!(shard.items(P1).len(), 400);
}

#[test]
fn failing_flushes_back_off_until_a_drop_frees_the_shard() {
    let shard = overfull_shard(2 * MIB);
    let engine = &shard.engine;
    start_flushing(&shard, &Rc::new(Cell::new(false)));
    shard.pass(10);
    let written = engine.pages().write_counts().bytes;
    assert!(written < 15 * MIB, "{written} bytes were written: {:?}", engine.flush_counts());
    assert!(engine.is_disk_full());
    let row = put(1, "k", b"v");
    assert_eq!(engine.admits(P1, [&row]), Err(Refused::DiskFull));
    assert_eq!(engine.admits_from(Source::Leader, P1, [&row]), Ok(()), "the signal comes early");

    shard.run(engine.drop_partition(P1, G1)).unwrap();
    shard.pass(3);
    assert!(!engine.is_disk_full(), "{:?}", engine.statistics());
    shard.runtime.stop();
}

fn system_key(kind: SystemRow, number: u64) -> Rc<[u8]> {
    SystemRange::of(&[]).key(kind, &number.to_be_bytes()).into()
}

fn system_put(kind: SystemRow, number: u64) -> Operation {
    Operation::Put { key: system_key(kind, number), image: system_row_image(&[0; 8]).into() }
}

/// The delete of an item with its change, which is in no stream if `stream` is 0. `copy` is the whole old item.
fn delete_with_change(number: u64, stream: u64, copy: Option<&[u8]>) -> Vec<Operation> {
    let key = key_of(number);
    let change = Change {
        cause: Cause::Request,
        stream,
        index: TableId::default(),
        key: &key,
        old: Some(copy.unwrap_or_default()),
        old_is_whole: copy.is_some(),
        new: None,
        new_is_whole: false,
    };
    let image = change.encode().into();
    vec![Operation::Delete { key }, Operation::Put { key: system_key(SystemRow::Change, number), image }]
}

#[test]
fn a_full_disk_rejects_copies_into_a_stream_and_takes_the_deletes_of_an_indexed_table() {
    let mut table = Table::new(Limit::Configured, ITEM_BYTES);
    table.fill();
    let engine = table.shard.engine.clone();
    let image = table.image();
    let end = engine.end(partition_of(0));
    let copied = table.write_all(0, delete_with_change(0, 1, Some(&image)), Duration::from_secs(1));
    assert_eq!(copied, Err(Refused::StreamFull));
    assert_eq!(engine.end(partition_of(0)), end);

    let timeout = Duration::from_secs(3);
    for number in table.shuffled().into_iter().step_by(3) {
        assert_eq!(table.write_all(number, delete_with_change(number, 0, None), timeout), Ok(()));
        let trim = Operation::Delete { key: system_key(SystemRow::Change, number) };
        assert_eq!(table.write(number, trim, timeout), Ok(()));
        table.model.remove(&number);
    }
    table.shard.pass(20);
    assert!(!engine.is_disk_full(), "{:?}", engine.pages().used());
    assert_eq!(engine.admits(P1, [&entry(1, delete_with_change(0, 1, Some(&image)))]), Ok(()));
    table.check_items();
}

#[test]
fn reservations_displace_what_frees_the_least_first_and_never_the_catalogue() {
    let mut table = Table::new(Limit::Configured, ITEM_BYTES);
    table.fill();
    let engine = table.shard.engine.clone();
    table.shard.run(engine.create_partition(PartitionId::CATALOGUE, G1, b"")).unwrap();
    let item = put(1, "k", &[1; 100]);
    let trim = vec![Operation::Delete { key: key_of(0) }, system_put(SystemRow::Head, 0)];
    let ladder = [
        (Source::Upstream, Purpose::Put, item.clone()),
        (Source::Proposal, Purpose::StreamKeys, entry(1, delete_with_change(0, 1, None))),
        (Source::Proposal, Purpose::Delete, entry(1, vec![system_put(SystemRow::Prepared, 0)])),
        (Source::Proposal, Purpose::Free, entry(1, trim)),
    ];
    assert_eq!(engine.admits_reservation(P1, Purpose::Put, MIB), Err(Refused::DiskFull));
    assert_eq!(engine.admits_reservation(P1, Purpose::StreamCopy, MIB), Err(Refused::StreamFull));
    assert_eq!(engine.admits_reservation(P1, Purpose::Delete, 4096), Ok(()));

    let mut reserved = 0;
    for (source, purpose, entry) in &ladder {
        assert_eq!(Purpose::of(entry), *purpose);
        assert_eq!(engine.admits_from(*source, P1, [entry]), Ok(()), "{purpose:?}, {reserved} are reserved");
        while engine.admits_from(*source, P1, [entry]).is_ok() {
            reserved += 4096;
            assert!(reserved < DISK_BYTES, "{purpose:?} has no limit");
            engine.set_reserved(P2, reserved);
        }
    }
    engine.set_reserved(P2, DISK_BYTES);
    assert_eq!(engine.admits(PartitionId::CATALOGUE, [&item]), Ok(()));
    assert_eq!(engine.admits(P1, [&entry(1, vec![system_put(SystemRow::Cursor, 0)])]), Ok(()));
    assert_eq!(engine.admits_from(Source::Decided, P2, [&item]), Ok(()));
    assert_eq!(engine.admits_from(Source::Leader, P2, [&item]), Ok(()));

    table.shard.run(engine.drop_partition(P2, G1)).unwrap();
    table.shard.pass(3);
    assert_eq!(engine.admits(P1, [&item]), Ok(()), "the partition's pages and reservation are free");
}

#[test]
fn tombstones_exceed_the_memtable_budget_by_a_bounded_amount() {
    const BUDGET_BYTES: u64 = 256 << 10;
    let shard = Shard::new(EngineConfig { memtable_bytes_max: BUDGET_BYTES, ..config() });
    let engine = &shard.engine;
    // Only a partition with a tree keeps tombstones.
    shard.fill(P1, 2);
    shard.run(engine.create_partition(PartitionId::CATALOGUE, G1, b"")).unwrap();
    let mut numbers = 0..;
    let refused = loop {
        let deletes = numbers.by_ref().take(50).map(|number| Operation::Delete { key: key_of(number) });
        let slot = engine.end(P1).slot.next();
        match engine.append_next(P1, entry(slot.0, deletes.collect())) {
            Ok(durable) => shard.run(durable).unwrap(),
            Err(refused) => break refused,
        }
        engine.apply_to(P1, slot);
    };
    let used = engine.statistics().memtable_bytes;
    assert!(matches!(refused, Refused::MemtableFull { .. }), "{refused:?}");
    assert!((BUDGET_BYTES..=BUDGET_BYTES * 9 / 8).contains(&used), "{used} bytes");
    assert_eq!(engine.admits(P1, [&entry(1, vec![system_put(SystemRow::Head, 0)])]), Ok(()));
    assert_eq!(engine.admits(PartitionId::CATALOGUE, [&put(1, "k", &[1; 15_000])]), Ok(()));
}

#[test]
fn a_wal_that_deletes_have_filled_takes_heads_and_then_the_catalogue() {
    let shard = Shard::new(scaled_config(Limit::None));
    let engine = &shard.engine;
    for id in [P1, PartitionId::CATALOGUE] {
        shard.run(engine.create_partition(id, G1, b"")).unwrap();
    }
    shard.disk.set_full(true);
    let delete = Operation::Delete { key: key_of(0) };
    let row = Operation::Put { key: key_of(0), image: Rc::from([1; 100]) };
    for (id, operation) in [(P1, delete), (P1, system_put(SystemRow::Head, 0)), (PartitionId::CATALOGUE, row)]
    {
        let first = engine.end(id).slot.next();
        let mut slot = first;
        while let Ok(durable) = engine.append_next(id, entry(slot.0, vec![operation.clone()])) {
            shard.run(durable).unwrap();
            engine.apply_to(id, slot);
            slot = slot.next();
        }
        assert!(slot > first, "{operation:?} was rejected: {:?}", engine.statistics());
    }
    shard.run(engine.drop_partition(P1, G1)).unwrap();
}

#[test]
fn the_available_bytes_exclude_only_the_reserve_that_the_file_can_reach() {
    let mut config = config();
    config.pages.step_bytes = 16 * MIB;
    let available = Shard::new(config).engine.available_bytes(80 * MIB);
    // The reserve is half of the data.
    assert!((48 * MIB..54 * MIB).contains(&available), "{available} bytes");
}
