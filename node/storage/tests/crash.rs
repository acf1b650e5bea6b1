//! Truncates, tears or corrupts a recorded WAL in every possible way.
//!
//! A recording consists of the initial files and one run's appends, with submission and completion times. The tests
//! rebuild the disk after a power cut at any time, with any part of the in-flight appends, and corrupt each byte of the
//! final disk.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    FileId, Runtime,
    memory::{Append, MemoryDisk, SECTOR_BYTES, TestRuntime},
};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_storage::{
    LOG_VERSION, LOG_VERSION_MIN, OpenError,
    wal::frame::{self, FrameHeader},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

pub type Files = BTreeMap<FileId, Vec<u8>>;

/// The entries of each partition, and when each was submitted and acknowledged.
#[derive(Clone, Default)]
struct Script {
    /// Sizes of the images, by partition; slots count from 1.
    sizes: BTreeMap<PartitionId, Vec<usize>>,
    /// Time, partition, slot.
    acknowledged: Rc<RefCell<Vec<(u64, PartitionId, u64)>>>,
}

struct Recording {
    base: Files,
    history: Vec<Append>,
    script: Script,
    /// Entries acknowledged before.
    before: BTreeMap<PartitionId, u64>,
    /// When the WAL format upgrade completed, if requested.
    adopted: Rc<Cell<u64>>,
}

fn image(id: PartitionId, slot: u64, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (id.0 as usize * 31 + slot as usize * 7 + at) as u8).collect()
}

pub fn files(disk: &MemoryDisk) -> Files {
    disk.file_ids().into_iter().map(|file| (file, disk.content(file))).collect()
}

pub fn disk_of(files: &Files) -> MemoryDisk {
    let disk = MemoryDisk::automatic();
    for (&file, bytes) in files {
        disk.set_content(file, bytes.clone());
    }
    disk
}

impl Recording {
    /// Everything completed at `time`, in the order of completion.
    fn at(&self, time: u64) -> Files {
        let mut files = self.base.clone();
        let mut done: Vec<&Append> = self.history.iter().filter(|append| append.done(time)).collect();
        done.sort_by_key(|append| append.completed);
        for append in done {
            write(&mut files, append, 0..append.bytes.len());
        }
        files
    }

    fn in_flight(&self, time: u64) -> Vec<&Append> {
        self.history.iter().filter(|append| append.submitted <= time && !append.done(time)).collect()
    }

    fn end(&self) -> u64 {
        self.history
            .iter()
            .map(|append| append.submitted.max(append.completed.unwrap_or(0)))
            .max()
            .unwrap_or(0)
    }

    fn acknowledged(&self, time: u64) -> BTreeMap<PartitionId, u64> {
        let mut last = self.before.clone();
        for &(at, id, slot) in self.script.acknowledged.borrow().iter().filter(|(at, _, _)| *at <= time) {
            assert!(at <= time);
            let known = last.entry(id).or_default();
            *known = slot.max(*known);
        }
        last
    }

