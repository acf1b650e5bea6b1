//! The records of a [`Records`](evenkeel_wire::Kind::Records) frame. They follow each other without padding, and all
//! integers are little-endian.
//!
//! | part | fields, with their bytes |
//! |---|---|
//! | head | kind 1, partition 8, generation 4, sender 4, receiver 4 |
//! | kind 1: accept | ballot, generation 4, preceding anchor, chosen slot 8, last checksum 16, count 4, entries |
//! | kind 2: vote | ballot, slot 8, epoch 8 |
//! | kind 3: commit notice | anchor |
//! | entry | timestamp 8, flags 1, length 4, payload as in the WAL |
//! | ballot; anchor | round 8, replica 4; slot 8, checksum 16 |
//!
//! Entries have consecutive slots. The follower gives them the ballot and the chosen slot of their accept.

use crate::codec::{CodecError, check_operation, metadata_flags};
use crate::message::{CHUNK_BYTES, HAS_KIND, IS_STATE};
use bytes::{Buf, BufMut, BytesMut};
use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};
use evenkeel_partition::{Body, GroupMessage};
use evenkeel_paxos::{Anchor, MemberId, Message};
use evenkeel_storage::wal::record::{Payload, payload_bytes, read_operations};
use evenkeel_storage::{Entry, MetadataBytes, Operations};

const ACCEPT: u8 = 1;
const VOTE: u8 = 2;
const COMMIT: u8 = 3;
/// The longest record without entries.
pub(crate) const FIXED_BYTES_MAX: usize = 89;
const ENTRY_HEAD_BYTES: usize = 13;

/// An upper bound of the size of a message's record; `None` if the message needs its own frame.
pub(crate) fn bytes_max(message: &GroupMessage) -> Option<usize> {
    let Body::Consensus { message, entries, .. } = &message.body else { return None };
    let is_frequent =
        matches!(message, Message::Accept { .. } | Message::Accepted { .. } | Message::Commit { .. });
    let bytes = FIXED_BYTES_MAX + entries_bytes(entries);
    (is_frequent && bytes <= CHUNK_BYTES).then_some(bytes)
}

pub(crate) fn entries_bytes(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| ENTRY_HEAD_BYTES + payload_bytes(&entry.operations, &entry.metadata)).sum()
}

/// Appends a message for which [`bytes_max`] has a size.
pub(crate) fn write(out: &mut BytesMut, group: &GroupMessage) {
    match group.body {
        Body::Consensus {
            message: Message::Accept { ballot, generation, after, chosen },
            ref entries,
            end,
            ..
        } => {
            write_head(out, ACCEPT, group);
            write_ballot(out, ballot);
            out.put_u32_le(generation.0);
            write_anchor(out, after);
            out.put_u64_le(chosen.0);
            out.put_u128_le(end);
            out.put_u32_le(entries.len() as u32);
            for entry in entries {
                write_entry(out, entry);
            }
        }
        Body::Consensus { message: Message::Accepted { ballot, upto, epoch }, .. } => {
            write_head(out, VOTE, group);
            write_ballot(out, ballot);
            out.put_u64_le(upto.0);
            out.put_u64_le(epoch);
        }
        Body::Consensus { message: Message::Commit { chosen }, .. } => {
            write_head(out, COMMIT, group);
            write_anchor(out, chosen);
        }
        _ => unreachable!("other messages have their own frames"),
    }
}

fn write_head(out: &mut BytesMut, kind: u8, message: &GroupMessage) {
    out.put_u8(kind);
    out.put_u64_le(message.partition.0);
    out.put_u32_le(message.generation.0);
    out.put_u32_le(message.from.0);
    out.put_u32_le(message.to.0);
}

fn write_ballot(out: &mut BytesMut, ballot: Ballot) {
    out.put_u64_le(ballot.round);
    out.put_u32_le(ballot.replica);
}

fn write_anchor(out: &mut BytesMut, anchor: Anchor) {
    out.put_u64_le(anchor.slot.0);
    out.put_u128_le(anchor.checksum);
}

fn write_entry(out: &mut BytesMut, entry: &Entry) {
    let payload = Payload { operations: &entry.operations, metadata: &entry.metadata, shares_images: true };
    out.put_u64_le(entry.timestamp.0);
    out.put_u8(metadata_flags(entry));
    out.put_u32_le(payload.bytes() as u32);
    payload.emit(|part| out.extend_from_slice(part));
}

/// Takes a record from the front of `rest`.
pub(crate) fn read(rest: &mut &[u8]) -> Result<GroupMessage, CodecError> {
    let kind = rest.try_get_u8()?;
    let partition = PartitionId(rest.try_get_u64_le()?);
    let generation = Generation(rest.try_get_u32_le()?);
    let from = MemberId(rest.try_get_u32_le()?);
    let to = MemberId(rest.try_get_u32_le()?);
    let mut entries = Vec::new();
    let mut end = 0;
    let message = match kind {
        ACCEPT => {
            let ballot = read_ballot(rest)?;
            let generation = Generation(rest.try_get_u32_le()?);
            let after = read_anchor(rest)?;
            let chosen = Slot(rest.try_get_u64_le()?);
            end = rest.try_get_u128_le()?;
            let count = rest.try_get_u32_le()?;
            entries.reserve_exact((count as usize).min(rest.len() / ENTRY_HEAD_BYTES));
            for number in 1..=count {
                entries.push(read_entry(
                    rest,
                    Slot(after.slot.0.saturating_add(number.into())),
                    ballot,
                    chosen,
                )?);
            }
            Message::Accept { ballot, generation, after, chosen }
        }
        VOTE => Message::Accepted {
            ballot: read_ballot(rest)?,
            upto: Slot(rest.try_get_u64_le()?),
            epoch: rest.try_get_u64_le()?,
        },
        COMMIT => Message::Commit { chosen: read_anchor(rest)? },
        _ => return Err(CodecError::Record("kind")),
    };
    let body = Body::Consensus { message, votes: Vec::new(), entries, end, members: None };
    Ok(GroupMessage { partition, generation, from, to, body })
}

fn read_ballot(rest: &mut &[u8]) -> Result<Ballot, CodecError> {
    Ok(Ballot { round: rest.try_get_u64_le()?, replica: rest.try_get_u32_le()? })
}

fn read_anchor(rest: &mut &[u8]) -> Result<Anchor, CodecError> {
    Ok(Anchor { slot: Slot(rest.try_get_u64_le()?), checksum: rest.try_get_u128_le()? })
}

#[inline]
fn read_entry(rest: &mut &[u8], slot: Slot, ballot: Ballot, chosen: Slot) -> Result<Entry, CodecError> {
    let timestamp = Timestamp(rest.try_get_u64_le()?);
    let flags = rest.try_get_u8()?;
    if flags & !(IS_STATE | HAS_KIND) != 0 {
        return Err(CodecError::Note(flags));
    }
    let bytes = rest.try_get_u32_le()? as usize;
    let payload = rest.split_off(..bytes).ok_or(CodecError::Record("length"))?;
    let mut operations = Operations::new();
    let metadata =
        read_operations(payload, &mut operations).map_err(|fault| CodecError::Record(fault.what))?;
    operations.iter().try_for_each(check_operation)?;
    let metadata = MetadataBytes::from_slice(metadata);
    let lasting = flags & IS_STATE != 0;
    let has_kind = flags & HAS_KIND != 0;
    Ok(Entry { slot, ballot, timestamp, operations, metadata, lasting, has_kind, chosen: chosen.min(slot) })
}
