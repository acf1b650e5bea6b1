//! Slows writers to the rate of the flushes.
//!
//! A flush frees its memtable only when it ends. Writers that ran until the budget was spent would then wait for most of a
//! flush, which takes seconds. Instead, the remaining free memory is spread over the time until memory is freed:
//!
//! ```text
//! write rate = flush rate × free memory / (work until enough memory is freed + slack)
//! ```
//!
//! A wrong flush rate corrects itself, because it changes the free memory. If a flush pauses, writers slow down
//! gradually while they use the slack. The rate is enforced by a gate that closes briefly. A follower reports that gate
//! to its leaders.

/// The slack is 1/N of the memtable budget. It covers the sync at the end of a flush, and uneven progress.
const SLACK_PART: u64 = 16;
/// The free memory counts as at least 1/N of the budget. Below that, the budget itself stops writers.
const LEAST_FREE_PART: u64 = 256;
/// Writers that were below the rate may catch up by 1/N of the budget at once. Less than that also passes an open gate.
const BURST_PART: u64 = 64;
/// What passes before the gate can close again. Each closing costs a follower two messages per group.
const OPEN_BYTES_MAX: u64 = 64 * 1024;
/// A shorter delay is carried over instead of closing the gate.
const CLOSED_NS_MIN: u64 = 1_000_000;
/// The gate opens at least this often, however much was written at once.
const CLOSED_NS_MAX: u64 = 500_000_000;
/// Writes that arrive this soon after the gate has closed were on their way, and are charged.
const IN_FLIGHT_NS: u64 = 2_000_000;
/// Later ones ignore the gate, as a leader does whose quorum can do without this follower. Their whole debt would stall it once
/// it needs the follower again. But a core follows two partitions for each that it leads, so this multiple of what has passed
/// is charged. Otherwise the memtables would fill at three times the allowed rate, and stop the core's own writers.
const LATE_BYTES_PER_PASSED_BYTE: u64 = 2;
/// The flush rate is an average over about 1/N of the budget.
const WINDOW_PART: u64 = 8;

/// The state of the memtables, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backlog {
    pub(crate) budget: u64,
    /// What heavy writers may still add.
    pub(crate) free_bytes: u64,
    /// How far the memtables will still grow if writers exactly keep up with the flushes.
    pub(crate) rise: u64,
    /// From 0 when flushes become due to 1 when they are urgent. It fades the delay in, so that short bursts pass.
    pub(crate) weight: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// Recent work of flushes at full speed, and the time that it took.
    flushed_bytes: f64,
    flushed_ns: f64,
    /// When the writes so far would have ended at the allowed rate.
    paid_until_ns: u64,
    closed_ns: u64,
    opens_ns: u64,
    /// Bytes since the gate opened.
    passed_bytes: u64,
    /// How much of the writes that ignore the closed gate is still charged.
    late_bytes_left: u64,
    /// The gate has closed since a flush last ended.
    is_delaying: bool,
}

impl Throttle {
    /// Records that a flush at full speed took `took_ns` for `bytes` of a memtable.
    pub(crate) fn measure(&mut self, bytes: u64, took_ns: u64, budget: u64) {
        let window_bytes = (budget / WINDOW_PART).max(1) as f64;
        let kept = window_bytes / (window_bytes + bytes as f64);
        let mut took_ns = took_ns as f64;
        if self.flushed_ns > 0.0 {
            // One long stall of the drive must not slow writers long after it has ended.
            took_ns = took_ns.min(self.flushed_ns * (1.0 + bytes as f64 / self.flushed_bytes.max(1.0)));
        }
        self.flushed_bytes = self.flushed_bytes * kept + bytes as f64;
        self.flushed_ns = self.flushed_ns * kept + took_ns;
    }

    /// Charges `bytes` that the memtables have grown by, and closes the gate if writers are ahead of the rate.
    pub(crate) fn charge(&mut self, now_ns: u64, mut bytes: u64, backlog: Backlog) {
        if (self.closed_ns + IN_FLIGHT_NS..self.opens_ns).contains(&now_ns) {
            bytes = bytes.min(self.late_bytes_left);
            self.late_bytes_left -= bytes;
        }
        let ns_per_byte = self.ns_per_byte(backlog);
        let burst_bytes = backlog.budget / BURST_PART;
        let from_ns =
            self.paid_until_ns.max(now_ns.saturating_sub((burst_bytes as f64 * ns_per_byte) as u64));
        let cost_ns = (bytes as f64 * ns_per_byte) as u64;
        self.paid_until_ns = from_ns.saturating_add(cost_ns).min(now_ns + CLOSED_NS_MAX);
        if now_ns < self.opens_ns {
            return;
        }
        self.passed_bytes += bytes;
        if self.passed_bytes >= burst_bytes.min(OPEN_BYTES_MAX)
            && self.paid_until_ns >= now_ns + CLOSED_NS_MIN
        {
            self.closed_ns = now_ns;
            self.opens_ns = self.paid_until_ns;
            self.late_bytes_left = LATE_BYTES_PER_PASSED_BYTE * self.passed_bytes;
            self.passed_bytes = 0;
            self.is_delaying = true;
        }
    }

    /// The time per byte at the allowed rate; 0 until the flush rate is known.
    fn ns_per_byte(&self, backlog: Backlog) -> f64 {
        let Backlog { budget, free_bytes, rise, weight } = backlog;
        let work = (rise + budget / SLACK_PART) as f64;
        let free_bytes = free_bytes.max(budget / LEAST_FREE_PART).max(1) as f64;
        weight * work / free_bytes * self.flushed_ns / self.flushed_bytes.max(1.0)
    }

