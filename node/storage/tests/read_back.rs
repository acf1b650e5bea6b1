//! Reading evicted entries back from the WAL must return the chosen ones, never overwritten ones.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    Disk, FileId, Mutant,
    memory::{MemoryDisk, Random, TestRuntime, seeds},
};
use evenkeel_model::{Ballot, Slot};
use evenkeel_storage::{EngineConfig, Entry, mutants::RIVAL_READ_BACK};
use std::time::Duration;

const ITEMS: u64 = 200;

/// A log with known entries.
struct KnownLog {
    runtime: TestRuntime,
    disk: MemoryDisk,
    engine: TestEngine,
    random: Random,
    /// The last entry of each slot, with its chained checksum; slots count from 1.
    entries: Vec<(Entry, u128)>,
    applied: u64,
}

impl KnownLog {
    fn new(seed: u64, mutants: &'static [Mutant]) -> KnownLog {
        let runtime = TestRuntime::new(seed);
        let disk = MemoryDisk::automatic();
        runtime.set_mutants(mutants);
        let (engine, _) = open(&runtime, &disk, small()).unwrap();
        for id in [P1, P2] {
            runtime.block_on(&disk, engine.create_partition(id, G1, b"meta")).unwrap();
        }
        let mut known =
            KnownLog { runtime, disk, engine, random: Random(seed), entries: Vec::new(), applied: 0 };
        for slot in 1..=ITEMS {
            known.append(slot, 3000);
        }
        known.apply(ITEMS);
        known
    }

    /// Appends an entry in this slot, which may replace an older one.
    fn append(&mut self, slot: u64, bytes: u64) {
        self.entries.truncate(slot as usize - 1);
        let before = self.entries.last().map_or(0, |(_, checksum)| *checksum);
        let image = vec![self.random.below(256) as u8; bytes as usize];
        let ballot = Ballot { round: self.random.below(9), replica: 1 };
        let entry = Entry { ballot, ..put(slot, &format!("k{}", slot % ITEMS), &image) };
        let checksum = entry.checksum(P1, G1, before);
        if self.engine.admits(P1, [&entry]).is_err() {
            self.commit_checkpoint();
        }
        self.runtime.block_on(&self.disk, self.engine.append(P1, entry.clone(), checksum).unwrap()).unwrap();
        self.entries.push((entry, checksum));
    }

    fn apply(&mut self, slot: u64) {
        self.engine.apply_to(P1, Slot(slot));
        self.applied = slot;
    }

    fn step(&mut self) {
        let end = self.entries.len() as u64;
        match self.random.below(40) {
            0..20 => {
                let bytes = self.random.below(5000);
                self.append(end + 1, bytes);
            }
            20..26 if end > self.applied => {
                let slot = self.applied + 1 + self.random.below(end - self.applied);
                self.append(slot, 100);
            }
            26..35 => {
                let slot = self.applied + self.random.below(end - self.applied + 1);
                self.apply(slot);
            }
            35..38 => drop(self.engine.append_next(P2, put(self.engine.end(P2).slot.0 + 1, "other", b"v"))),
            38 => self.commit_checkpoint(),
            _ if self.random.below(4) == 0 => self.restart(),
            _ => {}
        }
    }

    /// Checkpoints the applied entries.
    fn commit_checkpoint(&self) {
        for id in [P1, P2] {
            self.engine.apply_to(P2, self.engine.end(P2).slot);
            self.runtime.block_on(&self.disk, self.engine.trees().checkpoint(id, b"state")).unwrap();
        }
        self.runtime.block_on(&self.disk, self.engine.committer().commit_checkpoint()).unwrap();
    }

    fn restart(&mut self) {
        self.runtime.block_on(&self.disk, self.engine.close()).unwrap();
        let (engine, _) = open(&self.runtime, &self.disk, small()).unwrap();
        self.engine = engine;
        self.engine.apply_to(P1, Slot(self.applied));
    }

    /// Reads the entries following `after`; returns their number.
    fn read(&self, after: u64) -> Option<usize> {
        let read = self.runtime.block_on(&self.disk, self.engine.wal().read_back(P1, Slot(after), 0))?;
        let before = after.checked_sub(1).map_or(0, |at| self.entries[at as usize].1);
        assert_eq!((read.after.slot.0, read.after.checksum), (after, before), "not the chosen entry");
        assert!(!read.entries.is_empty() && after + read.entries.len() as u64 <= self.applied);
        for ((entry, checksum), (expected, sum)) in read.entries.iter().zip(&self.entries[after as usize..]) {
            assert_eq!(
                (entry.slot, &entry.operations),
                (expected.slot, &expected.operations),
                "not the chosen entry"
            );
            assert_eq!(checksum, sum, "not the chosen entry");
        }
        Some(read.entries.len())
    }
}

