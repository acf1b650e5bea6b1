//! Disk corruption, on one node at a time because chosen entries must survive on two of three.
//!
//! Arbitrary corruption requires replacing the node. Two kinds are milder. Corrupt tree pages are repaired by snapshot
//! transfer; after a clean scrub, another node may be hit. With a corrupt WAL frame the node starts without it, and new
//! members replace those that lost data.

use crate::cluster::CoreAddr;
use evenkeel_host::memory::MemoryDisk;
use evenkeel_host::{BLOCK_BYTES, FileId};
use evenkeel_storage::tree::page::PAGE_MAGIC;

/// A node with a damaged disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskDamage {
    pub node: usize,
    pub kind: DiskDamageKind,
}

/// What is wrong with a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskDamageKind {
    /// Anything on its disks may be damaged.
    Disk,
    /// Its disks were restored from older copies.
    OldCopy,
    /// Pages of trees are corrupt; each occurrence has a number.
    Pages(u64),
    /// A frame of a log is corrupt, and its content must be copied from others.
    Frame,
    /// It was replaced, and the groups have not reconfigured yet.
    Replaced,
}

/// A corrupted page.
#[derive(Debug)]
pub struct CorruptPage {
    place: CoreAddr,
    block: usize,
    /// The content of its first block, with the changed bit.
    bytes: Vec<u8>,
    at: u64,
    bit: u32,
}

impl CorruptPage {
    /// Changes a bit of one of the pages of trees on a disk; `None` if there are none.
    pub fn make(place: CoreAddr, disk: &MemoryDisk, random: u64) -> Option<CorruptPage> {
        let content = disk.content(FileId::Pages);
        let is_page = |block: &[u8]| block[..4] == PAGE_MAGIC.to_le_bytes();
        let pages = content.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| is_page(block));
        let pages: Vec<usize> = pages.map(|(at, _)| at).collect();
        let block = pages[usize::try_from(random.checked_rem(pages.len() as u64)?).expect("few pages")];
        let at = (random >> 32) % BLOCK_BYTES as u64;
        let bit = u32::try_from(random >> 29 & 7).expect("three bits");
        let at = (block * BLOCK_BYTES) as u64 + at;
        disk.rot(FileId::Pages, at, bit);
        Some(CorruptPage { place, block, bytes: block_of(disk, block), at, bit })
    }

    pub fn place(&self) -> CoreAddr {
        self.place
    }

    /// Undoes the change, unless something else has been written there.
    pub fn restore(&self, disk: &MemoryDisk) {
        if block_of(disk, self.block) == self.bytes {
            disk.rot(FileId::Pages, self.at, self.bit);
        }
    }
}

fn block_of(disk: &MemoryDisk, block: usize) -> Vec<u8> {
    disk.content(FileId::Pages)[block * BLOCK_BYTES..][..BLOCK_BYTES].to_vec()
}
