//! Limits of the links between cores, with their units.

use evenkeel_link::message::CHUNK_BYTES;
use evenkeel_wire::BODY_BYTES_MAX;
use std::time::Duration;

/// Large messages chunked concurrently per link.
pub const CHUNKED_MESSAGES_MAX: usize = 8;
/// Maximum unacknowledged chunk bytes on a short path. This bounds what a later message waits behind.
pub const CHUNKS_IN_FLIGHT_BYTES_MAX: u64 = 256 * 1024;
/// On a long path they follow the congestion window, up to this.
pub const LONG_PATH_BYTES_MAX: u64 = evenkeel_quic::limits::LANE_WINDOW_BYTES as u64;
/// Maximum queued bytes per link, of large messages and those behind them. Further messages are dropped.
pub const QUEUE_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
/// Bytes that wait on a lane of a link, beyond which messages are dropped.
pub const LANE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The same for the snapshot lane, which must take the windows that the receiver announces.
pub const BULK_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Initial reconnect backoff. It doubles with each failure.
pub const RECONNECT_FIRST: Duration = Duration::from_millis(20);
/// Maximum backoff; half of it is jitter.
pub const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// Timeout for a new link's first round trip.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a core waits for its peer to connect before connecting itself.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a new link, which the peer may not know to be needed.
pub const FIRST_JOIN_TIMEOUT: Duration = Duration::from_millis(300);
/// Heartbeat timeout after which a link reconnects. Support arrives several times per second.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between reconnecting links, so that a group rarely loses two members at once.
pub const RENEW_PAUSE: Duration = Duration::from_millis(100);
/// Priority of the snapshot transfer lane; other lanes have 0.
pub const BULK_PRIORITY: i32 = -1;

// By then the core that should join has tried more than once.
const _: () = assert!(JOIN_TIMEOUT.as_millis() > CONNECT_TIMEOUT.as_millis());
const _: () = assert!(CHUNKS_IN_FLIGHT_BYTES_MAX as usize >= 4 * CHUNK_BYTES);
