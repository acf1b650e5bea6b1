//! Requests that are followed on their way through the cluster, and what the nodes have kept of them.

use crate::client::Client;
use evenkeel_caller::{Error, Failure, Outcome, Target, lock};
use evenkeel_model::{NodeId, ShardId};
use evenkeel_wire::message::{
    AskSlowest, FindTrace, KeepTrace, SlowRequest, Slowest, TracePart, TraceParts, TraceStep,
};
use evenkeel_wire::{Frame, Kind, Message, decode};
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;

/// Most steps of this side that a node is given, because nodes keep no long parts.
const STEPS_MAX: usize = 64;

/// What each node says, or why it says nothing.
type Answers = Vec<(NodeId, Result<Frame, String>)>;

/// A request that is followed. What happens to it on this side is noted here; the nodes that it reaches note the rest.
#[derive(Debug)]
pub struct Trace {
    pub(crate) id: String,
    began: Instant,
    began_us: u64,
    steps: Mutex<Vec<TraceStep>>,
    /// The shard that was asked last.
    asked: Mutex<Option<Target>>,
}

/// What nodes have kept of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundTrace {
    /// The parts: the one where the request came from first, then by the clocks of the nodes.
    pub parts: Vec<TracePart>,
    /// Nodes that did not say what they have, and why.
    pub silent: Vec<(NodeId, String)>,
}

impl Trace {
    /// A request that is known by this id and began at that instant.
    pub fn new(id: impl Into<String>, began: Instant) -> Trace {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let began_us = since_epoch.saturating_sub(began.elapsed()).as_micros() as u64;
        Trace { id: id.into(), began, began_us, steps: Mutex::default(), asked: Mutex::default() }
    }

    /// Notes that something has happened just now.
    pub fn note(&self, what: impl Display) {
        let after_ns = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        lock(&self.steps).push(TraceStep { after_ns, what: what.to_string() });
    }
}

/// Notes that a shard is asked.
pub(crate) fn note_asked(trace: &Trace, target: &Target) {
    let Target { place, address, .. } = target;
    trace.note(format_args!("node {}, shard {} at {address} is asked", place.node, place.shard));
    *lock(&trace.asked) = Some(target.clone());
}

/// Notes what has come of that.
pub(crate) fn note_answer(trace: &Trace, answer: &Result<Frame, Failure>) {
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

impl Client {
    /// A client of the same connections whose requests for items are followed. A request that becomes several, such as
    /// a scan, leaves the parts of all of them.
    pub fn traced(&self, trace: Arc<Trace>) -> Client {
        let mut followed = self.clone();
        followed.trace = Some(trace);
        followed
    }

    /// Gives what was noted on this side to the node that was asked last. If that one does not answer, which may be why
    /// the request is followed, one that holds the catalogue gets it. There [`Client::find_trace`] finds it. `place`
    /// says what this side is.
    ///
    /// # Errors
    /// If no node takes it.
    pub async fn keep_trace(&self, trace: &Trace, place: &str) -> Result<(), Error> {
        let asked = lock(&trace.asked).clone();
        let holders = self.inner().holders.route().map(|route| route.replicas.targets().to_vec());
        let steps = shortened(lock(&trace.steps).clone());
        let part = TracePart { place: place.to_owned(), is_origin: true, began_us: trace.began_us, steps };
        let keep = KeepTrace { id: trace.id.clone(), part };
        let mut message = "no node is known".to_owned();
        for target in asked.into_iter().chain(holders.into_iter().flatten()) {
            match self.inner().ask_replica(&target, &keep, Kind::Done).await {
                Ok(_) => return Ok(()),
                Err(reason) => message = reason,
            }
        }
        Err(Error::Unavailable { message })
    }

    /// Asks all nodes what they have kept of a request. Each keeps the newest ones in memory.
    ///
    /// # Errors
    /// [`Error::Internal`] for an answer that makes no sense. A node that does not answer is named in the result.
    pub async fn find_trace(&self, id: &str) -> Result<FoundTrace, Error> {
        let mut found = FoundTrace::default();
        for (node, answer) in self.ask_nodes(FindTrace { id: id.to_owned() }, Kind::TraceParts).await? {
            match answer {
                Ok(frame) => {
                    let kept = decode::<TraceParts>(&frame).map_err(Error::internal)?;
                    found.parts.extend(kept.parts.iter().map(TracePart::from));
                }
                Err(reason) => found.silent.push((node, reason)),
            }
        }
        found.parts.sort_by_key(|part| (!part.is_origin, part.began_us));
        found.silent.sort();
        Ok(found)
    }

    /// The slowest of the requests that somebody has followed and that nodes still remember, at most so many. Nodes that
    /// do not answer are left out, and so are those of an earlier version.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no node answers.
    pub async fn slowest(&self, count: u32) -> Result<Vec<SlowRequest>, Error> {
        let (mut found, mut silent) = (Vec::new(), Vec::new());
        let answers = self.ask_nodes(AskSlowest { count }, Kind::Slowest).await?;
        let asked = answers.len();
        for (node, answer) in answers {
            match answer {
                Ok(frame) => {
                    let slowest = decode::<Slowest>(&frame).map_err(Error::internal)?;
                    found.extend(slowest.requests.iter().map(SlowRequest::from));
                }
                Err(reason) => silent.push(format!("node {node}: {reason}")),
            }
        }
        if silent.len() == asked {
            return Err(Error::Unavailable { message: silent.join("; ") });
        }
        found.sort_by(|one, other| (other.took_ns, &one.id).cmp(&(one.took_ns, &other.id)));
        // Whoever has heard no answer has given its part to another node, too.
        found.dedup();
        found.truncate(count as usize);
        Ok(found)
    }

    /// Asks all nodes the same, side by side; without the catalogue, those that have been heard of.
    async fn ask_nodes<M: Message + Clone + Send + Sync + 'static>(
        &self,
        question: M,
        wanted: Kind,
    ) -> Result<Answers, Error> {
        let (inner, mut asked) = (self.inner(), JoinSet::new());
        let listed = inner.listed_nodes(self.deadline()).await;
        for node in listed.unwrap_or_else(|_| inner.links.dialer().nodes()) {
            let Some(target) = Target::of(&node, ShardId(0)) else { continue };
            let (client, question) = (self.clone(), question.clone());
            asked.spawn(async move {
                let answer = client.inner().ask_replica(&target, &question, wanted).await;
                (target.place.node, answer)
            });
        }
        let mut answers = Vec::with_capacity(asked.len());
        while let Some(answered) = asked.join_next().await {
            answers.push(answered.map_err(Error::internal)?);
        }
        Ok(answers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_many_steps_the_first_and_the_last_ones_are_handed_over() {
        let steps = |count: u64| -> Vec<TraceStep> {
            (0..count).map(|after_ns| TraceStep { after_ns, what: after_ns.to_string() }).collect()
        };
        let most = steps(STEPS_MAX as u64);
        assert_eq!(shortened(most.clone()), most);
        let short = shortened(steps(200));
        let said: Vec<&str> = short.iter().map(|step| step.what.as_str()).collect();
        assert_eq!((said[31], said[32], said[33]), ("31", "136 steps omitted", "168"));
        assert_eq!((said[0], said.last(), said.len()), ("0", Some(&"199"), STEPS_MAX + 1));
        assert!(short.is_sorted_by_key(|step| step.after_ns));
    }
}
