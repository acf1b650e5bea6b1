//! Every limit of the client, with its unit, and the relations between them.

use evenkeel_model::limits::PAGE_BYTES_MAX;
use std::time::Duration;

/// Default operation timeout, including retries.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Longer timeouts are clamped to this.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum in-flight requests per connection; further ones wait.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 1024;
/// Maximum concurrency of a fan-out to partitions.
pub const PARTITIONS_ASKED_MAX: usize = 512;
/// Maximum tables with cached fan-out results. The cache is cleared when full.
pub const TABLES_HEARD_MAX: usize = 256;
/// Tables with up to this many partitions are recounted on every request.
pub const PARTITIONS_COUNTED_MAX: usize = 64;
/// How long a fan-out result is reused where staleness is acceptable.
pub const HEARD_LATELY: Duration = Duration::from_secs(5);
/// Bodies above this go by the bulk lane, so that small requests do not wait behind them.
pub const SMALL_BODY_BYTES_MAX: usize = 16 * 1024;

/// How long the handshake with one node may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before also trying the next seed or address (RFC 8305, section 5).
pub const CONNECT_HEAD_START: Duration = Duration::from_millis(250);
/// Maximum size of a router's response during discovery.
pub const ROUTER_ANSWER_BYTES_MAX: usize = 64 * 1024;
/// How long a call waits for a pending connection before trying another replica.
pub const CONNECT_MAX_WAIT: Duration = Duration::from_millis(400);
/// Interval between attempts to reconnect to an unresponsive replica. It is tried last until one succeeds.
pub const SUSPICION: Duration = Duration::from_secs(1);
/// How long a replica that is stale, or has redirected an eventually consistent read, gets no others.
pub(crate) const READ_AVOID_TIME: Duration = Duration::from_secs(2);
/// Interval between liveness checks of a node with outstanding requests.
pub const WATCH_TICK: Duration = Duration::from_millis(200);
/// Consecutive checks without traffic before the connection is dropped.
pub const SILENT_TICKS_MAX: u32 = 5;
/// Idle timeout of a connection without outstanding requests.
pub const IDLE_TIMEOUT_MS: u32 = 10_000;
/// Keep-alive interval.
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// Round trip assumed before one has been measured; clients are near their cluster.
pub const INITIAL_ROUND_TRIP: Duration = evenkeel_congestion::INITIAL_ROUND_TRIP;
/// Initial congestion window.
pub const INITIAL_WINDOW_BYTES: u64 = evenkeel_congestion::INITIAL_WINDOW_BYTES;
/// Receive window per lane.
pub const LANE_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Receive window per connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Retransmission buffer per connection; writers wait when it is full.
pub const CONNECTION_UNACKNOWLEDGED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Packets that a node may receive before it sends a standalone ACK. Usually a response carries the ACK earlier.
pub const PACKETS_UNACKNOWLEDGED_MAX: u32 = evenkeel_congestion::PACKETS_UNACKNOWLEDGED_MAX;
/// Largest datagram that nodes may send. They find the size by probing, and send none larger than this
/// themselves.
pub const DATAGRAM_RECEIVED_BYTES_MAX: u16 = 8952;
/// Largest datagram sent, found out by probing.
pub const DATAGRAM_SENT_BYTES_MAX: u16 = 6500;
/// Maximum datagrams per send call. A batch larger than one UDP payload is silently dropped.
pub(crate) const DATAGRAMS_PER_TRANSMIT: usize = 10;
/// Maximum sends by one connection before yielding to others.
pub(crate) const TRANSMITS_PER_TURN: usize = 2;
/// Maximum bytes of datagrams that the kernel coalesces into one receive.
pub(crate) const RECEIVED_BYTES_MAX: usize = 64 * 1024;
/// Maximum datagrams per `sendmmsg` call.
pub(crate) const SEND_BATCH_MAX: usize = 32;
/// Received datagrams share blocks of at least this size. A retained item keeps its block allocated.
pub(crate) const RECEIVE_BLOCK_BYTES_MIN: usize = 16 * 1024;
/// Maximum receives before yielding to other tasks.
pub(crate) const RECEIVES_PER_TURN: usize = 16;

