//! The state of a running WAL: frames being built, in flight and durable.
//!
//! Records are encoded directly into the current frame's buffer. Frames are written in order, at most two at a time:
//! N+2 is submitted only once N is durable, which lets recovery distinguish a torn tail from corruption. The header is
//! filled in at submission, so its `durable` field is as recent as possible. A frame is *covered* once a later one
//! records it as durable.
//!
//! This module only decides; the [`writer`](super::writer) task does the IO.

mod versions;

use super::fill::WaitingFill;
use super::recovery::Identity;
use super::{
    WalConfig, WriteLatency,
    commit::Commits,
    frame::{self, FRAME_HEADER_BYTES, FrameHeader},
    index::FrameLocation,
    record::{RecordHeader, record_bytes, write_record},
    record_index::RecordIndex,
    recovery::RecoveredWal,
    segment::{SegmentRing, WriteLocation},
    tail_cache::TailCache,
};
use crate::{
    engine::EngineStatistics,
    error::{Refused, WalFailed},
    limits::WRITES_IN_FLIGHT_MAX,
};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, Histogram};
use std::{
    collections::VecDeque,
    rc::Rc,
    task::{Context, Poll, Waker},
};
use versions::Versions;

/// Space that records always leave free: one block for the covering frame, and one for the frame that records released
/// segments, without which a full WAL could never be trimmed.
const LAST_FRAMES_BYTES: usize = 2 * BLOCK_BYTES;

/// Partitions' own state and the catalogue each have 1/N of a segment that lower classes cannot use.
const SYSTEM_SEGMENT_PART: usize = 64;

/// A record's priority when space is short, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    /// A new entry that adds data. On a full disk it leaves a quarter of a segment to the higher classes.
    Entry,
    /// Such an entry that was admitted elsewhere. It may use half of that.
    Admitted,
    /// An entry that frees space.
    Relief,
    /// An entry that changes only a partition's own state.
    Metadata,
    /// An entry of the catalogue, which is needed to delete tables.
    Catalogue,
    /// A partition create or drop, a consensus record, or an already admitted entry. May use all remaining space.
    Control,
}

/// A frame that still takes records.
struct OpenFrame<B> {
    buffer: B,
    /// Bytes of the header and the records so far.
    used: usize,
    records: u32,
    /// Whether it takes no more records.
    is_ended: bool,
}

/// A frame being written.
#[derive(Clone, Copy, Debug)]
enum InFlightFrame {
    Frame {
        sequence: u64,
        records: u32,
    },
    /// The last, empty frame, rewritten in place.
    Rewrite,
}

/// One device write.
pub(crate) struct Write<B> {
    pub(crate) location: WriteLocation,
    pub(crate) buffer: B,
    pub(crate) bytes: usize,
    /// The lane of the write: the first or second of the two in flight.
    pub(crate) lane: usize,
}

/// A shard's WAL.
pub(crate) struct Log<D: Disk> {
    disk: D,
    config: WalConfig,
    identity: Identity,
    pub(crate) ring: SegmentRing,
    pub(crate) commits: Rc<Commits>,
    pub(crate) tail_cache: TailCache,
    pub(crate) records: RecordIndex,
    /// Frames that wait to be written, in order; the last one takes records.
    queue: VecDeque<OpenFrame<D::Buffer>>,
    pool: Vec<D::Buffer>,
    flights: [Option<InFlightFrame>; 2],
    sequence_next: u64,
    versions: Versions,
    /// Checksum of the last frame submitted.
    previous: u128,
    /// The `durable` field of the last frame submitted.
    covered: u64,
    /// The last frame that must be covered: one with records, or the first of the session.
    to_cover: u64,
    quiet_since_ns: u64,
    /// Buffer and location of the empty frame, while it is the last frame.
    empty: Option<D::Buffer>,
    empty_location: Option<WriteLocation>,
    session_started: bool,
    /// Whether a frame is needed to announce released segments.
    release_wanted: bool,
    /// The last checkpoint known durable.
    checkpoint: u64,
    /// Segments to unpin once the frame with their partition's drop record is durable.
    unpins: VecDeque<(u64, u32)>,
    closing: bool,
    finished: bool,
    writer: Waker,
    closers: Vec<Waker>,
    pub(super) waiting_fill: Option<WaitingFill>,
    statistics: EngineStatistics,
    /// When the write in each lane was submitted.
    submitted_ns: [u64; 2],
    /// When the last completed write was submitted, and when it completed.
    last_write_ns: (u64, u64),
    last_file_error: Option<DiskError>,
    pub(crate) sync_latency: Histogram,
}

