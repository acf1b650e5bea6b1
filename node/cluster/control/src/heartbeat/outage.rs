//! Logs when a node's heartbeats reach no leader of the catalogue, and when they do again.

use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{ShardAddr, ShardId};

/// Far longer than an election.
const LOG_AFTER_SECONDS: u64 = 10;
const LOG_EVERY_SECONDS: u64 = 60;

/// The time since a shard's last acknowledged heartbeat.
pub(super) struct OutageLog {
    own: ShardAddr,
    since_ns: u64,
    /// The duration of the outage at which it is logged next.
    next_seconds: u64,
}

impl OutageLog {
    pub(crate) fn new(own: ShardAddr, now_ns: u64) -> OutageLog {
        OutageLog { own, since_ns: now_ns, next_seconds: LOG_AFTER_SECONDS }
    }

    pub(super) fn leader_responded(&mut self, now_ns: u64) {
        if self.next_seconds > LOG_AFTER_SECONDS {
            tracing::warn!(node = self.own.node.0, "quorum restored after {} s", self.seconds(now_ns));
        }
        *self = OutageLog::new(self.own, now_ns);
    }

    /// Only a node's first shard logs.
    pub(super) fn no_leader(&mut self, now_ns: u64, unreachable: &[ShardAddr]) {
        let seconds = self.seconds(now_ns);
        if self.own.shard != ShardId(0) || seconds < self.next_seconds {
            return;
        }
        self.next_seconds = seconds + LOG_EVERY_SECONDS;
        let others = unreachable.iter().filter(|place| place.node != self.own.node);
        let mut nodes: Vec<u32> = others.map(|place| place.node.0).collect();
        nodes.sort_indirect();
        nodes.dedup();
        if nodes.is_empty() {
            return tracing::error!(
                node = self.own.node.0,
                "no catalogue leader for {seconds} s, although its nodes respond; check their drives, and the network \
                 between them"
            );
        }
        tracing::error!(
            node = self.own.node.0,
            "no quorum: no catalogue leader for {seconds} s; unreachable nodes: {nodes:?}. Start them or repair the \
             network; if they are lost for good, see `evenkeel recover` and docs/disaster-recovery.md"
        );
    }

    fn seconds(&self, now_ns: u64) -> u64 {
        (now_ns - self.since_ns) / 1_000_000_000
    }
}
