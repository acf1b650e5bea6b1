//! Starts with a memtable budget far below the unflushed data in the WAL.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    BLOCK_BYTES, FileId, Runtime,
    memory::{Faults, MemoryDisk, TestRuntime},
};
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_storage::engine::{inspect::inspect, offline::OfflineShard};
use evenkeel_storage::{Child, Engine, EngineConfig, Entry, Recovery};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};

const BUDGET_BYTES: u64 = 48 * 1024;
/// The budget is checked after each frame, and these frames hold one entry.
const ENTRY_BYTES_MAX: u64 = 2048;

const DROPPED: PartitionId = PartitionId(9);
const PARENT: PartitionId = PartitionId(10);
const LEFT: PartitionId = PartitionId(20);
const RIGHT: PartitionId = PartitionId(21);

/// The items of each partition.
type Model = BTreeMap<PartitionId, BTreeMap<Vec<u8>, Vec<u8>>>;

fn small_budget() -> EngineConfig {
    EngineConfig { memtable_bytes_max: BUDGET_BYTES, ..large_budget() }
}

fn large_budget() -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max *= 4;
    config
}

/// A stopped shard. P1 has a checkpoint and P2 has none; a third partition is dropped and a fourth is split.
fn stopped_shard(seed: u64) -> (MemoryDisk, Model) {
    println!("seed={seed}");
    let random = TestRuntime::new(seed);
    let (runtime, disk, engine) = empty_engine(large_budget());
    let mut model = Model::new();
    for id in [P1, P2, DROPPED, PARENT] {
        runtime.block_on(&disk, engine.create_partition(id, G1, b"meta")).unwrap();
        model.insert(id, BTreeMap::new());
    }
    let write = |model: &mut Model, rounds: usize| {
        for _ in 0..rounds {
            for (&id, items) in &mut *model {
                let slot = engine.end(id).slot.0 + 1;
                let is_left = id == LEFT || (id != RIGHT && random.random().is_multiple_of(2));
                let key = format!("{}{:02}", if is_left { 'a' } else { 'z' }, random.random() % 40);
                let entry = if random.random().is_multiple_of(5) {
                    items.remove(key.as_bytes());
                    delete(slot, &key)
                } else {
                    let image = vec![slot as u8; 1500];
                    items.insert(key.clone().into_bytes(), image.clone());
                    put(slot, &key, &image)
                };
                let entry = Entry { chosen: Slot(slot - 1), ..entry };
                runtime.block_on(&disk, engine.append_next(id, entry).unwrap()).unwrap();
                engine.apply_to(id, Slot(slot));
            }
        }
    };
    write(&mut model, 10);
    flush_and_commit(&runtime, &disk, &engine, P1, b"state");
    write(&mut model, 30);
    runtime.block_on(&disk, engine.drop_partition(DROPPED, G1)).unwrap();
    model.remove(&DROPPED);
    let children = [LEFT, RIGHT].map(|id| Child { id, generation: Generation(2), meta: b"" });
    runtime.block_on(&disk, engine.split(PARENT, b"m", children).unwrap()).unwrap();
    let mut left = model.remove(&PARENT).unwrap();
    model.insert(RIGHT, left.split_off(&b"m"[..]));
    model.insert(LEFT, left);
    write(&mut model, 30);
    runtime.block_on(&disk, engine.close()).unwrap();
    runtime.stop();
    (disk.cut_power(|_, _, _| false), model)
}

/// Starts on a copy of the disk, and checks the items and the caller's state.
fn check(disk: &MemoryDisk, config: EngineConfig, model: &Model) -> Recovery {
    let runtime = TestRuntime::new(7);
    let disk = disk.cut_power(|_, _, _| false);
    let (engine, recovery) = open(&runtime, &disk, config).unwrap();
    assert!(recovery.partitions.iter().map(|found| &found.id).eq(model.keys()));
    assert_eq!(recovery.partitions[0].begun.as_deref(), Some(&b"state"[..]));
    for found in &recovery.partitions {
        engine.apply_to(found.id, found.last_slot);
        let stored = BTreeMap::from_iter(items(&runtime, &disk, &engine, found.id));
        assert!(stored == model[&found.id], "the items of partition {}", found.id);
    }
    runtime.stop();
    recovery
}

