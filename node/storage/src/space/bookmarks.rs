//! The part of a manifest that says where work resumes after a restart. `docs/internals/page-file.md` has the layout.

use super::codec::{DecodeError, Reader};
use crate::wal::{index::FrameLocation, segment::LiveSegment};
use evenkeel_host::{BLOCK_BYTES, FileId};
use evenkeel_model::PartitionId;

/// Where work resumes after a restart. Without bookmarks it takes longer, but nothing is lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bookmarks {
    /// The WAL segments that are only retained, oldest first, and then the one at which replay starts.
    pub(crate) segments: Vec<LiveSegment>,
    /// The segment at which the archiver starts to read.
    pub(crate) tail_segment: u32,
    /// Number of blocks still to be returned to the file system.
    pub(crate) unreturned_blocks: u64,
    pub(crate) scrub: ScrubPosition,
}

/// The first thing that the current scrub round has not checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ScrubPosition {
    #[default]
    Start,
    /// A key in a partition's tree.
    Tree(PartitionId, Vec<u8>),
    Log(FrameLocation),
}

impl Bookmarks {
    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend((self.segments.len() as u32).to_le_bytes());
        for segment in &self.segments {
            let FileId::Segment(file) = segment.file else { unreachable!("segments have their own files") };
            bytes.extend(segment.sequence.to_le_bytes());
            bytes.extend(file.to_le_bytes());
            bytes.extend(segment.first_frame.to_le_bytes());
        }
        bytes.extend(self.tail_segment.to_le_bytes());
        bytes.extend(self.unreturned_blocks.to_le_bytes());
        match &self.scrub {
            ScrubPosition::Start => bytes.push(0),
            ScrubPosition::Tree(id, key) => {
                bytes.push(1);
                bytes.extend(id.0.to_le_bytes());
                bytes.extend((key.len() as u32).to_le_bytes());
                bytes.extend(key);
            }
            ScrubPosition::Log(at) => {
                bytes.push(2);
                bytes.extend(at.frame.to_le_bytes());
                bytes.extend(at.segment.to_le_bytes());
                bytes.extend(((at.offset / BLOCK_BYTES as u64) as u32).to_le_bytes());
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut segments: Vec<LiveSegment> = Vec::new();
        for _ in 0..reader.u32("segment count")? {
            let sequence = reader.u32("segment")?;
            let file = FileId::Segment(reader.u32("segment file")?);
            if segments.last().is_some_and(|last| last.sequence >= sequence) {
                return Err(reader.fault("order of segments", sequence.into()));
            }
            segments.push(LiveSegment { sequence, file, first_frame: reader.u64("first frame")? });
        }
        let tail_segment = reader.u32("segment")?;
        let unreturned_blocks = reader.u64("block count")?;
        let scrub = match reader.varint("kind of scrub position")? {
            0 => ScrubPosition::Start,
            1 => {
                let id = PartitionId(reader.u64("partition")?);
                let length = reader.u32("key bytes")?;
                ScrubPosition::Tree(id, reader.take(length as usize, "key")?.to_vec())
            }
            2 => ScrubPosition::Log(FrameLocation {
                frame: reader.u64("frame")?,
                segment: reader.u32("segment")?,
                offset: u64::from(reader.u32("block")?) * BLOCK_BYTES as u64,
            }),
            other => return Err(reader.fault("kind of scrub position", other)),
        };
        Ok(Bookmarks { segments, tail_segment, unreturned_blocks, scrub })
    }
}
