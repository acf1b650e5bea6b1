//! WAL records, the contents of frames: log entries, consensus state, and partition creation and removal.
//!
//! ```text
//! offset  bytes  field
//!      0      8  partition
//!      8      4  generation
//!     12      1  kind                 1 entry, 2 partition created, 3 partition dropped, 4 promise,
//!                                     5 accepted again, 7 begin, 8 split, 9 log created, 10 taken over
//!     13      1  flags                bit 0: the entry's metadata is the partition's state from here on;
//!                                    bit 1: the entry is written once more, so that its first record need not
//!                                    be kept
//!     14      2  lag                  of 1 and 5: how far behind its slot the log was known to be chosen;
//!                                     65535 for that far or farther. Else 0.
//!     16      8  ballot: round
//!     24      4  ballot: replica
//!     28      4  payload bytes
//!     32      8  slot                 0 for 2, 4 and 9
//!     40      8  timestamp            of 7: the greatest before the slot
//!     48     16  entry checksum       0 for 4
//!     64         payload, then zeros up to a multiple of 16
//! ```
//!
//! An entry's payload is a list of operations plus entry metadata (`payload.rs`). The payload of kinds 2, 9 and 10 is the
//! partition's description. A *begin* record carries the partition's state: the log continues after its slot, without
//! any items. For splits see `wal/split.rs`. Other kinds have no payload.
//!
//! Every record with a ballot also promises it. *Accepted again* accepts everything up to its slot under its ballot; an
//! entry does the same for all earlier entries.
//!
//! The entry checksum chains a partition's entries. It is xxh3-128 over partition, generation, the flags except bit 1,
//! slot, timestamp, the previous entry's checksum (0 for the first) and the canonical payload. It excludes the ballot, so a
//! re-accepted entry keeps its identity.

use crate::log::Operation;
use crate::log::bytes::{u16_at, u32_at, u64_at, u128_at};
use crate::{Ballot, Generation, PartitionId, Slot, Timestamp};
use xxhash_rust::xxh3::Xxh3Default;

pub use crate::log::payload::*;

/// Bytes of a record before its payload.
pub const RECORD_HEADER_BYTES: usize = 64;
/// Records begin at multiples of this.
pub const RECORD_ALIGN_BYTES: usize = 16;
const CHECKSUM_AT: usize = 48;
const _: () = assert!(CHECKSUM_AT + size_of::<u128>() == RECORD_HEADER_BYTES);
const _: () = assert!(RECORD_HEADER_BYTES.is_multiple_of(RECORD_ALIGN_BYTES));

/// The lag value for an unknown chosen slot.
const LAG_UNKNOWN: u16 = u16::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    Entry = 1,
    Created = 2,
    Dropped = 3,
    /// Nothing below the ballot is accepted after this.
    Promise = 4,
    /// Everything up to the slot is accepted under the ballot.
    Accepted = 5,
    /// The log continues after the slot, without any items.
    Begin = 7,
    /// The partition is split at a key and replaced by two children.
    Split = 8,
    /// A log replica was created.
    CreatedLog = 9,
    /// Another replica takes over the partition as of the slot. Later entries and earlier promises are void.
    TakenOver = 10,
}

/// The fields of a record's header, without checksum and payload length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub partition: PartitionId,
    pub generation: Generation,
    pub kind: RecordKind,
    /// Whether the entry metadata becomes the partition's state.
    pub lasting: bool,
    /// Whether the entry metadata starts with its kind and version.
    pub has_kind: bool,
    /// Whether this record rewrites an already logged entry.
    pub is_rewrite: bool,
    /// The ballot of an entry or a promise.
    pub ballot: Ballot,
    /// The slot of an entry; if the partition is dropped or split, its last slot.
    pub slot: Slot,
    /// The log was known to be chosen up to here when the entry or acceptance was written. The record may give a lower
    /// slot.
    pub chosen: Slot,
    pub timestamp: Timestamp,
}

