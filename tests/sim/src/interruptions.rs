//! Faults injected just as a leader proposes a split.
//!
//! If they hit the leader, its successor may miss the proposal and propose another split. If they hit a follower, it
//! may miss the split.

use crate::cluster::Core;
use crate::faults::{Fault, inject};
use crate::machine::Crash;
use crate::world::World;

/// One in this many splits is interrupted.
const INTERRUPTED_ONCE_IN: u64 = 3;
/// The node crashes within this time: before, while or after it logs the split.
const ENDS_NS_MAX: u64 = 2_000_000;

impl<C: Core> World<C> {
    /// A core of this node proposes a split with what it is about to send. Sometimes that node or another one is cut off
    /// before anything arrives, or ends soon.
    pub(crate) fn interrupt_split(&mut self, leader: usize) {
        if !self.swarm.splits || !self.random.once_in(INTERRUPTED_ONCE_IN) {
            return;
        }
        self.seen.note("split interrupted");
        let others = self.shape.nodes as u64 - 1;
        let steps = if self.random.once_in(2) { 0 } else { 1 + self.random.below(others) };
        let node = (leader + usize::try_from(steps).expect("few nodes")) % self.shape.nodes;
        let for_ns = 5_000_000 << self.random.below(10);
        if self.swarm.isolation && self.random.once_in(2) {
            inject(self, Fault::Isolate(node, for_ns));
        } else {
            let after_ns = self.random.below(ENDS_NS_MAX);
            self.crash_after(after_ns, node, Crash::Kill, for_ns);
        }
    }
}