/// Checks that every page is valid and that no block has leaked.
fn check_space(disk: &MemoryDisk) {
    let runtime = TestRuntime::new(8);
    let disk = disk.cut_power(|_, _, _| false);
    let found = runtime.block_on(&disk, inspect(disk.clone(), runtime.clone(), None, true, |_| ())).unwrap();
    assert_eq!(found.faults, Vec::<String>::new());
    let trees: u64 = found.manifest.iter().map(|(_, walked)| walked.bytes / BLOCK_BYTES as u64).sum();
    let states = found.manifest.iter().filter(|(row, _)| row.state.is_some()).count() as u64;
    assert_eq!(found.space.used_blocks, trees + states + found.manifest_blocks);
}

/// Starts with the small budget, commits at once, and then flushes and splits as the partition layer would.
async fn start(disk: MemoryDisk, runtime: TestRuntime) {
    let (engine, recovery) = Engine::open(disk, runtime, small_budget()).await.unwrap();
    let due = engine.finish_recovery(&recovery);
    assert_eq!(due, [P1, P2]);
    engine.committer().commit_checkpoint().await.unwrap();
    for id in due {
        engine.trees().checkpoint(id, b"state").await.unwrap();
    }
    assert_eq!(engine.trees().pending_tree_splits().len(), 1);
    engine.trees().split_tree(PARENT, &[Rc::default(), Rc::default()]).await.unwrap();
    engine.committer().commit_checkpoint().await.unwrap();
}

#[test]
fn replay_stays_within_a_lowered_budget() {
    for seed in 1..=3 {
        let (disk, model) = stopped_shard(seed);
        let unbounded = check(&disk, large_budget(), &model);
        assert!(unbounded.memtable_bytes_peak > 3 * BUDGET_BYTES && unbounded.flushed_bytes == 0);
        let bounded = check(&disk, small_budget(), &model);
        assert!(
            bounded.memtable_bytes_peak <= BUDGET_BYTES + ENTRY_BYTES_MAX,
            "{}",
            bounded.memtable_bytes_peak
        );
        assert_eq!(bounded.flushed_partitions, [P1, P2, LEFT, RIGHT]);
        assert!(bounded.partitions == unbounded.partitions);
    }
}

#[test]
fn an_encrypted_replay_stays_within_a_lowered_budget() {
    encrypted(replay_stays_within_a_lowered_budget);
}

#[test]
fn a_power_cut_at_any_step_of_a_bounded_replay_loses_nothing() {
    let (disk, model) = stopped_shard(4);
    disk.set_faults(Faults::crashes_only(4));
    disk.hold_all();
    let runtime = TestRuntime::new(4);
    let mut starting = Box::pin(start(disk.clone(), runtime.clone()));
    let mut context = Context::from_waker(Waker::noop());
    let mut cuts = 0u32;
    let mut pages = Vec::new();
    loop {
        runtime.run_ready();
        let is_started = starting.as_mut().poll(&mut context).is_ready();
        // Most steps only read.
        if disk.content(FileId::Pages) != pages {
            pages = disk.content(FileId::Pages);
            let torn = disk.power_off();
            cuts += 1;
            let config = if cuts.is_multiple_of(2) { large_budget() } else { small_budget() };
            let budget = config.memtable_bytes_max;
            assert!(check(&torn, config, &model).memtable_bytes_peak <= budget + ENTRY_BYTES_MAX);
            check_space(&torn);
        }
        if is_started {
            break;
        }
        if !runtime.has_ready() {
            runtime.step(&disk);
        }
    }
    assert!(cuts > 20, "{cuts}");
}

#[test]
fn dropping_partitions_after_a_bounded_replay_frees_their_pages() {
    let (disk, model) = stopped_shard(5);
    let runtime = TestRuntime::new(5);
    let (engine, _) = open(&runtime, &disk, small_budget()).unwrap();
    for &id in model.keys() {
        runtime.block_on(&disk, engine.drop_partition(id, engine.generation(id).unwrap())).unwrap();
    }
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    assert_eq!(engine.pages().used().used_blocks, engine.pages().manifest_blocks());
}

#[test]
fn a_page_file_without_space_does_not_prevent_the_start() {
    let (disk, model) = stopped_shard(6);
    let mut config = small_budget();
    config.pages.bytes_max = disk.content(FileId::Pages).len() as u64;
    assert!(check(&disk, config, &model).memtable_bytes_peak > 2 * BUDGET_BYTES);
}

#[test]
fn an_offline_replay_writes_nothing() {
    let (disk, _) = stopped_shard(7);
    let before = disk.content(FileId::Pages);
    let runtime = TestRuntime::new(7);
    let opened =
        runtime.block_on(&disk, OfflineShard::open(disk.clone(), runtime.clone(), None, &mut |_, _| ()));
    assert_eq!(opened.unwrap().1.flushed_bytes, 0);
    assert!(disk.content(FileId::Pages) == before);
}
