//! Keeps a start short: bookmarks the segment at which replay begins, and decides when flushes must advance it.

use crate::{
    engine::Engine,
    limits::FRAME_BYTES,
    mutants,
    space::{Bookmarks, FinishedBatch},
    wal::frame::BOOKMARKS_FROM,
};
use evenkeel_host::{Disk, Runtime};

/// The closed segments to replay may exceed twice the memtable budget by 1/N of a segment. With the current segment and the
/// probes of free files, a start then reads less than two segments beyond that.
const SLACK_PART: u64 = 4;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The bookmarks for a checkpoint of `finished`, and the WAL frame that must be durable first.
    ///
    /// They rest on earlier checkpoints only, so the segments that this one unpins are skipped after the next.
    pub(super) fn bookmarks(&self, finished: &[FinishedBatch<D, R>]) -> Option<(Bookmarks, u64)> {
        let log = self.inner.log.borrow();
        if log.version() < BOOKMARKS_FROM {
            return None;
        }
        let (unreturned_blocks, scrub) =
            (self.inner.pages.unreturned_blocks(finished), self.scrub_position());
        let mut bookmarks = Bookmarks { unreturned_blocks, scrub, ..Bookmarks::default() };
        if !log.config().retains {
            return Some((bookmarks, 0));
        }
        let is_late = self.inner.runtime.mutant_enabled(mutants::REPLAY_STARTS_LATE);
        let start = if is_late { log.ring.current() } else { log.ring.first_needed() };
        bookmarks.segments = log.ring.live().take_while(|segment| segment.sequence <= start).collect();
        bookmarks.tail_segment = log.ring.tail_segment();
        self.inner.upkeep.newest_segment.set(log.ring.current());
        Some((bookmarks, log.ring.live().last().map_or(0, |current| current.first_frame)))
    }

    /// Whether a commit would let a start skip more segments.
    pub(super) fn is_bookmark_stale(&self) -> bool {
        let log = self.inner.log.borrow();
        let start = match self.inner.upkeep.replay_segment.get() {
            0 => log.ring.oldest().unwrap_or(0),
            // If it is released, a start reads every file.
            bookmarked => bookmarked,
        };
        log.ring.is_retaining() && log.version() >= BOOKMARKS_FROM && log.ring.first_needed() > start
    }

    /// Whether a replay from `segment` would read more than twice the memtable budget.
    pub(super) fn is_replay_long(&self, segment: u32) -> bool {
        let (log, partitions) = (self.inner.log.borrow(), self.inner.partitions.borrow());
        // Without the relocations, flushes could keep each other due on an idle shard.
        let unflushed = partitions.bytes_max().max(partitions.bytes() + partitions.relocation_bytes());
        let allowed = unflushed.saturating_mul(2).saturating_add(log.config().segment_bytes / SLACK_PART);
        log.ring.is_retaining() && log.ring.closed_bytes_from(segment) > allowed
    }

    /// Commits a checkpoint once per segment, even during a long flush. Recovery then notices if that segment is lost,
    /// without searching all free files.
    pub(in crate::engine) fn commit_if_segment_is_new(&self) {
        let (log, newest) = (self.inner.log.borrow(), &self.inner.upkeep.newest_segment);
        if newest.get() == log.ring.current() || !log.ring.is_retaining() {
            return;
        }
        // Recovery's probe still covers all that this run has written.
        let probed = log.config().segment_bytes.min(FRAME_BYTES as u64);
        if newest.get() == 0 && log.statistics().frame_bytes <= probed {
            return;
        }
        newest.set(log.ring.current());
        let engine = self.clone();
        self.inner.runtime.spawn(async move {
            let committed = engine.commit_unless(|| engine.inner.upkeep.is_closed()).await;
            if committed.is_err() || engine.is_bookmark_stale() {
                engine.request_checkpoint();
            }
        });
    }
}
