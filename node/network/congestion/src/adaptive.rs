//! Chooses a connection's congestion controller by the length of its path.

use crate::{INITIAL_WINDOW_BYTES, wide_area, window};
use quinn_proto::congestion::{Controller, ControllerFactory};
use quinn_proto::{Connection, RttEstimator};
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A path is long from this round trip on. Zones of one region are within 2 ms.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(8);
/// A path becomes long after this many consecutive slow acknowledgements, and short again after one fast one.
const SLOW_SAMPLES_MIN: u32 = 8;
/// With more in flight, a delay may be the connection's own queue, and proves nothing.
const LIGHT_LOAD_BYTES: u64 = 16 * 1024;

/// The current figures of a path between regions.
#[derive(Clone, Copy, Debug)]
pub struct LongPath {
    /// The smoothed round-trip time.
    pub round_trip: Duration,
    /// The congestion window.
    pub window_bytes: u64,
}

impl LongPath {
    /// The path of a connection, if it is long.
    pub fn of(connection: &Connection) -> Option<LongPath> {
        let round_trip = Some(connection.rtt()).filter(|round_trip| *round_trip >= LONG_ROUND_TRIP)?;
        let controller = connection.congestion_state().clone_box().into_any().downcast::<Adaptive>().ok()?;
        Some(LongPath { round_trip, window_bytes: controller.long?.window() })
    }
}

pub(crate) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Adaptive {
            short: window::FlooredCubic::new(now, mtu),
            long: None,
            slow_samples: 0,
            is_light: true,
        })
    }
}

#[derive(Clone)]
struct Adaptive {
    short: window::FlooredCubic,
    long: Option<wide_area::WideArea>,
    slow_samples: u32,
    /// Whether the next acknowledgement is a sample of an unloaded path.
    is_light: bool,
}

impl Controller for Adaptive {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        // The estimate excludes the peer's ACK delay, and the sample reacts at once.
        if now.saturating_duration_since(sent).min(rtt.get()) < LONG_ROUND_TRIP {
            (self.slow_samples, self.long) = (0, None);
        } else if self.long.is_none() {
            self.slow_samples +=
                u32::from(std::mem::take(&mut self.is_light) || rtt.min() >= LONG_ROUND_TRIP);
            self.long = (self.slow_samples >= SLOW_SAMPLES_MIN).then(|| wide_area::WideArea::new(now));
        }
        match &mut self.long {
            Some(long) => long.on_ack(now, sent, bytes, app_limited, rtt),
            None => self.short.on_ack(now, sent, bytes, app_limited, rtt),
        }
    }

    fn on_end_acks(&mut self, _: Instant, in_flight_bytes: u64, app_limited: bool, _: Option<u64>) {
        self.is_light = app_limited && in_flight_bytes < LIGHT_LOAD_BYTES;
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        match &mut self.long {
            Some(long) => long.on_congestion_event(now, sent, is_persistent, lost_bytes),
            None => self.short.on_congestion_event(now, sent, is_persistent, lost_bytes),
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.short.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.long.as_ref().map_or_else(|| self.short.window(), Controller::window)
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
