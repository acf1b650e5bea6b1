//! The invariants that must hold after every move.

use crate::node::Node;
use crate::world::{Violation, World};
use evenkeel_model::Slot;
use evenkeel_paxos::{
    Action, Anchor, Configuration, EntryKind, Member, MemberId, MemberKind, Output, ReplicaRole,
};

impl World {
    /// Checks a replica's commit report. Agreement: no other entry was ever reported chosen in that slot, the commit
    /// index never regresses, and entries chosen by a leader are durable on a quorum.
    pub fn committed(&mut self, at: usize, chosen: Anchor) -> Result<(), Violation> {
        let id = self.nodes[at].id();
        let before = self.nodes[at].committed;
        if chosen.slot < before {
            return Err(Violation(format!(
                "commit index of {id} went from {before} back to {}",
                chosen.slot
            )));
        }
        for slot in (before.0.max(self.nodes[at].view.base().0.slot.0) + 1)..=chosen.slot.0 {
            let slot = Slot(slot);
            let Some(entry) = self.nodes[at].view.anchor(slot) else {
                return Err(Violation(format!("{id} has slot {slot} chosen and not in its log")));
            };
            let known = *self.chosen.entry(slot).or_insert(entry.checksum);
            if known != entry.checksum {
                return Err(Violation(format!("Agreement: {id} has another entry chosen in slot {slot}")));
            }
            self.check_chain(slot, known)?;
        }
        if self.chosen.get(&chosen.slot).is_some_and(|&checksum| checksum != chosen.checksum) {
            return Err(Violation(format!("Agreement: {id} names another entry in slot {}", chosen.slot)));
        }
        self.nodes[at].committed = chosen.slot;
        if self.nodes[at].replica.role() == ReplicaRole::Leader {
            self.acknowledged = self.acknowledged.max(chosen.slot);
            self.assign_ids(at)?;
            self.check_durable(at, chosen)?;
        }
        Ok(())
    }

    /// A chosen write must follow the entry after which it was proposed.
    fn check_chain(&self, slot: Slot, checksum: u128) -> Result<(), Violation> {
        let parent = self.parents.get(&checksum);
        let before = self.chosen.get(&Slot(slot.0 - 1));
        match (parent, before) {
            (Some(parent), Some(before)) if parent != before => {
                Err(Violation(format!("Chain: slot {slot} does not follow slot {}", slot.0 - 1)))
            }
            _ => Ok(()),
        }
    }

    /// Nothing acknowledged is lost as long as less than a quorum of disks fails. PrefixOnSwap: a chosen
    /// swap and everything before it are on the disks of a quorum of the old members and of a quorum of the
    /// new ones.
    fn check_durable(&mut self, at: usize, chosen: Anchor) -> Result<(), Violation> {
        let id = self.nodes[at].id();
        let configuration = *self.nodes[at].replica.configuration();
        let on_disk = |configuration: &Configuration| configuration.quorum(|id| self.holds(id, chosen));
        if !on_disk(&configuration) {
            return Err(Violation(format!(
                "Durable: {id} has slot {} chosen and it is not on a quorum's disks",
                chosen.slot
            )));
        }
        if let Some(swap) = self.swap_at(at, chosen.slot) {
            if !on_disk(&self.configuration_before(at, chosen.slot)) || !on_disk(&swap) {
                return Err(Violation(format!(
                    "PrefixOnSwap: the swap in slot {} is not on a quorum of the old and of the new members",
                    chosen.slot
                )));
            }
            let event = match self.configuration_before(at, chosen.slot).ids() {
                _ if swap.is_last() => "log ended",
                before if before == swap.ids() => "number reserved",
                [_] => "growth chosen",
                _ => "swap chosen",
            };
            self.record_event(event);
        }
        self.check_tail(at)
    }

    /// Tail: entries before a log replica's start are durable on both other members. A stale leader does not know which
    /// those are.
    fn check_tail(&self, at: usize) -> Result<(), Violation> {
        let leader = &self.nodes[at].replica;
        let members = || leader.configuration().members();
        let is_outdated = self.nodes.iter().any(|node| node.replica.promised() > leader.promised());
        let log = members().find(|member| member.kind == MemberKind::Log && !is_outdated);
        let Some(log) = log else { return Ok(()) };
        let (base, _) = self.nodes[log.id.0 as usize - 1].disk.base();
        let lacks = |member: &Member| member.kind == MemberKind::Storage && !self.holds(member.id, base);
        members().find(lacks).map_or(Ok(()), |member| {
            let log = log.id;
            let base = base.slot;
            Err(Violation(format!(
                "Tail: the log of {log} begins behind slot {base}, which {} lacks",
                member.id
            )))
        })
    }

