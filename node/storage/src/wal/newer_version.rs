//! Detects a WAL written by a later version, before anything on disk is modified.
//!
//! An upgrade from version 9 on begins a new segment, so checking each file's first frame suffices. Only version-stable
//! fields are used: if a later version moved the offset field, recovery would mistake the WAL for an empty one.

use super::{
    frame::{self, FRAME_VERSION, FrameFault},
    reader::Reader,
};
use crate::{bytes::u16_at, error::OpenError, limits::STORED_FRAME_BYTES_MAX};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId};

/// Rejects a shard's disk if a later version wrote to its WAL. Writes nothing.
///
/// # Errors
/// [`OpenError::Unsupported`], or the device fails.
pub async fn reject_newer<D: Disk>(disk: &D) -> Result<(), OpenError> {
    for (file, file_bytes) in disk.files().await? {
        if !matches!(file, FileId::Segment(_)) || file_bytes < BLOCK_BYTES as u64 {
            continue;
        }
        let mut reader = Reader::new(disk.clone(), file_bytes, BLOCK_BYTES);
        let block = reader.piece(file, 0, BLOCK_BYTES).await?;
        let Some(claim) = frame::claim(block, STORED_FRAME_BYTES_MAX) else { continue };
        if u16_at(block, 4) <= FRAME_VERSION || claim.frame_bytes as u64 > file_bytes {
            continue;
        }
        // A corrupt frame proves nothing.
        if let Err(FrameFault::Unsupported { what, found }) =
            frame::open(reader.piece(file, 0, claim.frame_bytes).await?)
        {
            return Err(OpenError::Unsupported { file, offset: 0, what, found });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::{ClusterId, NodeId};

    const FILE: FileId = FileId::Segment(0);
    const FILE_BYTES: usize = 4 * BLOCK_BYTES;

    /// A segment that begins with a frame of this version, which has another offset than this version expects.
    fn segment(version: u16) -> Vec<u8> {
        let header = frame::FrameHeader {
            version,
            session_start: true,
            resumes: false,
            key_id: 0,
            shard: 0,
            cluster: ClusterId(1),
            session: 2,
            segment: 3,
            frame_bytes: 2 * BLOCK_BYTES as u32,
            sequence: 4,
            durable: 3,
            previous: 0,
            records_bytes: 0,
            record_count: 0,
            offset: 0x5000,
            oldest_segment: 3,
            node: NodeId(1),
            checkpoint: 0,
        };
        let mut bytes = vec![0; FILE_BYTES];
        frame::seal(&header, &mut bytes[..2 * BLOCK_BYTES]);
        bytes
    }

    fn refused(content: Vec<u8>) -> Option<OpenError> {
        let disk = MemoryDisk::automatic();
        let runtime = TestRuntime::new(1);
        runtime.block_on(&disk, disk.create(FILE, FILE_BYTES as u64, &evenkeel_host::Unpaced)).unwrap();
        disk.set_content(FILE, content.clone());
        let result = runtime.block_on(&disk, reject_newer(&disk));
        assert!(disk.content(FILE) == content, "it was changed");
        result.err()
    }

    #[test]
    fn only_an_intact_frame_of_a_newer_version_is_rejected() {
        let later = FRAME_VERSION + 1;
        let expected =
            OpenError::Unsupported { file: FILE, offset: 0, what: "format version", found: later.into() };
        assert_eq!(refused(segment(later)), Some(expected));
        for known in frame::FRAME_VERSION_FIRST..=FRAME_VERSION {
            assert_eq!(refused(segment(known)), None, "version {known}");
        }
        assert_eq!(refused(vec![0; FILE_BYTES]), None, "a fresh segment");
        let mut torn = segment(later);
        torn[BLOCK_BYTES + 9] ^= 1;
        assert_eq!(refused(torn), None);
    }
}
