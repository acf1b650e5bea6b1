//! Limits of a node's service, with their units.

use evenkeel_model::limits::{ENCODED_ITEM_BYTES_MAX, ENCODED_KEY_BYTES_MAX};
use evenkeel_storage::limits::PAGE_MEMORY_BYTES_MAX;
use evenkeel_wire::BODY_BYTES_MAX;
use std::time::Duration;

/// A shard's memory for the requests and responses of clients, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestMemory(pub usize);

impl RequestMemory {
    pub const MIN: RequestMemory = RequestMemory(32 << 20);
    pub const MAX: RequestMemory = RequestMemory(256 << 20);

    /// For requests that run, and for their responses while the transport's buffers are full.
    pub const fn running_bytes(self) -> usize {
        self.0 / 2
    }

    /// For requests that wait to run.
    pub const fn waiting_bytes(self) -> usize {
        self.0 / 4
    }

    /// For partly received requests, and as much again for unsent responses.
    pub const fn buffer_bytes(self) -> usize {
        self.0 / 8
    }
}

/// Maximum requests in flight per connection; more are rejected as overloaded.
pub const REQUESTS_IN_FLIGHT_MAX: u32 = 4096;
/// The memory of a request's task.
pub const TASK_BYTES: usize = 4096;
/// Maximum items per range page.
pub const PAGE_ITEMS_MAX: usize = 64 * 1024;
/// The items of one search response. Clients that name no lower limit cannot fetch items, so they search the rest of the
/// range again. A smaller limit would multiply that work.
pub const SEARCH_ITEMS_BYTES_MAX: usize = 4 << 20;
/// Long-poll timeout of a watch request.
pub const WATCH_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for a partition's group to have a leader; longer than an election takes.
pub const LEADER_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// Timeout of an RPC to another shard.
pub const PEER_CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request to create or delete a table waits until that is done.
pub const TABLE_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// Maximum look-ups per message.
pub const LOOKUPS_MAX: usize = 256;
/// How long a consistent look-up waits for the map to catch up. The client then tries another server.
pub const CATCH_UP_TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// How long a stopping shard waits for others to take over its leaderships.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum size of a page from one partition.
const PAGE_OF_ONE_BYTES_MAX: usize =
    PAGE_MEMORY_BYTES_MAX + ENCODED_ITEM_BYTES_MAX + ENCODED_KEY_BYTES_MAX + 16 * PAGE_ITEMS_MAX;
/// Maximum key and item bytes of a page that continues into another partition, whose items must fit too.
pub const CONTINUED_PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

const _: () =
    assert!(PAGE_OF_ONE_BYTES_MAX + CONTINUED_PAGE_BYTES_MAX < BODY_BYTES_MAX, "a page fits in a frame");

/// Maximum size of the programs of a request that runs without a task. Validating them takes about 0.1 ms.
pub const INLINE_PROGRAM_BYTES_MAX: usize = 32 * 1024;
/// How long requests that arrive together may hold the core, in nanoseconds.
pub const BATCH_NS_MAX: u64 = 10_000_000;
/// The pause before the rest of them, in which timers and replication run.
pub const BATCH_PAUSE: Duration = Duration::from_millis(1);

/// Longest wait for requests in flight at shutdown; longer than a call to another shard takes.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
