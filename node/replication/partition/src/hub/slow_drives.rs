//! Which cores have a slow WAL: this one, and the peers that have reported it.
//!
//! A core whose WAL makes no progress stops renewing its leases, so that others take over. That helps only if they are
//! better off. Throttled cloud volumes are all slow at once, and no member could then keep the leadership. A slow core
//! therefore reports its latency before each heartbeat, and a core waits longer while half of its peers are slow too.

use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_paxos::Time;

/// A lower latency is not reported. Peers must know of it before they have waited for half a lease themselves.
const REPORTED_NS_MIN: u64 = 200_000_000;
/// A report holds for this long, which is several heartbeats.
const REPORT_NS: u64 = 1_000_000_000;
/// Peers are better off if their writes are this many times as fast.
const BETTER_OFF_FACTOR: u64 = 2;

#[derive(Default)]
pub(crate) struct SlowDrives {
    own_ns: u64,
    /// By peer number.
    reports: SortedMap<usize, Report>,
}

struct Report {
    latency_ns: u64,
    until: Time,
}

impl SlowDrives {
    pub fn set_own(&mut self, latency_ns: u64) {
        self.own_ns = if latency_ns < REPORTED_NS_MIN { 0 } else { latency_ns };
    }

    /// This core's latency; 0 unless it is slow.
    pub fn own_ns(&self) -> u64 {
        self.own_ns
    }

    pub fn record(&mut self, core: usize, latency_ns: u64, now: Time) {
        self.reports.insert(core, Report { latency_ns, until: now.after(REPORT_NS) });
    }

    pub fn is_slow(&self, core: usize, now: Time) -> bool {
        self.reports.get(&core).is_some_and(|report| now < report.until)
    }

    /// How long this core's WAL can stand still before most of its peers are better off.
    pub fn tolerated_ns(&mut self, peer_count: usize, now: Time) -> u64 {
        self.reports.retain(|_, report| now < report.until);
        let mut latencies: Vec<u64> = self.reports.values().map(|report| report.latency_ns).collect();
        latencies.sort_indirect();
        let median_ns = latencies.iter().rev().nth(peer_count.saturating_sub(1) / 2);
        median_ns.map_or(0, |latency_ns| latency_ns.saturating_mul(BETTER_OFF_FACTOR))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_waits_longer_only_while_half_of_its_peers_are_slow() {
        let mut drives = SlowDrives::default();
        drives.record(0, 900, Time(0));
        assert_eq!([2, 4].map(|peers| drives.tolerated_ns(peers, Time(1))), [1800, 0]);
        drives.record(3, 500, Time(1));
        assert_eq!([2, 4, 6].map(|peers| drives.tolerated_ns(peers, Time(1))), [1800, 1000, 0]);
        assert_eq!([2, 4].map(|peers| drives.tolerated_ns(peers, Time(REPORT_NS))), [1000, 0]);
    }
}
