//! A leader's view of its members' disk space: whether a quorum can take new data, and who should lead.
//!
//! A follower appends in log order, so a put that it cannot take also blocks the deletes behind it. Followers therefore
//! report a full disk while they still have their reserve (`hub/full_disks.rs`), and the leader rejects the puts that
//! would depend on them. One full follower is left behind instead.

use super::Group;
use crate::mutants;
use crate::partition::Partition;
use crate::partition::write::ProposalRejected;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{MemberId, MemberKind};
use evenkeel_storage::{Fullness, Purpose, Refused, Source};

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether new data is rejected here, because this replica's disk is full or it leads a quorum that is.
    pub fn rejects_puts(&self) -> bool {
        self.engine.is_disk_full() || self.is_quorum_at(&self.group.borrow(), Fullness::Full)
    }

    /// Checks that a quorum has disk space for an entry, apart from this leader, whose engine decides that. `describe`
    /// returns the entry's purpose and bytes, and is called only if some disk is short of space.
    #[inline]
    pub(crate) fn check_quorum_space(
        &self,
        group: &Group,
        source: Source,
        describe: impl FnOnce() -> (Purpose, u64),
    ) -> Result<(), ProposalRejected> {
        if self.hub.peers.full_disks.borrow().is_empty() {
            return Ok(());
        }
        let (purpose, bytes) = describe();
        let Some(limit) = self.engine.rejected_from(self.row().id, source, purpose) else { return Ok(()) };
        if !self.is_quorum_at(group, limit) {
            if limit >= Fullness::RejectsStreamKeys || !self.exceeds_disk_space(group, limit, bytes) {
                return Ok(());
            }
            if self.has_follower_with_space(group, limit, bytes) {
                self.engine.count_refusal(Refused::TooManyPending);
                return Err(ProposalRejected::FollowerDisk);
            }
            // The entry alone is too large. If no follower could take it, it would block the deletes behind it for ever.
        }
        self.engine.count_refusal(Refused::DiskFull);
        Err(ProposalRejected::QuorumFull)
    }

    /// Whether new writes should wait, because the entries in flight may fill the disks that the quorum needs.
    #[inline]
    pub(crate) fn awaits_disk_space(&self) -> bool {
        !self.hub.peers.full_disks.borrow().is_empty()
            && self.exceeds_disk_space(&self.group.borrow(), Fullness::Full, 0)
    }

    /// Whether there are followers below this fullness, but none is known to have space for the pending entries and
    /// `new_bytes`. What is in flight when a follower turns full must fit into its reserve. One follower is enough for a quorum.
    fn exceeds_disk_space(&self, group: &Group, limit: Fullness, new_bytes: u64) -> bool {
        let disks = self.hub.peers.full_disks.borrow();
        let mut is_exceeded = false;
        for &id in group.replica.configuration().ids() {
            let report = disks.report(group.addresses.core(id));
            if report.fullness >= limit || !self.is_storage_follower(group, id) {
                continue;
            }
            // The report of a follower that lags does not include all chosen entries.
            let fits = |bytes: u64| {
                is_current(group, id)
                    && new_bytes <= bytes
                    && !self.engine.has_pending_above(self.row().id, bytes - new_bytes)
            };
            if report.available_bytes.is_none_or(fits) {
                return false;
            }
            is_exceeded = true;
        }
        is_exceeded && !self.mutant_enabled(mutants::FULL_FOLLOWERS_IGNORED)
    }

    /// Whether a follower below this fullness reports space for `bytes`, whatever is pending.
    fn has_follower_with_space(&self, group: &Group, limit: Fullness, bytes: u64) -> bool {
        let disks = self.hub.peers.full_disks.borrow();
        group.replica.configuration().ids().iter().any(|&id| {
            let report = disks.report(group.addresses.core(id));
            report.fullness < limit
                && report.available_bytes.is_none_or(|available| bytes <= available)
                && self.is_storage_follower(group, id)
        })
    }

    /// Whether this replica leads, and has no quorum without a follower that is at least this full.
    fn is_quorum_at(&self, group: &Group, limit: Fullness) -> bool {
        let disks = self.hub.peers.full_disks.borrow();
        if disks.is_empty() || !group.leads() || self.mutant_enabled(mutants::FULL_FOLLOWERS_IGNORED) {
            return false;
        }
        let own = group.replica.member().id;
        let members = group.replica.configuration();
        let fullness = |id: MemberId| disks.report(group.addresses.core(id)).fullness;
        if members.ids().iter().all(|&id| id == own || fullness(id) < limit) {
            return false;
        }
        // A full follower that lags may be stuck at an earlier put.
        let has_space = |id: MemberId| {
            fullness(id) == Fullness::HasSpace || fullness(id) < limit && is_current(group, id)
        };
        // A log replica cannot stand in for a full storage replica. It would keep every entry that the other lacks, and
        // once that backlog is at its limit, deletes are rejected too.
        !members.quorum(|id| id == own || has_space(id) && self.is_storage_follower(group, id))
    }

    /// Hands leadership over if this member's disk is full, and the others form a quorum that has had space for a while.
    pub(crate) fn leave_full_disk(&self) {
        // The catalogue has its own reserve, and moving its leader restarts the control plane.
        if self.row().id == PartitionId::CATALOGUE {
            return;
        }
        let members = *self.group.borrow().replica.configuration();
        let is_fit = |id: MemberId| {
            let group = self.group.borrow();
            !self.hub.peers.full_disks.borrow().was_recently_full(group.addresses.core(id))
                && self.is_storage_follower(&group, id)
        };
        if !members.quorum(is_fit) {
            return;
        }
        for &id in members.ids() {
            if is_fit(id) && self.pass_lead(id) {
                return;
            }
        }
    }

    /// Whether a member should not be given leadership, because its disk is or was just full and the others form a quorum
    /// with space. If they do not, any leader rejects puts, and a draining leader must still be able to leave.
    pub(crate) fn is_too_full_to_lead(&self, group: &Group, member: MemberId) -> bool {
        let disks = self.hub.peers.full_disks.borrow();
        let own = group.replica.member().id;
        let has_space = |id: MemberId| {
            id != member
                && !disks.is_full(group.addresses.core(id))
                && (id == own || self.is_storage_follower(group, id))
        };
        disks.was_recently_full(group.addresses.core(member))
            && group.replica.configuration().quorum(has_space)
    }

    /// Whether a member is another storage replica that follows this leader, and is not down, stalled or catching up.
    fn is_storage_follower(&self, group: &Group, id: MemberId) -> bool {
        group.replica.replication(id).is_some_and(|peer| !peer.is_stalled)
            && group.replica.configuration().kind(id) == Some(MemberKind::Storage)
            && group.replica.lags(id, Slot(0), self.hub.now(), &self.environment(&group.addresses)).is_some()
    }
}

/// Whether a follower has all chosen entries.
fn is_current(group: &Group, id: MemberId) -> bool {
    group.replica.replication(id).is_some_and(|peer| peer.matched >= group.replica.chosen().slot)
}
