//! This crate's mutants ([`Runtime::mutant_enabled`](evenkeel_host::Runtime::mutant_enabled)). Each disables one format guarantee, to show
//! that the tests catch it. See `docs/internals/testing.md`.

use evenkeel_host::Mutant;

/// An entry is acknowledged on submission, before it is synced.
pub const ACKNOWLEDGED_UNFLUSHED: Mutant = Mutant("an entry is acknowledged before it is flushed");

/// Every start uses the same session id, so the checksums of its frames do not differ from those of earlier starts.
pub const RUN_LEFT_OUT: Mutant = Mutant("the run is no part of the checksum");

/// A frame is accepted by its sequence alone, ignoring the checksum chain.
pub const CHAIN_IGNORED: Mutant = Mutant("the checksum of the frame before is not compared");

/// Recovery ignores which frames were known to be durable.
pub const DURABLE_FRAME_IGNORED: Mutant = Mutant("the durable mark is ignored");

/// The superblock is written before its manifest and pages are synced.
pub const SUPERBLOCK_FIRST: Mutant = Mutant("the superblock is written before manifest and pages");

/// Only one pair of the superblock's copies is written.
pub const ONE_PAIR: Mutant = Mutant("the superblock is written as one pair");

/// A page is accepted without a comparison with the checksum in its parent.
pub const PAGE_UNCHECKED: Mutant = Mutant("the checksum in the parent is not compared");

/// A snapshot install is reported before its checkpoint is durable.
pub const INSTALLED_UNCOMMITTED: Mutant = Mutant("content is installed before its checkpoint is durable");

/// A flush includes entries applied after its consistency point.
pub const CONSISTENCY_POINT_OVERRUN: Mutant = Mutant("a merge takes in what came behind its mark");

/// A torn tail is treated as corruption.
pub const TORN_TAIL_TAKEN_FOR_DAMAGE: Mutant = Mutant("a torn tail is taken for damage");

/// After a failed append the WAL continues as if a retry had succeeded.
pub const FAILED_APPEND_IGNORED: Mutant = Mutant("a failed flush is retried");

/// Read-back picks the first entry found for each slot, even an overwritten one.
pub const RIVAL_READ_BACK: Mutant = Mutant("what lost its place in the log is read back");

/// Salvage treats partitions as intact although lost frames may have held their records.
pub const GAP_IGNORED: Mutant = Mutant("a gap in the log damages no partition");

/// A range read returns the sibling partition's keys after a split.
pub const CLIP_FORGOTTEN: Mutant = Mutant("a half shows what belongs to the other one");

/// Replay skips split records.
pub const SPLIT_RECORD_IGNORED: Mutant = Mutant("a split is not repeated at a start");

/// A manifest delta does not list the rows that were removed.
pub const REMOVAL_OMITTED: Mutant = Mutant("a manifest delta omits removed rows");

/// After a restart, holes in the page file are allocated without being filled.
pub const HOLES_FORGOTTEN: Mutant = Mutant("a start ignores holes in the page file");

/// A checkpoint lets replay start at the newest segment, whatever is unflushed.
pub const REPLAY_STARTS_LATE: Mutant = Mutant("replay skips segments with unflushed records");

/// A snapshot taken before a split does not hold the pages that the children release.
pub const PIN_LOST_IN_SPLIT: Mutant = Mutant("a split ends the pins of the parent");

/// A checkpoint releases pending entries before their rewritten records are durable.
pub const REWRITE_NOT_AWAITED: Mutant = Mutant("a checkpoint does not wait for rewritten entries");

/// Replay reads the original records of rewritten entries, whose predecessors may be gone.
pub const SUPERSEDED_RECORDS_REPLAYED: Mutant = Mutant("replay reads superseded records");
/// A flush leaves tombstones out of its run.
pub const TOMBSTONE_DROPPED: Mutant = Mutant("a run has no tombstones");
/// Range reads and compactions prefer a key's oldest entry.
pub const RUNS_REORDERED: Mutant = Mutant("older runs hide newer ones");
/// A filter lacks the first key of its leaf.
pub const KEY_NOT_IN_FILTER: Mutant = Mutant("a filter has a false negative");
/// A fold drops its runs after one step.
pub const FOLD_INTERRUPTED: Mutant = Mutant("an unfinished fold drops its runs");
/// Every background job submits its I/O as soon as it can.
pub const BUDGET_IGNORED: Mutant = Mutant("background I/O ignores the drive's budget");
/// All replicas zero-fill a segment as soon as it is wanted.
pub const FILLED_AT_ONCE: Mutant = Mutant("a segment is filled before that is due");
/// Writers run at full speed until the memtables are full.
pub const FLUSH_RATE_IGNORED: Mutant = Mutant("writes are not slowed to the flush rate");
