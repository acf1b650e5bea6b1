//! Membership changes, driven by the group's leader.
//!
//! The leader adds a member in five steps:
//!
//! 1. The group reserves a member id, which is never reused.
//! 2. An empty replica is created with that id.
//! 3. It catches up from the log, or from a snapshot if necessary.
//! 4. The group admits it in place of the old member.
//! 5. One more entry is chosen, which proves that the change was chosen.
//!
//! The requester repeats its command until it completes, so a new leader starts over with a new id. A replica that was
//! replaced or never admitted polls the leader ([`orphans`](crate::agent::orphans)).
//!
//! This is the last check of the placement rule that no two members of a group share a zone.

pub(crate) mod readmission;

use crate::limits::{
    CHANGE_BACKOFF, CHANGE_BACKOFF_MAX, JOIN_POLL_INTERVAL, JOIN_POLL_INTERVAL_MAX, JOIN_PROBE_INTERVAL,
    JOIN_SILENCE_MAX, LOG_REPLICA_JOIN_TIMEOUT, LOG_REPLICAS_AT_ONCE, NODE_AVOIDED_FOR,
};
use crate::members::{CallError, Members};
use crate::nodes::Nodes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::backoff::Backoff;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{
    Generation, MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, Slot,
    encode_item,
};
use evenkeel_partition::{Job, Membership, Partition, Redirect, Shard};
use evenkeel_paxos::{Configuration, ProposeError};
use evenkeel_wire::message::{
    ClusterMap, CreatePartition, DropPartition, GrowGroup, PartitionState, PassLead, ReplaceMember,
};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::Notify;

/// Why a membership command has not completed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReconfigureError {
    /// This shard has no replica of the partition.
    #[error("the partition is not on this shard")]
    NotHere,
    /// Another member leads, or no leader is confirmed.
    #[error("{0}")]
    NotLeader(Box<Redirect>),
    /// The command would violate a rule.
    #[error("{0}")]
    Forbidden(String),
    /// The command is in progress, or must be retried later.
    #[error("{0}")]
    InProgress(String),
    /// The last attempt failed. The same command is retried, but a different one may do better.
    #[error("{0}")]
    Failed(String),
}

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// A new member replaces another.
    Replace { lost: MemberId, to: ShardAddr, kind: MemberKind },
    /// Two members join a single-member group.
    Grow([ShardAddr; 2]),
    /// Membership stays the same. One more entry proves that the last change was chosen.
    Settle,
}

/// A started membership change.
struct ActiveChange {
    /// Identifies the change.
    number: u64,
    change: Change,
    /// The current stage, human-readable.
    stage: &'static str,
    /// The new members, once created.
    created: Vec<MemberId>,
    /// Why it has failed, if so.
    failure: Option<String>,
    /// Consecutive failures, and when the next attempt may start.
    failures: u32,
    retry_at_ns: u64,
}

/// At most one shard address per group, with its expiry time.
type ExpiringAddresses = RefCell<SortedMap<PartitionId, (ShardAddr, u64)>>;

/// Runs the membership changes of the groups led by one shard.
pub struct Reconfigurator<D: Disk, R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) shard: Rc<Shard<D, R>>,
    pub(crate) members: Rc<dyn Members>,
    pub(crate) nodes: Rc<Nodes>,
    pub(crate) own: ShardAddr,
    in_flight: RefCell<SortedMap<PartitionId, ActiveChange>>,
    begun: Cell<u64>,
    /// The number of changes in progress.
    working: Cell<usize>,
    closing: Cell<bool>,
    /// Nodes where creating a replica recently failed, and until when they are avoided.
    avoided: RefCell<SortedMap<NodeId, u64>>,
    /// Shards whose orphans must be readmitted early, with the deadline.
    returning: ExpiringAddresses,
    /// The same shards, and until when log replicas do not wait for these orphans again. Cleared on readmission.
    spared: ExpiringAddresses,
    /// Shards where a new replica ran out of space, and until when they are avoided.
    full: ExpiringAddresses,
    /// Shards whose returning replica preempted a rebuild, and until when it may not do so again.
    preempted: ExpiringAddresses,
    /// Notified whenever a change ends.
    ended: Notify,
}

