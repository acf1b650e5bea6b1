//! Congestion control between regions.
//!
//! CUBIC treats every loss as congestion, so its window on a path that loses one packet in a thousand stays near forty
//! packets, whatever the bandwidth. This controller decides once per round trip, and ignores light loss. It backs off
//! on heavy loss (a full buffer or a policer), on ECN marks, and on delay (a deep buffer that is filling).

use crate::INITIAL_WINDOW_BYTES;
use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory};
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The largest window: 400 MB per second at a round trip of 80 ms.
pub const WIDE_AREA_WINDOW_BYTES_MAX: u64 = 32 << 20;
const WINDOW_BYTES_MIN: u64 = 16 << 10;
/// Loss above this share of a round's bytes is congestion.
const LOSS_PERCENT_MAX: u64 = 2;
/// In a small round, the loss of two packets may still be random.
const LOST_BYTES_IGNORED: u64 = 3000;
/// Queueing delay is tolerated up to a quarter of the path's round trip, plus this. Every small message suffers it.
const DELAY_TOLERANCE: Duration = Duration::from_millis(10);
/// The window grows to this multiple of its use. It sets the pacing rate, so a tight window would delay bursts.
const HEADROOM: u64 = 4;
/// Just below the smallest burst of quinn's pacer, ten packets.
const BURST_BYTES_MIN: u64 = 10_000;

pub(crate) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, _mtu: u16) -> Box<dyn Controller> {
        Box::new(WideArea::new(now))
    }
}

#[derive(Clone)]
pub(crate) struct WideArea {
    window_bytes: u64,
    /// The window doubles until the first congestion.
    is_starting: bool,
    /// The round trip without queues.
    base_round_trip: Duration,
    /// When the window last shrank. Earlier packets say nothing about the new one.
    reduced: Instant,
    round: Round,
}

/// A round ends when a packet that was sent in it is acknowledged.
#[derive(Clone)]
struct Round {
    began: Instant,
    acknowledged_bytes: u64,
    lost_bytes: u64,
    is_marked: bool,
    /// Whether the sender ran out of data.
    is_app_limited: bool,
    round_trip_min: Duration,
}

impl Round {
    fn new(began: Instant) -> Round {
        Round {
            began,
            acknowledged_bytes: 0,
            lost_bytes: 0,
            is_marked: false,
            is_app_limited: false,
            round_trip_min: Duration::MAX,
        }
    }

    fn has_heavy_loss(&self) -> bool {
        let tolerated = (self.acknowledged_bytes + self.lost_bytes) * LOSS_PERCENT_MAX / 100;
        self.lost_bytes > tolerated.max(LOST_BYTES_IGNORED)
    }
}

impl WideArea {
    pub fn new(now: Instant) -> WideArea {
        WideArea {
            window_bytes: INITIAL_WINDOW_BYTES,
            is_starting: true,
            base_round_trip: Duration::MAX,
            reduced: now,
            round: Round::new(now),
        }
    }

    fn end_round(&mut self, now: Instant) {
        let round = std::mem::replace(&mut self.round, Round::new(now));
        // Delay that remains at the smallest window is not this connection's queue: the route has changed.
        if round.round_trip_min < self.base_round_trip || self.window_bytes == WINDOW_BYTES_MIN {
            self.base_round_trip = round.round_trip_min;
        }
        let is_used = round.acknowledged_bytes * HEADROOM >= self.window_bytes;
        let is_delayed = round.round_trip_min > self.base_round_trip * 5 / 4 + DELAY_TOLERANCE;
        // The pacer releases 2 ms of the window per wakeup. A core that wakes late thus uses little of any window, and
        // still needs a larger one.
        let is_backlogged = !round.is_app_limited && round.acknowledged_bytes >= BURST_BYTES_MIN;
        if round.is_marked || round.has_heavy_loss() || (is_used && is_delayed) {
            self.window_bytes = WINDOW_BYTES_MIN.max(self.window_bytes * 7 / 10);
            (self.is_starting, self.reduced) = (false, now);
        } else if is_used || (is_backlogged && !is_delayed) {
            let growth = if self.is_starting { self.window_bytes } else { self.window_bytes / 16 };
            self.window_bytes = WIDE_AREA_WINDOW_BYTES_MAX.min(self.window_bytes + growth);
        }
    }
}

impl Controller for WideArea {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, _: &RttEstimator) {
        if sent < self.reduced {
            return;
        }
        self.round.acknowledged_bytes += bytes;
        self.round.is_app_limited |= app_limited;
        self.round.round_trip_min = self.round.round_trip_min.min(now.saturating_duration_since(sent));
        if sent >= self.round.began {
            self.end_round(now);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        if is_persistent {
            (self.window_bytes, self.is_starting) = (WINDOW_BYTES_MIN, true);
            (self.reduced, self.round) = (now, Round::new(now));
        } else if sent >= self.reduced {
            self.round.lost_bytes += lost_bytes;
            self.round.is_marked |= lost_bytes == 0;
        }
    }

    fn on_mtu_update(&mut self, _mtu: u16) {}

    fn window(&self) -> u64 {
        self.window_bytes
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        INITIAL_WINDOW_BYTES
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
