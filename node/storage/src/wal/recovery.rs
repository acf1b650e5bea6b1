//! WAL recovery: replays the records, finds the end, and detects loss of acknowledged data.
//!
//! Frames are chained by sequence and previous checksum, across segments and sessions (a session lasts from one start
//! to the next). Replay follows the chain from the oldest live segment. If frame N is next and the chain ends in
//! checksum C, it takes the first of:
//!
//! 1. the first frame of a *later session* with N and C: an earlier recovery truncated here, so any other frame N was
//!    never acknowledged;
//! 2. an intact frame at N's expected offset, with the same segment and the same or a resuming session;
//! 3. the first frame of a later segment of the same session with N and C.
//!
//! Otherwise the WAL ends before N, or N is corrupt. N is *corrupt* if any intact frame outside the chain has `durable`
//! ≥ N, proving that N was acknowledged. A frame of the chain's own session counts at any offset, since a misdirected
//! write may have put it over N. Stale frames, from a recycled file or an earlier truncation, never qualify: their
//! `durable` precedes the chain's end.
//!
//! Without such evidence, N and later frames, at most [`WRITES_IN_FLIGHT_MAX`](crate::limits::WRITES_IN_FLIGHT_MAX),
//! were never acknowledged. They are truncated, and the next session writes N in a new segment. That frame confirms the
//! truncation; until it is durable, nothing is written after or over the truncated frames. A session that cannot get a
//! segment *resumes* the last one and overwrites the torn frame.
//!
//! Each frame records the oldest live segment. The value only increases and is correct when written, so the newest
//! segment's is used. A file is overwritten only after a frame in the chain has released it.
//!
//! Recovery does not modify the WAL, so a crash during it is harmless.

mod shortcut;

pub(crate) use shortcut::recover_from;

use super::frame;
use super::frame::{Claim, FRAME_VERSION, FrameFault, FrameHeader};
use super::index::{FrameIndex, FrameLocation};
use super::reader::Reader;
use super::record::{RecordFault, RecordKind, RecordView, read_record};
use super::segment::LiveSegment;
use crate::encryption::{Cipher, check_mode};
use crate::error::OpenError;
use crate::limits::{RECOVERY_READ_BYTES, STORED_FRAME_BYTES_MAX};
use crate::mutants;
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{ClusterId, NodeId, ShardId};
use std::fmt;
use std::rc::Rc;

/// The WAL's state after its last intact frame.
#[derive(Debug, Default)]
pub(crate) struct RecoveredWal {
    /// Sequence of the last frame; 0 for a new WAL.
    pub(crate) last: u64,
    /// Its checksum.
    pub(crate) previous: u128,
    /// Its format version; the latest for a new WAL.
    pub(crate) version: u16,
    /// The live segments, oldest first.
    pub(crate) live: Vec<LiveSegment>,
    /// Files that may be overwritten at once.
    pub(crate) free: Vec<FileId>,
    /// Files that may be overwritten once the first frame of this session is durable.
    pub(crate) leaving: Vec<FileId>,
    pub(crate) segment_next: u32,
    /// A file number that is not in use.
    pub(crate) file_next: u32,
    /// The unacknowledged tail.
    pub(crate) torn_tail: Option<TornTail>,
    /// Frames in the chain.
    pub(crate) frames: u64,
    /// Their bytes.
    pub(crate) bytes: u64,
    /// All bytes read from the device.
    pub(crate) read_bytes: u64,
    /// The last checkpoint that a frame records as durable.
    pub(crate) checkpoint: u64,
    pub(crate) index: FrameIndex,
    /// Lost acknowledged frames; empty unless the WAL was [salvaged](super::salvage).
    pub(crate) gaps: Vec<Gap>,
    /// The end of the last live segment, if a session may resume there.
    pub(crate) end: Option<End>,
    /// A file in `leaving` that holds only a frame of the unacknowledged tail.
    pub(crate) torn_file: Option<FileId>,
}

/// Where a session can resume the last segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) offset: u64,
    /// The resuming session's incarnation: the segment sequence plus the sessions that have resumed it, including this
    /// one.
    pub(crate) incarnation: u32,
}

