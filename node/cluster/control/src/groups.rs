//! Creates and drops the replicas of groups to match the catalogue.

pub(crate) mod reconfiguration;
pub(crate) mod row_sync;

use crate::catalogue::Tenure;
use crate::catalogue::view::Subset;
use crate::control::{Control, controller};
use crate::error::{ControlError, StepError, waiting};
use crate::limits::{GROUPS_AT_ONCE, LIVENESS_POLL_INTERVAL};
use crate::members::MemberState;
use crate::state::background_task::BackgroundTask;
use crate::state::changes::Changes;
use crate::state::row_updates::RowUpdates;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, MemberId, PartitionId, ReplicaDescriptor, ShardAddr, encode_item};
use evenkeel_wire::message::{CreatePartition, DropPartition, PartitionState};
use std::rc::Rc;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

/// Matches any generation. Until child partitions have rows, only the group knows theirs.
const ANY_GENERATION: Generation = Generation(0);

/// The members for which an operation failed, with the errors.
pub(super) type FailedMembers = SortedMap<PartitionId, Vec<(MemberId, StepError)>>;

controller! {
    /// Creates, drops and replaces the replicas of partitions.
    fn groups() -> GroupController {
        changes: Changes, members_at_once: Semaphore, completing: BackgroundTask, row_updates: RowUpdates
    }
}

impl<'a> GroupController<'a> {
    /// Creates the replicas of groups, the intended leaders last. Returns the rows of incomplete groups with the ids of
    /// their missing members. Fails if a group lacks a majority, with [`StepError::Lost`] if it can never have one.
    pub(crate) async fn create_groups(
        self,
        tenure: Tenure,
        rows: &[Rc<PartitionRow>],
    ) -> Result<Vec<PartitionRow>, StepError> {
        let make = move |control: Rc<Control>, row: Rc<PartitionRow>, descriptor| async move {
            control.groups().create_member(tenure, &row, &descriptor).await
        };
        let is_first = |row: &PartitionRow, one: &ReplicaDescriptor| row.replicas.first() == Some(one);
        let others = rows.iter().flat_map(initial_members_of).filter(|(row, one)| !is_first(row, one));
        let mut left = self.for_members(others, make).await;
        let firsts = rows.iter().flat_map(initial_members_of).filter(|(row, one)| is_first(row, one));
        for (id, first) in self.for_members(firsts, make).await {
            left.entry(id).or_default().extend(first);
        }
        let mut incomplete = Vec::new();
        for row in rows {
            let Some(mut left) = left.remove(&row.id) else { continue };
            if left.len() * 2 >= row.replicas.len() {
                let is_lost = self.control.tables().is_lost(row, &left).await?;
                return Err(if is_lost { StepError::Lost(row.id) } else { left.swap_remove(0).1 });
            }
            let unmade = left.iter().map(|(member, _)| *member).collect();
            incomplete.push(PartitionRow { unmade, ..PartitionRow::clone(row) });
        }
        Ok(incomplete)
    }

    /// Runs an operation on many members concurrently and returns those for which it did not complete. Does not wait
    /// for members on unreachable nodes, but operations already started for them continue.
    pub(crate) async fn for_members<Work, Run>(
        self,
        members: impl Iterator<Item = (Rc<PartitionRow>, ReplicaDescriptor)>,
        work: Work,
    ) -> FailedMembers
    where
        Work: Fn(Rc<Control>, Rc<PartitionRow>, ReplicaDescriptor) -> Run,
        Run: Future<Output = Result<(), StepError>> + 'static,
    {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let mut left = FailedMembers::new();
        let mut waiting = SortedMap::new();
        let mut leave = |(id, member), error| left.entry(id).or_default().push((member, error));
        for (row, descriptor) in members {
            let member = (row.id, descriptor.member);
            let node = descriptor.place.node;
            if self.control.is_offline(node) {
                leave(member, StepError::Away(node));
                continue;
            }
            waiting.insert(member, node);
            let sender = sender.clone();
            let control = Rc::clone(self.control);
            let run = work(Rc::clone(self.control), row, descriptor);
            self.runtime.spawn(async move {
                let _end = control.begin_work();
                let _one = control.groups().permit().await;
                // The node may have become unreachable while this was queued.
                let done = if control.is_offline(node) { Err(StepError::Away(node)) } else { run.await };
                // The receiver may be gone.
                let _ = sender.send((member, done));
            });
        }
        while !waiting.is_empty() {
            match self.runtime.within(LIVENESS_POLL_INTERVAL, receiver.recv()).await.flatten() {
                Some((member, done)) => {
                    waiting.remove(&member);
                    if let Some(error) = done.err() {
                        leave(member, error);
                    }
                }
                None => waiting.retain(|&member, &mut node| {
                    let is_offline = self.control.is_offline(node);
                    if is_offline {
                        leave(member, StepError::Away(node));
                    }
                    !is_offline
                }),
            }
        }
        left
    }