impl<D: Disk> Log<D> {
    /// Continues a WAL after its last recovered frame. All frames up to it, and checkpoint `checkpoint`, are durable.
    pub(crate) fn new(
        disk: D,
        config: WalConfig,
        identity: Identity,
        ring: SegmentRing,
        found: &RecoveredWal,
        checkpoint: u64,
    ) -> Self {
        let RecoveredWal { last, previous, version, .. } = *found;
        assert!(found.checkpoint <= checkpoint, "recovery has rejected a page file that is behind the WAL");
        Log {
            empty: Some(disk.buffer(BLOCK_BYTES)),
            records: RecordIndex::new(config.layout()),
            disk,
            config,
            identity,
            ring,
            commits: Commits::new(last),
            tail_cache: TailCache::default(),
            queue: VecDeque::new(),
            pool: Vec::new(),
            flights: [None, None],
            sequence_next: last + 1,
            versions: Versions::of(version),
            previous,
            covered: last,
            to_cover: last,
            quiet_since_ns: 0,
            empty_location: None,
            session_started: false,
            release_wanted: false,
            checkpoint,
            unpins: VecDeque::new(),
            closing: false,
            finished: false,
            writer: Waker::noop().clone(),
            closers: Vec::new(),
            waiting_fill: None,
            statistics: EngineStatistics {
                startup_read_bytes: found.read_bytes,
                ..EngineStatistics::default()
            },
            submitted_ns: [0; 2],
            last_write_ns: (0, 0),
            last_file_error: None,
            sync_latency: Histogram::default(),
        }
    }

