//! Notices that other members reach a leader that this one does not. Requests should then try them instead of waiting.

use evenkeel_paxos::Time;

/// Fewer reports are normal while a failed leader's leases run out.
const REPORTS_MIN: u8 = 3;
/// Longer than the pause between probes, even with a failed campaign in between.
const REPORT_LIFETIME_NS: u64 = 2_000_000_000;

/// The recent responses to probes that named a live leader.
#[derive(Default)]
pub(crate) struct LeaderReports {
    count: u8,
    until: Time,
}

impl LeaderReports {
    pub fn record(&mut self, now: Time) {
        self.count = if now < self.until { self.count.saturating_add(1) } else { 1 };
        self.until = now.after(REPORT_LIFETIME_NS);
    }

    pub fn is_led_elsewhere(&self, now: Time) -> bool {
        self.count >= REPORTS_MIN && now < self.until
    }
}