/// A record, read in place from the bytes of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    pub header: RecordHeader,
    /// The checksum that chains the entries of the partition.
    pub checksum: u128,
    /// The payload, without its padding.
    pub payload: &'a [u8],
}

/// Why a record is invalid. Its frame is intact, so a newer version must have written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFault {
    pub what: &'static str,
    pub found: u64,
}

/// Bytes of a record with a payload of `payload_bytes`, padding included.
#[inline]
pub const fn record_bytes(payload_bytes: usize) -> usize {
    RECORD_HEADER_BYTES + payload_bytes.next_multiple_of(RECORD_ALIGN_BYTES)
}

/// The checksum that chains an entry to the one before it.
pub fn entry_checksum(
    header: &RecordHeader,
    previous: u128,
    operations: &[Operation],
    metadata: &[u8],
) -> u128 {
    let mut hasher = Xxh3Default::new();
    hasher.update(&chained_fields(header, previous));
    Payload { operations, metadata, shares_images: false }.emit(|part| hasher.update(part));
    hasher.digest128()
}

/// The checksum that chains the entry with this payload to the one before it.
pub fn stored_checksum(header: &RecordHeader, previous: u128, payload: &[u8]) -> u128 {
    let mut hasher = Xxh3Default::new();
    hasher.update(&chained_fields(header, previous));
    hasher.update(&canonical(payload));
    hasher.digest128()
}

fn chained_fields(header: &RecordHeader, previous: u128) -> [u8; 48] {
    let mut fields = [0; 48];
    fields[0..8].copy_from_slice(&header.partition.0.to_le_bytes());
    fields[8..12].copy_from_slice(&header.generation.0.to_le_bytes());
    fields[12] = metadata_flags(header);
    fields[16..24].copy_from_slice(&header.slot.0.to_le_bytes());
    fields[24..32].copy_from_slice(&header.timestamp.0.to_le_bytes());
    fields[32..48].copy_from_slice(&previous.to_le_bytes());
    fields
}

/// The flags that describe the entry metadata.
fn metadata_flags(header: &RecordHeader) -> u8 {
    u8::from(header.lasting) | u8::from(header.has_kind) << 2
}

