//! The links between machines. The fate of a message is drawn when it is sent.

use crate::swarm::Swarm;
use evenkeel_host::memory::Random;
use std::collections::BTreeSet;

/// Shortest and longest time that a message takes when nothing is wrong.
const USUAL_NS: std::ops::Range<u64> = 50_000..500_000;
/// Messages between cores of one node take this.
const WITHIN_NODE_NS: u64 = 5_000;
/// A lossy node loses one packet in this many, and each loss delays a message by this much.
const LOST_ONCE_IN: u64 = 5;
const RETRANSMISSION_NS: u64 = 5_000_000;
const MILLION: u64 = 1_000_000;

/// One end of a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum End {
    Node(usize),
    /// All clients.
    Clients,
}

/// What became of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// The link is cut, or it was lost.
    Lost,
    /// It arrives after this many nanoseconds.
    Arrives(u64),
    /// It arrives twice.
    Twice(u64, u64),
}

impl Delivery {
    /// The same delivery over a longer path.
    pub fn later(self, by_ns: u64) -> Delivery {
        match self {
            Delivery::Lost => Delivery::Lost,
            Delivery::Arrives(delay_ns) => Delivery::Arrives(delay_ns + by_ns),
            Delivery::Twice(first_ns, second_ns) => Delivery::Twice(first_ns + by_ns, second_ns + by_ns),
        }
    }
}

/// All links.
#[derive(Clone, Default, Debug)]
pub struct Network {
    /// The messages that nodes have sent to each other.
    pub node_messages: std::cell::Cell<u64>,
    /// Directions in which nothing gets through.
    cut: BTreeSet<(End, End)>,
    /// Nodes that lose packets to and from other nodes.
    lossy: BTreeSet<usize>,
}

impl Network {
    /// Cuts one direction.
    pub fn cut(&mut self, from: End, to: End) {
        self.cut.insert((from, to));
    }

    /// Heals one direction.
    pub fn repair(&mut self, from: End, to: End) {
        self.cut.remove(&(from, to));
    }

    /// Heals all links.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.lossy.clear();
    }

    /// Makes a node lose packets, which QUIC retransmits.
    pub fn lose_packets(&mut self, node: usize) {
        self.lossy.insert(node);
    }

    /// Delays a message by its retransmissions and returns their number, if any node is lossy.
    pub fn retransmit(
        &self,
        from: usize,
        to: usize,
        fate: &mut Delivery,
        random: &mut Random,
    ) -> Option<u64> {
        let (Delivery::Arrives(delay_ns), false) = (fate, self.lossy.is_empty()) else { return None };
        let (is_lossy, mut lost) = (self.lossy.contains(&from) || self.lossy.contains(&to), 0);
        while is_lossy && random.once_in(LOST_ONCE_IN) {
            lost += 1;
        }
        *delay_ns += lost * RETRANSMISSION_NS;
        Some(lost)
    }

    /// Draws the fate of a message.
    pub fn send(&self, from: End, to: End, swarm: &Swarm, random: &mut Random) -> Delivery {
        let is_between_nodes = matches!((from, to), (End::Node(_), End::Node(_)));
        self.node_messages.update(|count| count + u64::from(is_between_nodes));
        if self.cut.contains(&(from, to)) {
            return Delivery::Lost;
        }
        if from == to {
            return Delivery::Arrives(WITHIN_NODE_NS);
        }
        if random.below(MILLION) < swarm.drop {
            return Delivery::Lost;
        }
        // Client streams deliver once; links between cores reconnect and resend.
        let streamed = from == End::Clients || to == End::Clients;
        let twice = !streamed && random.below(MILLION) < swarm.duplicate;
        let mut delay_ns = || {
            let usual = USUAL_NS.start + random.below(USUAL_NS.end - USUAL_NS.start);
            let delayed = random.below(MILLION) < swarm.delay;
            if delayed { usual + random.below(swarm.delay_ns_max) } else { usual }
        };
        if twice { Delivery::Twice(delay_ns(), delay_ns()) } else { Delivery::Arrives(delay_ns()) }
    }
}
