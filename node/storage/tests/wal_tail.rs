//! WAL tailing, and retention for the reader while the WAL is short.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    FileId, Runtime,
    memory::{Faults, MemoryDisk, Random, TestRuntime, seeds},
};
use evenkeel_model::{Ballot, Generation, PartitionId, Slot};
use evenkeel_storage::{
    EngineConfig, Entry, LogRead, OpenError, Refused,
    wal::record::{RecordKind, RecordView, payload_bytes, write_payload},
};
use std::{cell::Cell, rc::Rc, time::Duration};

const SEGMENT_BYTES: u64 = 32 * 1024;

/// A WAL of `segments` segments, a quarter of which may be retained for a reader.
fn followed(segments: u64) -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max = segments * SEGMENT_BYTES;
    config.held_log_bytes = config.wal.wal_bytes_max / 4;
    config
}

#[derive(Clone, Debug, PartialEq)]
struct RecordSummary {
    kind: RecordKind,
    id: PartitionId,
    generation: Generation,
    ballot: Ballot,
    slot: Slot,
    checksum: u128,
    payload: Vec<u8>,
}

impl RecordSummary {
    fn by(record: &RecordView<'_>) -> RecordSummary {
        let header = record.header;
        let payload = record.payload.to_vec();
        RecordSummary {
            kind: header.kind,
            id: header.partition,
            generation: header.generation,
            ballot: header.ballot,
            slot: header.slot,
            checksum: record.checksum,
            payload,
        }
    }

    /// A record without entry or ballot.
    fn lifecycle(kind: RecordKind, id: PartitionId, generation: Generation, payload: &[u8]) -> RecordSummary {
        RecordSummary {
            kind,
            id,
            generation,
            ballot: Ballot::default(),
            slot: Slot(0),
            checksum: 0,
            payload: payload.to_vec(),
        }
    }
}

/// A WAL with known records, and its reader.
struct KnownLog {
    random: Random,
    disk: MemoryDisk,
    runtime: TestRuntime,
    engine: TestEngine,
    /// The records, in their order.
    written: Vec<RecordSummary>,
    /// How many of them are known to be durable.
    durable: Rc<Cell<usize>>,
    /// The reader's next frame and the number of records before it; unknown after a restart.
    next: (u64, Option<usize>),
    /// The frame from which it retains the WAL, and the number of records it no longer needs.
    held: (u64, usize),
    generations: u32,
}

impl KnownLog {
    fn new(seed: u64) -> KnownLog {
        let runtime = TestRuntime::new(seed);
        let disk = MemoryDisk::faulty(Faults::crashes_only(seed));
        let (engine, _) = open(&runtime, &disk, followed(32)).unwrap();
        let mut known = KnownLog {
            random: Random(seed),
            disk,
            runtime,
            engine,
            written: Vec::new(),
            durable: Rc::default(),
            next: (0, Some(0)),
            held: (0, 0),
            generations: 0,
        };
        known.create(P1);
        known
    }

    fn create(&mut self, id: PartitionId) {
        self.generations += 1;
        let generation = Generation(self.generations);
        let created = self.engine.create_partition(id, generation, b"meta");
        self.runtime.block_on(&self.disk, created).unwrap();
        self.record_durable(RecordSummary::lifecycle(RecordKind::Created, id, generation, b"meta"));
    }

    fn remove(&mut self, id: PartitionId, generation: Generation) {
        let last = self.engine.end(id);
        let dropped = self.engine.drop_partition(id, generation);
        self.runtime.block_on(&self.disk, dropped).unwrap();
        let summary = RecordSummary::lifecycle(RecordKind::Dropped, id, generation, b"meta");
        self.record_durable(RecordSummary { slot: last.slot, checksum: last.checksum, ..summary });
    }

    fn record_durable(&mut self, summary: RecordSummary) {
        self.written.push(summary);
        self.durable.set(self.written.len());
    }

    /// Appends the next entry, or overwrites a pending one.
    fn append(&mut self, id: PartitionId, generation: Generation) {
        let applied = self.engine.applied(id).slot.0;
        let end = self.engine.end(id).slot.0;
        let is_rival = self.random.once_in(4);
        let slot = if is_rival { applied + 1 + self.random.below(end - applied + 1) } else { end + 1 };
        let image = vec![self.random.bits() as u8; self.random.below(3000) as usize];
        let ballot = Ballot { round: 1 + self.written.len() as u64, replica: 1 };
        let entry = Entry { ballot, ..put(slot, "key", &image) };
        if self.engine.admits(id, [&entry]).is_err() {
            return self.commit_checkpoint();
        }
        let before = self.engine.position(id, Slot(slot - 1)).unwrap();
        let checksum = entry.checksum(id, generation, before.checksum);
        let mut payload = vec![0; payload_bytes(&entry.operations, &entry.metadata)];
        write_payload(&mut payload, &entry.operations, &entry.metadata);
        let slot = entry.slot;
        self.written.push(RecordSummary {
            kind: RecordKind::Entry,
            id,
            generation,
            ballot,
            slot,
            checksum,
            payload,
        });
        let durable = self.engine.append(id, entry, checksum).unwrap();
        let count = self.written.len();
        let known = Rc::clone(&self.durable);
        self.runtime.spawn(async move {
            if durable.await.is_ok() {
                known.set(known.get().max(count));
            }
        });
    }

