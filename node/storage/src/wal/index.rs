//! A sparse index of WAL frames, with one entry per 256 KiB. Other frames are found by scanning from there.

use std::collections::VecDeque;

/// Distance between index entries.
const STEP_BYTES: u64 = 256 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameLocation {
    pub(crate) frame: u64,
    pub(crate) segment: u32,
    pub(crate) offset: u64,
}

/// The locations of sampled frames, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct FrameIndex {
    places: VecDeque<FrameLocation>,
}

impl FrameIndex {
    /// Offers the next frame for indexing.
    pub(crate) fn note(&mut self, place: FrameLocation) {
        let is_near =
            |last: &FrameLocation| last.segment == place.segment && place.offset < last.offset + STEP_BYTES;
        if !self.places.back().is_some_and(is_near) {
            self.places.push_back(place);
        }
    }

    /// The last index entry at or before `frame`.
    pub(crate) fn before(&self, frame: u64) -> Option<FrameLocation> {
        let behind = self.places.partition_point(|place| place.frame <= frame);
        self.places.get(behind.checked_sub(1)?).copied()
    }

    /// The offset of a segment's last indexed frame.
    pub(crate) fn last_offset(&self, segment: u32) -> u64 {
        let end = self.places.partition_point(|place| place.segment <= segment);
        self.places.range(..end).next_back().map_or(0, |place| place.offset)
    }

    /// The first indexed frame after `frame`.
    pub(crate) fn behind(&self, frame: u64) -> Option<u64> {
        let behind = self.places.partition_point(|place| place.frame <= frame);
        self.places.get(behind).map(|place| place.frame)
    }

    /// The first indexed frame.
    pub(crate) fn first(&self) -> Option<u64> {
        self.places.front().map(|place| place.frame)
    }

    /// Forgets the segments up to this one, which are gone.
    pub(crate) fn forget(&mut self, segment: u32) {
        while self.places.front().is_some_and(|place| place.segment <= segment) {
            self.places.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_found_from_a_nearby_index_entry() {
        let mut index = FrameIndex::default();
        let place = |frame: u64| {
            let (segment, at) = (frame / 100, frame % 100);
            FrameLocation { frame, segment: segment as u32, offset: at * 100_000 }
        };
        (0..300).for_each(|frame| index.note(place(frame)));
        for frame in 0..300 {
            let near = index.before(frame).unwrap();
            assert_eq!((near, near.segment), (place(near.frame), place(frame).segment));
            assert!(place(frame).offset - near.offset < STEP_BYTES + 100_000);
            let next = index.behind(frame).map(|next| index.before(next).unwrap().frame);
            assert!(next.is_none_or(|next| next > frame && index.before(next - 1) == Some(near)));
        }
        index.forget(1);
        assert_eq!((index.first(), index.before(199)), (Some(200), None));
    }
}
