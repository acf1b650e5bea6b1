//! Every limit of the driver, with its unit, and the relations between them.

use evenkeel_host::BLOCK_BYTES;

/// Memory that glommio pins per executor. Nothing here uses it, so this is the minimum that glommio
/// accepts.
pub const EXECUTOR_MEMORY_BYTES: usize = 64 * 1024;
/// Entries of each of glommio's three rings.
pub const EXECUTOR_RING_ENTRIES: usize = 128;
/// Soft memlock limit that glommio needs to start an executor.
pub const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;
/// Memlock limit that most systems have.
pub const MEMLOCK_BYTES_DEFAULT: u64 = 8 * 1024 * 1024;

/// Time slice of background work. The step that overruns it may take as long again.
pub const SLICE_NS: u64 = 25_000;
/// How often a busy core polls its I/O and timers.
pub const POLL_INTERVAL_NS: u64 = 200_000;
/// Threads per core that read, write and sync pages with the portable backend.
pub const PAGE_IO_THREADS: usize = 4;

/// How often a read is resubmitted after EAGAIN or EINTR: for about 0.1 s, because a request may be waiting.
pub const READ_RESUBMISSIONS_MAX: u32 = 7;
/// The same for a write: for about 30 s, because its failure stops the shard.
pub const WRITE_RESUBMISSIONS_MAX: u32 = 300;
/// The pause before a resubmission doubles up to this.
pub const RESUBMISSION_PAUSE_MS_MAX: u64 = 100;

/// The oldest kernel that Evenkeel is tested on.
pub const KERNEL_MIN: (u32, u32) = (6, 1);
/// File descriptors per core, excluding data files: rings, events, timers, socket.
pub const CORE_FILES: u64 = 32;
/// File descriptors per process, excluding those of its cores.
pub const PROCESS_FILES: u64 = 64;
/// A slower clock read implies a system call.
pub const CLOCK_READING_SLOW_NS: u64 = 250;

/// Submission queue size of a core's ring. Operations are submitted immediately or in small batches, so this does not
/// limit the number in flight.
pub const RING_ENTRIES: u32 = 64;
/// Completion entries of a core's own ring; the kernel keeps further completions in a list.
pub const RING_COMPLETIONS: u32 = 512;
/// Files a core registers with its ring; further files are used by descriptor.
pub const RING_FILES_MAX: u32 = 256;
/// Buffers that a core registers with its ring: one for the frame being built, two for frames being
/// written.
pub const RING_BUFFERS: usize = 3;
/// Size of a registered buffer: the largest WAL frame.
pub const RING_BUFFER_BYTES: usize = 256 * 1024;

/// Memory that the kernel pins for a core: its registered buffers, and those of the executor in each of three rings.
pub const PINNED_BYTES: usize = RING_BUFFERS * RING_BUFFER_BYTES + 3 * EXECUTOR_MEMORY_BYTES;

/// Size of the self-test's file.
pub const SELF_TEST_FILE_BYTES: usize = 256 * 1024;

/// Number of appends that the self-test makes with each strategy.
pub const SELF_TEST_APPENDS: usize = 50;
/// Time after which the self-test decides with the results so far.
pub const SELF_TEST_TIME_MS: u64 = 45;
/// Appends per strategy in the thorough test, which does not block startup.
pub const THOROUGH_TEST_APPENDS: usize = 1000;
/// Time limit of the thorough test.
pub const THOROUGH_TEST_TIME_MS: u64 = 1000;
/// Median sync latency above which a disk counts as slow.
pub const SYNC_SLOW_MS: u64 = 2;
/// Number of wake-ups that the self-test measures.
pub const WAKE_UP_TESTS: usize = 9;
/// Time limit for measuring wake-ups.
pub const WAKE_UP_TEST_TIME_MS: u64 = 25;
/// A median wake-up that takes longer than this causes a warning.
pub const WAKE_UP_SLOW_MS: u64 = 1;

/// Datagrams (or GRO batches) received per system call.
pub const RECEIVE_BATCH: usize = 8;
/// Size of each receive buffer: the largest GRO batch.
pub const RECEIVE_BYTES: usize = 64 * 1024;

const _: () = assert!(RING_BUFFER_BYTES.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(SELF_TEST_FILE_BYTES.is_multiple_of(BLOCK_BYTES));
// All pinned memory of three cores and the executors fits the usual memlock limit, with room for the rings.
const _: () = assert!(3 * PINNED_BYTES as u64 <= MEMLOCK_BYTES_DEFAULT / 2);
const _: () = assert!(RING_COMPLETIONS.is_power_of_two() && RING_COMPLETIONS >= 2 * RING_ENTRIES);
