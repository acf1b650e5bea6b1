//! Membership commands from the control plane. Each is resent to the group's leader until it completes
//! ([`reconfiguration`](crate::agent::reconfiguration)).
//!
//! The control plane runs one operation per group at a time: creating a missing initial member, repair, a move, or
//! deletion. Leaders replace lost members with log replicas independently.

use super::GroupController;
use crate::agent::reconfiguration::ReconfigureError;
use crate::catalogue::Tenure;
use crate::commands::Command;
use crate::control::Control;
use crate::error::{StepError, waiting};
use crate::limits::{COMMAND_BACKOFF, COMMAND_BACKOFF_MAX, COMMAND_FAILURES_MAX};
use crate::members::{CallError, MemberState};
use crate::placement::Step;
use crate::state::changes::GroupActivity;
use evenkeel_host::Runtime;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_partition::Membership;
use evenkeel_wire::message::ReplaceMember;
use std::rc::Rc;

/// An exclusive lock on a group, released on drop.
pub(crate) struct GroupGuard {
    control: Rc<Control>,
    id: PartitionId,
    busy: Rc<GroupActivity>,
}

impl Drop for GroupGuard {
    fn drop(&mut self) {
        self.control.changes.release(self.id, &self.busy);
    }
}

impl GroupController<'_> {
    /// Locks a group. `None` if it is busy.
    pub(crate) fn hold(self, id: PartitionId, step: Option<Step>) -> Option<GroupGuard> {
        let busy = self.changes.acquire(id, step)?;
        Some(GroupGuard { control: Rc::clone(self.control), id, busy })
    }

    /// Replaces an unrepairable member with a new storage replica, and updates the partition row.
    pub(crate) async fn replace(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        lost: ReplicaDescriptor,
        to: ShardAddr,
    ) -> Result<(), StepError> {
        let partition = row.id;
        let generation = row.generation;
        let kind = MemberKind::Storage;
        let command = Command::Replace(ReplaceMember { partition, generation, lost: lost.member, to, kind });
        if row.unmade.iter().any(|member| *member != lost.member)
            && !self.runtime.mutant_enabled(crate::mutants::LEADERLESS_GROUP_LOCKED)
        {
            // The group may lack a majority until that initial member is created, which this lock would block.
            self.leader_of(row).await?;
        }
        let hold = self.hold(partition, None).ok_or_else(|| waiting(row, "its membership is changing"))?;
        self.execute(tenure, row, &command, &hold).await
    }

    /// Runs a command on a group's leader, then updates the partition row.
    pub(crate) async fn execute(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        command: &Command,
        hold: &GroupGuard,
    ) -> Result<(), StepError> {
        assert_eq!(hold.id, row.id, "a command holds the lock of its own group");
        let mut failures = 0;
        let mut backoff = Backoff::new(COMMAND_BACKOFF, COMMAND_BACKOFF_MAX);
        loop {
            let error = match self.send_command(row, command).await {
                Ok(None) => return Ok(()),
                Ok(Some(members)) => return self.follow(tenure, row, members.descriptors().collect()).await,
                Err(error) => error,
            };
            // A command that is still in progress has not failed.
            failures += u32::from(!matches!(error, StepError::Call(CallError::InProgress { .. })));
            self.catalogue.check(tenure)?;
            // A split group has no leader, and this lock keeps its children from getting rows.
            let may_be_split = row.split.is_some() && matches!(error, StepError::Waiting(_));
            if failures >= COMMAND_FAILURES_MAX
                || may_be_split && !self.runtime.mutant_enabled(crate::mutants::SPLIT_GROUP_LOCKED)
                || hold.busy.is_cancelled.get()
                || self.control.is_closing()
            {
                return Err(error);
            }
            self.catalogue.back_off(backoff.next_delay()).await;
        }
    }

    /// Sends a command once. On completion, returns the membership if it changed.
    async fn send_command(
        self,
        row: &PartitionRow,
        command: &Command,
    ) -> Result<Option<Membership>, StepError> {
        let (leader, _) = self.leader_of(row).await?;
        if leader == self.control.own {
            self.control.shard.reconfigure(command).map_err(|unfinished| unfinished.at(leader))?;
        } else {
            match command {
                Command::Replace(command) => self.control.members.replace_member(leader, command).await?,
                Command::Grow(command) => self.control.members.grow_group(leader, command).await?,
                Command::Lead(command) => self.control.members.pass_lead(leader, command).await?,
            }
        }
        match command {
            Command::Lead(command) => {
                self.reports.record_leader(row.id, command.to);
                Ok(None)
            }
            _ => Ok(Some(self.leader_of(row).await?.1)),
        }
    }

    /// The group's confirmed leader and its membership.
    pub(crate) async fn leader_of(self, row: &PartitionRow) -> Result<(ShardAddr, Membership), StepError> {
        for at in self.may_lead(row) {
            if let Ok(Some(MemberState { leased: true, members, .. })) = self.state_at(at, row).await {
                return Ok((at, members));
            }
        }
        Err(waiting(row, "it has no leader"))
    }

    /// Tries a group's members in turn until the leader responds.
    pub(crate) async fn call_leader<T>(
        self,
        row: &PartitionRow,
        call: impl AsyncFn(ShardAddr) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let mut last = waiting(row, "none of its nodes is up");
        for at in self.may_lead(row) {
            let _one = self.permit().await;
            match call(at).await {
                Ok(reply) => return Ok(reply),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Possible addresses of a group's leader, likeliest first. Omits unreachable nodes.
    pub(crate) fn may_lead(self, row: &PartitionRow) -> impl Iterator<Item = ShardAddr> {
        let known = self.reports.group(row.id).filter(|known| known.generation == row.generation);
        let leader = known.as_ref().map(|known| known.leader);
        let reported = known.map_or(Vec::new(), |known| known.descriptors);
        let mut descriptors: Vec<ReplicaDescriptor> =
            reported.into_iter().chain(row.replicas.iter().copied()).collect();
        descriptors.sort_indirect_by_key(|descriptor| Some(descriptor.member) != leader);
        let mut places: Vec<ShardAddr> = Vec::new();
        for ReplicaDescriptor { place, .. } in descriptors {
            if !places.contains(&place) {
                places.push(place);
            }
        }
        places.into_iter().filter(move |at| !self.control.is_offline(at.node))
    }
}

impl ReconfigureError {
    /// The error that a remote call to this shard would have returned.
    pub fn at(self, place: ShardAddr) -> CallError {
        let message = self.to_string();
        match self {
            ReconfigureError::InProgress(_) => CallError::InProgress { place, message },
            _ => CallError::Refused { place, message },
        }
    }
}
