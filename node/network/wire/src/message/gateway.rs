//! Envelopes for requests between regions.
//!
//! ```text
//! shard ──CallRegion──► local gateway ──RegionRequest──► remote gateway ──► handler of the inner request
//! ```

use evenkeel_model::ClusterId;
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Deserialize, Serialize};

/// Each class has its own connections and memory budget, so neither waits for the other.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficClass {
    /// Membership, watermarks and other small requests.
    Control,
    /// Items.
    Bulk,
}

/// The text of the [`RegionError::Denied`] by which a former peer learns of its removal. It must not change.
pub const REGION_REMOVED: &str = "an operator of that region has removed this one";

/// Why a request to another region got no response from its handler.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionError {
    /// One side's pairing does not allow it.
    #[error("{0}")]
    Denied(String),
    /// A gateway has too much in flight; retry later.
    #[error("{0}")]
    Busy(String),
    /// No response arrived. The request may have been executed.
    #[error("{0}")]
    Unreachable(String),
}

/// Asks a local gateway to send a request. The response is [`RegionResponse`] or [`RegionCallPending`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CallRegion<'a> {
    /// The destination.
    pub region: String,
    /// The table that the request concerns; none for [`PingRegion`].
    pub table: Option<String>,
    pub class: TrafficClass,
    /// How long the caller waits.
    pub timeout_ms: u64,
    /// The inner request, a complete frame.
    #[rkyv(with = InlineAsBox)]
    pub request: &'a [u8],
}

/// The call takes longer than an RPC within a cluster may. The caller continues with [`PollRegionCall`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct RegionCallPending {
    /// Identifies the call at its gateway.
    pub ticket: u64,
}

/// Continues to wait for a [`CallRegion`], and has the same responses.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct PollRegionCall {
    /// From [`RegionCallPending`].
    pub ticket: u64,
}

/// The only request that a gateway's port accepts.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RegionRequest<'a> {
    /// The sender's cluster. Its region follows from its certificate.
    pub from: ClusterId,
    /// The cluster that the sender is paired with.
    pub to: ClusterId,
    pub call: CallRegion<'a>,
}

/// The outcome of a call.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RegionResponse<'a> {
    /// Why there is no inner response.
    pub error: Option<RegionError>,
    /// Whether the gateway has lost contact with its catalogue's leader, so that others should be preferred.
    pub is_isolated: bool,
    /// The inner response, a complete frame.
    #[rkyv(with = InlineAsBox)]
    pub response: &'a [u8],
}

/// Asks any shard to test the path to a region. Also the inner request of that test.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PingRegion {
    pub region: String,
}

/// The response to [`PingRegion`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RegionPong {
    /// Why the test failed.
    pub error: Option<RegionError>,
    pub round_trip_us: u64,
}

/// Asks any shard whether the pairing with a region trusts retired CAs. The shard adds the keys, and sends it on in place
/// of a [`PingRegion`].
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct AskPeerTrust {
    pub region: String,
    /// The key fingerprints of the caller's CAs.
    pub own: Vec<[u8; 32]>,
    /// Those that it trusts for the region.
    pub trusted: Vec<[u8; 32]>,
}

/// The response to [`AskPeerTrust`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct PeerTrust {
    /// Whether the calling region trusts a CA that the other no longer has.
    pub caller_trusts_retired: bool,
    /// The reverse.
    pub peer_trusts_retired: bool,
}

evenkeel_model::from_archived!(
    ArchivedTrafficClass as TrafficClass,
    ArchivedRegionError as RegionError,
    ArchivedPeerTrust as PeerTrust
);
