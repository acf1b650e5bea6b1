//! Cleans up orphaned replicas: those that were replaced, or created but never admitted.
//!
//! A replaced replica keeps its data while its group is under-replicated, so that it needs only the missed writes when
//! its node returns. Each orphan polls its group's leader and is dropped once it is not needed. This also removes the
//! remains of a deleted table from a node that was down: the orphan's peers are gone and the catalogue has no row for
//! the partition.
//!
//! Leaderless members and log replicas, which are never notified, poll too, because they may have missed their removal.
//!
//! A storage replica may also miss it and keep following its leader, which notifies it only once. It would block its
//! shard for any new member. So replicas verify their membership periodically, and immediately after rejecting a new
//! member. One that finds neither a leader nor a row is treated as leaderless.
//!
//! A parent has no row after a split, and its children have none before. Their replicas are kept.

use crate::agent::missing::LaggingFollowers;
use crate::agent::no_space::request_replacement;
use crate::agent::reconfiguration::Reconfigurator;
use crate::commands::partition_row;
use crate::limits::{
    CHECKS_PER_ROUND, MEMBER_CHECK_TIMEOUT, ORPHAN_CANDIDATE_AFTER, ORPHAN_CANDIDATE_ROUNDS,
    ORPHAN_POLL_INTERVAL, ORPHANS_AT_ONCE,
};
use crate::mutants;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{Generation, MemberKind, PartitionId, ReplicaDescriptor};
use evenkeel_partition::{CreateError, Job, Partition, Redirect, Shard};
use evenkeel_wire::message::{PartitionState, TakeBack};
use std::collections::HashSet;
use std::rc::Rc;

/// A group's verdict on a possible orphan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The leader does not need it.
    Unneeded,
    /// The leader wants it kept for now.
    Needed,
    /// None of them leads.
    NoLeader {
        /// Whether no leader can be among those that did not answer: all have answered, except on nodes that never come
        /// back, or most have no replica. A replica that answers without leading proves nothing: it may be an orphan too.
        is_gone: bool,
    },
}

/// Why a replica is a suspected orphan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OrphanReason {
    /// It knows that it is not a member.
    Orphan,
    /// It has had no leader for a while, or is a log replica.
    Leaderless,
    /// It follows a leader whose core is alive, but has found neither that leader nor a row for a while.
    Deserted,
}

/// Cleans up a shard's orphaned replicas for as long as it is polled. Also drives locally led groups to release their
/// orphans and to replace missing members (`agent/missing.rs`) and local ones without space (`agent/no_space.rs`).
pub async fn clean_up_orphans<D: Disk, R: Runtime>(reconfigurator: &Rc<Reconfigurator<D, R>>) {
    let mut turn = None;
    let mut refused = Vec::new();
    let mut orphan_candidates = OrphanCandidates::default();
    let mut lagging_followers = LaggingFollowers::default();
    for round in 0_u64.. {
        reconfigurator.runtime.until_round(ORPHAN_POLL_INTERVAL).await;
        if reconfigurator.is_closing() {
            continue;
        }
        reconfigurator.settle();
        refused = drop_all(reconfigurator, refused).await;
        let next = reconfigurator.shard.in_turn(turn, CHECKS_PER_ROUND);
        turn = next.last().filter(|_| next.len() == CHECKS_PER_ROUND).map(|last| last.row().id);
        for partition in &next {
            lagging_followers.observe(partition, reconfigurator.runtime.now_ns());
        }
        let to_check = due_for_check(&reconfigurator.shard, next);
        let checks = to_check.iter().map(|partition| refresh_membership(reconfigurator, partition));
        for (partition, is_deserted) in to_check.iter().zip(at_most(ORPHANS_AT_ONCE, checks).await) {
            orphan_candidates.record(partition.row(), is_deserted);
        }
        let orphans = reconfigurator.shard.orphans().into_iter();
        let mut suspects: Vec<_> = orphans.map(|partition| (partition, OrphanReason::Orphan)).collect();
        if round.is_multiple_of(ORPHAN_CANDIDATE_ROUNDS) {
            suspects
                .extend(orphan_candidates.take_due(&reconfigurator.shard, reconfigurator.runtime.now_ns()));
        }
        let mut seen = HashSet::new();
        suspects.retain(|(partition, _)| seen.insert(partition.row().id));
        let checks = suspects
            .into_iter()
            .map(|(partition, reason)| drop_if_unneeded(reconfigurator, partition, reason));
        refused.extend(at_most(ORPHANS_AT_ONCE, checks).await.into_iter().flatten());
        lagging_followers.replace_missing(reconfigurator).await;
        request_replacement(reconfigurator).await;
    }
}

/// Replicas that may have missed their replacement or their table's deletion. They consider themselves members and
/// would wait for a leader forever.
#[derive(Default)]
struct OrphanCandidates {
    /// When each became a candidate.
    since_ns: SortedMap<PartitionId, u64>,
    /// Candidates that the shard itself does not detect.
    deserted: SortedMap<PartitionId, Generation>,
}

