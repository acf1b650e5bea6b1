//! Encryption of a shard's files. `docs/internals/storage.md#encryption` has the layouts.
//!
//! WAL frames and manifests are encrypted block by block, so that a part can be read or written alone. Other extents are
//! encrypted whole. Callers checksum the ciphertext.

use crate::{
    bytes::u32_at,
    error::OpenError,
    space::Extent,
    tree::page::PAGE_MAGIC,
    wal::frame::{self, CHECKSUM_AT, FRAME_HEADER_BYTES},
};
use evenkeel_cipher::{DataKeys, KeyError, Nonces, SEAL_BYTES, Seal};
use evenkeel_host::{BLOCK_BYTES, FileId, Runtime};
use evenkeel_model::ShardId;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// The bytes of an encrypted block before its seal.
const PAYLOAD_BYTES: usize = BLOCK_BYTES - SEAL_BYTES;
/// The start and end of an extent's ciphertext.
const BOUNDS_BYTES: usize = 8;
/// The end of an encrypted extent.
pub(crate) const TRAILER_BYTES: usize = BOUNDS_BYTES + SEAL_BYTES;
/// An extent's zero padding is left unencrypted in steps of this size.
const PADDING_STEP_BYTES: usize = 256;
/// The start of a tree page that stays readable: magic number, version, kind and level.
const CLEAR_PAGE_BYTES: usize = 8;
/// Shard, segment and offset, with which the associated data begins.
const POSITION_BYTES: usize = 16;
/// Stands for the page file in a position. Segment sequences start at 1.
pub(crate) const PAGE_FILE: u32 = 0;

/// How the content of a frame or manifest is divided into blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum BlockLayout {
    #[default]
    Plain,
    /// Each block ends in a seal.
    Sealed,
}

impl BlockLayout {
    pub(crate) fn of(is_encrypted: bool) -> Self {
        if is_encrypted { Self::Sealed } else { Self::Plain }
    }

    /// The length of the blocks that hold `bytes` of content.
    #[inline]
    pub(crate) const fn stored_bytes(self, bytes: usize) -> usize {
        match self {
            Self::Plain => bytes.next_multiple_of(BLOCK_BYTES),
            Self::Sealed => bytes.div_ceil(PAYLOAD_BYTES) * BLOCK_BYTES,
        }
    }

    /// Where a byte of the content is stored.
    #[inline]
    pub(crate) fn stored_offset(self, offset: usize) -> usize {
        match self {
            Self::Plain => offset,
            Self::Sealed => offset + offset / PAYLOAD_BYTES * SEAL_BYTES,
        }
    }

    /// The bytes of content before a stored offset.
    pub(crate) fn content_bytes(self, stored: usize) -> usize {
        match self {
            Self::Plain => stored,
            Self::Sealed => stored - stored / BLOCK_BYTES * SEAL_BYTES,
        }
    }
}

/// The keys of an encrypted shard, and which of them it uses.
#[derive(Debug)]
pub(crate) struct Cipher {
    pub(crate) keys: DataKeys,
    nonces: Nonces,
    shard: ShardId,
    /// The key id in the durable superblock. Older keys are retired: nothing needs them.
    pub(crate) oldest_key_id: Cell<u32>,
    /// Its value from the next full manifest on.
    pub(crate) next_oldest_key_id: Cell<u32>,
    /// Each batch holds a reference to the id that was current at its start.
    leases: RefCell<Vec<Rc<u32>>>,
}

impl Cipher {
    /// The cipher of a shard whose superblock has `key_id`; `None` if it is not encrypted.
    pub(crate) fn open(
        keys: Option<DataKeys>,
        key_id: u32,
        shard: ShardId,
        runtime: &impl Runtime,
    ) -> Result<Option<Rc<Cipher>>, OpenError> {
        check_mode(FileId::Pages, key_id, keys.is_some())?;
        let Some(keys) = keys else { return Ok(None) };
        if !keys.ids().contains(&key_id) {
            return Err(OpenError::Key {
                file: FileId::Pages,
                offset: 0,
                fault: KeyError::Missing { key_id },
            });
        }
        Ok(Some(Rc::new(Cipher {
            keys,
            nonces: Nonces::new(|| runtime.random()),
            shard,
            oldest_key_id: Cell::new(key_id),
            next_oldest_key_id: Cell::new(key_id),
            leases: RefCell::default(),
        })))
    }

