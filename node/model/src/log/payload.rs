//! The payload of a log entry.
//!
//! ```text
//! offset  bytes  field
//!      0      4  number of operations
//!      4      4  bytes of the metadata
//!      8         operations:
//!                   1  kind           1 put, 2 delete, 3 put that shares an image
//!                   1  source         of kind 3: the index of an earlier put. Else 0
//!                   2  key bytes
//!                   4  image bytes    0 for a delete
//!                      key, then image
//!                then the metadata
//! ```
//!
//! A change record or an index row often ends with the attributes of its item. Kind 3 omits them: its image continues
//! with that of the source, less the item header. Checksums and the archive use the [canonical] form without kind 3, so
//! each replica chooses its encoding alone.

use crate::item::{HEADER_BYTES, is_system_row};
use crate::log::Operation;
use crate::log::bytes::{u16_at, u32_at};
use crate::log::record::RecordFault;
use std::borrow::Cow;
use std::rc::Rc;

/// Bytes of an entry's payload before its operations.
pub const OPERATIONS_HEADER_BYTES: usize = 8;
/// Bytes of an operation before its key.
pub const OPERATION_HEADER_BYTES: usize = 8;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const SHARING_PUT: u8 = 3;
/// Derived rows follow in the order of their items, so only this many after the last match are compared.
const CANDIDATES_MAX: usize = 4;

/// A payload to be encoded.
#[derive(Clone, Copy)]
pub struct Payload<'a> {
    pub operations: &'a [Operation],
    /// The entry metadata.
    pub metadata: &'a [u8],
    /// Whether rows share images, as in the WAL and on links. Checksums and the archive use the form without.
    pub shares_images: bool,
}

pub(crate) struct EncodedOperation<'a> {
    pub key: &'a [u8],
    pub image: Option<&'a [u8]>,
    pub source: Option<u8>,
}

impl<'a> Payload<'a> {
    /// Its encoded size.
    #[inline]
    pub fn bytes(self) -> usize {
        let bytes = |one: EncodedOperation<'_>| {
            OPERATION_HEADER_BYTES + one.key.len() + one.image.map_or(0, <[u8]>::len)
        };
        OPERATIONS_HEADER_BYTES + self.encoded().map(bytes).sum::<usize>() + self.metadata.len()
    }

    /// Fills `out`, which must have exactly that size.
    #[inline]
    pub fn write(self, mut out: &mut [u8]) {
        self.emit(|part| {
            out.split_off_mut(..part.len()).expect("the size was computed").copy_from_slice(part)
        });
        assert!(out.is_empty(), "an entry fills the space made for it");
    }

    /// Passes the encoded bytes to `sink`, in parts.
    #[inline]
    pub fn emit(self, mut sink: impl FnMut(&[u8])) {
        let length = |of: usize| u32::try_from(of).expect("an entry fits into a frame").to_le_bytes();
        sink([length(self.operations.len()), length(self.metadata.len())].as_flattened());
        for EncodedOperation { key, image, source } in self.encoded() {
            let kind = image.map_or(DELETE, |_| source.map_or(PUT, |_| SHARING_PUT));
            let [low, high] = u16::try_from(key.len()).expect("the engine rejects longer keys").to_le_bytes();
            let image = image.unwrap_or_default();
            sink([[kind, source.unwrap_or(0), low, high], length(image.len())].as_flattened());
            sink(key);
            sink(image);
        }
        sink(self.metadata);
    }

    #[inline]
    fn encoded(self) -> impl Iterator<Item = EncodedOperation<'a>> {
        // Only operations before `sources` can be items.
        let mut sources = 0;
        let mut last_match = 0;
        self.operations.iter().enumerate().map(move |(index, operation)| {
            let (key, image) = match operation {
                Operation::Put { key, image } => (key, image),
                Operation::Delete { key } => return EncodedOperation { key, image: None, source: None },
            };
            if self.shares_images && is_system_row(image) {
                for at in (0..sources.min(CANDIDATES_MAX)).map(|step| (last_match + step) % sources) {
                    if let Some(own) =
                        attributes(&self.operations[at]).and_then(|shared| image.strip_suffix(shared))
                    {
                        last_match = at;
                        return EncodedOperation { key, image: Some(own), source: Some(at as u8) };
                    }
                }
            } else if index <= usize::from(u8::MAX) {
                sources = index + 1;
            }
            EncodedOperation { key, image: Some(image), source: None }
        })
    }
}

/// The part of an item that later operations can share.
fn attributes(operation: &Operation) -> Option<&[u8]> {
    match operation {
        Operation::Put { image, .. } if !is_system_row(image) => image.get(HEADER_BYTES..),
        _ => None,
    }
}

/// Bytes of the canonical payload of an entry.
#[inline]
pub fn payload_bytes(operations: &[Operation], metadata: &[u8]) -> usize {
    Payload { operations, metadata, shares_images: false }.bytes()
}

/// Writes the canonical payload into `bytes`, which must be exactly as long as [`payload_bytes`] says.
#[inline]
pub fn write_payload(bytes: &mut [u8], operations: &[Operation], metadata: &[u8]) {
    Payload { operations, metadata, shares_images: false }.write(bytes);
}

/// A payload with its shared images written out. An invalid one is returned unchanged.
pub fn canonical(payload: &[u8]) -> Cow<'_, [u8]> {
    let shares_images = payload_parts(payload).is_ok_and(|(count, _, mut rest)| {
        (0..count).map_while(|_| take_operation(&mut rest).ok()).any(|operation| operation.source.is_some())
    });
    let Some(Ok((operations, metadata))) = shares_images.then(|| read_payload(payload)) else {
        return Cow::Borrowed(payload);
    };
    let mut bytes = vec![0; payload_bytes(&operations, metadata)];
    write_payload(&mut bytes, &operations, metadata);
    Cow::Owned(bytes)
}

