//! Refused and short transfers are resubmitted, and failed syncs are not.

use crate::{directory, on_a_core};
use evenkeel_driver::IoFault::{Short, Sync, Transfer};
use evenkeel_driver::limits::READ_RESUBMISSIONS_MAX;
use evenkeel_driver::{Core, CoreDisk, DiskConfig, IoBackend, IoBuffer, IoFault, SyncStrategy};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, Unpaced, join::all};
use libc::{EAGAIN, EINTR, EIO};
use std::{io, time::Duration};

const FILE: FileId = FileId::Segment(1);
const BYTES: usize = 4 * BLOCK_BYTES;
const BLOCK: u32 = BLOCK_BYTES as u32;

/// Runs a test with each way in which an append becomes durable.
fn with_each_strategy<Run: Future<Output = ()> + 'static>(
    backend: IoBackend,
    test: fn(Core, CoreDisk, IoBackend) -> Run,
) {
    for (strategy, skips_completions) in
        [(SyncStrategy::Linked, true), (SyncStrategy::Linked, false), (SyncStrategy::Dsync, true)]
    {
        on_a_core(backend, move |core| async move {
            if !skips_completions {
                core.disable_completion_skipping();
            }
            let directory = directory();
            let disk =
                core.open_disk(directory.path(), DiskConfig { strategy: Some(strategy) }).await.unwrap();
            disk.create(FILE, BYTES as u64, &Unpaced).await.unwrap();
            test(core, disk, backend).await;
        });
    }
}

/// Each block is different.
fn pattern(disk: &CoreDisk, seed: u8) -> IoBuffer {
    let mut buffer = disk.buffer(BYTES);
    for (number, block) in buffer.chunks_mut(BLOCK_BYTES).enumerate() {
        block.fill(seed + number as u8);
    }
    buffer
}

async fn read(disk: &CoreDisk) -> Result<Vec<u8>, DiskError> {
    Ok(disk.read(FILE, 0, disk.page_buffer(BYTES)).await?.to_vec())
}

async fn read_vectored(disk: &CoreDisk) -> Result<Vec<u8>, DiskError> {
    let buffers =
        disk.read_adjacent(FILE, 0, vec![disk.page_buffer(BYTES / 2), disk.page_buffer(BYTES / 2)]).await?;
    Ok(buffers.iter().flat_map(|buffer| buffer.to_vec()).collect())
}

/// Runs an operation that must be submitted exactly once per fault, and once more if it is to succeed.
async fn with_faults<T>(
    core: &Core,
    faults: &[IoFault],
    operation: impl AsyncFnOnce() -> Result<T, DiskError>,
) -> Result<T, DiskError> {
    let harmless = Short(u32::MAX);
    core.inject_io_faults([faults, &[harmless; 2]].concat());
    let result = operation().await;
    let unused = core.inject_io_faults(Vec::new());
    assert_eq!(unused.len(), if result.is_ok() { 1 } else { 2 }, "{faults:?}: {:?}", result.as_ref().err());
    result
}

fn kind(error: i32) -> io::ErrorKind {
    io::Error::from_raw_os_error(error).kind()
}

fn refused_and_short_transfers_are_completed(backend: IoBackend) {
    with_each_strategy(backend, |core, disk, _| async move {
        let faults = [Short(BLOCK), Transfer(EAGAIN), Transfer(EINTR), Short(BLOCK), Transfer(EAGAIN)];
        with_faults(&core, &faults, async || disk.append(FILE, 0, pattern(&disk, 10), BYTES).await)
            .await
            .unwrap();
        assert!(
            with_faults(&core, &faults, async || read(&disk).await).await.unwrap() == *pattern(&disk, 10)
        );
        with_faults(&core, &faults, async || disk.write(FILE, 0, pattern(&disk, 20)).await).await.unwrap();
        let found = with_faults(&core, &faults, async || read_vectored(&disk).await).await;
        assert!(found.unwrap() == *pattern(&disk, 20));
    });
}

fn a_read_that_stays_refused_fails_with_a_transient_error(backend: IoBackend) {
    with_each_strategy(backend, |core, disk, _| async move {
        let faults = [Transfer(EAGAIN); READ_RESUBMISSIONS_MAX as usize + 1];
        assert!(with_faults(&core, &faults, async || read(&disk).await).await.unwrap_err().is_transient());
        let failed = with_faults(&core, &[Transfer(EIO)], async || read(&disk).await).await;
        assert!(!failed.unwrap_err().is_transient());
    });
}

fn a_write_is_repeated_with_its_sync_and_a_failed_sync_never(backend: IoBackend) {
    with_each_strategy(backend, |core, disk, backend| async move {
        let append = async || disk.append(FILE, 0, pattern(&disk, 10), BYTES).await;
        for error in [EAGAIN, EINTR, EIO] {
            let failed =
                with_faults(&core, &[Sync(error)], async || disk.sync(FILE).await).await.unwrap_err();
            assert!(failed.source.kind == kind(error) && !failed.is_transient(), "{failed}");
            let failed = with_faults(&core, &[Transfer(EAGAIN), Sync(error)], append).await.unwrap_err();
            assert!(failed.source.kind == kind(error) && !failed.is_transient(), "{failed}");
        }
        with_faults(&core, &[Sync(EINTR)], append).await.unwrap_err();
        with_faults(&core, &[Transfer(EIO)], append).await.unwrap_err();
        // One call writes and syncs, so the error may be the sync's.
        let is_ambiguous = backend == IoBackend::IoUring && disk.strategy() == SyncStrategy::Dsync;
        assert_eq!(with_faults(&core, &[Transfer(EINTR)], append).await.is_err(), is_ambiguous);
    });
}

fn more_resubmissions_than_the_ring_holds_all_complete(backend: IoBackend) {
    with_each_strategy(backend, |core, disk, _| async move {
        const READS: usize = 200;
        core.inject_io_faults(vec![Transfer(EAGAIN); 3 * READS]);
        // A read that is submitted early may use up its resubmissions alone.
        for result in all((0..READS).map(|_| read(&disk))).await {
            assert!(result.err().is_none_or(|error| error.is_transient()));
        }
        assert_eq!(core.inject_io_faults(Vec::new()), []);
    });
}

fn an_abandoned_write_is_resubmitted_and_does_not_keep_its_core_running(backend: IoBackend) {
    with_each_strategy(backend, |core, disk, _| async move {
        core.inject_io_faults(vec![Transfer(EAGAIN)]);
        drop(disk.append(FILE, 0, pattern(&disk, 10), BYTES));
        while read(&disk).await.unwrap() != *pattern(&disk, 10) {}
        core.inject_io_faults(vec![Transfer(EAGAIN); 1000]);
        drop(disk.append(FILE, 0, pattern(&disk, 20), BYTES));
        core.sleep(Duration::from_millis(5)).await;
    });
}

tests![
    refused_and_short_transfers_are_completed,
    a_read_that_stays_refused_fails_with_a_transient_error,
    a_write_is_repeated_with_its_sync_and_a_failed_sync_never,
    more_resubmissions_than_the_ring_holds_all_complete,
    an_abandoned_write_is_resubmitted_and_does_not_keep_its_core_running
];