/// Default route cache capacity.
pub const CACHED_ROUTES_DEFAULT: usize = 100_000;
/// Maximum look-ups per message; servers reject more.
pub const LOOKUPS_AT_ONCE_MAX: usize = 256;
/// Maximum pending look-ups. While a server is unresponsive, each request adds one until its deadline.
pub const LOOKUPS_WAITING_MAX: usize = 1 << 18;
/// Refresh interval of the metadata server list.
pub const SERVERS_ASKED_EVERY: Duration = Duration::from_secs(10);
/// Minimum interval between refreshes, even if no server responds.
pub const SERVERS_PAUSE: Duration = Duration::from_secs(1);
/// Maximum nodes tried per refresh.
pub const NODES_ASKED_MAX: usize = 8;
/// Nodes of each region that must be silent before a client counts as isolated.
pub(crate) const PROBED_NODES_PER_REGION: usize = 3;

/// Minimum interval between the starts of two polls for user changes.
pub const CATALOGUE_READ_INTERVAL: Duration = Duration::from_millis(20);
/// Retry delay for a server that lacks the latest users.
pub const USERS_PAUSE: Duration = Duration::from_millis(1);
/// Timeout for the initial catalogue read, and for loading all users.
pub const CATALOGUE_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for confirming that the reason for a rejection still holds.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of a long poll for changes. The server responds within half of it.
pub const WATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum backoff after a failed poll; half of it is jitter.
pub const CATALOGUE_PAUSE_MAX: Duration = Duration::from_millis(1_000);
/// Pause after the first failure; it doubles with each further one.
pub const CATALOGUE_PAUSE_FIRST: Duration = Duration::from_millis(20);
/// Timeout of a throughput share request; the next one follows soon.
pub const SHARES_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum memory of transactions that continue after their futures were dropped. Partitions recover further ones.
pub(crate) const DETACHED_BYTES_MAX: usize = 128 << 20;
/// What such a transaction counts besides its actions.
pub(crate) const DETACHED_OVERHEAD_BYTES: usize = 8 << 10;
/// How long after its deadline a transaction on another runtime may take to report its result.
pub(crate) const HANDOVER_GRACE: Duration = Duration::from_millis(100);

/// Default item limit of a Query or Scan page.
pub const PAGE_ITEMS_MAX: u32 = u32::MAX;
/// Maximum page size, by DynamoDB's item sizes.
pub const RANGE_BYTES_MAX: u32 = PAGE_BYTES_MAX as u32;

const _: () = assert!(PAGE_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(TIMEOUT_DEFAULT.as_secs() <= TIMEOUT_MAX.as_secs());
const _: () = assert!(PARTITIONS_ASKED_MAX < REQUESTS_IN_FLIGHT_MAX, "other requests go on meanwhile");
// A connection survives two lost keep-alives.
const _: () = assert!(KEEP_ALIVE.as_millis() * 3 < IDLE_TIMEOUT_MS as u128);
const _: () = assert!(CONNECT_MAX_WAIT.as_millis() < CONNECT_TIMEOUT.as_millis());
const _: () = assert!(CONNECT_HEAD_START.as_millis() < CONNECT_MAX_WAIT.as_millis());
const _: () = assert!(SERVERS_PAUSE.as_millis() < SERVERS_ASKED_EVERY.as_millis());
const _: () = assert!(LANE_WINDOW_BYTES <= CONNECTION_WINDOW_BYTES);
// RFC 9000, section 18.2: every endpoint takes datagrams of 1200 bytes.
const _: () = assert!(DATAGRAM_RECEIVED_BYTES_MAX >= 1200 && DATAGRAM_SENT_BYTES_MAX >= 1200);
const _: () = assert!(DATAGRAMS_PER_TRANSMIT * DATAGRAM_SENT_BYTES_MAX as usize <= 65_507);
// A window that losses have cut to a quarter is still acknowledged as soon as it is full, not after a delay.
const _: () = assert!(
    (PACKETS_UNACKNOWLEDGED_MAX as u64 + 1) * DATAGRAM_SENT_BYTES_MAX as u64 <= INITIAL_WINDOW_BYTES / 4
);
