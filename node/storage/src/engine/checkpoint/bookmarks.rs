//! Keeps a start short: bookmarks the segment at which replay begins, and decides when flushes must advance it.

use super::commit::Committer;
use crate::{
    limits::FRAME_BYTES,
    mutants,
    space::{Bookmarks, FinishedBatch},
};
use evenkeel_host::{Disk, Runtime};
use std::rc::Rc;

impl<D: Disk, R: Runtime> Committer<D, R> {
    /// The bookmarks for a checkpoint of `finished`, and the WAL frame that must be durable first.
    ///
    /// They rest on earlier checkpoints only, so the segments that this one unpins are skipped after the next.
    pub(super) fn bookmarks(&self, finished: &[FinishedBatch<D, R>]) -> (Bookmarks, u64) {
        let log = self.state.log.borrow();
        let mut bookmarks = Bookmarks {
            unreturned_blocks: self.state.pages.unreturned_blocks(finished),
            scrub: self.scrubber.scrub_position(),
            ..Bookmarks::default()
        };
        if !log.config().retains {
            return (bookmarks, 0);
        }
        let is_late = self.state.runtime.mutant_enabled(mutants::REPLAY_STARTS_LATE);
        let start = if is_late { log.ring.current() } else { log.ring.first_needed() };
        bookmarks.segments = log.ring.live().take_while(|segment| segment.sequence <= start).collect();
        bookmarks.tail_segment = log.ring.tail_segment();
        self.newest_segment.set(log.ring.current());
        (bookmarks, log.ring.live().last().map_or(0, |current| current.first_frame))
    }

    /// Commits a checkpoint once per segment, even during a long flush. Recovery then notices if that segment is lost,
    /// without searching all free files.
    pub(crate) fn commit_if_segment_is_new(self: &Rc<Self>) {
        let log = self.state.log.borrow();
        let newest = &self.newest_segment;
        if newest.get() == log.ring.current() || !log.ring.is_retaining() {
            return;
        }
        // Recovery's probe still covers all that this run has written.
        let probed = log.config().segment_bytes.min(FRAME_BYTES as u64);
        if newest.get() == 0 && log.statistics().frame_bytes <= probed {
            return;
        }
        newest.set(log.ring.current());
        let committer = self.clone();
        self.state.runtime.spawn(async move {
            let committed = committer.commit_unless(|| committer.schedule.is_closed()).await;
            if committed.is_err() || committer.schedule.is_bookmark_stale() {
                committer.schedule.request_checkpoint();
            }
        });
    }
}
