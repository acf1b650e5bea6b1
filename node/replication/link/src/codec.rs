//! Encodes and decodes messages between cores.
//!
//! Checksum and structure are verified earlier. This module validates semantics: that members can form a group,
//! operations match their entries, and keys and images have legal sizes. The partition checks that entries are the
//! chosen ones.

use super::{inspection, message as wire};
use crate::membership::{decode_members, encode_members};
use bytes::{Bytes, BytesMut};
use evenkeel_model::limits::ENCODED_KEY_BYTES_MAX;
use evenkeel_model::{Slot, Timestamp, item};
use evenkeel_partition::{
    Body, CoreMessage, GroupMessage, PieceDelta, SnapshotEnd, SnapshotPiece, WalReport,
};
use evenkeel_paxos::{EntryKind, Message, Support, Vote};
use evenkeel_storage::limits::FRAME_BYTES_MAX;
use evenkeel_storage::{DiskReport, Entry, Fullness, LogEnd, MetadataBytes, Operation};
use evenkeel_wire::{Frame, Kind, decode, encode, encode_into};
use rkyv::api::high::HighDeserializer;
use rkyv::{Archived, Deserialize, rancor};
use smallvec::SmallVec;
use std::rc::Rc;

/// A message with up to this many entries is encoded without allocating.
const INLINE_ENTRIES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    #[error(transparent)]
    Decode(#[from] evenkeel_wire::DecodeError),
    /// Members that cannot form a group.
    #[error("a message contains an invalid group membership")]
    Members,
    /// Operations that belong to no entry, or too few.
    #[error("a message carries {found} operations, and its entries have {expected}")]
    Operations {
        /// How many there are.
        found: usize,
        /// How many the entries announce.
        expected: u64,
    },
    /// Entry metadata in an unknown format.
    #[error("a message contains an entry with metadata flags {0:#04x}, which require a newer version")]
    Note(u8),
    /// A key or image of illegal size.
    #[error("a message contains a key or item of invalid size")]
    Size,
    /// A kind that no link carries.
    #[error("frame kind {0:#06x} is not a replication message")]
    Kind(u16),
    /// A record with this invalid field.
    #[error("a replication record has an invalid {0}")]
    Record(&'static str),
}

impl From<bytes::TryGetError> for CodecError {
    fn from(_: bytes::TryGetError) -> CodecError {
        CodecError::Record("length")
    }
}

pub fn encode_group(message: &GroupMessage) -> Bytes {
    evenkeel_wire::encode_with(&|to| {
        to.reserve(frame_bytes(message).unwrap_or(0));
        append_group(to, message);
    })
}

/// The size of the frame of an accept or an acknowledgement; `None` for messages with other attachments.
fn frame_bytes(message: &GroupMessage) -> Option<usize> {
    let Body::Consensus { votes, entries, members: None, .. } = &message.body else { return None };
    let of_operation = |wire::Operation { key, image }: wire::Operation<'_>| {
        size_of::<wire::ArchivedOperation<'_>>() + key.len() + image.map_or(0, <[u8]>::len)
    };
    let of_entry = |entry: &Entry| {
        let operations: usize = entry.operations.iter().map(operation).map(of_operation).sum();
        size_of::<wire::ArchivedEntry<'_>>() + entry.metadata.len() + operations
    };
    let fixed = evenkeel_wire::HEADER_BYTES + size_of::<wire::ArchivedGroup<'_>>();
    votes.is_empty().then(|| fixed + entries.iter().map(of_entry).sum::<usize>())
}

