//! Traced requests: they run like all others, and their steps are recorded.
//!
//! A traced write is observed through its group's state changes, so untraced requests pay nothing.

use super::items::Items;
use crate::access::authorize;
use crate::budget::Permit;
use crate::context::ShardContext;
use crate::response::{Rejection, Response, reply};
use crate::session::Session;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Generation, PartitionId, ShardAddr, Slot};
use evenkeel_partition::{Partition, Progress};
use evenkeel_wire::frame::{open, open_exact};
use evenkeel_wire::kinds::Class;
use evenkeel_wire::message::{
    AskSlowest, Delete, Done, FindTrace, KeepTrace, Put, Slowest, TracePart, TraceParts, TraceStep, Traced,
    Update, Written,
};
use evenkeel_wire::{Cause, Frame, Kind, decode};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

/// Maximum group states recorded per write.
const STATES_MAX: usize = 4096;

/// The states of a group, each with the time at which it was seen first.
type StateTimeline = Vec<(u64, Progress)>;

impl<D: Disk, R: Runtime> Items<D, R> {
    /// Runs a traced request.
    pub(super) async fn traced(&self, session: &Session, frame: &Frame, permit: &Permit) -> Response {
        let traced = decode::<Traced>(frame)?;
        let request = open_exact(frame.body.slice_ref(&traced.frame))
            .map_err(|error| Rejection::new(Cause::Invalid, error.to_string()))?;
        authorize(&self.context, session, Kind::from_number(request.header.kind), &request).await?;
        let began_us = self.context.runtime.wall_ns() / 1000;
        let began_ns = self.context.runtime.now_ns();
        let reads_before = self.context.shard.cache_counts().device_reads;
        let (reply, seen) = match written(&self.context, &request) {
            Some(partition) => {
                follow(&self.context, self.execute_traced(session, &request, permit), &partition).await
            }
            None => (self.execute_traced(session, &request, permit).await, Vec::new()),
        };
        let mut steps = vec![TraceStep { after_ns: 0, what: "request received".to_owned() }];
        if let Some(slot) = reply.as_ref().ok().and_then(written_slot) {
            steps.extend(steps_of(slot, &seen, began_ns));
        }
        let after_ns = self.context.runtime.now_ns() - began_ns;
        let reads = self.context.shard.cache_counts().device_reads - reads_before;
        if reads > 0 {
            let what = format!("{reads} pages read from disk meanwhile, across all requests on this core");
            steps.push(TraceStep { after_ns, what });
        }
        steps.push(TraceStep { after_ns, what: outcome(&reply) });
        let ShardAddr { node, shard } = self.context.identity.place;
        let place = format!("node {node}, shard {shard}");
        self.context.node.traces.keep(&traced.id, TracePart { place, is_origin: false, began_us, steps });
        reply
    }

    async fn execute_traced(&self, session: &Session, request: &Frame, permit: &Permit) -> Response {
        match Kind::from_number(request.header.kind).and_then(Kind::class) {
            Some(Class::Item(kind)) => {
                let handler = std::pin::pin!(self.execute(session, kind, request, permit));
                evenkeel_storage::attributed_request(request.header.kind, handler).await
            }
            _ => Err(Rejection::new(Cause::Unsupported, "only item requests can be traced")),
        }
    }
}

/// The partition that a request writes to, if it is a write and the partition is here.
fn written<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    request: &Frame,
) -> Option<Rc<Partition<D, R>>> {
    let (partition, generation) = match Kind::from_number(request.header.kind)? {
        Kind::Put => decode::<Put>(request).ok().map(|put| (&put.partition, &put.generation))?,
        Kind::Delete => {
            decode::<Delete>(request).ok().map(|delete| (&delete.partition, &delete.generation))?
        }
        Kind::Update => {
            decode::<Update>(request).ok().map(|update| (&update.partition, &update.generation))?
        }
        _ => return None,
    };
    context.shard.serving(PartitionId::from(partition), Generation::from(generation))
}

/// Awaits a response while recording each state of the partition's group.
async fn follow<D: Disk, R: Runtime, T>(
    context: &ShardContext<D, R>,
    call: impl Future<Output = T>,
    partition: &Partition<D, R>,
) -> (T, StateTimeline) {
    let mut call = pin!(call);
    let mut seen = vec![(context.runtime.now_ns(), partition.progress())];
    while seen.len() < STATES_MAX {
        let last = seen.last().expect("it begins with one").1.clone();
        let mut moving = pin!(partition.progressed(&last));
        let next = poll_fn(|context| match call.as_mut().poll(context) {
            Poll::Ready(reply) => Poll::Ready(Err(reply)),
            Poll::Pending => moving.as_mut().poll(context).map(Ok),
        });
        match next.await {
            Ok(progress) => seen.push((context.runtime.now_ns(), progress)),
            Err(reply) => {
                seen.push((context.runtime.now_ns(), partition.progress()));
                return (reply, seen);
            }
        }
    }
    (call.await, seen)
}

