//! WAL and memtable limits, with units. Their relations are checked at compile time.

use crate::{encryption::BlockLayout, wal};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::limits::{ENCODED_KEY_BYTES_MAX, STORED_ITEM_BYTES_MAX};
use std::time::Duration;

/// Memory of one ordinary frame, which is also the most that one device write carries. Only a single larger record may
/// exceed it.
pub const FRAME_BYTES: usize = 256 * 1024;
/// Largest frame, which holds a single record.
pub const FRAME_BYTES_MAX: usize = 5 * 1024 * 1024;
/// The same on disk. Seals come on top, so that encrypted and unencrypted replicas accept the same entries.
pub const STORED_FRAME_BYTES_MAX: usize = BlockLayout::Sealed.stored_bytes(FRAME_BYTES_MAX);
/// Operations and metadata of this size always fit into a frame, beside the headers of frame and record.
pub const ENTRY_BYTES_MAX: usize = FRAME_BYTES_MAX - BLOCK_BYTES;
/// Smallest segment that production may be configured with.
pub const SEGMENT_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// Maximum number of frames written at the same time. Two hide the device's latency; recovery relies on this limit.
pub const WRITES_IN_FLIGHT_MAX: usize = 2;
/// A busy WAL starts a second concurrent write only at this size. A smaller one costs more CPU than it saves in
/// latency.
pub const GATHERED_BYTES_MIN: usize = 16 * 1024;
/// Full frames that may wait for their turn to be written.
pub const FRAMES_QUEUED_MAX: usize = 16;
/// Largest description of a partition.
pub const META_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a shard's memo.
pub const MEMO_BYTES_MAX: usize = 1024 * 1024;
/// A partition's pending entries are rewritten up to this size, so that old segments can be released.
pub const MOVED_BYTES_MAX: u64 = 64 * 1024;
/// Entries that stay pending for a whole segment are rewritten up to 1/N of the WAL budget, and up to
/// [`WAITING_BYTES_MAX`] per partition.
pub const STALLED_PART: u64 = 8;
/// Leaders pause while a shard's pending entries exceed 1/N of the WAL budget, except those within [`MOVED_BYTES_MAX`].
pub const PROPOSED_PART: u64 = 16;
/// Pending bytes that never pause a leader.
pub const PROPOSED_BYTES_MIN: u64 = 2 * 1024 * 1024;
/// Soft limit on a log replica's retained entries, also capped at the WAL budget divided by [`WAITING_PART`]. That much
/// is rewritten to release old segments.
pub const WAITING_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// See [`WAITING_BYTES_MAX`].
pub const WAITING_PART: u64 = 16;
/// All log replicas together should hold at most 1/N of the WAL budget, leaving space to rewrite it, and 1/N of the
/// memtable budget while that is mostly used. Beyond that, each is limited to its share.
pub const WAITING_TOGETHER_PART: u64 = 4;
/// At most 1/N of the WAL budget is retained for a tailing reader. Flushes are due at half the budget.
pub const HELD_PART: u64 = 4;
/// Maximum frozen generations per memtable awaiting a flush.
pub const FROZEN_GENERATIONS_MAX: usize = 4;
/// Memtable overhead per item: a slot in a two-thirds-full B-tree node, plus a share of the inner nodes.
pub const MEMTABLE_ITEM_OVERHEAD_BYTES: u64 = 76;
/// Overhead per key or image: two reference counts.
pub const SHARED_OVERHEAD_BYTES: usize = 16;
/// Overhead per cached applied entry, excluding keys, images and metadata.
pub const RECENT_ENTRY_OVERHEAD_BYTES: u64 = 256;
/// 1/N of the memory budget is reserved for such entries, even if memtables could use it.
pub const RECENT_PART: u64 = 16;
/// The caller's per-partition state may use at most 1/N of the memory budget. Writes whose outcomes it evicts may still
/// be retried.
pub const REMEMBERED_PART: u64 = 2;
/// Maximum memory for the keys and images of a result page, regardless of declared item sizes. A page with one more
/// item still fits in a message.
pub const PAGE_MEMORY_BYTES_MAX: usize = 6 * 1024 * 1024;
/// Maximum length of a new page file: a shard without trees needs no more.
pub const FIRST_PAGE_FILE_BYTES: u64 = 512 * 1024;
/// Maximum blocks per manifest piece.
pub const MANIFEST_PIECE_BLOCKS_MAX: u32 = 256;
/// A shard with less data keeps no margin in its page file, so that the files of a small cluster stay small.
pub const RESERVE_FROM_BYTES: u64 = 16 * 1024 * 1024;
/// The same as 1/N of the file's maximum length, if that is less.
pub const RESERVE_FROM_PART: u64 = 4;
/// Deletes and the catalogue may exceed the memtable budget, by up to three steps of 1/N of it.
pub const OVERDRAFT_PART: u64 = 16;
/// Smallest such step.
pub const OVERDRAFT_BYTES_MIN: u64 = 16 * 1024;
/// Growth steps of the page file that are reserved for freeing space.
pub const RESERVE_STEPS: u64 = 4;
/// Interval between the flushes that free the space of deleted items in a nearly full page file.
pub const NEARLY_FULL_FLUSH_INTERVAL_NS: u64 = 5 * 1_000_000_000;
/// Interval at which a shard looks for space to free and runs to fold.
pub const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Partitions that one such check flushes.
pub const SPACE_FLUSH_PARTITIONS: usize = 64;
/// After writes that were discarded for lack of space, the next attempt waits so long that they average 1 MB per second.
pub const PAUSE_NS_PER_WASTED_BYTE: u64 = 1000;
/// Longest backoff after an attempt to free space has failed.
pub const RECLAIM_PAUSE_NS_MAX: u64 = 60 * 1_000_000_000;
/// 1/N of both the memtable and WAL budgets is reserved for partitions within their share.
pub const RESERVED_PART: u64 = 8;
/// Heavy writers wait when less than 1/N of the memtable budget is available to them.
pub const PACED_PART: u64 = 32;
/// A partition with pending entries waits while all such entries exceed 1/N of the memtable budget.
pub const PENDING_MEMORY_PART: u64 = 4;
/// Backoff before flushing a partition again after an unreadable page.
pub const FLUSH_RETRY_NS: u64 = 10 * 1_000_000_000;
/// Polling interval while an install waits for a flush.
pub const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Minimum interval between the starts of two scrub rounds.
pub const SCRUB_ROUND_NS: u64 = 3600 * 1_000_000_000;
/// How often a paused scrub polls its rate setting.
pub const SCRUB_PAUSED_POLL_NS: u64 = 1_000_000_000;
/// The shortest sleep of a scrub. It reads in bursts, because waking a core costs more than checking a page.
pub const SCRUB_SLEEP_NS_MIN: u64 = 1_000_000_000 / 16;
/// Approximate time for which a scrub pins pages that flushes release.
pub const SCRUB_PIN_NS: u64 = 1_000_000_000;
/// Interval at which a running scrub saves its position.
pub const SCRUB_SAVE_NS: u64 = 5_000_000_000;
/// Longest wait for saving it when the engine closes.
pub const SCRUB_SAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// At the default rate, a read counts as at least this size, so that scattered pages do not use up a drive's operations.
pub const SCRUB_OPERATION_BYTES_MIN: u64 = 32 * 1024;
/// Read buffer size for a short part of the WAL.
pub const SHORT_READ_BYTES: usize = 64 * 1024;
/// Read buffer size for a tailing reader that is at least twice this far behind. A read's CPU cost hardly depends on
/// its size.
pub const TAIL_READ_BYTES: usize = 1024 * 1024;
/// Interval between the steps of a key rotation.
pub const ROTATION_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of leaves that one step rewrites.
pub const ROTATION_STEP_BYTES: u64 = 8 * 1024 * 1024;
/// Partitions that one step flushes.
pub const ROTATION_STEP_PARTITIONS: usize = 64;
/// Read buffer size for recovery.
pub const RECOVERY_READ_BYTES: usize = 1024 * 1024;