    /// Checkpoints everything applied.
    fn commit_checkpoint(&mut self) {
        for id in [P1, P2].into_iter().filter(|&id| self.engine.generation(id).is_some()) {
            self.engine.apply_to(id, self.engine.end(id).slot);
            self.runtime.block_on(&self.disk, self.engine.trees().checkpoint(id, b"state")).unwrap();
        }
        self.runtime.block_on(&self.disk, self.engine.committer().commit_checkpoint()).unwrap();
    }

    /// The reader sees everything that is durable.
    fn read(&mut self) {
        while self.next.0 != self.engine.wal().next_frame() {
            let mut shown = Vec::new();
            let bytes_max = self.random.below(100_000);
            let reading = self.engine.wal().read_log(self.next.0, bytes_max, |_, record| {
                // The engine may rewrite records at any time.
                if !record.header.is_rewrite {
                    shown.push(RecordSummary::by(record));
                }
            });
            let read = self.runtime.block_on(&self.disk, reading);
            let LogRead::Upto(frame) = read else { panic!("{read:?} from {:?}", self.next) };
            self.next.0 = frame;
            let Some(first) = shown.first() else { continue };
            let begin = self.next.1.unwrap_or_else(|| {
                let begin = self.written.iter().position(|summary| summary == first);
                begin.filter(|&begin| begin <= self.held.1).expect("the log was held from there")
            });
            let end = begin + shown.len();
            assert_eq!(Some(&shown[..]), self.written.get(begin..end), "records from {begin} on");
            self.next.1 = Some(end);
        }
    }

    fn hold(&mut self) {
        self.engine.wal().hold_log(self.next.0);
        self.held = (self.next.0, self.next.1.unwrap_or(self.held.1));
    }

    fn crash(&mut self) {
        let durable = self.durable.get();
        self.disk = self.disk.power_off();
        self.runtime.stop();
        self.runtime = TestRuntime::new(self.random.bits());
        self.engine = open(&self.runtime, &self.disk, followed(32)).unwrap().0;
        self.next = (0, None);
        self.held.0 = 0;
        self.read();
        // If the log holds no record, the reader needs none of those that were durable.
        let found = self.next.1.unwrap_or(self.held.1);
        assert!(found >= durable, "{found} of {durable} records were found");
        self.written.truncate(found);
        self.next.1 = Some(found);
        self.durable = Rc::new(Cell::new(found));
        self.hold();
    }

    fn step(&mut self) {
        let id = if self.random.once_in(3) { P2 } else { P1 };
        match (self.random.below(60), self.engine.generation(id)) {
            (_, None) => self.create(id),
            (0, Some(generation)) if id == P2 => self.remove(id, generation),
            (1, _) => self.crash(),
            (2..=3, _) => self.commit_checkpoint(),
            (4..=9, _) => {
                let applied = self.engine.applied(id).slot.0;
                let end = self.engine.end(id).slot.0;
                self.engine.apply_to(id, Slot(applied + self.random.below(end - applied + 1)));
            }
            (10..=15, _) => self.runtime.pass(&self.disk, Duration::from_millis(self.random.below(30))),
            (16..=21, _) => self.read(),
            (22..=24, _) => self.hold(),
            (25..=26, _) => self.engine.wal().cache_tail(self.random.below(40_000) as usize),
            (_, Some(generation)) => self.append(id, generation),
        }
        if self.engine.wal().log_bytes_from(self.held.0) > 3 * SEGMENT_BYTES {
            self.read();
            self.hold();
        }
    }
}

#[test]
fn the_log_is_read_back_as_it_was_written() {
    for seed in seeds(30) {
        println!("seed={seed}");
        let mut known = KnownLog::new(seed);
        for _ in 0..400 {
            known.step();
        }
        known.crash();
        assert!(known.written.len() > 100, "{}", known.written.len());
        known.runtime.stop();
    }
}

/// Appends up to `most` 3 KB puts after `slot`, until one is rejected; returns the last slot.
fn fill(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine, slot: u64, most: u64) -> u64 {
    for next in slot + 1..=slot + most {
        match engine.append_next(P1, put(next, "k", &[1; 3000])) {
            Ok(durable) => runtime.block_on(disk, durable).unwrap(),
            Err(_) => return next - 1,
        }
    }
    slot + most
}