/// A range of lost acknowledged frames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The file in which the first of them should be.
    pub file: FileId,
    /// Its offset in the file.
    pub offset: u64,
    /// The number of the first one; if that is not known, the number of the last one.
    pub first: u64,
    /// The number of the last one.
    pub last: u64,
    /// Whether records were lost with these frames.
    pub had_records: bool,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Gap { file, offset, first, last, .. } = self;
        write!(f, "{file} at offset {offset} is corrupt: ")?;
        if first == last {
            write!(f, "frame {first} is lost")?;
        } else {
            write!(f, "frames {first} to {last} are lost")?;
        }
        if self.had_records { Ok(()) } else { f.write_str(", which held no records") }
    }
}

/// A record's location in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordLocation {
    pub(crate) segment: u32,
    /// Sequence of the frame.
    pub(crate) frame: u64,
}

/// Receives WAL records in order.
pub(crate) trait Replay {
    /// Called for each frame, before its records.
    fn frame(&mut self, session: u64, sequence: u64);

    /// Replays one record. Fails if it is unsupported or inconsistent.
    fn record(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault>;

    /// Called after the records of a frame.
    async fn end_frame(&mut self) {}

    /// Reports that all unread frames up to `last` are lost.
    fn gap(&mut self, last: u64);
}

/// A record that cannot be replayed.
#[derive(Debug)]
pub(crate) enum ReplayFault {
    /// Its format is unknown.
    Unsupported(RecordFault),
    /// It contradicts the records before it.
    Corrupt { expected: String, found: String },
}

impl From<RecordFault> for ReplayFault {
    fn from(fault: RecordFault) -> Self {
        ReplayFault::Unsupported(fault)
    }
}

/// The intact first frame of a file.
#[derive(Clone, Copy, Debug)]
struct Head {
    file: FileId,
    header: FrameHeader,
}

/// The replay cursor: the end of the chain and the next frame's expected location.
#[derive(Clone, Copy, Debug)]
struct Position {
    head: Head,
    /// The session of the last frame.
    session: u64,
    offset: u64,
    /// The next frame's sequence.
    sequence: u64,
    /// The last frame's checksum.
    previous: u128,
}

pub(super) struct Recovery<D: Disk, R: Runtime> {
    pub(super) runtime: R,
    identity: Identity,
    pub(super) reader: Reader<D>,
    /// The decrypted frame that is being replayed.
    plaintext: Vec<u8>,
    pub(super) segment_bytes: u64,
    pub(super) files: Vec<FileId>,
    /// A number above those of all files.
    pub(super) file_next: u32,
    /// By ascending segment sequence.
    heads: Vec<Head>,
    /// Index of the replayed frames.
    pub(super) index: FrameIndex,
    /// Upper bound on the incarnations in the replayed frames.
    pub(super) incarnation: u32,
    /// The segments before the bookmark, if replay starts at one.
    skipped: Option<Vec<LiveSegment>>,
}

/// Reads the WAL on `disk` and passes its records to `replay`.
pub(crate) async fn recover<D: Disk, R: Runtime>(
    disk: &D,
    runtime: &R,
    identity: &Identity,
    segment_bytes: u64,
    replay: &mut impl Replay,
) -> Result<RecoveredWal, OpenError> {
    let mut recovery = Recovery::new(disk, runtime, identity, segment_bytes).await?;
    // Files are recycled, so their names say nothing about their order. Their first frames do.
    recovery.read_heads().await?;
    let start = recovery.oldest_needed().await?;
    let (mut found, _) = recovery.walk(start, replay).await?;
    found.index = recovery.index;
    found.read_bytes = recovery.reader.read_bytes();
    make_durable(disk, &found).await?;
    Ok(found)
}

/// Syncs the last frames before they become visible. After a process crash they may be only in a volatile cache.
pub(super) async fn make_durable<D: Disk>(disk: &D, found: &RecoveredWal) -> Result<(), OpenError> {
    for segment in found.live.iter().rev().take(2) {
        disk.sync(segment.file).await?;
    }
    Ok(())
}

impl<D: Disk, R: Runtime> Recovery<D, R> {
    /// Lists the WAL's files.
    pub(super) async fn new(
        disk: &D,
        runtime: &R,
        identity: &Identity,
        segment_bytes: u64,
    ) -> Result<Self, OpenError> {
        let mut files = Vec::new();
        let mut file_next = 0;
        for (file, bytes) in disk.files().await? {
            let FileId::Segment(number) = file else { continue };
            file_next = file_next.max(number + 1);
            if bytes != segment_bytes {
                return Err(OpenError::Config {
                    reason: "existing segment files differ from the configured size",
                });
            }
            files.push(file);
        }
        files.sort_indirect();
        let reader = Reader::new(disk.clone(), segment_bytes, RECOVERY_READ_BYTES);
        let runtime = runtime.clone();
        Ok(Recovery {
            runtime,
            identity: identity.clone(),
            plaintext: Vec::new(),
            reader,
            segment_bytes,
            files,
            file_next,
            heads: Vec::new(),
            index: FrameIndex::default(),
            incarnation: 0,
            skipped: None,
        })
    }

