//! Every limit of the client, with its unit, and the relations between them.

use evenkeel_model::limits::PAGE_BYTES_MAX;
use std::time::Duration;

/// How long an operation may take, retries included, unless the configuration says otherwise.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Longest time that an operation may take; what is set beyond it counts as this.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// Most requests under way on one connection; further ones wait.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 1024;
/// Most partitions that are asked the same at the same time.
pub const PARTITIONS_ASKED_MAX: usize = 512;
/// Most tables of which a client keeps what all partitions have said. If there are more, it begins anew.
pub const TABLES_HEARD_MAX: usize = 256;
/// Most partitions of a table whose items are counted whenever somebody wants to know.
pub const PARTITIONS_COUNTED_MAX: usize = 64;
/// For how long what partitions have said will do where it need not be of this moment.
pub const HEARD_LATELY: Duration = Duration::from_secs(5);
/// Bodies above this go by the bulk lane, so that small requests do not wait behind them.
pub const SMALL_BODY_BYTES_MAX: usize = 16 * 1024;
/// Without effect.
#[deprecated = "all that has come on a stream is taken at once"]
pub const CHUNKS_PER_READ: usize = 32;

/// How long the handshake with one node may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a seed, or an address of a name, may be silent before the next one is asked, too (RFC 8305, section 5).
pub const CONNECT_HEAD_START: Duration = Duration::from_millis(250);
/// Longest answer of a router that is asked where nodes are.
pub const ROUTER_ANSWER_BYTES_MAX: usize = 64 * 1024;
/// How long a call waits for a connection that is being made before it goes to another replica.
pub const CONNECT_PATIENCE: Duration = Duration::from_millis(400);
/// How long the other replicas are asked first after one did not answer.
pub const SUSPICION: Duration = Duration::from_secs(1);
/// Interval between checks of a node that owes answers.
pub const WATCH_TICK: Duration = Duration::from_millis(200);
/// Consecutive silent checks before the connection is dropped.
pub const SILENT_TICKS_MAX: u32 = 5;
/// Silence after which a connection is given up if nobody waits on it.
pub const IDLE_TIMEOUT_MS: u32 = 10_000;
/// How often the client breaks the silence.
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// Round trip assumed before one has been measured; clients are near their cluster.
pub const INITIAL_ROUND_TRIP: Duration = Duration::from_millis(50);
/// First congestion window: what is sent to a node before it has answered anything.
pub const INITIAL_WINDOW_BYTES: u64 = 128 * 1024;
/// What a node may send ahead on one lane.
pub const LANE_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// What a node may send ahead on one connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// What a connection keeps for sending again; a lane that has filled it makes its writers wait.
pub const CONNECTION_UNACKNOWLEDGED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Packets that a node may receive before it acknowledges them in a datagram of its own. Usually an answer goes back
/// before that and carries the acknowledgement.
pub const PACKETS_UNACKNOWLEDGED_MAX: u32 = 4;
/// Largest datagram that nodes may send. They find the size by probing, and send none larger than this
/// themselves.
pub const DATAGRAM_RECEIVED_BYTES_MAX: u16 = 8952;
/// Largest datagram sent, found out by probing.
pub const DATAGRAM_SENT_BYTES_MAX: u16 = 6500;
/// Most datagrams that are handed to the kernel at once. What exceeds the payload of one UDP packet in sum is dropped without
/// a word.
pub(crate) const DATAGRAMS_PER_TRANSMIT: usize = 10;
/// How often one connection does so before others have their turn.
pub(crate) const TRANSMITS_PER_TURN: usize = 2;
/// Most bytes of datagrams that the kernel puts together for the client.
pub(crate) const RECEIVED_BYTES_MAX: usize = 64 * 1024;
/// How many of these are taken before other tasks have their turn.
pub(crate) const RECEIVES_PER_TURN: usize = 16;