    /// Opens `disk` and checks that it holds everything acknowledged. Beyond that it may only hold
    /// submitted entries, without holes.
    fn check(&self, disk: &MemoryDisk, acknowledged: &BTreeMap<PartitionId, u64>) -> Result<(), Violation> {
        let runtime = TestRuntime::new(99);
        let (engine, recovery) =
            open(&runtime, disk, config()).map_err(|error| Violation::Unopened(error.to_string()))?;
        for (id, &least) in acknowledged {
            let found = recovery.partitions.iter().find(|partition| partition.id == *id);
            let last = found.map_or(0, |partition| partition.last_slot.0);
            if last < least {
                return Err(Violation::Lost { id: *id, slot: last + 1, acknowledged: least });
            }
        }
        for partition in &recovery.partitions {
            let sizes = &self.script.sizes[&partition.id];
            let last = partition.last_slot.0 as usize;
            let expected: Vec<_> = (1..=last as u64)
                .map(|slot| {
                    (format!("{slot:04}").into_bytes(), image(partition.id, slot, sizes[slot as usize - 1]))
                })
                .collect();
            engine.apply_to(partition.id, partition.last_slot);
            if items(&runtime, disk, &engine, partition.id) != expected {
                return Err(Violation::WrongItems { id: partition.id, entries: last });
            }
        }
        runtime.stop();
        Ok(())
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Violation {
    #[error("{0}")]
    Unopened(String),
    #[error("partition {id} lost slot {slot} of {acknowledged}")]
    Lost { id: PartitionId, slot: u64, acknowledged: u64 },
    #[error("partition {id} does not hold its first {entries} entries")]
    WrongItems { id: PartitionId, entries: usize },
}

trait Done {
    fn done(&self, time: u64) -> bool;
}

impl Done for Append {
    fn done(&self, time: u64) -> bool {
        self.completed.is_some_and(|completed| completed <= time)
    }
}

fn write(files: &mut Files, append: &Append, part: std::ops::Range<usize>) {
    let file = files.entry(append.file).or_insert_with(|| vec![0; config().wal.segment_bytes as usize]);
    let start = append.offset as usize;
    file[start + part.start..start + part.end].copy_from_slice(&append.bytes[part]);
}

/// Writes `rounds` of entries with two frames in flight, completing them in varied order, and covers the
/// last one if `cover` is set. Each round is one frame. Returns the recording.
fn record(base: Files, script: Script, rounds: &[&[(PartitionId, usize)]], cover: bool) -> Recording {
    record_adopting(base, script, rounds, cover, None)
}

/// The same, upgrading the WAL format in one of the rounds.
fn record_adopting(
    base: Files,
    script: Script,
    rounds: &[&[(PartitionId, usize)]],
    cover: bool,
    adopts_in: Option<usize>,
) -> Recording {
    let adopted = Rc::new(Cell::new(u64::MAX));
    let disk = disk_of(&base);
    let runtime = TestRuntime::new(base.len() as u64 + 5);
    let mut script = script;
    let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
    let before: BTreeMap<_, _> =
        recovery.partitions.iter().map(|partition| (partition.id, partition.last_slot.0)).collect();
    for (id, last) in &before {
        script.sizes.get_mut(id).unwrap().truncate(*last as usize);
    }
    script.acknowledged = Rc::default();
    for id in [P1, P2] {
        if !before.contains_key(&id) {
            runtime.block_on(&disk, engine.create_partition(id, G1, b"meta")).unwrap();
        }
    }
    disk.set_automatic(false);
    for (index, round) in rounds.iter().enumerate() {
        if adopts_in == Some(index) {
            let engine = engine.clone();
            let clock = disk.clone();
            let adopted = Rc::clone(&adopted);
            runtime.spawn(async move {
                engine.adopt_log_version().await.unwrap();
                adopted.set(clock.clock());
            });
        }
        for &(id, bytes) in *round {
            let sizes = script.sizes.entry(id).or_default();
            sizes.push(bytes);
            let slot = sizes.len() as u64;
            let durable =
                engine.append_next(id, put(slot, &format!("{slot:04}"), &image(id, slot, bytes))).unwrap();
            let clock = disk.clone();
            let acknowledged = Rc::clone(&script.acknowledged);
            runtime.spawn(async move {
                durable.await.unwrap();
                acknowledged.borrow_mut().push((clock.clock(), id, slot));
            });
        }
        runtime.run_ready();
        let inflight = disk.in_flight();
        // Sometimes the later of two frames completes first.
        if inflight.len() == 2 && (cover || index + 1 < rounds.len()) {
            if index % 3 == 0 {
                disk.complete(inflight[1]);
                runtime.run_ready();
            }
            disk.complete(inflight[0]);
            runtime.run_ready();
        }
    }
    if cover {
        while disk.complete_oldest() {
            runtime.run_ready();
        }
        runtime.pass(&disk, Duration::from_millis(25));
    }
    Recording { base, history: disk.history(), script, before, adopted }
}

const ROUNDS: &[&[(PartitionId, usize)]] = &[
    &[(P1, 10), (P2, 20), (P1, 30)],
    &[(P1, 3000), (P2, 2500)],
    &[(P2, 5)],
    &[(P1, 700)],
    &[(P2, 4500), (P1, 1)],
    &[(P1, 7900)],
    &[(P1, 50), (P2, 60)],
    &[(P2, 3900)],
    &[(P1, 15)],
];

fn first_run(cover: bool) -> Recording {
    record(Files::new(), Script::default(), ROUNDS, cover)
}

/// A run that follows a torn one, whose last frame is intact but whose second-to-last is lost.
fn second_run(cover: bool) -> Recording {
    let first = first_run(false);
    let end = first.end();
    let inflight = first.in_flight(end);
    assert_eq!(inflight.len(), 2);
    let mut base = first.at(end);
    write(&mut base, inflight[0], 0..SECTOR_BYTES);
    write(&mut base, inflight[1], 0..inflight[1].bytes.len());
    record(base, first.script, ROUNDS, cover)
}

/// The parts of an append that a power cut can leave: each prefix and each suffix in whole sectors.
fn tears(append: &Append) -> Vec<std::ops::Range<usize>> {
    let bytes = append.bytes.len();
    let prefixes = (0..=bytes).step_by(SECTOR_BYTES).map(|end| 0..end);
    let suffixes = (SECTOR_BYTES..bytes).step_by(SECTOR_BYTES).map(|start| start..bytes);
    prefixes.chain(suffixes).collect()
}

fn check_every_cut(recording: &Recording) -> (u64, u64) {
    let mut images = 0;
    let mut with_two = 0;
    for time in 0..=recording.end() {
        let intact = recording.at(time);
        let acknowledged = recording.acknowledged(time);
        let inflight = recording.in_flight(time);
        let first = inflight.first().map_or_else(Vec::new, |append| tears(append));
        let second = inflight.get(1).map_or_else(Vec::new, |append| tears(append));
        assert!(inflight.len() <= 2);
        for one in first.iter().map(Some).chain(first.is_empty().then_some(None)) {
            for other in second.iter().map(Some).chain(second.is_empty().then_some(None)) {
                let mut files = intact.clone();
                for (append, part) in inflight.iter().zip([one, other].into_iter().flatten()) {
                    write(&mut files, append, part.clone());
                }
                let result = recording.check(&disk_of(&files), &acknowledged);
                assert_eq!(result, Ok(()), "cut at {time}, torn {one:?} and {other:?}");
                images += 1;
                with_two += u64::from(other.is_some());
            }
        }
    }
    (images, with_two)
}

#[test]
fn every_cut_and_every_tear_of_a_first_run_keeps_all_that_was_acknowledged() {
    let recording = record(Files::new(), Script::default(), &[ROUNDS, ROUNDS].concat(), true);
    let segments =
        recording.history.iter().map(|append| append.file).collect::<std::collections::BTreeSet<_>>();
    assert!(segments.len() >= 3, "the recording switches segments");
    let (images, with_two) = check_every_cut(&recording);
    assert!(images > 2000 && with_two > 1500, "{images} images, {with_two} with two frames in flight");
}

#[test]
fn every_cut_and_every_tear_of_a_run_behind_a_cut_keeps_all_that_was_acknowledged() {
    let recording = second_run(true);
    assert!(!recording.before.is_empty());
    let (images, with_two) = check_every_cut(&recording);
    assert!(images > 2000 && with_two > 1500, "{images} images, {with_two} with two frames in flight");
}

pub type Placed = (FileId, FrameHeader);

/// The frames of the files by rising sequence, and separately the others. For equal sequences the newest
/// run wins.
pub fn frames(files: &Files) -> (Vec<Placed>, Vec<Placed>) {
    let mut all = Vec::new();
    for (&file, bytes) in files {
        let mut offset = 0;
        while offset < bytes.len() {
            let claimed =
                frame::claim(&bytes[offset..], bytes.len() - offset).map_or(0, |claim| claim.frame_bytes);
            match frame::open(&bytes[offset..offset + claimed]) {
                Ok((header, _)) if header.offset as usize == offset => {
                    all.push((file, header));
                    offset += claimed;
                }
                _ => offset += 4096,
            }
        }
    }
    all.sort_by_key(|(_, header)| (header.segment, header.sequence));
    let is_live = |(_, header): &Placed| {
        let later_run = |(_, other): &Placed| {
            other.session_start && other.segment > header.segment && other.sequence <= header.sequence
        };
        !all.iter().any(later_run)
    };
    all.iter().copied().partition(is_live)
}

/// Changes every byte of the final disk, one at a time; counts the changes that are reported and those that
/// go unnoticed.
fn check_every_flip(recording: &Recording, files: &Files) -> Result<(u64, u64), String> {
    let all = recording.acknowledged(u64::MAX);
    let (live, _) = frames(files);
    let highest_durable = live.iter().map(|(_, header)| header.durable).max().unwrap();
    let mut reported = 0;
    let mut harmless = 0;
    let intact = disk_of(files);
    for (&file, bytes) in files {
        for at in 0..bytes.len() {
            let owner = live.iter().find(|(of, header)| {
                let start = header.offset as usize;
                *of == file && (start..start + header.frame_bytes as usize).contains(&at)
            });
            // For bytes outside of all frames a sample is enough, since there is nothing to notice.
            if owner.is_none() && at % 97 != 0 {
                continue;
            }
            // Nothing is in flight, so this is an equal disk, which shares the files until they change.
            let disk = intact.cut_power(|_, _, _| false);
            disk.rot(file, at as u64, (at % 8) as u32);
            let covered = owner.is_some_and(|(_, header)| header.sequence <= highest_durable);
            let runtime = TestRuntime::new(3);
            match open(&runtime, &disk, config()) {
                Err(OpenError::Corrupt { .. }) if covered => reported += 1,
                Ok(_) if !covered => {
                    recording.check(&disk, &all).map_err(|lost| format!("{file} byte {at}: {lost}"))?;
                    harmless += 1;
                }
                other => {
                    let found = other.map(|_| "a log without damage").map_err(|error| error.to_string());
                    return Err(format!("{file} byte {at}, covered: {covered}, gave {found:?}"));
                }
            }
            runtime.stop();
        }
    }
    Ok((reported, harmless))
}

#[test]
fn every_flipped_byte_of_a_covered_frame_is_reported_and_no_other_loses_anything() {
    let recording = first_run(true);
    let (reported, harmless) = check_every_flip(&recording, &recording.at(u64::MAX)).unwrap();
    assert!(reported > 40_000 && harmless > 4000, "{reported} reported, {harmless} harmless");
}

#[test]
fn every_flipped_byte_around_a_cut_is_reported_if_it_was_acknowledged_and_harmless_if_not() {
    let recording = second_run(true);
    let files = recording.at(u64::MAX);
    let (live, cut) = frames(&files);
    assert!(live.iter().filter(|(_, header)| header.session_start).count() == 2 && !cut.is_empty());
    let (reported, harmless) = check_every_flip(&recording, &files).unwrap();
    assert!(reported > 80_000 && harmless > 4000, "{reported} reported, {harmless} harmless");
}

/// The same WAL with no `durable` information in its frames.
fn without_durable_marks(files: &Files) -> Files {
    with_headers(files, |header| FrameHeader { durable: 0, ..header })
}

/// The same WAL in the format version of the previous release.
fn of_the_previous_release(files: &Files) -> Files {
    with_headers(files, |header| FrameHeader { version: LOG_VERSION_MIN, ..header })
}

/// The same WAL with changed headers.
pub fn with_headers(files: &Files, change: impl Fn(FrameHeader) -> FrameHeader) -> Files {
    let mut files = files.clone();
    let mut previous = 0;
    for (file, header) in frames(&files).0 {
        let start = header.offset as usize;
        let bytes = &mut files.get_mut(&file).unwrap()[start..start + header.frame_bytes as usize];
        previous = frame::seal(&FrameHeader { previous, ..change(header) }, bytes);
    }
    files
}

#[test]
fn without_the_durable_marks_the_same_check_finds_acknowledged_entries_lost_in_silence() {
    let recording = first_run(true);
    let files = without_durable_marks(&recording.at(u64::MAX));
    assert_eq!(
        recording.check(&disk_of(&files), &recording.acknowledged(u64::MAX)),
        Ok(()),
        "it is still a log"
    );
    let acknowledged = recording.acknowledged(u64::MAX);
    let mut lost = 0;
    for (file, header) in frames(&files).0 {
        let mut damaged = files.clone();
        damaged.get_mut(&file).unwrap()[header.offset as usize + 200] ^= 1;
        let result = recording.check(&disk_of(&damaged), &acknowledged);
        lost += u32::from(matches!(result, Err(Violation::Lost { .. })));
    }
    assert!(lost > 5, "{lost} frames lost in silence");
}

#[test]
fn a_missing_segment_is_reported() {
    let recording = first_run(true);
    let intact = recording.at(u64::MAX);
    let last = frames(&intact).0.last().unwrap().0;
    for &file in intact.keys().filter(|file| **file != last) {
        let mut files = intact.clone();
        let used = files.remove(&file).is_some_and(|bytes| bytes.iter().any(|byte| *byte != 0));
        let result = open(&TestRuntime::new(1), &disk_of(&files), config());
        assert_eq!(matches!(result, Err(OpenError::Corrupt { .. })), used, "{file}");
    }
}

#[test]
fn a_segment_that_is_there_twice_is_reported() {
    let recording = first_run(true);
    let mut files = recording.at(u64::MAX);
    files.insert(FileId::Segment(40), files[&FileId::Segment(0)].clone());
    let result = open(&TestRuntime::new(1), &disk_of(&files), config());
    assert!(matches!(result, Err(OpenError::Corrupt { .. })));
}

#[test]
fn a_recovery_that_is_cut_short_again_and_again_changes_nothing() {
    let recording = second_run(false);
    let end = recording.end();
    let mut files = recording.at(end);
    let inflight = recording.in_flight(end);
    write(&mut files, inflight[0], 0..SECTOR_BYTES);
    write(&mut files, inflight[1], 0..inflight[1].bytes.len());
    let acknowledged = recording.acknowledged(end);
    let mut expected = None;
    for attempt in 0..12 {
        let disk = disk_of(&files);
        disk.set_automatic(false);
        let runtime = TestRuntime::new(attempt);
        let opening = evenkeel_storage::Engine::open(disk.clone(), runtime.clone(), config());
        let mut opening = Box::pin(opening);
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(opening.as_mut().poll(&mut context).is_pending());
        runtime.run_ready();
        assert_eq!(disk.in_flight().len(), 1, "the first frame of the run");
        // Each attempt leaves one more sector of it; the last attempts leave all of it.
        let torn = disk.cut_power(|_, index, _| index < attempt as usize);
        recording.check(&torn.cut_power(|_, _, _| false), &acknowledged).unwrap();
        let (_, recovery) = open(&TestRuntime::new(50), &disk_of(&self::files(&torn)), config()).unwrap();
        let partitions: Vec<(PartitionId, Slot)> =
            recovery.partitions.iter().map(|partition| (partition.id, partition.last_slot)).collect();
        assert_eq!(&partitions, expected.get_or_insert_with(|| partitions.clone()));
        files = self::files(&torn);
    }
}

#[test]
fn data_recovered_after_a_kill_survives_a_later_power_cut() {
    let first = first_run(false);
    let disk = disk_of(&first.at(0));
    // Runs the script again on a disk whose last writes are only cached when the process is killed.
    let runtime = TestRuntime::new(5);
    let (engine, _) = open(&runtime, &disk, config()).unwrap();
    runtime.block_on(&disk, engine.create_partition(P1, G1, b"")).unwrap();
    disk.set_automatic(false);
    for slot in 1..=2 {
        drop(engine.append_next(P1, put(slot, &format!("{slot:04}"), b"v")).unwrap());
        runtime.run_ready();
    }
    assert_eq!(disk.in_flight().len(), 2);
    let killed = disk.kill_process(|_, _, _| true);
    killed.set_automatic(true);
    let (_, seen) = open(&TestRuntime::new(6), &killed, config()).unwrap();
    assert_eq!(seen.partitions[0].last_slot, Slot(2));
    let cut = killed.cut_power(|_, _, _| false);
    let (_, after) = open(&TestRuntime::new(7), &cut, config()).unwrap();
    assert_eq!(after.partitions[0].last_slot, Slot(2), "what was seen stays");
}

#[test]
fn a_frame_misdirected_onto_the_one_it_covers_is_not_a_torn_tail() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.append_next(P1, put(1, "k", b"v")).unwrap()).unwrap();
    runtime.pass(&disk, Duration::from_millis(12));
    runtime.block_on(&disk, engine.close()).unwrap();
    let history = disk.history();
    let [.., covered, covering] = &history[..] else { panic!("two writes") };
    assert_eq!((covered.file, covered.offset + covered.bytes.len() as u64), (covering.file, covering.offset));
    let mut content = disk.content(covering.file);
    let first = covered.offset as usize;
    let last = covering.offset as usize;
    content[first..first + covering.bytes.len()].copy_from_slice(&covering.bytes);
    content[last..last + covering.bytes.len()].fill(0);
    let disk = disk.cut_power(|_, _, _| false);
    disk.set_content(covering.file, content);
    match open(&TestRuntime::new(2), &disk, config()) {
        Err(OpenError::Corrupt { offset, .. }) => assert_eq!(offset, covered.offset),
        Ok((_, recovery)) => panic!("{} entries were found", recovery.entries),
        Err(error) => panic!("{error}"),
    }
}

