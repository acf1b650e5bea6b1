//! How the control plane decides which timeline of the archive the shards write.

use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::timelines::Timeline;
use rkyv::{Archive, Deserialize, Serialize};

/// A timeline, and the cluster's latest claim. Claims are numbered across timelines, so a higher one is newer.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimelineClaim {
    pub timeline: Timeline,
    pub number: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum TimelineStep {
    /// Unless the shard writes already, it compares the partitions that it leads with the timeline.
    Compare,
    /// It stores the claim with this nonce, and checks that there is no other.
    Claim(u64),
    /// It archives.
    Write,
    /// It does not, for this reason.
    Stop(String),
}

/// Requests a step, and the shard's [`TimelineStanding`]. The shard waits briefly for the store.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct FollowTimeline {
    pub claim: TimelineClaim,
    pub step: TimelineStep,
}

/// The response to [`FollowTimeline`]. It concerns only the request's claim.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct TimelineStanding {
    pub is_writing: bool,
    /// Whether the step is unfinished.
    pub is_pending: bool,
    /// The partitions whose logs the timeline does not contradict.
    pub compared: Vec<PartitionId>,
    /// What shows that the timeline holds another history.
    pub divergence: Option<String>,
}

evenkeel_model::from_archived!(
    ArchivedFollowTimeline as FollowTimeline,
    ArchivedTimelineStanding as TimelineStanding
);
