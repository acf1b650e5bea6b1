//! Disks that are damaged, slow or full.

use super::{Event, World};
use crate::cluster::{Core, CoreAddr};
use crate::disk_damage::{CorruptPage, DiskDamage, DiskDamageKind};
use crate::machine::Crash;
use evenkeel_host::FileId;
use evenkeel_host::memory::{Append, DamageKind};

impl<C: Core> World<C> {
    /// Whether a disk of this node may be damaged now: chosen entries must stay intact on two of three.
    pub fn may_damage(&self, node: usize) -> bool {
        let is_healing = |disk_fault: DiskDamage| {
            matches!(
                disk_fault.kind,
                DiskDamageKind::Replaced | DiskDamageKind::OldCopy | DiskDamageKind::Frame
            )
        };
        C::OUTLIVES_A_DISK
            && self.disk_fault.is_none_or(|disk_fault| disk_fault.node == node && !is_healing(disk_fault))
    }

    /// Changes a bit of a page in some tree, if there is one. The core that holds it must copy the partition
    /// again.
    pub fn corrupt_page(&mut self, place: CoreAddr) -> bool {
        let random = self.fault_random.bits();
        let Some(page) = CorruptPage::make(place, &self.slot_mut(place).disk, random) else { return false };
        self.corrupt.push(page);
        self.rots += 1;
        if self.disk_fault.is_none_or(|disk_fault| disk_fault.kind != DiskDamageKind::Disk) {
            self.disk_fault = Some(DiskDamage { node: place.node, kind: DiskDamageKind::Pages(self.rots) });
        }
        true
    }

    /// Records that no disk is damaged any more.
    pub fn clear_damage(&mut self) {
        for page in std::mem::take(&mut self.corrupt) {
            page.restore(&self.slots[self.index(page.place())].disk);
        }
        self.disk_fault = None;
    }

    /// Lets the next append to the log, or the next write of a page, be lost or go elsewhere.
    pub fn damage_next(&mut self, place: CoreAddr, append: bool, kind: DamageKind) {
        let random = self.fault_random.bits();
        let slot = self.slot_mut(place);
        if slot.core.is_none() || append && !slot.is_detectable() {
            return;
        }
        slot.disk.damage_next(append, kind, random);
        if append {
            slot.damages_next_append();
        }
        self.disk_fault = Some(DiskDamage { node: place.node, kind: DiskDamageKind::Disk });
    }

    /// Lets the next append to the log fail.
    pub fn fail_append(&mut self, place: CoreAddr) {
        self.slot_mut(place).disk.fail_next_append();
    }

    /// Changes one bit of a disk, anywhere in the page file or in the log. In the log it must have been
    /// written in this incarnation and be known to be durable. Returns whether there was such a bit.
    pub fn rot(&mut self, place: CoreAddr, log: bool) -> bool {
        let (random, at) = (self.fault_random.bits(), self.fault_random.bits());
        let slot = self.slot_mut(place);
        if slot.core.is_none() {
            return false;
        }
        let (file, from, bytes) = if log {
            let history = slot.disk.history();
            let Some(index) = random.checked_rem(history.len() as u64) else { return false };
            let index = usize::try_from(index).expect("appends are in memory");
            let end = |append: &Append| append.offset + append.bytes.len() as u64;
            let chosen = &history[index];
            let overwritten = history[index + 1..].iter().any(|later| {
                later.file == chosen.file && later.offset < end(chosen) && chosen.offset < end(later)
            });
            if overwritten || !slot.disk.is_covered(index) {
                return false;
            }
            (chosen.file, chosen.offset, chosen.bytes.len() as u64)
        } else {
            (FileId::Pages, 0, slot.disk.content(FileId::Pages).len() as u64)
        };
        let Some(at) = at.checked_rem(bytes * 8) else { return false };
        slot.disk.rot(file, from + at / 8, u32::try_from(at % 8).expect("it is below eight"));
        self.disk_fault = Some(DiskDamage { node: place.node, kind: DiskDamageKind::Disk });
        true
    }

    /// Changes a bit of a frame that is known to be durable, and ends the node, so that it finds out.
    pub fn corrupt_frame(&mut self, place: CoreAddr, down_ns: u64) {
        if self.disk_fault.is_some() || !self.is_detectable(place.node) {
            return;
        }
        self.rot(place, true);
        if self.disk_fault.is_some() {
            self.disk_fault = Some(DiskDamage { node: place.node, kind: DiskDamageKind::Frame });
            self.machines[place.node].has_corrupt_frames = true;
            self.crash(place.node, Crash::Kill, down_ns);
        }
    }

    /// Makes a disk slow, or lets it complete nothing, for a while.
    pub fn degrade_disk(&mut self, place: CoreAddr, stuck: bool, for_ns: u64) {
        let until = self.now_ns + for_ns;
        let slot = self.slot_mut(place);
        *(if stuck { &mut slot.stuck_until } else { &mut slot.slow_until }) = until;
    }

    /// Fills a disk for a while, so that no file can be made on it.
    pub fn fill_disk(&mut self, place: CoreAddr, for_ns: u64) {
        self.slot_mut(place).disk.set_full(true);
        self.queue(for_ns, Event::Room { of: place });
    }
}