const _: () = assert!(FRAME_BYTES.is_multiple_of(BLOCK_BYTES) && FRAME_BYTES_MAX.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(wal::entry_frame_bytes(0, ENTRY_BYTES_MAX) <= FRAME_BYTES_MAX);
const _: () = assert!(GATHERED_BYTES_MIN < FRAME_BYTES);
const _: () = assert!(RECOVERY_READ_BYTES.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(
    wal::entry_frame_bytes(ENCODED_KEY_BYTES_MAX, STORED_ITEM_BYTES_MAX) <= FRAME_BYTES_MAX,
    "every item the model allows fits into a frame"
);
const _: () = assert!(
    STORED_FRAME_BYTES_MAX as u64 + 2 * BLOCK_BYTES as u64 <= SEGMENT_BYTES_MIN,
    "a segment takes the first frame of a run, a frame at its limit, and the empty frame that covers it"
);
const _: () = assert!(
    2 * META_BYTES_MAX + ENCODED_KEY_BYTES_MAX + 2 * BLOCK_BYTES <= FRAME_BYTES,
    "a split, with a key and two descriptions, fits into an ordinary frame"
);
const _: () = assert!(ENCODED_KEY_BYTES_MAX <= u16::MAX as usize, "a key's length is stored in 16 bits");