    /// Reads the first frame of each file.
    async fn read_heads(&mut self) -> Result<(), OpenError> {
        for file in self.files.clone() {
            self.read_head(file).await?;
        }
        self.heads.sort_indirect_by_key(|head| head.header.segment);
        Ok(())
    }

    async fn read_head(&mut self, file: FileId) -> Result<(), OpenError> {
        if let Ok((header, _)) = self.frame(file, 0).await? {
            self.check_owner(file, &header)?;
            self.heads.push(Head { file, header });
        }
        Ok(())
    }

    /// The frame at `offset`, if it is intact and belongs there.
    async fn frame(
        &mut self,
        file: FileId,
        offset: u64,
    ) -> Result<Result<(FrameHeader, u128), FrameFault>, OpenError> {
        let block = self.reader.piece(file, offset, BLOCK_BYTES).await?;
        match frame::claim(block, STORED_FRAME_BYTES_MAX).filter(|claim| u64::from(claim.offset) == offset) {
            Some(claim) => self.claimed(file, offset, &claim).await,
            None => Ok(Err(FrameFault::Absent)),
        }
    }

    /// The frame at `offset`, if it is intact, even if misdirected.
    pub(super) async fn claimed(
        &mut self,
        file: FileId,
        offset: u64,
        claim: &Claim,
    ) -> Result<Result<(FrameHeader, u128), FrameFault>, OpenError> {
        if claim.frame_bytes as u64 > self.segment_bytes - offset {
            return Ok(Err(FrameFault::Absent));
        }
        let bytes = self.reader.piece(file, offset, claim.frame_bytes).await?;
        match frame::open(bytes) {
            Err(FrameFault::Unsupported { what, found }) => {
                Err(OpenError::Unsupported { file, offset, what, found })
            }
            other => Ok(other),
        }
    }

    pub(super) fn check_owner(&self, file: FileId, header: &FrameHeader) -> Result<(), OpenError> {
        let identity = &self.identity;
        if header.cluster != identity.cluster {
            return Err(OpenError::WrongCluster { file, expected: identity.cluster, found: header.cluster });
        }
        if header.node != identity.node {
            return Err(OpenError::WrongNode { file, expected: identity.node, found: header.node });
        }
        if header.shard != u32::from(identity.shard.0) {
            return Err(OpenError::WrongShard { file, expected: identity.shard, found: header.shard });
        }
        check_mode(file, header.key_id, identity.cipher.is_some())
    }

