//! Plans replacements for missing members, groups most at risk first, and empties draining nodes.

use super::Planner;
use super::accounting::{Candidate, Group, Obstacle};
use super::needs::{Deficit, Reason, ReplaceReason};
use super::view::Step;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{MemberKind, ShardAddr};

impl Planner<'_> {
    pub(crate) async fn repair(&mut self) {
        let view = self.view;
        let mut needs = SortedMap::new();
        for (at, group) in view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if self.is_taken[at] {
                continue;
            }
            let found = self.ledger.group(group).map_err(Reason::Unknown);
            match found.and_then(|group| self.ledger.need(&group)) {
                Ok(Some(need)) => needs.extend([((need.left, group.id, at), need.deficit)]),
                Ok(None) => {}
                Err(reason) => self.wait(at, reason),
            }
        }
        for ((.., at), deficit) in needs {
            self.slices.yield_if_due().await;
            let Ok(group) = self.ledger.group(&view.groups[at]) else { continue };
            let step = match deficit {
                Deficit::Members => self.grow(&group),
                Deficit::Successor(descriptor, fault) => self.replace(&group, descriptor, fault),
            };
            match step {
                Ok(Some(step)) => self.take(at, step),
                Ok(None) => {}
                Err(reason) => self.wait(at, reason),
            }
        }
    }

    /// Plans a member's replacement. `None` if it must wait for other steps.
    fn replace(
        &mut self,
        group: &Group<'_>,
        descriptor: usize,
        fault: ReplaceReason,
    ) -> Result<Option<Step>, Reason> {
        let Some(leader) = group.leader(&self.ledger) else { return Ok(None) };
        if leader == descriptor {
            return Ok(self.hand_over(group, leader));
        }
        let lost = group.view.descriptors[descriptor];
        let node = group.nodes[descriptor];
        let is_log = lost.kind == MemberKind::Log;
        // These are not urgent.
        let is_move = matches!(fault, ReplaceReason::Crowded | ReplaceReason::Leaving);
        let busy_max = if is_move { self.limits.moves_at_once } else { self.limits.repairs_at_once };
        if is_move && self.ledger.accounts[node].is_busy(busy_max) {
            return Ok(None);
        }
        let weight = self.ledger.weight(group.view);
        let zone = self.ledger.accounts[node].zone;
        // If there is no time to wait for a returning replica, readmit it early. It lacks only recent writes.
        let back = self.ledger.returning(group.view, lost.place, zone).filter(|_| is_log);
        // A replica that did not return is not rebuilt on the same node. If the zone has no other option, the new one
        // goes on the log replica's shard.
        let former = group.view.former.filter(|_| is_log).map(|former| former.node);
        let is_other = |place: ShardAddr| Some(place.node) != former;
        let choices: [&dyn Fn(ShardAddr) -> bool; 4] = [
            &|place: ShardAddr| Some(place) == back,
            &|place: ShardAddr| is_other(place) && place != lost.place,
            &is_other,
            &|_| true,
        ];
        let mut site = match back {
            Some(_) => Err(Obstacle::NoNode),
            None => self.site_in_copyset(group, descriptor, busy_max, choices[1]),
        };
        for may in choices.into_iter().skip(usize::from(back.is_none())) {
            if matches!(site, Err(Obstacle::NoNode | Obstacle::NoRoom)) {
                site = self.ledger.site(group, descriptor, &weight, busy_max, may);
            }
        }
        let to = match site {
            Ok(site) => site.place,
            Err(Obstacle::Busy) => return Ok(None),
            Err(Obstacle::NoRoom) => return Err(Reason::NoRoom(zone)),
            Err(Obstacle::NoNode) => return Err(Reason::NoNode(zone)),
        };
        if is_move && !is_log {
            self.ledger.release(lost.place, &weight);
        }
        self.ledger.charge(to, &weight);
        let partition = group.view.id;
        let lost = lost.member;
        Ok(Some(Step::Replace { partition, lost, to, kind: MemberKind::Storage }))
    }

    /// The best core that forms a copyset with the members that stay.
    fn site_in_copyset(
        &self,
        group: &Group<'_>,
        lost: usize,
        busy_max: u32,
        may: &dyn Fn(ShardAddr) -> bool,
    ) -> Result<Candidate, Obstacle> {
        let members = &group.view.descriptors;
        let weight = self.ledger.weight(group.view);
        let [one, other] = [1, 2].map(|offset| members[(lost + offset) % members.len()].place);
        let cores = self.view.copysets.partners(one).filter(|partners| partners.contains(&other)).flatten();
        let mut obstacle = Obstacle::NoNode;
        let sites = cores.filter(|&core| core != other && may(core)).filter_map(|core| {
            self.ledger
                .site_at(core, &weight, busy_max)
                .inspect_err(|found| obstacle = obstacle.max(*found))
                .ok()
        });
        sites.min_by(Candidate::order).ok_or(obstacle)
    }

    /// The best two cores that form a copyset with a group's only member.
    fn partners_in_copyset(&self, group: &Group<'_>) -> Result<[ShardAddr; 2], Obstacle> {
        let weight = self.ledger.weight(group.view);
        let mut obstacle = Obstacle::NoNode;
        let cost =
            |core| self.ledger.site_at(core, &weight, self.limits.repairs_at_once).map(|site| site.cost);
        let costs = self.view.copysets.partners(group.view.descriptors[0].place).filter_map(|partners| {
            let total: Result<f64, Obstacle> = partners.into_iter().map(cost).sum();
            Some((total.inspect_err(|found| obstacle = obstacle.max(*found)).ok()?, partners))
        });
        costs.min_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, partners)| partners).ok_or(obstacle)
    }

    /// Two more members for a group with one, in two other zones.
    fn grow(&mut self, group: &Group<'_>) -> Result<Option<Step>, Reason> {
        if group.leader(&self.ledger).is_none() {
            return Ok(None);
        }
        let to = match self.partners_in_copyset(group) {
            Ok(to) => Some(to),
            Err(Obstacle::Busy) => None,
            Err(_) => self.partners_anywhere(group)?,
        };
        let weight = self.ledger.weight(group.view);
        to.iter().flatten().for_each(|place| self.ledger.charge(*place, &weight));
        Ok(to.map(|to| Step::Grow { partition: group.view.id, to }))
    }

    fn partners_anywhere(&self, group: &Group<'_>) -> Result<Option<[ShardAddr; 2]>, Reason> {
        let weight = self.ledger.weight(group.view);
        let own = self.ledger.accounts[group.nodes[0]].zone;
        let mut sites = Vec::new();
        let mut is_busy = false;
        for zone in (0..self.ledger.zones.len()).filter(|&zone| zone != own) {
            match self.ledger.site_in(zone, &weight, self.limits.repairs_at_once, &|_| true) {
                Ok(site) => sites.push(site),
                Err(obstacle) => is_busy |= obstacle == Obstacle::Busy,
            }
        }
        sites.sort_indirect_by(Candidate::order);
        let [one, other, ..] = sites.as_slice() else {
            return if is_busy { Ok(None) } else { Err(Reason::NoZones) };
        };
        Ok(Some([one.place, other.place]))
    }
}
