//! An in-memory buffer of the newest WAL records, for a tailing reader that keeps up.
//!
//! Rereading them from disk would cost several times as much CPU. The writer never waits: if the reader falls behind,
//! the buffer is dropped and it reads from disk.

use std::task::{Context, Poll, Waker};

/// The reader is woken whenever another 1/N of the buffer fills, so it has slack and finds the records in the CPU
/// cache.
const WAKING_PART: usize = 16;
/// Overhead charged per frame, so that empty frames count too.
const FRAME_BYTES_MIN: usize = 64;

/// The records of consecutive frames.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    first: u64,
    /// Where the records of each frame end.
    ends: Vec<usize>,
    records: Vec<u8>,
}

/// The tail buffer. Its default capacity is zero.
#[derive(Debug, Default)]
pub(crate) struct TailCache {
    bytes_max: usize,
    kept: Batch,
    /// Replaces `kept` while the reader holds that.
    spare: Option<Batch>,
    /// Bytes added since the reader was last woken.
    unsignaled: usize,
    reader: Option<Waker>,
}

impl Batch {
    fn with_capacity(bytes: usize) -> Batch {
        Batch {
            first: 0,
            ends: Vec::with_capacity(bytes / FRAME_BYTES_MIN),
            records: Vec::with_capacity(bytes),
        }
    }

    /// The frame after the last one.
    pub(crate) fn next(&self) -> u64 {
        self.first + self.ends.len() as u64
    }

    /// Each frame starting at `from`, with its records.
    pub(crate) fn frames(&self, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
        (from.max(self.first)..self.next()).map(|frame| {
            let at = (frame - self.first) as usize;
            let begin = at.checked_sub(1).map_or(0, |before| self.ends[before]);
            (frame, &self.records[begin..self.ends[at]])
        })
    }

    fn bytes(&self) -> usize {
        self.records.len() + self.ends.len() * FRAME_BYTES_MIN
    }

    fn begin(&mut self, first: u64) {
        self.first = first;
        self.ends.clear();
        self.records.clear();
    }

    fn push(&mut self, records: &[u8]) {
        self.records.extend_from_slice(records);
        self.ends.push(self.records.len());
    }
}

impl TailCache {
    /// Buffers up to `bytes_max`. The reader may hold as much again.
    pub(crate) fn new(bytes_max: usize) -> TailCache {
        TailCache {
            bytes_max,
            kept: Batch::with_capacity(bytes_max),
            spare: Some(Batch::with_capacity(bytes_max)),
            ..TailCache::default()
        }
    }

    /// Buffers a submitted frame's records.
    pub(crate) fn add_frame(&mut self, frame: u64, records: &[u8]) {
        let bytes = records.len() + FRAME_BYTES_MIN;
        if bytes > self.bytes_max {
            return;
        }
        if frame != self.kept.next() || self.kept.bytes() + bytes > self.bytes_max {
            self.kept.begin(frame);
        }
        self.kept.push(records);
        self.unsignaled += bytes;
        if !self.is_worth_waking() {
            return;
        }
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn is_worth_waking(&self) -> bool {
        self.unsignaled > self.bytes_max / WAKING_PART
    }

    /// Ready once each time enough records have accumulated.
    pub(crate) fn poll_enough(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_worth_waking() {
            self.unsignaled = 0;
            return Poll::Ready(());
        }
        self.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// Takes the frames before `end`, if `from` is buffered. The batch must be [given back](Self::recycle) before
    /// another can be taken.
    pub(crate) fn take(&mut self, from: u64, end: u64) -> Option<Batch> {
        let end = end.min(self.kept.next());
        if !(self.kept.first..end).contains(&from) {
            return None;
        }
        let mut later = self.spare.take()?;
        later.begin(end);
        self.kept.frames(end).for_each(|(_, records)| later.push(records));
        let mut taken = std::mem::replace(&mut self.kept, later);
        taken.ends.truncate((end - taken.first) as usize);
        Some(taken)
    }

    /// Returns a batch's memory for reuse.
    pub(crate) fn recycle(&mut self, batch: Batch) {
        self.spare = Some(batch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The frames that a reader gets, each with the length of its records.
    fn read(cache: &mut TailCache, from: u64, end: u64) -> Option<Vec<(u64, usize)>> {
        let batch = cache.take(from, end)?;
        let frames = batch.frames(from).map(|(frame, records)| (frame, records.len())).collect();
        cache.recycle(batch);
        Some(frames)
    }

    #[test]
    fn frames_that_are_not_durable_stay_for_the_next_time() {
        let mut cache = TailCache::new(1000);
        for (frame, bytes) in [(5, 10), (6, 0), (7, 30), (8, 40)] {
            cache.add_frame(frame, &vec![1; bytes]);
        }
        assert_eq!(read(&mut cache, 4, 8), None, "that was before");
        assert_eq!(read(&mut cache, 6, 8), Some(vec![(6, 0), (7, 30)]));
        assert_eq!(read(&mut cache, 8, 8), None);
        assert_eq!(read(&mut cache, 8, 9), Some(vec![(8, 40)]));
    }

    #[test]
    fn a_reader_that_falls_behind_gets_no_frames_with_a_hole() {
        let mut cache = TailCache::new(1000);
        for frame in 1..=3 {
            cache.add_frame(frame, &[1; 400]);
        }
        assert_eq!(read(&mut cache, 2, 4), None);
        cache.add_frame(4, &[1; 1000]);
        assert_eq!(read(&mut cache, 3, 5), Some(vec![(3, 400)]), "the next one is too large");
        cache.add_frame(5, &[1; 10]);
        assert_eq!(read(&mut cache, 4, 6), None);
        assert_eq!(read(&mut cache, 5, 6), Some(vec![(5, 10)]));
        assert_eq!(cache.kept.records.capacity(), 1000, "writing allocates nothing");
    }

    #[test]
    fn a_reader_that_does_not_read_is_not_woken_for_ever() {
        let mut cache = TailCache::new(16_000);
        let mut context = Context::from_waker(Waker::noop());
        cache.add_frame(1, &[1; 500]);
        assert!(cache.poll_enough(&mut context).is_pending());
        cache.add_frame(2, &[1; 500]);
        assert!(cache.poll_enough(&mut context).is_ready());
        assert!(cache.poll_enough(&mut context).is_pending());
    }
}
