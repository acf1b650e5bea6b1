//! Scans of replicas whose sorted runs are damaged.

use super::*;
use crate::inspect::ReadOnlyDisk;
use crate::recover::block_on;
use crate::recover::ranges::choose;
use crate::recover::survivors::Replica;
use crate::recover::transactions::History;
use Kind::*;
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime};
use evenkeel_host::{BLOCK_BYTES, FileId};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::key::encode_key;
use evenkeel_model::{
    ClusterId, Generation, KeyValue, NodeId, PartitionId, ShardId, Timestamp, item::outline,
};
use evenkeel_storage::testing::{TestEngine, flush_and_commit, open};
use evenkeel_storage::tree::page::{KIND_LEAF, KIND_RUN_LEAF, PAGE_MAGIC};
use evenkeel_storage::{EngineConfig, Entry, Limits, Operation, PageSettings, RunLimits, WalConfig};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::rc::Rc;
use tempfile::TempDir;

const ID: PartitionId = PartitionId::CATALOGUE;
const ITEMS: u64 = 300;
/// The only other key that passes the filter of the run in [`with_one_run`].
const FALSE_POSITIVE: u64 = 85;
const RUNS: RunLimits = RunLimits { base_bytes_min: 0, size_ratio_min: 0, ..RunLimits::DEFAULT };

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    BaseLeaf,
    BaseRoot,
    RunLeaf,
    RunRoot,
    Stack,
}

type Items = BTreeMap<Vec<u8>, Vec<u8>>;
type Damage = fn(&mut [u8]);

const ERASE: Damage = |page| page.fill(0);
const FLIP: Damage = |page| page[77] ^= 8;

/// A running replica, and its current items.
struct Table {
    runtime: TestRuntime,
    disk: MemoryDisk,
    engine: TestEngine,
    random: Random,
    current: Items,
}

fn kind_of(block: &[u8]) -> Option<Kind> {
    if block[..4] != PAGE_MAGIC.to_le_bytes() {
        return None;
    }
    // The kind, the level and the entry count.
    Some(match (block[6], block[7], block[20]) {
        (KIND_LEAF, ..) => BaseLeaf,
        (KIND_RUN_LEAF, ..) => RunLeaf,
        (_, 1, 1) => RunRoot,
        (_, 1, _) => BaseRoot,
        _ => Stack,
    })
}

fn key(number: u64) -> Vec<u8> {
    encode_key(&KeyValue::N(number.into()), None)
}

fn numbers<const N: usize>(numbers: [u64; N]) -> BTreeSet<u64> {
    numbers.into()
}

impl Table {
    fn loaded() -> Table {
        let mut table = Table::empty();
        table.load();
        table
    }

    /// A loaded table whose runs are blind.
    fn blind(runs: RunLimits) -> Table {
        let mut table = Table::with_runs(RunLimits { blind_items_min: 0, sample_interval: 4, ..runs });
        table.engine.trees().allow_blind_runs(ID, true);
        table.load();
        table
    }

    fn empty() -> Table {
        Table::with_runs(RUNS)
    }

    fn with_runs(runs: RunLimits) -> Table {
        let limits = Limits { runs, ..Limits::SMALL };
        let config = EngineConfig {
            cluster: ClusterId(1),
            node: NodeId(1),
            shard: ShardId(0),
            wal: WalConfig::new(8 << 20, 64 << 20),
            memtable_bytes_max: 1 << 30,
            pages: PageSettings { step_bytes: 1 << 20, bytes_max: 1 << 30, cache_bytes: 1 << 20, limits },
            metadata_ns: 0,
            shrink_recent: |_| (),
            held_log_bytes: 0,
        };
        let wal = WalConfig {
            segment_bytes: 256 << 10,
            frame_bytes: 8 << 10,
            frame_bytes_max: 20 << 10,
            ..config.wal
        };
        let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
        let (engine, _) = open(&runtime, &disk, EngineConfig { wal, ..config }).unwrap();
        runtime.block_on(&disk, engine.create_partition(ID, Generation(1), b"")).unwrap();
        Table { runtime, disk, engine, random: Random(1), current: Items::new() }
    }

    /// Writes the base.
    fn load(&mut self) {
        Vec::from_iter(0..ITEMS).chunks(50).for_each(|some| self.write(some, &[]));
        self.flush();
    }

