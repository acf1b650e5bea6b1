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
    locations: VecDeque<FrameLocation>,
}

impl FrameIndex {
    /// Offers the next frame for indexing.
    pub(crate) fn add(&mut self, location: FrameLocation) {
        let is_near = |last: &FrameLocation| {
            last.segment == location.segment && location.offset < last.offset + STEP_BYTES
        };
        if !self.locations.back().is_some_and(is_near) {
            self.locations.push_back(location);
        }
    }

    /// The last index entry at or before `frame`.
    pub(crate) fn before(&self, frame: u64) -> Option<FrameLocation> {
        let behind = self.locations.partition_point(|location| location.frame <= frame);
        self.locations.get(behind.checked_sub(1)?).copied()
    }

    /// The offset of a segment's last indexed frame.
    pub(crate) fn last_offset(&self, segment: u32) -> u64 {
        let end = self.locations.partition_point(|location| location.segment <= segment);
        self.locations.range(..end).next_back().map_or(0, |location| location.offset)
    }

    /// The first indexed frame after `frame`.
    pub(crate) fn behind(&self, frame: u64) -> Option<u64> {
        let behind = self.locations.partition_point(|location| location.frame <= frame);
        self.locations.get(behind).map(|location| location.frame)
    }

    /// The first indexed frame.
    pub(crate) fn first(&self) -> Option<u64> {
        self.locations.front().map(|location| location.frame)
    }

    /// Forgets the segments up to this one, which are gone.
    pub(crate) fn forget(&mut self, segment: u32) {
        while self.locations.front().is_some_and(|location| location.segment <= segment) {
            self.locations.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_found_from_a_nearby_index_entry() {
        let mut index = FrameIndex::default();
        let location = |frame: u64| {
            let segment = frame / 100;
            let at = frame % 100;
            FrameLocation { frame, segment: segment as u32, offset: at * 100_000 }
        };
        for frame in 0..300 {
            index.add(location(frame));
        }
        for frame in 0..300 {
            let near = index.before(frame).unwrap();
            assert_eq!((near, near.segment), (location(near.frame), location(frame).segment));
            assert!(location(frame).offset - near.offset < STEP_BYTES + 100_000);
            let next = index.behind(frame).map(|next| index.before(next).unwrap().frame);
            assert!(next.is_none_or(|next| next > frame && index.before(next - 1) == Some(near)));
        }
        index.forget(1);
        assert_eq!((index.first(), index.before(199)), (Some(200), None));
    }
}
