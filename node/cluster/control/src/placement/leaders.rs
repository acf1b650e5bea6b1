//! Transfers leadership away from nodes that lead far more than others, are draining, or are receiving many snapshots,
//! and into the zones that tables prefer.

use super::Planner;
use super::accounting::{Account, Accounting, Eligibility, Group, lead_shares};
use super::load_model::{MoveCandidate, MoveCandidates};
use super::view::{GroupView, Step};
use evenkeel_model::{MemberId, MemberKind, PartitionId};

/// At most 1/N of the nodes shed leadership, so the others lead at most a third more.
const RELIEVED_PART: usize = 4;

impl Planner<'_> {
    /// Moves leadership off nodes at their limit of incoming snapshots. Reads go to the leader and a write needs only
    /// two members, so no client then waits for such a node.
    pub(super) async fn shed_leaders(&mut self) {
        let up = || self.ledger.accounts.iter().filter(|account| account.state == Eligibility::Up);
        let saturated = up().filter(|account| self.is_saturated(account)).count();
        if saturated == 0 || saturated * RELIEVED_PART > up().count() {
            return;
        }
        for (at, view) in self.view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if self.is_taken[at] || view.id == PartitionId::CATALOGUE {
                continue;
            }
            let Ok(group) = self.ledger.group(view) else { continue };
            let is_saturated =
                |descriptor: usize| self.is_saturated(&self.ledger.accounts[group.nodes[descriptor]]);
            let Some(leader) = group.leader(&self.ledger).filter(|&leader| is_saturated(leader)) else {
                continue;
            };
            if let Some(step) = self.hand_to(&group, leader, Self::may_lead_more) {
                self.take(at, step);
            }
        }
    }

    fn is_saturated(&self, account: &Account) -> bool {
        account.is_busy(self.limits.repairs_at_once)
    }

    /// Whether a member is eligible for an optional leadership transfer.
    fn may_lead_more(&self, group: &Group<'_>, successor: usize) -> bool {
        let account = &self.ledger.accounts[group.nodes[successor]];
        account.is_settled && !self.is_saturated(account) && !is_unready(group.view, successor)
    }

    /// Transfers leadership to the members in leader zones.
    pub(super) async fn return_leads(&mut self) {
        for (at, view) in self.view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if self.is_taken[at] || view.leader_zone.is_none() || view.is_return_delayed {
                continue;
            }
            let Ok(group) = self.ledger.group(view) else { continue };
            if let Some(leader) = group.leader(&self.ledger)
                && let Some(step) = self.hand_to(&group, leader, Self::may_return_to)
            {
                self.take(at, step);
            }
        }
    }

    fn may_return_to(&self, group: &Group<'_>, successor: usize) -> bool {
        let account = &self.ledger.accounts[group.nodes[successor]];
        // Well below the limit at which `shed_leaders` would move the leader out again.
        let is_calm = account.busy <= account.limit(self.limits.repairs_at_once) / 2;
        group.preferred(&self.ledger) == Some(successor)
            && is_calm
            && !account.lacks_replicas
            && !is_unready(group.view, successor)
    }

    /// Chooses the member that leads while the leader's replica moves.
    pub(super) fn interim_leader(&mut self, group: &Group<'_>, leader: usize) -> Option<MemberId> {
        match self.hand_to(group, leader, Self::may_lead_more)? {
            Step::Lead { member, .. } => Some(member),
            _ => None,
        }
    }

    /// Balances leaders across nodes. The catalogue's leader stays, because moving it restarts the control plane.
    pub(super) async fn spread_leads(&mut self) {
        let mut offers = MoveCandidates::new(self.ledger.limits(self.limits.leads_at_once));
        for (at, view) in self.view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if self.is_taken[at] || view.id == PartitionId::CATALOGUE {
                continue;
            }
            let Ok(group) = self.ledger.group(view) else { continue };
            let Some(leader) = group.leader(&self.ledger) else { continue };
            // It is led in its leader zone, or will be soon.
            if group
                .preferred(&self.ledger)
                .is_some_and(|at| at == leader || can_lead(&self.ledger, &group, at))
            {
                continue;
            }
            let from = group.nodes[leader];
            let share = lead_shares(&self.ledger.weight(view));
            let ready = successors(&self.ledger, &group, leader)
                .filter(|&successor| self.may_lead_more(&group, successor));
            let gains = ready.filter_map(|successor| {
                Some((self.ledger.leads.gain(from, group.nodes[successor], &share)?, successor))
            });
            if let Some((gain, descriptor)) = gains.max_by(|(one, _), (other, _)| one.total_cmp(other)) {
                offers.add(from, MoveCandidate { gain, group: at, descriptor });
            }
        }
        for offer in offers.interleave() {
            self.slices.yield_if_due().await;
            let view = &self.view.groups[offer.group];
            let Ok(group) = self.ledger.group(view) else { continue };
            let Some(leader) = group.leader(&self.ledger) else { continue };
            let from = group.nodes[leader];
            let to = group.nodes[offer.descriptor];
            let share = lead_shares(&self.ledger.weight(view));
            if self.ledger.leads.gain(from, to, &share).is_some()
                && let Some(step) = self.lead(&group, leader, offer.descriptor)
            {
                self.take(offer.group, step);
            }
        }
    }

    /// Transfers leadership to any other member.
    pub(super) fn hand_over(&mut self, group: &Group<'_>, leader: usize) -> Option<Step> {
        self.hand_to(group, leader, |_, _, _| true)
    }

    /// Transfers leadership to the eligible member whose node leads least. One with a recent failed transfer comes
    /// last.
    fn hand_to(
        &mut self,
        group: &Group<'_>,
        leader: usize,
        is_fit: fn(&Self, &Group<'_>, usize) -> bool,
    ) -> Option<Step> {
        let share = lead_shares(&self.ledger.weight(group.view));
        let cost = |successor: usize| self.ledger.leads.cost(group.nodes[successor], &share);
        let fit = successors(&self.ledger, group, leader).filter(|&successor| is_fit(self, group, successor));
        let successor = fit.min_by(|&one, &other| {
            let readier = is_unready(group.view, one).cmp(&is_unready(group.view, other));
            readier.then(cost(one).total_cmp(&cost(other)))
        })?;
        self.lead(group, leader, successor)
    }

    /// Transfers leadership to a member, unless its node or the leader's has too many changes in progress.
    fn lead(&mut self, group: &Group<'_>, leader: usize, successor: usize) -> Option<Step> {
        let nodes = [group.nodes[leader], group.nodes[successor]];
        let is_at_limit =
            |account: &Account| account.leads_changed >= account.limit(self.limits.leads_at_once);
        if nodes.iter().any(|&node| is_at_limit(&self.ledger.accounts[node])) {
            return None;
        }
        for &node in &nodes {
            self.ledger.accounts[node].leads_changed += 1;
        }
        let share = lead_shares(&self.ledger.weight(group.view));
        self.ledger.leads.take(nodes[0], &share);
        self.ledger.leads.add(nodes[1], &share);
        Some(Step::Lead { partition: group.view.id, member: group.view.descriptors[successor].member })
    }
}

fn is_unready(group: &GroupView, descriptor: usize) -> bool {
    group.unready == Some(group.descriptors[descriptor].member)
}

/// The members that could succeed the leader.
fn successors(ledger: &Accounting<'_>, group: &Group<'_>, leader: usize) -> impl Iterator<Item = usize> {
    (0..group.nodes.len()).filter(move |&at| at != leader && can_lead(ledger, group, at))
}

fn can_lead(ledger: &Accounting<'_>, group: &Group<'_>, at: usize) -> bool {
    ledger.accounts[group.nodes[at]].state == Eligibility::Up
        && group.view.descriptors[at].kind == MemberKind::Storage
}