    fn write(&mut self, puts: &[u64], deletes: &[u64]) {
        let end = self.engine.end(ID);
        let slot = end.slot.next();
        let timestamp = Timestamp(slot.0);
        let mut operations = Vec::new();
        for &number in puts {
            let mut image = outline(200)[..8].to_vec();
            (0..24).for_each(|_| image.extend(self.random.bits().to_le_bytes()));
            image[8..16].copy_from_slice(&timestamp.0.to_le_bytes());
            self.current.insert(key(number), image.clone());
            operations.push(Operation::Put { key: key(number).into(), image: image.into() });
        }
        for &number in deletes {
            self.current.remove(&key(number));
            operations.push(Operation::Delete { key: key(number).into() });
        }
        let entry =
            Entry { slot, chosen: slot, timestamp, operations: operations.into(), ..Entry::default() };
        let checksum = entry.checksum(ID, Generation(1), end.checksum);
        self.runtime.block_on(&self.disk, self.engine.append(ID, entry, checksum).unwrap()).unwrap();
        self.engine.apply(ID, slot, |_| ControlFlow::Continue(()));
    }

    fn flush(&self) {
        flush_and_commit(&self.runtime, &self.disk, &self.engine, ID, b"");
    }

    /// A copy of its files, in which all pages of these kinds are damaged.
    fn survivor(&self, kinds: &[Kind], damage: Damage) -> TempDir {
        self.copy(|page| {
            if kind_of(page).is_some_and(|kind| kinds.contains(&kind)) {
                damage(page);
            }
        })
    }

    /// A copy of its files, after `change` has seen each block of the page file.
    fn copy(&self, mut change: impl FnMut(&mut [u8])) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("wal")).unwrap();
        for file in self.disk.file_ids() {
            let mut content = self.disk.content(file);
            if file == FileId::Pages {
                content.chunks_mut(BLOCK_BYTES).for_each(&mut change);
            }
            fs::write(ReadOnlyDisk::new(directory.path()).path(file), content).unwrap();
        }
        directory
    }

    /// The items that are missing although losses are accepted, and those that are named. All others must be current.
    fn lost(&self, survivors: &[&TempDir]) -> (BTreeSet<u64>, BTreeSet<u64>) {
        let (mut items, named) = scan(survivors, true, false).unwrap();
        let is_missing = |&number: &u64| {
            let (found, current) = (items.remove(&key(number)), self.current.get(&key(number)));
            assert!(found.is_none() || found.as_ref() == current, "item {number} is outdated");
            found.is_none() && current.is_some()
        };
        ((0..2 * ITEMS).filter(is_missing).collect(), named)
    }

    /// Whether all items are read without accepting a loss.
    fn is_complete(&self, survivors: &[&TempDir]) -> bool {
        match scan(survivors, false, false) {
            Ok((items, _)) => assert!(items == self.current),
            Err(error)
                if ["is unreadable", "--accept-loss"].iter().all(|part| error.to_string().contains(part)) =>
            {
                return false;
            }
            Err(error) => panic!("{error}"),
        }
        true
    }
}

/// The items of these survivors, and the numbers of those that are named as lost.
fn scan(
    survivors: &[&TempDir],
    accepts_loss: bool,
    salvages: bool,
) -> Result<(Items, BTreeSet<u64>), CommandError> {
    let (items, losses) = scan_as(Subject::Table("t"), survivors, accepts_loss, salvages)?;
    let mut result = json!({});
    losses.add_to(&mut result);
    let names = result["lost_items"].as_array().unwrap().iter().map(|name| name.as_str().unwrap());
    let named: BTreeSet<u64> = names.map(|name| name[2..name.len() - 1].parse().unwrap()).collect();
    assert_eq!(result["lost_item_count"], named.len());
    assert_eq!(result["uncertain_item_count"], if salvages { named.len() } else { 0 });
    Ok((items, named))
}