    /// Whether an entry is on the disk of a member, or covered by the beginning of its log.
    fn holds(&self, id: MemberId, entry: Anchor) -> bool {
        let disk = &self.nodes[id.0 as usize - 1].disk;
        disk.base().0.slot > entry.slot || disk.anchor(entry.slot) == Some(entry)
    }

    /// Learned: if a leader has just proposed new members, they hold everything that is chosen.
    pub fn check_learners(&self, at: usize, out: &Output) -> Result<(), Violation> {
        let leader = &self.nodes[at].replica;
        let written = out.actions.iter().filter_map(|action| match action {
            Action::Persist { entries, .. } => Some(out.span(entries)),
            _ => None,
        });
        for entry in written.flatten() {
            let EntryKind::Swap(next) = entry.kind else { continue };
            let is_unready =
                |id: MemberId| !leader.configuration().contains(id) && !self.holds(id, leader.chosen());
            if let Some(id) = next.ids().iter().copied().find(|&id| is_unready(id)) {
                return Err(Violation(format!("Learned: {id} is to come in and lacks what is chosen")));
            }
        }
        Ok(())
    }

    fn swap_at(&self, at: usize, slot: Slot) -> Option<Configuration> {
        let view = &self.nodes[at].view;
        let index = usize::try_from(slot.0.checked_sub(view.base().0.slot.0 + 1)?).ok()?;
        match view.entries().get(index)?.kind {
            EntryKind::Swap(configuration) => Some(configuration),
            EntryKind::Command | EntryKind::Noop => None,
        }
    }

    fn configuration_before(&self, at: usize, slot: Slot) -> Configuration {
        let (base, configuration) = self.nodes[at].view.base();
        let mut swaps = (base.slot.0 + 1..slot.0).filter_map(|slot| self.swap_at(at, Slot(slot)));
        swaps.next_back().unwrap_or(configuration)
    }

    /// LeaseExclusion: at most one member may serve reads at a time. It has the tree, and it knows
    /// everything that was ever acknowledged.
    pub fn check_reads(&self) -> Result<(), Violation> {
        let mut reader: Option<&Node> = None;
        for (at, node) in self.nodes.iter().enumerate() {
            if !self.may_read(at) {
                continue;
            }
            if let Some(other) = reader {
                return Err(Violation(format!(
                    "LeaseExclusion: {} and {} serve reads",
                    other.id(),
                    node.id()
                )));
            }
            reader = Some(node);
            if node.replica.member().kind == MemberKind::Log {
                return Err(Violation(format!("{} serves reads and has no tree", node.id())));
            }
            if node.replica.chosen().slot < self.acknowledged {
                return Err(Violation(format!(
                    "StaleRead: {} serves reads at slot {} and slot {} was acknowledged",
                    node.id(),
                    node.replica.chosen().slot,
                    self.acknowledged
                )));
            }
        }
        Ok(())
    }

    /// A read that a quorum has confirmed sees everything that was acknowledged before it arrived.
    pub fn check_confirmed_read(&self) -> Result<(), Violation> {
        let Some(read) = self.read else { return Ok(()) };
        let node = &self.nodes[read.node];
        let is_confirmed = self.may_read_at(read.node, node.supports.confirmed_at(read.since));
        if is_confirmed && node.replica.chosen().slot < read.acknowledged {
            return Err(Violation(format!("StaleRead: {} has confirmed a lease that is over", node.id())));
        }
        Ok(())
    }

    /// The records of a replica must describe the log that it has in memory.
    pub fn check_log(&self, at: usize) -> Result<(), Violation> {
        let node = &self.nodes[at];
        let view = &node.view;
        let replica = &node.replica;
        let end = replica.end();
        let same = (replica.chosen().slot.0..=end.slot.0).all(|slot| {
            view.anchor(Slot(slot)).map(|anchor| anchor.checksum) == replica.checksum(Slot(slot))
        });
        if !same || view.anchor(Slot(end.slot.0 + 1)).is_some() || view.promised() != replica.promised() {
            return Err(Violation(format!(
                "the records of {} do not describe its log: {view:?}, {replica:?}",
                node.id()
            )));
        }
        self.check_end(at)
    }

    /// End: no entry follows a log's final entry.
    fn check_end(&self, at: usize) -> Result<(), Violation> {
        let view = &self.nodes[at].view;
        let Some((_, before)) = view.entries().split_last() else { return Ok(()) };
        let is_last = |kind: &EntryKind| matches!(kind, EntryKind::Swap(next) if next.is_last());
        let has_ended = match before.last() {
            Some(entry) => is_last(&entry.kind),
            None => view.base().1.is_last(),
        };
        if has_ended {
            return Err(Violation(format!("End: {} has an entry behind the last one", self.nodes[at].id())));
        }
        Ok(())
    }
}