/// Appends the frame of a message between group members.
fn append_group(to: &mut BytesMut, message: &GroupMessage) {
    let head = head(message);
    match &message.body {
        Body::Consensus { message, votes, entries, end, members } => {
            let mut heads = SmallVec::<[_; INLINE_ENTRIES]>::new();
            heads.extend(entries.iter().map(entry));
            let mut operations = SmallVec::<[_; INLINE_ENTRIES]>::new();
            operations.extend(entries.iter().flat_map(|entry| &entry.operations).map(operation));
            let agreement = wire::ConsensusMessage {
                message: *message,
                votes,
                operations: &operations,
                entries: &heads,
                end: *end,
                members: members.as_ref().map(encode_members),
            };
            encode_into(to, &wire::Group { head, body: wire::GroupBody::Consensus(agreement) }, 0, 0)
        }
        Body::PieceRequest { base, number } => {
            let wanted = wire::PieceRequest { base: *base, number: *number, after: None };
            encode_into(to, &wire::Group { head, body: wire::GroupBody::PieceRequest(wanted) }, 0, 0)
        }
        Body::DeltaRequest { since } => {
            encode_into(to, &wire::Group { head, body: wire::GroupBody::DeltaRequest(*since) }, 0, 0)
        }
        Body::Piece(piece @ SnapshotPiece { delta, .. }) => {
            let last =
                piece.last.as_ref().map(|end| wire::PieceEnd { timestamp: end.timestamp, state: &end.state });
            let piece = wire::SnapshotPiece {
                base: piece.base,
                number: piece.number,
                items: piece.items.iter().map(operation).collect(),
                last,
            };
            let body = match *delta {
                Some(PieceDelta { since, ref unchanged, content_hash }) => {
                    wire::GroupBody::DeltaPiece(piece, wire::PieceDelta { since, unchanged, content_hash })
                }
                None => wire::GroupBody::Piece(piece),
            };
            encode_into(to, &wire::Group { head, body }, 0, 0)
        }
        body => encode_into(to, &wire::Inspection { head, finding: inspection::finding(body) }, 0, 0),
    }
}

/// Encodes a support heartbeat with as many group announcements as fit in `bytes_max`. Returns the rest as separate
/// messages.
pub fn encode_support(
    support: &Support,
    chosen: Vec<GroupMessage>,
    bytes_max: usize,
) -> (Bytes, Vec<GroupMessage>) {
    let mut fitting = Vec::with_capacity(chosen.len());
    let mut others = Vec::new();
    let room = bytes_max.saturating_sub(SUPPORT_BYTES) / size_of::<wire::ArchivedGroupChosen>();
    for message in chosen {
        match &message.body {
            Body::Consensus { message: Message::Commit { chosen }, .. } if fitting.len() < room => {
                fitting.push(wire::GroupChosen { group: head(&message), chosen: *chosen });
            }
            _ => others.push(message),
        }
    }
    let message = wire::CoreSupport { support: *support, chosen: fitting };
    (encode(&message, 0, 0), others)
}

pub fn encode_wal_report(report: WalReport) -> Bytes {
    let end = |LogEnd { session, frame }| wire::LogEnd { run: session, frame };
    let report = match report {
        WalReport::Question { session } => wire::WalReport::Question(session),
        WalReport::Answer { session, known } => wire::WalReport::Answer(session, known.map(end)),
        WalReport::Report(known) => wire::WalReport::Report(end(known)),
    };
    encode(&report, 0, 0)
}

pub fn encode_disk_space(report: DiskReport) -> Bytes {
    let fullness = match report.fullness {
        Fullness::HasSpace => 0,
        Fullness::Full => 1,
        Fullness::RejectsUpstream => 2,
        Fullness::RejectsStreamKeys => 3,
    };
    encode(&wire::DiskSpace { fullness, room_bytes: report.available_bytes }, 0, 0)
}

pub fn encode_slow_drive(latency_ns: u64) -> Bytes {
    encode(&wire::SlowDrive { latency_ns }, 0, 0)
}

fn read_disk_space(report: &wire::ArchivedDiskSpace) -> DiskReport {
    let fullness = match report.fullness {
        0 => Fullness::HasSpace,
        1 => Fullness::Full,
        2 => Fullness::RejectsUpstream,
        _ => Fullness::RejectsStreamKeys,
    };
    DiskReport { fullness, available_bytes: report.room_bytes.as_ref().map(|&bytes| bytes.into()) }
}

fn read_wal_report(report: &wire::ArchivedWalReport) -> WalReport {
    let end = |end: &wire::ArchivedLogEnd| LogEnd { session: end.run.into(), frame: end.frame.into() };
    match report {
        wire::ArchivedWalReport::Question(session) => WalReport::Question { session: (*session).into() },
        wire::ArchivedWalReport::Answer(session, known) => {
            WalReport::Answer { session: (*session).into(), known: known.as_ref().map(end) }
        }
        wire::ArchivedWalReport::Report(known) => WalReport::Report(end(known)),
    }
}

/// Size of a support frame without group announcements.
const SUPPORT_BYTES: usize = evenkeel_wire::HEADER_BYTES + size_of::<wire::ArchivedCoreSupport>();

