//! A node's trace buffer: the newest trace parts, within a fixed memory budget.
//!
//! All shards share it. Only traced and slow requests touch it.

use evenkeel_wire::message::{SlowRequest, TracePart};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Memory for all parts together; enough for some thousand requests.
const BYTES_MAX: usize = 4 << 20;
/// Maximum size of one part.
const PART_BYTES_MAX: usize = 16 << 10;
/// Maximum length of the list of slowest requests.
const SLOWEST_MAX: usize = 100;
/// Memory overhead per part or step.
const OVERHEAD_BYTES: usize = 64;

/// The parts, oldest first.
#[derive(Debug, Default)]
pub struct Traces(Mutex<TraceBuffer>);

#[derive(Debug, Default)]
struct TraceBuffer {
    parts: VecDeque<(String, TracePart)>,
    bytes: usize,
}

fn bytes(id: &str, part: &TracePart) -> usize {
    let steps = part.steps.iter().map(|step| step.what.len() + OVERHEAD_BYTES);
    id.len() + part.place.len() + OVERHEAD_BYTES + steps.sum::<usize>()
}

impl Traces {
    /// Stores a trace part, evicting the oldest. Returns false if the part is too large.
    pub fn keep(&self, id: &str, part: TracePart) -> bool {
        let added = bytes(id, &part);
        if added > PART_BYTES_MAX {
            return false;
        }
        let mut kept = self.lock();
        kept.bytes += added;
        kept.parts.push_back((id.to_owned(), part));
        while kept.bytes > BYTES_MAX {
            let (id, part) = kept.parts.pop_front().expect("accounted memory belongs to an entry");
            kept.bytes -= bytes(&id, &part);
        }
        true
    }

    /// The parts of a request.
    pub fn find(&self, id: &str) -> Vec<TracePart> {
        let kept = self.lock();
        kept.parts.iter().filter(|(kept, _)| kept == id).map(|(_, part)| part.clone()).collect()
    }

    /// The slowest requests whose origin part is stored here and that began since a time, slowest first; at most 100.
    pub fn slowest(&self, count: usize, since_us: u64) -> Vec<SlowRequest> {
        let kept = self.lock();
        let count = count.min(SLOWEST_MAX);
        let mut slowest: Vec<(u64, &(String, TracePart))> = Vec::with_capacity(count + 1);
        // Sorting thousands would stall the core.
        for part in kept.parts.iter().filter(|(_, part)| part.is_origin && part.began_us >= since_us) {
            let took_ns = part.1.steps.last().map_or(0, |step| step.after_ns);
            let rank = slowest.partition_point(|(slower_ns, _)| *slower_ns >= took_ns);
            if rank < count {
                slowest.truncate(count - 1);
                slowest.insert(rank, (took_ns, part));
            }
        }
        let named = |(took_ns, (id, part)): (u64, &(String, TracePart))| SlowRequest {
            id: id.clone(),
            place: part.place.clone(),
            began_us: part.began_us,
            took_ns,
            what: part.steps.first().map(|step| step.what.clone()).unwrap_or_default(),
        };
        slowest.into_iter().map(named).collect()
    }

    fn lock(&self) -> MutexGuard<'_, TraceBuffer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_wire::message::TraceStep;

    fn part(place: &str, text_bytes: usize) -> TracePart {
        let steps = vec![TraceStep { after_ns: 1, what: "x".repeat(text_bytes) }];
        TracePart { place: place.to_owned(), is_origin: false, began_us: 1, steps }
    }

    #[test]
    fn the_newest_parts_are_kept_within_their_memory() {
        let traces = Traces::default();
        assert!(traces.keep("a", part("one", 5)) && traces.keep("b", part("other", 5)));
        assert!(traces.keep("a", part("two", 5)));
        assert_eq!(traces.find("a"), [part("one", 5), part("two", 5)]);
        assert!(!traces.keep("a", part("three", PART_BYTES_MAX)), "too large");
        for _ in 0..=BYTES_MAX / (PART_BYTES_MAX / 2) {
            assert!(traces.keep("c", part("many", PART_BYTES_MAX / 2)));
        }
        assert!(traces.find("a").is_empty());
        let kept = traces.lock();
        assert_eq!(kept.bytes, kept.parts.iter().map(|(id, part)| bytes(id, part)).sum::<usize>());
        assert!(kept.bytes <= BYTES_MAX && kept.parts.len() > 100);
    }

    #[test]
    fn the_slowest_requests_come_first_as_their_origins_saw_them() {
        let traces = Traces::default();
        let took = |took_ns: u64, is_origin| {
            let step = |after_ns, what: &str| TraceStep { after_ns, what: what.to_owned() };
            let steps = vec![step(1, "PutItem has arrived"), step(took_ns, "answered")];
            TracePart { is_origin, steps, ..part("router", 0) }
        };
        for took_ns in [30, 10, 50, 20, 40] {
            assert!(traces.keep(&format!("took-{took_ns}"), took(took_ns, true)));
        }
        assert!(traces.keep("took-20", took(90, false)), "a node's part says nothing of the whole");
        let slowest =
            |count| traces.slowest(count, 1).into_iter().map(|slow| slow.took_ns).collect::<Vec<_>>();
        assert_eq!(
            (slowest(3), slowest(0), slowest(9)),
            (vec![50, 40, 30], vec![], vec![50, 40, 30, 20, 10])
        );
        assert!(traces.slowest(9, 2).is_empty(), "all began earlier");
        let first = &traces.slowest(1, 0)[0];
        assert_eq!((first.id.as_str(), first.what.as_str()), ("took-50", "PutItem has arrived"));
    }
}
