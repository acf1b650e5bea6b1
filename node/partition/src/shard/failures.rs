//! Members of groups led here that do not do their work, because their cores are away or [sick](crate::hub::failure_detector).

use crate::partition::Partition;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, MemberKind, NodeId, PartitionId, Place, Seat};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

/// Most groups that are looked at for failing members at once. A core that shares more with one that is away, and finds
/// no places for other members, looks at each in its turn.
const SUSPECTS_MAX: usize = 256;

/// A member that its group's leader cannot count on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failing {
    /// The partition.
    pub partition: PartitionId,
    /// Its generation.
    pub generation: Generation,
    /// The member.
    pub seat: Seat,
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The members of groups led here whose cores have not supported this one for `silence`, or are sick. The
    /// catalogue's come first, then those of groups that are written to. If there are very many, others are named the next
    /// time.
    pub fn failing(&self, silence: Duration) -> Vec<Failing> {
        let (hub, silence_ns) = (&self.core.hub, silence.as_nanos() as u64);
        let cores = hub.peers.pulses.borrow().failing(silence_ns, hub.now());
        let active = hub.announcing.borrow();
        let suspects = hub.roster.borrow_mut().suspects(cores.clone(), &active, SUSPECTS_MAX);
        let mut failing = Vec::new();
        for id in suspects {
            let partition = self.core.partitions.borrow().get(&id).cloned();
            let mut lost = partition.map_or(Vec::new(), |partition| partition.lost_on(&cores));
            if lost.is_empty() {
                hub.roster.borrow_mut().suspects.clear(id);
            }
            failing.append(&mut lost);
        }
        failing
    }

    /// How long it takes at least until a core that shares groups with this one has not supported it for `silence`;
    /// nothing if there is one already, or a sick one.
    pub fn supported_for(&self, silence: Duration) -> Option<Duration> {
        let hub = &self.core.hub;
        let well_ns = hub.peers.pulses.borrow().well_for(silence.as_nanos() as u64, hub.now());
        well_ns.map(Duration::from_nanos)
    }

    /// Whether all cores of a node that share groups with this one ask it for support, and there is one.
    pub fn hears(&self, node: NodeId) -> bool {
        self.core.hub.peers.hears(node)
    }

    /// Whether a core that shares groups with this one has been well for long enough to be trusted with its members
    /// again.
    pub fn is_steady(&self, place: Place) -> bool {
        self.core.hub.peers.is_steady(place)
    }

    /// The members here that are none, as far as they know: their groups have replaced them, or have not taken them in.
    /// By id of the partition.
    pub fn strangers(&self) -> Vec<Rc<Partition<D, R>>> {
        let is_listed = |partition: &Partition<D, R>| {
            let group = partition.group.borrow();
            group.replica.configuration().contains(group.replica.member().id)
        };
        let mut strangers = self.core.listed(|roster| &roster.outside);
        strangers.retain(|partition| {
            let may_count =
                !partition.is_removed() && (is_listed(partition) || partition.may_count(partition.member()));
            !partition.is_closed() && !may_count
        });
        strangers
    }

    /// The members here that may have missed that they are none any more, by id of the partition: those that know no
    /// leader who can answer, and log replicas. A log replica never stands for election, so it names the leader that it
    /// had last, whatever has happened since.
    pub fn forlorn(&self) -> Vec<Rc<Partition<D, R>>> {
        let mut forlorn = self.core.listed(|roster| &roster.restless);
        forlorn.retain(|partition| {
            let may_miss_it = partition.kind() == MemberKind::Log || !partition.is_led();
            !partition.is_closed() && may_miss_it
        });
        forlorn
    }

    /// The members here that have turned away new ones since this was last asked, by id of the partition. They take
    /// themselves for members of their groups, and may be wrong.
    pub fn doubted(&self) -> Vec<Rc<Partition<D, R>>> {
        let (doubted, partitions) = (self.core.doubted.take(), self.core.partitions.borrow());
        doubted.iter().filter_map(|id| partitions.get(id).cloned()).collect()
    }

    /// The members that lead groups whose last change of members is not proven yet, by id of the partition.
    pub fn unsettled(&self) -> Vec<Rc<Partition<D, R>>> {
        let mut unsettled = self.core.listed(|roster| &roster.unsettled);
        unsettled.retain(|partition| !partition.is_closed());
        unsettled
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The members on these cores, if this one leads.
    fn lost_on(&self, cores: &BTreeSet<usize>) -> Vec<Failing> {
        let (row, group) = (self.row(), self.group.borrow());
        if !group.leads() {
            return Vec::new();
        }
        let members = group.places.membership(group.replica.configuration());
        let is_lost = |seat: &Seat| group.places.core(seat.member).is_some_and(|core| cores.contains(&core));
        let mut lost: Vec<Seat> = members.seats().filter(is_lost).collect();
        lost.sort_unstable_by_key(|seat| seat.member);
        let failing = |seat| Failing { partition: row.id, generation: row.generation, seat };
        lost.into_iter().map(failing).collect()
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Looks once in each period of support who lags behind what groups led here have chosen. If it is this core that
    /// is sick, others shall lead.
    pub fn take_pulses(&self) {
        let (mut lags, mut chosen) = (BTreeMap::new(), HashMap::new());
        let now = self.hub.now();
        for id in self.hub.announcing() {
            let Some(partition) = self.partitions.borrow().get(&id).cloned() else { continue };
            let group = partition.group.borrow();
            let facts = partition.surroundings(&group.places);
            let before = self.hub.peers.pulses.borrow().chosen_before(id);
            for &member in group.replica.configuration().ids() {
                let lag = before.and_then(|before| group.replica.lags(member, before, now, &facts));
                if let Some(lag) = lag {
                    let (lagging, all) = lags.entry(group.places.core(member)).or_insert((0, 0));
                    *lagging += u32::from(lag);
                    *all += 1;
                }
            }
            if group.leads() {
                chosen.insert(id, group.replica.chosen().slot);
            }
        }
        // One member alone may have a reason of its own.
        lags.retain(|_, (lagging, all)| *lagging * 2 > *all);
        let lagging: BTreeSet<Option<usize>> = lags.into_keys().collect();
        self.hub.peers.pulses.borrow_mut().look(now, &lagging, chosen);
        if self.hub.peers.is_sick(None) {
            self.listed(|roster| &roster.led).iter().for_each(|partition| partition.repair().give_way());
        }
    }
}
