//! Request tracing, and retrieval of traces from nodes.

use crate::client::{Client, Inner};
use crate::erased::AnyMessage;
use evenkeel_caller::{Error, Failure, Outcome, RequestWriter, Target, lock};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{NodeId, ShardId};
use evenkeel_tasks::TaskSet;
use evenkeel_wire::message::{
    AskSlowest, FindTrace, KeepTrace, SlowRequest, Slowest, TracePart, TraceParts, TraceStep,
};
use evenkeel_wire::{Frame, Kind, decode};
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Maximum client-side steps sent to a node, since nodes limit the size of trace parts.
const STEPS_MAX: usize = 64;

/// Each node's response or error.
type Responses = Vec<(NodeId, Result<Frame, String>)>;

/// The client-side trace of a request. Nodes record their own parts.
#[derive(Debug)]
pub struct Trace {
    pub(crate) id: String,
    began: Instant,
    began_us: u64,
    steps: Mutex<Vec<TraceStep>>,
    /// The last shard contacted.
    last_shard: Mutex<Option<Target>>,
}

/// A trace collected from the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundTrace {
    /// The parts: the origin's first, then ordered by node clocks.
    pub parts: Vec<TracePart>,
    /// Nodes that did not respond, with the errors.
    pub silent: Vec<(NodeId, String)>,
}

impl Trace {
    /// Creates a trace with this request ID and start time.
    pub fn new(id: impl Into<String>, began: Instant) -> Trace {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let began_us = since_epoch.saturating_sub(began.elapsed()).as_micros() as u64;
        Trace { id: id.into(), began, began_us, steps: Mutex::default(), last_shard: Mutex::default() }
    }

    /// Records a step at the current time.
    pub fn note(&self, what: impl Display) {
        let after_ns = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        lock(&self.steps).push(TraceStep { after_ns, what: what.to_string() });
    }
}

/// Records an attempt on a shard.
pub(crate) fn record_attempt(trace: &Trace, target: &Target) {
    let Target { place, address, .. } = target;
    trace.note(format_args!("node {}, shard {} at {address} is asked", place.node, place.shard));
    *lock(&trace.last_shard) = Some(target.clone());
}

/// Records the attempt's result.
pub(crate) fn record_result(trace: &Trace, answer: &Result<Frame, Failure>) {
    match answer {
        Ok(_) => trace.note("it has answered"),
        Err(Failure { outcome: Outcome::Redirect { known: true }, .. }) => trace.note("another node leads"),
        Err(failure) => trace.note(format_args!("no answer that can be used: {}", failure.message)),
    }
}

/// Leaves out steps in the middle if there are too many, as there are of a batch.
fn shortened(mut steps: Vec<TraceStep>) -> Vec<TraceStep> {
    if steps.len() > STEPS_MAX {
        let middle = STEPS_MAX / 2..steps.len() - STEPS_MAX / 2;
        let what = format!("{} steps omitted", middle.len());
        let left_out = TraceStep { after_ns: steps[middle.start].after_ns, what };
        drop(steps.splice(middle, [left_out]));
    }
    steps
}

impl Inner {
    /// Stores a part on the `preferred` shard, or on a catalogue replica. Shards that have stopped responding go last.
    pub(super) async fn store_trace(
        &self,
        id: String,
        part: TracePart,
        preferred: Option<Target>,
    ) -> Result<(), Error> {
        let holders = self.holders.route().map(|route| route.replicas.targets().to_vec());
        let mut targets: Vec<Target> = preferred.into_iter().chain(holders.into_iter().flatten()).collect();
        targets.sort_indirect_by_key(|target| self.links.is_suspected(target));
        let keep = KeepTrace { id, part };
        let mut message = "no node is known".to_owned();
        for target in targets {
            match self.call_replica(&target, &keep, Kind::Done).await {
                Ok(_) => return Ok(()),
                Err(reason) => message = reason,
            }
        }
        Err(Error::unavailable(message))
    }
}

/// Asks for the slowest requests that began at or after a time.
#[derive(Clone, Copy)]
struct SlowestSince {
    count: u32,
    since_us: u64,
}

impl AnyMessage for SlowestSince {
    fn write_to(&self, out: RequestWriter<'_>) {
        out.write_with_hint(&self.since_us.to_le_bytes(), &AskSlowest { count: self.count });
    }
}

#[doc(hidden)]
impl Client {
    /// A clone whose item requests are traced. A multi-request operation, such as a scan, records all its requests.
    pub fn traced(&self, trace: Arc<Trace>) -> Client {
        let mut followed = self.clone();
        followed.trace = Some(trace);
        followed
    }

