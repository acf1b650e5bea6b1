//! The replica census: which partitions are under-replicated, and how fast they are being repaired.
//!
//! A census recounts only the partitions whose row, table, nodes or health reports have changed since the last one.

use super::HealthController;
use crate::catalogue::Tenure;
use crate::catalogue::view::{CatalogueView, Subset};
use crate::error::ControlError;
use crate::limits::{ARCHIVE_POLL_INTERVAL, CENSUS_BATCH, CENSUS_INTERVAL};
use crate::nodes::address_of;
use crate::placement::is_full;
use crate::registry::retirement::DeadNodes;
use crate::slices::Slices;
use crate::state::census::{Census, Counter};
use crate::state::reports::{KnownNode, lists};
use crate::state::tally::{Inputs, ReplicasOnNode, Tally, Totals};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::TableStatus;
use evenkeel_model::{NodeId, NodeStatus, PartitionId};
use evenkeel_paxos::MEMBERS_MAX;
use evenkeel_wire::message::{ClusterState, EndangeredPartition, NodeState, ShardLoad, WaitCause, Waits};
use std::collections::HashSet;
use std::rc::Rc;

/// Summary counts from the catalogue leader's last census.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overview {
    /// The number of partitions with 0, 1, 2 and 3 in-sync storage replicas on running nodes.
    pub partitions: [u64; 4],
    /// Replicas still to be created.
    pub copies_missing: u64,
    /// Out-of-sync replicas on running nodes.
    pub replicas_out_of_sync: u64,
    /// Whether a table has point-in-time recovery although a node has no archive.
    pub is_archive_missing: bool,
    /// The node count per state, in the order of [`NodeStatus::ALL`].
    pub nodes: [u64; NodeStatus::ALL.len()],
}

