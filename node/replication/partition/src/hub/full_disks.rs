//! Which cores have a full disk: this one, and the peers that have reported it.
//!
//! A full core reports that at once and before each heartbeat, so idle groups know it too. A core with space reports that
//! once, and then costs nothing. Any report may be lost, so heartbeats that come without one also show that there is
//! space again. Time alone never does: a silent core stays full.

use evenkeel_paxos::Time;
use evenkeel_storage::Fullness;
use std::collections::BTreeMap;

/// A peer has space again after this many heartbeats without a report.
const REPORT_HEARTBEATS: u8 = 10;
/// A nearly full disk has space after each flush. Leaders avoid it for this long, or they would move back and forth.
const HOLD_DOWN_NS: u64 = 10_000_000_000;

/// The cores that are full or recently were, by peer number. `None` is this core.
#[derive(Default)]
pub(crate) struct FullDisks {
    cores: BTreeMap<Option<usize>, State>,
}

#[derive(Clone, Copy)]
enum State {
    Full { fullness: Fullness, heartbeats_left: u8 },
    Freed { hold_until: Time },
}

impl FullDisks {
    pub fn record(&mut self, core: Option<usize>, fullness: Fullness, now: Time) {
        if fullness != Fullness::HasSpace {
            self.cores.insert(core, State::Full { fullness, heartbeats_left: REPORT_HEARTBEATS });
        } else if self.is_full(core) {
            self.cores.insert(core, State::Freed { hold_until: now.after(HOLD_DOWN_NS) });
        }
    }

    /// Counts a peer's heartbeat against its last report.
    pub fn heartbeat(&mut self, core: usize, now: Time) {
        if let Some(State::Full { heartbeats_left, .. }) = self.cores.get_mut(&Some(core)) {
            *heartbeats_left -= 1;
            if *heartbeats_left == 0 {
                self.record(Some(core), Fullness::HasSpace, now);
            }
        }
    }

    /// Forgets the cores whose hold-down has ended.
    pub fn expire(&mut self, now: Time) {
        self.cores.retain(|_, state| !matches!(state, State::Freed { hold_until } if *hold_until <= now));
    }

    /// Whether no core is full or recently was.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.cores.is_empty()
    }

    pub fn fullness(&self, core: Option<usize>) -> Fullness {
        match self.cores.get(&core) {
            Some(State::Full { fullness, .. }) => *fullness,
            Some(State::Freed { .. }) | None => Fullness::HasSpace,
        }
    }

    pub fn is_full(&self, core: Option<usize>) -> bool {
        self.fullness(core) != Fullness::HasSpace
    }

    /// Whether a core is full, or within its hold-down.
    pub fn was_recently_full(&self, core: Option<usize>) -> bool {
        self.cores.contains_key(&core)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: usize = 3;

    #[test]
    fn only_heartbeats_without_a_report_clear_it() {
        let mut disks = FullDisks::default();
        let later = Time(100 * HOLD_DOWN_NS);
        disks.record(Some(PEER), Fullness::Full, Time(0));
        disks.expire(later);
        assert!(disks.is_full(Some(PEER)), "silence is not space");
        for _ in 0..2 * REPORT_HEARTBEATS {
            disks.record(Some(PEER), Fullness::Full, later);
            disks.heartbeat(PEER, later);
        }
        for _ in 1..REPORT_HEARTBEATS {
            assert!(disks.is_full(Some(PEER)));
            disks.heartbeat(PEER, later);
        }
        assert!(!disks.is_full(Some(PEER)));
    }

    #[test]
    fn a_freed_disk_is_held_down_once() {
        let mut disks = FullDisks::default();
        disks.record(None, Fullness::HasSpace, Time(0));
        assert!(disks.is_empty());
        disks.record(None, Fullness::Full, Time(0));
        disks.record(None, Fullness::HasSpace, Time(1));
        disks.record(None, Fullness::HasSpace, Time(HOLD_DOWN_NS));
        disks.expire(Time(HOLD_DOWN_NS));
        assert!(!disks.is_full(None) && disks.was_recently_full(None));
        disks.expire(Time(HOLD_DOWN_NS + 1));
        assert!(disks.is_empty());
    }
}
