//! Reads the log once more, in order, for somebody who keeps it elsewhere.
//!
//! ```text
//! oldest ── … ── held from here ── … ── read up to here ── … ── last durable frame
//! ```
//!
//! What a reader has not dealt with yet it may hold. The log stays for it as long as all of the log is short: merges are
//! due later than that, so a reader that stands still makes nobody hurry, and nobody is refused for it.
//!
//! A reader that keeps up may have the newest records kept in memory (`wal::fresh`), and needs no disk then.

use super::Engine;
use super::frames::{Frames, Records};
use crate::limits::{FOLLOW_READ_BYTES, SCRUB_READ_BYTES};
use crate::wal::fresh::{Batch, Fresh};
use crate::wal::record::RecordView;
use evenkeel_host::{Disk, Runtime};
use std::future::poll_fn;

/// How far the log was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRead {
    /// Everything before this frame was shown.
    Upto(u64),
    /// Frames before this one are gone or damaged; whatever was shown before them is complete.
    Broken(u64),
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The frame behind the last durable one.
    pub fn next_frame(&self) -> u64 {
        self.inner.log.borrow().commits.durable() + 1
    }

    /// About how long the log is from a frame on. If the frame is gone, that is all of the log.
    pub fn log_bytes_from(&self, frame: u64) -> u64 {
        let log = self.inner.log.borrow();
        log.ring.bytes_from(frame).unwrap_or_else(|| log.ring.bytes_used())
    }

    /// From now on up to so many bytes of the newest records stay in memory until they are read. As much again is taken
    /// for what is being read.
    pub fn keep_fresh(&self, bytes_max: usize) {
        self.inner.log.borrow_mut().fresh = Fresh::new(bytes_max);
    }

    /// Resolves when it is time to read what is [kept in memory](Self::keep_fresh); never if nothing is.
    pub async fn until_fresh(&self) {
        poll_fn(|context| self.inner.log.borrow_mut().fresh.poll_enough(context)).await;
    }

    /// Shows the records of durable frames from one on, in order, until about `bytes_max` were read. It pauses as merges
    /// do. With 0 it begins with the oldest frame of the log. `visit` also gets the frame of each record. If the engine is
    /// closed meanwhile, it ends where it is.
    pub async fn read_log(
        &self,
        from: u64,
        bytes_max: u64,
        mut visit: impl FnMut(u64, &RecordView<'_>),
    ) -> LogRead {
        let (from, end, next) = {
            let log = self.inner.log.borrow();
            let oldest = log.ring.live().next().map_or(1, |segment| segment.first_frame);
            let (end, next) = (log.unreadable_from(), log.commits.durable() + 1);
            (if from == 0 { oldest } else { from }, end, next)
        };
        if from >= end {
            return LogRead::Upto(from.max(next));
        }
        let fresh = self.inner.log.borrow_mut().fresh.take(from, next);
        if let Some(fresh) = fresh {
            return self.read_fresh(fresh, from, visit).await;
        }
        let is_long = self.log_bytes_from(from).min(bytes_max) >= 2 * FOLLOW_READ_BYTES as u64;
        let read_bytes = if is_long { FOLLOW_READ_BYTES } else { SCRUB_READ_BYTES };
        let Some(mut frames) = Frames::before(self, from, read_bytes) else {
            return self.broken_at(from, next);
        };
        let (pace, mut bytes) = (self.pace(|| 0.0), 0);
        while frames.next() < end && bytes < bytes_max.max(1) {
            if self.inner.log.borrow().closing() {
                return LogRead::Upto(frames.next().max(from));
            }
            let frame = frames.next();
            let Some((frame_bytes, records)) = frames.pass().await else {
                return self.broken_at(frame, next);
            };
            if frame >= from {
                bytes += frame_bytes;
                for record in records {
                    let Ok(record) = record else { return self.broken_at(frame, next) };
                    visit(frame, &record);
                }
            }
            pace.breathe().await;
        }
        // Behind `end` there is at most a frame without records.
        LogRead::Upto(if frames.next() == end { next } else { frames.next() })
    }

    async fn read_fresh(
        &self,
        fresh: Batch,
        from: u64,
        mut visit: impl FnMut(u64, &RecordView<'_>),
    ) -> LogRead {
        let pace = self.pace(|| 0.0);
        for (frame, records) in fresh.frames(from) {
            for record in Records(records) {
                visit(frame, &record.expect("this program has written it, and no disk has had it"));
            }
            pace.breathe().await;
        }
        let next = fresh.next();
        self.inner.log.borrow_mut().fresh.give_back(fresh);
        LogRead::Upto(next)
    }

    /// A frame cannot be read: the walk goes on at the next one whose place is noted, or at `next`.
    fn broken_at(&self, frame: u64, next: u64) -> LogRead {
        let noted = self.inner.log.borrow().ring.index().behind(frame);
        LogRead::Broken(noted.map_or(next, |noted| noted.min(next)))
    }

    /// The log from this frame on stays, as long as all of it takes no more than
    /// [`EngineConfig::held_log_bytes`](super::EngineConfig::held_log_bytes). After an opening all of it is held. On a full
    /// disk nothing is.
    pub fn hold_log(&self, from: u64) {
        self.inner.log.borrow_mut().hold_from(from);
    }
}