/// Stores a trace from another process.
pub(super) fn keep_trace<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let keep = decode::<KeepTrace>(frame)?;
    if context.node.traces.keep(&keep.id, (&keep.part).into()) {
        Ok(reply(&frame.header, &Done {}))
    } else {
        Err(Rejection::new(Cause::Invalid, "the trace span is too large"))
    }
}

/// Returns this node's traces of a request.
pub(super) fn find_trace<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let find = decode::<FindTrace>(frame)?;
    Ok(reply(&frame.header, &TraceParts { parts: context.node.traces.find(&find.id) }))
}

/// The slowest requests whose origin traces this node stores.
pub(super) fn slowest<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let query = decode::<AskSlowest>(frame)?;
    let requests = context.node.traces.slowest(u32::from(query.count) as usize, query.since_us(frame));
    Ok(reply(&frame.header, &Slowest { requests }))
}

/// The slot in a successful write's response.
fn written_slot(reply: &Bytes) -> Option<Slot> {
    let frame = open(reply.clone()).ok()?;
    Some((&decode::<Written>(&frame).ok()?.slot).into())
}

/// The timed steps of the write at this slot.
fn steps_of(slot: Slot, seen: &[(u64, Progress)], began_ns: u64) -> Vec<TraceStep> {
    let first = |has_come: &dyn Fn(&Progress) -> bool| {
        let (at_ns, _) = seen.iter().find(|(_, progress)| has_come(progress))?;
        Some(at_ns.saturating_sub(began_ns))
    };
    let applied_ns = first(&|progress| progress.applied >= slot);
    let proposed = format!("it goes to the log, at slot {slot}, and to the other members");
    let mut steps = vec![(first(&|progress| progress.end >= slot), proposed)];
    let mut late = Vec::new();
    for (place, _) in seen.last().map(|(_, progress)| progress.durable.as_slice()).unwrap_or_default() {
        let is_there = |(at, upto): &(ShardAddr, Slot)| at == place && *upto >= slot;
        match first(&|progress| progress.durable.iter().any(is_there)) {
            None => late.push((applied_ns, format!("node {} has not acknowledged yet", place.node))),
            durable_ns => steps.push((durable_ns, format!("durable on node {}", place.node))),
        }
    }
    steps.push((applied_ns, "most members have it: it is chosen and applied".to_owned()));
    steps.extend(late);
    let step = |(after_ns, what): (Option<u64>, String)| Some(TraceStep { after_ns: after_ns?, what });
    let mut steps: Vec<TraceStep> = steps.into_iter().filter_map(step).collect();
    steps.sort_indirect_by_key(|step| step.after_ns);
    steps
}

/// Describes the response.
fn outcome(reply: &Response) -> String {
    match reply {
        Ok(frame) => format!("response sent, {} bytes", frame.len()),
        Err(Rejection::Refusal(refusal)) => format!("refused: {}", refusal.message),
        Err(Rejection::Elsewhere(_) | Rejection::Owner(_)) => "redirected to the leader".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{NodeId, ShardId};

    #[test]
    fn the_steps_of_a_write_follow_from_the_states_of_its_group() {
        let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
        let state = |end, applied, durable: [u64; 3]| {
            let member = |at: usize| (place(at as u32 + 1), Slot(durable[at]));
            Progress { end: Slot(end), applied: Slot(applied), durable: (0..3).map(member).collect() }
        };
        let seen = vec![
            (100, state(6, 6, [6, 6, 5])),
            (110, state(7, 6, [6, 6, 5])),
            (130, state(8, 6, [6, 7, 5])),
            (150, state(8, 7, [8, 7, 6])),
        ];
        let messages: Vec<(u64, String)> =
            steps_of(Slot(7), &seen, 100).into_iter().map(|step| (step.after_ns, step.what)).collect();
        let expected = [
            (10, "it goes to the log, at slot 7, and to the other members"),
            (30, "durable on node 2"),
            (50, "durable on node 1"),
            (50, "most members have it: it is chosen and applied"),
            (50, "node 3 has not acknowledged yet"),
        ];
        assert_eq!(messages, expected.map(|(after_ns, what)| (after_ns, what.to_owned())));
        assert!(steps_of(Slot(7), &[], 0).is_empty());
    }
}
