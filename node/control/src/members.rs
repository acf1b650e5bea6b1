//! The way from the control plane to the members of groups on other shards.
//!
//! A node sends requests over its connections. Whoever receives one carries it out by the functions of
//! [`orders`](crate::orders).

use evenkeel_model::{PartitionId, Place};
use evenkeel_partition::Membership;
use evenkeel_paxos::MemberId;
use evenkeel_wire::message::{
    ArchiveState, ArchiveUpTo, AskFeed, BeginWithContent, CreatePartition, DropPartition, FeedState,
    GrowGroup, Parted, PartitionState, PassLead, RenewDuties, RenewSettings, ReplaceMember, SplitPartition,
    TakeBack,
};
use std::future::ready;
use std::pin::Pin;

/// Why a call to another shard failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// Nobody has said where the shard is.
    #[error("{place} is not known to be part of the cluster")]
    Unknown {
        /// The shard.
        place: Place,
    },
    /// The connection could not be made, or was lost before the answer.
    #[error("{place} cannot be reached: {reason}")]
    Unreachable {
        /// The shard.
        place: Place,
        /// What happened.
        reason: String,
    },
    /// The shard is carrying an order out, or cannot begin yet.
    #[error("{place} is not done yet: {message}")]
    UnderWay {
        /// The shard.
        place: Place,
        /// How far it is, or why it cannot begin.
        message: String,
    },
    /// The shard answered with a refusal.
    #[error("{place} refused: {message}")]
    Refused {
        /// The shard.
        place: Place,
        /// What it said.
        message: String,
    },
}

/// What a member says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// Which one it is.
    pub member: MemberId,
    /// Whether it is sure that it leads.
    pub leased: bool,
    /// How many items it holds; an estimate, and 0 if it keeps only the log.
    pub items: u64,
    /// The greatest timestamp in its log.
    pub timestamp: evenkeel_model::Timestamp,
    /// The members of its group, as far as it knows.
    pub members: Membership,
}

/// The answer of another shard, once it is there. It comes within a limited time, or is an error.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, CallError>> + 'a>>;

/// Has members on other shards made, dropped and replaced, and asks them. Each order may be repeated. An order that
/// takes long is refused until it is carried out, and goes on meanwhile.
pub trait Members {
    /// Has a member made; durable when the answer comes.
    fn make_member<'a>(&'a self, at: Place, order: &'a CreatePartition<'a>) -> Reply<'a, ()>;

    /// Has a member dropped with all it holds; durable when the answer comes.
    fn drop_member<'a>(&'a self, at: Place, order: &'a DropPartition) -> Reply<'a, ()>;

    /// Has the leader of a group put a new member in the place of another. Refused until that is done.
    fn replace_member<'a>(&'a self, at: Place, order: &'a ReplaceMember) -> Reply<'a, ()>;

    /// Has the only member of a group take in two more. Refused until that is done.
    fn grow_group<'a>(&'a self, at: Place, order: &'a GrowGroup) -> Reply<'a, ()>;

    /// Has the leader of a group hand the lead to another member.
    fn pass_lead<'a>(&'a self, at: Place, order: &'a PassLead) -> Reply<'a, ()>;

    /// Has the leader of a group split the partition; yields the rows of the halves. Refused until they are there.
    fn split_partition<'a>(&'a self, at: Place, order: &'a SplitPartition) -> Reply<'a, Parted>;

    /// Asks the leader of a group what becomes of a member that the group does not count. Refused until the group needs
    /// nothing of it.
    fn take_back<'a>(&'a self, at: Place, asked: &'a TakeBack) -> Reply<'a, ()>;

    /// Tells the leader of a group the settings of its table; the group has chosen them when the answer comes.
    fn renew_settings<'a>(&'a self, at: Place, order: &'a RenewSettings) -> Reply<'a, ()>;

    /// Tells the leader of a group what its table has it do; the group has chosen that when the answer comes.
    fn renew_duties<'a>(&'a self, at: Place, order: &'a RenewDuties<'a>) -> Reply<'a, ()>;

    /// Asks the leader of a group about its feed.
    fn ask_feed<'a>(&'a self, at: Place, asked: &'a AskFeed) -> Reply<'a, FeedState>;

    /// Asks a member what it is; yields nothing if no whole member of the partition is there.
    fn ask_member<'a>(&'a self, at: Place, question: &'a PartitionState) -> Reply<'a, Option<MemberState>>;

    /// The present row of a partition, as it is stored in the catalogue; yields nothing if there is none.
    fn partition_row(&self, id: PartitionId) -> Reply<'_, Option<Vec<u8>>>;

    /// Has the leader of a group end a moment, and the archive take everything up to there. Refused until that is done.
    fn archive_up_to<'a>(&'a self, at: Place, order: &'a ArchiveUpTo) -> Reply<'a, ()> {
        let _ = order;
        no_archive(at)
    }

    /// Has a founder of a new group made with content from an archive. Refused until it is there.
    fn begin_with_content<'a>(&'a self, at: Place, order: &'a BeginWithContent<'a>) -> Reply<'a, ()> {
        let _ = order;
        no_archive(at)
    }

    /// Asks a shard what of its log is in the archive.
    fn ask_archive(&self, at: Place) -> Reply<'_, ArchiveState> {
        no_archive(at)
    }
}

/// The answer of a shard that keeps no archive.
fn no_archive<'a, T: 'a>(place: Place) -> Reply<'a, T> {
    Box::pin(ready(Err(CallError::Refused { place, message: "archiving is disabled there".to_owned() })))
}
