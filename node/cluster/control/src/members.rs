//! The control plane's RPC interface to replicas on other shards.
//!
//! A node sends requests over its connections, and the receiver executes them through [`commands`](crate::commands).

use evenkeel_model::{Backup, PartitionId, ShardAddr};
use evenkeel_partition::Membership;
use evenkeel_paxos::MemberId;
use evenkeel_wire::message::{
    ArchiveProgress, ArchiveState, ArchiveUpTo, AskFeed, BeginWithContent, CheckArchive, CreatePartition,
    DropPartition, FeedState, FollowTimeline, GrowGroup, PartitionState, PartitionStatistics, PassLead,
    RenewDuties, RenewSettings, ReplaceMember, SplitPartition, SplitResponse, SurveyArchive, TakeBack,
    TimelineStanding,
};
use evenkeel_wire::refusal::RestoreProgress;
use std::future::ready;
use std::pin::Pin;

#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    #[error("{place} is not known to be part of the cluster")]
    Unknown { place: ShardAddr },
    /// The connection failed, or was lost before the response.
    #[error("{place} cannot be reached: {reason}")]
    Unreachable { place: ShardAddr, reason: String },
    /// The shard is executing the command, or cannot start it yet.
    #[error("{place} is not done yet: {message}")]
    InProgress {
        /// The shard.
        place: ShardAddr,
        /// Its progress, or why it cannot start.
        message: String,
    },
    /// The shard is loading a restored replica's data.
    #[error("{place} is not done yet: {progress}")]
    Loading { place: ShardAddr, progress: RestoreProgress },
    #[error("{place} refused: {message}")]
    Refused { place: ShardAddr, message: String },
}

/// A replica's self-reported state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    pub member: MemberId,
    /// Whether it holds the leader lease.
    pub leased: bool,
    /// The estimated item count; 0 for a log replica.
    pub items: u64,
    /// The greatest timestamp in its log.
    pub timestamp: evenkeel_model::Timestamp,
    /// The members of its group, as far as it knows.
    pub members: Membership,
}

/// The future of another shard's response. It resolves or fails within a bounded time.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, CallError>> + 'a>>;

/// Creates, drops, replaces and queries replicas on other shards. Commands are idempotent. A long-running command
/// continues in the background and returns an error until it completes.
pub trait Members {
    /// Creates a replica; durable on response.
    fn create_member<'a>(&'a self, at: ShardAddr, command: &'a CreatePartition<'a>) -> Reply<'a, ()>;

    /// Drops a replica and its data; durable on response.
    fn drop_member<'a>(&'a self, at: ShardAddr, command: &'a DropPartition) -> Reply<'a, ()>;

    /// Requests that a group's leader replace a member. Fails until complete.
    fn replace_member<'a>(&'a self, at: ShardAddr, command: &'a ReplaceMember) -> Reply<'a, ()>;

    /// Requests that a single-member group add two members. Fails until complete.
    fn grow_group<'a>(&'a self, at: ShardAddr, command: &'a GrowGroup) -> Reply<'a, ()>;

    /// Requests that a group's leader transfer leadership.
    fn pass_lead<'a>(&'a self, at: ShardAddr, command: &'a PassLead) -> Reply<'a, ()>;

    /// Requests that a leader split its partition. Returns the children's rows, and fails until they exist.
    fn split_partition<'a>(&'a self, at: ShardAddr, command: &'a SplitPartition) -> Reply<'a, SplitResponse>;

    /// Polls a group's leader on behalf of an orphaned replica. Fails until the group no longer needs it.
    fn take_back<'a>(&'a self, at: ShardAddr, request: &'a TakeBack) -> Reply<'a, ()>;

    /// Sends table settings to a group's leader, which responds once they are chosen.
    fn renew_settings<'a>(&'a self, at: ShardAddr, command: &'a RenewSettings) -> Reply<'a, ()>;

    /// Sends table features to a group's leader, which responds once they are chosen.
    fn renew_features<'a>(&'a self, at: ShardAddr, command: &'a RenewDuties<'a>) -> Reply<'a, ()>;

    /// Queries a group's leader for its feed state.
    fn query_feed<'a>(&'a self, at: ShardAddr, request: &'a AskFeed) -> Reply<'a, FeedState>;

    /// Queries a replica's state. `None` if the shard has no intact replica of the partition.
    fn query_member<'a>(&'a self, at: ShardAddr, query: &'a PartitionState)
    -> Reply<'a, Option<MemberState>>;

    /// A partition's current catalogue row as a stored item, if any.
    fn partition_row(&self, id: PartitionId) -> Reply<'_, Option<Vec<u8>>>;

    /// Requests that a group's leader close a time and archive everything up to it. Fails until complete.
    fn archive_up_to<'a>(&'a self, at: ShardAddr, command: &'a ArchiveUpTo) -> Reply<'a, ()> {
        let _ = command;
        no_archive(at)
    }

    /// Has a group's leader check its archive in the background.
    fn check_archive<'a>(&'a self, at: ShardAddr, command: &'a CheckArchive) -> Reply<'a, ()> {
        let _ = command;
        no_archive(at)
    }

    /// Creates an initial member of a new group from archived data. Fails until it exists.
    fn begin_with_content<'a>(&'a self, at: ShardAddr, command: &'a BeginWithContent<'a>) -> Reply<'a, ()> {
        let _ = command;
        no_archive(at)
    }

    /// Queries a partition's estimated items and bytes.
    fn query_counts<'a>(&'a self, at: ShardAddr, query: &'a PartitionStatistics) -> Reply<'a, (u64, u64)> {
        let _ = query;
        Box::pin(ready(Err(CallError::Unknown { place: at })))
    }

    /// Checks that a system backup's content is archived, and stores it unless its id exists. It replaces the recent ones
    /// of its table. `own` is the calling shard.
    fn store_final_backup<'a>(&'a self, own: ShardAddr, backup: &'a Backup) -> Reply<'a, ()> {
        let _ = backup;
        no_archive(own)
    }

    /// Makes this node start an archive that starts on demand.
    fn start_archive(&self) {}

    /// Has a shard's archiver take a step towards writing a timeline.
    fn follow_timeline<'a>(
        &'a self,
        at: ShardAddr,
        order: &'a FollowTimeline,
    ) -> Reply<'a, TimelineStanding> {
        let _ = order;
        no_archive(at)
    }

    /// Surveys a shard's archiver.
    fn survey_archive<'a>(&'a self, at: ShardAddr, request: &'a SurveyArchive) -> Reply<'a, ArchiveProgress> {
        let _ = request;
        no_archive(at)
    }

    /// Queries how much of a shard's WAL is archived.
    fn query_archive(&self, at: ShardAddr) -> Reply<'_, ArchiveState> {
        no_archive(at)
    }
}

/// The response of a shard without an archive.
fn no_archive<'a, T: 'a>(place: ShardAddr) -> Reply<'a, T> {
    Box::pin(ready(Err(CallError::Refused { place, message: "it has no [archive] section".to_owned() })))
}
