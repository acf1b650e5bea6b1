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
use evenkeel_load::Span;
use std::path::PathBuf;
use std::time::Duration;

const PHASE: &str = "log floor";
const SEGMENT: FileId = FileId::Segment(1);
/// The segment size of the cluster being compared.
const SEGMENT_BYTES: u64 = 8 << 20;
const REUSED: &str = "offsets wrap around, and a successful write returns its buffer";

/// Measures sequential appends, at a rate or back to back. Without a strategy, the self-test chooses.
///
/// # Errors
/// If the core could not be started or the disk not be opened.
pub fn measure(
    directory: PathBuf,
    frame_bytes: usize,
    per_second: Option<f64>,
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
    with_disk(
        directory,
        strategy,
        move |core, disk| async move { write_and_flush(&core, &disk, lasts).await },
    )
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
    per_second: Option<f64>,
    lasts: Duration,
) -> PhaseResult {
    let (mut tally, mut buffer) = (Tally::default(), Some(filled(disk, frame_bytes)));
    let mut offsets = offsets(frame_bytes);
    let before = machine::now();
    let span = Span::new(lasts).paced(per_second);
    let append = async |_| {
        let (offset, frame) = offsets.next().zip(buffer.take()).expect(REUSED);
        let appended = tally.time(async || disk.append(SEGMENT, offset, frame, frame_bytes).await).await;
        appended.map(|frame| buffer = Some(frame))
    };
    // The tally has the error.
    let _ = span.repeat(async |time| core.sleep(time).await, append).await;
    tally.measure(span.start.elapsed(), before.and_then(machine::CpuSample::until_now))
}

async fn write_and_flush(core: &Core, disk: &CoreDisk, lasts: Duration) -> (PhaseResult, PhaseResult) {
    let (mut writes, mut flushes) = (Tally::default(), Tally::default());
    let (mut offsets, mut buffer) = (offsets(BLOCK_BYTES), Some(filled(disk, BLOCK_BYTES)));
    let span = Span::new(lasts);
    let write_and_flush = async |_| {
        let (offset, block) = offsets.next().zip(buffer.take()).expect(REUSED);
        buffer = Some(writes.time(async || disk.write(SEGMENT, offset, block).await).await?);
        flushes.time(async || disk.sync(SEGMENT).await).await
    };
    // The tallies have the error.
    let _ = span.repeat(async |time| core.sleep(time).await, write_and_flush).await;
    let took = span.start.elapsed();
    (writes.measure(took, None), flushes.measure(took, None))
}

fn filled(disk: &CoreDisk, bytes: usize) -> <CoreDisk as Disk>::Buffer {
    let mut buffer = disk.buffer(bytes);
    buffer.fill(0x5a);
    buffer
}

/// The offsets of consecutive writes, which wrap around at the end of the segment.
fn offsets(bytes: usize) -> impl Iterator<Item = u64> {
    (0..=SEGMENT_BYTES - bytes as u64).step_by(bytes).cycle()
}
