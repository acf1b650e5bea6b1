//! The registry of a core's groups, indexed by status.
//!
//! Thousands of groups are idle, so nothing scans them all. A group registers when it opens, reports its status after
//! each step, and deregisters when it closes. The sets are ordered, which keeps simulations deterministic.

use crate::hub::suspects::Suspects;
use evenkeel_model::PartitionId;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

/// Groups, in order.
pub(crate) type Ids = BTreeSet<PartitionId>;

/// The indexed parts of a group's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupStatus {
    /// Its membership version, if it is led here.
    pub led: Option<u32>,
    /// It is led here, and its last membership change is not yet proven chosen.
    pub is_unsettled: bool,
    /// The local replica knows that it is not a member.
    pub is_orphan: bool,
    /// Its leader may be unavailable, or the local replica may have missed its removal. Healthy active groups also set
    /// this occasionally.
    pub maybe_orphan: bool,
    /// The content here is damaged.
    pub is_damaged: bool,
}

#[derive(Default)]
pub(crate) struct GroupRegistry {
    /// All of them.
    pub here: Ids,
    /// The groups with each status; see [`GroupStatus`].
    pub led: Ids,
    pub unsettled: Ids,
    pub orphans: Ids,
    pub maybe_orphans: Ids,
    pub damaged: Ids,
    /// Groups halted because the engine rejected a consensus write.
    pub halted: Ids,
    /// The number of storage replicas.
    pub copies: usize,
    /// Those with a member on another core, by its number.
    shared: Vec<Ids>,
    pub suspects: Suspects,
    listeners: Vec<Weak<RefCell<Ids>>>,
}

/// A subscription to the groups that a core starts or stops leading, or leads with a new membership.
pub struct LeadershipWatch(Rc<RefCell<BTreeSet<PartitionId>>>);

impl LeadershipWatch {
    /// The ids of groups changed since the last call. The first call returns all led groups.
    pub fn take(&self) -> BTreeSet<PartitionId> {
        self.0.take()
    }
}

impl GroupRegistry {
    /// Registers a group. `is_copy` is whether it has a storage replica here.
    pub fn enter(&mut self, id: PartitionId, is_copy: bool) {
        let is_new = self.here.insert(id);
        assert!(is_new, "a group has one member on a core");
        self.copies += usize::from(is_copy);
    }

    /// Deregisters a group with this status.
    pub fn leave(&mut self, id: PartitionId, is_copy: bool, status: GroupStatus) {
        self.change(id, status, GroupStatus::default());
        let was_here = self.here.remove(&id);
        assert!(was_here, "only a registered replica leaves");
        self.halted.remove(&id);
        self.copies -= usize::from(is_copy);
    }

    /// Updates a group's status.
    pub fn change(&mut self, id: PartitionId, before: GroupStatus, now: GroupStatus) {
        for (list, was_listed, is_listed) in [
            (&mut self.led, before.led.is_some(), now.led.is_some()),
            (&mut self.unsettled, before.is_unsettled, now.is_unsettled),
            (&mut self.orphans, before.is_orphan, now.is_orphan),
            (&mut self.maybe_orphans, before.maybe_orphan, now.maybe_orphan),
            (&mut self.damaged, before.is_damaged, now.is_damaged),
        ] {
            if was_listed != is_listed {
                let has_changed = if is_listed { list.insert(id) } else { list.remove(&id) };
                assert!(has_changed, "the roster matches the last status of partition {id}");
            }
        }
        if before.led != now.led {
            self.suspects.add(id);
            self.notify(id);
        }
    }

    /// Notifies subscribers of a change in this group.
    pub fn notify(&mut self, id: PartitionId) {
        self.listeners.retain(|listener| {
            let news = listener.upgrade();
            if let Some(news) = &news {
                news.borrow_mut().extend([id]);
            }
            news.is_some()
        });
    }

    /// Subscribes to leadership changes.
    pub fn subscribe(&mut self) -> LeadershipWatch {
        let news = Rc::new(RefCell::new(self.led.clone()));
        self.listeners.push(Rc::downgrade(&news));
        LeadershipWatch(news)
    }

    /// Adds a peer under the next number.
    pub fn add_peer(&mut self) {
        self.shared.push(Ids::new());
    }

    /// A group has a member on another core.
    pub fn share(&mut self, core: usize, id: PartitionId) {
        self.shared[core].insert(id);
    }