    /// Creates the replicas that could not be created with their tables.
    pub(crate) fn complete_in_background(self, tenure: Tenure) {
        let work = move |control: Rc<Control>| async move {
            control.with_backoff(control.groups().complete(tenure)).await
        };
        self.control.background_task(
            tenure,
            |control| control.groups().completing,
            "creating pending replicas",
            work,
        );
    }

    async fn complete(self, tenure: Tenure) -> Result<(), StepError> {
        let rows = self.catalogue.partitions_in(Subset::Uncreated).await?;
        let groups = rows.iter().map(|row| self.complete_group(tenure, row));
        // One blocked group delays no other.
        at_most(GROUPS_AT_ONCE, groups).await.into_iter().find(Result::is_err).unwrap_or(Ok(()))
    }

    /// Creates a group's missing replicas. The group cannot be removed meanwhile: recreating a just-dropped replica
    /// under the same id would lose its Paxos promises.
    pub(crate) async fn complete_group(self, tenure: Tenure, row: &PartitionRow) -> Result<(), StepError> {
        let hold = self.hold(row.id, None);
        let hold = Rc::new(hold.ok_or_else(|| waiting(row, "its membership is changing"))?);
        // Until now members may have been replaced, or the group removed.
        let Some(row) = self.catalogue.partition_row(row.id).await?.map(Rc::new) else { return Ok(()) };
        let unmade = initial_members_of(&row).filter(|(row, one)| row.unmade.contains(&one.member));
        let make_held = |control: Rc<Control>, row: Rc<PartitionRow>, descriptor| {
            // An operation on a node that becomes unreachable outlives its caller.
            let hold = Rc::clone(&hold);
            async move {
                let _hold = hold;
                control.groups().create_member(tenure, &row, &descriptor).await
            }
        };
        let mut left = self.for_members(unmade, make_held).await.remove(&row.id).unwrap_or_default();
        let mut created = row.unmade.clone();
        created.retain(|member| !left.iter().any(|(other, _)| other == member));
        if !created.is_empty() {
            self.mark_created(tenure, row.id, &created).await?;
        }
        left.pop().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Removes these members from the row's list of uncreated replicas. The caller holds the group lock, so a deleted
    /// row is not resurrected.
    pub(crate) async fn mark_created(
        self,
        tenure: Tenure,
        id: PartitionId,
        members: &[MemberId],
    ) -> Result<(), ControlError> {
        assert!(self.changes.is_busy(id), "the group is locked");
        let _lock = self.catalogue.lock().await?;
        if let Some(mut row) = self.catalogue.partition_row(id).await? {
            row.unmade.retain(|member| !members.contains(member));
            self.catalogue.put_partition(tenure, &row).await?;
        }
        Ok(())
    }

    /// Creates one replica of a partition, unless the catalogue's tenure has ended.
    async fn create_member(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        descriptor: &ReplicaDescriptor,
    ) -> Result<(), StepError> {
        assert!(row.founders.contains(descriptor), "only the group's leader creates later members");
        let current_row = PartitionRow { unmade: Vec::new(), ..row.clone() };
        let stored = encode_item(&current_row.to_attributes());
        // Only the catalogue leader can perform this read. A later tenure may have dropped the replica, and recreating
        // it under the same id would lose its Paxos promises.
        let known = self.catalogue.node(descriptor.place.node).await?;
        self.catalogue.check(tenure)?;
        if descriptor.place == self.control.own {
            return Ok(self.control.shard.create_member(row.id, &stored, (*descriptor).into()).await?);
        }
        let store = known.ok_or(StepError::Unregistered(descriptor.place.node))?.store;
        let command = CreatePartition {
            partition: row.id,
            generation: row.generation,
            member: descriptor.member,
            kind: descriptor.kind,
            store,
            row: &stored,
        };
        Ok(self.control.members.create_member(descriptor.place, &command).await?)
    }

    /// Drops whichever replica of a partition is on a shard, and any children split from it. If it knows a newer
    /// membership than the row, only the row is updated and the drop must be retried: without this replica the group
    /// might have no leader to report that membership.
    pub(crate) async fn drop_member(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        descriptor: &ReplicaDescriptor,
    ) -> Result<(), StepError> {
        let state = self.state_at(descriptor.place, row).await?;
        let known: Vec<ReplicaDescriptor> =
            state.iter().flat_map(|state| state.members.descriptors()).collect();
        if is_newer(&known, &row.replicas) {
            self.follow(tenure, row, known).await?;
            return Err(waiting(row, "its membership has changed"));
        }
        self.drop_at(descriptor.place, row.id, row.generation).await?;
        // With the parent dropped, no further split can happen there.
        for child in row.split.iter().flat_map(|split| [split.left, split.right]) {
            self.drop_at(descriptor.place, child, ANY_GENERATION).await?;
        }
        Ok(())
    }

    async fn drop_at(
        self,
        at: ShardAddr,
        partition: PartitionId,
        generation: Generation,
    ) -> Result<(), StepError> {
        if at == self.control.own {
            return Ok(self.control.shard.drop_partition(partition, generation).await?);
        }
        let command = DropPartition { partition, generation, member: None };
        Ok(self.control.members.drop_member(at, &command).await?)
    }

    /// The state of a partition's replica on a shard, if an intact one exists.
    pub(crate) async fn state_at(
        self,
        at: ShardAddr,
        row: &PartitionRow,
    ) -> Result<Option<MemberState>, StepError> {
        if at == self.control.own {
            return Ok(self.control.shard.member_state(row.id, row.generation).await);
        }
        let query = PartitionState { partition: row.id, generation: row.generation };
        Ok(self.control.members.query_member(at, &query).await?)
    }

    /// Limits the requests to replicas that are in flight.
    pub(crate) async fn permit(self) -> SemaphorePermit<'a> {
        self.members_at_once.acquire().await.expect("it is never closed")
    }
}

