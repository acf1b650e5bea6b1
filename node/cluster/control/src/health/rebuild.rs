//! Decides whether a node that started empty must still wait: whether a partition lacks a replica that it could supply.
//!
//! An orchestrator takes the next machine as soon as this one is ready, so any doubt counts as a missing replica. But a
//! node never waits without limit for another node to start, because the orchestrator may do that only afterwards.

use super::HealthController;
use crate::catalogue::view::Subset;
use crate::error::ControlError;
use crate::limits::{NODE_SUSPECT_AFTER, RETURN_TIMEOUT};
use crate::mutants;
use crate::placement::{NodeView, is_full};
use crate::state::reports::KnownNode;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::{MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor};
use evenkeel_wire::message::{AskRebuild, RebuildState, ReplicaCondition};
use std::collections::{BTreeMap, BTreeSet};

/// How far the new node can count on another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// It has sent heartbeats since the new node started, and still does.
    Running,
    /// It may have just failed, or it failed during the rebuild and may return.
    Doubtful,
    /// It was down before the new node started, or has been down for too long.
    Absent,
}

struct Peer {
    zone: String,
    presence: Presence,
    has_space: bool,
}

/// The cluster from the position of the new node.
struct Candidate {
    id: NodeId,
    zone: String,
    replaces: Option<NodeId>,
    /// All registered nodes, including this one.
    peers: BTreeMap<NodeId, Peer>,
}

impl Candidate {
    fn presence(&self, node: NodeId) -> Presence {
        self.peers.get(&node).map_or(Presence::Absent, |peer| peer.presence)
    }

    fn is_in_zone(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.zone == self.zone)
    }

    /// Whether a group with its only replica on `holder` is about to grow, which takes this node and a third zone.
    fn completes_zones(&self, holder: NodeId) -> bool {
        let is_usable = |peer: &&Peer| peer.presence != Presence::Absent && peer.zone != self.zone;
        self.peers.get(&holder).filter(is_usable).is_some_and(|holder| {
            self.peers.values().filter(is_usable).any(|third| third.has_space && third.zone != holder.zone)
        })
    }

    /// Whether this node could take the place of a log replica or of a lost member, without sharing a zone.
    fn can_replace_any(&self, members: &[ReplicaDescriptor]) -> bool {
        let is_lost = |member: &ReplicaDescriptor| match self.peers.get(&member.place.node) {
            Some(peer) => member.kind == MemberKind::Log || peer.presence != Presence::Running,
            // The planner does not replace an initial member that has never registered.
            None => self.replaces == Some(member.place.node),
        };
        match members.iter().find(|member| self.is_in_zone(member.place.node)) {
            Some(neighbour) => is_lost(neighbour),
            None => members.iter().any(is_lost),
        }
    }

    /// The partitions that may lack a replica, those in this node's zone first.
    fn subsets(&self) -> Vec<Subset> {
        let mut lost: Vec<NodeId> = self.peers.keys().copied().chain(self.replaces).collect();
        lost.retain(|&node| self.presence(node) != Presence::Running);
        lost.sort_by_key(|&node| !self.is_in_zone(node));
        lost.into_iter().map(Subset::Node).chain([Subset::Node(self.id), Subset::Short]).collect()
    }
}