    /// Puts a record into the frame being built. Returns the frame's sequence, and the earliest segment that it can be in.
    pub(crate) fn append(
        &mut self,
        header: &RecordHeader,
        checksum: u128,
        payload_bytes: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> Result<(u64, u32), Refused> {
        let bytes = record_bytes(payload_bytes);
        let joins = self.admit(Class::Control, bytes)?;
        if !joins {
            let buffer = self.buffer(self.stored_bytes(FRAME_HEADER_BYTES + bytes));
            self.queue.push_back(OpenFrame { buffer, used: FRAME_HEADER_BYTES, records: 0, is_ended: false });
        }
        let frame = self.queue.back_mut().expect("a frame takes records");
        assert!(!frame.is_ended, "replay relies on the frame boundary that `end_frame` set");
        let space = &mut frame.buffer[frame.used..frame.used + bytes];
        write_record(space, header, checksum, payload_bytes, fill);
        frame.used += bytes;
        frame.records += 1;
        // Wake the writer when the frame gets its first record, and when it becomes large enough for its own write.
        let gathered = self.config.gathered_bytes_min;
        let is_gathered = frame.used >= gathered && frame.used - bytes < gathered;
        if is_gathered || (frame.records == 1 && self.queue.len() <= 2) {
            self.wake_writer();
        }
        Ok((self.newest_frame(), self.ring.current()))
    }

    /// The frames that wait to be written.
    pub(crate) fn queued_frames(&self) -> usize {
        self.queue.len()
    }

    /// Makes the next record begin a new frame.
    pub(crate) fn end_frame(&mut self) {
        if let Some(frame) = self.queue.back_mut() {
            frame.is_ended = true;
        }
    }

    /// Checks that a record of `bytes` is admissible; returns whether it fits the current frame.
    pub(crate) fn admit(&self, class: Class, bytes: usize) -> Result<bool, Refused> {
        let alone = self.stored_bytes(FRAME_HEADER_BYTES + bytes);
        if FRAME_HEADER_BYTES + bytes > self.config.frame_bytes_max {
            return Err(Refused::TooLarge { bytes: bytes as u64, max: self.config.frame_bytes_max as u64 });
        }
        let joins = self.joins(bytes);
        if class != Class::Control && !joins && self.queue.len() > self.config.frames_queued_max {
            return Err(Refused::QueueFull);
        }
        let (reserve, kept) = self.reserve_for(class);
        let last = self.queue.len().wrapping_sub(1);
        let queued = self.queue.iter().enumerate().map(|(index, frame)| {
            self.stored_bytes(frame.used + if joins && index == last { bytes } else { 0 })
        });
        if !self.ring.has_space(queued.chain((!joins).then_some(alone)), reserve, kept) {
            return Err(self.full());
        }
        Ok(joins)
    }

    /// Whether the frame being built has space for `bytes` more.
    fn joins(&self, bytes: usize) -> bool {
        self.queue.back().is_some_and(|frame| {
            !frame.is_ended && self.stored_bytes(frame.used + bytes) <= frame.buffer.len()
        })
    }

    /// The length on disk of a frame whose header and records take `used` bytes.
    fn stored_bytes(&self, used: usize) -> usize {
        self.config.layout().stored_bytes(used)
    }

    /// The reserve that this class must leave: bytes in the last segment, and unused files, since the next start needs
    /// one on a full disk.
    fn reserve_for(&self, class: Class) -> (usize, usize) {
        let starved = self.ring.is_starved();
        let reserve = self.config.reserve_bytes();
        let segment_bytes = self.config.segment_bytes as usize;
        let system = segment_bytes / SYSTEM_SEGMENT_PART / BLOCK_BYTES * BLOCK_BYTES;
        let for_higher = match class {
            Class::Entry if starved => 2 * system + segment_bytes / 4,
            Class::Admitted if starved => 2 * system + segment_bytes / 8,
            Class::Entry | Class::Admitted | Class::Relief => 2 * system,
            Class::Metadata => system,
            Class::Catalogue => 0,
            Class::Control => return (LAST_FRAMES_BYTES, 0),
        };
        (reserve + for_higher, usize::from(starved))
    }

    /// Why no further segment can be created, if that is so.
    pub(crate) fn file_error(&self) -> Option<&DiskError> {
        self.last_file_error.as_ref().filter(|_| self.ring.is_starved())
    }

    /// Whether ordinary entries are rejected because no further file fits. Recycled files may be enough.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.file_error().is_some_and(DiskError::is_disk_full)
            && !self.has_space(Class::Entry, self.config.frame_bytes)
    }

    fn full(&self) -> Refused {
        if self.file_error().is_some_and(DiskError::is_disk_full) {
            Refused::DiskFull
        } else {
            Refused::LogFull { used: self.ring.bytes_used(), max: self.config.wal_bytes_max }
        }
    }

    /// Checks that individually admissible records totalling `bytes` fit together. A replica that is catching up
    /// receives large batches and must progress under other writes, so batches may double the queue length. Other
    /// appends are rejected until it drains.
    pub(crate) fn admit_together(&self, class: Class, bytes: usize) -> Result<(), Refused> {
        if self.queue.len() > 2 * self.config.frames_queued_max && !self.joins(bytes) {
            return Err(Refused::QueueFull);
        }
        let bytes = self.config.layout().stored_offset(bytes);
        if bytes <= self.config.frame_bytes || self.has_space(class, bytes) {
            Ok(())
        } else {
            Err(self.full())
        }
    }

