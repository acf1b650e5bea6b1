//! The records of the newest frames, kept in memory for a reader that keeps up with the log.
//!
//! Reading them from the disk again would cost a core several times as much. Nobody waits for the reader: if it falls
//! behind, what is kept is dropped, and it reads that from the disk.

use std::task::{Context, Poll, Waker};

/// The reader is woken each time that this part of the memory has filled. So it has time, and finds the records in the
/// processor's cache.
const WAKING_PART: usize = 16;
/// A frame counts as so many bytes more than its records, so that empty ones fill the memory too.
const FRAME_BYTES_MIN: usize = 64;

/// The records of frames that follow each other.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    first: u64,
    /// Where the records of each frame end.
    ends: Vec<usize>,
    records: Vec<u8>,
}

/// What is kept for the reader. At first there is no memory for it.
#[derive(Debug, Default)]
pub(crate) struct Fresh {
    bytes_max: usize,
    kept: Batch,
    /// Takes the place of `kept` while the reader has that.
    spare: Option<Batch>,
    /// Bytes that have come since the reader was woken last.
    untold: usize,
    reader: Option<Waker>,
}

impl Batch {
    fn with_room(bytes: usize) -> Batch {
        Batch {
            first: 0,
            ends: Vec::with_capacity(bytes / FRAME_BYTES_MIN),
            records: Vec::with_capacity(bytes),
        }
    }

    /// The frame behind the last one.
    pub(crate) fn next(&self) -> u64 {
        self.first + self.ends.len() as u64
    }

    /// Each frame from one on, with its records.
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

impl Fresh {
    /// Keeps up to so many bytes. As much again is with the reader at times.
    pub(crate) fn new(bytes_max: usize) -> Fresh {
        let (kept, spare) = (Batch::with_room(bytes_max), Some(Batch::with_room(bytes_max)));
        Fresh { bytes_max, kept, spare, ..Fresh::default() }
    }

    /// A frame is on its way to the disk.
    pub(crate) fn note(&mut self, frame: u64, records: &[u8]) {
        let bytes = records.len() + FRAME_BYTES_MIN;
        if bytes > self.bytes_max {
            return;
        }
        if frame != self.kept.next() || self.kept.bytes() + bytes > self.bytes_max {
            self.kept.begin(frame);
        }
        self.kept.push(records);
        self.untold += bytes;
        if self.is_worth_waking() {
            self.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    fn is_worth_waking(&self) -> bool {
        self.untold > self.bytes_max / WAKING_PART
    }

    /// Ready once, each time that enough has come.
    pub(crate) fn poll_enough(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.is_worth_waking() {
            self.untold = 0;
            return Poll::Ready(());
        }
        self.reader = Some(context.waker().clone());
        Poll::Pending
    }

    /// Gives out the frames before `end`, if `from` is one of those that are kept. The memory is to be
    /// [given back](Self::give_back); until then nothing more is given out.
    pub(crate) fn take(&mut self, from: u64, end: u64) -> Option<Batch> {
        let end = end.min(self.kept.next());
        let mut later = self.spare.take_if(|_| (self.kept.first..end).contains(&from))?;
        later.begin(end);
        self.kept.frames(end).for_each(|(_, records)| later.push(records));
        let mut taken = std::mem::replace(&mut self.kept, later);
        taken.ends.truncate((end - taken.first) as usize);
        Some(taken)
    }

    /// The reader is through with what it has taken.
    pub(crate) fn give_back(&mut self, batch: Batch) {
        self.spare = Some(batch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The frames that a reader gets, each with the length of its records.
    fn read(fresh: &mut Fresh, from: u64, end: u64) -> Option<Vec<(u64, usize)>> {
        let batch = fresh.take(from, end)?;
        let frames = batch.frames(from).map(|(frame, records)| (frame, records.len())).collect();
        fresh.give_back(batch);
        Some(frames)
    }

    #[test]
    fn frames_that_are_not_durable_stay_for_the_next_time() {
        let mut fresh = Fresh::new(1000);
        [(5, 10), (6, 0), (7, 30), (8, 40)]
            .into_iter()
            .for_each(|(frame, bytes)| fresh.note(frame, &vec![1; bytes]));
        assert_eq!(read(&mut fresh, 4, 8), None, "that was before");
        assert_eq!(read(&mut fresh, 6, 8), Some(vec![(6, 0), (7, 30)]));
        assert_eq!(read(&mut fresh, 8, 8), None);
        assert_eq!(read(&mut fresh, 8, 9), Some(vec![(8, 40)]));
    }

    #[test]
    fn a_reader_that_falls_behind_gets_no_frames_with_a_hole() {
        let mut fresh = Fresh::new(1000);
        (1..=3).for_each(|frame| fresh.note(frame, &[1; 400]));
        assert_eq!(read(&mut fresh, 2, 4), None);
        fresh.note(4, &[1; 1000]);
        assert_eq!(read(&mut fresh, 3, 5), Some(vec![(3, 400)]), "the next one is too large");
        fresh.note(5, &[1; 10]);
        assert_eq!(read(&mut fresh, 4, 6), None);
        assert_eq!(read(&mut fresh, 5, 6), Some(vec![(5, 10)]));
        assert_eq!(fresh.kept.records.capacity(), 1000, "writing allocates nothing");
    }

    #[test]
    fn a_reader_that_does_not_read_is_not_woken_for_ever() {
        let (mut fresh, mut context) = (Fresh::new(16_000), Context::from_waker(Waker::noop()));
        fresh.note(1, &[1; 500]);
        assert!(fresh.poll_enough(&mut context).is_pending());
        fresh.note(2, &[1; 500]);
        assert!(fresh.poll_enough(&mut context).is_ready());
        assert!(fresh.poll_enough(&mut context).is_pending());
    }
}
