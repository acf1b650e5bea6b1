//! The space of dropped partitions and deleted items returns to the file system.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::{shard::Shard, *};
use evenkeel_host::{
    FileId, Mutant,
    memory::{Faults, MemoryDisk, Random, TestRuntime, seeds},
};
use evenkeel_model::PartitionId;
use evenkeel_storage::mutants::HOLES_FORGOTTEN;
use std::collections::BTreeMap;

/// The file's head, one growth step, the manifest, and free runs that are too short.
const OVERHEAD_BLOCKS: u64 = 64 + 66 + 20;

fn allocated_blocks(shard: &Shard) -> u64 {
    shard.disk.allocated_bytes(FileId::Pages) / 4096
}

fn remove(shard: &Shard, id: PartitionId) {
    shard.run(shard.engine.drop_partition(id, G1)).unwrap();
    shard.commit();
}

fn filled(blocks: u64) -> Shard {
    let mut config = config();
    config.wal.wal_bytes_max = 16 << 20;
    let shard = Shard::new(config);
    shard.fill(P1, blocks);
    shard.fill(P2, 20);
    shard
}

#[test]
fn space_returns_once_no_snapshot_holds_it_and_also_after_a_crash() {
    for blocks in [150, 1500] {
        let shard = filled(blocks);
        let dropped = shard.engine.reader().pin(P1).unwrap();
        let _other = shard.engine.reader().pin(P2).unwrap();
        remove(&shard, P1);
        shard.pass(2);
        assert_eq!(shard.run(dropped.items_from(b"", usize::MAX)).unwrap().items.len() as u64, blocks / 2);
        let restarted = shard.restarted();
        restarted.commit();
        drop(dropped);
        for shard in [&shard, &restarted] {
            shard.pass(2);
            assert!(allocated_blocks(shard) <= 20 + OVERHEAD_BLOCKS, "{:?}", shard.engine.pages().used());
            assert_eq!(shard.items(P2).len(), 10);
        }
    }
}

#[test]
fn the_space_of_deleted_items_returns_once_it_has_stayed_unused() {
    for (deleted, returns) in [(712, true), (150, false)] {
        let mut config = config();
        // A shard watches its space once it has a quarter of its limit.
        (config.wal.wal_bytes_max, config.pages.bytes_max) = (16 << 20, 20 << 20);
        let shard = Shard::new(config);
        shard.fill(P1, 1500);
        for key in 0..deleted {
            let slot = shard.engine.end(P1).slot.next();
            let entry = evenkeel_storage::Entry { chosen: slot, ..delete(slot.0, &format!("{key:05}")) };
            shard.run(shard.engine.append_next(P1, entry).unwrap()).unwrap();
            shard.engine.apply_to(P1, slot);
        }
        shard.start_flushing();
        shard.pass(9);
        assert_eq!(shard.engine.statistics().returned_bytes, 0);
        shard.pass(60);
        let allocated = allocated_blocks(&shard);
        assert_eq!(allocated <= 110 + OVERHEAD_BLOCKS, returns, "{:?}", shard.engine.pages().used());
        assert_eq!(shard.restarted().items(P1).len(), 750 - deleted);
        shard.runtime.stop();
    }
}

#[test]
fn returned_space_is_reused_and_a_full_disk_only_delays_that() {
    let shard = filled(400);
    remove(&shard, P1);
    shard.pass(1);
    let shard = shard.restarted();
    for key in 0..150 {
        shard.put(P1, key, 7000);
    }
    shard.disk.set_full(true);
    assert!(shard.run(shard.engine.trees().checkpoint(P1, b"")).is_err() && shard.engine.is_disk_full());
    shard.pass(1);
    for _ in 0..30 {
        shard.commit();
    }
    shard.disk.set_full(false);
    shard.fill(P1, 0);
    assert_eq!((shard.restarted().items(P1).len(), shard.engine.pages().write_counts().growths), (150, 0));
}

/// Fills and drops partitions, and cuts the power while holes are punched or filled. Returns the most bytes returned.
fn run(seed: u64, mutants: &'static [Mutant]) -> u64 {
    println!("seed={seed}");
    let mut random = Random(seed);
    let mut disk = MemoryDisk::faulty(Faults::crashes_only(seed));
    let mut model = BTreeMap::new();
    let mut returned = 0;
    let mut config = config();
    config.wal.wal_bytes_max = 16 << 20;
    for _ in 0..8 {
        let runtime = TestRuntime::new(random.bits());
        runtime.set_mutants(mutants);
        let shard = Shard::open(runtime, disk, config.clone());
        assert!(model.iter().all(|(&id, items)| shard.items(id) == *items));
        returned = returned.max(shard.engine.statistics().returned_bytes);
        for _ in 0..=random.below(3) {
            let id = PartitionId(1 + random.below(3));
            if model.remove(&id).is_some() {
                remove(&shard, id);
            } else {
                shard.fill(id, 2 + random.below(100));
                model.insert(id, shard.items(id));
            }
        }
        for _ in 0..random.below(6) {
            shard.runtime.run_ready();
            shard.runtime.step(&shard.disk);
        }
        disk = shard.disk.power_off();
        shard.runtime.stop();
    }
    returned
}

#[test]
fn power_cuts_lose_nothing_and_no_hole_is_written() {
    assert!(seeds(10).map(|seed| run(seed, &[])).sum::<u64>() > 0);
}

#[test]
#[should_panic(expected = "a write into a hole")]
fn forgotten_holes_are_noticed() {
    for seed in 0..20 {
        run(seed, &[HOLES_FORGOTTEN]);
    }
}
