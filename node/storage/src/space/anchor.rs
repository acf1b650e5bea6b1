//! The four superblock copies, which make a checkpoint commit atomic.
//!
//! A commit writes and syncs copies 1 and 2, then copies 3 and 4, so one pair is always intact. Any two equal copies
//! form a valid superblock, and the highest sequence wins. A single copy proves nothing: it may be stale.
//!
//! The copies are 64 KiB apart, so no flash page holds two. On open, stale copies are rewritten before any other write.
//!
//! This module does not interpret the manifest.

use super::superblock::{Superblock, SuperblockFault};
use crate::error::OpenError;
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId};

/// The blocks of the copies: one pair, then the other.
pub const COPY_BLOCKS: [u64; 4] = [0, 16, 32, 48];

const _: () = assert!(COPY_BLOCKS[3] < super::HEAD_BLOCKS);

/// Result of reading the copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuperblockCopies {
    /// The valid superblock.
    pub superblock: Superblock,
    /// Index of each copy that differs from it.
    pub stale: Vec<usize>,
}

/// Reads the copies. `None` if no two match and there is no sign of an earlier checkpoint: the file is new or its first
/// superblock was torn.
///
/// # Errors
/// Corruption, or a later version wrote at least one copy, which repair would destroy.
pub async fn read<D: Disk>(disk: &D) -> Result<Option<SuperblockCopies>, OpenError> {
    let mut copies = Vec::with_capacity(COPY_BLOCKS.len());
    for block in COPY_BLOCKS {
        copies
            .push(disk.read(FileId::Pages, block * BLOCK_BYTES as u64, disk.page_buffer(BLOCK_BYTES)).await?);
    }
    let decoded: Vec<_> = copies.iter().map(|copy| Superblock::decode(copy)).collect();
    reject_unknown(&decoded)?;
    let mut best: Option<&Superblock> = None;
    for (index, one) in decoded.iter().enumerate() {
        let Ok(one) = one else { continue };
        let has_equal = decoded[index + 1..].iter().any(|other| other.as_ref() == Ok(one));
        if has_equal && best.is_none_or(|best| best.sequence < one.sequence) {
            best = Some(one);
        }
    }
    if let Some(best) = best {
        let is_stale = |index: &usize| decoded[*index].as_ref() != Ok(best);
        let stale = (0..COPY_BLOCKS.len()).filter(is_stale).collect();
        return Ok(Some(SuperblockCopies { superblock: best.clone(), stale }));
    }
    no_pair(&decoded)
}

fn reject_unknown(decoded: &[Result<Superblock, SuperblockFault>]) -> Result<(), OpenError> {
    for (copy, block) in decoded.iter().zip(COPY_BLOCKS) {
        if let Err(SuperblockFault::Unsupported { what, found }) = *copy {
            let offset = block * BLOCK_BYTES as u64;
            return Err(OpenError::Unsupported { file: FileId::Pages, offset, what, found });
        }
    }
    Ok(())
}

fn no_pair(decoded: &[Result<Superblock, SuperblockFault>]) -> Result<Option<SuperblockCopies>, OpenError> {
    let has_checkpoint = decoded.iter().flatten().any(|copy| copy.sequence > 0);
    if !has_checkpoint {
        return Ok(None);
    }
    let summary = |copy: &Result<Superblock, SuperblockFault>| match copy {
        Ok(superblock) => format!("sequence {}", superblock.sequence),
        Err(SuperblockFault::Broken { expected, found }) => {
            format!("checksum {found:032x} instead of {expected:032x}")
        }
        Err(_) => "no superblock".to_owned(),
    };
    Err(OpenError::Corrupt {
        file: FileId::Pages,
        offset: 0,
        expected: "two equal copies of the superblock".into(),
        found: decoded.iter().map(summary).collect::<Vec<_>>().join(", "),
    })
}

/// The copies that are written together. The first pair is durable before the second is touched.
pub const PAIRS: [[usize; 2]; 2] = [[0, 1], [2, 3]];

/// Makes `superblock` the valid one. Everything that it refers to must be durable already.
pub async fn write<D: Disk>(disk: &D, superblock: &Superblock) -> Result<(), DiskError> {
    write_copies(disk, superblock, &PAIRS[0]).await?;
    write_copies(disk, superblock, &PAIRS[1]).await
}

/// Writes some of the copies, durably.
pub async fn write_copies<D: Disk>(
    disk: &D,
    superblock: &Superblock,
    copies: &[usize],
) -> Result<(), DiskError> {
    write_unsynced(disk, superblock, copies).await?;
    disk.sync(FileId::Pages).await
}

/// Writes some of the copies, for a caller that shares the file's syncs with other writers.
pub async fn write_unsynced<D: Disk>(
    disk: &D,
    superblock: &Superblock,
    copies: &[usize],
) -> Result<(), DiskError> {
    let mut writes = Vec::with_capacity(copies.len());
    for &copy in copies {
        let mut buffer = disk.page_buffer(BLOCK_BYTES);
        superblock.encode(&mut buffer);
        // The call submits the write, so all are in flight before the first await.
        writes.push(disk.write(FileId::Pages, COPY_BLOCKS[copy] * BLOCK_BYTES as u64, buffer));
    }
    for write in writes {
        write.await?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "anchor_tests.rs"]
mod tests;