    /// Removes that association.
    pub fn unshare(&mut self, core: usize, id: PartitionId) {
        self.shared[core].remove(&id);
    }

    /// The groups with a member on another core, past and future members included.
    pub fn shared(&self, core: usize) -> &Ids {
        &self.shared[core]
    }

    /// Some locally led groups that may have members on these failing cores, active ones first.
    pub fn suspects(&mut self, cores: BTreeSet<usize>, active: &Ids, most: usize) -> Vec<PartitionId> {
        let GroupRegistry { suspects, shared, led, .. } = self;
        suspects.track(cores, |core| common(&shared[core], led).collect());
        suspects.next(active, most)
    }
}

/// The ordered intersection, at a cost proportional to the smaller set.
pub(crate) fn common<'a>(one: &'a Ids, other: &'a Ids) -> impl Iterator<Item = PartitionId> {
    let (short, long) = if one.len() < other.len() { (one, other) } else { (other, one) };
    short.iter().copied().filter(move |id| long.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: PartitionId = PartitionId(7);

    fn led(version: u32) -> GroupStatus {
        GroupStatus { led: Some(version), ..GroupStatus::default() }
    }

    /// A group's count in each status set.
    fn listed(registry: &GroupRegistry) -> [usize; 5] {
        let GroupRegistry { led, unsettled, orphans, maybe_orphans, damaged, .. } = registry;
        [led, unsettled, orphans, maybe_orphans, damaged].map(Ids::len)
    }

    #[test]
    fn status_sets_follow_a_group_until_it_is_removed() {
        let mut registry = GroupRegistry::default();
        registry.enter(ID, true);
        assert_eq!((listed(&registry), registry.here.len(), registry.copies), ([0; 5], 1, 1));
        let all = GroupStatus {
            is_unsettled: true,
            is_orphan: true,
            maybe_orphan: true,
            is_damaged: true,
            ..led(1)
        };
        registry.change(ID, GroupStatus::default(), all);
        registry.change(ID, all, GroupStatus { led: Some(2), ..all });
        assert_eq!(listed(&registry), [1; 5]);
        registry.change(ID, GroupStatus { led: Some(2), ..all }, led(2));
        assert_eq!(listed(&registry), [1, 0, 0, 0, 0]);
        registry.halted.insert(ID);
        registry.leave(ID, true, led(2));
        assert_eq!((listed(&registry), registry.here.len(), registry.copies), ([0; 5], 0, 0));
        assert!(registry.halted.is_empty());
    }

    #[test]
    fn each_subscriber_sees_each_leadership_change_once() {
        let mut registry = GroupRegistry::default();
        let early = registry.subscribe();
        let maybe_orphans = GroupStatus { maybe_orphan: true, ..GroupStatus::default() };
        for id in 1..=3 {
            registry.enter(PartitionId(id), true);
            registry.change(
                PartitionId(id),
                GroupStatus::default(),
                if id == 2 { maybe_orphans } else { led(0) },
            );
        }
        let late = registry.subscribe();
        let take = |news: &LeadershipWatch| news.take().into_iter().map(|id| id.0).collect::<Vec<_>>();
        assert_eq!((take(&early), take(&late)), (vec![1, 3], vec![1, 3]));
        registry.change(PartitionId(3), led(0), led(2));
        registry.change(PartitionId(3), led(2), led(4));
        registry.leave(PartitionId(1), true, led(0));
        assert_eq!((take(&early), take(&early)), (vec![1, 3], Vec::<u64>::new()));
        drop(late);
        registry.notify(PartitionId(2));
        assert_eq!((take(&early), registry.listeners.len()), (vec![2], 1));
    }

    #[test]
    fn groups_are_found_by_the_cores_that_they_are_shared_with() {
        let mut registry = GroupRegistry::default();
        for _ in 0..2 {
            registry.add_peer();
        }
        for (core, id) in [(0, 1), (0, 2), (1, 2), (1, 2), (1, 3)] {
            registry.share(core, PartitionId(id));
        }
        for id in [2, 3] {
            registry.change(PartitionId(id), GroupStatus::default(), led(0));
        }
        assert!(registry.shared(1).iter().copied().eq([2, 3].map(PartitionId)));
        let suspects = registry.suspects(BTreeSet::from([0]), &Ids::new(), 9);
        assert_eq!(suspects, [PartitionId(2)], "group 1 is led elsewhere");
        registry.unshare(1, PartitionId(2));
        assert_eq!(registry.shared(1).len(), 1);
    }
}
