//! Trace sampling for `evenkeel trace`: requests that opt in, and one in N others.

use crate::head::Head;
use crate::request_id;
use evenkeel_client_core::{Client, Trace};
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A request with this header is traced, whatever its value.
const TRACE_HEADER: &str = "x-evenkeel-trace";
/// Maximum traced requests per worker per second. Each costs the cluster a few extra messages.
const PER_SECOND_MAX: u32 = 100;

pub struct TracedRequest {
    pub trace: Arc<Trace>,
    is_allowed: Cell<bool>,
}

impl TracedRequest {
    /// Marks the request authenticated. Other traces are discarded, so that unauthenticated callers cannot evict real
    /// ones.
    pub fn pass(&self) {
        self.trace.note("authenticated");
        self.is_allowed.set(true);
    }

    fn kept(self) -> Option<Arc<Trace>> {
        self.is_allowed.get().then_some(self.trace)
    }
}

pub struct TraceSampler {
    name: Arc<str>,
    /// Trace one in this many requests; 0 traces only on request.
    every: u32,
    passed: Cell<u32>,
    second: Cell<(Instant, u32)>,
}

impl TraceSampler {
    /// Traces one in `every` requests; 0 traces only on request.
    pub fn new(name: Arc<str>, every: u32) -> TraceSampler {
        TraceSampler { name, every, passed: Cell::new(0), second: Cell::new((Instant::now(), 0)) }
    }

    pub fn begin(
        &self,
        head: &Head<'_>,
        id: &[u8; request_id::LENGTH],
        began: Instant,
    ) -> Option<TracedRequest> {
        let is_chosen = self.is_sampled() || head.has(TRACE_HEADER);
        if !is_chosen || !self.is_under_limit(began) {
            return None;
        }
        let trace = Arc::new(Trace::new(String::from_utf8_lossy(id), began));
        Some(TracedRequest { trace, is_allowed: Cell::new(false) })
    }

    fn is_sampled(&self) -> bool {
        if self.every == 0 {
            return false;
        }
        let passed = (self.passed.get() + 1) % self.every;
        self.passed.set(passed);
        passed == 0
    }

    fn is_under_limit(&self, now: Instant) -> bool {
        let (mut since, mut count) = self.second.get();
        if now.saturating_duration_since(since) >= Duration::from_secs(1) {
            (since, count) = (now, 0);
        }
        self.second.set((since, count + 1));
        count < PER_SECOND_MAX
    }

    /// Stores the router's part of the trace in the cluster.
    pub fn keep(&self, client: &Client, traced: TracedRequest) {
        let Some(trace) = traced.kept() else { return };
        let client = client.clone();
        let name = self.name.clone();
        evenkeel_tasks::spawn_local(async move {
            if let Err(error) = client.keep_trace(&trace, &name).await {
                tracing::debug!(%error, "cannot store a request trace");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::post;

    #[test]
    fn requested_and_sampled_traces_are_rate_limited() {
        let asks = post([(TRACE_HEADER, "1")]);
        let silent = post([]);
        let now = Instant::now();
        let count = |tracer: &TraceSampler, headers, count: u32, at: Instant| {
            (0..count).filter(|_| tracer.begin(headers, &[b'A'; request_id::LENGTH], at).is_some()).count()
        };
        let sampler = TraceSampler::new("router".into(), 0);
        assert_eq!((count(&sampler, &silent, 1000, now), count(&sampler, &asks, 10, now)), (0, 10));
        assert_eq!(count(&sampler, &asks, 1000, now), PER_SECOND_MAX as usize - 10);
        assert_eq!(count(&sampler, &asks, 1, now + Duration::from_secs(2)), 1);
        let sampled = TraceSampler::new("router".into(), 50);
        assert_eq!(count(&sampled, &silent, 1000, now), 20);
    }

    #[test]
    fn unauthenticated_traces_are_dropped() {
        let tracer = TraceSampler::new("router".into(), 1);
        let begin = || tracer.begin(&post([]), &[b'A'; request_id::LENGTH], Instant::now()).unwrap();
        assert!(begin().kept().is_none());
        let passing = begin();
        passing.pass();
        assert!(passing.kept().is_some());
    }
}
