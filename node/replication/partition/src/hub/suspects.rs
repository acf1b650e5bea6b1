//! Tracks which locally led groups may have failing members, to avoid scanning all groups while a core is down.
//!
//! When a core starts failing, the groups with members there become suspects. So do groups that become led here or
//! change membership. A group is cleared once it has no failing member, for example after a replacement.

use crate::hub::registry::{Ids, common};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::IndirectSort;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

/// The groups that are suspected.
#[derive(Default)]
pub(crate) struct Suspects {
    /// The cores that were failing at the last call.
    cores: BTreeSet<usize>,
    groups: Ids,
    /// The rotation cursor.
    cursor: PartitionId,
}

impl Suspects {
    /// Updates the failing cores. `led_on` returns the locally led groups with a member on a core.
    pub fn track(&mut self, cores: BTreeSet<usize>, led_on: impl Fn(usize) -> Vec<PartitionId>) {
        for &core in cores.difference(&self.cores) {
            self.groups.extend(led_on(core));
        }
        if cores.is_empty() {
            self.groups.clear();
        }
        self.cores = cores;
    }

    /// Adds a group that is newly led here or has a new membership.
    pub fn add(&mut self, id: PartitionId) {
        if !self.cores.is_empty() {
            self.groups.insert(id);
        }
    }

    /// Clears a group that has no failing member or is no longer led here.
    pub fn clear(&mut self, id: PartitionId) {
        self.groups.remove(&id);
    }

    /// Up to `most` groups to check: the catalogue and active groups first, then others in rotation.
    pub fn next(&mut self, active: &Ids, most: usize) -> Vec<PartitionId> {
        let catalogue = Some(PartitionId::CATALOGUE).filter(|id| self.groups.contains(id));
        let active = common(&self.groups, active).filter(|id| *id != PartitionId::CATALOGUE);
        let mut next: Vec<PartitionId> = catalogue.into_iter().chain(active).take(most).collect();
        let behind = self.groups.range((Excluded(self.cursor), Unbounded));
        let others = behind.chain(self.groups.range(..=self.cursor)).filter(|id| !next.contains(id));
        let mut others: Vec<PartitionId> = others.take(most - next.len()).copied().collect();
        if let Some(last) = others.last() {
            self.cursor = *last;
        }
        others.sort_indirect();
        next.append(&mut others);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: impl IntoIterator<Item = u64>) -> Ids {
        ids.into_iter().map(PartitionId).collect()
    }

    /// Even groups have a member on core 0, and those from 5 on have one on core 1.
    fn led_on(core: usize) -> Vec<PartitionId> {
        (0..10).filter(|id| if core == 0 { id % 2 == 0 } else { *id >= 5 }).map(PartitionId).collect()
    }

    fn next(suspects: &mut Suspects, active: &[u64], most: usize) -> Vec<u64> {
        suspects.next(&ids(active.iter().copied()), most).iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_group_is_suspected_from_when_a_core_fails_or_it_changes_until_it_is_cleared() {
        let mut suspects = Suspects::default();
        suspects.add(PartitionId(3));
        assert!(next(&mut suspects, &[], 99).is_empty(), "no core fails");
        suspects.track(BTreeSet::from([0]), led_on);
        assert_eq!(next(&mut suspects, &[], 99), [0, 2, 4, 6, 8]);
        for id in 0..9 {
            suspects.clear(PartitionId(id));
        }
        suspects.track(BTreeSet::from([0]), led_on);
        suspects.add(PartitionId(3));
        assert_eq!(next(&mut suspects, &[], 99), [3], "the others were looked at before");
        suspects.track(BTreeSet::from([0, 1]), led_on);
        assert_eq!(next(&mut suspects, &[], 99), [3, 5, 6, 7, 8, 9]);
        suspects.track(BTreeSet::new(), led_on);
        assert!(next(&mut suspects, &[], 99).is_empty());
    }

    #[test]
    fn urgent_suspects_come_first_and_the_rest_rotate() {
        let mut suspects = Suspects::default();
        suspects.track(BTreeSet::from([0, 1]), led_on);
        let rounds = [(); 3].map(|()| next(&mut suspects, &[1, 8], 4));
        assert_eq!(rounds, [[0, 8, 2, 4], [0, 8, 5, 6], [0, 8, 7, 9]]);
        assert_eq!(next(&mut suspects, &[1, 8], 99), [0, 8, 2, 4, 5, 6, 7, 9], "all of them are in order");
    }
}
