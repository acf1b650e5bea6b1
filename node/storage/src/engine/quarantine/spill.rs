//! A spill holds the unflushed state of a [quarantined](super) partition in the page file.
//!
//! The partition's manifest row has the tree of its last flush, its promise and its applied position. The row's state
//! is an index of chunks:
//!
//! ```text
//! offset  bytes  field
//!      0     16  magic, whose last byte is the version
//!     16         per chunk: first block (8), blocks (4), used bytes (4), checksum (8)
//! ```
//!
//! A chunk is a sequence of [WAL records](crate::wal::record):
//!
//! | record | holds |
//! |---|---|
//! | begin | the caller's state at the last flush |
//! | entry in slot 0 | one row or tombstone of the memtable |
//! | entry up to the applied slot | entry metadata that the caller needs at startup |
//! | later entry | an accepted entry that is not known to be chosen, with its ballot |

use crate::engine::records::control_record;
use crate::engine::state::write_state;
use crate::engine::{Entry, Operation, RecoveredPartition};
use crate::space::PageError;
use crate::{
    bytes::{u32_at, u64_at},
    error::OpenError,
    memtable::Pinned,
    pace::Pacer,
    partition::Partition,
    partitions::read_entry,
    space::{Batch, Extent, ManifestRow, PageReference, Pages, SpaceError, StateReference},
    wal::{
        record::{
            RecordFault, RecordKind, payload_bytes, read_record, record_bytes, write_payload, write_record,
        },
        recovery::RecordLocation,
    },
};
use evenkeel_host::{BURST_BYTES, Disk, FileId, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::cold::IndirectSort;
use std::rc::Rc;

/// No caller state starts like this, so a release without spills cannot mistake the index for one.
const MAGIC: &[u8; 16] = b"\xff\xff\xff\xff\xff\xff\xff\xffEKSPILL\x01";
const REFERENCE_BYTES: usize = 24;

/// The segment of an entry that was loaded from a spill and has no WAL record. Real segments start at 1.
pub(super) const NOT_LOGGED: u32 = 0;

/// Writes the memtable and what recovery found. Returns the chunks.
pub(super) async fn write<D: Disk, R: Runtime>(
    batch: &mut Batch<D, R>,
    found: &RecoveredPartition,
    memtable: &Pinned,
    pace: &Pacer<D, R>,
) -> Result<Vec<StateReference>, SpaceError> {
    let mut chunks = Vec::new();
    let mut chunk = Vec::new();
    if let Some(state) = &found.begun {
        let header = control_record(found.id, found.generation, RecordKind::Begin, Slot(0));
        chunk.resize(record_bytes(state.len()), 0);
        write_record(&mut chunk, &header, 0, state.len(), |payload| payload.copy_from_slice(state));
    }
    let rows = memtable.range(&[], None).map(|(key, image)| {
        let operation = match image.clone() {
            Some(image) => Operation::Put { key: Rc::clone(key), image },
            None => Operation::Delete { key: Rc::clone(key) },
        };
        Entry { operations: [operation].into(), ..Entry::default() }
    });
    let mut with_metadata: Vec<&Entry> = found.lasting.iter().chain(&found.recent).collect();
    with_metadata.sort_indirect_by_key(|entry| entry.slot);
    let applied = rows.chain(with_metadata.into_iter().cloned()).map(|entry| (entry, 0));
    for (entry, checksum) in applied.chain(found.pending.iter().cloned()) {
        let bytes = payload_bytes(&entry.operations, &entry.metadata);
        if chunk.len() + record_bytes(bytes) > BURST_BYTES {
            chunks.extend(write_state(batch, &chunk).await?);
            chunk.clear();
            pace.yield_if_due().await;
        }
        let start = chunk.len();
        chunk.resize(start + record_bytes(bytes), 0);
        let header = entry.header(found.id, found.generation);
        write_record(&mut chunk[start..], &header, checksum, bytes, |payload| {
            write_payload(payload, &entry.operations, &entry.metadata);
        });
    }
    chunks.extend(write_state(batch, &chunk).await?);
    Ok(chunks)
}

pub(super) fn encode_index(chunks: &[StateReference]) -> Vec<u8> {
    let mut index = MAGIC.to_vec();
    for StateReference { page, bytes, .. } in chunks {
        index.extend(page.extent.first_block.to_le_bytes());
        index.extend(page.extent.blocks.to_le_bytes());
        index.extend(bytes.to_le_bytes());
        index.extend(page.checksum.to_le_bytes());
    }
    index
}

pub(crate) fn decode_index(row: &ManifestRow, index: &[u8]) -> Result<Vec<StateReference>, OpenError> {
    let Some(references) =
        index.strip_prefix(MAGIC).filter(|rest| rest.len().is_multiple_of(REFERENCE_BYTES))
    else {
        let found = index.get(MAGIC.len() - 1).map_or(0, |&version| version.into());
        return Err(unsupported(row, RecordFault { what: "spill version", found }));
    };
    let decode = |bytes: &[u8]| {
        let extent = Extent { first_block: u64_at(bytes, 0), blocks: u32_at(bytes, 8) };
        StateReference {
            page: PageReference { extent, checksum: u64_at(bytes, 16) },
            bytes: u32_at(bytes, 12),
            key_id: row.state.map_or(0, |index| index.key_id),
        }
    };
    Ok(references.chunks(REFERENCE_BYTES).map(decode).collect())
}

/// The partition as it was when it was spilled. WAL replay continues from there.
pub(crate) async fn load<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    row: &ManifestRow,
    chunks: &[StateReference],
) -> Result<Partition, OpenError> {
    let mut partition = Partition::from_spill(row.clone());
    for &chunk in chunks {
        let records = read_blocks(pages, row, chunk).await?;
        restore(&mut partition, row, &records).map_err(|fault| unsupported(row, fault))?;
    }
    Ok(partition)
}

