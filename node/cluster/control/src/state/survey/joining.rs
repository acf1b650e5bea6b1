//! The nodes that started empty, and wait for their share of the replicas before they are ready.
//!
//! A node counts for as long as it keeps asking, so a new catalogue leader learns of it within a second.

use crate::limits::NODE_DOWN_AFTER;
use crate::placement::Share;
use evenkeel_model::NodeId;
use evenkeel_model::cold::SortedMap;

#[derive(Default)]
pub(crate) struct JoiningNodes(SortedMap<NodeId, Joining>);

struct Joining {
    asked_ns: u64,
    share: Share,
}

impl JoiningNodes {
    /// Records a node's request. Returns what the last plan found, or `None` if this is its first.
    pub fn ask(&mut self, node: NodeId, now_ns: u64) -> Option<Share> {
        let share = self.0.get(&node).map(|joining| joining.share);
        self.0.insert(node, Joining { asked_ns: now_ns, share: share.unwrap_or(Share::Unknown) });
        share
    }

    /// The nodes that still wait.
    pub fn waiting(&mut self, now_ns: u64) -> Vec<NodeId> {
        self.0.retain(|_, joining| u128::from(now_ns - joining.asked_ns) < NODE_DOWN_AFTER.as_nanos());
        self.0.iter().filter(|(_, joining)| joining.share != Share::Held).map(|(&node, _)| node).collect()
    }

    /// Records what a plan has found.
    pub fn record(&mut self, shares: &[(NodeId, Share)]) {
        for (node, share) in shares {
            if let Some(joining) = self.0.get_mut(node) {
                joining.share = *share;
            }
        }
    }
}
