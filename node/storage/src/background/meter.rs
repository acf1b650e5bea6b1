//! Measures a drive's bandwidth in one direction, from the background operations of all its shards.
//!
//! The latency of an operation shows the bandwidth only if the drive serves one at a time. So the meter also divides the time
//! during which any operation was in flight by the bytes that all of them moved. Paced operations overlap no more than the
//! estimate lets them, which would keep it low for ever. Therefore a periodic *probe* starts the next few turns together, as
//! BBR does on a network (Cardwell et al., ACM Queue 14(5)). Of two concurrent samples, one may be lost.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(super) const MIB: u64 = 1 << 20;
/// One operation raises the latency by at most 1/N and this much, so that a single stall does not throttle all jobs.
const RISE_PART: u64 = 8;
const RISE_NS_PER_MIB: u64 = 100_000;
/// One operation raises the lowest latency by at most 1/N.
const LEAST_RISE_PART: u64 = 128;
/// A drive is assumed to move at least 10 MiB per second.
const NS_PER_MIB_MAX: u64 = 100_000_000;
pub(super) const PROBE_INTERVAL_NS: u64 = 200_000_000;
/// A probe lasts as long as three consecutive bursts. That adds one burst to the queue of a drive that has no parallelism.
const PROBE_BYTES: u64 = 3 * MIB / 4;
const PROBE_NS_MAX: u64 = PROBE_INTERVAL_NS / 4;
/// The size of a sample outside probes.
const SAMPLE_BYTES: u64 = 6 * MIB;

/// Completed operations, and the time for which they kept the drive busy.
#[derive(Debug, Default)]
struct Sample {
    bytes: AtomicU64,
    busy_ns: AtomicU64,
    /// When the last operation ended.
    ended_ns: AtomicU64,
}

impl Sample {
    /// Adds an operation, and the part of its time that no earlier one has covered.
    fn add(&self, bytes: u64, began_ns: u64, ended_ns: u64) {
        let covered_ns = self.ended_ns.fetch_max(ended_ns, Relaxed);
        self.busy_ns.fetch_add(ended_ns.saturating_sub(covered_ns.max(began_ns)), Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Starts a new sample. `None` if this one is empty.
    fn take_ns_per_mib(&self) -> Option<u64> {
        self.busy_ns.swap(0, Relaxed).saturating_mul(MIB).checked_div(self.bytes.swap(0, Relaxed))
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    /// How long one large operation takes. It includes the wait behind requests, so the budget shrinks when those need the drive.
    latency_ns_per_mib: AtomicU64,
    /// The lowest such time lately. It sizes probes, which must not grow because operations wait in the drive's queue.
    least_ns_per_mib: AtomicU64,
    /// How long overlapping operations take together; 0 if unknown.
    busy_ns_per_mib: AtomicU64,
    /// The latest half of a probe interval in which an operation began.
    half_interval: AtomicU64,
    recent: Sample,
    /// Separate, so that a probe's wait behind a backlog counts against it.
    probe: Sample,
}

impl Meter {
    /// The drive's time for one MiB; 0 if unknown.
    pub(super) fn ns_per_mib(&self) -> u64 {
        let latency = self.latency_ns_per_mib.load(Relaxed);
        match self.busy_ns_per_mib.load(Relaxed) {
            0 => latency,
            busy => busy.min(latency),
        }
    }

    /// Gives a meter without samples a starting point. From 0 it would rise slowly, and pace nothing meanwhile.
    pub(super) fn start_at(&self, ns_per_mib: u64) {
        if self.latency_ns_per_mib.load(Relaxed) == 0 {
            self.latency_ns_per_mib.store(ns_per_mib, Relaxed);
        }
    }

    fn probe_ns(&self) -> u64 {
        (self.least_ns_per_mib.load(Relaxed) * PROBE_BYTES / MIB).min(PROBE_NS_MAX)
    }

    /// The start of the probe that includes `time_ns`, if there is one.
    pub(super) fn probe_start_ns(&self, time_ns: u64) -> Option<u64> {
        let offset_ns = time_ns % PROBE_INTERVAL_NS;
        (offset_ns < self.probe_ns()).then_some(time_ns - offset_ns)
    }

    /// Records a large operation.
    pub(super) fn observe(&self, bytes: u64, began_ns: u64, ended_ns: u64) {
        let took_ns = ended_ns.saturating_sub(began_ns);
        let half_interval = began_ns / (PROBE_INTERVAL_NS / 2);
        if self.half_interval.fetch_max(half_interval, Relaxed) < half_interval
            && let Some(sample) = self.probe.take_ns_per_mib()
        {
            self.follow_busy_time(sample);
        }
        if self.probe_start_ns(began_ns).is_some() {
            // Some of the wait for the first completion is latency, during which the drive could do other work.
            let idle_ns = if self.probe.bytes() == 0 { took_ns / 4 } else { 0 };
            self.probe.add(bytes, began_ns + idle_ns, ended_ns);
        } else {
            self.follow_latency(took_ns.saturating_mul(MIB) / bytes);
        }
        self.recent.add(bytes, began_ns, ended_ns);
        // Outside a probe, a slow sample may only show that the budget held work back.
        let estimate = self.busy_ns_per_mib.load(Relaxed);
        if self.recent.bytes() >= SAMPLE_BYTES
            && let Some(sample) = self.recent.take_ns_per_mib()
            && (estimate == 0 || sample < estimate)
        {
            self.follow_busy_time(sample);
        }
    }

    fn follow_latency(&self, sample: u64) {
        let old = self.latency_ns_per_mib.load(Relaxed);
        let new = old.midpoint(sample).min(old + old / RISE_PART + RISE_NS_PER_MIB);
        self.latency_ns_per_mib.store(new.min(NS_PER_MIB_MAX), Relaxed);
        let least = match self.least_ns_per_mib.load(Relaxed) {
            0 => sample,
            old => sample.min(old + old.div_ceil(LEAST_RISE_PART)),
        };
        self.least_ns_per_mib.store(least.min(NS_PER_MIB_MAX), Relaxed);
    }

    fn follow_busy_time(&self, sample: u64) {
        let new = match self.busy_ns_per_mib.load(Relaxed) {
            0 => sample,
            old => old.midpoint(sample.min(2 * old)),
        };
        self.busy_ns_per_mib.store(new.min(NS_PER_MIB_MAX), Relaxed);
    }
}
