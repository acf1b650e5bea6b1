//! Wire format of the replication messages between cores.
//!
//! Except for [`Join`], they are one-way. Each may be lost, duplicated or reordered, which consensus tolerates. A
//! message larger than [`CHUNK_BYTES`] is sent in [`Chunk`]s, so that it does not block other groups. Consensus types
//! are serialized directly: changing them changes the format and requires a new version of
//! [`LINKS`](evenkeel_wire::frame::LINKS).

use super::inspection::Finding;
use evenkeel_model::{Ballot, Generation, PartitionId, ShardAddr, ShardId, Slot, Timestamp};
use evenkeel_paxos::{Anchor, MemberId, Message, Support, Vote};
use evenkeel_wire::message::{Members, NodeAddress};
use rkyv::with::{InlineAsBox, Map};
use rkyv::{Archive, Serialize};

/// Larger bodies are sent in chunks of at most this size. It fits a busy group's batch, about fifty 1 KB items, because
/// chunking costs an extra copy and checksum on each side.
pub const CHUNK_BYTES: usize = 64 * 1024;

/// Opens a link between two cores and identifies the sender. Follows the connection handshake.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Join {
    /// The sender's node and address.
    pub node: NodeAddress,
    pub shard: ShardId,
    /// The target shard.
    pub wanted: ShardAddr,
    /// The lowest log entry version that the sender reads.
    pub log_version_min: u16,
    /// The sender's WAL format version.
    pub log_version: u16,
}

/// The response to [`Join`]: the link carries messages from now on, in both directions.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Joined {
    /// The node that answers, and where it listens.
    pub node: NodeAddress,
    /// The negotiated log entry version.
    pub log_version: u16,
}

/// The periodic support heartbeat between two cores, sent as a datagram.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CoreSupport {
    pub support: Support,
    /// What groups led by the sender have chosen lately.
    pub chosen: Vec<GroupChosen>,
}

/// What one group has chosen.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct GroupChosen {
    /// The group, its generation, the sender and the receiver.
    pub group: GroupHead,
    /// The last chosen entry.
    pub chosen: Anchor,
}

/// The group of a message, its sender and its receiver.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct GroupHead {
    pub partition: PartitionId,
    pub generation: Generation,
    pub from: MemberId,
    pub to: MemberId,
}

/// A message from one member of a group to another.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Group<'a> {
    pub head: GroupHead,
    pub body: GroupBody<'a>,
}

#[derive(Archive, Serialize, Clone, Debug)]
pub enum GroupBody<'a> {
    Consensus(ConsensusMessage<'a>),
    /// Asks for the next piece of a snapshot.
    PieceRequest(PieceRequest<'a>),
    Piece(SnapshotPiece<'a>),
    /// Requests a snapshot of the changes after this slot.
    DeltaRequest(Slot),
    /// A piece of such a snapshot.
    DeltaPiece(SnapshotPiece<'a>, PieceDelta<'a>),
}

/// The items that a piece of an incremental snapshot leaves out.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PieceDelta<'a> {
    /// The slot of the receiver's data.
    pub since: Slot,
    /// The fingerprints of the unchanged items.
    #[rkyv(with = InlineAsBox)]
    pub unchanged: &'a [u32],
    /// The content hash of the piece, including these items.
    pub content_hash: u128,
}

/// A consensus message and its attachments.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ConsensusMessage<'a> {
    pub message: Message,
    /// The entries that a promise reports, without payload.
    #[rkyv(with = InlineAsBox)]
    pub votes: &'a [Vote],
    /// The entries to be appended.
    #[rkyv(with = InlineAsBox)]
    pub entries: &'a [Entry<'a>],
    /// The operations of all entries, one entry after the other.
    #[rkyv(with = InlineAsBox)]
    pub operations: &'a [Operation<'a>],
    /// The chained checksum of the last entry.
    pub end: u128,
    /// The members of the configuration in the message, if there is one, and where they live.
    pub members: Option<Members>,
}

/// A message between members about the state of their content.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Inspection {
    pub head: GroupHead,
    pub finding: Finding,
}