fn restore(partition: &mut Partition, row: &ManifestRow, mut records: &[u8]) -> Result<(), RecordFault> {
    while !records.is_empty() {
        let (record, bytes) = read_record(records)?;
        records = &records[bytes..];
        if record.header.kind == RecordKind::Begin {
            partition.found.begin(record.payload);
            continue;
        }
        let mut entry = read_entry(&record)?;
        if entry.slot == Slot(0) {
            for operation in entry.operations {
                partition.content.apply(operation);
            }
        } else if entry.slot <= row.applied {
            partition.found.keep_metadata(&entry, u64::MAX);
        } else {
            partition.append(
                &mut entry,
                record.checksum,
                RecordLocation { segment: NOT_LOGGED, frame: row.log.frame },
            );
        }
    }
    Ok(())
}

fn unsupported(row: &ManifestRow, RecordFault { what, found }: RecordFault) -> OpenError {
    let offset = row.state.map_or(0, |state| state.page.extent.offset());
    OpenError::Unsupported { file: FileId::Pages, offset, what, found }
}

/// Reads the state of a checkpoint, or a chunk of its spill.
pub(crate) async fn read_blocks<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    checkpoint: &ManifestRow,
    state: StateReference,
) -> Result<Vec<u8>, OpenError> {
    let offset = state.page.extent.offset();
    match pages.read_from_device(state.page).await {
        Ok(page) => Ok(page[..state.bytes as usize].to_vec()),
        Err(PageError::Disk(error)) => Err(error.into()),
        Err(PageError::Key { fault, .. }) => Err(OpenError::Key { file: FileId::Pages, offset, fault }),
        Err(corrupt) => Err(OpenError::Corrupt {
            file: FileId::Pages,
            offset,
            expected: format!("the state of partition {} at slot {}", checkpoint.id, checkpoint.applied),
            found: corrupt.to_string(),
        }),
    }
}
