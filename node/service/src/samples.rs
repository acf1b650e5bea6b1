//! Recent monitoring samples of this node and of routers, so that a console started during an incident can show how
//! the incident began. Memory is bounded; the oldest samples are dropped first.

use crate::context::ShardContext;
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{Done, ReadSamples, RecordSample, Samples, StoredSample};
use evenkeel_wire::{Cause, Frame, decode};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

const SUMMARY_RETENTION_MS: u64 = 15 * 60_000;
const DETAIL_RETENTION_MS: u64 = 10_000;
/// Memory of each ring: the full retention of about 100 routers.
const RING_BYTES_MAX: usize = 16 << 20;
/// The largest part of a sample: 1,000 tables with the longest names fit.
const SAMPLE_BYTES_MAX: usize = 512 << 10;
/// A response takes samples from a ring until it has this much, which bounds the time on the core.
const PAGE_BYTES: usize = 128 << 10;

/// Summaries or details, oldest first.
#[derive(Default)]
pub(crate) struct Ring {
    /// Arrival times in milliseconds, and contents.
    entries: VecDeque<(u64, String)>,
    /// The position of the first entry.
    first: u64,
    bytes: usize,
}

fn weight(json: &str) -> usize {
    json.len() + size_of::<(u64, String)>()
}

impl Ring {
    fn push(&mut self, json: &str, now_ms: u64, retention_ms: u64) {
        self.bytes += weight(json);
        self.entries.push_back((now_ms, json.to_owned()));
        while let Some((at_ms, oldest)) = self.entries.front()
            && (self.bytes > RING_BYTES_MAX || at_ms + retention_ms < now_ms)
        {
            self.bytes -= weight(oldest);
            self.first += 1;
            self.entries.pop_front();
        }
    }

    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Returns the page at `position`, and advances it.
    fn read(&self, position: &mut u64, now_ms: u64) -> Vec<StoredSample> {
        *position = (*position).clamp(self.first, self.end());
        let mut page = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some((at_ms, json)) = self.entries.get((*position - self.first) as usize)
        {
            page.push(StoredSample { age_ms: now_ms.saturating_sub(*at_ms), json: json.clone() });
            bytes += weight(json);
            *position += 1;
        }
        page
    }
}

/// The summaries and details of monitoring samples.
pub struct SampleStore<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    rings: RefCell<[Ring; 2]>,
    /// When a router's sample last arrived.
    router_ns: Cell<Option<u64>>,
}

impl<D: Disk, R: Runtime> SampleStore<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>) -> Self {
        Self { rings: RefCell::default(), router_ns: Cell::default(), context }
    }

    /// The time since a router's last sample, if there was one.
    pub fn router_silent_ms(&self) -> Option<u64> {
        Some(self.context.runtime.now_ns().saturating_sub(self.router_ns.get()?) / 1_000_000)
    }

    /// Stores a monitoring sample. Consoles read those of a node's first shard.
    pub fn store_sample(&self, summary: &str, detail: &str) {
        let now_ms = self.context.runtime.now_ns() / 1_000_000;
        let [summaries, details] = &mut *self.rings.borrow_mut();
        summaries.push(summary, now_ms, SUMMARY_RETENTION_MS);
        details.push(detail, now_ms, DETAIL_RETENTION_MS);
    }

    pub(crate) fn record_sample(&self, frame: &Frame) -> Response {
        let sample = decode::<RecordSample>(frame)?;
        if sample.summary.len().max(sample.detail.len()) > SAMPLE_BYTES_MAX {
            return Err(Rejection::new(Cause::Invalid, "the sample is too large"));
        }
        self.store_sample(&sample.summary, &sample.detail);
        self.router_ns.set(Some(self.context.runtime.now_ns()));
        Ok(reply(&frame.header, &Done {}))
    }

    pub(crate) fn read_samples(&self, frame: &Frame) -> Response {
        let mut next = ReadSamples::from(decode::<ReadSamples>(frame)?);
        if next.incarnation != self.context.node.incarnation {
            let summary = if next.summary == u64::MAX { u64::MAX } else { 0 };
            next = ReadSamples { incarnation: self.context.node.incarnation, summary, detail: 0 };
        }
        let now_ms = self.context.runtime.now_ns() / 1_000_000;
        let [summaries, details] = &*self.rings.borrow();
        let samples = Samples {
            summaries: summaries.read(&mut next.summary, now_ms),
            details: details.read(&mut next.detail, now_ms),
            has_more: next.summary < summaries.end() || next.detail < details.end(),
            next,
        };
        Ok(reply(&frame.header, &samples))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ring_is_bounded_by_age_and_size_and_read_in_pages() {
        let mut ring = Ring::default();
        let mut position = 0;
        ring.push("expired", 0, 1000);
        ring.push("kept", 1500, 1000);
        assert_eq!(ring.read(&mut position, 1700), [StoredSample { age_ms: 200, json: "kept".to_owned() }]);
        assert_eq!(ring.read(&mut position, 1700), []);
        for _ in 0..200 {
            ring.push(&"x".repeat(PAGE_BYTES), 1800, 1000);
        }
        assert!(ring.bytes <= RING_BYTES_MAX);
        assert_eq!((ring.read(&mut position, 1800).len(), position), (1, ring.first + 1));
        position = u64::MAX;
        assert_eq!(ring.read(&mut position, 1800), []);
    }
}