/// Appends the messages of a frame. After an error, the link must be closed and the messages discarded.
pub fn decode_frame(frame: &Frame, messages: &mut Vec<CoreMessage>) -> Result<(), CodecError> {
    if frame.header.kind != Kind::Records as u16 {
        return decode_message(frame).map(|message| messages.push(message));
    }
    let mut rest = &frame.body[..];
    while !rest.is_empty() {
        messages.push(CoreMessage::Group(crate::record::read(&mut rest)?));
    }
    Ok(())
}

/// The message that has a frame to itself.
pub fn decode_message(frame: &Frame) -> Result<CoreMessage, CodecError> {
    match Kind::from_number(frame.header.kind) {
        Some(Kind::CoreSupport) => Ok(read_support(decode::<wire::CoreSupport>(frame)?)),
        Some(Kind::Group) => Ok(CoreMessage::Group(read_group(decode::<wire::Group>(frame)?)?)),
        Some(Kind::WalReport) => Ok(CoreMessage::Log(read_wal_report(decode::<wire::WalReport>(frame)?))),
        Some(Kind::DiskSpace) => {
            Ok(CoreMessage::DiskSpace(read_disk_space(decode::<wire::DiskSpace>(frame)?)))
        }
        Some(Kind::SlowDrive) => {
            Ok(CoreMessage::SlowDrive { latency_ns: decode::<wire::SlowDrive>(frame)?.latency_ns.into() })
        }
        Some(Kind::Inspection) => {
            let inspection = decode::<wire::Inspection>(frame)?;
            let body = inspection::read(&inspection.finding).ok_or(CodecError::Size)?;
            Ok(CoreMessage::Group(read_head(&inspection.head, body)))
        }
        _ => Err(CodecError::Kind(frame.header.kind)),
    }
}

fn head(message: &GroupMessage) -> wire::GroupHead {
    wire::GroupHead {
        partition: message.partition,
        generation: message.generation,
        from: message.from,
        to: message.to,
    }
}

fn entry(entry: &Entry) -> wire::Entry<'_> {
    wire::Entry {
        slot: entry.slot,
        ballot: entry.ballot,
        timestamp: entry.timestamp,
        chosen: entry.chosen,
        operations: u32::try_from(entry.operations.len()).expect("an entry has less than 2^32 operations"),
        meta_flags: metadata_flags(entry),
        note: &entry.metadata,
    }
}

pub fn metadata_flags(entry: &Entry) -> u8 {
    (u8::from(entry.lasting) * wire::IS_STATE) | (u8::from(entry.has_kind) * wire::HAS_KIND)
}

fn operation(operation: &Operation) -> wire::Operation<'_> {
    match operation {
        Operation::Put { key, image } => wire::Operation { key, image: Some(image) },
        Operation::Delete { key } => wire::Operation { key, image: None },
    }
}

/// Deserializes a consensus value.
fn native<T>(archived: &impl Deserialize<T, HighDeserializer<rancor::Panic>>) -> T {
    let Ok(value) = rkyv::deserialize::<T, rancor::Panic>(archived);
    value
}

fn read_support(support: &wire::ArchivedCoreSupport) -> CoreMessage {
    let chosen = support.chosen.iter().map(|group| {
        let message = Message::Commit { chosen: native(&group.chosen) };
        read_head(&group.group, plain(message))
    });
    CoreMessage::Support { support: native(&support.support), chosen: chosen.collect() }
}

fn plain(message: Message) -> Body {
    Body::Consensus { message, votes: Vec::new(), entries: Vec::new(), end: 0, members: None }
}

fn read_head(head: &wire::ArchivedGroupHead, body: Body) -> GroupMessage {
    GroupMessage {
        partition: (&head.partition).into(),
        generation: (&head.generation).into(),
        from: native(&head.from),
        to: native(&head.to),
        body,
    }
}

fn read_group(group: &wire::ArchivedGroup<'_>) -> Result<GroupMessage, CodecError> {
    let body = match &group.body {
        wire::ArchivedGroupBody::Consensus(agreement) => read_consensus(agreement)?,
        wire::ArchivedGroupBody::PieceRequest(wanted) => {
            Body::PieceRequest { base: wanted.base.as_ref().map(Slot::from), number: wanted.number.into() }
        }
        wire::ArchivedGroupBody::Piece(piece) => read_piece(piece, None)?,
        wire::ArchivedGroupBody::DeltaRequest(since) => Body::DeltaRequest { since: since.into() },
        wire::ArchivedGroupBody::DeltaPiece(piece, delta) => read_piece(piece, Some(delta))?,
    };
    Ok(read_head(&group.head, body))
}

