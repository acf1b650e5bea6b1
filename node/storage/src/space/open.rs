//! Opens the page file at its last durable checkpoint, or creates it.

use super::delta::read_piece;
use super::{
    HEAD_BLOCKS, PageReference,
    anchor::{self, COPY_BLOCKS},
    codec::DecodeError,
    delta::{self, Delta},
    extents::Extents,
    free::ExtentSet,
    manifest::{DecodedManifest, Manifest},
    pages::{Pages, PagesConfig},
    superblock::Superblock,
};
use crate::{
    encryption::{BlockLayout, Cipher, PAGE_FILE},
    error::OpenError,
    limits::RECOVERY_READ_BYTES,
    mutants,
};
use evenkeel_cipher::DataKeys;
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime, Unpaced};

const BLOCK: u64 = BLOCK_BYTES as u64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenedPages {
    /// The last durable checkpoint's manifest.
    pub manifest: Manifest,
    /// Its sequence; 0 for a new file.
    pub sequence: u64,
    /// Superblock copies that were repaired.
    pub copies_repaired: usize,
}

impl PagesConfig {
    fn check(&self) -> Result<(), OpenError> {
        for (holds, reason) in [
            (
                self.step_bytes > HEAD_BLOCKS * BLOCK && self.step_bytes.is_multiple_of(BLOCK),
                "the page file's growth step must be more than 256 KiB and a multiple of 4096",
            ),
            (
                self.first_bytes > HEAD_BLOCKS * BLOCK
                    && self.first_bytes <= self.bytes_max
                    && self.first_bytes.is_multiple_of(BLOCK),
                "the page file's initial size must be more than 256 KiB and a multiple of 4096",
            ),
            (
                self.bytes_max >= self.step_bytes && self.bytes_max.is_multiple_of(BLOCK),
                "the page file's size limit must be at least one growth step and a multiple of 4096",
            ),
        ] {
            if !holds {
                return Err(OpenError::Config { reason });
            }
        }
        Ok(())
    }
}

impl<D: Disk, R: Runtime> Pages<D, R> {
    /// Opens an unencrypted page file.
    pub async fn open(
        disk: D,
        runtime: R,
        config: PagesConfig,
    ) -> Result<(Pages<D, R>, OpenedPages), OpenError> {
        Self::open_with(disk, runtime, config, None).await
    }

    /// Opens a shard's page file. Writes nothing until the file is known to be intact and to belong to the shard.
    pub async fn open_with(
        disk: D,
        runtime: R,
        config: PagesConfig,
        keys: Option<DataKeys>,
    ) -> Result<(Pages<D, R>, OpenedPages), OpenError> {
        config.check()?;
        let files = disk.files().await?;
        let length = files.iter().find(|(file, _)| *file == FileId::Pages).map(|(_, bytes)| *bytes);
        let length = match length {
            Some(length) => length,
            None => {
                disk.create(FileId::Pages, config.first_bytes, &Unpaced).await?;
                config.first_bytes
            }
        };
        if length < (HEAD_BLOCKS + 1) * BLOCK {
            return Err(corrupt(0, "a page file with a superblock", format!("{length} bytes")));
        }
        let Some(anchored) = anchor::read(&disk).await? else {
            return format(disk, runtime, config, keys, length).await;
        };
        let superblock = anchored.superblock;
        check_owner(&superblock, &config)?;
        if superblock.blocks_total * BLOCK > length {
            let expected = format!("{} blocks", superblock.blocks_total);
            return Err(corrupt(0, expected, format!("a file of {length} bytes")));
        }
        let cipher = Cipher::open(keys, superblock.key_id, config.shard, &runtime)?;
        let (DecodedManifest { manifest, free }, pieces) =
            read_manifest(&disk, cipher.as_deref(), &superblock).await?;
        // After a killed process, unlike a crashed machine, what was read may only be in a volatile cache.
        disk.sync(FileId::Pages).await?;
        if !anchored.stale.is_empty() {
            anchor::write_copies(&disk, &superblock, &anchored.stale).await?;
        }
        let extents = Extents::new(superblock.blocks_total, free, superblock.sequence);
        let opened =
            OpenedPages { manifest, sequence: superblock.sequence, copies_repaired: anchored.stale.len() };
        let pages = Pages::new(disk, runtime, config, cipher, extents, pieces);
        if !pages.inner.runtime.mutant_enabled(mutants::HOLES_FORGOTTEN) {
            pages.find_holes().await?;
        }
        Ok((pages, opened))
    }
}

