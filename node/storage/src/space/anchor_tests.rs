//! Power cuts at every step of a checkpoint commit, and corruption of every copy and pair of copies.

use super::{super::superblock::tests, *};
use crate::space::HEAD_BLOCKS;
use evenkeel_host::Unpaced;
use evenkeel_host::memory::{Faults, MemoryDisk, TestRuntime};

const HEAD_BYTES: u64 = HEAD_BLOCKS * BLOCK_BYTES as u64;

/// A superblock of several sectors, each of which contains the sequence.
fn superblock(sequence: u64) -> Superblock {
    let mut superblock = tests::superblock(sequence, 80);
    for piece in &mut superblock.pieces {
        piece.checksum = sequence;
    }
    superblock
}

/// A disk with `sequence` in all four copies.
fn anchored(sequence: u64) -> MemoryDisk {
    let disk = MemoryDisk::faulty(Faults::default());
    let runtime = TestRuntime::new(1);
    runtime.block_on(&disk, disk.create(FileId::Pages, HEAD_BYTES, &Unpaced)).unwrap();
    runtime.block_on(&disk, write(&disk, &superblock(sequence))).unwrap();
    disk
}

fn read_back(disk: &MemoryDisk) -> Result<Option<SuperblockCopies>, OpenError> {
    TestRuntime::new(2).block_on(disk, read(disk))
}

/// The sequence of the valid superblock, and the stale copies.
fn state_of(disk: &MemoryDisk) -> (u64, Vec<usize>) {
    let anchored = read_back(disk).unwrap().unwrap();
    assert_eq!(anchored.superblock, superblock(anchored.superblock.sequence));
    (anchored.superblock.sequence, anchored.stale)
}

fn corrupt(disk: &MemoryDisk, copy: usize) {
    disk.rot(FileId::Pages, COPY_BLOCKS[copy] * BLOCK_BYTES as u64 + 40 + copy as u64, 3);
}

fn repair(disk: &MemoryDisk) {
    let anchored = read_back(disk).unwrap().unwrap();
    let writing = write_copies(disk, &anchored.superblock, &anchored.stale);
    TestRuntime::new(3).block_on(disk, writing).unwrap();
}

#[test]
fn any_single_or_double_damage_of_the_copies_is_survived() {
    for first in 0..4 {
        for second in 0..4 {
            let disk = anchored(5);
            corrupt(&disk, first);
            let mut stale = vec![first];
            if second != first {
                corrupt(&disk, second);
                stale.push(second);
                stale.sort_unstable();
            }
            assert_eq!(state_of(&disk), (5, stale));
            repair(&disk);
            assert_eq!(state_of(&disk), (5, vec![]));
        }
    }
}

#[test]
fn with_three_copies_damaged_it_is_reported_and_never_guessed() {
    let disk = anchored(5);
    for copy in 0..3 {
        corrupt(&disk, copy);
    }
    let Err(OpenError::Corrupt { file, found, .. }) = read_back(&disk) else { panic!("not reported") };
    assert_eq!(file, FileId::Pages);
    assert!(found.ends_with("sequence 5"), "{found}");
}

/// Runs the commit from 5 to 6 for `steps` operations and returns the disk.
fn commit_until(steps: usize) -> (MemoryDisk, bool) {
    let disk = anchored(5);
    let mut checkpoint = Box::pin({
        let disk = disk.clone();
        async move { write(&disk, &superblock(6)).await }
    });
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let mut done = checkpoint.as_mut().poll(&mut context).is_ready();
    for _ in 0..steps {
        if done {
            break;
        }
        assert!(disk.complete_oldest());
        done = checkpoint.as_mut().poll(&mut context).is_ready();
    }
    std::mem::forget(checkpoint);
    (disk, done)
}

/// Whether a sector is written. `pattern` has one bit for each of the first four sectors of the first and
/// of the second copy of a pair; later sectors follow the fourth.
fn lands(pattern: u32, offset: u64, index: usize) -> bool {
    let sector = (offset / 512) as usize % 8 + index;
    let second = !(offset / BLOCK_BYTES as u64).is_multiple_of(32);
    pattern >> (sector.min(3) + if second { 4 } else { 0 }) & 1 == 1
}

