//! Orders of the control plane about the members of groups. Each is given to the group's leader, again and again until
//! it is carried out ([`reconfiguration`](crate::agent::reconfiguration)).
//!
//! The control plane does one thing at a time with a group: it makes a member that was away when the table was created,
//! heals the group, moves a member, or deletes it. Leaders have log replicas stand in for lost members all the same.

use super::GroupController;
use crate::agent::reconfiguration::Unfinished;
use crate::catalogue::Reign;
use crate::limits::{ORDER_AGAIN_AFTER, ORDER_AGAIN_AFTER_MAX, ORDER_FAILURES_MAX};
use crate::members::{CallError, MemberState};
use crate::placement::Step;
use crate::{Control, StepError};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{MemberKind, PartitionId, Place, Seat};
use evenkeel_partition::Membership;
use evenkeel_wire::message::{GrowGroup, PassLead, ReplaceMember};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The groups with which the control plane is doing something.
#[derive(Default)]
pub(crate) struct Changes(RefCell<BTreeMap<PartitionId, Rc<Busy>>>);

/// What is being done with one group.
struct Busy {
    /// The step of a plan, if it is one.
    step: Option<Step>,
    /// Something else has to be done with the group: this shall end soon.
    is_unwanted: Cell<bool>,
}

/// The right to do something with a group, until it is dropped.
pub(crate) struct Hold {
    control: Rc<Control>,
    id: PartitionId,
    busy: Rc<Busy>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.control.changes.0.borrow_mut().remove(&self.id);
    }
}

/// An order to the leader of a group.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    Replace(ReplaceMember),
    Grow(GrowGroup),
    Lead(PassLead),
}

impl Changes {
    /// The steps that are being taken.
    pub(crate) fn steps(&self) -> Vec<Step> {
        self.0.borrow().values().filter_map(|busy| busy.step).collect()
    }

    /// Whether something is being done with a group.
    pub(crate) fn is_busy(&self, id: PartitionId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    /// Has what is being done with a group end soon.
    pub(crate) fn stop(&self, id: PartitionId) {
        self.0.borrow().get(&id).into_iter().for_each(|busy| busy.is_unwanted.set(true));
    }
}

impl GroupController<'_> {
    /// Begins to do something with a group; nothing if it is busy.
    pub(crate) fn hold(self, id: PartitionId, step: Option<Step>) -> Option<Hold> {
        let mut groups = self.changes.0.borrow_mut();
        if groups.contains_key(&id) {
            return None;
        }
        let busy = Rc::new(Busy { step, is_unwanted: Cell::new(false) });
        groups.insert(id, busy.clone());
        Some(Hold { control: Rc::clone(self.control), id, busy })
    }

    /// Replaces a member that cannot be made whole by a new one with a tree; the row of the partition follows.
    pub(crate) async fn replace(
        self,
        reign: Reign,
        row: &PartitionRow,
        lost: Seat,
        to: Place,
    ) -> Result<(), StepError> {
        let (partition, generation, kind) = (row.id, row.generation, MemberKind::Storage);
        let order = Order::Replace(ReplaceMember { partition, generation, lost: lost.member, to, kind });
        if row.unmade.iter().any(|member| *member != lost.member) {
            // The group may have no majority until that founder is made, and that is not done while it is held here.
            self.leader_of(row).await?;
        }
        let hold = self.hold(partition, None).ok_or_else(|| waiting(row, "its membership is changing"))?;
        self.carry_out(reign, row, &order, &hold).await
    }

