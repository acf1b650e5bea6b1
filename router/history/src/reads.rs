//! Checks for reads that may be stale.
//!
//! Both checks are sound but not complete: anything they report is wrong for every order of the writes. They do no
//! search, and run in nearly linear time.

use crate::event::{Consistency, Image, Outcome, Request};
use crate::history::{History, Operation};
use evenkeel_model::cold::{IndirectSort, SortedMap, SortedSet};
use std::fmt;

/// A read of a value that was never written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnwrittenRead {
    pub read: Operation,
    pub seen: i64,
}

/// A read of a session that saw an older state than one before it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NonMonotonicRead {
    pub earlier: Operation,
    pub later: Operation,
}

impl fmt::Display for UnwrittenRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { id, client, key, request, .. } = &self.read;
        let seen = self.seen;
        write!(
            f,
            "key {key:?}: operation {id} of client {client}, {request}, saw {seen}, which was never written"
        )
    }
}

impl fmt::Display for NonMonotonicRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NonMonotonicRead { earlier, later } = self;
        let key = &later.key;
        let client = later.client;
        let images = seen(earlier).zip(seen(later));
        let (first, second) = images.expect("both reads saw something");
        let first_id = earlier.id;
        let second_id = later.id;
        write!(
            f,
            "key {key:?}: client {client} saw {first} in operation {first_id} and older, {second}, in operation {second_id}"
        )
    }
}

/// Finds reads, of any consistency, of a number that no started and possibly applied write produced.
///
/// With increments of unknown result, a number counts as written if some of them could add up to it.
pub fn unwritten(history: &History) -> Vec<UnwrittenRead> {
    let of_key = |key: &std::rc::Rc<str>| {
        let mut events: Vec<_> = history.of_key(key).collect();
        // Sort writes by invocation and reads by response: a read can see any write that started before it ended.
        events.sort_indirect_by_key(|operation| {
            if operation.request.writes() {
                (operation.invoked, false)
            } else {
                (operation.ended().unwrap_or(u64::MAX), true)
            }
        });
        let mut written = Written::default();
        let wrong = |operation: &&Operation| {
            if operation.request.writes() {
                written.add(operation);
                return None;
            }
            let Some(Image::Value(seen)) = seen(operation) else { return None };
            (!written.may_be(seen)).then(|| UnwrittenRead { read: (*operation).clone(), seen })
        };
        events.iter().filter_map(wrong).collect::<Vec<_>>()
    };
    history.keys().iter().flat_map(of_key).collect()
}

/// Numbers that may have been chosen.
#[derive(Default)]
struct Written {
    exactly: SortedSet<i64>,
    /// Whether the result of an increment is not known.
    open: bool,
    /// The most that all increments together can subtract.
    down: i128,
    /// The most that they can add.
    up: i128,
}

impl Written {
    fn add(&mut self, write: &Operation) {
        if !write.may_have_written() {
            return;
        }
        match (write.request, write.outcome()) {
            (Request::Put { value } | Request::PutIf { value, .. }, _) => {
                self.exactly.insert(value);
            }
            (Request::Increment { by }, outcome) => {
                self.down += i128::from(by.min(0));
                self.up += i128::from(by.max(0));
                match outcome {
                    Outcome::Ok { returned: Some(Image::Value(after)) } => {
                        self.exactly.insert(after);
                    }
                    _ => self.open = true,
                }
            }
            (Request::Delete | Request::Get { .. }, _) => {}
        }
    }

    fn may_be(&self, value: i64) -> bool {
        let sum = self.down..=self.up;
        let reaches = |base: i64| sum.contains(&(i128::from(value) - i128::from(base)));
        self.exactly.contains(&value)
            || self.open && (reaches(0) || self.exactly.iter().any(|&base| reaches(base)))
    }
}

/// Finds violations of monotonic session reads. A state is certainly older than another if every write that could have
/// produced it ended before any write that could have produced the other began.
pub fn non_monotonic(history: &History) -> Vec<NonMonotonicRead> {
    let mut found = Vec::new();
    for key in history.keys() {
        let operations: Vec<_> = history.of_key(&key).collect();
        let ages = Ages::of(&operations);
        let mut sessions: SortedMap<u64, Vec<&Operation>> = SortedMap::new();
        for operation in operations.into_iter().filter(|operation| in_session(operation)) {
            sessions.entry(operation.client).or_default().push(operation);
        }
        found.extend(sessions.into_values().flat_map(|reads| backward(&reads, &ages)));
    }
    found
}

/// Whether a read counts in its session, and saw something.
fn in_session(operation: &Operation) -> bool {
    let eventual = operation.request == Request::Get { consistency: Consistency::Eventual };
    !eventual && seen(operation).is_some()
}

fn backward(reads: &[&Operation], ages: &Ages) -> Vec<NonMonotonicRead> {
    let session = |read: &&&Operation| read.request == Request::Get { consistency: Consistency::Session };
    let mut found = Vec::new();
    for later in reads.iter().filter(session) {
        let older = |earlier: &&&Operation| {
            let images = seen(earlier).zip(seen(later));
            earlier.precedes(later)
                && images.is_some_and(|(first, second)| ages.certainly_older(second, first))
        };
        if let Some(earlier) = reads.iter().find(older) {
            found.push(NonMonotonicRead { earlier: (*earlier).clone(), later: (*later).clone() });
        }
    }
    found
}

/// For each image of a key, the span from the first invocation to the last response of the writes that produce it.
struct Ages {
    spans: SortedMap<Image, (u64, u64)>,
    /// The same for increments without a known result, which can make any number.
    any: Option<(u64, u64)>,
}

impl Ages {
    fn of(operations: &[&Operation]) -> Ages {
        // A key is initially absent.
        let mut ages = Ages { spans: SortedMap::new(), any: None };
        ages.spans.insert(Image::Absent, (0, 0));
        for write in operations.iter().filter(|operation| operation.may_have_written()) {
            let span = (write.invoked, write.ended().unwrap_or(u64::MAX));
            match (write.request, write.outcome()) {
                (Request::Put { value } | Request::PutIf { value, .. }, _) => {
                    ages.add(Image::Value(value), span);
                }
                (Request::Delete, _) => ages.add(Image::Absent, span),
                (Request::Increment { .. }, Outcome::Ok { returned: Some(after) }) => ages.add(after, span),
                (Request::Increment { .. }, _) => ages.any = Some(joined(ages.any, span)),
                (Request::Get { .. }, _) => {}
            }
        }
        ages
    }

    fn add(&mut self, image: Image, span: (u64, u64)) {
        let joined = joined(self.spans.get(&image).copied(), span);
        self.spans.insert(image, joined);
    }

    fn certainly_older(&self, image: Image, than: Image) -> bool {
        let span = |image: Image| {
            let spans = self.spans.get(&image).copied();
            let any = self.any.filter(|_| image != Image::Absent);
            spans.map(|spans| joined(any, spans)).or(any)
        };
        match (span(image), span(than)) {
            (Some((_, last_end)), Some((first_begin, _))) => image != than && last_end < first_begin,
            _ => false,
        }
    }
}

fn joined(one: Option<(u64, u64)>, (begin, end): (u64, u64)) -> (u64, u64) {
    one.map_or((begin, end), |(first, last)| (first.min(begin), last.max(end)))
}

fn seen(operation: &Operation) -> Option<Image> {
    match (operation.request, operation.outcome()) {
        (Request::Get { .. }, Outcome::Ok { returned }) => returned,
        _ => None,
    }
}
