//! The order of waiting operations: flows take turns, and within a flow its shards do.

use super::Flow;
use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    task::Waker,
};

/// How far an operation's request has come. Within a flow and shard, the earlier variant goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// It will be submitted in any case, and other requests may be waiting for its result.
    Started,
    /// Its request can still be dropped.
    New,
}

/// A shard, a stage, and a number in the order of arrival.
type Position = (usize, Stage, u64);

/// Identifies a waiting operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    flow: Flow,
    position: Position,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) weight: u32,
    pub(super) waker: Waker,
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// Only flows with waiters.
    flows: BTreeMap<Flow, FlowQueue>,
    /// The flow that had the last turn.
    last_flow: Option<Flow>,
    arrivals: u64,
}

#[derive(Debug, Default)]
struct FlowQueue {
    waiters: BTreeMap<Position, Waiter>,
    /// The next turn goes to the first waiting shard from this one on.
    next_shard: usize,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    pub(super) fn push(
        &mut self,
        flow: Flow,
        shard: usize,
        stage: Stage,
        weight: u32,
        waker: Waker,
    ) -> Place {
        self.arrivals += 1;
        let position = (shard, stage, self.arrivals);
        self.flows.entry(flow).or_default().waiters.insert(position, Waiter { weight, waker });
        Place { flow, position }
    }

    /// Returns false if the operation no longer waits.
    pub(super) fn set_waker(&mut self, place: Place, waker: &Waker) -> bool {
        let Some(queue) = self.flows.get_mut(&place.flow) else { return false };
        let Some(waiter) = queue.waiters.get_mut(&place.position) else { return false };
        waiter.waker.clone_from(waker);
        true
    }

    pub(super) fn remove(&mut self, place: Place) -> Option<Waiter> {
        let queue = self.flows.get_mut(&place.flow)?;
        let waiter = queue.waiters.remove(&place.position);
        if queue.waiters.is_empty() {
            self.flows.remove(&place.flow);
        }
        waiter
    }

    /// Removes the operation whose turn it is, if `free` slots are enough for it. Otherwise it keeps its turn, or small
    /// operations would starve it.
    pub(super) fn pop_within(&mut self, free: u32) -> Option<Waiter> {
        let later = self.flows.range((self.last_flow.map_or(Unbounded, Excluded), Unbounded)).next();
        let flow = *later.or(self.flows.first_key_value())?.0;
        let queue = self.flows.get_mut(&flow)?;
        let later = queue.waiters.range((queue.next_shard, Stage::Started, 0)..).next();
        let (&position, waiter) = later.or(queue.waiters.first_key_value())?;
        if waiter.weight > free {
            return None;
        }
        queue.next_shard = position.0 + 1;
        self.last_flow = Some(flow);
        self.remove(Place { flow, position })
    }
}