    /// The current key id, which is not retired while the result exists.
    pub(crate) fn lease(&self) -> Rc<u32> {
        let mut leases = self.leases.borrow_mut();
        let current = self.keys.current_id();
        if leases.last().is_none_or(|last| **last != current) {
            leases.retain(|lease| Rc::strong_count(lease) > 1);
            leases.push(Rc::new(current));
        }
        Rc::clone(&leases[leases.len() - 1])
    }

    pub(crate) fn is_leased_below(&self, key_id: u32) -> bool {
        self.leases.borrow().iter().any(|lease| **lease < key_id && Rc::strong_count(lease) > 1)
    }

    /// Spreads the content at the start of `blocks` over them, and encrypts all but the first `header_bytes`.
    pub(crate) fn encrypt_blocks(&self, segment: u32, offset: u64, header_bytes: usize, blocks: &mut [u8]) {
        for index in (0..blocks.len() / BLOCK_BYTES).rev() {
            let at = index * BLOCK_BYTES;
            if index > 0 {
                blocks.copy_within(index * PAYLOAD_BYTES..(index + 1) * PAYLOAD_BYTES, at);
            }
            let (payload, seal) = split_seal(&mut blocks[at..at + BLOCK_BYTES]);
            let (header, data) = payload.split_at_mut(if index == 0 { header_bytes } else { 0 });
            let associated = self.associated(segment, offset + at as u64, &[before_checksum(header)]);
            *seal = self.keys.encrypt(self.nonces.draw(), &associated, data).to_bytes();
        }
    }

    /// Decrypts any consecutive blocks of frames or of a manifest, and moves their content to the start.
    pub(crate) fn decrypt_blocks(
        &self,
        segment: u32,
        offset: u64,
        blocks: &mut [u8],
    ) -> Result<(), KeyError> {
        for index in 0..blocks.len() / BLOCK_BYTES {
            let at = index * BLOCK_BYTES;
            let offset = offset + at as u64;
            let (payload, seal) = split_seal(&mut blocks[at..at + BLOCK_BYTES]);
            let starts_frame = frame::claim(payload, usize::MAX)
                .is_some_and(|claim| (claim.segment, u64::from(claim.offset)) == (segment, offset));
            let (header, data) = payload.split_at_mut(if starts_frame { FRAME_HEADER_BYTES } else { 0 });
            let associated = self.associated(segment, offset, &[before_checksum(header)]);
            self.keys.decrypt(&Seal::from_bytes(seal), &associated, data)?;
            blocks.copy_within(at..at + PAYLOAD_BYTES, index * PAYLOAD_BYTES);
        }
        Ok(())
    }

    /// Encrypts an extent that [has space](has_trailer_space) for its trailer.
    pub(crate) fn encrypt_extent(&self, extent: Extent, bytes: &mut [u8]) {
        let last_step = bytes.chunks(PADDING_STEP_BYTES).rposition(|step| step != [0; PADDING_STEP_BYTES]);
        let (content, bounds, seal) = split_trailer(bytes);
        let start = if u32_at(content, 0) == PAGE_MAGIC { CLEAR_PAGE_BYTES } else { 0 };
        // The length of a compressed leaf would reveal how alike its items are.
        let end = if crate::tree::compression::is_compressed(content) {
            content.len()
        } else {
            content.len().min((last_step.unwrap_or(0) + 1) * PADDING_STEP_BYTES)
        };
        bounds[..4].copy_from_slice(&(start as u32).to_le_bytes());
        bounds[4..].copy_from_slice(&u32::try_from(end).expect("extents are below 4 GiB").to_le_bytes());
        let associated = self.associated(PAGE_FILE, extent.offset(), &[bounds, &content[..start]]);
        *seal = self.keys.encrypt(self.nonces.draw(), &associated, &mut content[start..end]).to_bytes();
    }

    /// Restores the bytes that [`encrypt_extent`](Self::encrypt_extent) was given.
    pub(crate) fn decrypt_extent(&self, extent: Extent, bytes: &mut [u8]) -> Result<(), KeyError> {
        let (content, bounds, seal) = split_trailer(bytes);
        let start = u32_at(bounds, 0) as usize;
        let end = u32_at(bounds, 4) as usize;
        let seal = Seal::from_bytes(seal);
        if start > end.min(CLEAR_PAGE_BYTES) || end > content.len() {
            return Err(KeyError::Wrong { key_id: seal.key_id });
        }
        let associated = self.associated(PAGE_FILE, extent.offset(), &[bounds, &content[..start]]);
        self.keys.decrypt(&seal, &associated, &mut content[start..end])?;
        bytes[end..].fill(0);
        Ok(())
    }

