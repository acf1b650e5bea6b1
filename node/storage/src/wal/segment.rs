//! The WAL's segment ring: which file holds which segment, which files are free, and which is next.
//!
//! A segment is *live* until none of its records is needed. Frames are chained, so live segments are contiguous.
//! Partitions pin the segments they need. A released file is overwritten only once a frame recording the release is
//! durable; otherwise a crash could leave a segment destroyed but apparently live.
//!
//! A tailing reader may [hold](SegmentRing::hold) some otherwise unneeded segments. The ring may also
//! [retain](SegmentRing::retain) the newest ones. Recovery replays neither kind.
//!
//! A pure state machine, unaware of disks, time and frame contents.

use super::index::{FrameIndex, FrameLocation};
use crate::{limits::RESERVED_PART, pace};
use evenkeel_host::FileId;
use std::collections::VecDeque;

/// Number of files kept ready: one to continue in, and one for the next start, which prefers a segment of its own.
const READY_FILES: usize = 2;

/// A segment that holds needed records or is being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LiveSegment {
    /// The segment sequence.
    pub(crate) sequence: u32,
    pub(crate) file: FileId,
    /// The first frame in it.
    pub(crate) first_frame: u64,
}

#[derive(Debug)]
struct Pinned {
    segment: LiveSegment,
    pins: u32,
    /// The value of `SegmentRing::written` when the segment was opened.
    position: u64,
}

/// The location assigned to a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteLocation {
    pub(crate) file: FileId,
    pub(crate) offset: u64,
    pub(crate) segment: u32,
}

/// The segments of a WAL.
#[derive(Debug, Default)]
pub(crate) struct SegmentRing {
    segment_bytes: u64,
    files_max: usize,
    /// Oldest first; frames go to the last one.
    live: VecDeque<Pinned>,
    /// Released segments that are not yet overwritten and still readable, oldest first.
    past: VecDeque<LiveSegment>,
    /// Frame index of all these segments.
    index: FrameIndex,
    /// Offset of the next frame in the last live segment.
    offset: u64,
    /// Released files, each with the frame that must be durable before it is overwritten.
    leaving: VecDeque<(u64, FileId)>,
    free: VecDeque<FileId>,
    file_next: u32,
    sequence_next: u32,
    /// The files released since startup, and how many were recycled.
    released: Vec<FileId>,
    recycled: u64,
    next_file: NextFile,
    /// Whether this session has had all its spare files at some point.
    was_ready: bool,
    held: Option<RetainedSegments>,
    retains: bool,
    /// The newest segment that must not be retained, or 0.
    unretained: u32,
    /// Bytes of all frames so far; an estimate for those of earlier sessions.
    written: u64,
}

/// The creation of a segment file. At most one is in progress.
///
/// ```text
/// Idle ── wanted ──► Creating ── preparation_failed ──► Retrying
///  ▲                    │                                  │
///  └───── prepared ─────┴──────────────────────────────────┘
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NextFile {
    #[default]
    Idle,
    Creating(FileId),
    /// An attempt has failed, so only the existing files count.
    Retrying(FileId),
}

impl NextFile {
    fn file(self) -> Option<FileId> {
        match self {
            NextFile::Idle => None,
            NextFile::Creating(file) | NextFile::Retrying(file) => Some(file),
        }
    }
}

/// Segment retention for a tailing reader.
#[derive(Clone, Copy, Debug)]
struct RetainedSegments {
    /// The oldest one that it has not read.
    from: u32,
    /// Nothing is retained while there are more live segments than this.
    live_max: usize,
}

impl SegmentRing {
    /// A ring whose `live` segments take no more frames: the next frame opens `sequence_next`.
    pub(crate) fn new(segment_bytes: u64, files_max: usize, file_next: u32, sequence_next: u32) -> Self {
        SegmentRing {
            segment_bytes,
            files_max,
            offset: segment_bytes,
            file_next,
            sequence_next,
            ..SegmentRing::default()
        }
    }

    /// Adds a segment found by recovery, in the log's order. The index must be set first.
    pub(crate) fn add_live(&mut self, segment: LiveSegment) {
        assert!(
            self.live.back().is_none_or(|last| last.segment.sequence < segment.sequence),
            "segments come in order"
        );
        self.live.push_back(Pinned { segment, pins: 0, position: self.written });
        // The addition stands for the frames after the last indexed one, and for read-ahead.
        self.written += self.index.last_offset(segment.sequence) + self.segment_bytes / 32;
    }

