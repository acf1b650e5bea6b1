//! Typed replication messages between cores.
//!
//! An [`Outbox`] serializes and delivers them. They may be lost, duplicated and reordered, and the receiver validates
//! them.

use crate::format::membership::Membership;
use crate::hub::witness::WalReport;
use evenkeel_model::{Generation, PartitionId, ShardAddr, Slot, TableId, Timestamp};
use evenkeel_paxos::{Anchor, MemberId, Message, Support, Vote};
use evenkeel_storage::space::{PageKind, PageReference, RootReference};
use evenkeel_storage::tree::DividedRange;
use evenkeel_storage::{ConsistencyPoint, DiskReport, Entry, Operation};
use std::rc::Rc;
use std::time::Duration;

/// A core's outgoing transport.
pub trait Outbox {
    /// Queues a message for another core. Must not call back before returning.
    fn send(&self, to: ShardAddr, message: CoreMessage);

    /// The same within a table's share of the link.
    fn send_for(&self, _table: TableId, to: ShardAddr, message: CoreMessage) {
        self.send(to, message);
    }

    /// About how long a new entry of a table would wait for the link to a core.
    fn backlog(&self, _to: ShardAddr, _table: TableId) -> Duration {
        Duration::ZERO
    }

    /// Whether an entry has waited for the link to a core at some time after `since_ns`. Brief waits may be omitted.
    fn has_delayed(&self, _to: ShardAddr, _partition: PartitionId, _slot: Slot, _since_ns: u64) -> bool {
        false
    }

    /// The measured round trip to a core in another region. Timeouts follow it; leases never do.
    fn long_round_trip(&self, _to: ShardAddr) -> Option<Duration> {
        None
    }

    /// Reuses the entries last sent to another core, if the messages differ only in their recipient. Returns whether it
    /// did. `outline` is the message without its entries, which its anchor and `end` identify.
    fn repeat(&self, _to: ShardAddr, _outline: &GroupMessage) -> bool {
        false
    }

    /// Closes the link to a core, if any. The next message opens it again.
    fn release(&self, _to: ShardAddr) {}

    /// The WAL version that a core has adopted, if its link has reported one.
    fn wal_version(&self, _of: ShardAddr) -> Option<u16> {
        None
    }
}

#[derive(Clone, Debug)]
pub enum CoreMessage {
    /// The periodic lease heartbeat, with the chosen slots of groups led by the sender.
    Support {
        support: Support,
        /// For members on the receiving core.
        chosen: Vec<GroupMessage>,
    },
    Group(GroupMessage),
    /// A message of the stale-disk check.
    Log(WalReport),
    /// How full the sender's disk is.
    DiskSpace(DiskReport),
    /// How long the sender's WAL writes take, while they are slow.
    SlowDrive {
        latency_ns: u64,
    },
}

/// A message from one member of a group to another.
#[derive(Clone, Debug)]
pub struct GroupMessage {
    pub partition: PartitionId,
    pub generation: Generation,
    pub from: MemberId,
    pub to: MemberId,
    pub body: Body,
}

#[derive(Clone, Debug)]
pub enum Body {
    Consensus {
        message: Message,
        /// The entries that a promise refers to, without payloads.
        votes: Vec<Vote>,
        /// The entries to be appended, which follow the message's anchor.
        entries: Vec<Entry>,
        /// The chained checksum of the last entry. When resetting a log replica whose state comes in an empty
        /// [`SnapshotPiece`], the checksum of the entry before its new start.
        end: u128,
        /// The addresses for a configuration in the message.
        members: Option<Membership>,
    },
    /// Requests the next piece of a snapshot.
    PieceRequest {
        /// The snapshot's last slot; `None` requests a new snapshot. `u64::MAX` instead announces that the sender may
        /// have `number` bytes of pieces in flight.
        base: Option<Slot>,
        /// The number of the piece, from 0.
        number: u64,
    },
    /// Requests the first piece of a new, incremental snapshot.
    DeltaRequest {
        /// The requester has the data as of this slot.
        since: Slot,
    },
    Piece(SnapshotPiece),
    /// The sender's content is damaged. Repeated as long as that is so.
    Damaged,
    /// Requests the receiver's digest at its last consistency point, and sets whether it retains the trees of later
    /// ones.
    DigestRequest {
        /// Whether trees are to be kept.
        keep: bool,
    },
    /// The sender's digest at its last consistency point.
    Digest(ConsistencyDigest),
    /// Requests a page of a retained tree.
    PageWanted {
        page: PageReference,
        kind: PageKind,
    },
    /// The bytes of such a page.
    Page(Rc<[u8]>),
    /// Requests the hashes of a range at a consistency point, which the receiver may not have reached yet.
    HashRequest {
        point: Slot,
        range: Rc<DividedRange>,
    },
    /// The hash of each of its parts; `None` if the sender has skipped the point, or could not read the range.
    Hashes {
        point: Slot,
        hashes: Option<Rc<[u128]>>,
    },
    /// The receiver's data differs from the majority's, and it must rebuild from a snapshot.
    Differs,
    /// Two storage replicas hold the log durably up to here, so a log replica may trim that far.
    Held {
        /// The last such slot.
        upto: Slot,
    },
    /// The sender, a log replica, has a large backlog that it cannot trim yet.
    Crowded {
        /// It has trimmed up to here.
        behind: Slot,
        /// How many bytes it holds.
        bytes: u64,
        /// How many it should hold at most.
        bytes_max: u64,
    },
    /// The sender, a follower, reports its memtable space.
    Space {
        /// How many more bytes it can take; `None` if it has plenty again.
        bytes: Option<u64>,
    },
}

/// A replica's digest at a consistency point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsistencyDigest {
    /// The consistency point and content hash.
    pub point: ConsistencyPoint,
    /// Its tree, if that is kept and not empty.
    pub root: Option<RootReference>,
    /// No other consistency point up to this slot can become its latest.
    pub passed: Slot,
}

#[derive(Clone, Debug)]
pub struct SnapshotPiece {
    /// The last entry in the snapshot.
    pub base: Anchor,
    /// The number of the piece, from 0.
    pub number: u64,
    /// Items, as puts, in key order.
    pub items: Vec<Operation>,
    /// In an incremental snapshot, the items that are left out.
    pub delta: Option<PieceDelta>,
    /// On the last piece, the partition's other state as of the base.
    pub last: Option<SnapshotEnd>,
}

impl SnapshotPiece {
    /// Its approximate size in a message.
    pub fn bytes(&self) -> u64 {
        let items = self.items.iter().map(|item| match item {
            Operation::Put { key, image } => key.len() + image.len(),
            Operation::Delete { key } => key.len(),
        });
        let unchanged = self.delta.as_ref().map_or(0, |delta| size_of_val(&delta.unchanged[..]));
        (items.sum::<usize>() + unchanged + self.last.as_ref().map_or(0, |end| end.state.len())) as u64
    }
}

/// The part of a piece that the receiver takes from its own data.
#[derive(Clone, Debug)]
pub struct PieceDelta {
    /// The slot of the receiver's data.
    pub since: Slot,
    /// The low bits of the hash of each item that is unchanged since then, in key order.
    pub unchanged: Vec<u32>,
    /// The sum of the hashes of all items of the piece, changed or not.
    pub content_hash: u128,
}

/// The trailer of a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotEnd {
    /// The greatest timestamp of an entry up to the base.
    pub timestamp: Timestamp,
    /// The encoded membership, write outcomes, settings and table features.
    pub state: Rc<[u8]>,
}
