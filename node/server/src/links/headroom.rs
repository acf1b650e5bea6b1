//! Backpressure: a core without CPU headroom notifies the cores it shares groups with. Their leaders then limit writes
//! to each partition's allocated capacity, because every write loads that core too.

use super::Links;
use evenkeel_host::Runtime;
use evenkeel_link::message::NoRoom;
use evenkeel_model::ShardAddr;
use evenkeel_wire::encode;
use std::time::Duration;

/// How long a report is valid. An overloaded core repeats it every half second.
const REPORT_TTL: Duration = Duration::from_millis(1500);

impl Links {
    /// Reports that this core has no headroom.
    pub fn announce_busy(&self) {
        let frame = encode(&NoRoom {}, 0, 0);
        for link in self.joined.borrow().values() {
            if let Some(up) = &*link.up.borrow() {
                // A lost report is soon repeated.
                let _ = up.connection.send_datagram(frame.clone());
            }
        }
    }

    /// Records that another core has no headroom.
    pub(super) fn record_busy(&self, from: ShardAddr) {
        self.busy.borrow_mut().insert(from, self.core.runtime().now_ns());
    }

    /// The other cores without headroom.
    pub fn busy(&self) -> Vec<ShardAddr> {
        let mut busy = self.busy.borrow_mut();
        if !busy.is_empty() {
            let now_ns = self.core.runtime().now_ns();
            busy.retain(|_, said_ns| now_ns.saturating_sub(*said_ns) < REPORT_TTL.as_nanos() as u64);
        }
        busy.keys().copied().collect()
    }
}
