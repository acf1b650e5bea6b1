//! The engine's configuration, argument and result types.

use crate::entry::Entry;
use crate::wal::recovery::TornTail;
use crate::{
    limits::FIRST_PAGE_FILE_BYTES,
    partition::Missing,
    space::PagesConfig,
    tree::Limits,
    wal::{Gap, WalConfig},
};
use evenkeel_model::{
    Ballot, ClusterId, Generation, NodeId, PartitionId, ShardAddr, ShardId, Slot, Timestamp,
};
use std::rc::Rc;

pub use evenkeel_model::log::{Operation, Position};

#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// The cluster; other clusters' files are rejected.
    pub cluster: ClusterId,
    /// The node; other nodes' files are rejected.
    pub node: NodeId,
    /// The shard; other shards' files are rejected.
    pub shard: ShardId,
    pub wal: WalConfig,
    /// Memory budget of all memtables. It also covers entries cached for follower catch-up and the caller's state
    /// charged through [`charge_state_bytes`](crate::Engine::charge_state_bytes).
    pub memtable_bytes_max: u64,
    /// The page file and its cache.
    pub pages: PageSettings,
    /// How long recovery retains applied entries with metadata for the caller, by entry timestamps.
    pub metadata_ns: u64,
    /// Removes the operations that the caller will not need from such an entry. They would outlive a flush.
    pub shrink_recent: fn(&mut Entry),
    /// Maximum WAL size retained for a tailing reader (`WalReader::hold_log`), capped at a
    /// quarter of the WAL budget. 0 disables retention.
    pub held_log_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSettings {
    /// The page file grows by this much, a multiple of 4096 above 256 KiB.
    pub step_bytes: u64,
    /// Maximum size of the page file.
    pub bytes_max: u64,
    pub cache_bytes: u64,
    /// Page sizes.
    pub limits: Limits,
}

impl EngineConfig {
    /// A small engine in cluster 1, as tests open it on a disk in memory.
    pub fn small(addr: ShardAddr, metadata_ns: u64) -> EngineConfig {
        EngineConfig {
            cluster: ClusterId(1),
            node: addr.node,
            shard: addr.shard,
            wal: WalConfig::new(8 << 20, 64 << 20),
            memtable_bytes_max: 1 << 20,
            pages: PageSettings {
                step_bytes: 1 << 20,
                bytes_max: 1 << 30,
                cache_bytes: 1 << 20,
                limits: Limits::SMALL,
            },
            metadata_ns,
            shrink_recent: |_| (),
            held_log_bytes: 0,
        }
    }

    pub(crate) fn pages(&self) -> PagesConfig {
        let PageSettings { step_bytes, bytes_max, cache_bytes, .. } = self.pages;
        let EngineConfig { cluster, node, shard, .. } = *self;
        let first_bytes = step_bytes.min(FIRST_PAGE_FILE_BYTES);
        PagesConfig { cluster, node, shard, first_bytes, step_bytes, bytes_max, cache_bytes }
    }
}

/// The result of WAL recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The partitions, by ascending id.
    pub partitions: Vec<RecoveredPartition>,
    /// Frames read.
    pub frames: u64,
    /// Entries read, those of dropped partitions included.
    pub entries: u64,
    /// WAL bytes read.
    pub bytes: u64,
    /// The unacknowledged tail that was truncated, if any.
    pub torn_tail: Option<TornTail>,
    /// The incarnation number, higher than that of any earlier start.
    pub incarnation: u32,
    /// Lost ranges of acknowledged frames; empty unless the WAL was [salvaged](crate::Engine::salvage).
    pub gaps: Vec<Gap>,
    /// This shard may have lost entire partitions without a trace.
    pub may_lack_replicas: bool,
    /// Memtable bytes that were flushed during the replay, because they exceeded the budget.
    pub flushed_bytes: u64,
    /// The partitions whose trees those flushes have changed, by ascending id.
    pub flushed_partitions: Vec<PartitionId>,
    /// The largest size of all memtables together during the replay.
    pub memtable_bytes_peak: u64,
}

