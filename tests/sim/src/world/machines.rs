//! Machine lifecycle and clocks.

use super::{Event, IDENTITY_REUSED, World};
use crate::clock::Clock;
use crate::cluster::{Core, CoreAddr};
use crate::disk_copies::DiskCopy;
use crate::disk_damage::{DiskDamage, DiskDamageKind};
use crate::machine::{BootParameters, Crash};
use crate::replicas::settings;
use evenkeel_node_service::NodeState;
use std::rc::Rc;

/// A machine without its cores.
pub(super) struct Machine {
    pub clock: Clock,
    pub wall_ahead_ns: i64,
    pub up: bool,
    pub incarnation: u32,
    pub shards: u16,
    /// Whether the node says which one it has replaced.
    pub announces: bool,
    /// Whether frames of its logs are corrupt.
    pub has_corrupt_frames: bool,
}

impl<C: Core> World<C> {
    /// Crashes all cores of a node, and restarts them after a delay.
    pub fn crash(&mut self, node: usize, crash: Crash, down_ns: u64) {
        if self.is_witness(node) {
            self.seen.note("crash put off: a node that knows of more than an older copy");
            return;
        }
        if !self.is_detectable(node) {
            // Recovery could not distinguish the corruption from the end of the WAL.
            self.seen.note("crash put off: damage that no start could find");
            return;
        }
        if !std::mem::replace(&mut self.machines[node].up, false) {
            return;
        }
        self.trace(|| format!("node {node} crashes: {crash:?}, for {} ms", down_ns / 1_000_000));
        self.crashes += 1;
        for index in self.slots_of(node) {
            self.slots[index].crash(crash, &mut self.random);
        }
        if crash == Crash::PowerCut {
            self.reset_clock(node);
        }
        self.queue(down_ns, Event::Restart { node });
    }

    /// Copies the disks of a node; they may be restored after a while.
    pub fn copy_disks(&mut self, node: usize, for_ns: u64) {
        for index in self.slots_of(node) {
            let slot = &mut self.slots[index];
            slot.copy = slot.core.as_ref().and_then(|core| DiskCopy::take(core, &slot.disk));
        }
        self.queue(for_ns, Event::PutBack { node });
    }

    /// Withholds answers from every second client for a while, and lets nodes crash some time from now.
    pub fn mute(&mut self, for_ns: u64, after_ns: u64, victims: Vec<(usize, Crash, u64)>) {
        self.muted_until = self.now_ns + for_ns;
        for (node, crash, down_ns) in victims {
            self.crash_after(after_ns, node, crash, down_ns);
        }
    }

    /// Lets a node crash some time from now.
    pub(crate) fn crash_after(&mut self, after_ns: u64, node: usize, crash: Crash, down_ns: u64) {
        self.queue(after_ns, Event::Crash { node, crash, down_ns });
    }

    /// Destroys a node and its disks. Its later replacement may announce itself as such.
    pub fn replace(&mut self, node: usize, down_ns: u64, announces: bool) {
        self.trace(|| {
            let silently = if announces { "" } else { " silently" };
            format!(
                "node {node} is replaced{silently}, its disks are gone; back in {} ms",
                down_ns / 1_000_000
            )
        });
        self.seen.note(if announces { "replaced node" } else { "lost node and new node" });
        self.crashes += u64::from(self.machines[node].up);
        self.reset_clock(node);
        let machine = &mut self.machines[node];
        (machine.up, machine.announces) = (false, announces);
        machine.has_corrupt_frames = false;
        if !self.mutant_enabled(IDENTITY_REUSED) {
            self.machines[node].incarnation += 1;
        }
        self.slots_of(node).for_each(|index| self.slots[index].empty());
        self.corrupt.clear();
        self.disk_fault = Some(DiskDamage { node, kind: DiskDamageKind::Replaced });
        self.queue(down_ns, Event::Restart { node });
    }

    /// Destroys a core's disk. The node restarts with that shard empty and in its next epoch.
    pub fn lose_drive(&mut self, place: CoreAddr, down_ns: u64) {
        if self.disk_fault.is_some() {
            return;
        }
        self.crash(place.node, Crash::Kill, down_ns);
        let slot = self.slot_mut(place);
        slot.empty();
        slot.epoch += 1;
        // For the checkers, the WAL has lost all its frames.
        self.disk_fault = Some(DiskDamage { node: place.node, kind: DiskDamageKind::Frame });
        self.machines[place.node].has_corrupt_frames = true;
    }

    /// Restarts a node with a shard on every core, if it has fewer.
    pub fn add_shards(&mut self, node: usize, down_ns: u64) {
        for core in self.slots_of(node).len()..self.shape.cores {
            self.crash(node, Crash::Kill, down_ns);
            self.slot_mut(CoreAddr { node, core }).epoch = 1;
            self.machines[node].shards += 1;
        }
    }