    /// Follows the chain from `start` to its end. Also returns the oldest segment that is not released.
    async fn walk(
        &mut self,
        start: Option<Head>,
        replay: &mut impl Replay,
    ) -> Result<(RecoveredWal, u32), OpenError> {
        let mut found = RecoveredWal {
            version: FRAME_VERSION,
            segment_next: self.heads.last().map_or(1, |head| head.header.segment + 1),
            file_next: self.file_next,
            ..RecoveredWal::default()
        };
        let Some(start) = start else {
            let files = self.files.clone();
            self.scan_past_end(1, None, &files).await?;
            found.free = files;
            return Ok((found, 0));
        };
        let mut at = Position {
            head: start,
            session: start.header.session,
            offset: 0,
            sequence: start.header.sequence,
            previous: start.header.previous,
        };
        found.live.push(start.segment());
        let mut oldest = 0;
        loop {
            // A later session has priority. A frame at the expected offset may be from a tail that an earlier recovery
            // discarded, and following it would lose everything that was written since.
            if let Some(head) = self.next_session(&at) {
                at.enter(head);
                found.live.push(head.segment());
            } else if let Some((header, checksum)) = self.next_frame(&at).await? {
                self.replay_frame(at.head.file, &header, replay).await?;
                oldest = oldest.max(header.oldest_segment);
                found.frames += 1;
                found.version = header.version;
                found.checkpoint = found.checkpoint.max(header.checkpoint);
                found.bytes += u64::from(header.frame_bytes);
                at.pass(&header, checksum);
            } else if let Some(head) = self.next_segment(&at) {
                at.enter(head);
                found.live.push(head.segment());
            } else {
                break;
            }
        }
        found.last = at.sequence - 1;
        found.previous = at.previous;
        self.add_retained(oldest, &mut found.live);
        // A torn write and a damaged frame look alike. Taking damage for the end of the log would silently drop
        // acknowledged writes, so the rest of the WAL is searched for proof.
        found.torn_tail = self.check_end(&at, &found.live).await?;
        self.sort_files(oldest, &mut found);
        found.segment_next = found.segment_next.max(self.incarnation + 1);
        found.torn_file = self.heads.last().map(|newest| newest.file).filter(|&file| file != at.head.file);
        found.end =
            found.torn_file.is_none().then_some(End { offset: at.offset, incarnation: self.incarnation + 1 });
        Ok((found, oldest))
    }

    /// The first frame of the oldest live segment, according to the newest segment.
    async fn oldest_needed(&mut self) -> Result<Option<Head>, OpenError> {
        let Some(&newest) = self.heads.last() else { return Ok(None) };
        let mut at = Position {
            head: newest,
            session: newest.header.session,
            offset: 0,
            sequence: newest.header.sequence,
            previous: newest.header.previous,
        };
        let mut oldest = newest.header.oldest_segment;
        let mut stated_at = 0;
        while let Some((header, checksum)) = self.next_frame(&at).await? {
            if header.oldest_segment > oldest {
                oldest = header.oldest_segment;
                stated_at = at.offset;
            }
            at.pass(&header, checksum);
        }
        let corrupt = |expected: String, found: &str| OpenError::Corrupt {
            file: newest.file,
            offset: stated_at,
            expected,
            found: found.to_owned(),
        };
        let twice = |pair: &[Head]| pair[0].header.segment == pair[1].header.segment;
        if self.heads.windows(2).any(|pair| pair[0].header.segment >= oldest && twice(pair)) {
            return Err(corrupt(
                "one file for each segment".into(),
                "two files that begin with the same segment",
            ));
        }
        let first = self.heads.iter().find(|head| head.header.segment == oldest).copied();
        first.map(Some).ok_or_else(|| {
            corrupt(
                format!("a file with segment {oldest}, which this frame needs"),
                "none that begins with it",
            )
        })
    }

    /// The newest session that an earlier start began at this point of the chain.
    fn next_session(&self, at: &Position) -> Option<Head> {
        self.heads.iter().rev().find(|head| head.header.session_start && self.leads_to(at, head)).copied()
    }

    /// The next segment of the same session.
    fn next_segment(&self, at: &Position) -> Option<Head> {
        let same_session = |head: &&Head| !head.header.session_start && head.header.session == at.session;
        self.heads.iter().filter(same_session).find(|head| self.leads_to(at, head)).copied()
    }

    /// Whether the chain continues with the segment of `head`.
    fn leads_to(&self, at: &Position, head: &Head) -> bool {
        head.header.segment > at.head.header.segment && self.follows(at, &head.header)
    }

    /// Whether a frame is the next one of the chain.
    fn follows(&self, at: &Position, header: &FrameHeader) -> bool {
        // Sequences are used again after a truncation. The checksum identifies the predecessor itself.
        let chains = header.previous == at.previous || self.runtime.mutant_enabled(mutants::CHAIN_IGNORED);
        header.sequence == at.sequence && chains
    }