/// A partition's recovered state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredPartition {
    pub id: PartitionId,
    pub generation: Generation,
    /// What [`Engine::create_partition`](crate::Engine::create_partition) was given.
    pub meta: Vec<u8>,
    /// The last slot in the log.
    pub last_slot: Slot,
    /// The greatest timestamp in the log.
    pub last_timestamp: Timestamp,
    /// The greatest ballot in it.
    pub promised: Ballot,
    /// The last entry that the WAL marks as chosen. Entries up to it are applied.
    pub applied: Position,
    /// The caller's state from the last installed snapshot, if any.
    pub begun: Option<Vec<u8>>,
    /// The newest applied entry since then for each kind of lasting metadata, in slot order.
    pub lasting: Vec<Entry>,
    /// Recently applied entries since then with other metadata.
    pub recent: Vec<Entry>,
    /// Acknowledged data that was lost. Such a replica must not be trusted or make promises. All remaining entries are
    /// applied.
    pub missing: Option<Missing>,
    /// Entries that are not known to be chosen, with their checksums.
    pub pending: Vec<(Entry, u128)>,
}

/// The newest image of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatestImage {
    /// The image, if there is one.
    pub image: Option<Rc<[u8]>>,
    /// The entry that wrote this image, if it is not applied yet.
    pub pending: Option<Slot>,
}

/// A range of keys to read, one page at a time.
#[derive(Clone, Debug)]
pub struct RangeQuery {
    /// First key, inclusive.
    pub lower: Vec<u8>,
    /// End, exclusive; `None` for the end of the partition.
    pub upper: Option<Vec<u8>>,
    /// Whether to read from the end to the beginning.
    pub reverse: bool,
    /// Maximum number of items of a page.
    pub items_max: usize,
    /// The page ends with the item that brings the total size to this many bytes or more, counted by the sizes in the
    /// headers of stored items. It also ends with the item that reaches `PAGE_MEMORY_BYTES_MAX` in memory.
    pub bytes_max: usize,
}

/// A partition's item count and size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub items: u64,
    /// Total size, as recorded in the item headers.
    pub bytes: u64,
}

/// An item's key and image, shared with the memtable.
pub type KeyAndImage = (Rc<[u8]>, Rc<[u8]>);

/// A page of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Keys and images, in the order asked for.
    pub items: Vec<KeyAndImage>,
    /// Whether the range has more items after this page.
    pub more: bool,
}

/// Engine counters (since startup) and gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStatistics {
    /// Frames submitted.
    pub frames: u64,
    /// Frames submitted without records.
    pub frames_empty: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes submitted, padding included.
    pub frame_bytes: u64,
    /// Bytes of the empty frame that an idle WAL writes again in place.
    pub rewritten_bytes: u64,
    /// Highest frame sequence known durable.
    pub frame_durable: u64,
    /// Frames not yet confirmed durable by a later frame. Corruption in them looks like a torn write. Zero once an idle
    /// WAL has written its covering frame.
    pub frames_uncovered: u64,
    /// Frames being written now.
    pub writes_in_flight: u64,
    /// Frames waiting or being built now.
    pub frames_queued: u64,
    /// Bytes of the segments in use now.
    pub wal_bytes: u64,
    pub wal_bytes_max: u64,
    /// Segments in use now.
    pub segments_live: u64,
    /// Segments ready to be used now.
    pub segments_free: u64,
    /// Segments recycled since startup.
    pub segments_recycled: u64,
    /// Memtable bytes once all pending entries are applied.
    pub memtable_bytes: u64,
    /// Current memtable entries, including tombstones.
    pub memtable_items: u64,
    /// Bytes of entries appended and not yet applied.
    pub pending_bytes: u64,
    /// The memtable budget.
    pub memtable_bytes_max: u64,
    /// Memory of applied entries cached for follower catch-up.
    pub recent_bytes: u64,
    /// Entries read back from the WAL for lagging replicas.
    pub entries_read_back: u64,
    /// WAL bytes read to find and load them.
    pub bytes_read_back: u64,
    /// Memory charged for the caller's per-partition state.
    pub remembered_bytes: u64,
    /// WAL bytes that recovery read from the device.
    pub startup_read_bytes: u64,
    /// Bytes of the manifests and manifest deltas written.
    pub checkpoint_bytes: u64,
    /// Bytes of released pages that are not free yet.
    pub pinned_bytes: u64,
    /// Bytes of the holes in the page file.
    pub returned_bytes: u64,
    /// Partitions here now.
    pub partitions: u64,
    pub refused_memtable_full: u64,
    pub refused_log_full: u64,
    pub refused_disk_full: u64,
    pub refused_busy: u64,
    /// Appends rejected because memory or WAL space was low and the partition exceeded its share.
    pub refused_above_share: u64,
}