#[test]
fn a_reader_that_keeps_up_needs_no_disk() {
    let (runtime, disk, engine) = started_with(followed(32));
    engine.wal().cache_tail(16_000);
    let mut next = engine.wal().next_frame();
    let mut slot = 0;
    // The first ones are too many, and come from the disk.
    for (puts, is_wiped) in [(6, false), (2, true), (4, true)] {
        let wanted: Vec<u64> = (slot + 1..=slot + puts).collect();
        slot = fill(&runtime, &disk, &engine, slot, puts);
        runtime.block_on(&disk, engine.wal().wait_for_tail());
        if is_wiped {
            for file in disk.file_ids() {
                disk.set_content(file, vec![0; disk.content(file).len()]);
            }
        }
        let mut shown = Vec::new();
        let reading = engine.wal().read_log(next, u64::MAX, |_, record| shown.push(record.header.slot.0));
        assert_eq!(runtime.block_on(&disk, reading), LogRead::Upto(engine.wal().next_frame()));
        assert_eq!(shown, wanted);
        next = engine.wal().next_frame();
    }
    runtime.stop();
}

/// Checkpoints the partition, so it needs no WAL records.
fn flush_all(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine) {
    engine.apply_to(P1, engine.end(P1).slot);
    flush_and_commit(runtime, disk, engine, P1, b"");
    runtime.pass(disk, Duration::from_millis(30));
}

#[test]
fn a_stalled_reader_retains_at_most_a_quarter_of_the_wal() {
    let (runtime, disk, engine) = started_with(followed(16));
    let mut slot = 0;
    for segments in [3, 4, 4, 4] {
        slot = fill(&runtime, &disk, &engine, slot, 20);
        flush_all(&runtime, &disk, &engine);
        assert_eq!(engine.statistics().segments_live, segments, "slot {slot}");
    }
    engine.wal().hold_log(engine.wal().next_frame());
    runtime.pass(&disk, Duration::from_millis(30));
    assert!(engine.statistics().segments_live < 3, "an idle log lets go of it too");

    let mut config = followed(16);
    config.held_log_bytes += 1;
    let refused = open(&TestRuntime::new(1), &MemoryDisk::automatic(), config).err();
    assert!(matches!(refused, Some(OpenError::Config { .. })), "{refused:?}");
}

#[test]
fn no_write_is_refused_for_a_reader() {
    let (runtime, disk, engine) = started_with(followed(8));
    let mut slot = 0;
    while slot < 400 {
        assert_eq!(fill(&runtime, &disk, &engine, slot, 1), slot + 1, "{:?}", engine.statistics());
        slot += 1;
        engine.apply_to(P1, engine.end(P1).slot);
        // As in production, flush only when due.
        if is_due(&engine) {
            flush_all(&runtime, &disk, &engine);
        }
    }
    assert!(engine.statistics().segments_recycled > 16);
}

#[test]
fn on_a_full_disk_the_wal_recycles_segments_held_by_a_reader() {
    let (runtime, disk, engine) = started_with(followed(64));
    let slot = fill(&runtime, &disk, &engine, 0, 40);
    flush_all(&runtime, &disk, &engine);
    assert!(engine.statistics().segments_live > 4, "{:?}", engine.statistics());
    disk.set_full(true);
    let last = fill(&runtime, &disk, &engine, slot, 1000);
    assert!(last > slot + 25, "only {} entries found room", last - slot);
    let refused = engine.append_next(P1, put(last + 1, "k", &[1; 3000])).err();
    assert_eq!(refused, Some(Refused::DiskFull));
}

#[test]
fn reading_continues_after_a_corrupt_frame() {
    let (runtime, disk, engine) = started_with(followed(64));
    fill(&runtime, &disk, &engine, 0, 40);
    // In the second segment, after its first few frames.
    disk.rot(FileId::Segment(1), 3 * 4096 + 200, 1);
    let mut shown = Vec::new();
    let mut breaks = 0;
    let mut from = 0;
    while from != engine.wal().next_frame() {
        let reading = engine.wal().read_log(from, u64::MAX, |_, record| shown.push(record.header.slot.0));
        from = match runtime.block_on(&disk, reading) {
            LogRead::Upto(next) => next,
            LogRead::Broken(next) => {
                breaks += 1;
                next
            }
        };
    }
    let lost: Vec<u64> = (1..=40).filter(|slot| !shown.contains(slot)).collect();
    assert_eq!(breaks, 1);
    assert!((1..8).contains(&lost.len()), "{lost:?}");
    assert!(lost.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{lost:?}");
    assert!(shown.is_sorted(), "{shown:?}");
}

#[test]
fn a_long_log_is_read_in_large_pieces_with_nothing_left_out() {
    let mut config = config();
    config.wal.segment_bytes = 5 << 19;
    config.wal.wal_bytes_max = 40 << 20;
    let (runtime, disk, engine) = started_with(config);
    assert_eq!(fill(&runtime, &disk, &engine, 0, 1_500), 1_500);
    let mut shown = Vec::new();
    let reading = engine.wal().read_log(0, u64::MAX, |_, record| {
        if record.header.kind == RecordKind::Entry {
            shown.push(record.header.slot.0);
        }
    });
    assert!(matches!(runtime.block_on(&disk, reading), LogRead::Upto(_)));
    assert!(shown.into_iter().eq(1..=1_500));
}
