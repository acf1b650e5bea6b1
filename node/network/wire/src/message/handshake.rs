//! The connection handshake.

use super::NodeAddress;
use crate::frame::REQUESTS;
use evenkeel_model::{ClusterId, ShardAddr};
use rkyv::{Archive, Serialize};

/// The handshake request. Any request before it is rejected.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Hello {
    /// The expected cluster; `None` accepts any.
    pub cluster: Option<ClusterId>,
    pub version_min: u16,
    pub version_max: u16,
    /// Chosen at random when the sender started.
    pub incarnation: u64,
}

impl Hello {
    /// This program's handshake. It also offers versions that the program rejects, because an older node reports its own
    /// only in a [`Welcome`], which [`OldPeer::check`](crate::frame::OldPeer::check) must then pass.
    pub fn new(cluster: Option<ClusterId>, incarnation: u64) -> Hello {
        Hello { cluster, version_min: REQUESTS.lowest, version_max: REQUESTS.highest, incarnation }
    }
}

/// The response to [`Hello`]: the server's identity and the catalogue's location.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Welcome {
    pub cluster: ClusterId,
    /// The protocol version both sides will speak.
    pub version: u16,
    /// The core that answers.
    pub place: ShardAddr,
    /// Chosen at random when the node started.
    pub incarnation: u64,
    /// All nodes of the cluster.
    pub nodes: Vec<NodeAddress>,
    /// The cores that hold partition 0, as far as the node knows.
    pub catalogue: Vec<ShardAddr>,
}