impl OrphanCandidates {
    /// Records the result of a membership check.
    fn record(&mut self, row: &PartitionRow, is_deserted: bool) {
        if is_deserted {
            self.deserted.insert(row.id, row.generation);
        } else {
            self.deserted.remove(&row.id);
        }
    }

    /// Returns the candidates whose timeout has passed.
    fn take_due<D: Disk, R: Runtime>(
        &mut self,
        shard: &Shard<D, R>,
        now_ns: u64,
    ) -> Vec<(Rc<Partition<D, R>>, OrphanReason)> {
        let mut all = shard.orphan_candidates();
        self.deserted.retain(|&id, &mut generation| {
            let follower = shard.serving(id, generation).filter(|here| here.tenure().is_none());
            follower.map(|follower| all.push(follower)).is_some()
        });
        let present: HashSet<PartitionId> = all.iter().map(|partition| partition.row().id).collect();
        self.since_ns.retain(|id, _| present.contains(id));
        let due = all.into_iter().filter_map(|partition| {
            let id = partition.row().id;
            let is_due = now_ns - *self.since_ns.entry(id).or_insert(now_ns)
                >= ORPHAN_CANDIDATE_AFTER.as_nanos() as u64;
            is_due.then(|| {
                (
                    partition,
                    self.deserted.remove(&id).map_or(OrphanReason::Leaderless, |_| OrphanReason::Deserted),
                )
            })
        });
        due.collect()
    }
}

/// The replicas due for a membership check: those that have rejected a new member, and the `next` in rotation.
fn due_for_check<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    next: Vec<Rc<Partition<D, R>>>,
) -> Vec<Rc<Partition<D, R>>> {
    let mut due_for_check = shard.doubted();
    due_for_check.extend(next);
    // A replaced leader has lost its lease, and learns why when it next runs for election.
    due_for_check.retain(|partition| partition.tenure().is_none() && !partition.is_removed());
    due_for_check
}

/// Refreshes a replica's membership. If it is no longer a member, it polls as an orphan from now on. Returns whether it
/// found neither a leader nor a row.
async fn refresh_membership<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: &Partition<D, R>,
) -> bool {
    if learn_membership(reconfigurator, partition, &known(partition)).await {
        return false;
    }
    // All its known peers may be gone.
    let row = reconfigurator.members.partition_row(partition.row().id).await;
    if let Ok(Some(stored)) = &row {
        learn_membership(reconfigurator, partition, &listed(partition, stored)).await;
    }
    matches!(row, Ok(None)) && !reconfigurator.runtime.mutant_enabled(mutants::DESERTED_REPLICA_KEPT)
}

/// Queries these replicas in turn for the group's membership. Returns whether one responded authoritatively.
async fn learn_membership<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: &Partition<D, R>,
    others: &[ReplicaDescriptor],
) -> bool {
    let query = PartitionState { partition: partition.row().id, generation: partition.row().generation };
    for at in others.iter().map(|descriptor| descriptor.place) {
        if at == reconfigurator.own || reconfigurator.shard.is_silent(at.node) {
            continue;
        }
        let call = reconfigurator.members.query_member(at, &query);
        let found = reconfigurator.runtime.within(MEMBER_CHECK_TIMEOUT, call).await;
        if let Some(Ok(Some(state))) = found {
            partition.membership().learn_membership(state.members.configuration);
            if state.leased || partition.is_removed() {
                return true;
            }
        }
    }
    false
}

/// The peers known to a local replica. If the last leader still leads, no other needs to be queried.
fn known<D: Disk, R: Runtime>(partition: &Partition<D, R>) -> Vec<ReplicaDescriptor> {
    let Redirect { leader, members } = partition.redirect();
    let mut known: Vec<ReplicaDescriptor> = members.descriptors().collect();
    known.sort_indirect_by_key(|descriptor| Some(descriptor.member) != leader);
    known
}

/// The members listed in a partition's stored row, if the generation matches.
fn listed<D: Disk, R: Runtime>(partition: &Partition<D, R>, stored: &[u8]) -> Vec<ReplicaDescriptor> {
    let row = partition_row(partition.row().id, stored).ok();
    let row = row.filter(|row| row.generation == partition.row().generation);
    row.map_or(Vec::new(), |row| row.replicas)
}

/// Retries drops that the WAL rejected, and returns those rejected again. These replicas no longer respond, so they
/// would not be detected again.
async fn drop_all<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    mut refused: Vec<Rc<Partition<D, R>>>,
) -> Vec<Rc<Partition<D, R>>> {
    let drops = refused.iter().map(|partition| drop_member(reconfigurator, partition));
    let mut dropped = at_most(ORPHANS_AT_ONCE, drops).await.into_iter();
    refused.retain(|_| dropped.next().is_some_and(|dropped| dropped.is_err()));
    refused
}

async fn drop_member<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: &Partition<D, R>,
) -> Result<(), CreateError> {
    let row = partition.row();
    reconfigurator.shard.drop_partition(row.id, row.generation, Some(partition.member())).await
}