/// Writes a record into `bytes`, which must be exactly as long as [`record_bytes`] says. `fill` writes the payload.
pub fn write_record(
    bytes: &mut [u8],
    header: &RecordHeader,
    checksum: u128,
    payload_bytes: usize,
    fill: impl FnOnce(&mut [u8]),
) {
    assert_eq!(bytes.len(), record_bytes(payload_bytes), "a record fills the space made for it");
    let (head, rest) = bytes.split_at_mut(RECORD_HEADER_BYTES);
    let (payload, padding) = rest.split_at_mut(payload_bytes);
    fill(payload);
    padding.fill(0);
    let length = u32::try_from(payload_bytes).expect("a record fits into a frame, whose length is 32 bits");
    head[0..8].copy_from_slice(&header.partition.0.to_le_bytes());
    head[8..12].copy_from_slice(&header.generation.0.to_le_bytes());
    head[12] = header.kind as u8;
    head[13] = metadata_flags(header) | u8::from(header.is_rewrite) << 1;
    head[14..16].copy_from_slice(&lag(header).to_le_bytes());
    head[16..24].copy_from_slice(&header.ballot.round.to_le_bytes());
    head[24..28].copy_from_slice(&header.ballot.replica.to_le_bytes());
    head[28..32].copy_from_slice(&length.to_le_bytes());
    head[32..40].copy_from_slice(&header.slot.0.to_le_bytes());
    head[40..48].copy_from_slice(&header.timestamp.0.to_le_bytes());
    head[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
}

fn lag(header: &RecordHeader) -> u16 {
    if !matches!(header.kind, RecordKind::Entry | RecordKind::Accepted) {
        return 0;
    }
    let lag = header.slot.0.checked_sub(header.chosen.0).expect("a record refers to no later slot");
    u16::try_from(lag).unwrap_or(LAG_UNKNOWN)
}

/// Reads the record at the beginning of `bytes`; also returns its length with padding.
pub fn read_record(bytes: &[u8]) -> Result<(RecordView<'_>, usize), RecordFault> {
    if bytes.len() < RECORD_HEADER_BYTES {
        return Err(RecordFault { what: "record length", found: bytes.len() as u64 });
    }
    let kind = match bytes[12] {
        1 => RecordKind::Entry,
        2 => RecordKind::Created,
        3 => RecordKind::Dropped,
        4 => RecordKind::Promise,
        5 => RecordKind::Accepted,
        7 => RecordKind::Begin,
        8 => RecordKind::Split,
        9 => RecordKind::CreatedLog,
        10 => RecordKind::TakenOver,
        other => return Err(RecordFault { what: "record kind", found: other.into() }),
    };
    let flags = bytes[13];
    if flags > 7 {
        return Err(RecordFault { what: "record flag", found: flags.into() });
    }
    let slot = Slot(u64_at(bytes, 32));
    let chosen = match (kind, u16_at(bytes, 14)) {
        (RecordKind::Entry | RecordKind::Accepted, lag) if lag != LAG_UNKNOWN => {
            Slot(slot.0.saturating_sub(lag.into()))
        }
        _ => Slot(0),
    };
    let payload_bytes = u32_at(bytes, 28) as usize;
    let total = record_bytes(payload_bytes);
    if total > bytes.len() {
        return Err(RecordFault { what: "payload length", found: payload_bytes as u64 });
    }
    let header = RecordHeader {
        partition: PartitionId(u64_at(bytes, 0)),
        generation: Generation(u32_at(bytes, 8)),
        kind,
        lasting: flags & 1 != 0,
        is_rewrite: flags & 2 != 0,
        has_kind: flags & 4 != 0,
        ballot: Ballot { round: u64_at(bytes, 16), replica: u32_at(bytes, 24) },
        slot,
        chosen,
        timestamp: Timestamp(u64_at(bytes, 40)),
    };
    let payload = &bytes[RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + payload_bytes];
    Ok((RecordView { header, checksum: u128_at(bytes, CHECKSUM_AT), payload }, total))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::rc::Rc;

    fn header(kind: RecordKind) -> RecordHeader {
        RecordHeader {
            partition: PartitionId(0x0102030405060708),
            generation: Generation(0x11121314),
            kind,
            lasting: false,
            has_kind: false,
            is_rewrite: false,
            ballot: Ballot { round: 0x2122232425262728, replica: 0x31323334 },
            slot: Slot(0x4142434445464748),
            chosen: if kind == RecordKind::Entry { Slot(0x4142434445464743) } else { Slot(0) },
            timestamp: Timestamp(0x5152535455565758),
        }
    }

    fn operations() -> Vec<Operation> {
        vec![
            Operation::Put { key: Rc::from(*b"key"), image: Rc::from(*b"image") },
            Operation::Delete { key: Rc::from(*b"gone") },
        ]
    }

    const METADATA: &[u8] = b"note";

    fn written(header: &RecordHeader, previous: u128, operations: &[Operation]) -> Vec<u8> {
        let payload_bytes = payload_bytes(operations, METADATA);
        let mut bytes = vec![0xEE; record_bytes(payload_bytes)];
        let checksum = entry_checksum(header, previous, operations, METADATA);
        write_record(&mut bytes, header, checksum, payload_bytes, |payload| {
            write_payload(payload, operations, METADATA)
        });
        bytes
    }

    #[test]
    fn the_bytes_of_an_entry_are_frozen() {
        let bytes = written(&header(RecordKind::Entry), 7, &operations());
        let hex: String = crate::hex::Hex(&bytes).to_string();
        assert_eq!(
            hex,
            "0807060504030201141312110100050028272625242322213433323128000000\
             48474645444342415857565554535251\
             255087a95be5a3071b5b7a15f4e1c1ae\
             02000000040000000100030005000000\
             6b6579696d6167650200040000000000\
             676f6e656e6f74650000000000000000"
        );
    }

    #[test]
    fn an_entry_is_read_as_it_was_written() {
        let bytes = written(&header(RecordKind::Entry), 7, &operations());
        let (record, taken) = read_record(&bytes).unwrap();
        assert_eq!(taken, bytes.len());
        assert_eq!(record.header, header(RecordKind::Entry));
        assert_eq!(record.checksum, stored_checksum(&record.header, 7, record.payload));
        assert_eq!(read_payload(record.payload), Ok((operations(), METADATA)));
    }

    #[test]
    fn the_entry_checksum_covers_everything_but_the_ballot_and_what_was_chosen() {
        let base = stored_checksum(&header(RecordKind::Entry), 7, b"payload");
        let other = Ballot { round: 1, replica: 1 };
        let same =
            RecordHeader { ballot: other, chosen: Slot(0), is_rewrite: true, ..header(RecordKind::Entry) };
        assert_eq!(stored_checksum(&same, 7, b"payload"), base);
        let entry = header(RecordKind::Entry);
        for (what, sum) in [
            (
                "partition",
                stored_checksum(&RecordHeader { partition: PartitionId(1), ..entry }, 7, b"payload"),
            ),
            (
                "generation",
                stored_checksum(&RecordHeader { generation: Generation(1), ..entry }, 7, b"payload"),
            ),
            ("lasting", stored_checksum(&RecordHeader { lasting: true, ..entry }, 7, b"payload")),
            ("kind", stored_checksum(&RecordHeader { has_kind: true, ..entry }, 7, b"payload")),
            ("slot", stored_checksum(&RecordHeader { slot: Slot(1), ..entry }, 7, b"payload")),
            ("timestamp", stored_checksum(&RecordHeader { timestamp: Timestamp(1), ..entry }, 7, b"payload")),
            ("previous", stored_checksum(&entry, 8, b"payload")),
            ("payload", stored_checksum(&entry, 7, b"payloae")),
        ] {
            assert_ne!(sum, base, "{what}");
        }
    }

    #[test]
    fn an_unknown_kind_or_flag_is_named() {
        for (at, what) in [(12, "record kind"), (13, "record flag")] {
            let mut bytes = written(&header(RecordKind::Entry), 0, &operations());
            bytes[at] = 99;
            assert_eq!(read_record(&bytes), Err(RecordFault { what, found: 99 }));
        }
        let bytes = written(&header(RecordKind::Entry), 0, &operations());
        let mut payload = read_record(&bytes).unwrap().0.payload.to_vec();
        payload[OPERATIONS_HEADER_BYTES] = 77;
        assert_eq!(read_payload(&payload), Err(RecordFault { what: "operation kind", found: 77 }));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = read_record(&bytes);
            let _ = read_payload(&bytes);
        }

        #[test]
        fn damaged_entries_never_panic(at in 0usize..112, value in any::<u8>(), cut in 0usize..112) {
            let mut bytes = written(&header(RecordKind::Entry), 0, &operations());
            bytes[at] = value;
            if let Ok((record, _)) = read_record(&bytes) {
                let _ = read_payload(record.payload);
            }
            let _ = read_record(&bytes[..cut]);
        }

        #[test]
        fn any_entry_survives_the_round_trip(
            list in prop::collection::vec(
                (prop::collection::vec(any::<u8>(), 0..40), prop::option::of(prop::collection::vec(any::<u8>(), 0..60))),
                0..8,
            )
        ) {
            let operations: Vec<Operation> = list
                .into_iter()
                .map(|(key, image)| match image {
                    Some(image) => Operation::Put { key: key.into(), image: image.into() },
                    None => Operation::Delete { key: key.into() },
                })
                .collect();
            let bytes = written(&header(RecordKind::Entry), 3, &operations);
            let (record, taken) = read_record(&bytes).unwrap();
            prop_assert_eq!(taken, bytes.len());
            prop_assert_eq!(read_payload(record.payload).unwrap(), (operations, METADATA));
        }
    }
}