fn scan_as(
    subject: Subject<'_>,
    survivors: &[&TempDir],
    accepts_loss: bool,
    salvages: bool,
) -> Result<(Items, Losses), CommandError> {
    block_on(Box::pin(async {
        let (mut shards, mut replicas) = (Vec::new(), Vec::new());
        for directory in survivors {
            let (path, history) = (directory.path(), &mut History::default());
            let (shard, mut recovery) = Shard::open(path, File::open(path)?, None, history).await.unwrap();
            replicas.push(Rc::new(Replica {
                shard: shards.len(),
                place: shard.files.addr,
                row: PartitionRow::catalogue(Vec::new()),
                log: recovery.partitions.remove(0),
                counts: shard.files.counts(ID),
            }));
            shards.push(shard);
        }
        let (scanner, mut items) = (Scanner::new(shards, None, accepts_loss, salvages), Items::new());
        let add = async |key: &[u8], image: &[u8]| {
            assert_eq!(items.insert(key.to_vec(), image.to_vec()), None);
            Ok::<_, CommandError>(())
        };
        scanner.items(subject, &choose(&replicas, &[], &[])[0], add).await?;
        Ok((items, scanner.take_losses()))
    }))?
}

/// Items 1 to 3 are overwritten in a run, 4 is deleted and 500 is new. Also returns the replica before that.
fn with_one_run() -> (Table, TempDir) {
    let mut table = Table::loaded();
    let lagging = table.survivor(&[], ERASE);
    table.write(&[1, 2, 3, 500], &[4]);
    table.flush();
    (table, lagging)
}

#[test]
fn a_flipped_bit_needs_consent_and_then_loses_nothing() {
    let (table, _) = with_one_run();
    for kinds in [&[RunLeaf][..], &[Stack, BaseRoot, RunRoot, RunLeaf]] {
        let survivor = table.survivor(kinds, FLIP);
        assert!(!table.is_complete(&[&survivor]));
        assert_eq!(table.lost(&[&survivor]), (numbers([]), numbers([])));
    }
}

#[test]
fn an_erased_run_loses_its_keys_unless_they_were_written_again() {
    let (mut table, _) = with_one_run();
    assert_eq!(
        table.lost(&[&table.survivor(&[RunLeaf], ERASE)]),
        (numbers([1, 2, 3, 500, FALSE_POSITIVE]), numbers([1, 2, 3, 4, FALSE_POSITIVE]))
    );
    table.write(&[1], &[2]);
    assert_eq!(
        table.lost(&[&table.survivor(&[RunLeaf], ERASE)]),
        (numbers([3, 500, FALSE_POSITIVE]), numbers([3, 4, FALSE_POSITIVE]))
    );
}

#[test]
fn an_erased_root_of_a_run_may_hide_any_older_item() {
    let (table, _) = with_one_run();
    let (missing, named) = table.lost(&[&table.survivor(&[RunRoot], ERASE)]);
    assert_eq!((missing.len(), named), (table.current.len(), (0..ITEMS).collect()));
}

#[test]
fn a_run_outlives_its_base() {
    let (table, _) = with_one_run();
    for kind in [BaseLeaf, BaseRoot] {
        assert_eq!(table.lost(&[&table.survivor(&[kind], ERASE)]).0, (0..1).chain(5..ITEMS).collect());
    }
}

#[test]
fn a_survivor_that_has_the_last_flush_replaces_any_page() {
    let (mut table, _) = with_one_run();
    let other = table.survivor(&[], ERASE);
    table.write(&[1, 7], &[2, 8]);
    for kind in [RunLeaf, RunRoot, BaseLeaf, BaseRoot, Stack] {
        assert!(table.is_complete(&[&table.survivor(&[kind], ERASE), &other]), "{kind:?}");
    }
}

#[test]
fn damaged_survivors_complete_each_other() {
    let (table, _) = with_one_run();
    let [no_run, no_base, nothing] = [RunLeaf, BaseRoot, Stack].map(|kind| table.survivor(&[kind], ERASE));
    assert_eq!(table.lost(&[&no_run, &no_base]), (numbers([FALSE_POSITIVE]), numbers([FALSE_POSITIVE])));
    assert!(table.is_complete(&[&nothing, &no_base, &no_run, &table.survivor(&[], ERASE)]));
    assert_eq!(table.lost(&[&no_run, &nothing]).1, numbers([1, 2, 3, 4, FALSE_POSITIVE]));
    assert_eq!(table.lost(&[&nothing, &no_run]).1, numbers([1, 2, 3, 4, FALSE_POSITIVE]));
}