    /// How often the node at this position was replaced.
    pub fn incarnation(&self, node: usize) -> u32 {
        self.machines[node].incarnation
    }

    /// Whether all cores in the place of a node are alive and not stalled.
    pub fn is_working(&self, node: usize) -> bool {
        self.slots_of(node).all(|index| {
            let slot = &self.slots[index];
            slot.core.is_some() && slot.stalled_until <= self.now_ns
        })
    }

    /// Whether frames of a log of this node have rotted, so that members may have been lost with them.
    pub fn has_corrupt_frames(&self, node: usize) -> bool {
        self.machines[node].has_corrupt_frames
    }

    /// Whether a start of this node would find all the damage on its disks.
    pub fn is_detectable(&self, node: usize) -> bool {
        self.slots_of(node).all(|index| self.slots[index].is_detectable())
    }

    /// Lets a core do nothing for a while. Its disk and its clock go on.
    pub fn stall(&mut self, place: CoreAddr, for_ns: u64) {
        let until_ns = self.now_ns + for_ns;
        let slot = self.slot_mut(place);
        slot.stalled_until = slot.stalled_until.max(until_ns);
        self.queue(for_ns, Event::Wake { to: place });
    }

    /// Stops a machine for a while, as a hypervisor does: it does nothing, and its clock does not notice. Its
    /// second clock does, if it has one.
    pub fn pause(&mut self, node: usize, for_ns: u64) {
        let now_ns = self.now_ns;
        let until_ns = self.machines[node].clock.pause(now_ns, for_ns);
        for index in self.slots_of(node) {
            let slot = &mut self.slots[index];
            slot.stalled_until = slot.stalled_until.max(until_ns);
            if !self.shape.hides_pauses {
                slot.runtime.lose_time(for_ns);
            }
            let to = slot.place;
            self.queue(until_ns - now_ns, Event::Wake { to });
        }
    }

    /// Gives a machine's clock another rate.
    pub fn drift(&mut self, node: usize) {
        let fast_ppm = self.draw_drift();
        let now_ns = self.now_ns;
        self.machines[node].clock.set_rate(now_ns, fast_ppm);
        for index in self.slots_of(node) {
            self.set_alarm(index);
        }
    }

    /// Sets a machine's wall clock.
    pub fn jump_wall(&mut self, node: usize, by_ns: i64) {
        self.machines[node].wall_ahead_ns += by_ns;
        for index in self.slots_of(node) {
            self.slots[index].runtime.jump_wall(by_ns);
        }
    }

    /// Whether a core's stall or pause has ended after this time.
    pub(crate) fn has_resumed_since(&self, since_ns: u64) -> bool {
        self.slots.iter().any(|slot| (since_ns + 1..=self.now_ns).contains(&slot.stalled_until))
    }

    pub(super) fn restart(&mut self, node: usize) {
        if std::mem::replace(&mut self.machines[node].up, true) {
            return;
        }
        self.trace(|| format!("node {node} starts"));
        self.machines[node].clock.resume(self.now_ns);
        let incarnations: Vec<u32> = self.machines.iter().map(|machine| machine.incarnation).collect();
        let Machine { clock, wall_ahead_ns, announces, has_corrupt_frames, .. } = self.machines[node];
        let salvages =
            has_corrupt_frames && self.disk_fault != Some(DiskDamage { node, kind: DiskDamageKind::Disk });
        let shape = Rc::clone(&self.shape);
        let shards: Vec<u16> = self.machines.iter().map(|machine| machine.shards).collect();
        let state = NodeState::new(self.random.bits(), shards[node], &settings(&shape, None)).without_users();
        for index in self.slots_of(node) {
            self.slots[index].start(&BootParameters {
                shape: &shape,
                seed: self.random.bits(),
                incarnations: &incarnations,
                shards: &shards,
                announces,
                salvages,
                node: &state,
                updates: self.updates,
                archive: &self.archive,
                local_ns: clock.local_ns(self.now_ns),
                wall_ahead_ns,
                mutants: self.mutants,
            });
            self.run_core(index);
        }
    }

    /// Starts a machine's clock anew, with another rate. Its wall clock goes on.
    fn reset_clock(&mut self, node: usize) {
        let (fast_ppm, now_ns) = (self.draw_drift(), self.now_ns);
        let machine = &mut self.machines[node];
        let shown_ns = machine.clock.local_ns(now_ns).saturating_sub(1);
        machine.wall_ahead_ns += i64::try_from(shown_ns).expect("runs are shorter than centuries");
        machine.clock = Clock::new(now_ns, 1, fast_ppm);
    }

    pub(super) fn draw_drift(&mut self) -> i32 {
        let most = self.swarm.drift_ppm;
        let width = u64::try_from(2 * most + 1).expect("drift is not negative");
        i32::try_from(self.random.below(width)).expect("drift is small") - most
    }
}