impl HealthController<'_> {
    /// See [`crate::Control::rebuild_state`].
    pub(crate) async fn rebuild_state(self, request: &AskRebuild) -> Result<RebuildState, ControlError> {
        let term = self.catalogue.term()?;
        self.control.registry().check_ready(term)?;
        self.until_reported().await;
        let own = self.reports.node(request.node, self.runtime.now_ns());
        let KnownNode { row, status, .. } = own.ok_or(ControlError::NodeNotFound(request.node))?;
        let candidate =
            Candidate { id: row.id, zone: row.zone, replaces: row.replaces, peers: self.peers(request) };
        let awaited = match status {
            NodeStatus::Gone => return Err(ControlError::Removed(request.node)),
            NodeStatus::Draining => None,
            _ => self.first_awaited(&candidate).await?,
        };
        self.catalogue.check(term)?;
        let running =
            candidate.peers.keys().copied().filter(|&id| candidate.presence(id) == Presence::Running);
        Ok(RebuildState { awaited, running: running.collect() })
    }

    fn peers(self, request: &AskRebuild) -> BTreeMap<NodeId, Peer> {
        let (now_ns, now_ms) = (self.runtime.now_ns(), self.control.now_ms());
        let started_ns = now_ns.saturating_sub(request.uptime_ms.saturating_mul(1_000_000));
        let awaited_ms = (self.control.replace_after)().max(RETURN_TIMEOUT).as_millis() as u64;
        let seen: Option<BTreeSet<NodeId>> = request.seen.as_ref().map(|seen| seen.iter().copied().collect());
        let peer = |known: KnownNode| {
            // The predecessor may have been stopped so recently that it is not suspect yet.
            let is_running = u128::from(known.silent_ns) < NODE_SUSPECT_AFTER.as_nanos()
                && self.reports.has_reported_since(&known.row, started_ns);
            let node = NodeView::from(known);
            let was_seen = seen.as_ref().is_none_or(|seen| seen.contains(&node.id));
            let presence = match node.status {
                NodeStatus::Gone => Presence::Absent,
                _ if is_running || node.id == request.node => Presence::Running,
                NodeStatus::Down if !was_seen || node.is_abandoned(now_ms, awaited_ms) => Presence::Absent,
                _ => Presence::Doubtful,
            };
            let has_space = node.status != NodeStatus::Draining && !node.shards.iter().all(is_full);
            (node.id, Peer { zone: node.zone, presence, has_space })
        };
        self.reports.nodes(now_ns).into_iter().map(peer).collect()
    }

    /// Any partition for which the node must wait. One suffices, so the search is short while many are left.
    async fn first_awaited(self, candidate: &Candidate) -> Result<Option<PartitionId>, ControlError> {
        let view = self.catalogue.view().await?;
        let changed = self.reports.changed().into_iter();
        let changed: BTreeMap<_, _> = changed.map(|group| (group.partition, group.descriptors)).collect();
        // These get no new replica, which might crash its node too.
        let quarantined = self.health.quarantined();
        let subsets = candidate.subsets();
        for &id in subsets.iter().flat_map(|&subset| view.ids(subset)).chain(changed.keys()) {
            self.runtime.yield_if_due().await;
            let Some(row) = view.partition(id) else { continue };
            let is_repaired =
                view.status(row.table) == Some(TableStatus::Active) && !quarantined.contains(&id);
            if is_repaired && self.is_awaited(candidate, row, changed.get(&id).unwrap_or(&row.replicas)) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    fn is_awaited(self, candidate: &Candidate, row: &PartitionRow, members: &[ReplicaDescriptor]) -> bool {
        if let [only] = members {
            return candidate.completes_zones(only.place.node);
        }
        let is_lacking = match members.iter().find(|member| member.place.node == candidate.id) {
            Some(own) => !self.is_complete(row, own, members),
            None => {
                candidate.can_replace_any(members)
                    && !self.runtime.mutant_enabled(mutants::READY_BEFORE_REBUILD)
            }
        };
        // A group changes its members only with a quorum. Two members always include a storage replica.
        is_lacking && {
            let wiped = self.control.rejoins().lost_on(row.id);
            let votes =
                |node: &NodeId| candidate.presence(*node) != Presence::Absent && !wiped.contains(node);
            members.iter().map(|member| member.place.node).filter(votes).count() * 2 > members.len()
        }
    }

    /// Whether the new node's member of a group lets that group survive the loss of another node.
    fn is_complete(self, row: &PartitionRow, own: &ReplicaDescriptor, members: &[ReplicaDescriptor]) -> bool {
        if row.id == PartitionId::CATALOGUE && row.founders.contains(own) {
            // The cluster is new. Its leader may still report this member as unresponsive.
            return true;
        }
        // A child partition lists all its members as uncreated until their cores have been queried.
        let is_created = !row.unmade.contains(&own.member) || row.unmade.len() * 2 >= row.replicas.len();
        let condition = self.health.condition(row.id, own.place, members);
        // The version is odd until a later entry proves that the join was chosen. Until then the loss of the leader
        // would leave the group dependent on the replaced member.
        let report = self.reports.group(row.id).filter(|report| report.generation == row.generation);
        let is_settled =
            report.is_none_or(|report| report.descriptors.contains(own) && report.version.is_multiple_of(2));
        own.kind == MemberKind::Storage
            && is_created
            && condition.is_none_or(|condition| condition <= ReplicaCondition::Damaged)
            && (is_settled || self.runtime.mutant_enabled(mutants::READY_BEFORE_SETTLED))
    }
}