/// A 1 MiB WAL.
fn small() -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max = 32 * config.wal.segment_bytes;
    config.wal.idle_frame_every = Duration::from_secs(3600);
    config
}

/// Returns the number of entries that were read back.
fn run(seed: u64, mutants: &'static [Mutant]) -> usize {
    println!("seed={seed}");
    let mut known = KnownLog::new(seed, mutants);
    let mut found = 0;
    for _ in 0..400 {
        known.step();
        let after = known.applied - known.random.below(60).min(known.applied);
        found += known.read(after).unwrap_or(0);
    }
    found
}

#[test]
fn what_is_read_back_is_what_was_chosen() {
    for seed in seeds(6) {
        let found = run(seed, &[]);
        assert!(found > 1000, "{found}");
    }
}

#[test]
#[should_panic(expected = "not the chosen entry")]
fn reading_back_an_overwritten_entry_is_detected() {
    for seed in 0..20 {
        run(seed, &[RIVAL_READ_BACK]);
    }
}

#[test]
fn the_log_is_read_until_its_files_are_written_over() {
    let mut known = KnownLog::new(1, &[]);
    known.commit_checkpoint();
    let after = ITEMS - 20;
    assert_eq!(known.read(after), Some(20), "it is unneeded, but present");
    assert_eq!(known.engine.statistics().entries_read_back, 20);
    for slot in ITEMS + 1..=3 * ITEMS {
        known.append(slot, 3000);
        known.apply(slot);
    }
    assert_eq!(known.read(after), None);
    assert!(known.read(3 * ITEMS - 20).is_some());
}

#[test]
fn flushed_entries_are_read_back_after_a_restart() {
    for seed in seeds(6) {
        let mut known = KnownLog::new(seed, &[]);
        known.commit_checkpoint();
        // An unflushed partition keeps the segments.
        known.engine.append_next(P2, put(1, "other", b"v")).map(drop).unwrap();
        for slot in ITEMS + 1..=ITEMS + 30 {
            for _ in 0..=known.random.below(2) {
                known.append(slot, 1000);
            }
            known.apply(slot);
        }
        known.runtime.block_on(&known.disk, known.engine.trees().checkpoint(P1, b"state")).unwrap();
        known.runtime.block_on(&known.disk, known.engine.committer().commit_checkpoint()).unwrap();
        known.restart();
        assert_eq!([known.read(ITEMS + 20), known.read(ITEMS + 1)], [Some(10), Some(29)]);
    }
}

#[test]
fn corrupt_entries_are_not_read_back() {
    let known = KnownLog::new(1, &[]);
    assert_eq!(known.read(ITEMS - 5), Some(5));
    let files = known.runtime.block_on(&known.disk, known.disk.files()).unwrap();
    for (file, bytes) in files.into_iter().filter(|(file, _)| *file != FileId::Pages) {
        (1000..bytes).step_by(4096).for_each(|offset| known.disk.rot(file, offset, 1));
    }
    assert_eq!(known.read(ITEMS - 5), None);
}

#[test]
fn a_log_longer_than_the_content_is_read_only_if_it_is_short() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=20 {
        runtime.block_on(&disk, engine.append_next(P1, put(slot, "k", b"v")).unwrap()).unwrap();
        engine.apply_to(P1, Slot(slot));
    }
    let read = |always_bytes| runtime.block_on(&disk, engine.wal().read_back(P1, Slot(10), always_bytes));
    assert_eq!(read(512), None);
    assert_eq!(read(1 << 20).map(|read| read.entries.len()), Some(10));
    let may_read = [512, 1 << 20].map(|always_bytes| engine.wal().may_read_back(P1, Slot(10), always_bytes));
    assert_eq!(may_read, [false, true], "that is known before anything is read");
}

#[test]
fn an_encrypted_wal_is_read_back() {
    encrypted(what_is_read_back_is_what_was_chosen);
    encrypted(flushed_entries_are_read_back_after_a_restart);
    encrypted(corrupt_entries_are_not_read_back);
}
