//! What goes into the engine and comes out of it.

use crate::{
    limits::FIRST_PAGE_FILE_BYTES,
    partition::Missing,
    space::PagesConfig,
    tree::Limits,
    wal::{
        Gap, WalConfig,
        record::{RecordHeader, RecordKind, entry_checksum},
    },
};
use evenkeel_host::FileId;
use evenkeel_model::{Ballot, ClusterId, Generation, NodeId, PartitionId, Place, ShardId, Slot, Timestamp};
use smallvec::SmallVec;
use std::rc::Rc;

pub use evenkeel_record::{Operation, Position};

/// How a shard's engine is set up.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// The cluster; files of another one are refused.
    pub cluster: ClusterId,
    /// The node; files of another one are refused.
    pub node: NodeId,
    /// The shard; files of another one are refused.
    pub shard: ShardId,
    /// The log.
    pub wal: WalConfig,
    /// Memory budget of all in-memory tables together. It also covers recent entries that partitions keep for others to
    /// catch up by, and what their owners [remember](crate::Engine::remember).
    pub table_bytes_max: u64,
    /// The page file and its cache.
    pub pages: PageSettings,
    /// How long recovery keeps applied entries with a note for their owner, measured by the entries' own timestamps.
    pub notes_ns: u64,
    /// How much of the log may stay for a reader ([`Engine::hold_log`](crate::Engine::hold_log)), at most a quarter of
    /// its budget. With 0 none does.
    pub held_log_bytes: u64,
}

/// How the trees of a shard are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSettings {
    /// The page file grows by this much, a multiple of 4096 above 256 KiB.
    pub step_bytes: u64,
    /// Maximum size of the page file.
    pub bytes_max: u64,
    /// Memory of the page cache.
    pub cache_bytes: u64,
    /// How large pages are.
    pub limits: Limits,
}

impl EngineConfig {
    /// A small engine in cluster 1, as tests open it on a disk in memory.
    pub fn small(place: Place, notes_ns: u64) -> EngineConfig {
        EngineConfig {
            cluster: ClusterId(1),
            node: place.node,
            shard: place.shard,
            wal: WalConfig::new(8 << 20, 64 << 20),
            table_bytes_max: 1 << 20,
            pages: PageSettings {
                step_bytes: 1 << 20,
                bytes_max: 1 << 30,
                cache_bytes: 1 << 20,
                limits: Limits { leaf_bytes: 4096, inner_bytes: 4096 },
            },
            notes_ns,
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

/// What was found in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// The partitions, by rising id.
    pub partitions: Vec<RecoveredPartition>,
    /// Frames read.
    pub frames: u64,
    /// Entries read, those of dropped partitions included.
    pub entries: u64,
    /// Bytes of log read.
    pub bytes: u64,
    /// The unacknowledged tail that was cut, if there was one.
    pub cut: Option<Cut>,
    /// Number of this start of the log, greater than those of all earlier starts.
    pub life: u32,
    /// Acknowledged parts of the log that are lost; empty unless the log was [salvaged](crate::Engine::salvage).
    pub gaps: Vec<Gap>,
    /// This shard may have held partitions of which no trace is left.
    pub is_forgetful: bool,
}

/// A tail of the log that was being written when the process or machine stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// Where the first broken frame stands.
    pub file: FileId,
    /// Its offset in the file.
    pub offset: u64,
    /// Its sequence; the next run writes this sequence again.
    pub frame_sequence: u64,
    /// Whole frames behind it, which were not acknowledged either.
    pub frames_whole: u64,
}

/// A partition as the log describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredPartition {
    /// Which partition.
    pub id: PartitionId,
    /// Its life.
    pub generation: Generation,
    /// What [`Engine::create_partition`](crate::Engine::create_partition) was given.
    pub meta: Vec<u8>,
    /// The last slot in the log.
    pub last_slot: Slot,
    /// The greatest timestamp in the log.
    pub last_timestamp: Timestamp,
    /// The greatest ballot in it.
    pub promised: Ballot,
    /// The log says that entries up to here are chosen. They are applied.
    pub applied: Position,
    /// The owner's state that came with the last installed snapshot, if there was one.
    pub begun: Option<Vec<u8>>,
    /// The newest applied entry since then for each kind of lasting note, in slot order.
    pub lasting: Vec<Entry>,
    /// Recently applied entries since then with other notes.
    pub noted: Vec<Entry>,
    /// What it has lost of what was acknowledged. Nobody may rely on such a partition, and it may promise nothing.
    /// Everything that is left is applied.
    pub missing: Option<Missing>,
    /// Entries that are not known to be chosen, with their checksums.
    pub pending: Vec<(Entry, u128)>,
}

