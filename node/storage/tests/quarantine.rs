//! A quarantined partition loses nothing, and pins neither the WAL nor memory.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    FileId, Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{Ballot, Generation, PartitionId, Slot};
use evenkeel_storage::{
    Activity, Child, Engine, EngineConfig, Entry, OpenError, RecoveredPartition, Recovery,
};
use std::{rc::Rc, time::Duration};

const LAST: u64 = 40;

struct Shard {
    runtime: TestRuntime,
    disk: MemoryDisk,
    engine: TestEngine,
    recovery: Recovery,
    due: Vec<PartitionId>,
}

impl Shard {
    /// P1 has a tree, a memtable of several chunks with a tombstone, entry metadata, two pending entries and a later
    /// promise.
    fn new() -> Shard {
        let (runtime, disk, engine) = started_with(config());
        let shard = Shard { runtime, disk, engine, recovery: Recovery::default(), due: Vec::new() };
        shard.run(shard.engine.create_partition(P2, G1, b"other")).unwrap();
        for slot in 1..=LAST {
            let entry = if slot == 9 {
                delete(slot, "k01")
            } else {
                put(slot, &format!("k{slot:02}"), &[slot as u8; 9000])
            };
            let metadata = [slot as u8, 1][..].into();
            let chosen = Slot(slot.saturating_sub(2));
            shard.append(P1, Entry { metadata, has_kind: true, lasting: slot % 7 == 0, chosen, ..entry });
            if slot == 3 {
                shard.engine.apply_to(P1, Slot(slot));
                shard.flush(&[P1]);
            }
        }
        shard.run(shard.engine.promise(P1, Ballot { round: 9, replica: 2 }).unwrap()).unwrap();
        shard.restart(&[])
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    fn append(&self, id: PartitionId, entry: Entry) {
        self.run(self.engine.append_next(id, entry).unwrap()).unwrap();
    }

    fn flush(&self, ids: &[PartitionId]) {
        for &id in ids {
            self.run(self.engine.trees().checkpoint(id, b"state")).unwrap();
        }
        self.run(self.engine.committer().commit_checkpoint()).unwrap();
    }

    /// Cuts the power, and starts as a node does.
    fn restart(self, quarantined: &[PartitionId]) -> Shard {
        self.runtime.stop();
        let runtime = TestRuntime::new(self.runtime.random());
        let disk = self.disk.cut_power(|_, _, _| false);
        let (engine, recovery) = match open(&runtime, &disk, config()) {
            Err(OpenError::Corrupt { .. }) => {
                runtime.block_on(&disk, Engine::salvage(disk.clone(), runtime.clone(), config())).unwrap()
            }
            opened => opened.unwrap(),
        };
        let chosen = recovery.partitions.iter().filter(|found| quarantined.contains(&found.id));
        for found in chosen {
            engine.quarantine(found);
        }
        let due = engine.finish_recovery(&recovery);
        Shard { runtime, disk, engine, recovery, due }
    }

    fn spilled(self) -> Shard {
        let shard = self.restart(&[P1]);
        shard.flush(&shard.due);
        shard
    }

    fn state(&self, id: PartitionId) -> (RecoveredPartition, Items) {
        let found = self.recovery.partitions.iter().find(|found| found.id == id).unwrap();
        (found.clone(), items(&self.runtime, &self.disk, &self.engine, id))
    }

    /// Writes three times the WAL's capacity to P2. No write may be rejected.
    fn cycle_wal(&self) {
        let EngineConfig { wal, .. } = config();
        for _ in 0..(3 * wal.wal_bytes_max).div_ceil(15_000) {
            let slot = self.engine.end(P2).slot.next();
            self.append(P2, put(slot.0, "k", &[2; 15_000]));
            self.engine.apply_to(P2, slot);
            if is_due(&self.engine) {
                self.flush(&self.run(self.engine.schedule().checkpoints_due()).unwrap());
            }
        }
    }

    /// Flips a bit where a file has this pattern.
    fn corrupt(&self, is_meant: impl Fn(FileId) -> bool, pattern: &[u8]) {
        let find =
            |file| Some((file, self.disk.content(file).windows(pattern.len()).position(|at| at == pattern)?));
        let (file, offset) =
            self.disk.file_ids().into_iter().filter(|&file| is_meant(file)).find_map(find).unwrap();
        self.disk.rot(file, offset as u64, 0);
    }
}

#[test]
fn a_quarantined_partition_survives_three_times_the_wal_and_is_released_unchanged() {
    let mut shard = Shard::new();
    let before = shard.state(P1);
    assert_eq!((before.0.pending.len(), before.0.promised.round, before.0.lasting.len()), (2, 9, 5));
    for _ in 0..2 {
        shard = shard.spilled();
        assert_eq!(shard.engine.statistics().memtable_bytes, 0);
        shard.cycle_wal();
        shard.flush(&[P1, P2]);
        shard = shard.restart(&[P1]);
        assert_eq!((shard.due.len(), shard.engine.statistics().memtable_bytes), (0, 0));
        shard = shard.restart(&[]);
        assert!(shard.state(P1) == before);
        shard.run(shard.engine.until_written()).unwrap();
    }
    assert_eq!(shard.due, [P1]);
    shard.flush(&[P1]);
    shard.cycle_wal();
    let (found, items) = shard.restart(&[]).state(P1);
    assert!(
        (found.pending, found.promised, found.missing, items)
            == (before.0.pending, before.0.promised, None, before.1)
    );
}

#[test]
fn a_power_cut_at_any_step_of_a_spill_or_a_release_loses_nothing() {
    for is_release in [false, true] {
        for steps in 0.. {
            let shard = Shard::new();
            let (before, items) = shard.state(P1);
            let shard = if is_release { shard.spilled().restart(&[]) } else { shard.restart(&[P1]) };
            shard.disk.set_automatic(false);
            shard.disk.hold_all();
            let engine = shard.engine.clone();
            shard.runtime.spawn(async move {
                engine.trees().checkpoint(P1, b"state").await.unwrap();
                engine.committer().commit_checkpoint().await.unwrap();
            });
            for _ in 0..steps {
                shard.runtime.run_ready();
                match shard.disk.operations_since(0).first() {
                    Some(&operation) => shard.disk.complete_operation(operation),
                    None => assert!(shard.runtime.next_timer()),
                }
            }
            let is_done = shard.engine.flush_counts().checkpoints > 0;
            let (found, left) = shard.restart(&[]).state(P1);
            assert!(left == items && found.pending == before.pending, "after {steps} steps");
            assert_eq!((found.promised, found.missing), (before.promised, None));
            if is_done {
                assert!(steps > 3);
                break;
            }
        }
    }
}

#[test]
fn writes_between_a_release_and_the_next_quarantine_are_kept() {
    let shard = Shard::new().spilled().restart(&[]);
    shard.append(P1, Entry { chosen: Slot(LAST), ..put(LAST + 1, "new", b"1") });
    let shard = shard.restart(&[]);
    let before = shard.state(P1);
    assert_eq!((before.0.applied.slot, before.0.last_slot), (Slot(LAST), Slot(LAST + 1)));
    let shard = shard.spilled();
    shard.cycle_wal();
    assert!(shard.restart(&[]).state(P1) == before);
}

#[test]
fn the_child_of_a_split_is_quarantined_without_its_sibling() {
    let shard = Shard::new();
    let ids = [PartitionId(20), PartitionId(21)];
    shard.engine.apply_to(P1, Slot(LAST));
    let children = ids.map(|id| Child { id, generation: Generation(2), meta: b"child" });
    shard.run(shard.engine.split(P1, b"k03", children).unwrap()).unwrap();
    let shard = shard.restart(&[]);
    let [left, right] = ids.map(|id| shard.state(id));
    let shard = shard.restart(&ids[1..]);
    assert_eq!(shard.engine.trees().pending_tree_splits().len(), 1);
    shard.run(shard.engine.trees().split_tree(P1, &[Rc::default(), Rc::default()])).unwrap();
    shard.cycle_wal();
    let shard = shard.restart(&[]);
    assert_eq!(shard.due, ids[1..]);
    assert!(shard.state(ids[0]).1 == left.1 && shard.state(ids[1]) == right);
}

#[test]
fn a_spill_leaks_no_blocks() {
    let used_after_drop = |shard: Shard| {
        shard.flush(&shard.due);
        shard.run(shard.engine.drop_partition(P1, G1)).unwrap();
        shard.flush(&[]);
        let shard = shard.restart(&[]);
        assert_eq!(shard.engine.generation(P1), None);
        shard.engine.pages().used().used_blocks - shard.engine.pages().manifest_blocks()
    };
    let expected = used_after_drop(Shard::new());
    assert_eq!(used_after_drop(Shard::new().spilled()), expected);
    assert_eq!(used_after_drop(Shard::new().spilled().restart(&[P1])), expected);
    assert_eq!(used_after_drop(Shard::new().spilled().restart(&[])), expected);
}

#[test]
fn a_corrupt_spill_is_reported_as_a_loss() {
    let shard = Shard::new().spilled();
    shard.corrupt(|file| file == FileId::Pages, &[20; 64]);
    assert!(shard.restart(&[]).state(P1).0.missing.is_some());
}

#[test]
fn records_lost_after_a_release_stay_a_loss_when_the_gap_has_left_the_wal() {
    let shard = Shard::new().spilled().restart(&[]);
    shard.append(P1, put(LAST + 1, "lost", &[99; 64]));
    shard.runtime.pass(&shard.disk, Duration::from_millis(30));
    shard.corrupt(|file| file != FileId::Pages, &[99; 64]);
    let shard = shard.spilled();
    shard.cycle_wal();
    assert!(shard.restart(&[]).state(P1).0.missing.is_some());
}

#[test]
fn the_catalogue_is_never_quarantined() {
    let shard = Shard::new();
    shard.run(shard.engine.create_partition(PartitionId::CATALOGUE, G1, b"")).unwrap();
    assert!(!shard.restart(&[PartitionId::CATALOGUE]).engine.is_quarantined(PartitionId::CATALOGUE));
}

#[test]
fn an_encrypted_partition_is_spilled_and_released() {
    encrypted(a_quarantined_partition_survives_three_times_the_wal_and_is_released_unchanged);
}

#[test]
fn flushes_and_scrubs_that_are_held_back_run_only_for_the_catalogue() {
    let (runtime, disk, engine) = started_with(EngineConfig { memtable_bytes_max: 1 << 20, ..config() });
    let append = |id, slot| {
        let Ok(appended) = engine.append_next(id, put(slot, &format!("k{slot}"), &[1; 9000])) else {
            return false;
        };
        runtime.block_on(&disk, appended).unwrap();
        engine.apply_to(id, Slot(slot));
        true
    };
    assert!(append(P1, 1));
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    engine.hold_back(Activity::Flushes);
    engine.hold_back(Activity::Scrubs);
    engine.inject_flush_panic(P1);
    runtime.block_on(&disk, engine.scrubber().scrub_once(1 << 20, |fault| panic!("{fault}")));
    assert_eq!(engine.scrubber().scrub_counts().pages, 0);

    let rejected_slot = (2..).find(|&slot| !append(P1, slot)).unwrap();
    let due =
        runtime.block_on(&disk, runtime.within(Duration::from_secs(1), engine.schedule().checkpoints_due()));
    assert!(due.flatten().is_none_or(|due| due.is_empty()));
    assert!(runtime.block_on(&disk, engine.trees().checkpoint(P1, &[])).is_err());
    assert_eq!(items(&runtime, &disk, &engine, P1).len() as u64, rejected_slot - 1);

    runtime.block_on(&disk, engine.create_partition(PartitionId::CATALOGUE, G1, b"catalogue")).unwrap();
    assert!(append(PartitionId::CATALOGUE, 1));
    flush_and_commit(&runtime, &disk, &engine, PartitionId::CATALOGUE, &[]);
}
