//! Disk tests on a real file system: all appends survive a reopen.

use crate::{directory, on_a_core};
use evenkeel_driver::{
    Core, CoreDisk, DiskConfig, IoBackend, OpenError, SyncStrategy, limits::RING_BUFFER_BYTES,
};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Unpaced};
use std::{
    future::{Future, poll_fn},
    path::Path,
    task::Poll,
    time::Instant,
};

const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
const SEGMENT: FileId = FileId::Segment(1);

async fn open(core: &Core, path: &Path, strategy: Option<SyncStrategy>) -> CoreDisk {
    core.open_disk(path, DiskConfig { strategy }).await.unwrap()
}

/// Runs a test on a new core, with the disk at `path` open.
fn with_disk<Run: Future<Output = ()> + 'static>(
    backend: IoBackend,
    path: &Path,
    test: impl FnOnce(CoreDisk) -> Run + Send + 'static,
) {
    let path = path.to_owned();
    on_a_core(backend, move |core| async move {
        test(open(&core, &path, Some(SyncStrategy::Linked)).await).await
    });
}

fn block(number: u8, blocks: usize) -> Vec<u8> {
    (0..blocks * BLOCK_BYTES).map(|at| number.wrapping_mul(31).wrapping_add(at as u8)).collect()
}

fn appends_are_read_back_after_reopening(backend: IoBackend) {
    for strategy in [SyncStrategy::Linked, SyncStrategy::Dsync] {
        let directory = directory();
        let path = directory.path().join("shard");
        on_a_core(backend, {
            let path = path.clone();
            move |core| async move {
                let disk = open(&core, &path, Some(strategy)).await;
                assert_eq!(disk.strategy(), strategy);
                disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
                let mut offset = 0;
                for (number, blocks) in [(1u8, 1), (2, 2), (3, 63), (4, 64)] {
                    let mut buffer = disk.buffer(RING_BUFFER_BYTES);
                    buffer[..blocks * BLOCK_BYTES].copy_from_slice(&block(number, blocks));
                    let back = disk.append(SEGMENT, offset, buffer, blocks * BLOCK_BYTES).await.unwrap();
                    assert_eq!(back.len(), RING_BUFFER_BYTES);
                    offset += (blocks * BLOCK_BYTES) as u64;
                }
            }
        });
        on_a_core(backend, move |core| async move {
            let disk = open(&core, &path, Some(strategy)).await;
            assert_eq!(disk.files().await.unwrap(), [(SEGMENT, SEGMENT_BYTES)]);
            let whole = disk.read(SEGMENT, 0, disk.buffer(SEGMENT_BYTES as usize)).await.unwrap();
            let sectors = disk.read_sectors(SEGMENT, 3584, 1536).await.unwrap();
            assert!(sectors.is_none_or(|sectors| *sectors == whole[3584..5120]));
            // No device takes this alignment for direct I/O.
            let unaligned = disk.read_sectors(SEGMENT, 1, 2).await.unwrap();
            assert!(unaligned.is_none_or(|bytes| *bytes == whole[1..3]));
            let written: Vec<u8> = [(1u8, 1), (2, 2), (3, 63), (4, 64)]
                .iter()
                .flat_map(|(n, blocks)| block(*n, *blocks))
                .collect();
            assert_eq!(whole[..written.len()], written);
            assert!(whole[written.len()..].iter().all(|byte| *byte == 0));
        });
    }
}

fn adjacent_buffers_of_any_lengths_are_filled_together(backend: IoBackend) {
    with_disk(backend, directory().path(), |disk| async move {
        disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
        let mut written = disk.page_buffer(16 * BLOCK_BYTES);
        written.copy_from_slice(&(0..16).flat_map(|number| block(number, 1)).collect::<Vec<_>>());
        disk.write(SEGMENT, 0, written).await.unwrap();
        let buffers = |blocks: &[usize]| {
            blocks.iter().map(|blocks| disk.page_buffer(blocks * BLOCK_BYTES)).collect::<Vec<_>>()
        };
        let read = disk.read_adjacent(SEGMENT, BLOCK_BYTES as u64, buffers(&[2, 1, 5, 2])).await.unwrap();
        let read: Vec<u8> = read.iter().flat_map(|buffer| buffer.to_vec()).collect();
        assert_eq!(read, (1..11).flat_map(|number| block(number, 1)).collect::<Vec<_>>());
        let end = SEGMENT_BYTES - BLOCK_BYTES as u64;
        let past_the_end = disk.read_adjacent(SEGMENT, end, buffers(&[1, 1])).await.unwrap_err();
        assert_eq!((past_the_end.operation, past_the_end.offset), ("read", end));
    });
}

