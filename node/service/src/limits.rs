//! Limits of a node's service, with their units.

use evenkeel_model::limits::{ENCODED_KEY_BYTES_MAX, STORED_ITEM_BYTES_MAX};
use evenkeel_storage::limits::PAGE_MEMORY_BYTES_MAX;
use evenkeel_wire::BODY_BYTES_MAX;
use std::time::Duration;

/// Most requests of one connection that may be under way; further ones are refused as overloaded.
pub const REQUESTS_IN_FLIGHT_MAX: u32 = 4096;
/// Most items of one page of a range.
pub const PAGE_ITEMS_MAX: usize = 64 * 1024;
/// Longest time that a watcher waits for one answer; then it asks again.
pub const WATCH_PATIENCE_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for a partition's group to have a leader; longer than an election takes.
pub const LEADER_PATIENCE_MAX: Duration = Duration::from_secs(3);
/// How long a call to another shard may take before it is tried again.
pub const PEER_CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request to create or delete a table waits until that is done.
pub const TABLE_PATIENCE_MAX: Duration = Duration::from_secs(3);
/// Most look-ups in one message.
pub const LOOK_UPS_MAX: usize = 256;
/// How long a look-up may wait until the map has every table that there is now. Then another server is asked.
pub const SURE_PATIENCE_MAX: Duration = Duration::from_secs(2);
/// How long a stopping shard waits for others to take over its leaderships.
pub const HAND_OVER_PATIENCE: Duration = Duration::from_secs(1);

/// Most bytes of a page of one partition.
const PAGE_OF_ONE_BYTES_MAX: usize =
    PAGE_MEMORY_BYTES_MAX + STORED_ITEM_BYTES_MAX + ENCODED_KEY_BYTES_MAX + 16 * PAGE_ITEMS_MAX;
/// Most keys and items of a page that goes on in another partition: what comes from there must fit too.
pub const PAGE_GOES_ON_BYTES_MAX: usize = 2 * 1024 * 1024;

const _: () =
    assert!(PAGE_OF_ONE_BYTES_MAX + PAGE_GOES_ON_BYTES_MAX < BODY_BYTES_MAX, "a page fits in a frame");
