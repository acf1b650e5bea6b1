//! Checks membership invariants: member ids are never reused, no zone has two members of a group, every listed member
//! exists, and one partition at a time serves a key.

use crate::cluster::{
    Catalogue, Command, Core, CoreAddr, HostedReplica, ReplicaLocation, ReplicaState, may_be_initial,
};
use crate::violation::Violation;
use crate::world::World;
use std::collections::{BTreeMap, BTreeSet};

/// A shard address and its node's incarnation.
type Home = (CoreAddr, u32);

/// The members on the cores that can be seen.
type HostedReplicas = BTreeMap<CoreAddr, Vec<HostedReplica>>;

/// The record of all past and present members.
#[derive(Default, Debug)]
pub struct Census {
    /// Where each one was seen first, by partition and number.
    homes: BTreeMap<(usize, u32), Home>,
    /// The parent of each child partition.
    parents: BTreeMap<usize, usize>,
}

impl Census {
    /// Checks all cores and their replicas. The catalogue may be slightly stale.
    ///
    /// # Errors
    /// If a rule is broken.
    pub fn poll<C: Core>(
        &mut self,
        world: &World<C>,
        copies: &[(CoreAddr, ReplicaState)],
        catalogue: &Catalogue,
    ) -> Result<(), Violation> {
        self.parents.extend(copies.iter().filter_map(|(_, copy)| Some((copy.partition, copy.part.parent?))));
        let mut hosted = HostedReplicas::new();
        for (place, core) in world.cores() {
            let Some(here) = core.hosted() else { continue };
            for &HostedReplica { partition, member, .. } in &here {
                let home = (place, world.incarnation(place.node));
                let known = *self.homes.entry((partition, member)).or_insert(home);
                if known != home {
                    let (one, other) = (known.0, place);
                    return Err(Violation::NumberReused { partition, member, one, other });
                }
            }
            hosted.insert(place, here);
        }
        check_keys(world, copies)?;
        for (_, copy) in copies {
            check_zones(world, copy)?;
            // Only the leader knows for certain who the members are.
            if copy.serves {
                self.check_members(world, copy, &hosted, catalogue)?;
            }
        }
        Ok(())
    }

    /// Checks that a group's members are at their listed shards and hold the entries it relies on.
    fn check_members<C: Core>(
        &self,
        world: &World<C>,
        group: &ReplicaState,
        hosted: &HostedReplicas,
        catalogue: &Catalogue,
    ) -> Result<(), Violation> {
        let partition = group.partition;
        let (mut truncated, mut ends) = (None, Vec::new());
        for descriptor @ &ReplicaLocation { member, place, .. } in &group.members {
            let is_there = descriptor.incarnation == world.incarnation(place.node);
            let Some(here) = hosted.get(&place).filter(|_| is_there) else { continue };
            match here.iter().rfind(|resident| resident.partition == partition && resident.member == member) {
                Some(resident) if resident.end == 0 && !may_be_initial(member) => {
                    return Err(Violation::TakenInEarly { partition, member, place });
                }
                Some(resident) => {
                    truncated = truncated.or(resident.truncated.map(|upto| (member, upto)));
                    ends.push((place, resident.end));
                }
                None if self.is_awaited(catalogue, partition, member) => {}
                None if !descriptor.is_log && self.must_stay(world, partition, descriptor) => {
                    return Err(Violation::Vanished { partition, member, place });
                }
                None => {}
            }
        }
        // A log replica keeps what another member lacks.
        let (member, upto) = truncated.unwrap_or_default();
        match ends.into_iter().find(|(_, end)| *end < upto) {
            Some((place, end)) => Err(Violation::LetGoEarly { partition, member, upto, place, end }),
            None => Ok(()),
        }
    }

    /// The partitions that were split.
    pub fn split(&self) -> BTreeSet<usize> {
        self.parents.values().copied().collect()
    }

    /// Whether a child's initial member may have been lost in a crash before the split was durable. The control plane
    /// will recreate it, and records only durable members.
    fn is_awaited(&self, catalogue: &Catalogue, half: usize, member: u32) -> bool {
        let is_made = catalogue.partitions.get(&half).is_some_and(|planned| planned.is_made);
        self.parents.contains_key(&half) && may_be_initial(member) && !is_made
    }

    /// Whether a member was seen where its group believes it to be, and neither went with its table nor with a damaged
    /// disk.
    fn must_stay<C: Core>(&self, world: &World<C>, partition: usize, descriptor: &ReplicaLocation) -> bool {
        let home = (descriptor.place, descriptor.incarnation);
        self.homes.get(&(partition, descriptor.member)) == Some(&home)
            && world.partitions().contains(&partition)
            && !world.has_corrupt_frames(descriptor.place.node)
            && world.disk_fault.is_none_or(|disk_fault| disk_fault.node != descriptor.place.node)
    }

    /// Possible delayed commands, each of which drops a replaced member.
    pub fn late_drops<C: Core>(&self, world: &World<C>) -> Vec<Command> {
        let is_late = |&(&(partition, member), home): &(&(usize, u32), &Home)| {
            let mut later = self.homes.range((partition, member + 1)..(partition + 1, 0));
            home.1 == world.incarnation(home.0.node) && later.any(|(_, other)| other == home)
        };
        let late = self.homes.iter().filter(is_late);
        late.map(|(&(partition, member), &(at, _))| Command::Drop { partition, member, at }).collect()
    }
}

/// Checks that no two partitions serve the same keys.
fn check_keys<C: Core>(world: &World<C>, copies: &[(CoreAddr, ReplicaState)]) -> Result<(), Violation> {
    let mut serving: Vec<(CoreAddr, &ReplicaState)> = Vec::new();
    for (other, copy) in copies.iter().filter(|(_, copy)| copy.serves) {
        if let Some((one, first)) = serving.iter().find(|(_, first)| first.part.overlaps(&copy.part)) {
            let (one, first, other, second) = (*one, first.partition, *other, copy.partition);
            return Err(Violation::KeysServedTwice { first, one, second, other, at_ns: world.now_ns() });
        }
        serving.push((*other, copy));
    }
    Ok(())
}

/// Checks that a group has no two members in one zone, as far as one of them knows.
fn check_zones<C: Core>(world: &World<C>, replica: &ReplicaState) -> Result<(), Violation> {
    let zone = |descriptor: &ReplicaLocation| world.shape.zone(descriptor.place.node);
    for (index, other) in replica.members.iter().enumerate() {
        if let Some(one) = replica.members[..index].iter().find(|one| zone(one) == zone(other)) {
            return Err(Violation::ZoneShared {
                partition: replica.partition,
                one: one.place,
                other: other.place,
            });
        }
    }
    Ok(())
}
