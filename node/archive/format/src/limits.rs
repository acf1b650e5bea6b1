//! All archive limits, with their units.

use std::time::Duration;

/// Largest log object, unless a single entry is larger.
pub const LOG_BYTES_MAX: usize = 1024 * 1024;
/// A snapshot part ends with the item that brings it to this size.
pub const PART_BYTES: usize = 8 * 1024 * 1024;
/// Maximum size of a page of rebuilt items, unless a single item is larger.
pub const PAGE_BYTES: usize = 1024 * 1024;
/// Maximum queued pages per rebuild.
pub const PAGES_WAITING_MAX: usize = 4;

/// Concurrent uploads per node.
pub const PUTS_MAX: usize = 16;
/// Concurrent downloads per node.
pub const GETS_MAX: usize = 16;
/// A node with this many shards runs two background rebuilds at a time, and a smaller one runs one. One more rebuild is
/// reserved for restores.
pub const SHARDS_FOR_TWO_REBUILDS: u16 = 16;
/// The share of one CPU that a background rebuild may use, for each shard of the node.
pub const REBUILD_CPU_PERCENT_PER_SHARD: u64 = 12;
/// The same on the smallest nodes.
pub const REBUILD_CPU_PERCENT_MIN: u64 = 25;
/// Object bytes in flight per node.
pub const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Memory per rebuild for the newest images. The rest spills to disk.
pub const REBUILD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// List requests per second during GC.
pub const GC_LISTS_PER_SECOND: u64 = 10;
/// How long an object store request is retried.
pub const RETRY_FOR: Duration = Duration::from_secs(30);

/// Interval at which a core polls its WAL for entries to upload.
pub const POLL_EVERY: Duration = Duration::from_secs(10);
/// WAL bytes read before due uploads are sent.
pub const READ_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Memory per core for records awaiting upload. As much again may be kept for reuse.
pub const BUFFER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory per core for reusable object buffers.
pub const OBJECT_POOL_BYTES_MAX: usize = 4 * LOG_BYTES_MAX;
/// Memory per core for the newest WAL records. An archiver that lags further reads from disk.
pub const TAIL_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Partitions that a core processes concurrently.
pub const PARTITIONS_AT_ONCE: usize = 64;
/// How long an archive command blocks before it returns its progress instead.
pub const COMMAND_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a shard waits for urgent uploads before it responds to a survey.
pub const SURVEY_WAIT: Duration = Duration::from_secs(1);
/// Holes that a shard reports in one survey.
pub const HOLES_REPORTED_MAX: usize = 256;
/// Samples of a partition that await their upload. More would make its restorable time more exact.
pub const SAMPLES_PENDING_MAX: usize = 16;
/// How long a comparison waits for its entries to be archived.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a restore retries when objects are missing or corrupt.
pub const CORRUPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it retries when the store denies access.
pub const DENIED_TIMEOUT: Duration = Duration::from_secs(60);
/// How long it waits for the outcome of an open transaction to be archived, or for the local shard.
pub const MISSING_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Delay before such a restore is retried.
pub const LOAD_RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long it keeps retrying without the command being repeated.
pub const ABANDON_AFTER: Duration = Duration::from_secs(60);

/// How far a watermark stays behind the wall clock: the clock offset that it tolerates when leadership moves.
pub const WATERMARK_CLOCK_MARGIN: Duration = Duration::from_millis(500);
/// A partition that takes longer to close a time is left to the next scan.
pub const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shard keeps the watermark of a partition that has left it.
pub const WATERMARK_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// A new snapshot is taken once the log since the last one is as large as the content, and at least this large.
pub const SNAPSHOT_LOG_BYTES: u64 = 64 * 1024 * 1024;
/// Or when it has this many objects.
pub const SNAPSHOT_LOG_OBJECTS: u64 = 1000;
/// Each partition's thresholds differ from these by up to 1/N, so that evenly loaded partitions are not due together.
pub const SNAPSHOT_SPREAD_PART: u64 = 4;
/// At this multiple of a threshold, rebuilds are falling behind, and the CPU limit no longer applies.
pub const SNAPSHOT_OVERDUE_FACTOR: u64 = 2;
/// Age at which a child partition gets its own snapshot, so that it stops depending on its parent even if rarely
/// written.
pub const CHILD_SNAPSHOT_AGE: Duration = Duration::from_secs(24 * 3600);
/// Concurrent snapshots of local replicas per core. Each holds one part in memory.
pub const SNAPSHOTS_MAX: usize = 4;
/// Snapshots from the archive that a core has in the node's queue.
pub const SNAPSHOTS_REQUESTED_MAX: usize = 2;
/// Bytes of content that a core reads at a time.
pub const CONTENT_PAGE_BYTES: usize = 256 * 1024;
/// Consistency points per core at which replicas agreed and that await comparison with the archive.
pub const CHECKS_QUEUED_MAX: usize = 1000;
/// Key ranges reported per comparison.
pub const RANGES_MAX: usize = 100;

/// Retention of parts without a manifest, by the store's clock.
pub const PARTS_TTL: Duration = Duration::from_secs(2 * 24 * 3600);
/// Retention of content replaced by a repair, by the store's clock.
pub const REPLACED_TTL: Duration = Duration::from_secs(7 * 24 * 3600);

const _: () = assert!(LOG_BYTES_MAX < BODY_BYTES_MAX && PART_BYTES < BODY_BYTES_MAX);
const _: () = assert!(LOG_BYTES_MAX < BUFFER_BYTES_MAX, "an object can be full before records are dropped");
const _: () = assert!(COMMAND_TIMEOUT.as_millis() < 2000, "a call between cores has two seconds");