/// Whether the previous release rejects this WAL, by each file's first frame.
fn is_refused_by_the_previous_release(files: &Files) -> bool {
    let (live, cut) = frames(files);
    let mut all = live.iter().chain(&cut).map(|(_, header)| (header.offset, header.version));
    let is_refused = all.clone().any(|(offset, version)| offset == 0 && version > LOG_VERSION_MIN);
    assert!(is_refused || all.all(|(_, version)| version == LOG_VERSION_MIN), "it would stop in the middle");
    is_refused
}

#[test]
fn a_wal_stays_readable_by_the_previous_release_until_it_is_upgraded() {
    let recording = first_run(true);
    let disk = disk_of(&of_the_previous_release(&recording.at(u64::MAX)));
    let mut expected = recording.acknowledged(u64::MAX)[&P1];
    for (start, adopts) in [false, false, true, false].into_iter().enumerate() {
        let runtime = TestRuntime::new(start as u64);
        let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
        let found = recovery.partitions.iter().find(|partition| partition.id == P1).unwrap();
        assert_eq!(found.last_slot, Slot(expected), "start {start}");
        if adopts {
            assert!(!is_refused_by_the_previous_release(&files(&disk)));
            runtime.block_on(&disk, engine.adopt_log_version()).unwrap();
        }
        expected += 1;
        let durable = engine.append_next(P1, put(expected, "k", b"v")).unwrap();
        runtime.block_on(&disk, durable).unwrap();
        let version = if start < 2 { LOG_VERSION_MIN } else { LOG_VERSION };
        assert_eq!(engine.log_version(), version, "start {start}");
        runtime.block_on(&disk, engine.close()).unwrap();
        assert_eq!(is_refused_by_the_previous_release(&files(&disk)), start >= 2, "start {start}");
    }
}

