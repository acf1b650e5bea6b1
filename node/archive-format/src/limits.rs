//! Every limit of archives, with its unit.

use std::time::Duration;

/// Largest log object, unless a single entry is larger. A core does nothing else while it makes one.
pub const LOG_BYTES_MAX: usize = 1024 * 1024;
/// A part of a base ends with the item that gives it this many bytes.
pub const PART_BYTES: usize = 8 * 1024 * 1024;
/// Most bytes of one page of items that a rebuild gives out, unless a single item is larger.
pub const PAGE_BYTES: usize = 1024 * 1024;
/// Pages of a rebuild that wait to be taken.
pub const PAGES_WAITING_MAX: usize = 4;

/// Objects that a node stores at the same time.
pub const PUTS_MAX: usize = 16;
/// Objects that a node reads at the same time.
pub const GETS_MAX: usize = 16;
/// Contents that a node rebuilds at the same time.
pub const REBUILDS_MAX: usize = 2;
/// Bytes of all objects that a node is storing or reading.
pub const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory of one rebuild for the newest images. What does not fit goes to the disk.
pub const REBUILD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Calls for names a second while old objects are looked for.
pub const TIDY_LISTS_PER_SECOND: u64 = 10;
/// How long a call of the object store is tried again.
pub const TRIED_FOR: Duration = Duration::from_secs(30);

/// Interval at which a core looks whether its log has something to be sent.
pub const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Bytes of the log that are read before what is due is sent.
pub const READ_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Memory of a core for records that are to be sent. As much again may be kept for those to come.
pub const KEPT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory of objects that were sent, which a core keeps for the next ones.
pub const OBJECT_ROOM_BYTES_MAX: usize = 4 * LOG_BYTES_MAX;
/// Memory of a core for the newest records of its log. They are read from the disk if the archiver is further behind.
pub const FRESH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Partitions of a core that are seen to at the same time.
pub const PARTITIONS_AT_ONCE: usize = 64;
/// How long whoever gives an order waits for its end before it is told how far that is.
pub const ORDER_PATIENCE: Duration = Duration::from_millis(1500);
/// How long a comparison with the archive waits until that has what is to be compared.
pub const SENT_PATIENCE: Duration = Duration::from_secs(120);
/// How long a restore retries when objects are missing or corrupt.
pub const BROKEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it retries when the store denies access.
pub const REFUSED_TIMEOUT: Duration = Duration::from_secs(60);
/// How long it waits for the outcome of an open transaction to be archived, or for the local shard.
pub const LACKING_PATIENCE: Duration = Duration::from_secs(15 * 60);
/// Pause before such a partition tries it again.
pub const LOAD_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// How long it tries without hearing that it is still wanted.
pub const ORDERED_WITHIN: Duration = Duration::from_secs(60);

/// How far a watermark stays behind the wall clock: the clock offset that it tolerates when leadership moves.
pub const WATERMARK_CLOCK_MARGIN: Duration = Duration::from_millis(500);
/// How long a shard keeps the watermark of a partition that has left it.
pub const WATERMARK_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// A new base is made when the log behind the last one is as long as the content, but not before it has this many bytes.
pub const BASE_AFTER_BYTES: u64 = 64 * 1024 * 1024;
/// Or when it has this many objects.
pub const BASE_AFTER_OBJECTS: usize = 1000;
/// How long a half of a partition that was split is rebuilt from what the whole held. With a base of its own it can do without
/// the whole, even if it is hardly ever written to.
pub const HALF_BASE_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Bases that a core makes at the same time. Each has a part in memory.
pub const BASES_AT_ONCE: usize = 4;
/// Bytes of content that a core reads at a time.
pub const CONTENT_PAGE_BYTES: usize = 256 * 1024;
/// Marks of a core at which copies agreed and that wait to be compared with the archive.
pub const MARKS_WAITING_MAX: usize = 1000;
/// Ranges of keys that one comparison names.
pub const RANGES_MAX: usize = 100;

/// How long parts without a manifest stay, by the store's clock.
pub const PARTS_KEPT: Duration = Duration::from_secs(2 * 24 * 3600);
/// How long content that a repair has replaced stays, by the store's clock.
pub const REPLACED_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

const _: () = assert!(LOG_BYTES_MAX < BODY_BYTES_MAX && PART_BYTES < BODY_BYTES_MAX);
const _: () = assert!(LOG_BYTES_MAX < KEPT_BYTES_MAX, "an object can be full before records are dropped");
const _: () = assert!(ORDER_PATIENCE.as_millis() < 2000, "a call between cores has two seconds");
