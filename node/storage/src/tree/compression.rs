//! Compressed leaves.
//!
//! ```text
//! offset  bytes  field
//!      0      8  the leaf's magic, kind and level, with format version 2
//!      8      4  plain bytes
//!     12      4  compressed bytes
//!     16         the used bytes of the leaf, as one LZ4 block
//! ```

use super::page::PAGE_MAGIC;
use crate::bytes::{u16_at, u32_at};

const VERSION: u16 = 2;
const HEADER_BYTES: usize = 16;
/// LZ4 cannot do better.
const RATIO_MAX: usize = 255;

/// Whether these blocks hold a compressed leaf.
pub(crate) fn is_compressed(stored: &[u8]) -> bool {
    stored.len() >= HEADER_BYTES && u32_at(stored, 0) == PAGE_MAGIC && u16_at(stored, 4) == VERSION
}

/// Compresses a leaf into the start of `stored`, and returns its length there. The buffer only grows, so that it is not
/// zeroed for each leaf.
pub(super) fn compress(plain: &[u8], stored: &mut Vec<u8>) -> usize {
    stored.resize(stored.len().max(HEADER_BYTES + lz4_flex::block::get_maximum_output_size(plain.len())), 0);
    let bytes =
        lz4_flex::block::compress_into(plain, &mut stored[HEADER_BYTES..]).expect("the worst case fits");
    stored[..8].copy_from_slice(&plain[..8]);
    stored[4..6].copy_from_slice(&VERSION.to_le_bytes());
    stored[8..12].copy_from_slice(&(plain.len() as u32).to_le_bytes());
    stored[12..16].copy_from_slice(&(bytes as u32).to_le_bytes());
    HEADER_BYTES + bytes
}

/// The plain leaf, if these blocks hold a valid compressed one. Opening an invalid one fails on its version.
pub fn decompress(stored: &[u8]) -> Option<Box<[u8]>> {
    if !is_compressed(stored) {
        return None;
    }
    let compressed = stored[HEADER_BYTES..].get(..u32_at(stored, 12) as usize)?;
    let bytes = Some(u32_at(stored, 8) as usize).filter(|bytes| bytes / RATIO_MAX <= compressed.len())?;
    let mut plain = vec![0; bytes].into_boxed_slice();
    (lz4_flex::block::decompress_into(compressed, &mut plain).ok()? == bytes).then_some(plain)
}
