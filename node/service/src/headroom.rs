//! The CPU headroom that a node's cores report.

use evenkeel_admission::Headroom;
use std::sync::atomic::{AtomicU8, Ordering};

/// The headroom of each core of a node.
#[derive(Debug)]
pub struct NodeHeadroom(Box<[AtomicU8]>);

impl NodeHeadroom {
    /// All cores start with full headroom.
    pub fn new(cores: u16) -> NodeHeadroom {
        NodeHeadroom((0..cores).map(|_| AtomicU8::new(Headroom::Plenty as u8)).collect())
    }

    pub fn set(&self, core: usize, room: Headroom) {
        self.0[core].store(room as u8, Ordering::Relaxed);
    }

    /// The node's headroom: the median of its cores. They share CPUs, memory and disks, so one core's overload soon
    /// delays the others.
    pub fn of_node(&self) -> Headroom {
        let at_most = |room: Headroom| {
            let short = self.0.iter().filter(|core| core.load(Ordering::Relaxed) >= room as u8);
            short.count() * 2 >= self.0.len()
        };
        [Headroom::None, Headroom::Scarce].into_iter().find(|room| at_most(*room)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_headroom_is_that_of_the_median_core() {
        use Headroom::{Plenty, Scarce};
        let cases: [(&[Headroom], Headroom); 6] = [
            (&[Scarce], Scarce),
            (&[Headroom::None, Plenty], Headroom::None),
            (&[Headroom::None, Plenty, Plenty], Plenty),
            (&[Headroom::None, Scarce, Plenty, Plenty], Scarce),
            (&[Headroom::None, Scarce, Headroom::None, Plenty], Headroom::None),
            (&[Plenty, Plenty, Plenty, Plenty], Plenty),
        ];
        for (cores, expected) in cases {
            let rooms = NodeHeadroom::new(cores.len() as u16);
            cores.iter().enumerate().for_each(|(core, room)| rooms.set(core, *room));
            assert_eq!(rooms.of_node(), expected, "{cores:?}");
        }
    }
}