#[test]
fn a_lagging_survivor_gives_only_values_that_are_still_current() {
    let (table, lagging) = with_one_run();
    assert!(table.is_complete(&[&table.survivor(&[BaseLeaf], ERASE), &lagging]));

    let no_run = table.survivor(&[RunLeaf], ERASE);
    assert!(!table.is_complete(&[&no_run, &lagging]));
    assert_eq!(
        table.lost(&[&lagging, &no_run]),
        (numbers([1, 2, 3, 500, FALSE_POSITIVE]), numbers([1, 2, 3, 4, FALSE_POSITIVE]))
    );
    assert_eq!(table.lost(&[&table.survivor(&[Stack], ERASE), &lagging]).1, (0..ITEMS).collect());

    let (older, _) = scan(&[&lagging], false, false).unwrap();
    assert!(
        scan(&[&no_run, &lagging], true, true).unwrap() == (older, numbers([1, 2, 3, 4, FALSE_POSITIVE]))
    );
}

#[test]
fn salvage_takes_the_values_below_a_damaged_run_and_names_them() {
    let (mut table, before) = with_one_run();
    // The lost run has overwritten 1 to 3 and deleted 4, which cannot be known. The writes after it are certain.
    let (mut expected, _) = scan(&[&before], false, false).unwrap();
    table.write(&[7], &[8]);
    expected.insert(key(7), table.current[&key(7)].clone());
    expected.remove(&key(8));
    let all: BTreeSet<u64> = (0..7).chain(9..ITEMS).collect();
    for (kind, uncertain) in [(RunRoot, all), (RunLeaf, numbers([1, 2, 3, 4, FALSE_POSITIVE]))] {
        let [one, other] = [kind; 2].map(|kind| table.survivor(&[kind], ERASE));
        assert!(scan(&[&one], false, true).is_err(), "the loss must be accepted");
        for survivors in [&[&one][..], &[&one, &other][..]] {
            let (items, named) = scan(survivors, true, true).unwrap();
            assert!(items == expected, "{kind:?}");
            assert_eq!(named, uncertain);
        }
    }
    let (_, losses) =
        scan_as(Subject::Table("t"), &[&table.survivor(&[RunRoot], ERASE)], true, true).unwrap();
    assert_eq!(losses.suffix(), "; some data is LOST, and 298 named items are UNCERTAIN");
}

#[test]
fn salvage_prefers_an_intact_survivor() {
    let (table, _) = with_one_run();
    let (damaged, intact) = (table.survivor(&[RunRoot], ERASE), table.survivor(&[], ERASE));
    for survivors in [[&damaged, &intact], [&intact, &damaged]] {
        let (items, losses) = scan_as(Subject::Table("t"), &survivors, true, true).unwrap();
        assert!(items == table.current);
        assert_eq!(losses.suffix(), "");
    }
}

#[test]
fn salvage_keeps_the_writes_and_deletes_of_a_lagging_survivor() {
    let mut table = Table::loaded();
    table.write(&[1, 500], &[3]);
    let lagging = table.survivor(&[], ERASE);
    let expected = table.current.clone();
    table.write(&[1, 2], &[4]);
    table.flush();
    let (items, named) = scan(&[&table.survivor(&[RunRoot], ERASE), &lagging], true, true).unwrap();
    assert!(items == expected);
    assert_eq!(named, (0..ITEMS).chain([500]).collect());
}

#[test]
fn salvage_takes_a_lower_value_that_a_lagging_survivor_lacks() {
    let mut table = Table::empty();
    table.write(&[1, 2], &[]);
    let behind = table.survivor(&[], ERASE);
    table.load();
    let unreadable = table.survivor(&[BaseLeaf], ERASE);
    let expected = table.current.clone();
    table.write(&[1], &[2]);
    table.flush();
    for lagging in [&behind, &unreadable] {
        let (items, _) = scan(&[&table.survivor(&[RunRoot], ERASE), lagging], true, true).unwrap();
        assert!(items == expected);
    }
}

#[test]
fn only_salvage_takes_rows_below_a_damaged_run_and_never_prepared_items() {
    let (table, before) = with_one_run();
    let (older, _) = scan(&[&before], false, false).unwrap();
    let survivor = table.survivor(&[RunRoot], ERASE);
    for (subject, is_salvaged) in
        [(Subject::Catalogue, true), (Subject::Ledger, true), (Subject::Prepared("t"), false)]
    {
        for salvages in [false, true] {
            let (items, losses) = scan_as(subject, &[&survivor], true, salvages).unwrap();
            assert!(if salvages && is_salvaged { items == older } else { items.is_empty() }, "{subject}");
            assert_eq!(losses.suffix(), "; some data is LOST");
        }
    }
}