    /// The next frame, if it is intact and at its expected offset.
    async fn next_frame(&mut self, at: &Position) -> Result<Option<(FrameHeader, u128)>, OpenError> {
        if at.offset >= self.segment_bytes {
            return Ok(None);
        }
        let Ok((header, checksum)) = self.frame(at.head.file, at.offset).await? else { return Ok(None) };
        let belongs = (header.session == at.session || header.resumes)
            && header.segment == at.head.header.segment
            && self.follows(at, &header);
        if !belongs {
            return Ok(None);
        }
        self.check_owner(at.head.file, &header)?;
        Ok(Some((header, checksum)))
    }

    /// Replays the records of a correctly located frame in `file`.
    pub(super) async fn replay_frame(
        &mut self,
        file: FileId,
        header: &FrameHeader,
        replay: &mut impl Replay,
    ) -> Result<(), OpenError> {
        replay.frame(header.session, header.sequence);
        self.incarnation = self.incarnation.max(header.segment) + u32::from(header.resumes);
        let offset = u64::from(header.offset);
        let bytes = self.reader.piece(file, offset, header.frame_bytes as usize).await?;
        let location = RecordLocation { segment: header.segment, frame: header.sequence };
        self.index.add(FrameLocation { frame: location.frame, segment: location.segment, offset });
        let cipher = self.identity.cipher.as_deref();
        if cipher.is_some_and(|cipher| header.key_id < cipher.oldest_key_id.get()) {
            // Its key is retired, so its segment was released, even if the frames that said so are lost.
            return Ok(());
        }
        let mut rest = frame::records(cipher, header, bytes, &mut self.plaintext)
            .map_err(|fault| OpenError::Key { file, offset, fault })?;
        let mut count = 0u64;
        let mut result = Ok(());
        while !rest.is_empty() && result.is_ok() {
            result = read_record(rest).map_err(ReplayFault::from).and_then(|(record, taken)| {
                rest = &rest[taken..];
                count += 1;
                let is_split = record.header.kind == RecordKind::Split;
                if is_split && self.runtime.mutant_enabled(mutants::SPLIT_RECORD_IGNORED) {
                    return Ok(());
                }
                replay.record(location, &record)
            });
        }
        if result.is_ok() && count != u64::from(header.record_count) {
            result = Err(RecordFault { what: "record count", found: header.record_count.into() }.into());
        }
        result.map_err(|fault| match fault {
            ReplayFault::Unsupported(RecordFault { what, found }) => {
                OpenError::Unsupported { file, offset, what, found }
            }
            ReplayFault::Corrupt { expected, found } => OpenError::Corrupt { file, offset, expected, found },
        })?;
        replay.end_frame().await;
        Ok(())
    }

    /// Decides whether the chain's end is a torn tail or corruption.
    async fn check_end(
        &mut self,
        at: &Position,
        live: &[LiveSegment],
    ) -> Result<Option<TornTail>, OpenError> {
        let corrupt = |found: String| OpenError::Corrupt {
            file: at.head.file,
            offset: at.offset,
            expected: format!("frame {}", at.sequence),
            found,
        };
        // A later start found a chain that this replay has not reached, so frames have been lost since.
        let newer = |head: &&Head| head.header.session_start && head.header.segment > at.head.header.segment;
        if let Some(head) = self.heads.iter().find(newer) {
            let file = head.file;
            let sequence = head.header.sequence;
            return Err(corrupt(format!(
                "a run in {file} that begins with frame {sequence}, after a different frame"
            )));
        }
        let unread: Vec<FileId> = self
            .files
            .iter()
            .copied()
            .filter(|file| live.iter().all(|segment| segment.file != *file))
            .collect();
        let unread = self.possibly_newer(at, unread).await?;
        let behind = self.scan_past_end(at.sequence, Some(at), &unread).await?;
        if behind.intact > 0 && self.runtime.mutant_enabled(mutants::TORN_TAIL_TAKEN_FOR_DAMAGE) {
            return Err(corrupt("a cut that is taken for damage".to_owned()));
        }
        let torn_tail = TornTail {
            file: at.head.file,
            offset: at.offset,
            frame_sequence: at.sequence,
            frames_intact: behind.intact,
        };
        Ok((behind.intact > 0 || behind.torn).then_some(torn_tail))
    }

