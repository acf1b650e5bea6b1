//! Reads frames back from the live WAL. Released frames stay readable until their file is overwritten.

use super::{Engine, scrub::frame_at};
use crate::wal::{
    frame,
    index::FrameLocation,
    reader::Reader,
    record::{RecordFault, RecordView, read_record},
    segment::LiveSegment,
};
use evenkeel_host::{Disk, Runtime};

/// A cursor over WAL frames.
pub(super) struct Frames<D: Disk, R: Runtime> {
    engine: Engine<D, R>,
    reader: Reader<D>,
    plaintext: Vec<u8>,
    segment_bytes: u64,
    segment: LiveSegment,
    offset: u64,
    next: u64,
}

/// The records of a frame, as they are stored.
pub(super) struct Records<'a>(pub(super) &'a [u8]);

impl<D: Disk, R: Runtime> Frames<D, R> {
    /// Starts at the last indexed frame at or before `frame`; `None` if it is gone. Reads `read_bytes` at a time.
    pub(super) fn before(engine: &Engine<D, R>, frame: u64, read_bytes: usize) -> Option<Self> {
        let FrameLocation { frame: next, segment, offset } = engine.noted_place(frame)?;
        let segment = engine.readable_segment(segment)?;
        let segment_bytes = engine.inner.log.borrow().config().segment_bytes;
        let reader = Reader::new(engine.inner.pages.disk().clone(), segment_bytes, read_bytes);
        Some(Frames {
            engine: engine.clone(),
            reader,
            plaintext: Vec::new(),
            segment_bytes,
            segment,
            offset,
            next,
        })
    }

    /// The number of the next frame.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// Advances over the next frame, returning its length in bytes and its records. `None` if it is gone or corrupt.
    pub(super) async fn pass(&mut self) -> Option<(u64, Records<'_>)> {
        // The first frame of each segment is indexed.
        let noted = self.engine.noted_place(self.next).filter(|place| place.frame == self.next);
        if let Some(FrameLocation { segment, offset, .. }) = noted {
            (self.segment, self.offset) = (self.engine.readable_segment(segment)?, offset);
        }
        if self.offset >= self.segment_bytes {
            return None;
        }
        let (segment, offset) = (self.segment, self.offset);
        let (header, _) = frame_at(&mut self.reader, self.segment_bytes, segment, offset).await.ok()?;
        if header.sequence != self.next {
            return None;
        }
        let frame_bytes = u64::from(header.frame_bytes);
        (self.next, self.offset) = (self.next + 1, offset + frame_bytes);
        let bytes = self.reader.piece(segment.file, offset, header.frame_bytes as usize).await.ok()?;
        let cipher = self.engine.inner.pages.cipher().map(AsRef::as_ref);
        Some((frame_bytes, Records(frame::records(cipher, &header, bytes, &mut self.plaintext).ok()?)))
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

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The location of the last indexed frame at or before `frame`.
    pub(super) fn noted_place(&self, frame: u64) -> Option<FrameLocation> {
        self.inner.log.borrow().ring.index().before(frame)
    }

    pub(super) fn readable_segment(&self, sequence: u32) -> Option<LiveSegment> {
        self.inner.log.borrow().ring.readable().find(|readable| readable.sequence == sequence)
    }
}