    /// Raises the WAL budget until admitted records totalling `bytes` fit, unless the disk is full.
    pub(crate) fn make_space(&mut self, bytes: usize) {
        let bytes = self.config.layout().stored_offset(bytes);
        while !self.ring.is_starved() && !self.has_space(Class::Control, bytes) {
            self.ring.exceed();
        }
    }

    /// Whether records that take `bytes` on disk fit after the queued frames.
    fn has_space(&self, class: Class, bytes: usize) -> bool {
        // When a record does not fit into a frame, the space left empty there is at most its own size.
        let frames = (2 * bytes).div_ceil(self.config.frame_bytes);
        let queued = self.queue.iter().map(|frame| frame.buffer.len());
        let more = std::iter::repeat_n(self.config.frame_bytes, frames);
        let (reserve, kept) = self.reserve_for(class);
        self.ring.has_space(queued.chain(more), reserve, kept)
    }

    /// A buffer for a frame of `bytes`: one used before, unless the frame is larger than those.
    fn buffer(&mut self, bytes: usize) -> D::Buffer {
        if bytes > self.config.frame_bytes {
            return self.disk.buffer(bytes);
        }
        self.pool.pop().unwrap_or_else(|| self.disk.buffer(self.config.frame_bytes))
    }

    /// The next write, if one may be submitted now.
    pub(crate) fn next_write(&mut self, now_ns: u64) -> Option<Write<D::Buffer>> {
        let is_rewriting =
            self.flights.iter().flatten().any(|flight| matches!(flight, InFlightFrame::Rewrite));
        if is_rewriting
            || self.in_flight() >= self.config.writes_in_flight_max as u64
            || self.is_gathering()
            || self.commits.failed().is_some()
        {
            return None;
        }
        let write = if self.queue.is_empty() { self.next_empty(now_ns) } else { self.next_full() };
        if let Some(write) = &write {
            self.quiet_since_ns = now_ns;
            self.submitted_ns[write.lane] = now_ns;
        }
        write
    }

    /// Records the latency of the write that has just completed in `lane`.
    pub(crate) fn record_sync(&mut self, lane: usize, now_ns: u64) {
        self.sync_latency.record(now_ns.saturating_sub(self.submitted_ns[lane]));
        self.last_write_ns = (self.submitted_ns[lane], now_ns);
    }

    pub(crate) fn write_latency(&self, now_ns: u64) -> WriteLatency {
        let in_flight = self.flights.iter().zip(self.submitted_ns).filter(|(flight, _)| flight.is_some());
        let pending_ns =
            in_flight.map(|(_, submitted_ns)| now_ns.saturating_sub(submitted_ns)).max().unwrap_or(0);
        let (submitted_ns, completed_ns) = self.last_write_ns;
        let last_ns = completed_ns.saturating_sub(submitted_ns);
        let is_recent = now_ns < completed_ns + 2 * last_ns;
        WriteLatency { pending_ns, expected_ns: pending_ns.max(if is_recent { last_ns } else { 0 }) }
    }

    /// Whether the next frame waits for the one in flight. If that has several records the WAL is busy, so new records
    /// are batched until they justify their own write.
    fn is_gathering(&self) -> bool {
        let is_busy = |flight: &InFlightFrame| matches!(flight, InFlightFrame::Frame { records: 2.., .. });
        let is_small = self.queue.len() == 1 && self.queue[0].used < self.config.gathered_bytes_min;
        is_small && self.flights.iter().flatten().any(is_busy)
    }

    fn next_full(&mut self) -> Option<Write<D::Buffer>> {
        let bytes = self.stored_bytes(self.queue.front()?.used);
        let location = self.ring.allocate(self.sequence_next, bytes)?;
        let frame = self.queue.pop_front().expect("the queue is not empty");
        self.empty_location = None;
        self.to_cover = self.sequence_next;
        Some(self.seal(location, frame.buffer, frame.used, frame.records))
    }