fn batched_operations_all_complete(backend: IoBackend) {
    const WRITES: usize = 200;
    with_disk(backend, directory().path(), |disk| async move {
        disk.create(FileId::Pages, (WRITES * BLOCK_BYTES) as u64, &Unpaced).await.unwrap();
        let write = |number: usize| {
            let mut buffer = disk.page_buffer(BLOCK_BYTES);
            buffer.copy_from_slice(&block(number as u8, 1));
            disk.write(FileId::Pages, (number * BLOCK_BYTES) as u64, buffer)
        };
        let together = disk.together();
        let writes: Vec<_> = (0..WRITES).map(write).collect();
        drop(together);
        for write in writes {
            write.await.unwrap();
        }
        let read = disk.read(FileId::Pages, 0, disk.page_buffer(WRITES * BLOCK_BYTES)).await.unwrap();
        for (number, found) in read.chunks(BLOCK_BYTES).enumerate() {
            assert_eq!(found, block(number as u8, 1), "block {number}");
        }
    });
}

fn concurrent_reads_all_complete(backend: IoBackend) {
    with_disk(backend, directory().path(), |disk| async move {
        disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
        for count in 1..20_u64 {
            let read = |number| {
                Box::pin(disk.read(SEGMENT, number * BLOCK_BYTES as u64, disk.page_buffer(BLOCK_BYTES)))
            };
            let mut reads: Vec<_> = (0..count).map(read).collect();
            let mut done = 0;
            poll_fn(|context| {
                reads.retain_mut(|read| match read.as_mut().poll(context) {
                    Poll::Ready(read) => {
                        done += u64::from(read.unwrap().iter().all(|byte| *byte == 0));
                        false
                    }
                    Poll::Pending => true,
                });
                if reads.is_empty() { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            assert_eq!(done, count);
        }
    });
}

fn appends_are_submitted_even_if_never_awaited(backend: IoBackend) {
    let directory = directory();
    let path = directory.path().to_owned();
    on_a_core(backend, move |core| async move {
        let disk = open(&core, &path, None).await;
        disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
        let mut waiting = Vec::new();
        for number in 0..16u8 {
            let mut buffer = disk.buffer(BLOCK_BYTES);
            buffer.copy_from_slice(&block(number, 1));
            let append = disk.append(SEGMENT, u64::from(number) * BLOCK_BYTES as u64, buffer, BLOCK_BYTES);
            // Every other future is dropped at once; its write must still be done.
            if number % 2 == 0 {
                waiting.push(append);
            }
        }
        for append in waiting {
            append.await.unwrap();
        }
        disk.sync(SEGMENT).await.unwrap();
        drop((disk, core));
    });
    with_disk(backend, directory.path(), |disk| async move {
        let read = disk.read(SEGMENT, 0, disk.buffer(16 * BLOCK_BYTES)).await.unwrap();
        for number in 0..16u8 {
            let at = usize::from(number) * BLOCK_BYTES;
            assert_eq!(read[at..at + BLOCK_BYTES], block(number, 1), "block {number}");
        }
    });
}

fn an_executor_may_end_with_appends_in_flight(backend: IoBackend) {
    let directory = directory();
    with_disk(backend, directory.path(), |disk| async move {
        disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
        for number in 0..8 {
            let mut buffer = disk.buffer(RING_BUFFER_BYTES);
            buffer.fill(7);
            drop(disk.append(SEGMENT, number * RING_BUFFER_BYTES as u64, buffer, RING_BUFFER_BYTES));
        }
    });
    with_disk(backend, directory.path(), |disk| async move {
        let bytes = 8 * RING_BUFFER_BYTES;
        let read = disk.read(SEGMENT, 0, disk.buffer(bytes)).await.unwrap();
        assert!(read.iter().all(|byte| *byte == 7));
    });
}

fn a_directory_is_opened_once_and_its_unfinished_files_are_removed(backend: IoBackend) {
    let directory = directory();
    let path = directory.path().to_owned();
    on_a_core(backend, move |core| async move {
        let disk = open(&core, &path, Some(SyncStrategy::Linked)).await;
        let refused = core.open_disk(&path, DiskConfig::default()).await.unwrap_err();
        let OpenError::Locked { process, .. } = refused else { panic!("{refused}") };
        assert_eq!(process, Some(std::process::id()));
        std::fs::write(path.join("wal/segment-00000009.log.tmp"), b"half").unwrap();
        std::fs::write(path.join("wal/notes.txt"), b"not ours").unwrap();
        assert_eq!(disk.files().await.unwrap(), []);
        drop(disk);
        let disk = open(&core, &path, Some(SyncStrategy::Linked)).await;
        assert_eq!(disk.files().await.unwrap(), []);
        assert!(!path.join("wal/segment-00000009.log.tmp").exists());
        assert!(path.join("wal/notes.txt").exists());
    });
}

fn errors_name_the_operation_and_location(backend: IoBackend) {
    with_disk(backend, directory().path(), |disk| async move {
        let missing = disk.read(SEGMENT, 0, disk.buffer(BLOCK_BYTES)).await.unwrap_err();
        assert_eq!((missing.operation, missing.source.kind), ("read", std::io::ErrorKind::NotFound));
        disk.create(SEGMENT, 2 * BLOCK_BYTES as u64, &Unpaced).await.unwrap();
        let past_the_end =
            disk.read(SEGMENT, BLOCK_BYTES as u64, disk.buffer(2 * BLOCK_BYTES)).await.unwrap_err();
        assert_eq!((past_the_end.file, past_the_end.offset), (Some(SEGMENT), BLOCK_BYTES as u64));
        let again = disk.create(SEGMENT, BLOCK_BYTES as u64, &Unpaced).await.unwrap_err();
        assert_eq!((again.operation, again.source.kind), ("create", std::io::ErrorKind::AlreadyExists));
    });
}

fn the_self_test_chooses_a_strategy_and_reports_what_it_saw(backend: IoBackend) {
    let directory = directory();
    let path = directory.path().to_owned();
    on_a_core(backend, move |core| async move {
        let start = Instant::now();
        let disk = open(&core, &path, None).await;
        let test = disk.self_test().unwrap();
        println!("opened in {:?}: {test:?}", start.elapsed());
        assert_eq!(test.chosen, disk.strategy());
        assert!(test.appends > 0 && test.linked.p50_ns > 0 && test.dsync.tail_ns >= test.dsync.p50_ns);
        let start = Instant::now();
        disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
        let first = start.elapsed();
        let start = Instant::now();
        disk.create(FileId::Segment(2), SEGMENT_BYTES, &Unpaced).await.unwrap();
        println!("first file of 8 MiB made in {first:?}, second, paced, in {:?}", start.elapsed());
    });
}

fn the_page_file_is_created_zero_extended_and_reopened(backend: IoBackend) {
    let directory = directory();
    let path = directory.path().to_owned();
    let step = 64 * BLOCK_BYTES as u64;
    on_a_core(backend, move |core| async move {
        let disk = open(&core, &path, Some(SyncStrategy::Linked)).await;
        disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.unwrap();
        disk.create(FileId::Pages, step, &Unpaced).await.unwrap();
        let mut buffer = disk.page_buffer(BLOCK_BYTES);
        buffer.fill(7);
        disk.write(FileId::Pages, step - BLOCK_BYTES as u64, buffer).await.unwrap();
        disk.extend(FileId::Pages, step, 3 * step, &Unpaced).await.unwrap();
        // The remains of an interrupted growth are overwritten with zeros.
        let mut buffer = disk.page_buffer(BLOCK_BYTES);
        buffer.fill(8);
        disk.write(FileId::Pages, 2 * step, buffer).await.unwrap();
        disk.extend(FileId::Pages, 2 * step, 3 * step, &Unpaced).await.unwrap();
        drop(disk);
        let disk = open(&core, &path, Some(SyncStrategy::Linked)).await;
        let mut files = disk.files().await.unwrap();
        files.sort_unstable();
        assert_eq!(files, [(SEGMENT, SEGMENT_BYTES), (FileId::Pages, 3 * step)]);
        let whole = disk.page_buffer(3 * step as usize);
        let whole = disk.read(FileId::Pages, 0, whole).await.unwrap();
        let written = step as usize - BLOCK_BYTES..step as usize;
        assert!(
            whole.iter().enumerate().all(|(at, byte)| *byte == if written.contains(&at) { 7 } else { 0 })
        );
        std::fs::write(path.join("pages.dat.tmp"), b"half").unwrap();
        drop(disk);
        drop(open(&core, &path, Some(SyncStrategy::Linked)).await);
        assert!(!path.join("pages.dat.tmp").exists());
    });
}

fn a_hole_outlasts_growth_and_restarts_until_it_is_filled(backend: IoBackend) {
    const MIB: u64 = 1 << 20;
    let directory = directory();
    let path = directory.path().to_owned();
    on_a_core(backend, move |core| async move {
        let metadata = || std::fs::metadata(path.join("pages.dat")).unwrap();
        let allocated_mib = || std::os::unix::fs::MetadataExt::blocks(&metadata()) * 512 / MIB;
        let holes = [0..MIB, 2 * MIB..3 * MIB];
        let disk = open(&core, &path, Some(SyncStrategy::Linked)).await;
        disk.create(FileId::Pages, 3 * MIB, &Unpaced).await.unwrap();
        let mut buffer = disk.page_buffer(BLOCK_BYTES);
        buffer.fill(7);
        let buffer = disk.write(FileId::Pages, MIB, buffer).await.unwrap();
        disk.punch_holes(FileId::Pages, &holes).await.unwrap();
        assert_eq!(disk.holes(FileId::Pages).await.unwrap(), holes);
        disk.extend(FileId::Pages, 3 * MIB, 4 * MIB, &Unpaced).await.unwrap();
        drop(disk);
        let disk = open(&core, &path, Some(SyncStrategy::Linked)).await;
        assert_eq!((disk.holes(FileId::Pages).await.unwrap(), allocated_mib()), (holes.to_vec(), 2));
        disk.fill_holes(FileId::Pages, &holes, &Unpaced).await.unwrap();
        assert_eq!((disk.holes(FileId::Pages).await.unwrap(), allocated_mib()), (vec![], 4));
        assert_eq!(disk.read(FileId::Pages, MIB, buffer).await.unwrap()[..], [7; BLOCK_BYTES]);
    });
}

fn a_linked_write_reports_its_outcome_once(backend: IoBackend) {
    for skips_completions in [false, true] {
        on_a_core(backend, move |core| async move {
            if !skips_completions {
                core.disable_completion_skipping();
            }
            let directory = directory();
            let disk = open(&core, directory.path(), Some(SyncStrategy::Linked)).await;
            disk.create(SEGMENT, BLOCK_BYTES as u64, &Unpaced).await.unwrap();
            let append = |offset| disk.append(SEGMENT, offset, disk.buffer(BLOCK_BYTES), BLOCK_BYTES);
            for _ in 0..100 {
                append(0).await.unwrap();
                assert_eq!(append(1 << 63).await.unwrap_err().source.kind, std::io::ErrorKind::InvalidInput);
            }
        });
    }
}

tests![
    appends_are_read_back_after_reopening,
    adjacent_buffers_of_any_lengths_are_filled_together,
    batched_operations_all_complete,
    concurrent_reads_all_complete,
    appends_are_submitted_even_if_never_awaited,
    an_executor_may_end_with_appends_in_flight,
    a_directory_is_opened_once_and_its_unfinished_files_are_removed,
    errors_name_the_operation_and_location,
    the_self_test_chooses_a_strategy_and_reports_what_it_saw,
    the_page_file_is_created_zero_extended_and_reopened,
    a_hole_outlasts_growth_and_restarts_until_it_is_filled,
    a_linked_write_reports_its_outcome_once
];
