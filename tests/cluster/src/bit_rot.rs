//! Injects bit rot into a node's pages, even while it runs. [`frames`] does the same for its WAL.

pub mod frames;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const BLOCK_BYTES: u64 = 4096;
/// Blocks before the first page.
const HEAD_BLOCKS: u64 = 64;
/// The first four bytes of every page of a tree. The byte at [`KIND_AT`] says whether it is a leaf.
const PAGE_MAGIC: [u8; 4] = 0x454B_5047_u32.to_le_bytes();
const KIND_AT: usize = 6;
const PARTITION_AT: usize = 8;
const LEAF: u8 = 1;
/// The byte of a leaf in which a bit changes.
const FLIP_AT: usize = 77;
const BIT: u8 = 8;

pub struct CorruptLeaf {
    file: PathBuf,
    offset: u64,
    /// Its first block as it is on the disk now.
    block: Vec<u8>,
}

/// Changes a bit in every leaf that is in the page files of a node's data directory.
///
/// # Errors
/// A file cannot be read or written.
pub fn corrupt_leaves(data: &Path) -> io::Result<Vec<CorruptLeaf>> {
    let mut leaves = Vec::new();
    for shard in std::fs::read_dir(data)? {
        let path = shard?.path().join("pages.dat");
        if !path.exists() {
            continue;
        }
        let file = open(&path)?;
        for number in HEAD_BLOCKS..file.metadata()?.len() / BLOCK_BYTES {
            let (offset, mut block) = (number * BLOCK_BYTES, vec![0; BLOCK_BYTES as usize]);
            file.read_exact_at(&mut block, offset)?;
            if block[..4] == PAGE_MAGIC && block[KIND_AT] == LEAF {
                block[FLIP_AT] ^= BIT;
                write_byte(&file, offset, &block)?;
                leaves.push(CorruptLeaf { file: path.clone(), offset, block });
            }
        }
    }
    Ok(leaves)
}

impl CorruptLeaf {
    /// The partition that wrote it, unless it is compressed or encrypted.
    pub fn partition(&self) -> u64 {
        u64::from_le_bytes(*self.block[PARTITION_AT..].first_chunk().expect("a block has a header"))
    }

    /// Fills its first block with zeros.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn erase(&self) -> io::Result<()> {
        open(&self.file)?.write_all_at(&vec![0; self.block.len()], self.offset)
    }

    /// Changes the bit back, unless something else has been written there.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn restore(mut self) -> io::Result<()> {
        let (file, mut present) = (open(&self.file)?, vec![0; self.block.len()]);
        file.read_exact_at(&mut present, self.offset)?;
        if present != self.block {
            return Ok(());
        }
        self.block[FLIP_AT] ^= BIT;
        write_byte(&file, self.offset, &self.block)
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(path)
}

fn write_byte(file: &File, offset: u64, block: &[u8]) -> io::Result<()> {
    file.write_all_at(&block[FLIP_AT..=FLIP_AT], offset + FLIP_AT as u64)
}
