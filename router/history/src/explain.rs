//! Readable explanations of why one key's history is not linearizable.
//!
//! There are two views. The *longest prefix* shows the last response up to which an order exists, and one such order.
//! The *core* is a small set of operations that contradict each other regardless of the rest. A read-only operation is
//! dropped from the core if the contradiction remains without it. A write is dropped if the contradiction remains when
//! it may take effect at any time or never, and if nothing in the core mentions its value, since a read makes no sense
//! without the write it saw. Operations invoked after the last relevant response cannot explain it, and are dropped
//! too.

use crate::checker::Limits;
use crate::event::{Consistency, Image, Request};
use crate::history::Operation;
use crate::model::{Answer, Claim, INITIAL};
use crate::search::{Budget, SearchResult, Span, search};
use evenkeel_model::cold::IndirectSort;
use std::fmt;

/// Maximum operations shown from the end of an order.
const ORDER_SHOWN_MAX: usize = 12;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OrderedOperation {
    pub operation: Operation,
    /// The key's content after it.
    pub after: Image,
}

/// A proof that the operations on one key have no order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    pub key: String,
    pub operations: usize,
    /// An order of the longest prefix that has one; empty if none was found within the limits.
    pub prefix: Vec<OrderedOperation>,
    /// The operation whose response fits no order.
    pub culprit: Operation,
    /// Operations that contradict each other, by invocation time.
    pub core: Vec<Operation>,
}

/// Explains why `spans` have no order. `operations` are the same operations.
pub(crate) fn explain(operations: &[&Operation], spans: &[Span], limits: Limits) -> Explanation {
    let mut budget = Budget { steps: limits.steps_per_key };
    let ends = by_end(spans);
    let failing = shortest_failing(spans, &ends, &mut budget);
    let culprit = ends[failing - 1];
    let order = match search(&cut(spans, &ends, failing - 1), &mut budget) {
        SearchResult::Order(order) => order,
        SearchResult::Nothing | SearchResult::OutOfSteps => Vec::new(),
    };
    let until = spans[culprit].ended.unwrap_or(u64::MAX);
    let core = Contradiction::of(cut(spans, &ends, failing), until).reduce(&mut budget);
    let mut core: Vec<_> = core.into_iter().map(|index| operations[index].clone()).collect();
    core.sort_indirect_by_key(|operation| operation.invoked);
    Explanation {
        key: operations[culprit].key.to_string(),
        operations: operations.len(),
        prefix: placed(operations, spans, &ends[..failing - 1], &order),
        culprit: operations[culprit].clone(),
        core,
    }
}

/// The completed operations, by response time.
fn by_end(spans: &[Span]) -> Vec<usize> {
    let mut ends: Vec<_> = (0..spans.len()).filter(|&index| spans[index].ended.is_some()).collect();
    ends.sort_indirect_by_key(|&index| (spans[index].ended, spans[index].invoked));
    ends
}

/// The history as known after the first `count` responses.
fn cut(spans: &[Span], ends: &[usize], count: usize) -> Vec<Span> {
    let mut prefix = spans.to_vec();
    for &index in &ends[count..] {
        prefix[index] = Span { claim: spans[index].claim.as_unknown(), ended: None, ..spans[index] };
    }
    prefix
}

/// The least number of ends after which there is no order. Longer prefixes have none either. A prefix that
/// cannot be decided counts as having one.
fn shortest_failing(spans: &[Span], ends: &[usize], budget: &mut Budget) -> usize {
    let mut explained = 0;
    let mut failing = ends.len();
    while failing - explained > 1 {
        let middle = usize::midpoint(explained, failing);
        if search(&cut(spans, ends, middle), budget) == SearchResult::Nothing {
            failing = middle;
        } else {
            explained = middle;
        }
    }
    failing
}

fn placed(
    operations: &[&Operation],
    spans: &[Span],
    ended: &[usize],
    order: &[usize],
) -> Vec<OrderedOperation> {
    let mut image = INITIAL;
    let place = |&index: &usize| {
        let claim = spans[index].claim;
        let claim = if ended.contains(&index) { claim } else { claim.as_unknown() };
        image = claim.apply(image).expect("the order was found by the same rules");
        OrderedOperation { operation: operations[index].clone(), after: image }
    };
    order.iter().map(place).collect()
}

/// An operation that plays no part: a read of unknown outcome.
const NOTHING: Claim =
    Claim { request: Request::Get { consistency: Consistency::Strong }, answer: Answer::None };

/// A history that has no order, and what is left to show of it.
struct Contradiction {
    spans: Vec<Span>,
    shown: Vec<bool>,
}

