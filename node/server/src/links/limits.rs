//! Limits of the links between cores, with their units.

use std::time::Duration;

/// QUIC buffers this much of the link's time beyond its congestion window. The scheduler cannot reorder that.
pub const BUFFER_TIME: Duration = Duration::from_millis(2);
/// Bytes that wait on a lane of a link, beyond which messages are dropped.
pub const LANE_BYTES_MAX: usize = 4 * 1024 * 1024;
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

// By then the core that should join has tried more than once.
const _: () = assert!(JOIN_TIMEOUT.as_millis() > CONNECT_TIMEOUT.as_millis());