/// How many partitions a client remembers, unless the configuration says otherwise.
pub const CACHED_ROUTES_DEFAULT: usize = 100_000;
/// Most look-ups in one message; a server refuses more.
pub const LOOK_UPS_AT_ONCE_MAX: usize = 256;
/// Most look-ups that wait for answers. While a server is silent, each request adds one until its time is up.
pub const LOOK_UPS_WAITING_MAX: usize = 1 << 18;
/// How often a client asks where metadata servers are.
pub const SERVERS_ASKED_EVERY: Duration = Duration::from_secs(10);
/// Least time between two such questions, also if no server answers.
pub const SERVERS_PAUSE: Duration = Duration::from_secs(1);
/// Most nodes that are asked for it, one after the other, until one answers.
pub const NODES_ASKED_MAX: usize = 8;

/// Least time between the beginnings of two questions for what has changed about users.
pub const CATALOGUE_READ_INTERVAL: Duration = Duration::from_millis(20);
/// Pause before somebody is asked again who has not heard of the newest users yet.
pub const USERS_PAUSE: Duration = Duration::from_millis(1);
/// How long it may take to read the catalogue when a client begins, and to hear of all users.
pub const CATALOGUE_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Has no effect: clients no longer read the whole catalogue. Kept for programs that name it.
pub const CATALOGUE_READ_ATTEMPTS_MAX: u32 = 8;
/// How long it may take to confirm that the reason for refusing a request still holds.
pub const CONFIRM_PATIENCE: Duration = Duration::from_millis(500);
/// Time given to a question for what has changed, which is answered after half of it at the latest.
pub const WATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest pause after nobody has said what has changed; half of it is jitter.
pub const CATALOGUE_PAUSE_MAX: Duration = Duration::from_millis(1_000);
/// Pause after the first failure; it doubles with each further one.
pub const CATALOGUE_PAUSE_FIRST: Duration = Duration::from_millis(20);
/// How long a question for shares of throughput may take; there is another one soon.
pub const SHARES_PATIENCE: Duration = Duration::from_secs(2);

/// Most items of one page of Query and Scan asked for if no limit is given.
pub const PAGE_ITEMS_MAX: u32 = u32::MAX;
/// Most data of one page, by DynamoDB's item sizes.
pub const RANGE_BYTES_MAX: u32 = PAGE_BYTES_MAX as u32;

const _: () = assert!(PAGE_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(TIMEOUT_DEFAULT.as_secs() <= TIMEOUT_MAX.as_secs());
const _: () = assert!(PARTITIONS_ASKED_MAX < REQUESTS_IN_FLIGHT_MAX, "other requests go on meanwhile");
// Two keep-alives may be lost before a living node is given up.
const _: () = assert!(KEEP_ALIVE.as_millis() * 3 < IDLE_TIMEOUT_MS as u128);
const _: () = assert!(CONNECT_PATIENCE.as_millis() < CONNECT_TIMEOUT.as_millis());
const _: () = assert!(CONNECT_HEAD_START.as_millis() < CONNECT_PATIENCE.as_millis());
const _: () = assert!(SERVERS_PAUSE.as_millis() < SERVERS_ASKED_EVERY.as_millis());
const _: () = assert!(LANE_WINDOW_BYTES <= CONNECTION_WINDOW_BYTES);
// RFC 9000, section 18.2: every endpoint takes datagrams of 1200 bytes.
const _: () = assert!(DATAGRAM_RECEIVED_BYTES_MAX >= 1200 && DATAGRAM_SENT_BYTES_MAX >= 1200);
const _: () = assert!(DATAGRAMS_PER_TRANSMIT * DATAGRAM_SENT_BYTES_MAX as usize <= 65_507);
// A window that losses have cut to a quarter is still acknowledged as soon as it is full, not after a delay.
const _: () = assert!(
    (PACKETS_UNACKNOWLEDGED_MAX as u64 + 1) * DATAGRAM_SENT_BYTES_MAX as u64 <= INITIAL_WINDOW_BYTES / 4
);