/// Drops a replica if it is not needed. Returns it if the WAL rejects the drop.
async fn drop_if_unneeded<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: Rc<Partition<D, R>>,
    reason: OrphanReason,
) -> Option<Rc<Partition<D, R>>> {
    let id = partition.row().id;
    let is_unneeded = match query(reconfigurator, &partition, &known(&partition)).await {
        Verdict::Unneeded => true,
        Verdict::Needed => false,
        // The group may have moved without notifying this replica, or its table may be deleted.
        Verdict::NoLeader { is_gone } => match reconfigurator.members.partition_row(id).await {
            Ok(None) if id == PartitionId::CATALOGUE => false,
            Ok(None) => {
                (reason == OrphanReason::Orphan || is_gone)
                    && !has_descendants(reconfigurator, &partition).await
            }
            Ok(Some(stored)) => {
                query(reconfigurator, &partition, &listed(&partition, &stored)).await == Verdict::Unneeded
            }
            Err(_) => false,
        },
    };
    // A group that has since elected a leader is alive. But a log replica reports its last leader forever.
    let is_alone =
        reason != OrphanReason::Leaderless || partition.kind() == MemberKind::Log || !partition.is_led();
    if !is_unneeded || !is_alone || reconfigurator.is_closing() {
        return None;
    }
    tracing::debug!(partition = id.0, member = partition.member().0, "dropping an orphaned replica");
    let dropped = drop_member(reconfigurator, &partition).await;
    let dropped = dropped.map_err(|error| format!("dropping an orphaned replica: {error}"));
    partition.health().record(Job::Membership, id, &dropped);
    dropped.is_err().then_some(partition)
}

/// Whether a partition's row is absent because of a split rather than a table deletion. True if that cannot be
/// determined now.
async fn has_descendants<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: &Partition<D, R>,
) -> bool {
    let members = &reconfigurator.members;
    // The children get their rows when the parent loses its own.
    if let Some(parent) = partition.row().parent {
        // That may have just happened, so read the child's row again.
        for id in [parent, partition.row().id] {
            if !matches!(members.partition_row(id).await, Ok(None)) {
                return true;
            }
        }
    }
    // It may be split itself and not know it yet. Either child may have been split again.
    for (child, generation) in partition.children_in_log().into_iter().flatten() {
        let Ok(stored) = members.partition_row(child).await else { return true };
        if stored
            .is_some_and(|stored| partition_row(child, &stored).is_ok_and(|row| row.generation == generation))
        {
            // The row proves that the split was chosen, and looking the child up applies it. Children that have replaced
            // this replica would never contact it.
            if !reconfigurator.runtime.mutant_enabled(mutants::LOGGED_SPLIT_NOT_APPLIED) {
                reconfigurator.shard.serving(child, generation);
            }
            return true;
        }
    }
    false
}

/// Queries these peers whether a replica is still needed.
async fn query<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: &Partition<D, R>,
    others: &[ReplicaDescriptor],
) -> Verdict {
    let row = partition.row();
    let own = reconfigurator.own;
    let id = row.id;
    let generation = row.generation;
    let member = partition.member();
    let question = PartitionState { partition: id, generation };
    let mut absent = 0;
    let mut present = 0;
    let mut unheard = 0;
    for at in others.iter().map(|descriptor| descriptor.place).filter(|place| *place != own) {
        match reconfigurator.members.query_member(at, &question).await {
            Ok(Some(state)) if state.leased => {
                let members = state.members.configuration;
                let is_unneeded = if members.contains(member) {
                    false
                } else if partition.kind() == MemberKind::Log && members.has_removed(member) {
                    // It has no data that its group could need.
                    members.is_settled()
                } else {
                    // One that holds an abandoned swap in its favour takes itself for a voter until another member joins, so no
                    // member can reuse its data, or even be created beside it.
                    let blocks_shard = !members.has_removed(member) && partition.may_vote(member);
                    // A replica without space for the snapshot has no more data than a log replica.
                    let kind = if partition.is_out_of_space() || blocks_shard {
                        MemberKind::Log
                    } else {
                        partition.kind()
                    };
                    let request = TakeBack { partition: id, generation, member, kind, at: own };
                    reconfigurator.members.take_back(at, &request).await.is_ok()
                };
                return if is_unneeded { Verdict::Unneeded } else { Verdict::Needed };
            }
            Ok(None) => absent += 1,
            // Its replicas are gone with it.
            Err(_) if reconfigurator.nodes.is_gone(at.node) => {}
            Ok(Some(_)) => present += 1,
            Err(_) => unheard += 1,
        }
    }
    let is_kept = present > 0 && reconfigurator.runtime.mutant_enabled(mutants::ORPHAN_KEEPS_ORPHAN)
        || unheard > 0 && reconfigurator.runtime.mutant_enabled(mutants::ORPHAN_AWAITS_ALL_PEERS);
    Verdict::NoLeader { is_gone: !is_kept && (unheard == 0 || 2 * absent > others.len()) }
}