/// Writes the first superblock of a file that never had one.
async fn format<D: Disk, R: Runtime>(
    disk: D,
    runtime: R,
    config: PagesConfig,
    keys: Option<DataKeys>,
    length: u64,
) -> Result<(Pages<D, R>, OpenedPages), OpenError> {
    check_empty(&disk, length).await?;
    // The oldest key, because a WAL may have outlived its page file.
    let key_id = keys.as_ref().map_or(0, |keys| keys.ids()[0]);
    let cipher = Cipher::open(keys, key_id, config.shard, &runtime)?;
    let superblock = Superblock {
        key_id,
        cluster: config.cluster,
        node: config.node,
        shard: config.shard.0.into(),
        sequence: 0,
        blocks_total: length / BLOCK,
        manifest_bytes: 0,
        pieces: Vec::new(),
    };
    anchor::write(&disk, &superblock).await?;
    let opened = OpenedPages { manifest: Manifest::default(), sequence: 0, copies_repaired: 0 };
    let extents = Extents::new(superblock.blocks_total, all_free(&superblock), 0);
    Ok((Pages::new(disk, runtime, config, cipher, extents, Vec::new()), opened))
}

/// Checks that nothing was ever written after the head. Only then is a file without a superblock new.
async fn check_empty<D: Disk>(disk: &D, length: u64) -> Result<(), OpenError> {
    let mut offset = HEAD_BLOCKS * BLOCK;
    while offset < length {
        let bytes = (length - offset).min(RECOVERY_READ_BYTES as u64);
        let read = disk.read(FileId::Pages, offset, disk.page_buffer(bytes as usize)).await?;
        if let Some(at) = read.iter().position(|byte| *byte != 0) {
            let found = format!("pages, the first at offset {}", offset + at as u64);
            return Err(corrupt(0, "two equal copies of the superblock", found));
        }
        offset += bytes;
    }
    Ok(())
}

fn check_owner(superblock: &Superblock, config: &PagesConfig) -> Result<(), OpenError> {
    let file = FileId::Pages;
    if superblock.cluster != config.cluster {
        return Err(OpenError::WrongCluster { file, expected: config.cluster, found: superblock.cluster });
    }
    if superblock.node != config.node {
        return Err(OpenError::WrongNode { file, expected: config.node, found: superblock.node });
    }
    if superblock.shard != u32::from(config.shard.0) {
        return Err(OpenError::WrongShard { file, expected: config.shard, found: superblock.shard });
    }
    Ok(())
}

/// Reads and verifies a superblock's manifest. Also returns the pieces of the full manifest and all deltas.
async fn read_manifest<D: Disk>(
    disk: &D,
    cipher: Option<&Cipher>,
    superblock: &Superblock,
) -> Result<(DecodedManifest, Vec<PageReference>), OpenError> {
    let mut pieces: Vec<PageReference> = Vec::new();
    let mut deltas: Vec<Delta> = Vec::new();
    let Some(first) = superblock.pieces.first() else {
        return Ok((DecodedManifest { manifest: Manifest::default(), free: all_free(superblock) }, pieces));
    };
    let offset = first.extent.offset();
    let unsupported = |what, found| OpenError::Unsupported { file: FileId::Pages, offset, what, found };
    let malformed = |fault: DecodeError| unsupported(fault.what, fault.found);
    let full = loop {
        let checkpoint = deltas.last().map_or(superblock, |delta| &delta.previous);
        let mut bytes = Vec::new();
        for piece in &checkpoint.pieces {
            let mut read = read_piece(disk, piece).await?;
            let offset = piece.extent.offset();
            if let Some(cipher) = cipher {
                let decrypted = cipher.decrypt_blocks(PAGE_FILE, offset, &mut read);
                decrypted.map_err(|fault| OpenError::Key { file: FileId::Pages, offset, fault })?;
            }
            bytes.extend_from_slice(&read[..BlockLayout::of(cipher.is_some()).content_bytes(read.len())]);
        }
        pieces.extend(&checkpoint.pieces);
        let (body, rest) = bytes
            .split_at_checked(checkpoint.manifest_bytes as usize)
            .ok_or_else(|| unsupported("manifest bytes", checkpoint.manifest_bytes))?;
        if let Some(byte) = rest.iter().find(|byte| **byte != 0) {
            return Err(unsupported("trailing bytes of the manifest", u64::from(*byte)));
        }
        match Delta::decode(body, checkpoint).map_err(malformed)? {
            Some(delta) => deltas.push(delta),
            None => {
                break Manifest::decode(body, checkpoint.sequence, checkpoint.blocks_total)
                    .map_err(malformed)?;
            }
        }
    };
    let decoded = delta::apply(full, deltas.into_iter().rev()).map_err(malformed)?;
    for extent in pieces.iter().map(|piece| piece.extent).chain(decoded.manifest.extents()) {
        if decoded.free.overlaps(&extent.into()) {
            return Err(unsupported("free extent", extent.first_block));
        }
    }
    Ok((decoded, pieces))
}

fn all_free(superblock: &Superblock) -> ExtentSet {
    let mut free = ExtentSet::new();
    free.insert(HEAD_BLOCKS..superblock.blocks_total);
    free
}

pub(crate) fn corrupt(offset: u64, expected: impl Into<String>, found: impl Into<String>) -> OpenError {
    OpenError::Corrupt { file: FileId::Pages, offset, expected: expected.into(), found: found.into() }
}

const _: () = assert!(COPY_BLOCKS[0] == 0, "errors about the superblock name the beginning of the file");
