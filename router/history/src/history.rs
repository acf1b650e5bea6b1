//! A history: the operations of all clients in a run, with invocation and response times.
//!
//! Histories are well formed: an operation is invoked once and completes at most once, not earlier, for the same
//! client, and with an outcome valid for its kind. Other events are rejected when added.

use crate::event::{Event, Outcome, Request};
use evenkeel_model::cold::IndirectSort;
use std::collections::HashMap;
use std::rc::Rc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub id: u64,
    pub client: u64,
    pub key: Rc<str>,
    pub request: Request,
    pub invoked: u64,
    /// When it ended and how, if that was recorded.
    pub response: Option<(u64, Outcome)>,
}

impl Operation {
    /// How it ended; unknown if that was not recorded.
    pub fn outcome(&self) -> Outcome {
        self.response.map_or(Outcome::Unknown, |(_, outcome)| outcome)
    }

    /// When it was over, if its client learned of that. An operation whose outcome is unknown may take
    /// effect at any later time.
    pub fn ended(&self) -> Option<u64> {
        self.response.and_then(|(time, outcome)| (outcome != Outcome::Unknown).then_some(time))
    }

    /// Whether it was over before `other` began.
    pub fn precedes(&self, other: &Operation) -> bool {
        self.ended().is_some_and(|ended| ended < other.invoked)
    }

    /// Whether it is a write that took effect or may have.
    pub fn may_have_written(&self) -> bool {
        self.request.writes() && matches!(self.outcome(), Outcome::Ok { .. } | Outcome::Unknown)
    }

    /// Whether it is a write that took effect for certain.
    pub fn has_written(&self) -> bool {
        self.request.writes() && matches!(self.outcome(), Outcome::Ok { .. })
    }
}

/// All operations of a run, in the order they were recorded.
#[derive(Clone, Default, Debug)]
pub struct History {
    operations: Vec<Operation>,
    by_id: HashMap<u64, usize>,
    keys: HashMap<Rc<str>, Vec<usize>>,
}

/// Why an event does not fit into a history.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EventFault {
    #[error("operation {id} was invoked twice")]
    DuplicateId { id: u64 },
    #[error("operation {id} completed without an invocation")]
    NotInvoked { id: u64 },
    #[error("operation {id} completed twice")]
    AlreadyEnded { id: u64 },
    #[error("operation {id} of client {invoker} is answered to client {receiver}")]
    OtherClient { id: u64, invoker: u64, receiver: u64 },
    #[error("operation {id} began at {invoked} and ended earlier, at {responded}")]
    TimeReversed { id: u64, invoked: u64, responded: u64 },
    /// The outcome is invalid for this kind of request.
    #[error("operation {id}, {request}, cannot end as: {outcome}")]
    WrongOutcome { id: u64, request: Request, outcome: Outcome },
}

impl History {
    pub fn new() -> History {
        History::default()
    }

    pub fn invoke(&mut self, time: u64, client: u64, key: &str, request: Request) -> u64 {
        let mut id = self.operations.len() as u64;
        while self.by_id.contains_key(&id) {
            id += 1;
        }
        self.begin(time, client, id, key, request);
        id
    }

    /// Records how an operation ended.
    ///
    /// # Errors
    /// If it never began, has ended, ends before it began, or cannot end so.
    pub fn respond(&mut self, time: u64, id: u64, outcome: Outcome) -> Result<(), EventFault> {
        let &index = self.by_id.get(&id).ok_or(EventFault::NotInvoked { id })?;
        let operation = &mut self.operations[index];
        let invoked = operation.invoked;
        let request = operation.request;
        if operation.response.is_some() {
            return Err(EventFault::AlreadyEnded { id });
        }
        if time < invoked {
            return Err(EventFault::TimeReversed { id, invoked, responded: time });
        }
        if !request.can_end_as(&outcome) {
            return Err(EventFault::WrongOutcome { id, request, outcome });
        }
        operation.response = Some((time, outcome));
        Ok(())
    }

    /// Adds an event of a recorded history.
    ///
    /// # Errors
    /// If it does not fit the events added before.
    pub fn push(&mut self, event: Event) -> Result<(), EventFault> {
        match event {
            Event::Invoke { time, client, id, key, request } => {
                if self.by_id.contains_key(&id) {
                    return Err(EventFault::DuplicateId { id });
                }
                self.begin(time, client, id, &key, request);
                Ok(())
            }
            Event::Respond { time, client, id, outcome } => {
                let invoker = self.by_id.get(&id).map(|&index| self.operations[index].client);
                match invoker {
                    Some(invoker) if invoker != client => {
                        Err(EventFault::OtherClient { id, invoker, receiver: client })
                    }
                    _ => self.respond(time, id, outcome),
                }
            }
        }
    }

    /// The operations, in the order they were recorded.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The keys, sorted.
    pub fn keys(&self) -> Vec<Rc<str>> {
        let mut keys: Vec<_> = self.keys.keys().cloned().collect();
        keys.sort_unstable();
        keys
    }

    /// The operations on one key, in the order they were recorded.
    pub fn of_key(&self, key: &str) -> impl Iterator<Item = &Operation> {
        self.keys.get(key).into_iter().flatten().map(|&index| &self.operations[index])
    }

    /// All events by time; invocations come first on ties.
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::with_capacity(2 * self.operations.len());
        for operation in &self.operations {
            let &Operation { id, client, request, invoked: time, .. } = operation;
            let key = operation.key.to_string();
            events.push((time, false, Event::Invoke { time, client, id, key, request }));
            if let Some((time, outcome)) = operation.response {
                events.push((time, true, Event::Respond { time, client, id, outcome }));
            }
        }
        events.sort_indirect_by_key(|(time, ends, _)| (*time, *ends));
        events.into_iter().map(|(_, _, event)| event).collect()
    }

    pub fn end(&self) -> u64 {
        let last = |operation: &Operation| operation.response.map_or(operation.invoked, |(time, _)| time);
        self.operations.iter().map(last).max().unwrap_or(0)
    }

    fn begin(&mut self, time: u64, client: u64, id: u64, key: &str, request: Request) {
        let index = self.operations.len();
        let key = match self.keys.get_key_value(key) {
            Some((key, _)) => Rc::clone(key),
            None => Rc::from(key),
        };
        self.keys.entry(Rc::clone(&key)).or_default().push(index);
        self.by_id.insert(id, index);
        self.operations.push(Operation { id, client, key, request, invoked: time, response: None });
    }
}