    /// Stores the client-side trace on the last node contacted, for [`Client::find_trace`]. Falls back to a catalogue
    /// replica, since that node being down may be the reason for tracing. `place` labels this side.
    pub async fn keep_trace(&self, trace: &Trace, place: &str) -> Result<(), Error> {
        let last_shard = lock(&trace.last_shard).clone();
        let steps = shortened(lock(&trace.steps).clone());
        let part = TracePart { place: place.to_owned(), is_origin: true, began_us: trace.began_us, steps };
        self.inner().store_trace(trace.id.clone(), part, last_shard).await
    }

    /// Collects a request's trace from all nodes. Each keeps its latest traces in memory.
    pub async fn find_trace(&self, id: &str) -> Result<FoundTrace, Error> {
        let mut found = FoundTrace::default();
        for (node, answer) in self.call_nodes(FindTrace { id: id.to_owned() }, Kind::TraceParts).await? {
            match answer {
                Ok(frame) => {
                    let kept = decode::<TraceParts>(&frame).map_err(Error::internal)?;
                    found.parts.extend(kept.parts.iter().map(TracePart::from));
                }
                Err(reason) => found.silent.push((node, reason)),
            }
        }
        found.parts.sort_indirect_by_key(|part| (!part.is_origin, part.began_us));
        found.silent.sort_indirect();
        Ok(found)
    }

    /// The `count` slowest requests that nodes still hold, because they were slow or traced. Skips unreachable nodes.
    pub async fn slowest(&self, count: u32) -> Result<Vec<SlowRequest>, Error> {
        self.slowest_since(count, UNIX_EPOCH).await
    }

    /// The same among the requests that began at or after a time.
    pub async fn slowest_since(&self, count: u32, since: SystemTime) -> Result<Vec<SlowRequest>, Error> {
        let mut found = Vec::new();
        let mut silent = Vec::new();
        let since_us = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
        let answers = self.call_nodes(SlowestSince { count, since_us }, Kind::Slowest).await?;
        let node_count = answers.len();
        for (node, answer) in answers {
            match answer {
                Ok(frame) => {
                    let slowest = decode::<Slowest>(&frame).map_err(Error::internal)?;
                    found.extend(slowest.requests.iter().map(SlowRequest::from));
                }
                Err(reason) => silent.push(format!("node {node}: {reason}")),
            }
        }
        if silent.len() == node_count {
            return Err(Error::unavailable(silent.join("; ")));
        }
        found.sort_indirect_by(|one: &SlowRequest, other| {
            (other.took_ns, &one.id).cmp(&(one.took_ns, &other.id))
        });
        // A client that got no response also stored its part on another node.
        found.dedup();
        found.truncate(count as usize);
        Ok(found)
    }

    /// Sends a request to all nodes concurrently; to the known nodes if the catalogue is unavailable.
    async fn call_nodes<M: AnyMessage + Clone + Send + Sync + 'static>(
        &self,
        request: M,
        wanted: Kind,
    ) -> Result<Responses, Error> {
        let inner = self.inner();
        let mut calls = TaskSet::default();
        let listed = inner.current_nodes(self.deadline()).await;
        for node in listed.unwrap_or_else(|_| inner.links.dialer().nodes()) {
            let Some(target) = Target::of(&node, ShardId(0)) else { continue };
            let client = self.clone();
            let request = request.clone();
            calls.spawn(async move {
                let answer = client.inner().call_replica(&target, &request, wanted).await;
                (target.place.node, answer)
            });
        }
        let mut answers = Vec::with_capacity(calls.len());
        while let Some(answered) = calls.join_next().await {
            answers.push(answered.map_err(Error::internal)?);
        }
        Ok(answers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_traces_keep_their_first_and_last_steps() {
        let steps = |count: u64| -> Vec<TraceStep> {
            (0..count).map(|after_ns| TraceStep { after_ns, what: after_ns.to_string() }).collect()
        };
        let most = steps(STEPS_MAX as u64);
        assert_eq!(shortened(most.clone()), most);
        let short = shortened(steps(200));
        let names: Vec<&str> = short.iter().map(|step| step.what.as_str()).collect();
        assert_eq!((names[31], names[32], names[33]), ("31", "136 steps omitted", "168"));
        assert_eq!((names[0], names.last(), names.len()), ("0", Some(&"199"), STEPS_MAX + 1));
        assert!(short.is_sorted_by_key(|step| step.after_ns));
    }
}