impl Contradiction {
    /// Shows every operation that can play a part. Reads of unknown outcome cannot, nor can operations
    /// that began after the last end that counts.
    fn of(spans: Vec<Span>, until: u64) -> Contradiction {
        let plays =
            |span: &Span| span.invoked <= until && (span.ended.is_some() || !span.claim.is_read_only());
        let late = |span: Span| if span.invoked <= until { span } else { Span { claim: NOTHING, ..span } };
        let shown = spans.iter().map(plays).collect();
        Contradiction { spans: spans.into_iter().map(late).collect(), shown }
    }

    /// Hides as many operations as it can, large groups first; returns the ones that are left.
    fn reduce(mut self, budget: &mut Budget) -> Vec<usize> {
        let mut chunk = self.spans.len().div_ceil(2);
        loop {
            let mut progress = false;
            let shown = self.indexes();
            for indexes in shown.chunks(chunk) {
                progress |= self.try_hide(indexes, budget);
            }
            if chunk > 1 {
                chunk = chunk.div_ceil(2);
            } else if !progress || budget.steps == 0 {
                return self.indexes();
            }
        }
    }

    fn indexes(&self) -> Vec<usize> {
        (0..self.spans.len()).filter(|&index| self.shown[index]).collect()
    }

    /// Hides `indexes` if the rest still has no order; keeps writes whose values the rest mentions.
    fn try_hide(&mut self, indexes: &[usize], budget: &mut Budget) -> bool {
        let mut shown = self.shown.clone();
        for &index in indexes {
            shown[index] = false;
        }
        let mentioned = |index: &usize| {
            let claim = &self.spans[*index].claim;
            let others = (0..shown.len()).filter(|other| shown[*other]);
            written(claim).is_some_and(|value| others.into_iter().any(|other| self.mentions(other, value)))
        };
        let spared: Vec<usize> = indexes.iter().copied().filter(mentioned).collect();
        for &index in &spared {
            shown[index] = true;
        }
        if spared.len() == indexes.len() || search(&self.weakened(&shown), budget) != SearchResult::Nothing {
            return false;
        }
        self.shown = shown;
        true
    }

    fn mentions(&self, index: usize, value: i64) -> bool {
        observed(&self.spans[index].claim).contains(&Some(Image::Value(value)))
    }

    /// The history in which hidden operations are removed, or may have happened at any time or never.
    fn weakened(&self, shown: &[bool]) -> Vec<Span> {
        let weaken = |(span, shown): (&Span, &bool)| match shown {
            true => Some(*span),
            false if span.claim.is_read_only() => None,
            false => Some(Span { claim: span.claim.as_unknown(), invoked: 0, ended: None }),
        };
        self.spans.iter().zip(shown).filter_map(weaken).collect()
    }
}

/// The number that a write stores, if its request names it.
fn written(claim: &Claim) -> Option<i64> {
    match claim.request {
        Request::Put { value } | Request::PutIf { value, .. } if !claim.is_read_only() => Some(value),
        _ => None,
    }
}

/// What an operation claims to have found.
fn observed(claim: &Claim) -> [Option<Image>; 2] {
    let expected = match claim.request {
        Request::PutIf { expected, .. } => Some(expected),
        _ => None,
    };
    let found = match claim.answer {
        Answer::Ok(image) | Answer::ConditionFailed(image) => image,
        Answer::None => None,
    };
    let before = match (claim.request, found) {
        (Request::Increment { by }, Some(Image::Value(after))) => Some(Image::Value(after.wrapping_sub(by))),
        _ => found,
    };
    [expected, before]
}

struct Line<'a>(&'a Operation);

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = self.0;
        let end = operation.ended().map_or_else(|| "…".to_owned(), |end| end.to_string());
        let time = format!("[{}, {end}]", operation.invoked);
        let Operation { id, client, request, .. } = operation;
        write!(f, "    {time:<22} client {client:<3} operation {id:<6} {request}: {}", operation.outcome())
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "key {:?}: its {} operations are not linearizable", self.key, self.operations)?;
        let hidden = self.prefix.len().saturating_sub(ORDER_SHOWN_MAX);
        writeln!(f, "the longest linearizable prefix:")?;
        if hidden > 0 {
            writeln!(f, "    … {hidden} before")?;
        }
        for OrderedOperation { operation, after } in &self.prefix[hidden..] {
            writeln!(f, "{} → {after}", Line(operation))?;
        }
        writeln!(f, "cannot be linearized:\n{}", Line(&self.culprit))?;
        let others = self.operations - self.core.len();
        writeln!(f, "these conflict, regardless of the {others} other operations:")?;
        for operation in &self.core {
            writeln!(f, "{}", Line(operation))?;
        }
        Ok(())
    }
}
