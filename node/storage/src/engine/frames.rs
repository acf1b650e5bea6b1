//! Reads frames back from the live WAL. Released frames stay readable until their file is overwritten.

use super::state::EngineState;
use crate::wal::frame::{FrameFault, FrameHeader};
use crate::wal::{
    frame,
    index::FrameLocation,
    reader::Reader,
    record::{RecordFault, RecordView, read_record},
    segment::LiveSegment,
};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, Runtime};
use std::rc::Rc;

/// A cursor over WAL frames.
pub(super) struct Frames<'a, D: Disk, R: Runtime> {
    wal: &'a WalReader<D, R>,
    reader: Reader<D>,
    plaintext: Vec<u8>,
    segment_bytes: u64,
    segment: LiveSegment,
    offset: u64,
    next: u64,
    reported_bytes: u64,
}

/// Why a frame was not read.
pub(super) enum Unreadable {
    /// The error is [transient](DiskError::is_transient), and the same read may be repeated.
    Refused,
    /// What is there instead.
    Found(String),
}

impl From<DiskError> for Unreadable {
    fn from(error: DiskError) -> Unreadable {
        if error.is_transient() { Unreadable::Refused } else { Unreadable::Found(error.to_string()) }
    }
}

impl From<&str> for Unreadable {
    fn from(found: &str) -> Unreadable {
        Unreadable::Found(found.to_owned())
    }
}

/// The records of a frame, as they are stored.
pub(super) struct Records<'a>(pub(super) &'a [u8]);

impl<'a, D: Disk, R: Runtime> Frames<'a, D, R> {
    /// Starts at the last indexed frame at or before `frame`; `None` if it is gone. Reads `read_bytes` at a time.
    pub(super) fn before(wal: &'a WalReader<D, R>, frame: u64, read_bytes: usize) -> Option<Self> {
        let FrameLocation { frame: next, segment, offset } = wal.indexed_at(frame)?;
        let segment = wal.readable_segment(segment)?;
        let segment_bytes = wal.state.log.borrow().config().segment_bytes;
        let reader = Reader::new(wal.state.pages.disk().clone(), segment_bytes, read_bytes);
        Some(Frames {
            wal,
            reader,
            plaintext: Vec::new(),
            segment_bytes,
            segment,
            offset,
            next,
            reported_bytes: 0,
        })
    }

    /// The number of the next frame.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// The bytes read from the device since the last call.
    pub(super) fn take_read_bytes(&mut self) -> u64 {
        self.reader.read_bytes() - std::mem::replace(&mut self.reported_bytes, self.reader.read_bytes())
    }

    /// Advances over the next frame, returning its length in bytes and its records.
    pub(super) async fn pass(&mut self) -> Result<(u64, Records<'_>), Unreadable> {
        // The first frame of each segment is indexed.
        let indexed = self.wal.indexed_at(self.next).filter(|location| location.frame == self.next);
        if let Some(FrameLocation { segment, offset, .. }) = indexed {
            self.segment = self.wal.readable_segment(segment).ok_or("a reused segment")?;
            self.offset = offset;
        }
        if self.offset >= self.segment_bytes {
            return Err("the end of the segment".into());
        }
        let segment = self.segment;
        let offset = self.offset;
        let (header, _) = frame_at(&mut self.reader, self.segment_bytes, segment, offset).await?;
        if header.sequence != self.next {
            return Err("another frame".into());
        }
        let frame_bytes = u64::from(header.frame_bytes);
        let bytes = self.reader.piece(segment.file, offset, header.frame_bytes as usize).await?;
        self.next += 1;
        self.offset = offset + frame_bytes;
        let cipher = self.wal.state.pages.cipher().map(AsRef::as_ref);
        let records = frame::records(cipher, &header, bytes, &mut self.plaintext);
        Ok((frame_bytes, Records(records.map_err(|_| "a frame that cannot be decrypted")?)))
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<RecordView<'a>, RecordFault>;

    fn next(&mut self) -> Option<Self::Item> {
        let bytes = self.0;
        if bytes.is_empty() {
            return None;
        }
        let read = read_record(bytes);
        // An unreadable record ends the iteration.
        self.0 = match read {
            Ok((_, taken)) => &bytes[taken..],
            Err(_) => &[],
        };
        Some(read.map(|(record, _)| record))
    }
}

/// Reads the live WAL, for lagging replicas and the archiver.
pub struct WalReader<D: Disk, R: Runtime> {
    pub(super) state: Rc<EngineState<D, R>>,
}

impl<D: Disk, R: Runtime> WalReader<D, R> {
    pub(crate) fn new(state: Rc<EngineState<D, R>>) -> Rc<Self> {
        Rc::new(Self { state })
    }

    /// The location of the last indexed frame at or before `frame`.
    pub(super) fn indexed_at(&self, frame: u64) -> Option<FrameLocation> {
        self.state.log.borrow().ring.index().before(frame)
    }

    pub(super) fn readable_segment(&self, sequence: u32) -> Option<LiveSegment> {
        self.state.log.borrow().ring.readable().find(|readable| readable.sequence == sequence)
    }
}

/// The frame of a segment at `offset`, and its checksum.
pub(super) async fn frame_at<D: Disk>(
    reader: &mut Reader<D>,
    segment_bytes: u64,
    segment: LiveSegment,
    offset: u64,
) -> Result<(FrameHeader, u128), Unreadable> {
    let remaining_bytes = usize::try_from(segment_bytes - offset).unwrap_or(usize::MAX);
    let block = reader.piece(segment.file, offset, BLOCK_BYTES).await?;
    let claim = frame::claim(block, remaining_bytes).filter(|claim| claim.segment == segment.sequence);
    let claim = claim.ok_or("no valid frame header for its segment")?;
    let bytes = reader.piece(segment.file, offset, claim.frame_bytes).await?;
    match frame::open(bytes) {
        Ok(frame) => Ok(frame),
        Err(FrameFault::Absent) => Err("no frame".into()),
        Err(FrameFault::Broken { expected, found }) => {
            Err(Unreadable::Found(format!("one whose checksum is {found:032x} instead of {expected:032x}")))
        }
        Err(FrameFault::Unsupported { what, found }) => {
            Err(Unreadable::Found(format!("one whose {what} is {found}")))
        }
    }
}