    /// Continues the last live segment at `offset`. The start uses up the sequence `incarnation`, as if it had opened a segment.
    pub(crate) fn resume(&mut self, offset: u64, incarnation: u32) {
        assert!(offset < self.segment_bytes, "a run resumes only a segment with free space");
        self.offset = offset;
        self.sequence_next = self.sequence_next.max(incarnation + 1);
    }

    /// Sets the frame index built by recovery.
    pub(crate) fn set_index(&mut self, index: FrameIndex) {
        self.index = index;
    }

    /// Adds a file that may be overwritten.
    pub(crate) fn add_free(&mut self, file: FileId) {
        self.free.push_back(file);
    }

    /// Adds a file that may be overwritten once `frame` is durable.
    pub(crate) fn add_leaving(&mut self, frame: u64, file: FileId) {
        self.leaving.push_back((frame, file));
    }

    /// The segment that a record appended now will be in, or an earlier one.
    pub(crate) fn current(&self) -> u32 {
        self.live.back().map_or(self.sequence_next, |last| last.segment.sequence)
    }

    /// Pins `segment` and all later ones.
    pub(crate) fn pin(&mut self, segment: u32) {
        self.find(segment).pins += 1;
    }

    /// Removes one pin.
    pub(crate) fn unpin(&mut self, segment: u32) {
        let found = self.find(segment);
        found.pins = found.pins.checked_sub(1).expect("only what was pinned is unpinned");
    }

    fn find(&mut self, segment: u32) -> &mut Pinned {
        let index = self
            .live
            .binary_search_by_key(&segment, |live| live.segment.sequence)
            .expect("pins are taken on live segments, and a pinned segment stays live");
        &mut self.live[index]
    }

    /// Allocates space for `frame`, opening a new segment if needed. `None` while no file is ready.
    pub(crate) fn allocate(&mut self, frame: u64, frame_bytes: usize) -> Option<WriteLocation> {
        let frame_bytes = frame_bytes as u64;
        assert!(frame_bytes <= self.segment_bytes, "a frame fits into a segment");
        if self.offset + frame_bytes > self.segment_bytes {
            let file = self.free.pop_front()?;
            self.recycled += u64::from(self.released.contains(&file));
            self.overwrite(file);
            let sequence = self.sequence_next;
            self.sequence_next = sequence.checked_add(1).expect("2^32 segments outlast the device");
            let segment = LiveSegment { sequence, file, first_frame: frame };
            self.live.push_back(Pinned { segment, pins: 0, position: self.written });
            self.offset = 0;
        }
        let current = self.live.back().expect("a segment was opened").segment;
        let location = WriteLocation { file: current.file, offset: self.offset, segment: current.sequence };
        self.index.add(FrameLocation { frame, segment: location.segment, offset: location.offset });
        self.offset += frame_bytes;
        self.written += frame_bytes;
        Some(location)
    }

    /// Bytes of the last live segment that are not used.
    pub(crate) fn rest_bytes(&self) -> usize {
        usize::try_from(self.segment_bytes - self.offset).unwrap_or(usize::MAX)
    }

    /// Makes the next frame open a segment of its own, as after a start.
    pub(crate) fn end_segment(&mut self) {
        self.offset = self.segment_bytes;
    }

    /// Forgets a recycled file's segment and all earlier ones, which are no longer contiguous with the WAL.
    fn overwrite(&mut self, file: FileId) {
        if let Some(at) = self.past.iter().position(|past| past.file == file) {
            self.index.forget(self.past[at].sequence);
            self.past.drain(..=at);
        }
    }

    /// Whether [`allocate`](Self::allocate) would succeed now.
    pub(crate) fn is_ready(&self, frame_bytes: usize) -> bool {
        self.offset + frame_bytes as u64 <= self.segment_bytes || !self.free.is_empty()
    }

    /// Whether a file is being created without problems so far.
    pub(crate) fn is_preparing(&self) -> bool {
        matches!(self.next_file, NextFile::Creating(_))
    }

    /// The file that is being created, if a frame of this size has to wait for it.
    pub(crate) fn awaited(&self, frame_bytes: usize) -> Option<FileId> {
        if self.is_ready(frame_bytes) { None } else { self.next_file.file() }
    }