    /// Has the leader of a group carry an order out, and the row of the partition follow.
    pub(crate) async fn carry_out(
        self,
        reign: Reign,
        row: &PartitionRow,
        order: &Order,
        hold: &Hold,
    ) -> Result<(), StepError> {
        let (mut failures, mut pause) = (0, ORDER_AGAIN_AFTER);
        loop {
            let error = match self.give(row, order).await {
                Ok(None) => return Ok(()),
                Ok(Some(members)) => return self.follow(reign, row, members.seats().collect()).await,
                Err(error) => error,
            };
            // As long as the leader is at it, that takes its time.
            failures += u32::from(!matches!(error, StepError::Call(CallError::UnderWay { .. })));
            self.catalogue.check(reign)?;
            // Nobody leads a group that has been split, and its halves get no rows while it is held here.
            let may_be_split = row.split.is_some() && matches!(error, StepError::Waiting(_));
            if failures >= ORDER_FAILURES_MAX
                || may_be_split
                || hold.busy.is_unwanted.get()
                || self.control.is_closing()
            {
                return Err(error);
            }
            self.catalogue.sleep_while_leading(pause).await;
            pause = (pause * 2).min(ORDER_AGAIN_AFTER_MAX);
        }
    }

    /// Gives an order once; if it is carried out, yields the group's members, unless they are the same.
    async fn give(self, row: &PartitionRow, order: &Order) -> Result<Option<Membership>, StepError> {
        let (leader, _) = self.leader_of(row).await?;
        if leader == self.control.own {
            self.control.shard.reconfigure(order).map_err(|unfinished| unfinished.at(leader))?;
        } else {
            match order {
                Order::Replace(order) => self.control.members.replace_member(leader, order).await?,
                Order::Grow(order) => self.control.members.grow_group(leader, order).await?,
                Order::Lead(order) => self.control.members.pass_lead(leader, order).await?,
            }
        }
        match order {
            Order::Lead(order) => {
                self.reports.note_leader(row.id, order.to);
                Ok(None)
            }
            _ => Ok(Some(self.leader_of(row).await?.1)),
        }
    }

    /// The member that certainly leads a group, and the group's members.
    pub(crate) async fn leader_of(self, row: &PartitionRow) -> Result<(Place, Membership), StepError> {
        for at in self.may_lead(row) {
            if let Ok(Some(MemberState { leased: true, members, .. })) = self.state_at(at, row).await {
                return Ok((at, members));
            }
        }
        Err(waiting(row, "it has no leader"))
    }

    /// Asks the members of a group one after the other, until one has an answer: the one that leads.
    pub(crate) async fn ask_leader<T>(
        self,
        row: &PartitionRow,
        ask: impl AsyncFn(Place) -> Result<T, StepError>,
    ) -> Result<T, StepError> {
        let mut last = waiting(row, "none of its nodes is up");
        for at in self.may_lead(row) {
            let _one = self.permit().await;
            match ask(at).await {
                Ok(answer) => return Ok(answer),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Where a group may be led, the likeliest place first. Nodes that are away are left out.
    pub(crate) fn may_lead(self, row: &PartitionRow) -> impl Iterator<Item = Place> {
        let known = self.reports.group(row.id).filter(|known| known.generation == row.generation);
        let leader = known.as_ref().map(|known| known.leader);
        let reported = known.map_or(Vec::new(), |known| known.seats);
        let mut seats: Vec<Seat> = reported.into_iter().chain(row.replicas.iter().copied()).collect();
        seats.sort_by_key(|seat| Some(seat.member) != leader);
        let mut places: Vec<Place> = Vec::new();
        for Seat { place, .. } in seats {
            if !places.contains(&place) {
                places.push(place);
            }
        }
        places.into_iter().filter(move |at| !self.control.is_away(at.node))
    }
}

impl Unfinished {
    /// What a call to this shard would have ended with.
    pub fn at(self, place: Place) -> CallError {
        let message = self.to_string();
        match self {
            Unfinished::UnderWay(_) => CallError::UnderWay { place, message },
            _ => CallError::Refused { place, message },
        }
    }
}

/// A group that has to be tried again later.
pub(crate) fn waiting(row: &PartitionRow, reason: &str) -> StepError {
    StepError::Waiting(format!("partition {}: {reason}", row.id))
}