    /// A unit's position and its unencrypted fields.
    fn associated(&self, segment: u32, offset: u64, fields: &[&[u8]]) -> AssociatedData {
        let mut bytes = AssociatedData::new();
        bytes.extend_from_slice(&u32::from(self.shard.0).to_le_bytes());
        bytes.extend_from_slice(&segment.to_le_bytes());
        bytes.extend_from_slice(&offset.to_le_bytes());
        for field in fields {
            bytes.extend_from_slice(field);
        }
        bytes
    }
}

type AssociatedData = smallvec::SmallVec<[u8; POSITION_BYTES + CHECKSUM_AT]>;

/// Checks that a file with this key id is encrypted exactly if the shard has keys.
pub(crate) fn check_mode(file: FileId, key_id: u32, has_keys: bool) -> Result<(), OpenError> {
    match (key_id, has_keys) {
        (0, true) => Err(OpenError::NotEncrypted { file }),
        (1.., false) => Err(OpenError::Encrypted { file }),
        _ => Ok(()),
    }
}

/// Whether a page ends in enough zeros to be encrypted without another block.
pub(crate) fn has_trailer_space(page: &[u8]) -> bool {
    page.ends_with(&[0; TRAILER_BYTES])
}

fn before_checksum(header: &[u8]) -> &[u8] {
    &header[..header.len().min(CHECKSUM_AT)]
}

fn split_seal(bytes: &mut [u8]) -> (&mut [u8], &mut [u8; SEAL_BYTES]) {
    bytes.split_last_chunk_mut().expect("a block is longer than a seal")
}

fn split_trailer(bytes: &mut [u8]) -> (&mut [u8], &mut [u8], &mut [u8; SEAL_BYTES]) {
    let (rest, seal) = split_seal(bytes);
    let (content, bounds) = rest.split_at_mut(rest.len() - BOUNDS_BYTES);
    (content, bounds, seal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::space::checksum;
    use evenkeel_cipher::DataKey;
    use evenkeel_host::memory::TestRuntime;

    fn cipher(shard: u16) -> Rc<Cipher> {
        let keys = DataKeys::new([DataKey::new(1, &[1; 32])]);
        Cipher::open(Some(keys), 1, ShardId(shard), &TestRuntime::new(1)).unwrap().unwrap()
    }

    #[test]
    fn an_extent_is_frozen_and_decrypts_only_in_its_place() {
        let extent = Extent { first_block: 64, blocks: 1 };
        let mut all = Vec::new();
        for used in [0, 3, 4, 256, 257, BLOCK_BYTES - TRAILER_BYTES] {
            let mut page: Vec<u8> = PAGE_MAGIC.to_le_bytes().into_iter().cycle().take(used).collect();
            page.resize(BLOCK_BYTES, 0);
            let mut stored = page.clone();
            cipher(0).encrypt_extent(extent, &mut stored);
            all.extend_from_slice(&stored);
            assert!(cipher(1).decrypt_extent(extent, &mut stored).is_err());
            assert!(cipher(0).decrypt_extent(Extent { first_block: 65, ..extent }, &mut stored).is_err());
            for at in (0..8).chain(BLOCK_BYTES - TRAILER_BYTES..BLOCK_BYTES) {
                let mut changed = stored.clone();
                changed[at] ^= 1;
                assert!(cipher(0).decrypt_extent(extent, &mut changed).is_err(), "byte {at}");
            }
            cipher(0).decrypt_extent(extent, &mut stored).unwrap();
            assert!(stored == page, "{used} bytes");
        }
        assert_eq!(checksum(&all), 0x4c67053624e493ee);
    }

    #[test]
    fn blocks_are_frozen_and_each_decrypts_alone_but_only_in_its_place() {
        let content: Vec<u8> = (0..3 * BLOCK_BYTES).map(|at| (at % 251) as u8).collect();
        let mut stored = content.clone();
        cipher(0).encrypt_blocks(7, 0, 0, &mut stored);
        assert_eq!(checksum(&stored), 0x7d09c67a134ea63a);
        let rest = &mut stored[BLOCK_BYTES..];
        assert!(cipher(0).decrypt_blocks(7, 0, rest).is_err());
        assert!(cipher(0).decrypt_blocks(8, 4096, rest).is_err());
        cipher(0).decrypt_blocks(7, 4096, rest).unwrap();
        assert!(rest.starts_with(&content[PAYLOAD_BYTES..3 * PAYLOAD_BYTES]));
    }
}
