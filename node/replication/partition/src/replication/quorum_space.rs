//! A leader's view of its members' disk space: whether a quorum can take new data, and who should lead.
//!
//! A follower appends in log order, so a put that it cannot take also blocks the deletes behind it. Followers therefore
//! report a full disk while they still have their reserve (`hub/full_disks.rs`), and the leader rejects the puts that
//! would depend on them. One full follower is left behind instead.

use super::Group;
use crate::mutants;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{MemberId, MemberKind};

/// A core sends a full follower at most 1/N of a reserve. The follower's own is unknown, and other leaders send to it too.
const UPSTREAM_PART: u64 = 16;

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether new data is rejected here, because this replica's disk is full or it leads a quorum that is.
    pub fn rejects_puts(&self) -> bool {
        self.engine.is_disk_full() || self.is_quorum_full(&self.group.borrow())
    }

    /// Whether this replica leads, and has no quorum without a follower whose disk is full. Its own disk is not
    /// considered.
    #[inline]
    pub(crate) fn is_quorum_full(&self, group: &Group) -> bool {
        let disks = self.hub.peers.full_disks.borrow();
        if disks.is_empty() || !group.leads() || self.mutant_enabled(mutants::FULL_FOLLOWERS_IGNORED) {
            return false;
        }
        let own = group.replica.member().id;
        let members = group.replica.configuration();
        let is_full = |id: MemberId| id != own && disks.is_full(group.places.core(id));
        // A log replica cannot stand in for a full storage replica. It would keep every entry that the other lacks, and
        // once that backlog is at its limit, deletes are rejected too.
        let has_space = |id: MemberId| id == own || !is_full(id) && self.is_storage_follower(group, id);
        members.ids().iter().any(|&id| is_full(id)) && !members.quorum(has_space)
    }

    /// Whether a quorum can take `bytes` of data that another partition has admitted. A full one can for a short while,
    /// in the reserve of the follower that filled last.
    pub(crate) fn quorum_takes_upstream(&self, group: &Group, bytes: u64) -> bool {
        if !self.is_quorum_full(group) {
            return true;
        }
        let bytes_max = self.engine.reserve_bytes() / UPSTREAM_PART;
        let mut disks = self.hub.peers.full_disks.borrow_mut();
        let members = group.replica.configuration();
        members.ids().iter().any(|&id| {
            self.is_storage_follower(group, id)
                && disks.claim_reserve(group.places.core(id), bytes, bytes_max, self.hub.now())
        })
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
            // A peer without version 9 sends no reports, so nothing is known of its disk.
            group.places.place(id).is_some_and(|place| self.hub.config.outbox.reads_disk_space(place))
                && !self.hub.peers.full_disks.borrow().was_recently_full(group.places.core(id))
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
    /// with space. If they do not, puts are rejected whoever leads, and a draining leader must still be able to leave.
    pub(crate) fn is_too_full_to_lead(&self, group: &Group, member: MemberId) -> bool {
        let disks = self.hub.peers.full_disks.borrow();
        let own = group.replica.member().id;
        let has_space = |id: MemberId| {
            id != member
                && !disks.is_full(group.places.core(id))
                && (id == own || self.is_storage_follower(group, id))
        };
        disks.was_recently_full(group.places.core(member)) && group.replica.configuration().quorum(has_space)
    }

    /// Whether a member is another storage replica that follows this leader, and is neither down nor catching up.
    fn is_storage_follower(&self, group: &Group, id: MemberId) -> bool {
        id != group.replica.member().id
            && group.replica.configuration().kind(id) == Some(MemberKind::Storage)
            && group.replica.lags(id, Slot(0), self.hub.now(), &self.environment(&group.places)).is_some()
    }
}