    /// Opens the gate, because a flush has freed memory or has failed.
    pub(crate) fn end_flush(&mut self, now_ns: u64) {
        self.paid_until_ns = self.paid_until_ns.min(now_ns);
        self.opens_ns = 0;
        self.is_delaying = false;
    }

    /// When the gate opens; `None` if it is open.
    pub(crate) fn closed_until_ns(&self, now_ns: u64) -> Option<u64> {
        (now_ns < self.opens_ns).then_some(self.opens_ns)
    }

    /// Whether writers have waited for the current flush, which must therefore not pause.
    pub(crate) fn is_delaying(&self) -> bool {
        self.is_delaying
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: u64 = 256 << 20;
    const WRITE_BYTES: u64 = 1024;
    const FLUSH_NS_PER_BYTE: u64 = 100;
    const STEADY: Backlog = Backlog {
        budget: BUDGET,
        free_bytes: BUDGET / 4 + BUDGET / SLACK_PART,
        rise: BUDGET / 4,
        weight: 1.0,
    };

    fn measured() -> Throttle {
        let mut throttle = Throttle::default();
        for _ in 0..1000 {
            throttle.measure(1 << 18, FLUSH_NS_PER_BYTE << 18, BUDGET);
        }
        throttle
    }

    /// Writes `bytes` as fast as the gate allows. Returns the time per byte, and the longest wait.
    fn write(throttle: &mut Throttle, bytes: u64, backlog: Backlog) -> (u64, u64) {
        let mut now_ns = 0;
        let mut longest_ns = 0;
        for _ in 0..bytes / WRITE_BYTES {
            let opens_ns = throttle.closed_until_ns(now_ns).unwrap_or(now_ns);
            longest_ns = longest_ns.max(opens_ns - now_ns);
            now_ns = opens_ns;
            throttle.charge(now_ns, WRITE_BYTES, backlog);
        }
        (now_ns.div_ceil(bytes), longest_ns)
    }

    #[test]
    fn writers_get_the_flush_rate_in_short_waits_and_less_with_less_free_memory() {
        let (ns_per_byte, longest_ns) = write(&mut measured(), 16 << 20, STEADY);
        assert_eq!(ns_per_byte, FLUSH_NS_PER_BYTE);
        assert!(longest_ns <= OPEN_BYTES_MAX * FLUSH_NS_PER_BYTE);
        let tight = Backlog { free_bytes: STEADY.free_bytes / 2, ..STEADY };
        assert_eq!(write(&mut measured(), 16 << 20, tight).0, 2 * FLUSH_NS_PER_BYTE);
    }

    #[test]
    fn nothing_waits_before_the_flush_rate_is_known() {
        assert_eq!(write(&mut Throttle::default(), 1 << 20, STEADY), (0, 0));
    }

    #[test]
    fn a_long_stall_of_a_flush_at_most_halves_the_rate() {
        let mut throttle = measured();
        throttle.measure(1 << 18, 60_000_000_000, BUDGET);
        assert!(write(&mut throttle, 16 << 20, STEADY).0 <= 2 * FLUSH_NS_PER_BYTE + 1);
    }

    #[test]
    fn a_leader_that_ignores_the_gate_builds_up_no_debt() {
        let mut throttle = measured();
        // Twice the allowed rate, for two seconds.
        let times_ns = (0..2_000_000_000).step_by((WRITE_BYTES * FLUSH_NS_PER_BYTE / 2) as usize);
        for now_ns in times_ns {
            throttle.charge(now_ns, WRITE_BYTES, STEADY);
            let wait_ns = throttle.closed_until_ns(now_ns).map_or(0, |opens_ns| opens_ns - now_ns);
            let charged_bytes_max = (2 + LATE_BYTES_PER_PASSED_BYTE) * OPEN_BYTES_MAX;
            assert!(wait_ns <= charged_bytes_max * FLUSH_NS_PER_BYTE, "{wait_ns} ns at {now_ns}");
        }
    }

    #[test]
    fn the_entries_of_two_other_leaders_count_towards_the_rate() {
        let mut throttle = measured();
        let mut now_ns = 0;
        let mut bytes = 0;
        while bytes < 16 << 20 {
            now_ns = throttle.closed_until_ns(now_ns).unwrap_or(now_ns);
            throttle.charge(now_ns, OPEN_BYTES_MAX, STEADY);
            // The same writers go on to other partitions, after the gate has closed.
            now_ns += 2 * IN_FLIGHT_NS;
            throttle.charge(now_ns, 2 * OPEN_BYTES_MAX, STEADY);
            bytes += 3 * OPEN_BYTES_MAX;
        }
        assert!(now_ns / bytes >= FLUSH_NS_PER_BYTE * 9 / 10, "{} ns per byte", now_ns / bytes);
    }

    #[test]
    fn the_gate_opens_in_time_after_a_huge_batch() {
        let mut throttle = measured();
        for _ in 0..1000 {
            throttle.charge(0, 1 << 20, STEADY);
        }
        let opens_ns = throttle.closed_until_ns(0).unwrap();
        throttle.charge(opens_ns, 1 << 20, STEADY);
        assert!(throttle.closed_until_ns(opens_ns).unwrap() <= opens_ns + CLOSED_NS_MAX);
        throttle.end_flush(opens_ns);
        assert_eq!((throttle.closed_until_ns(opens_ns), throttle.is_delaying()), (None, false));
    }
}
