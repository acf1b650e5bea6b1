//! Salvages a WAL that has lost acknowledged frames: replays what remains and reports the gaps.
//!
//! Whereas [`recovery`](super::recovery) stops at a corrupt frame, salvage first scans every block of every file. Each
//! segment is assigned the file with most of its frames. Released segments are ignored, which excludes stale frames in
//! recycled files. The segments are then replayed in order. A frame is void if a later session starts at or before its
//! sequence.
//!
//! Frames missing between two others, or up to the highest `durable` of any intact frame, were acknowledged and are
//! reported as gaps. A corrupt frame loses no records if all relevant header fields still show that it was empty.
//! Frames missing after everything known durable are a normal torn tail.
//!
//! The next session starts above the lost sequences, so none is reused and the gap is found again while its segments
//! exist.

use super::frame;
use super::frame::{FRAME_MAGIC, FrameHeader};
use super::recovery::{End, Gap, Identity, RecoveredWal, Recovery, Replay, make_durable};
use super::segment::LiveSegment;
use crate::{
    bytes::{u32_at, u64_at},
    error::OpenError,
    limits::STORED_FRAME_BYTES_MAX,
    mutants,
};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime};
use evenkeel_model::cold::SortedMap;

/// The frames of a segment in one file.
#[derive(Clone, Copy, Debug)]
struct SegmentFrames {
    file: FileId,
    /// Header of the first intact frame.
    first: FrameHeader,
    frames: u64,
}

/// Result of the search through all files.
#[derive(Debug, Default)]
struct Survey {
    /// Ordered by segment and file.
    scanned: SortedMap<(u32, FileId), SegmentFrames>,
    /// The oldest segment that is needed.
    oldest: u32,
    /// The highest frame that another records as durable.
    durable: u64,
}

impl Survey {
    /// The strands that make up the WAL, by segment.
    fn log(&self) -> Vec<SegmentFrames> {
        let mut log: Vec<SegmentFrames> = Vec::new();
        for scan in self.scanned.range((self.oldest, FileId::Segment(0))..).map(|(_, scan)| *scan) {
            match log.last_mut().filter(|last| last.first.segment == scan.first.segment) {
                Some(last) if last.frames >= scan.frames => {}
                Some(last) => *last = scan,
                None => log.push(scan),
            }
        }
        log
    }
}

/// Position of the walk.
struct Walk<'a, P> {
    replay: &'a mut P,
    ignores_gaps: bool,
    found: RecoveredWal,
    /// The number of the next frame.
    next: u64,
    /// The checksum of the last frame, if it is known.
    previous: Option<u128>,
    /// The next frame's expected location.
    at: (FileId, u64),
}

impl<P: Replay> Walk<'_, P> {
    /// Records the frames from the next one to `last` as lost.
    fn miss(&mut self, last: u64) {
        let (file, offset) = self.at;
        let first = self.next;
        self.found.gaps.push(Gap { file, offset, first, last, had_records: true });
        if !self.ignores_gaps {
            self.replay.gap(last);
        }
        self.next = last + 1;
        self.previous = None;
    }
}

/// Passes the remaining records of the WAL on `disk` to `replay`. Frames up to `durable` are known to have been
/// acknowledged.
///
/// # Errors
/// The device fails, the files are not this shard's or in an unknown format, or there is no frame at all.
pub(crate) async fn salvage<D: Disk, R: Runtime>(
    disk: &D,
    runtime: &R,
    identity: &Identity,
    segment_bytes: u64,
    durable: u64,
    replay: &mut impl Replay,
) -> Result<RecoveredWal, OpenError> {
    let mut recovery = Recovery::new(disk, runtime, identity, segment_bytes).await?;
    let survey = recovery.survey().await?;
    let mut found = recovery.replay_segments(&survey, survey.durable.max(durable), replay).await?;
    found.index = recovery.index;
    found.read_bytes = recovery.reader.read_bytes();
    make_durable(disk, &found).await?;
    Ok(found)
}

impl<D: Disk, R: Runtime> Recovery<D, R> {
    /// Scans every block of every file for intact frames.
    async fn survey(&mut self) -> Result<Survey, OpenError> {
        let mut survey = Survey::default();
        for file in self.files.clone() {
            let mut offset = 0;
            while offset < self.segment_bytes {
                let block = self.reader.piece(file, offset, BLOCK_BYTES).await?;
                let claim = frame::claim(block, STORED_FRAME_BYTES_MAX);
                offset += BLOCK_BYTES as u64;
                let Some(claim) = claim else { continue };
                let at = offset - BLOCK_BYTES as u64;
                let Ok((header, _)) = self.claimed(file, at, &claim).await? else { continue };
                self.check_owner(file, &header)?;
                survey.durable = survey.durable.max(header.durable);
                if u64::from(header.offset) == at {
                    offset = at + u64::from(header.frame_bytes);
                    survey.oldest = survey.oldest.max(header.oldest_segment);
                    let scan = SegmentFrames { file, first: header, frames: 0 };
                    survey.scanned.entry((header.segment, file)).or_insert(scan).frames += 1;
                }
            }
        }
        Ok(survey)
    }

