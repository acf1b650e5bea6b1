//! Decides when a global table is idle. No I/O.
//!
//! Advancing a watermark or a floor takes a log entry in every partition. Once the floor has passed all writes, nothing
//! waits for either, so both pause. A pause only delays purging, expiry and verification; safety never depends on it.

use evenkeel_model::Timestamp;

/// A table stays active for this many rounds after a change, so that occasional writes keep its watermarks current.
const LINGER_ROUNDS: u32 = 5;
/// An idle table runs one full round after this many advances of its peers' watermarks, because an active peer may be
/// waiting for it. Responding to each one would keep idle regions waking each other.
const ADVANCES_PER_PEER: usize = 3;
/// The longest pause, in intervals.
pub(super) const PAUSE_INTERVALS_MAX: u32 = 300;

/// What a reconciler remembers between rounds.
#[derive(Default)]
pub(super) struct Activity {
    /// The floor must reach this time.
    last_change: Timestamp,
    linger_rounds: u32,
    inbound: Vec<Option<Timestamp>>,
    peer_advances: usize,
}

impl Activity {
    /// Records that partitions have, or may have, changed up to this time.
    pub fn changed(&mut self, time: Timestamp) {
        (self.last_change, self.linger_rounds) = (self.last_change.max(time), LINGER_ROUNDS);
    }

    /// Whether this round may be skipped, given the least floor of the partitions and the watermark from each peer.
    pub fn may_skip(&mut self, floor: Timestamp, inbound: Vec<Option<Timestamp>>) -> bool {
        self.peer_advances += usize::from(inbound != self.inbound);
        let is_awaited = self.peer_advances >= ADVANCES_PER_PEER * inbound.len();
        self.inbound = inbound;
        let is_idle = self.linger_rounds == 0 && floor >= self.last_change && !is_awaited;
        if !is_idle {
            (self.linger_rounds, self.peer_advances) = (self.linger_rounds.saturating_sub(1), 0);
        }
        is_idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_in_one_region_passes_the_horizon_and_then_all_regions_pause() {
        for count in [2, 3, 5] {
            let mut regions: Vec<_> = (0..count).map(|_| Activity::default()).collect();
            let mut watermarks = vec![Timestamp(1); count];
            // The first region's clock is far ahead.
            regions[0].changed(Timestamp(50));
            for now in 2..500 {
                for (own, region) in regions.iter_mut().enumerate() {
                    let inbound =
                        (0..count).filter(|peer| *peer != own).map(|peer| Some(watermarks[peer])).collect();
                    if !region.may_skip(*watermarks.iter().min().unwrap(), inbound) {
                        watermarks[own] = Timestamp(now);
                    }
                }
            }
            assert!(watermarks.iter().all(|time| (50..70).contains(&time.0)), "{watermarks:?}");
        }
    }
}