    /// Retains segments for a tailing reader while at most `live_max` are live.
    pub(crate) fn hold(&mut self, live_max: usize) {
        self.held = Some(RetainedSegments { from: 0, live_max });
    }

    /// The reader needs no segment before this one.
    pub(crate) fn hold_from(&mut self, segment: u32) {
        if let Some(held) = &mut self.held {
            held.from = segment;
        }
    }

    /// The oldest segment that a tailing reader or a partition needs.
    pub(crate) fn tail_segment(&self) -> u32 {
        self.held.map_or(u32::MAX, |held| held.from).min(self.first_needed())
    }

    /// The frame at which a new tailing reader starts.
    pub(crate) fn tail_frame(&self) -> u64 {
        let from = if self.retains && self.held.is_some() { self.tail_segment() } else { 0 };
        self.live().find(|segment| segment.sequence >= from).map_or(1, |segment| segment.first_frame)
    }

    /// From now on, retains as many segments as are possible without making flushes due.
    pub(crate) fn retain(&mut self) {
        self.retains = true;
    }

    /// Stops retaining the segments up to this one: they may be corrupt, or use an old key.
    pub(crate) fn stop_retaining(&mut self, segment: u32) {
        self.unretained = self.unretained.max(segment);
    }

    /// Whether unneeded segments are retained. Never on a full disk.
    pub(crate) fn is_retaining(&self) -> bool {
        self.retains && !self.is_starved()
    }

    /// The oldest pinned segment, or else the current one. Recovery needs no earlier one.
    pub(crate) fn first_needed(&self) -> u32 {
        self.live.iter().find(|live| live.pins > 0).map_or(self.current(), |live| live.segment.sequence)
    }

    /// Bytes of the frames from `segment` up to the current segment, exclusive.
    pub(crate) fn closed_bytes_from(&self, segment: u32) -> u64 {
        let first = self.live.get(self.live.partition_point(|live| live.segment.sequence < segment));
        first.zip(self.live.back()).map_or(0, |(first, last)| last.position - first.position)
    }

    /// Whether the next frame will release a segment.
    pub(crate) fn can_release(&self) -> bool {
        let retains = self.is_retaining() && self.oldest() > Some(self.unretained);
        let retained = if retains { pace::wal_due(self.files_max as u64) as usize } else { 0 };
        self.live.len() > retained.max(1) && self.live[0].pins == 0 && !self.is_held()
    }

    /// Whether the oldest segment is retained for the reader. Never on a full disk.
    fn is_held(&self) -> bool {
        let is_in_time = |held: RetainedSegments| {
            self.live.len() <= held.live_max
                && self.live[0].segment.sequence >= held.from
                && !self.is_starved()
        };
        self.held.is_some_and(is_in_time)
    }

    /// Releases unneeded segments as of `frame`, and returns the oldest one kept.
    pub(crate) fn release(&mut self, frame: u64) -> u32 {
        // `durable` frees files from the front of the queue, and stops at the first that must wait.
        assert!(self.leaving.back().is_none_or(|&(released_by, _)| released_by <= frame));
        while self.can_release() {
            let gone = self.live.pop_front().expect("two segments are live");
            assert_eq!(gone.pins, 0, "a segment with needed records stays live");
            assert!(!self.live.is_empty(), "the segment being written stays live");
            self.leaving.push_back((frame, gone.segment.file));
            self.past.push_back(gone.segment);
        }
        self.live[0].segment.sequence
    }

    /// Marks frames up to `frame` as durable, so the files they released may be overwritten.
    pub(crate) fn durable(&mut self, frame: u64) {
        while self.leaving.front().is_some_and(|&(released_by, _)| released_by <= frame) {
            let (_, file) = self.leaving.pop_front().expect("the queue is not empty");
            if !self.released.contains(&file) {
                self.released.push(file);
            }
            self.free.push_back(file);
        }
    }

    /// The next file to create, so that it is ready before the present segment is full.
    pub(crate) fn wanted(&mut self) -> Option<FileId> {
        self.was_ready |= self.free.len() >= READY_FILES;
        if self.next_file != NextFile::Idle
            || self.free.len() >= READY_FILES
            || self.files() >= self.files_max
        {
            return None;
        }
        let file = FileId::Segment(self.file_next);
        self.next_file = NextFile::Creating(file);
        self.file_next = self.file_next.checked_add(1).expect("2^32 files outlast the device");
        Some(file)
    }