    /// The next empty frame: the first frame of the session, one that covers the last frame, or the last empty frame
    /// again.
    fn next_empty(&mut self, now_ns: u64) -> Option<Write<D::Buffer>> {
        if self.in_flight() > 0 {
            return None;
        }
        assert!(self.queue.is_empty(), "records go before an empty frame");
        assert!(self.flights.iter().all(Option::is_none));
        let uncovered = self.covered < self.to_cover;
        let is_urgent = !self.session_started || self.release_wanted || (self.closing && uncovered);
        if !is_urgent && (self.closing || now_ns < self.idle_at_ns()) {
            return None;
        }
        if self.session_started && !uncovered && !self.release_wanted {
            let location = self.empty_location?;
            let buffer = self.empty.take().expect("the empty frame is not being written");
            self.flights[0] = Some(InFlightFrame::Rewrite);
            self.statistics.rewritten_bytes += BLOCK_BYTES as u64;
            return Some(Write { location, buffer, bytes: BLOCK_BYTES, lane: 0 });
        }
        let location = self.ring.allocate(self.sequence_next, BLOCK_BYTES)?;
        self.empty_location = Some(location);
        if !self.session_started {
            self.to_cover = self.sequence_next;
        }
        let buffer = self.empty.take().expect("the empty frame is not being written");
        self.statistics.frames_empty += 1;
        Some(self.seal(location, buffer, FRAME_HEADER_BYTES, 0))
    }

    /// Fills in the header of the next frame.
    fn seal(
        &mut self,
        location: WriteLocation,
        mut buffer: D::Buffer,
        used: usize,
        records: u32,
    ) -> Write<D::Buffer> {
        let sequence = self.sequence_next;
        let durable = self.commits.durable();
        // Two lanes are enough, because frame N+2 is only submitted when N is durable.
        let lane = usize::try_from(sequence % 2).expect("it is 0 or 1");
        // Recovery takes damage further back than this for corruption, and not for a torn write.
        assert!(self.in_flight() < WRITES_IN_FLIGHT_MAX as u64, "frame N+2 waits until N is durable");
        assert!(self.flights[lane].is_none());
        assert!(self.commits.failed().is_none(), "a WAL that has failed writes nothing more");
        assert!(self.covered <= durable, "a frame never records less as durable than the one before");
        assert_eq!(records == 0, used == FRAME_HEADER_BYTES);
        let bytes = self.stored_bytes(used);
        buffer[used..bytes].fill(0);
        let header = FrameHeader {
            version: self.versions.present,
            session_start: !self.session_started && location.offset == 0,
            resumes: !self.session_started && location.offset > 0,
            key_id: self.identity.cipher.as_ref().map_or(0, |cipher| cipher.keys.current_id()),
            shard: self.identity.shard.0.into(),
            cluster: self.identity.cluster,
            session: self.identity.session,
            segment: location.segment,
            frame_bytes: u32::try_from(bytes).expect("frames are at most a few MiB"),
            sequence,
            durable,
            previous: self.previous,
            records_bytes: u32::try_from(used - FRAME_HEADER_BYTES).expect("frames are at most a few MiB"),
            record_count: records,
            offset: u32::try_from(location.offset).expect("segments are at most 4 GiB"),
            oldest_segment: self.ring.release(sequence),
            node: self.identity.node,
            checkpoint: self.checkpoint,
        };
        self.release_wanted = false;
        self.tail_cache.add_frame(sequence, &buffer[FRAME_HEADER_BYTES..used]);
        let frame_location =
            FrameLocation { frame: sequence, segment: location.segment, offset: location.offset };
        self.records.add_frame(frame_location, &buffer[FRAME_HEADER_BYTES..used]);
        self.records.trim(self.ring.index().first().unwrap_or(0));
        self.previous = frame::seal_with(self.identity.cipher.as_deref(), &header, &mut buffer[..bytes]);
        self.covered = header.durable;
        self.session_started = true;
        self.sequence_next += 1;
        self.flights[lane] = Some(InFlightFrame::Frame { sequence, records });
        self.statistics.frames += 1;
        self.statistics.records += u64::from(records);
        self.statistics.frame_bytes += bytes as u64;
        Write { location, buffer, bytes, lane }
    }