impl Change {
    pub(crate) fn is_done(&self, members: &Configuration) -> bool {
        match *self {
            Change::Replace { lost, .. } => !members.contains(lost),
            Change::Grow(_) => members.ids().len() > 1,
            Change::Settle => members.is_settled(),
        }
    }

    fn places(&self) -> &[ShardAddr] {
        match self {
            Change::Replace { to, .. } => std::slice::from_ref(to),
            Change::Grow(to) => to,
            Change::Settle => &[],
        }
    }

    fn kind(&self) -> MemberKind {
        match self {
            Change::Replace { kind, .. } => *kind,
            Change::Grow(_) | Change::Settle => MemberKind::Storage,
        }
    }

    /// The member that is replaced on its own shard, if any.
    fn overwritten(&self, members: &Membership) -> Option<ReplicaDescriptor> {
        let Change::Replace { lost, to, .. } = *self else { return None };
        members.descriptors().find(|descriptor| descriptor.member == lost && descriptor.place == to)
    }

    /// The nodes required for success: those of the new members and, for a log replica, those of the remaining storage
    /// replicas, which must hold everything before the start of its log.
    fn required_nodes(&self, members: &Membership) -> Vec<NodeId> {
        let stays = |descriptor: &ReplicaDescriptor| {
            let is_lost = matches!(self, Change::Replace { lost, .. } if *lost == descriptor.member);
            self.is_urgent() && descriptor.kind == MemberKind::Storage && !is_lost
        };
        let staying = members.descriptors().filter(stays).map(|descriptor| descriptor.place.node);
        self.places().iter().map(|place| place.node).chain(staying).collect()
    }

    /// Whether it restores fault tolerance within moments, and so takes priority over snapshot transfers.
    fn is_urgent(&self) -> bool {
        self.kind() == MemberKind::Log
    }
}

impl<D: Disk, R: Runtime> Reconfigurator<D, R> {
    pub fn new(
        runtime: R,
        shard: Rc<Shard<D, R>>,
        members: Rc<dyn Members>,
        nodes: Rc<Nodes>,
        own: ShardAddr,
    ) -> Self {
        let (in_flight, begun, working, closing, avoided, returning, spared, full, preempted, ended) =
            Default::default();
        Reconfigurator {
            runtime,
            shard,
            members,
            nodes,
            own,
            in_flight,
            begun,
            working,
            closing,
            avoided,
            returning,
            spared,
            full,
            preempted,
            ended,
        }
    }

    /// Stops starting changes. Those in progress end soon.
    pub fn close(&self) {
        self.closing.set(true);
    }

