//! Members of groups: made, completed and dropped as the catalogue says.

pub(crate) mod reconfiguration;
pub(crate) mod row_sync;

use crate::background::Chore;
use crate::catalogue::Reign;
use crate::control::controller;
use crate::groups::reconfiguration::waiting;
use crate::groups::row_sync::is_newer;
use crate::limits::{AWAY_LOOK_PAUSE, GROUPS_AT_ONCE};
use crate::members::MemberState;
use crate::{Control, ControlError, StepError};
use evenkeel_host::Runtime;
use evenkeel_host::together::at_most;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, MemberId, PartitionId, Place, Seat, encode_item};
use evenkeel_wire::message::{CreatePartition, DropPartition, PartitionState};
use reconfiguration::Changes;
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

/// Stands for whichever generation is there. Only the group knows that of the halves until they have rows.
const ANY_GENERATION: Generation = Generation(0);

/// The members for which something was not done, and why.
pub(super) type Left = BTreeMap<PartitionId, Vec<(MemberId, StepError)>>;

controller! {
    /// Creates, drops and replaces the replicas of partitions.
    struct GroupController { changes: Changes, members_at_once: Semaphore, completing: Chore }
}

impl<'a> GroupController<'a> {
    /// Makes the members of groups; those that should lead are made last. Yields the rows of groups that lack members,
    /// with the numbers of these members. Fails if a group lacks a majority, with [`StepError::Lost`] if it will never
    /// have one.
    pub(crate) async fn make_groups(
        self,
        reign: Reign,
        rows: &[Rc<PartitionRow>],
    ) -> Result<Vec<PartitionRow>, StepError> {
        let make = move |control: Rc<Control>, row: Rc<PartitionRow>, seat| async move {
            control.groups().make_member(reign, &row, &seat).await
        };
        let is_first = |row: &PartitionRow, one: &Seat| row.replicas.first() == Some(one);
        let others = rows.iter().flat_map(founders_of).filter(|(row, one)| !is_first(row, one));
        let mut left = self.for_members(others, make).await;
        let firsts = rows.iter().flat_map(founders_of).filter(|(row, one)| is_first(row, one));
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

    /// Does something with members of groups, with many at the same time; yields those for which it was not done.
    /// Members on nodes that are away are not waited for, but what was begun for them goes on.
    pub(crate) async fn for_members<Work, Run>(
        self,
        members: impl Iterator<Item = (Rc<PartitionRow>, Seat)>,
        work: Work,
    ) -> Left
    where
        Work: Fn(Rc<Control>, Rc<PartitionRow>, Seat) -> Run,
        Run: Future<Output = Result<(), StepError>> + 'static,
    {
        let (tell, mut told) = mpsc::unbounded_channel();
        let (mut left, mut waiting) = (Left::new(), BTreeMap::new());
        let mut leave = |(id, member), error| left.entry(id).or_default().push((member, error));
        for (row, seat) in members {
            let member = (row.id, seat.member);
            let node = seat.place.node;
            if self.control.is_away(node) {
                leave(member, StepError::Away(node));
                continue;
            }
            waiting.insert(member, node);
            let (tell, control) = (tell.clone(), Rc::clone(self.control));
            let run = work(Rc::clone(self.control), row, seat);
            self.runtime.spawn(async move {
                let _end = control.begin_work();
                let _one = control.groups().permit().await;
                // The node may have gone away while others had their turn.
                let done = match control.is_away(node) {
                    true => Err(StepError::Away(node)),
                    false => run.await,
                };
                // Nobody may be waiting any more.
                let _ = tell.send((member, done));
            });
        }
        while !waiting.is_empty() {
            match self.runtime.within(AWAY_LOOK_PAUSE, told.recv()).await.flatten() {
                Some((member, done)) => {
                    waiting.remove(&member);
                    done.err().into_iter().for_each(|error| leave(member, error));
                }
                None => waiting.retain(|&member, &mut node| {
                    let is_away = self.control.is_away(node);
                    if is_away {
                        leave(member, StepError::Away(node));
                    }
                    !is_away
                }),
            }
        }
        left
    }

    /// Makes the members that could not be made when their tables were created.
    pub(crate) fn complete_in_background(self, reign: Reign) {
        let work = move |control: Rc<Control>| async move {
            control.at_leisure(control.groups().complete(reign)).await
        };
        self.control.chore(reign, |control| control.groups().completing, "creating pending replicas", work);
    }

    async fn complete(self, reign: Reign) -> Result<(), StepError> {
        let mut rows = self.catalogue.partitions().await?;
        rows.retain(|row| !row.unmade.is_empty());
        let groups = rows.iter().map(|row| self.complete_group(reign, row));
        // One group that waits holds up no other.
        at_most(GROUPS_AT_ONCE, groups).await.into_iter().find(Result::is_err).unwrap_or(Ok(()))
    }

    /// Makes the members that a group still lacks. Nobody removes the group meanwhile: if a member was there and has just
    /// been dropped, another one under its number would know nothing of what it has promised.
    pub(crate) async fn complete_group(self, reign: Reign, row: &PartitionRow) -> Result<(), StepError> {
        let hold = self.hold(row.id, None);
        let hold = Rc::new(hold.ok_or_else(|| waiting(row, "its membership is changing"))?);
        // Until now members may have been replaced, or the group removed.
        let Some(row) = self.catalogue.partition_row(row.id).await?.map(Rc::new) else { return Ok(()) };
        let unmade = founders_of(&row).filter(|(row, one)| row.unmade.contains(&one.member));
        let make_held = |control: Rc<Control>, row: Rc<PartitionRow>, seat| {
            // What is begun for a node that goes away goes on when nobody waits for it any more.
            let hold = Rc::clone(&hold);
            async move {
                let _hold = hold;
                control.groups().make_member(reign, &row, &seat).await
            }
        };
        let mut left = self.for_members(unmade, make_held).await.remove(&row.id).unwrap_or_default();
        let mut made = row.unmade.clone();
        made.retain(|member| !left.iter().any(|(other, _)| other == member));
        if !made.is_empty() {
            self.strike_unmade(reign, row.id, &made).await?;
        }
        left.pop().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Has the row of a group say no more that these members have to be made. Whoever calls this holds the group, so
    /// that a row which is removed does not come back.
    pub(crate) async fn strike_unmade(
        self,
        reign: Reign,
        id: PartitionId,
        members: &[MemberId],
    ) -> Result<(), ControlError> {
        let _turn = self.catalogue.turn().await?;
        if let Some(mut row) = self.catalogue.partition_row(id).await? {
            row.unmade.retain(|member| !members.contains(member));
            self.catalogue.put_partition(reign, &row).await?;
        }
        Ok(())
    }

    /// Makes one member of a partition's group, unless somebody else has led the catalogue since the reign began.
    async fn make_member(self, reign: Reign, row: &PartitionRow, seat: &Seat) -> Result<(), StepError> {
        let row_now = PartitionRow { unmade: Vec::new(), ..row.clone() };
        let stored = encode_item(&row_now.to_attributes());
        // Only who leads the catalogue can read this. In a later reign the member may have been dropped, and another one
        // under its number would know nothing of what it has promised.
        let known = self.catalogue.node(seat.place.node).await?;
        self.catalogue.check(reign)?;
        if seat.place == self.control.own {
            return Ok(self.control.shard.make_member(row.id, &stored, (*seat).into()).await?);
        }
        let store = known.ok_or(StepError::Unregistered(seat.place.node))?.store;
        let order = CreatePartition {
            partition: row.id,
            generation: row.generation,
            member: seat.member,
            kind: seat.kind,
            store,
            row: &stored,
        };
        Ok(self.control.members.make_member(seat.place, &order).await?)
    }

    /// Drops one member of a partition's group, whichever is there by now, and what a split may have made of it. If it
    /// knows of later members than the row, only the row follows, and the drop has to be repeated: without this member,
    /// nobody might lead the group and report them.
    pub(crate) async fn drop_member(
        self,
        reign: Reign,
        row: &PartitionRow,
        seat: &Seat,
    ) -> Result<(), StepError> {
        let state = self.state_at(seat.place, row).await?;
        let known: Vec<Seat> = state.iter().flat_map(|state| state.members.seats()).collect();
        if is_newer(&known, &row.replicas) {
            self.follow(reign, row, known).await?;
            return Err(waiting(row, "its membership has changed"));
        }
        self.drop_at(seat.place, row.id, row.generation).await?;
        // Without the whole, nothing is split there any more.
        for half in row.split.iter().flat_map(|split| [split.left, split.right]) {
            self.drop_at(seat.place, half, ANY_GENERATION).await?;
        }
        Ok(())
    }

    async fn drop_at(
        self,
        at: Place,
        partition: PartitionId,
        generation: Generation,
    ) -> Result<(), StepError> {
        if at == self.control.own {
            return Ok(self.control.shard.drop_partition(partition, generation).await?);
        }
        let order = DropPartition { partition, generation, member: None };
        Ok(self.control.members.drop_member(at, &order).await?)
    }

    /// What the member of a partition on a shard says of itself, if there is a whole one.
    pub(crate) async fn state_at(
        self,
        at: Place,
        row: &PartitionRow,
    ) -> Result<Option<MemberState>, StepError> {
        if at == self.control.own {
            return Ok(self.control.shard.member_state(row.id, row.generation));
        }
        let question = PartitionState { partition: row.id, generation: row.generation };
        Ok(self.control.members.ask_member(at, &question).await?)
    }

    /// Limits the requests to replicas that are in flight.
    pub(crate) async fn permit(self) -> SemaphorePermit<'a> {
        self.members_at_once.acquire().await.expect("it is never closed")
    }
}

/// The members of a group, each with its row.
pub(super) fn members_of(row: &Rc<PartitionRow>) -> impl Iterator<Item = (Rc<PartitionRow>, Seat)> + use<> {
    let row = Rc::clone(row);
    row.replicas.clone().into_iter().map(move |seat| (Rc::clone(&row), seat))
}

/// The members that a group began with and still has. Only these are made from here: the leader of the group has each
/// later one made, once ([`reconfiguration`](crate::agent::reconfiguration)). If that one is gone from its shard, another one under its
/// number would know nothing of what it has promised, and the group might count it.
fn founders_of(row: &Rc<PartitionRow>) -> impl Iterator<Item = (Rc<PartitionRow>, Seat)> + use<> {
    members_of(row).filter(|(row, one)| row.founders.contains(one))
}