    /// Marks the write on `lane` as durable and moves its waiters to `woken`.
    pub(crate) fn written(&mut self, lane: usize, buffer: D::Buffer, woken: &mut Vec<Waker>) {
        let flight = self.flights[lane].take().expect("the write was in flight");
        if buffer.len() == BLOCK_BYTES && self.empty.is_none() {
            self.empty = Some(buffer);
        } else if buffer.len() == self.config.frame_bytes {
            self.pool.push(buffer);
        }
        let InFlightFrame::Frame { sequence, .. } = flight else { return };
        assert!(sequence > self.commits.durable(), "a frame is not acknowledged before its write completes");
        assert!(sequence < self.sequence_next);
        let sequence_of = |flight: &Option<InFlightFrame>| match flight {
            Some(InFlightFrame::Frame { sequence, .. }) => Some(*sequence),
            _ => None,
        };
        let durable = self.flights.iter().filter_map(sequence_of).min().unwrap_or(self.sequence_next) - 1;
        assert!(durable >= self.commits.durable());
        if durable > self.commits.durable() && self.commits.failed().is_none() {
            self.commits.advance(durable, woken);
            while self.unpins.front().is_some_and(|&(frame, _)| frame <= durable) {
                let (_, segment) = self.unpins.pop_front().expect("the queue is not empty");
                self.ring.unpin(segment);
                self.release_wanted |= self.ring.can_release();
            }
            self.ring.durable(durable);
        }
    }

    /// Stops the WAL permanently.
    pub(crate) fn fail(&mut self, reason: WalFailed, woken: &mut Vec<Waker>) {
        self.commits.fail(reason, woken);
        self.queue.clear();
    }

