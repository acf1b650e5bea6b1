//! Rolls disks back to stale images, losing acknowledged writes.
//!
//! This happens only once all peers have seen a later WAL position; otherwise it is undetectable. Those peers do not
//! crash until the node is replaced.

use crate::cluster::{Core, CoreAddr};
use crate::disk_damage::{DiskDamage, DiskDamageKind};
use crate::machine::Crash;
use crate::world::World;
use evenkeel_host::memory::MemoryDisk;
use std::collections::BTreeSet;

/// In-flight frames that may land on an image.
const FRAMES_IN_FLIGHT: u64 = 2;
/// How long a node is away while its disks are restored.
const ROLLBACK_NS: u64 = 20_000_000;

pub struct DiskCopy {
    disk: MemoryDisk,
    /// The last frame of the log that can be on it.
    frame: u64,
}

impl DiskCopy {
    /// Images a core's disk. Returns `None` during startup, when its content is unknown.
    pub fn take<C: Core>(core: &C, disk: &MemoryDisk) -> Option<DiskCopy> {
        let frame = core.log_frame()? + FRAMES_IN_FLIGHT;
        Some(DiskCopy { disk: disk.cut_power(|_, _, _| false), frame })
    }
}

impl<C: Core> World<C> {
    /// Restarts the node on its stale images, if peers can detect that.
    pub fn roll_back(&mut self, node: usize) {
        let places: Vec<CoreAddr> = self.shape.places().filter(|place| place.node == node).collect();
        let copies: Vec<(CoreAddr, DiskCopy)> =
            places.into_iter().filter_map(|place| Some((place, self.slot_mut(place).copy.take()?))).collect();
        let is_calm = self.disk_fault.is_none()
            && self.is_detectable(node)
            && (0..self.shape.nodes).all(|node| self.is_working(node));
        let old: Vec<(CoreAddr, DiskCopy)> = copies
            .into_iter()
            .filter(|(place, copy)| is_calm && self.is_outdated(*place, copy.frame))
            .collect();
        if old.is_empty() {
            return;
        }
        self.trace(|| format!("disks of node {node} are put back from older copies"));
        self.seen.note("older copy put back");
        self.crash(node, Crash::PowerCut, ROLLBACK_NS);
        self.disk_fault = Some(DiskDamage { node, kind: DiskDamageKind::OldCopy });
        for (place, copy) in old {
            let slot = self.slot_mut(place);
            (slot.disk, slot.is_old) = (copy.disk, true);
        }
    }

    /// Whether all peers have seen this core's WAL advance past `frame`.
    fn is_outdated(&self, of: CoreAddr, frame: u64) -> bool {
        let incarnation = self.incarnation(of.node);
        let replicas = self.cores().flat_map(|(_, core)| core.replicas());
        let groups =
            replicas.filter(|replica| replica.members.iter().any(|descriptor| descriptor.place == of));
        let members = groups.flat_map(|replica| replica.members).map(|descriptor| descriptor.place);
        let others: BTreeSet<CoreAddr> = members.filter(|place| place.node != of.node).collect();
        let is_informed = |place: &CoreAddr| {
            self.core(*place).is_some_and(|core| core.last_reported_frame(of, incarnation) > frame)
        };
        !others.is_empty() && others.iter().all(is_informed)
    }

    /// Whether a node is needed to detect another's stale disk.
    pub fn is_witness(&self, node: usize) -> bool {
        self.disk_fault
            .is_some_and(|disk_fault| disk_fault.kind == DiskDamageKind::OldCopy && disk_fault.node != node)
    }
}
