//! Linearizability of a whole history, key by key: operations on different keys do not constrain each
//! other, so each key is searched alone.

use crate::event::{Consistency, Request};
use crate::explain::{Explanation, explain};
use crate::history::{History, Operation};
use crate::model::Claim;
use crate::search::{Budget, SearchResult, Span, search};
use std::rc::Rc;

/// How long a check may take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum search steps per key; the explanation may take as many again. A million take about 0.1 s.
    pub steps_per_key: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { steps_per_key: 20_000_000 }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Each key has an order that explains every response.
    Linearizable { keys: usize, operations: usize },
    /// A key has no such order; this is the first one.
    Violation(Box<Explanation>),
    /// The step budget ran out on these keys; no other key has a violation.
    Undecided { keys: Vec<Rc<str>> },
}

impl Verdict {
    pub fn is_linearizable(&self) -> bool {
        matches!(self, Verdict::Linearizable { .. })
    }
}

/// Checks the writes and the strong reads of a history. Session and eventual reads promise less and are
/// left to [`crate::reads`].
pub fn check(history: &History, limits: Limits) -> Verdict {
    let mut operations = 0;
    let mut undecided = Vec::new();
    let keys = history.keys();
    for key in &keys {
        let (parts, spans) = parts(history.of_key(key));
        operations += spans.len();
        match search(&spans, &mut Budget { steps: limits.steps_per_key }) {
            SearchResult::Order(_) => {}
            SearchResult::Nothing => return Verdict::Violation(Box::new(explain(&parts, &spans, limits))),
            SearchResult::OutOfSteps => undecided.push(Rc::clone(key)),
        }
    }
    if undecided.is_empty() {
        Verdict::Linearizable { keys: keys.len(), operations }
    } else {
        Verdict::Undecided { keys: undecided }
    }
}

/// The operations to which linearizability applies, and the claim of each.
fn parts<'a>(operations: impl Iterator<Item = &'a Operation>) -> (Vec<&'a Operation>, Vec<Span>) {
    let strong = |operation: &&Operation| match operation.request {
        Request::Get { consistency } => consistency == Consistency::Strong,
        _ => true,
    };
    let span = |operation: &'a Operation| {
        let claim = Claim::of(operation)?;
        Some((operation, Span { claim, invoked: operation.invoked, ended: operation.ended() }))
    };
    operations.filter(strong).filter_map(span).unzip()
}