    /// Replays the WAL from its oldest segment to its end.
    async fn replay_segments(
        &mut self,
        survey: &Survey,
        durable: u64,
        replay: &mut impl Replay,
    ) -> Result<RecoveredWal, OpenError> {
        let log = survey.log();
        let Some(oldest) = log.first() else {
            return Err(OpenError::Corrupt {
                file: self.files.first().copied().unwrap_or(FileId::Segment(0)),
                offset: 0,
                expected: format!("the WAL of this shard, up to frame {durable}"),
                found: "no frame in any file".to_owned(),
            });
        };
        let newest = survey.scanned.last_key_value().map_or(0, |((segment, _), _)| *segment);
        let mut walk = Walk {
            replay,
            ignores_gaps: self.runtime.mutant_enabled(mutants::GAP_IGNORED),
            found: RecoveredWal {
                version: oldest.first.version,
                // A file without an intact frame may have held a later segment, and sequences must not be reused.
                segment_next: newest + 1 + self.files.len() as u32,
                file_next: self.file_next,
                ..RecoveredWal::default()
            },
            next: oldest.first.sequence,
            previous: None,
            at: (oldest.file, 0),
        };
        // Frames before a segment's first intact one are known only to have existed.
        if oldest.first.segment != survey.oldest || oldest.first.offset > 0 {
            walk.next -= 1;
        }
        if oldest.first.segment != survey.oldest || oldest.first.offset as usize > BLOCK_BYTES {
            walk.miss(oldest.first.sequence - 1);
        }
        for (index, scan) in log.iter().enumerate() {
            let later = log[index..].iter().filter(|later| later.first.session != scan.first.session);
            let superseded_from = later.map(|later| later.first.sequence).min().unwrap_or(u64::MAX);
            if !self.replay_frames(scan, superseded_from, durable, &mut walk).await? {
                break;
            }
        }
        if walk.next <= durable {
            walk.miss(durable);
        }
        let mut found = walk.found;
        found.segment_next += self.incarnation.saturating_sub(newest);
        let (last, offset) = walk.at;
        let is_intact = log.last().is_some_and(|newest| newest.file == last)
            && found.gaps.iter().all(|gap| gap.file != last);
        found.end = is_intact.then_some(End { offset, incarnation: self.incarnation + 1 });
        found.last = walk.next - 1;
        found.previous = walk.previous.unwrap_or(0);
        for &file in self.files.iter().filter(|file| found.live.iter().all(|live| live.file != **file)) {
            let is_needed = |((segment, of), _): (&(u32, FileId), &SegmentFrames)| {
                *of == file && *segment >= survey.oldest
            };
            let list =
                if survey.scanned.iter().any(is_needed) { &mut found.leaving } else { &mut found.free };
            list.push(file);
        }
        Ok(found)
    }

    /// Replays a segment's frames up to `superseded_from`; returns whether the WAL may continue after it.
    async fn replay_frames<P: Replay>(
        &mut self,
        scan: &SegmentFrames,
        superseded_from: u64,
        durable: u64,
        walk: &mut Walk<'_, P>,
    ) -> Result<bool, OpenError> {
        let SegmentFrames { file, mut first, .. } = *scan;
        if first.sequence >= superseded_from {
            return Ok(true);
        }
        walk.found.live.push(LiveSegment { sequence: first.segment, file, first_frame: first.sequence });
        let mut offset = 0;
        if first.offset > 0 || walk.at.1 == self.segment_bytes {
            walk.at = (file, 0);
        }
        while offset < self.segment_bytes {
            let block = self.reader.piece(file, offset, BLOCK_BYTES).await?;
            let is_empty = is_empty_frame(block, &first, offset, walk.next);
            let claim =
                frame::claim(block, STORED_FRAME_BYTES_MAX).filter(|claim| u64::from(claim.offset) == offset);
            let intact = match claim {
                Some(claim) => self.claimed(file, offset, &claim).await?.ok(),
                None => None,
            };
            let Some((header, checksum)) = intact.filter(|(header, _)| header.segment == first.segment)
            else {
                if is_empty {
                    let frame = walk.next;
                    walk.found.gaps.push(Gap { file, offset, first: frame, last: frame, had_records: false });
                    walk.next = frame + 1;
                    walk.previous = None;
                    walk.at = (file, offset + BLOCK_BYTES as u64);
                }
                offset += BLOCK_BYTES as u64;
                continue;
            };
            if header.sequence >= superseded_from {
                return Ok(true);
            }
            offset += u64::from(header.frame_bytes);
            if header.sequence < walk.next {
                continue;
            }
            let continues = header.sequence == walk.next
                && walk.previous.is_none_or(|previous| previous == header.previous);
            if !continues {
                if walk.next > durable && superseded_from == u64::MAX {
                    // Two frames were being written, and the first of them is torn.
                    return Ok(false);
                }
                // If its sequence is right, it does not chain to the preceding frame, which therefore counts as
                // missing.
                walk.next = walk.next.min(header.sequence - 1);
                walk.miss(header.sequence - 1);
            }
            self.replay_frame(file, &header, walk.replay).await?;
            // Another session may have resumed the segment.
            first.session = header.session;
            walk.found.frames += 1;
            walk.found.version = header.version;
            walk.found.bytes += u64::from(header.frame_bytes);
            walk.found.checkpoint = walk.found.checkpoint.max(header.checkpoint);
            walk.next = header.sequence + 1;
            walk.previous = Some(checksum);
            walk.at = (file, offset);
        }
        Ok(true)
    }
}

/// Whether a corrupt block was the empty frame with this sequence. All relevant header fields must agree.
fn is_empty_frame(block: &[u8], of: &FrameHeader, offset: u64, sequence: u64) -> bool {
    u32_at(block, 0) == FRAME_MAGIC
        && (u64_at(block, 32), u32_at(block, 40)) == (of.session, of.segment)
        && (u32_at(block, 44), u64_at(block, 48)) == (BLOCK_BYTES as u32, sequence)
        && (u32_at(block, 80), u32_at(block, 84)) == (0, 0)
        && u64::from(u32_at(block, 88)) == offset
}
