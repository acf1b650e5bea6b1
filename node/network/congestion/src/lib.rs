//! QUIC timers, connection classes, congestion control, socket buffers and name resolution, shared by nodes and clients.
//!
//! A lost packet with no later one behind it is found by the probe timeout: a round trip, plus its variation (at least
//! 1 ms), plus the peer's maximum ACK delay (RFC 9002, section 6.2.1). The probe and the retransmission take another
//! round trip each. Only the ACK delay is configurable; the other terms are measured, so long paths need no settings.

mod adaptive;
mod class;
mod deadlines;
mod dns;
mod socket;
#[cfg(test)]
mod tests;
mod wide_area;
mod window;

pub use adaptive::LongPath;
pub use class::ConnectionClass;
pub use deadlines::Deadlines;
pub use dns::DnsCache;
pub use socket::{SOCKET_BUFFER_BYTES, enlarge_socket_buffers, receive_drops_by_inode};
pub use wide_area::WIDE_AREA_WINDOW_BYTES_MAX;

use quinn_proto::{AckFrequencyConfig, TransportConfig, VarInt};
use std::sync::Arc;
use std::time::Duration;

/// How long the peer may delay an ACK. At quinn's minimum of 1 ms, a write that crosses zones would be acknowledged in
/// an extra datagram just before its response.
///
/// The transport parameter is fixed at 25 ms, so this is requested in an ACK_FREQUENCY frame, which all releases obey.
/// quinn-proto 0.11 sends that frame only once: if it is lost, that direction of the connection keeps 25 ms.
const ACK_DELAY_MAX: Duration = Duration::from_millis(2);
/// Packets that the peer may receive before it sends a standalone ACK. Usually the ACK is piggybacked earlier.
pub const PACKETS_UNACKNOWLEDGED_MAX: u32 = 4;
/// Initial congestion window, which light loss does not reduce.
pub const INITIAL_WINDOW_BYTES: u64 = 128 * 1024;
/// Round trip assumed for the first packet of a handshake. A lower one would add duplicates to a storm of reconnects.
pub const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(50);

/// Like [`transport_config`], for paths between regions.
pub fn wide_area_transport_config() -> TransportConfig {
    let mut transport = transport_config();
    transport.congestion_controller_factory(Arc::new(wide_area::Factory));
    // Interleaved requests would all complete late and together, while the receiver idles until then.
    transport.send_fairness(false);
    transport
}

/// A configuration whose congestion control suits the measured path. The caller adds its streams and flow control.
pub fn transport_config() -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(PACKETS_UNACKNOWLEDGED_MAX))
        .max_ack_delay(Some(ACK_DELAY_MAX));
    let mut transport = TransportConfig::default();
    transport
        .initial_rtt(INITIAL_ROUND_TRIP)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(adaptive::Factory));
    transport
}