/// The members of a group, each with its row.
pub(super) fn members_of(
    row: &Rc<PartitionRow>,
) -> impl Iterator<Item = (Rc<PartitionRow>, ReplicaDescriptor)> + use<> {
    let row = Rc::clone(row);
    row.replicas.clone().into_iter().map(move |descriptor| (Rc::clone(&row), descriptor))
}

/// The group's remaining initial members. The control plane creates only these; the group's leader creates each later
/// member exactly once ([`reconfiguration`](crate::agent::reconfiguration)). Recreating a lost one under the same id
/// would lose its Paxos promises while the group might still count its vote.
fn initial_members_of(
    row: &Rc<PartitionRow>,
) -> impl Iterator<Item = (Rc<PartitionRow>, ReplicaDescriptor)> + use<> {
    members_of(row).filter(|(row, one)| row.founders.contains(one))
}

/// Whether the first membership is newer than the second. Member ids increase monotonically within a group.
pub(crate) fn is_newer(descriptors: &[ReplicaDescriptor], others: &[ReplicaDescriptor]) -> bool {
    let newest =
        |descriptors: &[ReplicaDescriptor]| descriptors.iter().map(|descriptor| descriptor.member).max();
    newest(descriptors) > newest(others)
}

#[cfg(test)]
mod tests {
    use super::is_newer;
    use evenkeel_model::{MemberId, MemberKind, NodeId, ReplicaDescriptor, ShardAddr, ShardId};

    #[test]
    fn a_deposed_leader_brings_back_no_former_members() {
        let descriptors = |numbers: &[u32]| {
            let descriptor = |&number: &u32| ReplicaDescriptor {
                member: MemberId(number),
                kind: MemberKind::Storage,
                place: ShardAddr { node: NodeId(number), shard: ShardId(0) },
            };
            numbers.iter().map(descriptor).collect::<Vec<_>>()
        };
        assert!(is_newer(&descriptors(&[1, 2, 4]), &descriptors(&[1, 2, 3])));
        assert!(is_newer(&descriptors(&[1, 2, 3]), &descriptors(&[1])), "a group has grown");
        assert!(!is_newer(&descriptors(&[1, 2, 3]), &descriptors(&[1, 5, 3])));
    }
}
