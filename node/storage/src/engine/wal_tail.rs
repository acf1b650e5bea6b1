//! WAL tailing, for the archiver.
//!
//! ```text
//! oldest ── … ── held from here ── … ── read up to here ── … ── last durable frame
//! ```
//!
//! The reader may retain frames it has not processed, but only while the whole WAL stays below a limit. Flushes become
//! due only above that limit, so a stalled reader neither speeds up flushes nor causes rejected writes.
//!
//! A reader that keeps up can be served from an in-memory buffer (`wal::tail_cache`) without disk reads.

use super::frames::{Frames, Records, Unreadable, WalReader};
use crate::background::IoClass;
use crate::limits::{SHORT_READ_BYTES, TAIL_READ_BYTES};
use crate::pace::Pacer;
use crate::wal::record::{RecordFault, RecordView};
use crate::wal::tail_cache::{Batch, TailCache};
use evenkeel_host::{Disk, Runtime};
use std::future::poll_fn;
use std::time::Duration;

/// Pause before a read that the kernel has refused is repeated.
const REFUSED_READ_PAUSE: Duration = Duration::from_millis(100);

/// Payload bytes that are visited between two checks of the time slice. A frame can have several MiB.
const VISIT_STEP_BYTES: usize = 64 * 1024;

/// How far the WAL was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRead {
    /// All frames before this one were visited.
    Upto(u64),
    /// Frames just before this one are trimmed or corrupt; the records visited before the gap are complete.
    Broken(u64),
}

impl<D: Disk, R: Runtime> WalReader<D, R> {
    /// The frame after the last durable one.
    pub fn next_frame(&self) -> u64 {
        self.state.log.borrow().commits.durable() + 1
    }

    /// Approximate WAL bytes from `frame` on; the whole WAL if that frame is trimmed.
    pub fn log_bytes_from(&self, frame: u64) -> u64 {
        let log = self.state.log.borrow();
        log.ring.bytes_from(frame).unwrap_or_else(|| log.ring.bytes_used())
    }

    /// Buffers up to `bytes_max` of the newest records in memory until read. The batch being read takes as much again.
    pub fn cache_tail(&self, bytes_max: usize) {
        self.state.log.borrow_mut().tail_cache = TailCache::new(bytes_max);
    }

    /// Resolves when the records [kept in memory](Self::cache_tail) should be read; never if buffering is off.
    pub async fn wait_for_tail(&self) {
        poll_fn(|context| self.state.log.borrow_mut().tail_cache.poll_enough(context)).await;
    }

    /// Visits the records of durable frames in order, from the given frame (0: the oldest needed), for about `bytes_max`
    /// bytes. Paced like a flush. `visit` also receives each record's frame. Stops early if the engine closes.
    pub async fn read_log(
        &self,
        from: u64,
        bytes_max: u64,
        mut visit: impl FnMut(u64, &RecordView<'_>),
    ) -> LogRead {
        let (from, end, next) = {
            let log = self.state.log.borrow();
            let oldest = log.ring.tail_frame();
            let end = log.unreadable_from();
            let next = log.commits.durable() + 1;
            (if from == 0 { oldest } else { from }, end, next)
        };
        if from >= end {
            return LogRead::Upto(from.max(next));
        }
        let cached = self.state.log.borrow_mut().tail_cache.take(from, next);
        if let Some(cached) = cached {
            return self.read_cached(cached, from, visit).await;
        }
        let is_long = self.log_bytes_from(from).min(bytes_max) >= 2 * TAIL_READ_BYTES as u64;
        let read_bytes = if is_long { TAIL_READ_BYTES } else { SHORT_READ_BYTES };
        let Some(mut frames) = Frames::before(self, from, read_bytes) else {
            return self.broken_at(from, next);
        };
        let pace = self.state.pace(|| 0.0);
        let mut bytes = 0;
        while frames.next() < end && bytes < bytes_max.max(1) {
            if self.state.log.borrow().closing() {
                return LogRead::Upto(frames.next().max(from));
            }
            let frame = frames.next();
            let (frame_bytes, records) = match frames.pass().await {
                Ok(passed) => passed,
                // Skipping the frame would leave a gap in the archive.
                Err(Unreadable::Refused) => {
                    self.state.runtime.sleep(REFUSED_READ_PAUSE).await;
                    continue;
                }
                Err(Unreadable::Found(_)) => return self.broken_at(frame, next),
            };
            if frame >= from {
                bytes += frame_bytes;
                if visit_frame(frame, records, &pace, &mut visit).await.is_err() {
                    return self.broken_at(frame, next);
                }
            }
            if let read_bytes @ 1.. = frames.take_read_bytes() {
                self.state.pages.background().admit(IoClass::Archive, read_bytes as usize).await;
            }
            pace.yield_if_due().await;
        }
        // At most an empty frame follows `end`.
        LogRead::Upto(if frames.next() == end { next } else { frames.next() })
    }

    async fn read_cached(
        &self,
        cached: Batch,
        from: u64,
        mut visit: impl FnMut(u64, &RecordView<'_>),
    ) -> LogRead {
        let pace = self.state.pace(|| 0.0);
        for (frame, records) in cached.frames(from) {
            let visited = visit_frame(frame, Records(records), &pace, &mut visit).await;
            visited.expect("encoded by this process and never stored");
            pace.yield_if_due().await;
        }
        let next = cached.next();
        self.state.log.borrow_mut().tail_cache.recycle(cached);
        LogRead::Upto(next)
    }

    /// Skips an unreadable frame: resumes at the next indexed frame, or at `next`.
    fn broken_at(&self, frame: u64, next: u64) -> LogRead {
        let indexed = self.state.log.borrow().ring.index().behind(frame);
        LogRead::Broken(indexed.map_or(next, |indexed| indexed.min(next)))
    }

    /// Retains the WAL from this frame on, while its total size is within
    /// [`EngineConfig::held_log_bytes`](super::EngineConfig::held_log_bytes). After open, all of it is retained; on a
    /// full disk, none.
    pub fn hold_log(&self, from: u64) {
        self.state.log.borrow_mut().hold_from(from);
    }
}

/// Visits a frame's records, up to the first unreadable one.
async fn visit_frame<D: Disk, R: Runtime>(
    frame: u64,
    records: Records<'_>,
    pace: &Pacer<D, R>,
    visit: &mut impl FnMut(u64, &RecordView<'_>),
) -> Result<(), RecordFault> {
    let mut step_bytes = 0;
    for record in records {
        if step_bytes >= VISIT_STEP_BYTES {
            step_bytes = 0;
            pace.yield_if_due().await;
        }
        let record = record?;
        step_bytes += record.payload.len();
        visit(frame, &record);
    }
    Ok(())
}
