//! Recovery from the segment that the manifest has bookmarked, without reading the retained and the free segments.
//!
//! No partition pinned an earlier segment when the bookmark was taken, so the result is the same as if those had been
//! released. If anything does not fit, the caller falls back to a full recovery.

use super::{Head, Identity, Position, RecoveredWal, Recovery, Replay, make_durable};
use crate::error::OpenError;
use crate::limits::{FRAME_BYTES, RECOVERY_READ_BYTES, STORED_FRAME_BYTES_MAX};
use crate::wal::frame;
use crate::wal::index::FrameLocation;
use crate::wal::segment::LiveSegment;
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime};
use evenkeel_model::cold::IndirectSort;

/// The probes of all free files together read about 1/N of a segment.
const PROBED_PART: usize = 4;
/// A segment with less than 1/N left may have been closed. At the default size, that covers the largest frame.
const CLOSED_PART: u64 = 12;
/// Read-ahead is at most 1/N of a segment.
const READ_AHEAD_PART: usize = 32;

/// Replays the WAL from the last of `segments`. Returns `None` if that is released or the WAL seems corrupt; the state of
/// `replay` is then useless.
pub(crate) async fn recover_from<D: Disk, R: Runtime>(
    disk: &D,
    runtime: &R,
    identity: &Identity,
    segment_bytes: u64,
    segments: &[LiveSegment],
    replay: &mut impl Replay,
) -> Result<Option<RecoveredWal>, OpenError> {
    let Some((&bookmark, skipped)) = segments.split_last() else { return Ok(None) };
    let mut recovery = Recovery::new(disk, runtime, identity, segment_bytes).await?;
    let Some(start) = recovery.read_heads_from(bookmark).await? else { return Ok(None) };
    for segment in skipped {
        recovery.index.add(FrameLocation {
            frame: segment.first_frame,
            segment: segment.sequence,
            offset: 0,
        });
    }
    recovery.skipped = Some(skipped.to_vec());
    let read_ahead = (segment_bytes as usize / READ_AHEAD_PART).next_multiple_of(BLOCK_BYTES);
    recovery.reader.set_window(read_ahead.min(RECOVERY_READ_BYTES));
    let mut found = match recovery.walk(Some(start), replay).await {
        Ok((found, oldest)) if oldest <= bookmark.sequence => found,
        Ok(_) | Err(OpenError::Corrupt { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    found.index = recovery.index;
    found.read_bytes = recovery.reader.read_bytes();
    make_durable(disk, &found).await?;
    Ok(Some(found))
}

impl<D: Disk, R: Runtime> Recovery<D, R> {
    /// Reads the first frame of each segment from the bookmark on. Returns the bookmark's, if replay can start there.
    async fn read_heads_from(&mut self, bookmark: LiveSegment) -> Result<Option<Head>, OpenError> {
        self.reader.set_window(BLOCK_BYTES);
        for file in self.files.clone() {
            let claim = frame::claim(self.reader.piece(file, 0, BLOCK_BYTES).await?, STORED_FRAME_BYTES_MAX);
            if claim.is_some_and(|claim| claim.segment >= bookmark.sequence) {
                self.read_head(file).await?;
            }
        }
        self.heads.sort_indirect_by_key(|head| head.header.segment);
        let are_distinct = self.heads.is_sorted_by(|one, next| one.header.segment < next.header.segment);
        Ok(self.heads.first().copied().filter(|head| are_distinct && head.segment() == bookmark))
    }

    /// Puts the skipped segments that are not released before the replayed ones.
    pub(super) fn add_retained(&mut self, oldest: u32, live: &mut Vec<LiveSegment>) {
        let Some(skipped) = &self.skipped else { return };
        let is_retained = |segment: &&LiveSegment| {
            segment.sequence >= oldest
                && self.files.binary_search(&segment.file).is_ok()
                && self.heads.iter().all(|head| head.file != segment.file)
        };
        let count = skipped.iter().rev().take_while(is_retained).count();
        live.splice(..0, skipped[skipped.len() - count..].iter().copied());
        self.index.forget(live[0].sequence.saturating_sub(1));
    }

    /// Those of `files` that may hold frames after the end of the chain; all of them in a full recovery.
    ///
    /// Segments fill from their start, so only that is probed, for later frames and for damage. Zeros are normal in an
    /// unused file, but if the chain ends in a full segment they may be damage too. Files are first used in ascending
    /// order, so that concerns only the first blank one.
    pub(super) async fn possibly_newer(
        &mut self,
        end: &Position,
        files: Vec<FileId>,
    ) -> Result<Vec<FileId>, OpenError> {
        if self.skipped.is_none() {
            return Ok(files);
        }
        let share = self.segment_bytes as usize / PROBED_PART / files.len().max(1);
        let bytes =
            share.clamp(FRAME_BYTES, STORED_FRAME_BYTES_MAX).next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES;
        let mut newer = Vec::new();
        let mut is_full = self.segment_bytes - end.offset < self.segment_bytes / CLOSED_PART;
        for file in files {
            let probe = self.reader.piece(file, 0, bytes.min(self.segment_bytes as usize)).await?;
            let mut claims =
                probe.chunks(BLOCK_BYTES).filter_map(|block| frame::claim(block, STORED_FRAME_BYTES_MAX));
            let is_suspect = if probe.chunks(BLOCK_BYTES).all(|block| block == [0; BLOCK_BYTES]) {
                std::mem::take(&mut is_full)
            } else {
                frame::claim(&probe[..BLOCK_BYTES], STORED_FRAME_BYTES_MAX).is_none()
            };
            if is_suspect || claims.any(|claim| claim.sequence >= end.sequence) {
                newer.push(file);
            }
        }
        Ok(newer)
    }
}
