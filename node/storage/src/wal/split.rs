//! The payload of a split record: the split key and the two children.
//!
//! ```text
//! offset  bytes  field
//!      0      2  key bytes
//!      2         key, the least one of the right child
//!                then of each child, the left one first:
//!                   8  partition
//!                   4  generation
//!                   4  description bytes
//!                      description
//! ```

use super::record::RecordFault;
use crate::bytes::{u16_at, u32_at, u64_at};
use evenkeel_model::{Generation, PartitionId};

const KEY_LENGTH_BYTES: usize = 2;
const CHILD_HEADER_BYTES: usize = 16;

/// The payload of a split at `key`.
pub(crate) fn encode_split(key: &[u8], children: &[Child<'_>; 2]) -> Vec<u8> {
    let mut payload = Vec::new();
    let key_bytes = u16::try_from(key.len()).expect("keys are within the model's limit");
    payload.extend(key_bytes.to_le_bytes());
    payload.extend(key);
    for child in children {
        let meta_bytes = u32::try_from(child.meta.len()).expect("a partition's description is small");
        payload.extend(child.id.0.to_le_bytes());
        payload.extend(child.generation.0.to_le_bytes());
        payload.extend(meta_bytes.to_le_bytes());
        payload.extend(child.meta);
    }
    payload
}

/// Reads the payload of a split's record: the key, which is the least one of the right child, and the children.
///
/// # Errors
/// It is too short or too long.
pub fn read_split(payload: &[u8]) -> Result<(&[u8], [Child<'_>; 2]), RecordFault> {
    let mut rest = payload;
    let key_bytes = u16_at(take(&mut rest, KEY_LENGTH_BYTES)?, 0);
    let key = take(&mut rest, key_bytes.into())?;
    let children = [take_child(&mut rest)?, take_child(&mut rest)?];
    match rest.len() {
        0 => Ok((key, children)),
        more => Err(RecordFault { what: "bytes after a split", found: more as u64 }),
    }
}

fn take_child<'a>(rest: &mut &'a [u8]) -> Result<Child<'a>, RecordFault> {
    let header = take(rest, CHILD_HEADER_BYTES)?;
    let meta = take(rest, u32_at(header, 12) as usize)?;
    Ok(Child { id: PartitionId(u64_at(header, 0)), generation: Generation(u32_at(header, 8)), meta })
}

/// Takes bytes from the front.
fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], RecordFault> {
    let short = RecordFault { what: "length of a split", found: rest.len() as u64 };
    let (taken, behind) = rest.split_at_checked(bytes).ok_or(short)?;
    *rest = behind;
    Ok(taken)
}

/// A child partition of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Child<'a> {
    pub id: PartitionId,
    pub generation: Generation,
    /// The caller's description of the partition.
    pub meta: &'a [u8],
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn children() -> [Child<'static>; 2] {
        let left = PartitionId(0x0102030405060708);
        let right = PartitionId(0x2122232425262728);
        let generation = Generation(0x11121314);
        [Child { id: left, generation, meta: b"left" }, Child { id: right, generation, meta: b"" }]
    }

    #[test]
    fn the_bytes_of_a_split_are_frozen() {
        let payload = encode_split(b"key", &children());
        let hex: String = evenkeel_model::hex::Hex(&payload).to_string();
        assert_eq!(
            hex,
            "03006b6579\
             080706050403020114131211040000006c656674\
             28272625242322211413121100000000"
        );
        assert_eq!(read_split(&payload), Ok((&b"key"[..], children())));
    }

    #[test]
    fn a_split_that_is_too_short_or_too_long_is_refused() {
        let mut payload = encode_split(b"key", &children());
        for bytes in 0..payload.len() {
            let refused = read_split(&payload[..bytes]).unwrap_err();
            assert_eq!(refused.what, "length of a split", "{bytes}");
        }
        payload.push(0);
        assert_eq!(read_split(&payload), Err(RecordFault { what: "bytes after a split", found: 1 }));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = read_split(&bytes);
        }
    }
}