/// Every `step`th item, from `first` on.
fn every(step: usize, first: u64) -> Vec<u64> {
    (first..ITEMS).step_by(step).collect()
}

#[test]
fn a_lagging_survivor_replaces_a_base_under_blind_runs() {
    let mut table = Table::blind(RUNS);
    let before = table.survivor(&[], ERASE);
    // Each run has one leaf, so that its root is not taken for that of the base.
    table.write(&every(25, 0), &[]);
    let unflushed = table.survivor(&[], ERASE);
    table.write(&every(50, 0), &[5]);
    table.write(&[500], &[]);
    table.flush();
    let flushed = table.survivor(&[], ERASE);
    table.write(&every(30, 0), &[7, 500]);
    table.flush();
    table.write(&[1], &[2]);
    for kind in [BaseLeaf, BaseRoot] {
        let damaged = table.survivor(&[kind], ERASE);
        assert!(!table.is_complete(&[&damaged]));
        for (name, lagging) in [("before", &before), ("unflushed", &unflushed), ("flushed", &flushed)] {
            assert!(table.is_complete(&[&damaged, lagging]), "{kind:?} {name}");
        }
    }
}

#[test]
fn only_the_page_that_a_lagging_survivor_has_in_another_state_is_lost() {
    let mut table = Table::with_runs(RunLimits { blind_items_min: 0, ..RUNS });
    table.engine.trees().allow_blind_runs(ID, true);
    Vec::from_iter(0..ITEMS).chunks(50).for_each(|some| table.write(some, &[]));
    let lagging = table.survivor(&[], ERASE);
    table.write(&[1], &[]);
    table.flush();
    table.write(&every(30, 0), &[]);
    table.flush();
    let damaged = table.survivor(&[BaseLeaf], ERASE);
    assert!(!table.is_complete(&[&damaged, &lagging]));
    let (missing, named) = table.lost(&[&damaged, &lagging]);
    assert!(missing.contains(&1) && missing.len() < 45 && missing == named, "{missing:?} {named:?}");
}

#[test]
fn a_lagging_survivor_replaces_a_blind_run_only_if_it_has_its_writes() {
    let mut table = Table::blind(RUNS);
    let before = table.survivor(&[], ERASE);
    table.write(&every(30, 0), &[]);
    let without_delete = table.survivor(&[], ERASE);
    table.write(&[], &[5]);
    let with_all = table.survivor(&[], ERASE);
    // An entry that changes nothing, so that no other survivor has the flush.
    table.write(&[], &[]);
    table.flush();
    let damaged = table.survivor(&[RunLeaf], ERASE);
    assert!(table.is_complete(&[&damaged, &with_all]));
    for lagging in [&before, &without_delete] {
        assert!(!table.is_complete(&[&damaged, lagging]));
        assert!(table.lost(&[&damaged, lagging]).1.contains(&5));
    }
}

/// Runs are compacted and folded meanwhile.
#[test]
fn no_lost_page_under_blind_runs_gets_outdated_items_from_a_lagging_survivor() {
    let mut table = Table::blind(RunLimits { fan_in: 2, ..RUNS });
    let mut lagging = table.survivor(&[], ERASE);
    for round in 0..12 {
        let mut draw = |count| BTreeSet::from_iter((0..count).map(|_| table.random.below(ITEMS / 4)));
        let puts = draw(8);
        let deletes = &draw(3) - &puts;
        table.write(&Vec::from_iter(puts), &[]);
        if round % 3 == 0 {
            lagging = table.survivor(&[], ERASE);
        }
        table.write(&[], &Vec::from_iter(deletes));
        table.flush();
        let mut random = Random(round);
        let damaged = table.copy(|page| {
            if kind_of(page).is_some() && random.once_in(4) {
                ERASE(page);
            }
        });
        table.lost(&[&damaged, &lagging]);
    }
}

#[test]
fn a_compacted_blind_run_may_hide_a_delete_that_its_sums_do_not_show() {
    let mut table = Table::blind(RunLimits { fan_in: 2, ..RUNS });
    let lagging = table.survivor(&[], ERASE);
    for _ in 0..2 {
        table.write(&[1], &[]);
        table.flush();
        table.write(&[], &[1]);
        table.flush();
        table.lost(&[&table.survivor(&[RunLeaf], ERASE), &lagging]);
    }
}