    /// Whether no change is in progress.
    pub fn is_idle(&self) -> bool {
        self.working.get() == 0
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Replaces a member. Succeeds if the replacement is complete, and otherwise reports its progress.
    pub fn replace(self: &Rc<Self>, command: &ReplaceMember) -> Result<(), ReconfigureError> {
        let ReplaceMember { partition, generation, lost, to, kind } = *command;
        self.change(partition, generation, Change::Replace { lost, to, kind })
    }

    /// Adds two members to a single-member group. See [`Reconfigurator::replace`].
    pub fn grow(self: &Rc<Self>, command: &GrowGroup) -> Result<(), ReconfigureError> {
        self.change(command.partition, command.generation, Change::Grow(command.to))
    }

    /// Transfers leadership to another member.
    ///
    /// # Errors
    /// [`ReconfigureError::Failed`] if that member cannot lead now; otherwise as for other commands.
    pub fn pass_lead(&self, order: &PassLead) -> Result<(), ReconfigureError> {
        let partition = self.led(order.partition, order.generation)?;
        if partition.member() == order.to
            || !partition.has_slow_drive(order.to) && partition.pass_lead(order.to)
        {
            Ok(())
        } else {
            Err(ReconfigureError::Failed(format!("replica {} cannot become leader now", order.to)))
        }
    }

    /// Proposes an entry in each group whose last membership change is not yet proven chosen. An idle group would
    /// otherwise depend forever on former members, whose disks may be gone.
    pub(crate) fn settle(self: &Rc<Self>) {
        for partition in self.shard.unsettled() {
            // The change continues in the background, or is retried.
            let _ = self.change(partition.row().id, partition.row().generation, Change::Settle);
        }
    }

    /// The local replica of a partition, if it is the confirmed leader.
    fn led(&self, id: PartitionId, generation: Generation) -> Result<Rc<Partition<D, R>>, ReconfigureError> {
        let partition = self.shard.serving(id, generation).ok_or(ReconfigureError::NotHere)?;
        if !partition.serves() {
            return Err(ReconfigureError::NotLeader(Box::new(partition.redirect())));
        }
        Ok(partition)
    }

    /// Waits until the concurrency limit allows another log replica.
    pub(super) async fn until_permit(&self) {
        while log_replica_count(&self.in_flight.borrow()) >= LOG_REPLICAS_AT_ONCE {
            self.ended.notified().await;
        }
    }

    /// Starts a change, unless it is complete or in progress.
    pub(crate) fn change(
        self: &Rc<Self>,
        id: PartitionId,
        generation: Generation,
        change: Change,
    ) -> Result<(), ReconfigureError> {
        let partition = self.led(id, generation)?;
        let members = partition.redirect().members;
        if change.is_done(&members.configuration) {
            return Ok(());
        }
        if matches!(change, Change::Replace { lost, .. } if lost == partition.member()) {
            return Err(ReconfigureError::Forbidden(
                "the leader is transferring leadership before its removal".to_owned(),
            ));
        }
        self.check_zones(&members, &change)?;
        self.check_space(id, &change).map_err(ReconfigureError::Failed)?;
        let away = change.required_nodes(&members).into_iter().find(|node| self.shard.is_silent(*node));
        if let Some(node) = away.filter(|_| change.is_urgent()) {
            // A storage replica may be needed first, and this change must not block it.
            return Err(ReconfigureError::InProgress(format!("node {node} is unreachable")));
        }
        let now_ns = self.runtime.now_ns();
        let mut in_flight = self.in_flight.borrow_mut();
        let mut failures = 0;
        let mut report = ReconfigureError::InProgress("it has started".to_owned());
        if let Some(former) = in_flight.get(&id) {
            let is_same = former.change == change;
            match &former.failure {
                Some(failure) if is_same && now_ns < former.retry_at_ns => {
                    return Err(ReconfigureError::Failed(failure.clone()));
                }
                Some(failure) if is_same => {
                    (failures, report) = (former.failures, ReconfigureError::Failed(failure.clone()));
                }
                Some(_) => {}
                None if change.is_urgent() && !former.change.is_urgent() => {}
                None => return Err(ReconfigureError::InProgress(former.stage.to_owned())),
            }
        }
        if self.closing.get() || change.is_urgent() && log_replica_count(&in_flight) >= LOG_REPLICAS_AT_ONCE {
            return Err(ReconfigureError::InProgress("queued behind other membership changes".to_owned()));
        }
        let number = self.begun.replace(self.begun.get() + 1);
        let stage = "reserving an id for the new replica";
        let created = Vec::new();
        let begun = ActiveChange { number, change, stage, created, failure: None, failures, retry_at_ns: 0 };
        in_flight.insert(id, begun);
        drop(in_flight);
        self.runtime.spawn(Rc::clone(self).execute(partition, change, number));
        Err(report)
    }

    /// Rejects a change that would put two members in one zone.
    fn check_zones(&self, members: &Membership, change: &Change) -> Result<(), ReconfigureError> {
        let zone_of = |place: &ShardAddr| {
            let unknown =
                || ReconfigureError::InProgress(format!("node {} is not known here yet", place.node));
            self.nodes.zone(place.node).ok_or_else(unknown)
        };
        let leaves = |descriptor: &ReplicaDescriptor| matches!(change, Change::Replace { lost, .. } if *lost == descriptor.member);
        let mut zones = Vec::new();
        for to in change.places() {
            let zone = zone_of(to)?;
            let mut others = members.descriptors().filter(|descriptor| !leaves(descriptor));
            if zones.contains(&zone)
                || others.any(|descriptor| zone_of(&descriptor.place).is_ok_and(|other| other == zone))
            {
                return Err(ReconfigureError::Forbidden(format!(
                    "zone {zone} would have two replicas of the partition"
                )));
            }
            zones.push(zone);
        }
        Ok(())
    }

    /// Fails if a replica of this group recently ran out of space on a target shard.
    fn check_space(&self, id: PartitionId, change: &Change) -> Result<(), String> {
        let full = self.full.borrow().get(&id).copied();
        let full = full.filter(|(_, until_ns)| self.runtime.now_ns() < *until_ns && !change.is_urgent());
        match full.filter(|(at, _)| change.places().contains(at)) {
            Some((at, _)) => Err(format!("{at} has no space for the replica")),
            None => Ok(()),
        }
    }

    /// Allows another attempt on the shard where a replica of this group ran out of space.
    pub(super) fn forget_full_shard(&self, id: PartitionId) {
        self.full.borrow_mut().remove(&id);
    }

    async fn execute(self: Rc<Self>, partition: Rc<Partition<D, R>>, change: Change, number: u64) {
        self.working.set(self.working.get() + 1);
        let _end = scopeguard::guard((), |()| {
            self.working.set(self.working.get() - 1);
            self.ended.notify_one();
        });
        let id = partition.row().id;
        tracing::debug!(partition = id.0, ?change, "membership change in progress");
        let done = self.run_steps(&partition, change, number).await;
        if done.is_ok() && change != Change::Settle {
            // The orphan was readmitted or is gone.
            self.spared.borrow_mut().remove(&id);
        }
        let mut in_flight = self.in_flight.borrow_mut();
        let Some(present) = in_flight.get_mut(&id).filter(|present| present.number == number) else { return };
        self.shard.health().record(Job::Membership, id, &done);
        match done {
            Err(failure) if self.is_local(&partition) => {
                tracing::debug!(partition = id.0, ?change, "membership change failed: {failure}");
                let pause = Backoff::new(CHANGE_BACKOFF, CHANGE_BACKOFF_MAX).delay_after(present.failures);
                present.retry_at_ns = self.runtime.now_ns() + pause.as_nanos() as u64;
                present.failures += 1;
                present.failure = Some(failure);
            }
            // This change will not be requested again.
            _ => drop(in_flight.remove(&id)),
        }
    }

    /// Runs all steps of a change.
    ///
    /// # Errors
    /// A human-readable reason.
    async fn run_steps(
        &self,
        partition: &Partition<D, R>,
        change: Change,
        number: u64,
    ) -> Result<(), String> {
        let id = partition.row().id;
        let tenure = partition.tenure();
        let reserve =
            async || partition.membership().reserve_number().await.map_err(|error| error.to_string());
        if change == Change::Settle {
            return reserve().await.map(drop);
        }
        self.spare_orphan(partition, &change).await?;
        let overwritten = change.overwritten(&partition.redirect().members);
        if let Some(lost) = overwritten.filter(|lost| lost.kind == MemberKind::Storage) {
            self.check_spare(partition, &lost).await?;
        }
        // A preempted change may have created a replica on the same shard, which creating the new one drops. So it must
        // no longer be admitted. If its admission was already proposed, that is chosen before the new ids are.
        partition.membership().abandon(&[]);
        let mut descriptors = Vec::new();
        for &place in change.places() {
            descriptors.push(ReplicaDescriptor { member: reserve().await?, kind: change.kind(), place });
        }
        if change.is_done(&partition.redirect().members.configuration) {
            return Ok(());
        }
        match change.overwritten(&partition.redirect().members) {
            Some(lost) if lost.kind == MemberKind::Log => self.make_room(partition, lost, number).await?,
            // Another replica may have failed while the id was reserved.
            Some(lost) => self.check_spare(partition, &lost).await?,
            None => {}
        }
        self.set_stage(id, number, "creating the new replica");
        for descriptor in &descriptors {
            self.create(partition, descriptor).await?;
        }
        self.set_created(id, number, &descriptors);
        let is_unmade = self.moves_uncreated(partition, &change);
        self.set_stage(id, number, "the new replica is receiving the log and a snapshot");
        loop {
            // Creating replicas takes time. Do not undo a change that has started since.
            self.check_current(partition, number)?;
            let begun = match (change, &descriptors[..]) {
                (Change::Replace { lost, .. }, &[add]) => partition.membership().swap(lost, add),
                (Change::Grow(_), &[one, other]) => partition.membership().grow([one, other]),
                _ => unreachable!("each change has as many new members as places"),
            };
            match begun {
                Ok(()) => break,
                Err(ProposeError::SwapPending | ProposeError::Full) if partition.tenure() == tenure => {
                    self.runtime.sleep(JOIN_POLL_INTERVAL).await;
                }
                Err(refused) => return Err(swap_fault(&refused).to_owned()),
            }
        }
        let needed = change.required_nodes(&partition.redirect().members);
        let admitted = self.until_admitted(partition, &descriptors, &needed, tenure, number).await;
        admitted.inspect_err(|_| partition.membership().abandon(&descriptors))?;
        if is_unmade {
            // Until the change is proven chosen, the group needs the old member to survive a failure, and it will never
            // be created now.
            reserve().await?;
        }
        Ok(())
    }

    /// Whether a change moves a member that has never responded although its node does, such as one that missed a
    /// split.
    fn moves_uncreated(&self, partition: &Partition<D, R>, change: &Change) -> bool {
        let &Change::Replace { lost, to, .. } = change else { return false };
        let descriptor =
            partition.redirect().members.descriptors().find(|descriptor| descriptor.member == lost);
        descriptor.is_some_and(|ReplicaDescriptor { place, .. }| {
            let is_unheard = partition.progress().durable.contains(&(place, Slot(0)));
            place != to && is_unheard && self.shard.is_alive(place.node)
        })
    }

    /// Drops the log replica on a zone's last shard so that a storage replica can be created there. The group has two
    /// voters meanwhile, so both must be up and nothing may still depend on the log replica.
    async fn make_room(
        &self,
        partition: &Partition<D, R>,
        lost: ReplicaDescriptor,
        number: u64,
    ) -> Result<(), String> {
        let row = partition.row();
        let until_ns = self.runtime.now_ns() + JOIN_SILENCE_MAX.as_nanos() as u64;
        let is_needed = || {
            let places = partition.redirect().members.addresses;
            let mut others = places.iter().filter(|place| **place != lost.place);
            !partition.serves() || others.any(|place| self.shard.is_silent(place.node))
        };
        loop {
            // The other member must be in sync: writes made while it catches up would be on one disk only.
            let chosen = partition.applied();
            self.runtime.sleep(JOIN_POLL_INTERVAL_MAX).await;
            self.check_current(partition, number)?;
            if partition.membership().durable_on_storage_replicas().is_some_and(|held| held >= chosen)
                && !is_needed()
            {
                break;
            }
            if self.runtime.now_ns() >= until_ns {
                return Err("the group still needs its log replica".to_owned());
            }
        }
        let partition = row.id;
        let generation = row.generation;
        let member = Some(lost.member);
        let command = DropPartition { partition, generation, member };
        self.members.drop_member(lost.place, &command).await.map_err(|error| error.to_string())
    }

    /// Creates a replica on its shard.
    async fn create(
        &self,
        partition: &Partition<D, R>,
        descriptor: &ReplicaDescriptor,
    ) -> Result<(), String> {
        let row = partition.row();
        let map = self.nodes.map();
        let node = map.nodes.iter().find(|node| node.address.id == descriptor.place.node);
        let store =
            node.ok_or_else(|| format!("node {} is not known here yet", descriptor.place.node))?.store;
        let stored = encode_item(&row.to_attributes());
        let command = CreatePartition {
            partition: row.id,
            generation: row.generation,
            member: descriptor.member,
            kind: descriptor.kind,
            store,
            row: &stored,
        };
        self.members
            .create_member(descriptor.place, &command)
            .await
            .map_err(|error| self.create_failed(descriptor.place, &error))
    }

    /// Handles a failure to create a replica: avoids the node unless it responded, and returns a human-readable reason.
    fn create_failed(&self, at: ShardAddr, error: &CallError) -> String {
        if !matches!(error, CallError::Refused { .. }) {
            self.avoid(at.node);
        }
        error.to_string()
    }

    /// Waits until the group has admitted the new members.
    async fn until_admitted(
        &self,
        partition: &Partition<D, R>,
        descriptors: &[ReplicaDescriptor],
        needed: &[NodeId],
        tenure: Option<u64>,
        number: u64,
    ) -> Result<(), String> {
        let mut backoff = Backoff::new(JOIN_POLL_INTERVAL, JOIN_POLL_INTERVAL_MAX);
        let mut seen_ns = self.runtime.now_ns();
        let began_ns = seen_ns;
        let mut probed_ns = seen_ns;
        let is_log = descriptors.iter().any(|descriptor| descriptor.kind == MemberKind::Log);
        loop {
            let applied = partition.applied();
            let members = partition.redirect().members.configuration;
            if descriptors.iter().all(|descriptor| members.contains(descriptor.member)) {
                return Ok(());
            }
            if partition.tenure() != tenure {
                return Err("the group's leader has changed".to_owned());
            }
            self.check_current(partition, number)?;
            let now_ns = self.runtime.now_ns();
            let silent = needed.iter().find(|node| self.shard.is_silent(**node));
            seen_ns = if silent.is_some() { seen_ns } else { now_ns };
            if let Some(&node) = silent.filter(|_| now_ns - seen_ns >= JOIN_SILENCE_MAX.as_nanos() as u64) {
                self.avoid(node);
                return Err(format!("node {node} is unreachable"));
            }
            if is_log
                && now_ns - began_ns >= LOG_REPLICA_JOIN_TIMEOUT.as_nanos() as u64
                && !self.runtime.mutant_enabled(crate::mutants::LOG_REPLICA_JOIN_UNBOUNDED)
            {
                return Err("cannot add the log replica".to_owned());
            }
            if now_ns - probed_ns >= JOIN_PROBE_INTERVAL.as_nanos() as u64 {
                probed_ns = now_ns;
                self.check_presence(partition, descriptors).await?;
            }
            if is_log {
                // Other changes are queued behind this one. The member is admitted once the group applies the
                // membership entry.
                partition.changed(applied, backoff.next_delay()).await;
            } else {
                self.runtime.sleep(backoff.next_delay()).await;
            }
        }
    }

    /// Fails if a new replica is missing from its shard, which may have lost it with part of its WAL.
    async fn check_presence(
        &self,
        partition: &Partition<D, R>,
        descriptors: &[ReplicaDescriptor],
    ) -> Result<(), String> {
        for descriptor in descriptors {
            if self.is_missing(partition, descriptor).await {
                return Err(format!("replica {} is no longer on {}", descriptor.member, descriptor.place));
            }
        }
        Ok(())
    }

    /// Whether a group has a membership change in progress.
    pub(super) fn is_changing(&self, id: PartitionId) -> bool {
        self.in_flight.borrow().get(&id).is_some_and(|present| present.failure.is_none())
    }

    /// Whether a member's shard reports that it lacks the replica. An unreachable shard is left to failure detection.
    pub(super) async fn is_missing(
        &self,
        partition: &Partition<D, R>,
        descriptor: &ReplicaDescriptor,
    ) -> bool {
        let row = partition.row();
        let query = PartitionState { partition: row.id, generation: row.generation };
        let found = self.members.query_member(descriptor.place, &query).await;
        found.is_ok_and(|found| found.is_none_or(|found| found.member != descriptor.member))
    }

    fn set_stage(&self, id: PartitionId, number: u64, stage: &'static str) {
        let mut in_flight = self.in_flight.borrow_mut();
        let present = in_flight.get_mut(&id).filter(|present| present.number == number);
        if let Some(present) = present {
            present.stage = stage;
        }
    }

    fn set_created(&self, id: PartitionId, number: u64, descriptors: &[ReplicaDescriptor]) {
        let mut in_flight = self.in_flight.borrow_mut();
        if let Some(present) = in_flight.get_mut(&id).filter(|present| present.number == number) {
            present.created = descriptors.iter().map(|descriptor| descriptor.member).collect();
        }
    }

    /// Fails if this change was preempted, its partition is gone, the shard is shutting down, or the new member is out
    /// of space.
    fn check_current(&self, partition: &Partition<D, R>, number: u64) -> Result<(), String> {
        let id = partition.row().id;
        let in_flight = self.in_flight.borrow();
        let present = in_flight.get(&id).filter(|present| present.number == number);
        match present.filter(|_| self.is_local(partition) && !self.closing.get()) {
            Some(present) => self.check_space(id, &present.change),
            None => Err("preempted by a more urgent change".to_owned()),
        }
    }

    fn is_local(&self, partition: &Partition<D, R>) -> bool {
        self.shard.serving(partition.row().id, partition.row().generation).is_some()
    }

    fn avoid(&self, node: NodeId) {
        let until_ns = self.runtime.now_ns() + NODE_AVOIDED_FOR.as_nanos() as u64;
        self.avoided.borrow_mut().insert(node, until_ns);
    }

    /// The cluster map with this shard's view of liveness. The catalogue leader may not have noticed a failure yet, and
    /// a new one may lack reports from live nodes. With `avoids`, nodes where creating a replica recently failed are
    /// suspect too.
    pub(super) fn local_map(&self, avoids: bool) -> ClusterMap {
        let now_ns = self.runtime.now_ns();
        self.avoided.borrow_mut().retain(|_, until_ns| now_ns < *until_ns);
        for remembered in [&self.returning, &self.spared, &self.full, &self.preempted] {
            remembered.borrow_mut().retain(|_, (_, until_ns)| now_ns < *until_ns);
        }
        let mut map = ClusterMap::clone(&self.nodes.map());
        for node in &mut map.nodes {
            let id = node.address.id;
            let is_avoided = avoids && self.avoided.borrow().contains_key(&id);
            node.life = match node.life {
                NodeStatus::Up if is_avoided || self.shard.is_silent(id) => NodeStatus::Suspect,
                NodeStatus::Suspect if !is_avoided && self.shard.is_alive(id) => NodeStatus::Up,
                life => life,
            };
        }
        map
    }
}

/// The number of log replicas being created.
fn log_replica_count(in_flight: &SortedMap<PartitionId, ActiveChange>) -> usize {
    in_flight.values().filter(|other| other.failure.is_none() && other.change.is_urgent()).count()
}

/// Why a member swap was rejected.
pub fn swap_fault(refused: &ProposeError) -> &'static str {
    match refused {
        ProposeError::NotLeader(_) => "this replica is not the leader",
        ProposeError::SwapPending => "a membership change is in progress",
        ProposeError::Full => "too many operations are in progress",
        ProposeError::BadSwap => {
            "the replica to remove is the leader or not a member, or the new replica id is taken"
        }
    }
}