/// A message between cores about their WAL positions.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub enum WalReport {
    /// Asks what the receiver knows of the sender's WAL, which has this session id.
    Question(u64),
    /// The request's session id, and the receiver's WAL position as the sender knows it.
    Answer(u64, Option<LogEnd>),
    /// The sender's WAL position.
    Report(LogEnd),
}

/// A WAL position.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct LogEnd {
    /// A random id chosen at each start.
    pub run: u64,
    /// The last durable frame.
    pub frame: u64,
}

/// Flag: the entry metadata is the state from this entry on.
pub const IS_STATE: u8 = 1;
/// Flag: the entry metadata starts with its kind and version.
pub const HAS_KIND: u8 = 2;

/// A log entry without its operations.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Entry<'a> {
    pub slot: Slot,
    /// The ballot it was accepted under.
    pub ballot: Ballot,
    pub timestamp: Timestamp,
    /// Up to where the log was known to be chosen.
    pub chosen: Slot,
    /// How many operations it has.
    pub operations: u32,
    /// Entry metadata flags: [`IS_STATE`] and [`HAS_KIND`].
    pub meta_flags: u8,
    /// The entry metadata.
    #[rkyv(with = InlineAsBox)]
    pub note: &'a [u8],
}

/// A change of one item.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Operation<'a> {
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The stored item; `None` for a delete.
    #[rkyv(with = Map<InlineAsBox>)]
    pub image: Option<&'a [u8]>,
}

#[derive(Archive, Serialize, Clone, Debug)]
pub struct PieceRequest<'a> {
    /// The snapshot's last slot; `None` to start a new snapshot.
    pub base: Option<Slot>,
    /// The number of the piece, from 0.
    pub number: u64,
    /// Unused. Release 0.4.0 sends a key here, and reads none.
    #[rkyv(with = Map<InlineAsBox>)]
    pub after: Option<&'a [u8]>,
}

#[derive(Archive, Serialize, Clone, Debug)]
pub struct SnapshotPiece<'a> {
    /// The last entry in the snapshot.
    pub base: Anchor,
    /// The number of the piece, from 0.
    pub number: u64,
    /// Items, as puts, in key order.
    pub items: Vec<Operation<'a>>,
    /// In the last piece, the partition's other state as of the snapshot.
    pub last: Option<PieceEnd<'a>>,
}

/// A snapshot's trailer.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PieceEnd<'a> {
    /// The greatest entry timestamp in the snapshot.
    pub timestamp: Timestamp,
    /// Encoded members, write outcomes, settings and table features.
    #[rkyv(with = InlineAsBox)]
    pub state: &'a [u8],
}

/// A part of the body of a [`Group`] message; the parts of one come in order.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Chunk<'a> {
    /// The number of the message; the sender uses each number once on a link.
    pub message: u64,
    /// Bytes of the whole body.
    pub body_bytes: u32,
    /// Where this part begins.
    pub offset: u32,
    #[rkyv(with = InlineAsBox)]
    pub part: &'a [u8],
}

/// A cumulative acknowledgement of chunks.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct ChunksTaken {
    /// Chunk bytes received since the link was established.
    pub bytes: u64,
}

/// The sender has no CPU headroom.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct NoRoom {}

/// How full the sender's disk is.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct DiskSpace {
    /// A [`Fullness`](evenkeel_storage::Fullness), from 0 for a disk with space. An unknown value reads as the highest.
    pub fullness: u8,
    /// The bytes that it can still take; `None` if there is plenty.
    pub room_bytes: Option<u64>,
}

/// How long the sender's WAL writes take, while they are slow.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct SlowDrive {
    pub latency_ns: u64,
}

evenkeel_wire::messages! {
    Join, Joined, CoreSupport, Group<'_>, Inspection, WalReport, Chunk<'_>, ChunksTaken, NoRoom, DiskSpace,
    SlowDrive,
}

// A larger variant would change the layout of all group messages.
const _: () = assert!(size_of::<ArchivedGroupBody<'_>>() == 1 + size_of::<ArchivedConsensusMessage<'_>>());
const _: () = assert!(CHUNK_BYTES * 2 < evenkeel_wire::BODY_BYTES_MAX);