    /// When the next idle frame is due.
    pub(crate) fn idle_at_ns(&self) -> u64 {
        let wait = if self.covered < self.to_cover {
            self.config.idle_frame_after
        } else {
            self.config.idle_frame_every
        };
        self.quiet_since_ns.saturating_add(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Postpones the idle check, because the WAL is busy.
    pub(crate) fn postpone_idle(&mut self, now_ns: u64) {
        self.quiet_since_ns = now_ns;
    }

    /// The next segment file to create, so that it is ready before the present segment is full.
    pub(crate) fn wanted_file(&mut self) -> Option<FileId> {
        // The last frame must be covered before closing.
        let is_done = self.closing && self.queue.is_empty() && self.covered >= self.to_cover;
        if is_done { None } else { self.ring.wanted() }
    }

    /// The file that is being created, if records wait for it.
    pub(crate) fn awaited_file(&self) -> Option<FileId> {
        self.ring.awaited(self.stored_bytes(self.queue.front()?.used))
    }

    /// Removes a pin on `segment` once `frame` is durable.
    pub(crate) fn unpin_when_durable(&mut self, frame: u64, segment: u32) {
        // `written` takes them from the front, and only when a further frame becomes durable.
        assert!(frame > self.commits.durable());
        assert!(self.unpins.back().is_none_or(|&(last, _)| last <= frame));
        self.unpins.push_back((frame, segment));
    }

    /// Records a durable checkpoint. The segments it freed are released in an upcoming frame.
    pub(crate) fn checkpointed(&mut self, checkpoint: u64) {
        assert!(checkpoint >= self.checkpoint, "checkpoints become durable in order");
        self.checkpoint = checkpoint;
        self.announce_soon();
    }

    /// Retains the WAL from this frame on for a tailing reader.
    pub(crate) fn hold_from(&mut self, frame: u64) {
        let location = self.ring.index().before(frame);
        self.ring.hold_from(location.map_or(0, |location| location.segment));
        self.announce_soon();
    }

    /// Records that another segment could not be created.
    pub(crate) fn lacks_file(&mut self, error: &DiskError) {
        self.last_file_error = Some(error.clone());
        self.ring.preparation_failed();
        self.announce_soon();
    }

    /// Announces segments that can be released, even if nothing else is written.
    pub(crate) fn announce_soon(&mut self) {
        if self.ring.can_release() {
            self.release_wanted = true;
            self.wake_writer();
        }
    }

    /// Starts shutdown: writes and covers all remaining frames.
    pub(crate) fn close(&mut self) {
        self.closing = true;
        self.wake_writer();
    }

    /// The first frame that is not yet readable. A trailing empty frame may be being rewritten in place.
    pub(crate) fn unreadable_from(&self) -> u64 {
        let last = self.sequence_next - u64::from(self.empty_location.is_some());
        last.min(self.commits.durable() + 1)
    }

    /// The frame of the newest record.
    pub(crate) fn newest_frame(&self) -> u64 {
        self.sequence_next + self.queue.len() as u64 - 1
    }

    /// This session's random id.
    pub(crate) fn session(&self) -> u64 {
        self.identity.session
    }

    pub(crate) fn closing(&self) -> bool {
        self.closing
    }

    /// Whether nothing is left to do.
    pub(crate) fn ended(&self) -> bool {
        // If there is no file for one more frame, the last frame stays uncovered.
        let one_more = self.ring.is_ready(BLOCK_BYTES) || self.ring.is_preparing();
        let covered = self.covered >= self.to_cover || !one_more;
        let idle = self.queue.is_empty() && self.in_flight() == 0 && covered;
        self.commits.failed().is_some() || (self.closing && idle && self.flights.iter().all(Option::is_none))
    }

    /// Records that the writer has exited, so nothing more will become durable.
    pub(crate) fn finish(&mut self, woken: &mut Vec<Waker>) {
        assert!(self.ended(), "the writer exits only after a failure, or with all frames durable");
        self.finished = true;
        self.fail(WalFailed::Closed, woken);
        woken.append(&mut self.closers);
    }

    /// Resolves when the writer has ended.
    pub(crate) fn poll_finished(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.finished {
            return Poll::Ready(());
        }
        self.closers.push(context.waker().clone());
        Poll::Pending
    }

    /// Why the WAL has stopped, if it has.
    pub(crate) fn stopped(&self) -> Option<WalFailed> {
        match self.commits.failed() {
            None if self.closing => Some(WalFailed::Closed),
            failed => failed,
        }
    }

    pub(crate) fn set_writer(&mut self, waker: &Waker) {
        self.writer.clone_from(waker);
    }

    pub(crate) fn wake_writer(&self) {
        self.writer.wake_by_ref();
    }

    /// Frames submitted but not known durable, including those that completed out of order.
    pub(crate) fn in_flight(&self) -> u64 {
        self.sequence_next - 1 - self.commits.durable()
    }

    /// The WAL's counters; memtable fields are zero.
    pub(crate) fn statistics(&self) -> EngineStatistics {
        EngineStatistics {
            frame_durable: self.commits.durable(),
            frames_uncovered: self.to_cover.saturating_sub(self.covered),
            writes_in_flight: self.in_flight(),
            frames_queued: self.queue.len() as u64,
            wal_bytes: self.ring.bytes_used(),
            wal_bytes_max: self.config.wal_bytes_max,
            segments_live: self.ring.live_count() as u64,
            segments_free: self.ring.free_count() as u64,
            segments_recycled: self.ring.recycled(),
            ..self.statistics
        }
    }

    /// Counts entries that were read back, and bytes read from the device for that.
    pub(crate) fn count_read_back(&mut self, entries: usize, bytes: u64) {
        self.statistics.bytes_read_back += bytes;
        self.statistics.entries_read_back += entries as u64;
    }

    pub(crate) fn config(&self) -> &WalConfig {
        &self.config
    }
}
