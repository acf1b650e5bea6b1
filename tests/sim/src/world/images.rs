//! Images of all disks from one moment, on which another world starts: a rollback, or a copy of a running cluster.

use super::World;
use crate::cluster::Core;
use evenkeel_host::memory::MemoryDisk;

pub struct ClusterImage {
    disks: Vec<MemoryDisk>,
    incarnations: Vec<u32>,
}

impl<C: Core> World<C> {
    pub fn image(&self) -> ClusterImage {
        ClusterImage {
            disks: self.shape.places().map(|place| self.durable_disk(place)).collect(),
            incarnations: self.machines.iter().map(|machine| machine.incarnation).collect(),
        }
    }

    /// Restarts a world that was just created, on an image or on empty disks. Its wall clocks continue from `other`'s.
    pub fn continue_from(&mut self, other: &World<C>, image: Option<&ClusterImage>) {
        assert_eq!(self.now_ns, 0, "nothing has happened yet");
        self.queue.clear();
        for (index, place) in self.shape.places().enumerate().collect::<Vec<_>>() {
            let slot = self.slot_mut(place);
            slot.empty();
            if let Some(image) = image {
                slot.insert_disk(image.disks[index].cut_power(|_, _, _| false));
            }
        }
        for node in 0..self.shape.nodes {
            let ahead_ns = other.now_ns.cast_signed() + other.wall_error_ns(node) - self.wall_error_ns(node);
            let machine = &mut self.machines[node];
            machine.up = false;
            machine.wall_ahead_ns += ahead_ns;
            machine.incarnation = image.map_or(0, |image| image.incarnations[node]);
        }
        (0..self.shape.nodes).for_each(|node| self.restart(node));
    }
}