/// Decodes the operations and metadata of an entry's payload.
pub fn read_payload(payload: &[u8]) -> Result<(Vec<Operation>, &[u8]), RecordFault> {
    let mut operations = Vec::with_capacity(payload_parts(payload)?.0);
    read_operations(payload, &mut operations).map(|metadata| (operations, metadata))
}

/// Like [`read_payload`], into the caller's empty list.
pub fn read_operations<'a>(
    payload: &'a [u8],
    operations: &mut (impl Extend<Operation> + AsRef<[Operation]>),
) -> Result<&'a [u8], RecordFault> {
    let (count, metadata_bytes, mut rest) = payload_parts(payload)?;
    for _ in 0..count {
        let EncodedOperation { key, image, source } = take_operation(&mut rest)?;
        let key = Rc::from(key);
        let operation = match (image, source) {
            (None, _) => Operation::Delete { key },
            (Some(image), None) => Operation::Put { key, image: Rc::from(image) },
            (Some(own), Some(source)) => {
                let shared = operations.as_ref().get(usize::from(source)).and_then(attributes);
                let shared = shared.ok_or(RecordFault { what: "image source", found: source.into() })?;
                Operation::Put { key, image: Rc::from([own, shared].concat()) }
            }
        };
        operations.extend([operation]);
    }
    if rest.len() != metadata_bytes {
        return Err(RecordFault { what: "bytes after the operations", found: rest.len() as u64 });
    }
    Ok(rest)
}

/// Splits an entry's payload into operation count, metadata length, and the remaining bytes (operations, then
/// metadata).
pub(crate) fn payload_parts(payload: &[u8]) -> Result<(usize, usize, &[u8]), RecordFault> {
    if payload.len() < OPERATIONS_HEADER_BYTES {
        return Err(RecordFault { what: "entry length", found: payload.len() as u64 });
    }
    let count = u32_at(payload, 0) as usize;
    let metadata_bytes = u32_at(payload, 4) as usize;
    let rest = &payload[OPERATIONS_HEADER_BYTES..];
    if count > rest.len() / OPERATION_HEADER_BYTES {
        return Err(RecordFault { what: "operation count", found: count as u64 });
    }
    Ok((count, metadata_bytes, rest))
}

/// Takes an operation from the front.
pub(crate) fn take_operation<'a>(rest: &mut &'a [u8]) -> Result<EncodedOperation<'a>, RecordFault> {
    if rest.len() < OPERATION_HEADER_BYTES {
        return Err(RecordFault { what: "operation length", found: rest.len() as u64 });
    }
    let (head, behind) = rest.split_at(OPERATION_HEADER_BYTES);
    let key_bytes = usize::from(u16_at(head, 2));
    let image_bytes = u32_at(head, 4) as usize;
    if key_bytes + image_bytes > behind.len() {
        return Err(RecordFault { what: "operation length", found: (key_bytes + image_bytes) as u64 });
    }
    let (key, behind) = behind.split_at(key_bytes);
    let (image, behind) = behind.split_at(image_bytes);
    *rest = behind;
    match head[0] {
        PUT => Ok(EncodedOperation { key, image: Some(image), source: None }),
        SHARING_PUT => Ok(EncodedOperation { key, image: Some(image), source: Some(head[1]) }),
        DELETE => Ok(EncodedOperation { key, image: None, source: None }),
        other => Err(RecordFault { what: "operation kind", found: other.into() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::{outline, system_row_image};

    fn put(image: Vec<u8>) -> Operation {
        Operation::Put { key: Rc::from(*b"key"), image: image.into() }
    }

    /// Items of 1,000 bytes, then an index row for each, then a change record for each.
    fn transaction(count: u16) -> Vec<Operation> {
        let bodies = || (0..count).map(|number| number.to_le_bytes().repeat(500));
        let items = bodies().map(|body| [&outline(1000)[..], &body].concat());
        let changes = bodies().map(|body| [&b"fields"[..], &body].concat());
        items.chain(bodies().chain(changes).map(|body| system_row_image(&body))).map(put).collect()
    }

    fn encode(operations: &[Operation], shares_images: bool) -> Vec<u8> {
        let payload = Payload { operations, metadata: b"note", shares_images };
        let mut bytes = vec![0; payload.bytes()];
        payload.write(&mut bytes);
        bytes
    }

    #[test]
    fn an_item_is_stored_once_and_reads_back_in_every_row() {
        for (count, shared_count) in [(0, 0), (1, 1), (100, 100), (300, 256)] {
            let operations = transaction(count);
            let [shared, plain] = [true, false].map(|shares| encode(&operations, shares));
            assert_eq!(plain.len() - shared.len(), 2 * 1000 * shared_count);
            assert!(canonical(&shared) == plain);
            assert!(read_payload(&shared) == Ok((operations, b"note")));
        }
    }

    #[test]
    fn a_source_must_be_an_earlier_item() {
        let operations = transaction(1);
        let mut bytes = encode(&operations, true);
        let last = encode(&operations[..2], true).len() - b"note".len();
        for source in [1, 2, 200] {
            bytes[last + 1] = source;
            assert_eq!(read_payload(&bytes), Err(RecordFault { what: "image source", found: source.into() }));
        }
    }
}