    /// Whether the next file should not wait for its schedule: at a start, without a spare one, and after a full disk.
    pub(crate) fn needs_file_soon(&self) -> bool {
        !self.was_ready || self.free.is_empty() || self.is_starved()
    }

    /// Bytes of all frames so far.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written
    }

    /// Records that the file was created.
    pub(crate) fn prepared(&mut self, file: FileId) {
        assert_eq!(self.next_file.file(), Some(file), "only a wanted file is made");
        self.next_file = NextFile::Idle;
        self.free.push_back(file);
    }

    /// Records that file creation failed; it will be retried.
    pub(crate) fn preparation_failed(&mut self) {
        let file = self.next_file.file().expect("a file is being created");
        self.next_file = NextFile::Retrying(file);
    }

    /// Whether frames of these sizes fit in sequence, leaving `reserve` bytes in the last segment or a whole further
    /// segment. Files not yet created or freed count, since frames can wait for them. `kept` existing files are
    /// excluded.
    pub(crate) fn has_space(&self, frames: impl Iterator<Item = usize>, reserve: usize, kept: usize) -> bool {
        let to_create = self.files_max().saturating_sub(self.existing_files());
        let mut segments = self.free.len() + self.leaving.len() + to_create;
        let mut left = self.segment_bytes - self.offset;
        for frame_bytes in frames {
            let frame_bytes = frame_bytes as u64;
            if frame_bytes > left {
                if segments <= kept {
                    return false;
                }
                segments -= 1;
                left = self.segment_bytes;
            }
            left -= frame_bytes;
        }
        segments > kept || left >= reserve as u64
    }

    /// Whether the disk is too full for another file.
    pub(crate) fn is_starved(&self) -> bool {
        matches!(self.next_file, NextFile::Retrying(_))
    }

    /// Number of files that exist or are being created.
    fn files(&self) -> usize {
        self.existing_files() + usize::from(self.next_file != NextFile::Idle)
    }

    fn existing_files(&self) -> usize {
        self.live.len() + self.leaving.len() + self.free.len()
    }

    /// Bytes in live segments and in released ones that cannot be overwritten yet.
    pub(crate) fn bytes_used(&self) -> u64 {
        (self.live.len() + self.leaving.len()) as u64 * self.segment_bytes
    }

    /// The oldest live segment; `None` before the first frame.
    pub(crate) fn oldest(&self) -> Option<u32> {
        self.live.front().map(|live| live.segment.sequence)
    }

    /// Whether only the reserve for partitions within their share is left.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let used = (self.live.len() + self.leaving.len()) as u64;
        used * RESERVED_PART > (RESERVED_PART - 1) * self.files_max as u64
    }

    /// Maximum number of segments; on a full disk, the number of those that exist.
    pub(crate) fn files_max(&self) -> usize {
        if self.is_starved() { self.existing_files() } else { self.files_max }
    }

    /// Allows one segment beyond the budget.
    pub(crate) fn exceed(&mut self) {
        self.files_max += 1;
    }

    /// Segments recycled since startup.
    pub(crate) fn recycled(&self) -> u64 {
        self.recycled
    }

    /// The readable segments, oldest first, including released ones not yet overwritten.
    pub(crate) fn readable(&self) -> impl Iterator<Item = LiveSegment> {
        self.past.iter().copied().chain(self.live())
    }

    pub(crate) fn index(&self) -> &FrameIndex {
        &self.index
    }

    /// Approximate WAL bytes from `frame` on; `None` if it is gone.
    pub(crate) fn bytes_from(&self, frame: u64) -> Option<u64> {
        let location = self.index.before(frame)?;
        let segments = u64::from(self.current().checked_sub(location.segment)?);
        Some((segments * self.segment_bytes + self.offset).saturating_sub(location.offset))
    }

    /// The live segments, oldest first.
    pub(crate) fn live(&self) -> impl Iterator<Item = LiveSegment> {
        self.live.iter().map(|live| live.segment)
    }

    pub(crate) fn live_count(&self) -> usize {
        self.live.len()
    }

    pub(crate) fn free_count(&self) -> usize {
        self.free.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(files_max: usize) -> SegmentRing {
        let mut ring = SegmentRing::new(40_960, files_max, 1, 1);
        ring.add_free(FileId::Segment(0));
        ring
    }

    #[test]
    fn frames_fill_a_segment_and_then_the_next_one_that_is_ready() {
        let mut ring = ring(3);
        let location =
            |file, offset, segment| Some(WriteLocation { file: FileId::Segment(file), offset, segment });
        assert_eq!(ring.allocate(1, 32_768), location(0, 0, 1));
        assert_eq!(ring.allocate(1, 8192), location(0, 32_768, 1));
        assert_eq!(ring.allocate(1, 4096), None);
        let file = ring.wanted().unwrap();
        assert_eq!(ring.wanted(), None, "one at a time");
        ring.prepared(file);
        assert_eq!(ring.allocate(1, 4096), location(1, 0, 2));
    }

    #[test]
    fn a_released_file_is_free_once_the_frame_that_says_so_is_durable() {
        let mut ring = ring(2);
        ring.allocate(1, 40_960);
        ring.pin(1);
        let file = ring.wanted().unwrap();
        ring.prepared(file);
        ring.allocate(1, 4096);
        assert_eq!((ring.release(10), ring.free_count()), (1, 0));
        ring.unpin(1);
        assert_eq!(ring.release(11), 2);
        ring.durable(10);
        assert_eq!(ring.free_count(), 0);
        ring.durable(11);
        assert_eq!(ring.free_count(), 1);
        assert_eq!(ring.wanted(), None);
        ring.allocate(1, 36_864);
        assert_eq!(
            ring.allocate(1, 4096),
            Some(WriteLocation { file: FileId::Segment(0), offset: 0, segment: 3 })
        );
    }

    #[test]
    fn free_space_includes_segments_not_yet_created() {
        let mut ring = ring(2);
        let fits = |ring: &SegmentRing, frames: &[usize]| ring.has_space(frames.iter().copied(), 8192, 0);
        assert!(fits(&ring, &[40_960, 32_768]));
        assert!(!fits(&ring, &[40_960, 36_864]), "the reserve would be used");
        assert!(!fits(&ring, &[36_864, 36_864]), "what does not fit behind a frame is lost");
        ring.allocate(1, 40_960);
        let file = ring.wanted().unwrap();
        assert!(fits(&ring, &[32_768]));
        ring.preparation_failed();
        assert!(!fits(&ring, &[4096]));
        ring.prepared(file);
        assert!(fits(&ring, &[32_768]));
    }

    /// Appends a full segment.
    fn fill(ring: &mut SegmentRing, frame: u64) {
        if let Some(file) = ring.wanted() {
            ring.prepared(file);
        }
        ring.allocate(frame, 40_960).unwrap();
    }

    #[test]
    fn a_reader_retains_limited_unread_segments_and_none_on_a_full_disk() {
        let mut ring = ring(9);
        ring.hold(3);
        for (frame, oldest) in [(1, 1), (2, 1), (3, 1), (4, 2), (5, 3)] {
            fill(&mut ring, frame);
            assert_eq!(ring.release(frame), oldest, "frame {frame}");
        }
        assert!(!ring.can_release());
        ring.hold_from(4);
        assert!(ring.can_release());
        assert_eq!(ring.release(6), 4);
        let file = ring.wanted();
        assert!(file.is_some() && !ring.can_release());
        ring.preparation_failed();
        assert_eq!(ring.release(7), 5);
    }

    #[test]
    fn on_a_full_disk_the_last_file_is_kept() {
        let mut ring = ring(9);
        let fits = |ring: &SegmentRing, kept| ring.has_space([4096].into_iter(), 4096, kept);
        let second = ring.wanted().unwrap();
        ring.prepared(second);
        assert_eq!(ring.wanted(), None, "two stand ready");
        ring.allocate(1, 36_864);
        assert!(ring.wanted().is_some(), "one is left");
        assert!(fits(&ring, 1), "another one is being made");
        ring.preparation_failed();
        assert!(!fits(&ring, 1));
        assert!(fits(&ring, 0));
        assert!(ring.has_space([4096].into_iter(), 0, 1), "the last one that was begun is used up");
        assert_eq!(ring.files_max(), 2);
    }
}
