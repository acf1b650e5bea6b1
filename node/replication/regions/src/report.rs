//! The report from which the control plane derives watermarks, lag and resync rounds.

use crate::follower::{FeedCursor, Follower};
use crate::leader::Leader;
use crate::{RequestError, mutants};
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::WriteError;
use evenkeel_wire::message::{PartitionReport, PeerReport, Verification};

/// Changes read at once to sample a backlog.
const SAMPLE_ROWS: usize = 32;
const SAMPLE_BYTES: usize = 64 * 1024;
/// Maximum samples read to get past the changes of other regions. They cover a batch.
const SAMPLES_MAX: usize = 32;
/// A full disk keeps a backlog for this many intervals, before a resync replaces it.
const FULL_DISK_INTERVALS: u64 = 30;

impl<D: Disk, R: Runtime> Leader<D, R> {
    /// Reports the partition's progress. If its last entry is older than `close_after_ms`, writes one first.
    ///
    /// # Errors
    /// Leadership or membership has changed, or the change log cannot be read.
    pub async fn report(&self, close_after_ms: u64) -> Result<PartitionReport, RequestError> {
        let partition = &self.partition;
        let age_ms = partition.wall_ns().saturating_sub(partition.last_timestamp().0) / 1_000_000;
        // The entry changes the report, which ends the pause of an idle table.
        let wakes_table = close_after_ms == u64::MAX && partition.global().take_floor_request();
        if age_ms >= close_after_ms || wakes_table {
            // A full log must not hide the backlog that may have filled it.
            let _ = partition.global().close_time(self.tenure).await;
        }
        let state = self.state()?;
        let mut peers = Vec::new();
        for follower in self.current_followers()? {
            peers.push(follower.report().await?);
        }
        Ok(PartitionReport {
            lower: partition.row().lower.clone(),
            upper: partition.row().upper.clone(),
            epoch: state.config.epoch,
            floor: state.floor(),
            tombstones: self.tombstones.get(),
            peers,
        })
    }
}

impl<D: Disk, R: Runtime> Follower<D, R> {
    async fn report(&self) -> Result<PeerReport, WriteError> {
        let global = self.partition.global();
        let settings = self.core.settings();
        let (backlog_bytes, lag_ms) = self.backlog().await?;
        // On a full disk, the backlog holds space that deletes cannot free. Two full regions would wait for each other.
        let holds_space = lag_ms > settings.interval_ms.saturating_mul(FULL_DISK_INTERVALS)
            && self.partition.rejects_puts();
        let mut is_overflowing =
            holds_space || backlog_bytes > settings.backlog_bytes_max || lag_ms > settings.backlog_ms_max;
        if is_overflowing && self.core.runtime.mutant_enabled(mutants::BACKLOG_DROPPED_WITHOUT_ROUND) {
            let slot = self.partition.applied();
            let bytes = global.outgoing_bytes();
            self.sent.set(FeedCursor { slot, bytes, ..FeedCursor::default() });
            is_overflowing = false;
        }
        let watermark = global.watermark(self.tenure, self.link, self.sent.get().slot).await?;
        let notes = self.notes.borrow();
        // A difference is reported at once, because a comparison can take days.
        let differences = notes.last.differences.max(notes.running.differences);
        let has_result = notes.last.finished_ms > 0 || differences > 0;
        Ok(PeerReport {
            replica: self.link.peer.0,
            round: self.link.round,
            watermark,
            lag_ms,
            backlog_bytes,
            is_overflowing,
            conflicts: notes.conflicts,
            verification: has_result.then(|| Verification { differences, ..notes.last }),
            error: self.errors.iter().find_map(|error| error.borrow().clone()),
        })
    }

    /// The bytes of the unacknowledged writes, and the age of the oldest in milliseconds.
    async fn backlog(&self) -> Result<(u64, u64), WriteError> {
        let global = self.partition.global();
        let sent = self.sent.get();
        let counted = global.outgoing_bytes().saturating_sub(sent.bytes);
        let mut after = sent.slot;
        for _ in 0..SAMPLES_MAX {
            if after >= global.outgoing_end().min(self.partition.applied()) {
                return Ok((0, 0));
            }
            let page = self.outgoing(after, SAMPLE_ROWS, SAMPLE_BYTES).await?;
            if let Some(oldest) = page.oldest {
                // What an earlier leader wrote is extrapolated from the sample.
                let inherited_slots = self.inherited.0.saturating_sub(after.0);
                let inherited = page.bytes.saturating_mul(inherited_slots) / (page.upto.0 - after.0);
                let age_ms = self.partition.wall_ns().saturating_sub(oldest.0) / 1_000_000;
                return Ok((counted.saturating_add(inherited).max(page.bytes), age_ms));
            }
            after = page.upto;
        }
        Ok((counted, 0))
    }
}
