//! Which cores have a full or nearly full disk: this one, and the peers that have reported it.
//!
//! Such a core reports every change at once, and repeats the report before each heartbeat, so idle groups know it too. A
//! core with plenty of space reports that once, and then costs nothing. Any report may be lost, so heartbeats that come
//! without one also show that there is space again. Time alone never does: a silent core stays full.

use evenkeel_model::cold::SortedMap;
use evenkeel_paxos::Time;
use evenkeel_storage::{DiskReport, Fullness};

/// A peer has space again after this many heartbeats without a report.
const REPORT_HEARTBEATS: u8 = 10;
/// A nearly full disk has space after each flush. Leaders avoid it for this long, or they would move back and forth.
const HOLD_DOWN_NS: u64 = 10_000_000_000;

/// The cores that are short of space or recently were full, by peer number. `None` is this core.
#[derive(Default)]
pub(crate) struct FullDisks {
    cores: SortedMap<Option<usize>, State>,
}

struct State {
    report: DiskReport,
    heartbeats_left: u8,
    /// The end of its hold-down, if it is in one.
    hold_until: Option<Time>,
}

impl FullDisks {
    pub fn record(&mut self, core: Option<usize>, report: DiskReport, now: Time) {
        let hold_until = if self.is_full(core) {
            Some(now.after(HOLD_DOWN_NS))
        } else {
            self.cores.get(&core).and_then(|state| state.hold_until)
        };
        self.cores.insert(core, State { report, heartbeats_left: REPORT_HEARTBEATS, hold_until });
    }

    /// Counts a peer's heartbeat against its last report.
    pub fn heartbeat(&mut self, core: usize, now: Time) {
        let Some(state) = self.cores.get_mut(&Some(core)) else { return };
        state.heartbeats_left -= 1;
        if state.heartbeats_left == 0 {
            self.record(Some(core), DiskReport::PLENTY, now);
        }
    }

    /// Ends the hold-downs that are over, and forgets the cores that have plenty of space.
    pub fn expire(&mut self, now: Time) {
        self.cores.retain(|_, state| {
            state.hold_until = state.hold_until.filter(|&until| now < until);
            state.report != DiskReport::PLENTY || state.hold_until.is_some()
        });
    }

    /// Whether no core is short of space or recently was.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.cores.is_empty()
    }

    pub fn report(&self, core: Option<usize>) -> DiskReport {
        self.cores.get(&core).map_or(DiskReport::PLENTY, |state| state.report)
    }

    pub fn is_full(&self, core: Option<usize>) -> bool {
        self.report(core).fullness != Fullness::HasSpace
    }

    /// Whether a core is full, or within its hold-down.
    pub fn was_recently_full(&self, core: Option<usize>) -> bool {
        self.is_full(core) || self.cores.get(&core).is_some_and(|state| state.hold_until.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: usize = 3;
    const FULL: DiskReport = DiskReport { fullness: Fullness::Full, available_bytes: Some(0) };
    const NEARLY_FULL: DiskReport = DiskReport { fullness: Fullness::HasSpace, available_bytes: Some(4096) };

    #[test]
    fn only_heartbeats_without_a_report_clear_it() {
        let mut disks = FullDisks::default();
        let later = Time(100 * HOLD_DOWN_NS);
        disks.record(Some(PEER), FULL, Time(0));
        disks.expire(later);
        assert!(disks.is_full(Some(PEER)), "silence is not space");
        for _ in 0..2 * REPORT_HEARTBEATS {
            disks.record(Some(PEER), FULL, later);
            disks.heartbeat(PEER, later);
        }
        for _ in 1..REPORT_HEARTBEATS {
            assert!(disks.is_full(Some(PEER)));
            disks.heartbeat(PEER, later);
        }
        assert_eq!(disks.report(Some(PEER)), DiskReport::PLENTY);
    }

    #[test]
    fn only_a_disk_that_was_full_is_held_down() {
        let mut disks = FullDisks::default();
        disks.record(None, NEARLY_FULL, Time(0));
        assert!(!disks.was_recently_full(None));
        disks.record(None, FULL, Time(0));
        disks.record(None, NEARLY_FULL, Time(1));
        disks.record(None, DiskReport::PLENTY, Time(HOLD_DOWN_NS));
        disks.expire(Time(HOLD_DOWN_NS));
        assert!(!disks.is_full(None) && disks.was_recently_full(None));
        disks.expire(Time(HOLD_DOWN_NS + 1));
        assert!(disks.is_empty());
    }
}