#[test]
fn a_power_cut_during_a_version_upgrade_loses_nothing() {
    let first = first_run(true);
    let base = of_the_previous_release(&first.at(u64::MAX));
    for adopts_in in [0, 2] {
        let rounds = &ROUNDS[..3];
        let recording = record_adopting(base.clone(), first.script.clone(), rounds, true, Some(adopts_in));
        check_every_cut(&recording);
        let adopted = recording.adopted.get();
        assert!(adopted <= recording.end(), "it was told so");
        for time in 0..=recording.end() {
            let (engine, _) = open(&TestRuntime::new(1), &disk_of(&recording.at(time)), config()).unwrap();
            let version = engine.log_version();
            assert!(
                version == LOG_VERSION || version == LOG_VERSION_MIN && time < adopted,
                "{time}: {version}"
            );
        }
    }
}

#[test]
fn an_encrypted_wal_survives_every_cut_and_tear() {
    encrypted(every_cut_and_every_tear_of_a_run_behind_a_cut_keeps_all_that_was_acknowledged);
    encrypted(a_recovery_that_is_cut_short_again_and_again_changes_nothing);
    encrypted(data_recovered_after_a_kill_survives_a_later_power_cut);
}

#[test]
fn damage_to_an_encrypted_wal_is_never_a_key_error() {
    encrypted(every_flipped_byte_of_a_covered_frame_is_reported_and_no_other_loses_anything);
    encrypted(a_missing_segment_is_reported);
    encrypted(a_segment_that_is_there_twice_is_reported);
    encrypted(a_frame_misdirected_onto_the_one_it_covers_is_not_a_torn_tail);
}
