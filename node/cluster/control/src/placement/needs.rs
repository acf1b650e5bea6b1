//! Determines each group's deficit and its urgency.

use super::accounting::{Accounting, Eligibility, Group, Zone};
use crate::limits::REPLICAS;
use evenkeel_model::{MemberKind, NodeId};

/// Why a member must be replaced, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReplaceReason {
    /// Its node will not return, or there is no time to wait for it.
    Lost,
    /// It is a log replica, and the replica it replaced will not return in time.
    LogOnly,
    /// Another member lives in the same zone.
    Crowded,
    /// Its node is being drained.
    Leaving,
}

/// A group's deficit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deficit {
    /// Two more members for a single-member group.
    Members,
    /// A replacement for the member with this index.
    Successor(usize, ReplaceReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Need {
    /// Its storage replicas and members on working nodes. Fewer means higher risk.
    pub left: (usize, usize),
    pub deficit: Deficit,
}

/// Why a group cannot be repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// It has no working majority, so it cannot change its membership.
    NoMajority,
    /// Its only replica is on this failed node.
    SoleFailed(NodeId),
    /// Its only replica is on this draining node, and there are too few zones for more.
    SoleDraining(NodeId),
    /// A member is on this unregistered node.
    Unknown(NodeId),
    /// No eligible node is up in the zone with this index.
    NoNode(usize),
    /// No node in this zone has headroom.
    NoRoom(usize),
    /// Too few zones have a running node with headroom.
    NoZones,
}

impl Reason {
    pub fn describe(self, zones: &[Zone<'_>]) -> String {
        match self {
            Reason::NoMajority => "a majority of its replicas is on nodes that are down".to_owned(),
            Reason::SoleFailed(node) => format!("its only replica is on node {node}, which is down"),
            Reason::SoleDraining(node) => {
                format!("its only replica is on node {node}, and replication requires {REPLICAS} zones")
            }
            Reason::Unknown(node) => format!("it has a replica on node {node}, which is not registered"),
            Reason::NoNode(zone) => format!("zone {} has no other node that is up", zones[zone].name),
            Reason::NoRoom(zone) => {
                format!("no other node in zone {} has space for a replica", zones[zone].name)
            }
            Reason::NoZones => format!("fewer than {REPLICAS} zones have a running node with free space"),
        }
    }
}

impl Accounting<'_> {
    /// A group's deficit, if any.
    ///
    /// # Errors
    /// Why it cannot be repaired now, regardless of other nodes' capacity.
    pub fn need(&self, group: &Group<'_>) -> Result<Option<Need>, Reason> {
        let descriptors = &group.view.descriptors;
        if descriptors.len() == 1 {
            return self.growth(group);
        }
        let is_live = |at: &usize| self.accounts[group.nodes[*at]].state.is_live();
        let members = (0..descriptors.len()).filter(is_live).count();
        let is_copy = |at: &usize| is_live(at) && descriptors[*at].kind == MemberKind::Storage;
        let copies = (0..descriptors.len()).filter(is_copy).count();
        // A lagging replica does not count.
        let copies = if group.view.needs_replica { copies.min(1) } else { copies };
        // On a tie the leader is replaced last, because another member must first be able to lead.
        let leads = |at: usize| group.leader(self) == Some(at);
        let faults =
            (0..descriptors.len()).filter_map(|at| Some((self.fault(group, at, copies)?, leads(at), at)));
        match faults.min() {
            None => Ok(None),
            Some(_) if members * 2 <= descriptors.len() => Err(Reason::NoMajority),
            Some((fault, _, at)) => {
                Ok(Some(Need { left: (copies, members), deficit: Deficit::Successor(at, fault) }))
            }
        }
    }

    /// A group with one member grows as soon as there are zones for three.
    fn growth(&self, group: &Group<'_>) -> Result<Option<Need>, Reason> {
        let node = &self.accounts[group.nodes[0]];
        let has_zones = self.zones.iter().filter(|zone| zone.has_nodes).count() >= REPLICAS;
        match node.state {
            Eligibility::Away | Eligibility::Lost => Err(Reason::SoleFailed(node.id)),
            Eligibility::Leaving if !has_zones => Err(Reason::SoleDraining(node.id)),
            _ if has_zones => Ok(Some(Need { left: (1, 1), deficit: Deficit::Members })),
            _ => Ok(None),
        }
    }

    /// Why a member must be replaced, if at all, in a group with `copies` working storage replicas.
    fn fault(&self, group: &Group<'_>, at: usize, copies: usize) -> Option<ReplaceReason> {
        let node = &self.accounts[group.nodes[at]];
        let view = group.view;
        let descriptor = view.descriptors[at];
        let is_log = descriptor.kind == MemberKind::Log;
        match node.state {
            Eligibility::Lost => Some(ReplaceReason::Lost),
            // The next failure would leave none, so the node is not waited for.
            Eligibility::Away if copies < 2 && !is_log => Some(ReplaceReason::Lost),
            _ if is_log && (view.needs_replica || !self.may_return(view, descriptor.place, node.zone)) => {
                Some(ReplaceReason::LogOnly)
            }
            Eligibility::Leaving => Some(ReplaceReason::Leaving),
            Eligibility::Away => None,
            Eligibility::Up | Eligibility::Unsure => {
                self.is_crowded(group, at).then_some(ReplaceReason::Crowded)
            }
        }
    }

    /// Whether a member has to leave its zone to another one. The leader stays, otherwise the first of them.
    fn is_crowded(&self, group: &Group<'_>, at: usize) -> bool {
        let zone = |at: usize| self.accounts[group.nodes[at]].zone;
        let mut beside = (0..group.nodes.len()).filter(|&other| other != at && zone(other) == zone(at));
        let leader = group.leader(self);
        beside.any(|other| leader != Some(at) && (leader == Some(other) || other < at))
    }
}
