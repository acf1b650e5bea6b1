//! Decides whether a node that has never been ready must still wait: whether any partition that has a quorum lacks a full
//! replica, or the node has yet to receive its share of the replicas.
//!
//! An orchestrator stops another machine as soon as this one is ready, and may choose it in any zone. So it does not
//! matter who could rebuild the replica, and any doubt counts as a missing one. A partition without a quorum is not
//! awaited, because the orchestrator may start the nodes that it needs only afterwards.

use super::HealthController;
use crate::catalogue::view::Subset;
use crate::error::ControlError;
use crate::limits::{NODE_SUSPECT_AFTER, RETURN_TIMEOUT};
use crate::mutants;
use crate::placement::{NodeView, Share, is_full};
use crate::state::reports::{KnownNode, lists};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::cold::{CollectByInsert, SortedMap, SortedSet};
use evenkeel_model::{MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor};
use evenkeel_paxos::MEMBERS_MAX;
use evenkeel_wire::message::{AskRebuild, RebuildState, ReplicaCondition};
use std::collections::BTreeSet;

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
    /// The nodes that have a successor, including initial members that never registered.
    replaced: BTreeSet<NodeId>,
    /// All registered nodes, including this one.
    peers: SortedMap<NodeId, Peer>,
}

impl Candidate {
    fn presence(&self, node: NodeId) -> Presence {
        self.peers.get(&node).map_or(Presence::Absent, |peer| peer.presence)
    }

    /// Whether it can take replicas from a node that runs. If not, its share is the replicas that are missing.
    fn shares_replicas(&self) -> bool {
        let others =
            self.peers.iter().filter(|(id, peer)| **id != self.id && peer.presence != Presence::Absent);
        let zones: SortedSet<&String> = others.map(|(_, peer)| &peer.zone).collect();
        zones.len() >= MEMBERS_MAX || zones.contains(&self.peers[&self.id].zone)
    }

    /// Whether a group with its only replica on `holder` is about to grow, which takes two other zones.
    fn can_grow(&self, holder: NodeId) -> bool {
        let is_usable = |peer: &&Peer| peer.presence != Presence::Absent;
        let Some(holder) = self.peers.get(&holder).filter(is_usable) else { return false };
        let targets =
            self.peers.values().filter(is_usable).filter(|peer| peer.has_space && peer.zone != holder.zone);
        let zones: SortedSet<&String> = targets.map(|peer| &peer.zone).collect();
        zones.len() + 1 >= MEMBERS_MAX
    }

    /// The partitions that may lack a replica, given the nodes with replicas that are out of sync.
    fn subsets(&self, lagging: BTreeSet<NodeId>) -> Vec<Subset> {
        let all = self.peers.keys().chain(&self.replaced).copied();
        let lost = all.filter(|&node| self.presence(node) != Presence::Running);
        let nodes: BTreeSet<NodeId> = lost.chain(lagging).chain([self.id]).collect_by_insert();
        [Subset::Short, Subset::Uncreated].into_iter().chain(nodes.into_iter().map(Subset::Node)).collect()
    }
}

