//! A shard's write-ahead log, shared by its partitions and stored in recycled segments.
//!
//! [`record`] and [`frame`] define the format, and `split` the payload of split records. `segment` manages the files
//! and `index` locates frames. `log` and `writer` write; `commit` wakes waiters. `recovery` replays through `reader`,
//! and `salvage` reads what remains of a corrupt WAL. `newer_version` rejects newer formats. `tail_cache` buffers the
//! newest records for a tailing reader.
//!
//! The WAL sees partitions only as ids and does not interpret entries.

pub(crate) mod commit;
mod fill;
pub mod frame;
pub(crate) mod index;
pub(crate) mod log;
mod newer_version;
pub(crate) mod reader;
pub(crate) mod record_index;
pub(crate) mod recovery;
pub(crate) mod salvage;
pub(crate) mod segment;
pub(crate) mod split;
pub(crate) mod tail_cache;
pub(crate) mod writer;

pub use commit::Durable;
pub use evenkeel_model::log::record;
pub use newer_version::reject_newer;
pub use recovery::Gap;

use crate::{
    encryption::BlockLayout,
    error::OpenError,
    limits::{
        FRAME_BYTES, FRAME_BYTES_MAX, FRAMES_QUEUED_MAX, GATHERED_BYTES_MIN, SEGMENT_BYTES_MIN,
        WRITES_IN_FLIGHT_MAX,
    },
};
use evenkeel_cipher::DataKeys;
use evenkeel_host::BLOCK_BYTES;
use frame::FRAME_HEADER_BYTES;
use record::{OPERATION_HEADER_BYTES, OPERATIONS_HEADER_BYTES, record_bytes};
use std::time::Duration;

const _: () = assert!(FRAME_HEADER_BYTES.is_multiple_of(record::RECORD_ALIGN_BYTES));

/// How long the WAL's writes take at present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteLatency {
    /// The age of the oldest write in flight.
    pub pending_ns: u64,
    /// The same, or the latency of the last write if that is longer and has only just ended.
    pub expected_ns: u64,
}

/// WAL configuration. [`WalConfig::new`] gives the production values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalConfig {
    /// Size of a segment file, a multiple of 4096.
    pub segment_bytes: u64,
    /// Memory of an ordinary frame, a multiple of 4096.
    pub frame_bytes: usize,
    /// Largest frame, which holds a single record.
    pub frame_bytes_max: usize,
    /// Frames written at the same time, 1 or 2.
    pub writes_in_flight_max: usize,
    /// While a multi-record frame is in flight, a second is submitted only if it is this large or full. 0 disables this
    /// batching.
    pub gathered_bytes_min: usize,
    /// Maximum queued full frames before appends are rejected as busy. Doubled for batches of entries.
    pub frames_queued_max: usize,
    /// Budget of all segments together.
    pub wal_bytes_max: u64,
    /// Retains flushed segments up to half the budget, for lagging replicas and the archive, and keeps
    /// the part that a start replays short.
    pub retains: bool,
    /// Idle time after which an empty frame covers the last one.
    pub idle_frame_after: Duration,
    /// Interval at which it then writes further empty frames.
    pub idle_frame_every: Duration,
    /// Encrypts the WAL and the page file. A shard has keys from its first start on, or never.
    pub keys: Option<DataKeys>,
}

impl WalConfig {
    /// The production configuration for the given segment size and WAL budget.
    pub fn new(segment_bytes: u64, wal_bytes_max: u64) -> Self {
        assert!(segment_bytes >= SEGMENT_BYTES_MIN, "a segment must hold the largest item");
        WalConfig {
            segment_bytes,
            frame_bytes: FRAME_BYTES,
            frame_bytes_max: FRAME_BYTES_MAX,
            writes_in_flight_max: WRITES_IN_FLIGHT_MAX,
            gathered_bytes_min: GATHERED_BYTES_MIN,
            frames_queued_max: FRAMES_QUEUED_MAX,
            wal_bytes_max,
            retains: true,
            idle_frame_after: Duration::from_millis(10),
            idle_frame_every: Duration::from_secs(1),
            keys: None,
        }
    }

    #[inline]
    pub(crate) fn layout(&self) -> BlockLayout {
        BlockLayout::of(self.keys.is_some())
    }

    /// Space reserved in the last segment so that partitions can still be dropped.
    pub(crate) fn reserve_bytes(&self) -> usize {
        let eighth = usize::try_from(self.segment_bytes / 8).unwrap_or(usize::MAX);
        eighth.clamp(5 * BLOCK_BYTES, 64 * BLOCK_BYTES).next_multiple_of(BLOCK_BYTES)
    }

    /// Number of segments that fit into the budget.
    pub(crate) fn files_max(&self) -> usize {
        usize::try_from(self.wal_bytes_max / self.segment_bytes).unwrap_or(usize::MAX)
    }

    pub(crate) fn check(&self) -> Result<(), OpenError> {
        let block = BLOCK_BYTES as u64;
        let is_aligned = |bytes: u64| bytes != 0 && bytes.is_multiple_of(block);
        let frame_bytes = self.frame_bytes as u64;
        let frame_bytes_max = self.frame_bytes_max as u64;
        for (holds, reason) in [
            (
                is_aligned(self.segment_bytes) && is_aligned(frame_bytes) && is_aligned(frame_bytes_max),
                "sizes must be multiples of 4096",
            ),
            (self.segment_bytes <= u64::from(u32::MAX), "a segment must be smaller than 4 GiB"),
            (frame_bytes <= frame_bytes_max, "the maximum frame size must be at least the normal frame size"),
            (
                self.frame_bytes_max <= FRAME_BYTES_MAX,
                "the maximum frame size must not exceed what readers accept",
            ),
            (
                self.layout().stored_bytes(self.frame_bytes_max) as u64 + 2 * block <= self.segment_bytes,
                "a segment must fit the largest frame and two empty ones",
            ),
            (
                (1..=WRITES_IN_FLIGHT_MAX).contains(&self.writes_in_flight_max),
                "the number of writes in flight must be one or two",
            ),
            (self.files_max() >= 2, "the WAL size limit must be at least two segments"),
            (
                !self.idle_frame_after.is_zero() && !self.idle_frame_every.is_zero(),
                "the idle frame interval must be above 0",
            ),
        ] {
            if !holds {
                return Err(OpenError::Config { reason });
            }
        }
        Ok(())
    }
}

/// Bytes of a frame that holds one entry with one put of `key_bytes` and `image_bytes`.
pub const fn entry_frame_bytes(key_bytes: usize, image_bytes: usize) -> usize {
    let payload_bytes = OPERATIONS_HEADER_BYTES + OPERATION_HEADER_BYTES + key_bytes + image_bytes;
    (FRAME_HEADER_BYTES + record_bytes(payload_bytes)).next_multiple_of(BLOCK_BYTES)
}