impl HealthController<'_> {
    /// See [`crate::Control::describe_cluster`].
    pub(crate) async fn describe_cluster(self) -> Result<ClusterState, ControlError> {
        let census = self.census_for_status().await?;
        Ok(self.state_of(&census))
    }

    /// See [`crate::Control::describe_waits`].
    pub(crate) async fn describe_waits(self) -> Result<Waits, ControlError> {
        let waits = self.waits(&mut self.census_for_status().await?.endangered.clone());
        Ok(Waits { lines: waits.into_iter().map(|(cause, line)| (cause as u16, line)).collect() })
    }

    /// The current census, with everything else that [`Self::waits`] reports brought up to date.
    pub(super) async fn census_for_status(self) -> Result<Rc<Census>, ControlError> {
        self.control.registry().check_ready(self.catalogue.tenure()?)?;
        self.until_reported().await;
        self.control.backups().survey_archives(CENSUS_INTERVAL).await?;
        self.current_census().await
    }

    /// A census that rests on reports from all running nodes.
    async fn current_census(self) -> Result<Rc<Census>, ControlError> {
        let tenure = self.catalogue.tenure()?;
        self.control.registry().check_ready(tenure)?;
        self.until_reported().await;
        self.update_census(tenure).await
    }

    /// Takes the replicas that were lost with a drive out of a partition's voters. Describes the partition if it cannot
    /// recover by itself.
    fn discount_lost(self, partition: &mut EndangeredPartition) -> Option<String> {
        let id = partition.partition;
        let lost = self.control.rejoins().lost_on(partition.partition);
        let count = partition.lost.iter().filter(|node| lost.contains(node)).count();
        partition.voters = partition.voters.saturating_sub(count as u8);
        (count > 1).then(|| {
            format!(
                "partition {id} has lost its quorum with the data of {count} nodes; `evenkeel partition recover {id} \
                 --accept-loss` resumes it from its last replica"
            )
        })
    }

    /// Describes blocked work, and discounts the lost replicas of these partitions.
    fn waits(self, endangered: &mut [EndangeredPartition]) -> Vec<(WaitCause, String)> {
        let now_ns = self.runtime.now_ns();
        let groups = [
            (WaitCause::Placement, self.reports.waiting()),
            (
                WaitCause::LostQuorum,
                endangered.iter_mut().filter_map(|one| self.discount_lost(one)).collect(),
            ),
            (
                WaitCause::Capacity,
                self.reports.nodes(now_ns).iter().filter_map(no_capacity_message).collect(),
            ),
            (WaitCause::MissingArchive, Vec::from_iter(self.control.backups().missing_archives())),
            (
                WaitCause::Unarchived,
                self.control
                    .backups()
                    .findings()
                    .map_or(Vec::new(), |findings| findings.waiting_drains.clone()),
            ),
            (WaitCause::EmptyNode, self.reports.applicants(now_ns)),
            (WaitCause::Restore, self.control.restores.lines()),
        ];
        groups.into_iter().flat_map(|(cause, lines)| std::iter::repeat(cause).zip(lines)).collect()
    }

    pub(super) fn state_of(self, census: &Census) -> ClusterState {
        let now_ns = self.runtime.now_ns();
        let now_ms = self.control.now_ms();
        let known = self.reports.nodes(now_ns);
        let nodes = known.into_iter().map(|node| NodeState {
            address: address_of(&node.row),
            life: node.status,
            life_ms: (node.row.since_ms > 0).then(|| now_ms.saturating_sub(node.row.since_ms)),
            silent_ms: node.silent_ns / 1_000_000,
            copies: match census.totals.on_node(node.row.id).all {
                // Everything that waits for a drain waits for this count, also in earlier releases.
                0 => self.control.backups().awaits_archive(&node).into(),
                copies => copies,
            },
            load: node.shards.iter().fold(ShardLoad::default(), |sum, shard| ShardLoad {
                used_bytes: sum.used_bytes.saturating_add(shard.used_bytes),
                free_bytes: sum.free_bytes.saturating_add(shard.free_bytes),
                partitions: sum.partitions.saturating_add(shard.partitions),
                leaders: sum.leaders.saturating_add(shard.leaders),
                traffic: sum.traffic.saturating_add(shard.traffic),
            }),
        });
        let mut endangered = census.endangered.clone();
        let waiting = self.waits(&mut endangered).into_iter().map(|(_, line)| line).collect();
        let mut healing = self.counted.progress.get().state(now_ns);
        if let Some(healing) = &mut healing
            && self.health.is_healing_stalled()
        {
            healing.left_ms = None;
        }
        ClusterState {
            nodes: nodes.collect(),
            copies_wanted: census.wanted as u8,
            partitions: census.totals.partitions,
            stand_ins: census.totals.log_replicas,
            healing,
            endangered,
            waiting,
            replace_after_ms: (self.control.replace_after)().as_millis() as u64,
        }
    }

    /// See [`crate::Control::overview`].
    pub(crate) fn overview(self) -> Option<Overview> {
        let tenure = self.catalogue.tenure().ok()?;
        let counted = self.counted.census.borrow();
        let (_, census) = counted.as_ref().filter(|(counted_in, _)| *counted_in == tenure)?;
        let nodes = self.reports.nodes(self.runtime.now_ns());
        let living = |status: NodeStatus| nodes.iter().filter(|node| node.status == status).count() as u64;
        Some(Overview {
            partitions: census.totals.partitions,
            copies_missing: census.totals.missing,
            replicas_out_of_sync: census.problems.replica_count,
            is_archive_missing: self.control.backups().missing_archives().is_some(),
            nodes: NodeStatus::ALL.map(living),
        })
    }

    /// The partitions to repair first, as of the last census.
    pub(crate) fn urgent(self) -> Vec<PartitionId> {
        self.counted.census.borrow().as_ref().map_or(Vec::new(), |(_, census)| census.urgent.clone())
    }

    /// Takes a periodic census until the tenure ends, for the metrics, the repair rate and the removal of dead nodes.
    pub(crate) fn count_in_background(self, tenure: Tenure) {
        let control = Rc::clone(self.control);
        self.runtime.spawn(async move {
            control.runtime.set_task_name("census");
            let _end = control.begin_work();
            let retry = control.retry();
            let mut dead = DeadNodes::default();
            while !control.is_closing() && control.catalogue.check(tenure).is_ok() {
                if !control.health().awaits_reports() {
                    let counted = control.health().update_census(tenure).await;
                    let counted = counted.map_err(|error| format!("counting replicas: {error}"));
                    let retired = control.registry().retire_dead(tenure, &mut dead).await;
                    let retired = retired.map_err(|error| format!("removing dead nodes: {error}"));
                    let surveyed = control.backups().survey_archives(ARCHIVE_POLL_INTERVAL).await;
                    let surveyed = surveyed.map_err(|error| format!("checking the nodes' archives: {error}"));
                    retry.record(&counted.and(retired).and(surveyed));
                }
                if control.catalogue.sleep_while_leading(CENSUS_INTERVAL).await {
                    break;
                }
            }
            control.catalogue.release_view(tenure).await;
        });
    }

    /// Brings the census up to date.
    async fn update_census(self, tenure: Tenure) -> Result<Rc<Census>, ControlError> {
        let mut counter = self.counted.counter.lock().await;
        counter.update(self.inputs().await);
        while !self.count_batch(&mut counter).await? {}
        // The census may be stale if another leader's tenure has begun.
        self.catalogue.check(tenure)?;
        let census = Rc::new(Census {
            wanted: counter.inputs.wanted,
            totals: counter.tallies.totals.clone(),
            endangered: counter.tallies.endangered(),
            urgent: counter.tallies.urgent(),
            problems: counter.tallies.problems(self.health),
        });
        self.counted.census.replace(Some((tenure, census.clone())));
        let mut progress = self.counted.progress.get();
        progress.record(census.totals.missing, census.totals.missing_bytes, self.runtime.now_ns());
        self.counted.progress.set(progress);
        Ok(census)
    }

    /// Does a part of the recount, so that other readers get the view in between. Returns whether nothing is left.
    async fn count_batch(self, counter: &mut Counter) -> Result<bool, ControlError> {
        let mut view = self.catalogue.view().await?;
        let slices = Slices::new(self.runtime);
        counter.stale_subsets.extend(self.health.take_changed_nodes().into_iter().map(Subset::Node));
        counter.follow(&mut view);
        if let Some(&subset) = counter.stale_subsets.first() {
            slices.for_each(view.ids(subset), |id| counter.stale.extend([id])).await;
            counter.stale_subsets.remove(&subset);
            return Ok(false);
        }
        for _ in 0..CENSUS_BATCH {
            slices.yield_if_due().await;
            let next = counter.stale.pop_first().or_else(|| view.changed_partitions.pop_first());
            let next = next.or_else(|| self.health.pop_changed()).or_else(|| self.reports.pop_new_group());
            let Some(id) = next else { return Ok(!self.health.has_changed_nodes()) };
            let tally = self.tally(&view, &counter.inputs, id);
            counter.tallies.set(id, tally);
            if tally.is_none() && view.partition(id).is_none() {
                self.reports.forget_group(id);
                self.control.survey.forget(id);
            }
        }
        Ok(false)
    }

    /// Whether every partition has all its storage replicas in sync, on nodes that send heartbeats.
    pub(crate) async fn is_fully_replicated(self) -> Result<bool, ControlError> {
        let census = self.current_census().await?;
        // The census counts the replicas of suspect and joining nodes as present.
        let is_up_or_empty =
            |node: &KnownNode| node.status == NodeStatus::Up || census.totals.on_node(node.row.id).all == 0;
        Ok(census.totals.missing == 0 && self.reports.nodes(self.runtime.now_ns()).iter().all(is_up_or_empty))
    }

    /// Whether every group's leader has confirmed, in this tenure, that it needs only the members in its row.
    pub(crate) async fn are_groups_settled(self) -> Result<bool, ControlError> {
        let view = self.catalogue.view().await?;
        for row in view.rows(Subset::All) {
            self.runtime.yield_if_due().await;
            // The version is odd while the group may depend on a replaced member.
            let is_settled = self.reports.group(row.id).is_some_and(|group| {
                group.generation == row.generation
                    && group.version.is_multiple_of(2)
                    && lists(row, &group.descriptors)
            });
            if !is_settled && view.status(row.table).is_some_and(|status| status != TableStatus::Deleting) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Counts the replicas of one node, without waiting for a census.
    pub(crate) async fn replicas_on(self, node: NodeId) -> Result<ReplicasOnNode, ControlError> {
        self.count_on(node, self.inputs().await).await
    }

    /// How many partitions need a node's data, if no other unreachable node returns.
    pub(crate) async fn partitions_needing(self, node: NodeId) -> Result<u64, ControlError> {
        let mut inputs = self.inputs().await;
        let known = self.reports.nodes(self.runtime.now_ns());
        let silent = known
            .iter()
            .filter(|other| other.silent_ns >= crate::limits::NODE_SUSPECT_AFTER.as_nanos() as u64);
        inputs
            .nodes
            .extend(silent.map(|other| (other.row.id, NodeStatus::Gone)).chain([(node, NodeStatus::Down)]));
        self.count_on(node, inputs).await.map(|replicas| replicas.last.max(replicas.deciding))
    }

    async fn count_on(self, node: NodeId, inputs: Inputs) -> Result<ReplicasOnNode, ControlError> {
        let mut totals = Totals::default();
        let view = self.catalogue.view().await?;
        let listed = view.ids(Subset::Node(node));
        for &id in listed.iter().chain(inputs.members.keys().filter(|id| !listed.contains(id))) {
            self.runtime.yield_if_due().await;
            if let Some(tally) = self.tally(&view, &inputs, id) {
                totals.add(&tally, 1);
            }
        }
        Ok(totals.on_node(node))
    }

    fn tally(self, view: &CatalogueView, inputs: &Inputs, id: PartitionId) -> Option<Tally> {
        let row = view.partition(id)?;
        let status = view.status(row.table).filter(|&status| status != TableStatus::Deleting)?;
        let bytes = || self.reports.group(id).map_or(0, |group| group.bytes);
        Some(inputs.tally(row, status, self.health).with_bytes(bytes))
    }

    async fn inputs(self) -> Inputs {
        self.health.expire(self.runtime.now_ns(), Slices::new(self.runtime)).await;
        let nodes = self.reports.nodes(self.runtime.now_ns());
        let state = |node: &KnownNode| match node.status {
            _ if node.is_shut_down() => NodeStatus::Down,
            // These count alike, so a change between them needs no recount.
            NodeStatus::Joining | NodeStatus::Suspect => NodeStatus::Up,
            state => state,
        };
        let changed = self.reports.changed().into_iter();
        Inputs {
            wanted: copies_wanted(&nodes),
            nodes: nodes.iter().map(|node| (node.row.id, state(node))).collect(),
            members: changed.map(|group| (group.partition, group.descriptors)).collect(),
        }
    }
}

/// The status message for a node that is up but accepts no more replicas on some or all shards.
fn no_capacity_message(node: &KnownNode) -> Option<String> {
    let full = node.shards.iter().filter(|load| is_full(load)).count();
    let id = node.row.id;
    let all = node.shards.len();
    let scope = if full < all { format!(" on {full} of its {all} shards") } else { String::new() };
    let applies = full > 0 && node.status == NodeStatus::Up;
    let advice = "delete items or tables, add disk space, or add a node to its zone";
    applies.then(|| format!("node {id} has no space for more replicas{scope}; {advice}"))
}

/// The replica count of a partition on these nodes, including joining ones.
pub(crate) fn copies_wanted(nodes: &[KnownNode]) -> usize {
    let there = nodes.iter().filter(|node| node.status != NodeStatus::Gone);
    let zones: HashSet<&str> = there.map(|node| node.row.zone.as_str()).collect();
    if zones.len() < MEMBERS_MAX { 1 } else { MEMBERS_MAX }
}