fn read_piece(
    piece: &wire::ArchivedSnapshotPiece<'_>,
    delta: Option<&wire::ArchivedPieceDelta<'_>>,
) -> Result<Body, CodecError> {
    Ok(Body::Piece(SnapshotPiece {
        base: native(&piece.base),
        number: piece.number.into(),
        items: piece.items.iter().map(read_operation).collect::<Result<_, _>>()?,
        delta: delta.map(|delta| PieceDelta {
            since: (&delta.since).into(),
            unchanged: delta.unchanged.iter().map(|&fingerprint| fingerprint.into()).collect(),
            content_hash: delta.content_hash.into(),
        }),
        last: piece.last.as_ref().map(|end| SnapshotEnd {
            timestamp: Timestamp::from(&end.timestamp),
            state: Rc::from(&*end.state),
        }),
    }))
}

fn read_consensus(agreement: &wire::ArchivedConsensusMessage<'_>) -> Result<Body, CodecError> {
    let members = agreement
        .members
        .as_ref()
        .map(|members| decode_members(members).ok_or(CodecError::Members))
        .transpose()?;
    let message: Message = native(&agreement.message);
    if let Message::Promise { configuration, .. } | Message::Begin { configuration, .. } = &message
        && members.as_ref().is_none_or(|members| members.configuration != *configuration)
    {
        return Err(CodecError::Members);
    }
    Ok(Body::Consensus {
        message,
        votes: agreement.votes.iter().map(read_vote).collect::<Result<_, _>>()?,
        entries: read_entries(agreement)?,
        end: agreement.end.into(),
        members,
    })
}

fn read_entries(agreement: &wire::ArchivedConsensusMessage<'_>) -> Result<Vec<Entry>, CodecError> {
    let expected: u64 = agreement.entries.iter().map(|entry| u64::from(u32::from(entry.operations))).sum();
    let found = agreement.operations.len();
    if found as u64 != expected {
        return Err(CodecError::Operations { found, expected });
    }
    let mut operations = agreement.operations.iter();
    let mut entries = Vec::with_capacity(agreement.entries.len());
    for entry in agreement.entries.iter() {
        if entry.meta_flags & !(wire::IS_STATE | wire::HAS_KIND) != 0 {
            return Err(CodecError::Note(entry.meta_flags));
        }
        let own = operations.by_ref().take(u32::from(entry.operations) as usize);
        entries.push(Entry {
            slot: (&entry.slot).into(),
            ballot: (&entry.ballot).into(),
            timestamp: (&entry.timestamp).into(),
            operations: own.map(read_operation).collect::<Result<_, _>>()?,
            metadata: MetadataBytes::from_slice(&entry.note),
            lasting: entry.meta_flags & wire::IS_STATE != 0,
            has_kind: entry.meta_flags & wire::HAS_KIND != 0,
            chosen: (&entry.chosen).into(),
        });
    }
    Ok(entries)
}

fn check_key(key: &[u8]) -> Result<(), CodecError> {
    if (1..=ENCODED_KEY_BYTES_MAX).contains(&key.len()) { Ok(()) } else { Err(CodecError::Size) }
}

pub fn check_operation(operation: &Operation) -> Result<(), CodecError> {
    match operation {
        // A follower accepts every row that the leader's WAL does. A change record is larger than its item.
        Operation::Put { image, .. } if !(item::HEADER_BYTES..=FRAME_BYTES_MAX).contains(&image.len()) => {
            Err(CodecError::Size)
        }
        Operation::Put { key, .. } | Operation::Delete { key } => check_key(key),
    }
}

fn read_operation(operation: &wire::ArchivedOperation<'_>) -> Result<Operation, CodecError> {
    let key = Rc::from(&*operation.key);
    let operation = match operation.image.as_deref() {
        Some(image) => Operation::Put { key, image: Rc::from(image) },
        None => Operation::Delete { key },
    };
    check_operation(&operation).map(|()| operation)
}

fn read_vote(vote: &Archived<Vote>) -> Result<Vote, CodecError> {
    let vote: Vote = native(vote);
    match &vote.kind {
        EntryKind::Swap(configuration) if !configuration.is_possible() => Err(CodecError::Members),
        _ => Ok(vote),
    }
}
