//! CUBIC with a floor under its window.
//!
//! CUBIC shrinks its window at every loss and grows it only while it is full. Requests seldom fill it, so occasional
//! loss reduces it to a few packets, and the next burst or large item takes many round trips. The floor prevents that.
//! It gives way under heavy loss, so that connections still back off from a congested link.

use crate::INITIAL_WINDOW_BYTES;
use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, Cubic, CubicConfig};
use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

/// The floor falls by each lost byte, and this many acknowledged bytes restore one. It thus holds up to 3 % loss.
const ACKNOWLEDGED_PER_LOST: u64 = 32;

#[derive(Clone)]
pub(crate) struct FlooredCubic {
    cubic: Cubic,
    floor_bytes: u64,
}

impl FlooredCubic {
    pub fn new(now: Instant, mtu: u16) -> FlooredCubic {
        let mut config = CubicConfig::default();
        config.initial_window(INITIAL_WINDOW_BYTES);
        FlooredCubic { cubic: Cubic::new(Arc::new(config), now, mtu), floor_bytes: INITIAL_WINDOW_BYTES }
    }
}

impl Controller for FlooredCubic {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.floor_bytes = INITIAL_WINDOW_BYTES.min(self.floor_bytes + bytes / ACKNOWLEDGED_PER_LOST);
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        // An event without loss is an ECN mark, which is never random.
        let is_congested = is_persistent || lost_bytes == 0;
        self.floor_bytes = if is_congested { 0 } else { self.floor_bytes.saturating_sub(lost_bytes) };
        self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(self.floor_bytes)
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
