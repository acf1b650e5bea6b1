//! Sizes a window from the latency of its requests, as FAST TCP does (Wei, Jin, Low and Hegde, 2006).
//!
//! The window grows while it is full and requests take little longer than they do without load. It shrinks in proportion
//! to any further delay. A constant increase makes competing senders converge on equal shares.

/// The queueing delay that never shrinks a window. It is enough to fill batches.
const DELAY_TARGET_US: u64 = 4_000;
/// The shortest interval between adjustments. It is also at least one round trip.
const INTERVAL_US: u64 = 10_000;
/// The largest window, as a multiple of the smallest.
const GROWTH_MAX: u64 = 128;
/// A window that stays near its minimum for this long takes the current latency as normal: the path may have changed.
const REBASE_US: u64 = 5_000_000;

#[derive(Debug)]
pub(super) struct Window {
    pub bytes: u64,
    /// Between regions, each lost packet delays all requests in flight by a round trip. That is no sign of a queue.
    pub is_long_path: bool,
    bytes_min: u64,
    /// The mean latency without this sender's own queueing.
    base_us: u64,
    small_for_us: u64,
    interval: Interval,
}

/// The completions since the last adjustment.
#[derive(Debug, Default)]
struct Interval {
    began_us: u64,
    count: u64,
    latency_sum_us: u64,
    peak_bytes: u64,
}

impl Window {
    pub fn new(bytes_min: u64) -> Window {
        Window {
            bytes: bytes_min,
            is_long_path: false,
            bytes_min,
            base_us: u64::MAX,
            small_for_us: 0,
            interval: Interval::default(),
        }
    }

    /// Records a request that completes with `used_bytes` in flight.
    #[inline]
    pub fn record(&mut self, latency_us: u64, used_bytes: u64, now_us: u64) {
        let interval = &mut self.interval;
        if interval.count == 0 {
            interval.began_us = now_us;
        }
        interval.count += 1;
        interval.latency_sum_us += latency_us;
        interval.peak_bytes = interval.peak_bytes.max(used_bytes);
        if now_us >= interval.began_us + INTERVAL_US.max(latency_us) {
            self.adjust(now_us);
        }
    }

    fn adjust(&mut self, now_us: u64) {
        let Interval { began_us, count, latency_sum_us, peak_bytes } = std::mem::take(&mut self.interval);
        let mean_us = (latency_sum_us / count).max(1);
        self.small_for_us =
            if self.bytes < self.bytes_min * 5 / 4 { self.small_for_us + now_us - began_us } else { 0 };
        if mean_us < self.base_us || peak_bytes <= self.bytes_min / 4 || self.small_for_us >= REBASE_US {
            self.base_us = mean_us;
            self.small_for_us = 0;
        }
        let accepted_us = self.base_us * if self.is_long_path { 10 } else { 5 } / 4 + DELAY_TARGET_US;
        let wanted = self.bytes * accepted_us / mean_us + self.bytes_min / 4;
        let most = if peak_bytes >= self.bytes { 2 * self.bytes } else { self.bytes };
        self.bytes = wanted.clamp(self.bytes / 2, most).clamp(self.bytes_min, GROWTH_MAX * self.bytes_min);
    }
}
