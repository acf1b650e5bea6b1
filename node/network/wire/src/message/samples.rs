//! Monitoring samples, which nodes keep in memory for the console. They need no quorum.
//!
//! A sample is JSON that nodes do not interpret, so a release can add figures without a new message.

use rkyv::{Archive, Deserialize, Serialize};

/// Stores a router's sample on a node. The response is [`Done`](super::Done).
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RecordSample {
    /// Totals, which are kept for minutes.
    pub summary: String,
    /// Figures per table, which are kept for seconds.
    pub detail: String,
}

/// Requests the samples that a node has stored since an earlier response. The default requests all.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadSamples {
    /// The node's incarnation. After a restart, the positions are ignored.
    pub incarnation: u64,
    /// The position of the first summary to return. `u64::MAX` requests none, in any incarnation.
    pub summary: u64,
    /// The position of the first detail to return.
    pub detail: u64,
}

/// The response to [`ReadSamples`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Samples {
    /// Summaries, oldest first.
    pub summaries: Vec<StoredSample>,
    /// Details, oldest first.
    pub details: Vec<StoredSample>,
    /// The request that continues after these.
    pub next: ReadSamples,
    /// Whether that request would return more at once.
    pub has_more: bool,
}

/// One part of a sample.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StoredSample {
    /// Milliseconds since it was stored. Unlike a timestamp, this is immune to clock skew.
    pub age_ms: u64,
    pub json: String,
}

evenkeel_model::from_archived!(ArchivedReadSamples as ReadSamples, ArchivedSamples as Samples);
