//! The baseline for durable writes: raw appends through the driver's disk.
//!
//! Like a WAL segment, the file is zero-filled first and uses the sync strategy that the disk self-test chooses. The
//! WAL format is not involved.

use crate::error::{BenchError, InPhase};
use crate::harness::on_core;
use crate::machine;
use crate::tally::{PhaseResult, Tally};
use evenkeel_driver::{Core, CoreDisk, DiskConfig, SyncStrategy};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Unpaced};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The rate of back-to-back operations.
pub const UNPACED: f64 = f64::INFINITY;
const PHASE: &str = "log floor";
const SEGMENT: FileId = FileId::Segment(1);
/// The segment size of the cluster being compared.
const SEGMENT_BYTES: u64 = 8 << 20;

/// Measures sequential appends, at most `per_second`. Without a strategy, the self-test chooses.
///
/// # Errors
/// If the core could not be started or the disk not be opened.
pub fn measure(
    directory: PathBuf,
    frame_bytes: usize,
    per_second: f64,
    lasts: Duration,
    strategy: Option<SyncStrategy>,
) -> Result<(PhaseResult, SyncStrategy), BenchError> {
    with_disk(directory, strategy, move |core, disk| async move {
        (append(&core, &disk, frame_bytes, per_second, lasts).await, disk.strategy())
    })
}

/// Separately measures alternating single-block writes and the syncs that make them durable.
///
/// # Errors
/// As [`measure`].
pub fn measure_parts(directory: PathBuf, lasts: Duration) -> Result<(PhaseResult, PhaseResult), BenchError> {
    // The strategy affects only appends, which are unused here, so skip the self-test.
    let strategy = Some(SyncStrategy::Linked);
    with_disk(directory, strategy, move |_, disk| async move { write_and_flush(&disk, lasts).await })
}

/// Runs `work` on a dedicated core, with a disk that has one WAL segment.
fn with_disk<T, Work>(
    directory: PathBuf,
    strategy: Option<SyncStrategy>,
    work: impl FnOnce(Core, CoreDisk) -> Work + Send + 'static,
) -> Result<T, BenchError>
where
    T: Send + 'static,
    Work: Future<Output = T> + 'static,
{
    on_core("bench-floor", move |core: Core| async move {
        let opened = core.open_disk(&directory, DiskConfig { strategy }).await;
        let disk = opened.phase(PHASE)?;
        if disk.files().await.phase(PHASE)?.is_empty() {
            disk.create(SEGMENT, SEGMENT_BYTES, &Unpaced).await.phase(PHASE)?;
        }
        Ok(work(core, disk).await)
    })
}

async fn append(
    core: &Core,
    disk: &CoreDisk,
    frame_bytes: usize,
    per_second: f64,
    lasts: Duration,
) -> PhaseResult {
    let mut tally = Tally::default();
    let mut buffer = disk.buffer(frame_bytes);
    buffer.fill(0x5a);
    let mut offset = 0;
    let before = machine::now();
    let start = Instant::now();
    for append in 0u64.. {
        let wait = Duration::from_secs_f64(append as f64 / per_second).saturating_sub(start.elapsed());
        if !wait.is_zero() {
            core.sleep(wait).await;
        }
        let began = Instant::now();
        if began.duration_since(start) >= lasts {
            break;
        }
        tally.attempt();
        match disk.append(SEGMENT, offset, buffer, frame_bytes).await {
            Ok(back) => {
                tally.success(began);
                buffer = back;
            }
            Err(error) => {
                tally.error(error);
                break;
            }
        }
        offset += frame_bytes as u64;
        if offset + frame_bytes as u64 > SEGMENT_BYTES {
            offset = 0;
        }
    }
    tally.measure(start.elapsed(), before.and_then(machine::CpuSample::until_now))
}

async fn write_and_flush(disk: &CoreDisk, lasts: Duration) -> (PhaseResult, PhaseResult) {
    let (mut writes, mut flushes) = (Tally::default(), Tally::default());
    let mut buffer = disk.buffer(BLOCK_BYTES);
    buffer.fill(0x5a);
    let mut offset = 0;
    let start = Instant::now();
    while start.elapsed() < lasts {
        let began = Instant::now();
        writes.attempt();
        match disk.write(SEGMENT, offset, buffer).await {
            Ok(back) => {
                writes.success(began);
                buffer = back;
            }
            Err(error) => {
                writes.error(error);
                break;
            }
        }
        let began = Instant::now();
        flushes.attempt();
        if let Err(error) = disk.sync(SEGMENT).await {
            flushes.error(error);
            break;
        }
        flushes.success(began);
        offset = (offset + BLOCK_BYTES as u64) % SEGMENT_BYTES;
    }
    let took = start.elapsed();
    (writes.measure(took, None), flushes.measure(took, None))
}