impl HealthController<'_> {
    /// See [`crate::Control::rebuild_state`].
    pub(crate) async fn rebuild_state(self, request: &AskRebuild) -> Result<RebuildState, ControlError> {
        let tenure = self.catalogue.tenure()?;
        self.control.registry().check_ready(tenure)?;
        self.until_reported().await;
        let known = self.reports.nodes(self.runtime.now_ns());
        let own = known.iter().find(|known| known.row.id == request.node);
        let status = own.ok_or(ControlError::NodeNotFound(request.node))?.status;
        let replaced = known.iter().filter_map(|known| known.row.replaces).collect_by_insert();
        let candidate = Candidate { id: request.node, replaced, peers: self.peers(known, request) };
        let awaited = match status {
            NodeStatus::Gone => return Err(ControlError::Removed(request.node)),
            NodeStatus::Draining => None,
            _ => {
                // First, so that the moves which complete the share are checked below like any other new replica.
                let incoming = self.next_incoming(&candidate);
                match self.first_awaited(&candidate).await?.or(incoming) {
                    // The next machine to stop may have the last copy of the entries before a new replica's snapshot.
                    None => self.control.backups().pending_handover()?,
                    awaited => awaited,
                }
            }
        };
        self.control.backups().request_survey();
        self.catalogue.check(tenure)?;
        let running =
            candidate.peers.keys().copied().filter(|&id| candidate.presence(id) == Presence::Running);
        Ok(RebuildState { awaited, running: running.collect() })
    }

    fn peers(self, known: Vec<KnownNode>, request: &AskRebuild) -> SortedMap<NodeId, Peer> {
        let now_ns = self.runtime.now_ns();
        let now_ms = self.control.now_ms();
        let started_ns = now_ns.saturating_sub(request.uptime_ms.saturating_mul(1_000_000));
        let awaited_ms = (self.control.replace_after)().max(RETURN_TIMEOUT).as_millis() as u64;
        let seen: Option<BTreeSet<NodeId>> =
            request.seen.as_ref().map(|seen| seen.iter().copied().collect_by_insert());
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
        known.into_iter().map(peer).collect()
    }

    /// A partition that the node awaits for its share. Until a plan has named one, that is the catalogue.
    fn next_incoming(self, candidate: &Candidate) -> Option<PartitionId> {
        if !candidate.shares_replicas() || self.runtime.mutant_enabled(mutants::READY_WITHOUT_SHARE) {
            return None;
        }
        match self.control.repair().share_of(candidate.id) {
            Share::Unknown => Some(PartitionId::CATALOGUE),
            Share::Awaits(partition) => Some(partition),
            Share::Held => None,
        }
    }

    /// Any partition for which the node must wait. One suffices, so the search is short while many are left.
    async fn first_awaited(self, candidate: &Candidate) -> Result<Option<PartitionId>, ControlError> {
        let view = self.catalogue.view().await?;
        let changed = self.reports.changed().into_iter();
        let changed: SortedMap<_, _> = changed.map(|group| (group.partition, group.descriptors)).collect();
        let subsets = candidate.subsets(self.health.lagging_nodes());
        for &id in subsets.iter().flat_map(|&subset| view.ids(subset)).chain(changed.keys()) {
            self.runtime.yield_if_due().await;
            let Some(row) = view.partition(id) else { continue };
            let members = changed.get(&id).unwrap_or(&row.replicas);
            if view.status(row.table) == Some(TableStatus::Active)
                && self.lacks_replica(candidate, row, members)
                && self.has_quorum(candidate, id, members)
            {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    fn lacks_replica(self, candidate: &Candidate, row: &PartitionRow, members: &[ReplicaDescriptor]) -> bool {
        if let [only] = members {
            return candidate.can_grow(only.place.node);
        }
        let own = members.iter().find(|member| member.place.node == candidate.id);
        match own {
            // The cluster is new. Its leader may still report the initial members as unresponsive.
            Some(own)
                if row.id == PartitionId::CATALOGUE
                    && row.founders.contains(own)
                    && lists(row, &row.founders) =>
            {
                return false;
            }
            Some(own) if !self.is_settled(row, own) => return true,
            None if self.runtime.mutant_enabled(mutants::READY_BEFORE_REBUILD) => return false,
            _ => {}
        }
        let mut awaited = members.iter().filter(|member| self.is_counted(candidate, member));
        awaited.any(|member| {
            candidate.presence(member.place.node) != Presence::Running || !self.is_full(row, member, members)
        })
    }

    /// Whether a member's state matters. That of an initial member that has yet to start does not, because the nodes of a
    /// new cluster may be started one by one.
    fn is_counted(self, candidate: &Candidate, member: &ReplicaDescriptor) -> bool {
        let node = member.place.node;
        if self.runtime.mutant_enabled(mutants::READY_DESPITE_OTHER_ZONES) {
            return candidate
                .peers
                .get(&node)
                .is_some_and(|peer| peer.zone == candidate.peers[&candidate.id].zone);
        }
        candidate.peers.contains_key(&node) || candidate.replaced.contains(&node)
    }

    /// Whether a member has all of the partition's data.
    fn is_full(self, row: &PartitionRow, member: &ReplicaDescriptor, members: &[ReplicaDescriptor]) -> bool {
        // A child partition lists all its members as uncreated until their cores have been queried.
        let is_created = !row.unmade.contains(&member.member) || row.unmade.len() * 2 >= row.replicas.len();
        member.kind == MemberKind::Storage
            && is_created
            && self.health.condition(row.id, member.place, members).is_none()
    }

    /// Whether the group no longer depends on the member that `own` has replaced. Other nodes' membership changes are not
    /// awaited, because a large cluster that is rebalancing always has some.
    fn is_settled(self, row: &PartitionRow, own: &ReplicaDescriptor) -> bool {
        // The version is odd until a later entry proves that the join was chosen.
        let report = self.reports.group(row.id).filter(|report| report.generation == row.generation);
        report.is_none_or(|report| report.descriptors.contains(own) && report.version.is_multiple_of(2))
            || self.runtime.mutant_enabled(mutants::READY_BEFORE_SETTLED)
    }

    /// Whether a group can change its members. Two members always include a storage replica.
    fn has_quorum(self, candidate: &Candidate, id: PartitionId, members: &[ReplicaDescriptor]) -> bool {
        let wiped = self.control.rejoins().lost_on(id);
        let votes = |member: &&ReplicaDescriptor| {
            candidate.presence(member.place.node) != Presence::Absent
                && !wiped.contains(&member.place.node)
                && self.health.condition(id, member.place, members) != Some(ReplicaCondition::Quarantined)
        };
        members.iter().filter(votes).count() * 2 > members.len()
    }
}