    /// Searches past the chain's end, and in files outside it, for intact frames that record `sequence` as durable.
    async fn scan_past_end(
        &mut self,
        sequence: u64,
        end: Option<&Position>,
        unread: &[FileId],
    ) -> Result<TrailingData, OpenError> {
        let mut behind = TrailingData::default();
        let last = end.map(|at| (at.head.file, at.offset));
        for (file, from) in last.into_iter().chain(unread.iter().map(|&file| (file, 0))) {
            let mut offset = from;
            while offset < self.segment_bytes {
                let block = self.reader.piece(file, offset, BLOCK_BYTES).await?;
                let claim = frame::claim(block, STORED_FRAME_BYTES_MAX);
                offset += self.examine(sequence, end, file, offset, claim, &mut behind).await?;
            }
        }
        Ok(behind)
    }

    /// Examines a candidate frame; returns how far to skip.
    async fn examine(
        &mut self,
        sequence: u64,
        end: Option<&Position>,
        file: FileId,
        offset: u64,
        claim: Option<Claim>,
        behind: &mut TrailingData,
    ) -> Result<u64, OpenError> {
        let step = BLOCK_BYTES as u64;
        let Some(claim) = claim else { return Ok(step) };
        let same_session = end.is_some_and(|at| claim.session == at.session);
        let in_place = u64::from(claim.offset) == offset;
        // Writes in flight can complete in any order, so an intact later frame proves nothing by itself. It is evidence
        // only if it was written after the missing one was durable.
        let is_tail = in_place && same_session && claim.sequence >= sequence;
        let is_evidence = claim.durable >= sequence && (in_place || same_session);
        if !is_tail && !is_evidence {
            return Ok(step);
        }
        let Ok((header, _)) = self.claimed(file, offset, &claim).await? else {
            behind.torn |= is_tail;
            return Ok(step);
        };
        let same = header.cluster == self.identity.cluster
            && header.node == self.identity.node
            && header.shard == u32::from(self.identity.shard.0);
        if same && header.durable >= sequence && !self.runtime.mutant_enabled(mutants::DURABLE_FRAME_IGNORED)
        {
            let (broken, broken_at) = end.map_or((file, 0), |at| (at.head.file, at.offset));
            return Err(OpenError::Corrupt {
                file: broken,
                offset: broken_at,
                expected: format!("frame {sequence}"),
                found: format!(
                    "no intact frame, although frame {} in {file} at offset {offset} records it as durable",
                    header.sequence
                ),
            });
        }
        behind.intact += u64::from(same && is_tail);
        Ok(u64::from(header.frame_bytes))
    }

    /// Decides which files may be overwritten, and when.
    fn sort_files(&self, oldest: u32, found: &mut RecoveredWal) {
        for &file in &self.files {
            if found.live.iter().any(|segment| segment.file == file) {
                continue;
            }
            let head = self.heads.iter().find(|head| head.file == file);
            match head {
                // Another crash before this session's first frame must find the same tail, and decide in the same way.
                Some(head) if head.header.segment >= oldest => found.leaving.push(file),
                _ => found.free.push(file),
            }
        }
    }
}

/// What was found past the end of the chain.
#[derive(Clone, Copy, Debug, Default)]
struct TrailingData {
    intact: u64,
    torn: bool,
}

impl Head {
    fn segment(&self) -> LiveSegment {
        let FrameHeader { segment, sequence, .. } = self.header;
        LiveSegment { sequence: segment, file: self.file, first_frame: sequence }
    }
}

impl Position {
    fn enter(&mut self, head: Head) {
        self.head = head;
        self.session = head.header.session;
        self.offset = 0;
    }

    fn pass(&mut self, header: &FrameHeader, checksum: u128) {
        self.offset += u64::from(header.frame_bytes);
        self.session = header.session;
        self.sequence += 1;
        self.previous = checksum;
    }
}

/// A torn WAL tail, in flight when the process or machine stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The file of the first torn frame.
    pub file: FileId,
    /// Its offset in the file.
    pub offset: u64,
    /// Its sequence; the next session writes this sequence again.
    pub frame_sequence: u64,
    /// Intact frames after it, also unacknowledged.
    pub frames_intact: u64,
}

/// The WAL writer's identity, stored in each frame, and its keys.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) shard: ShardId,
    /// Chosen randomly at each start.
    pub(crate) session: u64,
    pub(crate) cipher: Option<Rc<Cipher>>,
}
