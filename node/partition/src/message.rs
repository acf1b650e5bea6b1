//! What cores say to each other about their groups, as typed values.
//!
//! An [`Outbox`] turns them into bytes and delivers them. They may be lost, repeated and reordered; the receiver checks
//! what they carry.

use crate::format::membership::Membership;
use crate::hub::witness::LogWord;
use evenkeel_model::{Generation, PartitionId, Place, Slot, Timestamp};
use evenkeel_paxos::{Anchor, MemberId, Message, Support, Vote};
use evenkeel_storage::space::{PageKind, PageReference, RootReference};
use evenkeel_storage::{Entry, Mark, Operation};
use std::rc::Rc;

/// The way out of a core.
pub trait Outbox {
    /// Sends a message to another core, some time later. It must not call back before it returns.
    fn send(&self, to: Place, message: CoreMessage);

    /// Sends a core the entries that another one was sent last, if the two messages differ only in the member that they
    /// are for; returns whether it did. `outline` is the message without its entries, which its anchor and its `end`
    /// identify.
    fn repeat(&self, _to: Place, _outline: &GroupMessage) -> bool {
        false
    }

    /// Whether the log of a core is known to be in a version that can have a last entry.
    fn reads_splits(&self, _to: Place) -> bool {
        true
    }

    /// Whether a core is known to understand what a log says of its table and of transactions. Programs of the release
    /// before do not.
    fn reads_duties(&self, _to: Place) -> bool {
        true
    }
}

/// A message from one core to another.
#[derive(Clone, Debug)]
pub enum CoreMessage {
    /// Support, sent once a period, together with what groups led by the sender have chosen.
    Support {
        /// The support.
        support: Support,
        /// For members on the receiving core.
        chosen: Vec<GroupMessage>,
    },
    /// About one group.
    Group(GroupMessage),
    /// About the log of one of them.
    Log(LogWord),
}

/// A message from one member of a group to another.
#[derive(Clone, Debug)]
pub struct GroupMessage {
    /// The partition.
    pub partition: PartitionId,
    /// Its life.
    pub generation: Generation,
    /// Who sends.
    pub from: MemberId,
    /// To whom.
    pub to: MemberId,
    /// What.
    pub body: Body,
}

/// What one member of a group says to another.
#[derive(Clone, Debug)]
pub enum Body {
    /// Consensus.
    Consensus {
        /// The message.
        message: Message,
        /// The entries that a promise speaks of, without payload.
        votes: Vec<Vote>,
        /// The entries to be appended, which follow the message's anchor.
        entries: Vec<Entry>,
        /// The chained checksum of the last of them. If this tells a log replica where to begin, and the state comes in a
        /// [`Piece`] without items, the checksum of the entry before.
        end: u128,
        /// Where the members of a configuration in the message live.
        members: Option<Membership>,
    },
    /// The next piece of a snapshot is wanted.
    PieceWanted {
        /// The last slot of the snapshot it belongs to; nothing for a new snapshot. `u64::MAX` announces instead that
        /// the sender may have `number` bytes of pieces in flight.
        base: Option<Slot>,
        /// The number of the piece, from 0.
        number: u64,
        /// The last key of the piece before. Only senders of earlier releases need it.
        after: Option<Rc<[u8]>>,
    },
    /// A piece of a snapshot.
    Piece(Piece),
    /// The sender's content is damaged. Repeated as long as that is so.
    Damaged,
    /// Asks the receiver what it held at its last mark, and tells it to keep the trees of the next marks, or to keep
    /// none.
    MarkWanted {
        /// Whether trees are to be kept.
        keep: bool,
    },
    /// What the sender held at its last mark.
    Marked(Marked),
    /// A page of a tree that the receiver keeps is wanted.
    PageWanted {
        /// Which one.
        page: PageReference,
        /// What kind of page it is.
        kind: PageKind,
    },
    /// The bytes of such a page.
    Page(Rc<[u8]>),
    /// The receiver's content differs from that of most members; it must copy it again.
    Differs,
    /// Two members with trees hold the log durably up to here. A log replica may let go of that much.
    Held {
        /// The last such slot.
        upto: Slot,
    },
    /// The sender, a log replica, holds much that it may not let go of yet.
    Crowded {
        /// It has let go of everything up to here.
        behind: Slot,
        /// How many bytes it holds.
        bytes: u64,
        /// How many it should hold at most.
        bytes_max: u64,
    },
}

/// What a member held at a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marked {
    /// The mark, and the sum of the content.
    pub mark: Mark,
    /// Its tree, if that is kept and not empty.
    pub root: Option<RootReference>,
    /// Up to this slot no other mark can become its last one.
    pub passed: Slot,
}

/// A piece of a snapshot.
#[derive(Clone, Debug)]
pub struct Piece {
    /// The last entry in the snapshot.
    pub base: Anchor,
    /// The number of the piece, from 0.
    pub number: u64,
    /// Items, as puts, in key order.
    pub items: Vec<Operation>,
    /// With the last piece, what else the partition knows as of the base.
    pub last: Option<SnapshotEnd>,
}

/// What ends a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotEnd {
    /// The greatest timestamp of an entry up to the base.
    pub timestamp: Timestamp,
    /// Members, outcomes, settings and duties, as they are written down.
    pub state: Rc<[u8]>,
}