#[test]
fn without_the_flush_between_the_pairs_a_cut_may_leave_no_superblock() {
    let mut lost = 0;
    for pattern in 0..256 {
        let disk = anchored(5);
        let runtime = TestRuntime::new(1);
        for block in COPY_BLOCKS {
            let mut buffer = disk.page_buffer(BLOCK_BYTES);
            superblock(6).encode(&mut buffer);
            let write = disk.write(FileId::Pages, block * BLOCK_BYTES as u64, buffer);
            runtime.block_on(&disk, write).unwrap();
        }
        let cut = disk.cut_power(|write, index, _| lands(pattern, write.offset, index));
        lost += u32::from(matches!(read_back(&cut), Err(OpenError::Corrupt { .. }) | Ok(None)));
    }
    assert!(lost > 100, "{lost} of 256 cuts");
}

#[test]
fn a_superblock_commit_is_atomic_across_power_cuts() {
    let mut old = 0;
    let mut new = 0;
    for steps in 0..=6 {
        for pattern in 0..256u32 {
            let (disk, done) = commit_until(steps);
            assert_eq!(done, steps == 6, "two writes and a sync for each pair");
            let cut = disk.cut_power(|write, index, _| lands(pattern, write.offset, index));
            let (sequence, stale) = state_of(&cut);
            match sequence {
                5 => old += 1,
                6 => new += 1,
                other => panic!("sequence {other}"),
            }
            assert!(steps < 3 || sequence == 6, "the first pair is durable after three steps");
            repair(&cut);
            let again = cut.cut_power(|_, _, _| false);
            assert_eq!(state_of(&again), (sequence, vec![]), "healed, from {stale:?}");
        }
    }
    assert!(old > 500 && new > 1000, "{old} old, {new} new");
}

#[test]
fn damage_to_one_copy_while_a_checkpoint_is_cut_is_survived_or_reported() {
    let mut survived = 0;
    let mut reported = 0;
    for steps in 0..=6 {
        for copy in 0..4 {
            for lands in [false, true] {
                let (disk, done) = commit_until(steps);
                let cut = disk.cut_power(|_, _, _| lands);
                corrupt(&cut, copy);
                match read_back(&cut) {
                    Ok(Some(anchored)) => {
                        assert!(!done || anchored.superblock.sequence == 6);
                        survived += 1;
                    }
                    Err(OpenError::Corrupt { .. }) if !done => reported += 1,
                    other => panic!("{other:?}"),
                }
            }
        }
    }
    assert!(survived > 45, "{survived} survived, {reported} reported");
}

#[test]
fn a_file_with_no_superblock_or_a_torn_first_one_is_new() {
    let disk = MemoryDisk::faulty(Faults::default());
    let runtime = TestRuntime::new(1);
    runtime.block_on(&disk, disk.create(FileId::Pages, HEAD_BYTES, &Unpaced)).unwrap();
    assert_eq!(read_back(&disk), Ok(None));
    let first = Superblock { pieces: Vec::new(), manifest_bytes: 0, ..tests::superblock(0, 0) };
    runtime.block_on(&disk, write_copies(&disk, &first, &[0])).unwrap();
    assert_eq!(read_back(&disk), Ok(None));
    runtime.block_on(&disk, write(&disk, &first)).unwrap();
    assert_eq!(read_back(&disk).unwrap().unwrap().superblock, first);
}

#[test]
fn writing_one_pair_only_would_be_noticed_by_these_tests() {
    // Without the protocol's second pair, damage to one copy of the first pair brings the old state back.
    let disk = anchored(5);
    let runtime = TestRuntime::new(1);
    runtime.block_on(&disk, write_copies(&disk, &superblock(6), &[0, 1])).unwrap();
    assert_eq!(state_of(&disk), (6, vec![2, 3]));
    corrupt(&disk, 0);
    assert_eq!(state_of(&disk), (5, vec![0, 1]));
}

#[test]
fn a_copy_from_a_newer_version_is_never_repaired() {
    for block in COPY_BLOCKS {
        let disk = anchored(5);
        let mut later = vec![0; BLOCK_BYTES];
        superblock(6).encode(&mut later);
        tests::reseal(&mut later, 4, 2);
        let mut content = disk.content(FileId::Pages);
        let at = block as usize * BLOCK_BYTES;
        content[at..at + BLOCK_BYTES].copy_from_slice(&later);
        disk.set_content(FileId::Pages, content);
        let Err(OpenError::Unsupported { offset, found, .. }) = read_back(&disk) else {
            panic!("the copy in block {block}")
        };
        assert_eq!((offset, found), (at as u64, 2));
    }
}