/// The changes of an entry. Nearly every one has a single change, which lies in the entry itself.
pub type Operations = SmallVec<[Operation; 1]>;

/// The note of an entry. A short one, like that of nearly every write, lies in the entry itself.
pub type NoteBytes = SmallVec<[u8; 48]>;

/// One entry of a partition's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its slot.
    pub slot: Slot,
    /// The ballot it was accepted under.
    pub ballot: Ballot,
    /// When it was made.
    pub timestamp: Timestamp,
    /// What it changes, in order.
    pub operations: Operations,
    /// A note for its owner, beside the changes.
    pub note: NoteBytes,
    /// Whether the note holds the owner's state from here on, until the next lasting note of its kind.
    pub lasting: bool,
    /// Whether the note begins with its kind and the version of its format, a byte each. Those of early programs do
    /// not.
    pub has_kind: bool,
    /// The log was known to be chosen up to here when this entry was written. Where only the log is kept, less may be
    /// said: recovery applies that much, which lets it go. Not part of the entry's identity.
    pub chosen: Slot,
}

impl Entry {
    /// The chained checksum of this entry when it follows one with the checksum `previous`. It identifies the entry;
    /// neither ballot nor `chosen` change it.
    pub fn checksum(&self, partition: PartitionId, generation: Generation, previous: u128) -> u128 {
        entry_checksum(&self.header(partition, generation), previous, &self.operations, &self.note)
    }

    /// The kind of the note; `None` if the note does not give one.
    pub(crate) fn kind(&self) -> Option<u8> {
        self.note.first().copied().filter(|_| self.has_kind)
    }

    pub(crate) fn header(&self, partition: PartitionId, generation: Generation) -> RecordHeader {
        RecordHeader {
            partition,
            generation,
            kind: RecordKind::Entry,
            lasting: self.lasting,
            has_kind: self.has_kind,
            again: false,
            ballot: self.ballot,
            slot: self.slot,
            chosen: self.chosen,
            timestamp: self.timestamp,
        }
    }
}

/// The newest image of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Newest {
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

/// What a partition holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Items.
    pub items: u64,
    /// Their sizes, as stored items name them in their headers.
    pub bytes: u64,
}

/// The key and the image of an item, shared with the table.
pub type KeyAndImage = (Rc<[u8]>, Rc<[u8]>);

/// A page of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Keys and images, in the order asked for.
    pub items: Vec<KeyAndImage>,
    /// Whether the range holds more items behind the last one of this page.
    pub more: bool,
}

/// Counters of an engine. They count since its start, unless they describe the present state.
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
    /// Highest frame sequence known durable.
    pub frame_durable: u64,
    /// Frames behind the last one that a later frame confirms as durable. If these are damaged, it cannot be told
    /// whether they were ever acknowledged. Zero once an idle log has covered them.
    pub frames_uncovered: u64,
    /// Frames being written now.
    pub writes_in_flight: u64,
    /// Frames waiting or being built now.
    pub frames_queued: u64,
    /// Bytes of the segments in use now.
    pub wal_bytes: u64,
    /// The log's budget.
    pub wal_bytes_max: u64,
    /// Segments in use now.
    pub segments_live: u64,
    /// Segments ready to be used now.
    pub segments_free: u64,
    /// Segments written over since the start.
    pub segments_recycled: u64,
    /// Bytes that all items will take once everything appended is applied.
    pub table_bytes: u64,
    /// Items in the tables now, deletions that hide older items included.
    pub table_items: u64,
    /// Bytes of entries appended and not yet applied.
    pub pending_bytes: u64,
    /// The tables' budget.
    pub table_bytes_max: u64,
    /// Memory of applied entries that are kept for others to catch up by.
    pub recent_bytes: u64,
    /// Entries read back from the log for others that lacked them.
    pub entries_read_back: u64,
    /// Memory that owners use to remember things about their partitions.
    pub remembered_bytes: u64,
    /// Partitions here now.
    pub partitions: u64,
    /// Appends refused because the tables were full.
    pub refused_table_full: u64,
    /// Appends refused because the log was full.
    pub refused_log_full: u64,
    /// Appends refused because the disk was full.
    pub refused_disk_full: u64,
    /// Appends refused because the queue was full.
    pub refused_busy: u64,
    /// Appends refused because little memory or log was left and their partition used more than its share.
    pub refused_above_share: u64,
}
