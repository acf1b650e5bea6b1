//! Member addresses, and the environment that consensus queries.

use crate::format::entry_metadata::EntryMetadata;
use crate::format::membership::Membership;
use crate::hub::Hub;
use crate::mutants;
use evenkeel_host::Runtime;
use evenkeel_model::{Generation, PartitionId, ShardAddr, Slot, TableId};
use evenkeel_paxos::{Anchor, Configuration, EntryKind, Environment, Grant, MemberId, Settings, Time};
use evenkeel_storage::Entry;
use std::time::Duration;

/// The address and damage state of each known member, including this one.
#[derive(Default)]
pub(crate) struct MemberAddresses {
    known: Vec<KnownMember>,
    /// The group's id, while its peers are listed in the core's registry.
    listed: Option<PartitionId>,
}

struct KnownMember {
    member: MemberId,
    address: ShardAddr,
    /// Its core's peer number; `None` for this core.
    core: Option<usize>,
    /// Until when it is considered damaged.
    damaged_until: Time,
    /// The highest chosen slot sent to it.
    chosen_sent: Slot,
}

/// The environment that the consensus replica queries.
pub(crate) struct ReplicaEnvironment<'a, R> {
    pub hub: &'a Hub<R>,
    pub addresses: &'a MemberAddresses,
    pub table: TableId,
    pub id: PartitionId,
    pub generation: Generation,
}

impl MemberAddresses {
    /// Records a member's address.
    pub fn learn<R: Runtime>(&mut self, hub: &Hub<R>, member: MemberId, address: ShardAddr) {
        if self.address(member).is_none() {
            let core = hub.peers.core(address);
            if let Some((core, id)) = core.zip(self.listed) {
                hub.registry.borrow_mut().share(core, id);
            }
            self.known.push(KnownMember {
                member,
                address,
                core,
                damaged_until: Time::default(),
                chosen_sent: Slot(0),
            });
        }
    }

    /// Lists this group's peers in the core's registry.
    pub(crate) fn enter<R: Runtime>(&mut self, hub: &Hub<R>, id: PartitionId) {
        let mut registry = hub.registry.borrow_mut();
        self.cores().for_each(|core| registry.share(core, id));
        self.listed = Some(id);
    }

    /// Removes them from the registry.
    pub(crate) fn leave<R: Runtime>(&mut self, hub: &Hub<R>, id: PartitionId) {
        let mut registry = hub.registry.borrow_mut();
        self.cores().for_each(|core| registry.unshare(core, id));
        self.listed = None;
    }

    fn cores(&self) -> impl Iterator<Item = usize> {
        self.known.iter().filter_map(|known| known.core)
    }

    /// Whether a core has a current or future member, or a former one that the group may still depend on.
    pub fn needs(&self, core: usize, members: &Configuration) -> bool {
        let mut on_core = self.known.iter().filter(|known| known.core == Some(core));
        on_core.any(|known| !members.has_removed(known.member) || !members.is_settled())
    }

    pub fn learn_all<R: Runtime>(&mut self, hub: &Hub<R>, membership: &Membership) {
        membership.descriptors().for_each(|descriptor| self.learn(hub, descriptor.member, descriptor.place));
    }

    /// Records the member addresses and expected children in a log entry, chosen or not.
    pub fn learn_from<R: Runtime>(&mut self, hub: &Hub<R>, id: PartitionId, entry: &Entry) {
        match EntryMetadata::of(entry) {
            Ok(Some(EntryMetadata::Members(members))) => self.learn_all(hub, &members),
            Ok(Some(EntryMetadata::Split(split))) => {
                hub.lineage.borrow_mut().expect(id, split.ids().map(|(half, _)| half));
            }
            _ => {}
        }
    }

    pub fn address(&self, member: MemberId) -> Option<ShardAddr> {
        self.known(member).map(|known| known.address)
    }

    pub fn core(&self, member: MemberId) -> Option<usize> {
        self.known(member)?.core
    }

    fn known(&self, member: MemberId) -> Option<&KnownMember> {
        self.known.iter().find(|known| known.member == member)
    }

    pub fn is_damaged(&self, member: MemberId, now: Time) -> bool {
        self.known(member).is_some_and(|known| now < known.damaged_until)
    }

    /// Marks a member as damaged until the given time.
    pub fn mark_damaged(&mut self, member: MemberId, until: Time) {
        let known = self.known.iter_mut().find(|known| known.member == member);
        if let Some(known) = known {
            known.damaged_until = until;
        }
    }

    /// The highest chosen slot sent to a member.
    pub(crate) fn chosen_sent(&self, member: MemberId) -> Slot {
        self.known(member).map(|known| known.chosen_sent).unwrap_or_default()
    }

    pub(super) fn set_chosen_sent(&mut self, member: MemberId, chosen: Slot) {
        let known = self.known.iter_mut().find(|known| known.member == member);
        if let Some(known) = known {
            known.chosen_sent = known.chosen_sent.max(chosen);
        }
    }

    /// The members with their addresses.
    pub fn membership(&self, configuration: &Configuration) -> Membership {
        let addresses = configuration.ids().iter().map(|&id| self.address(id).unwrap_or_default()).collect();
        Membership { configuration: *configuration, addresses }
    }

    /// An entry without operations, fully determined by its kind and slot.
    pub(super) fn sealed(&self, slot: Slot, kind: &EntryKind) -> Entry {
        match kind {
            EntryKind::Swap(configuration) => {
                Entry { slot, ..EntryMetadata::Members(self.membership(configuration)).entry() }
            }
            EntryKind::Command | EntryKind::Noop => Entry { slot, ..Entry::default() },
        }
    }
}

impl<R: Runtime> Environment for ReplicaEnvironment<'_, R> {
    fn settings(&self) -> &Settings {
        &self.hub.config.settings
    }

    fn round_trip_ns(&self) -> u64 {
        self.hub.peers.round_trip_ns()
    }

    fn write_latency_ns(&self) -> u64 {
        self.hub.peers.slow_drives.borrow().own_ns()
    }

    fn has_backlog(&self, member: MemberId, above_ns: u64) -> bool {
        let above = Duration::from_nanos(above_ns);
        self.addresses
            .address(member)
            .is_some_and(|to| self.hub.config.outbox.backlog(to, self.table) > above)
            && !self.hub.runtime.mutant_enabled(mutants::LINK_BACKLOG_IGNORED)
    }

    fn is_delayed(&self, member: MemberId, slot: Slot, within_ns: u64) -> bool {
        let outbox = &self.hub.config.outbox;
        let since_ns = self.hub.now().0.saturating_sub(within_ns);
        self.addresses.address(member).is_some_and(|to| outbox.has_delayed(to, self.id, slot, since_ns))
            && !self.hub.runtime.mutant_enabled(mutants::QUEUED_ENTRIES_RESENT)
    }

    fn received(&self, member: MemberId) -> Grant {
        self.addresses.core(member).map(|core| self.hub.peers.supports().received(core)).unwrap_or_default()
    }

    fn given(&self, member: MemberId) -> Grant {
        self.addresses.core(member).map(|core| self.hub.peers.supports().given(core)).unwrap_or_default()
    }

    fn is_damaged(&self, member: MemberId) -> bool {
        self.addresses.is_damaged(member, self.hub.now())
            || self.hub.peers.is_impaired(self.addresses.core(member))
    }

    fn seal(&self, previous: Anchor, kind: &EntryKind) -> u128 {
        let entry = self.addresses.sealed(previous.slot.next(), kind);
        entry.checksum(self.id, self.generation, previous.checksum)
    }
}
