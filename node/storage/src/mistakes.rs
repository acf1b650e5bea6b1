//! This crate's mutants ([`Runtime::errs`](evenkeel_host::Runtime::errs)). Each disables one format guarantee, to show
//! that the tests catch it. Results are in `docs/internals/engine-proof.md`.

use evenkeel_host::Mistake;

/// An entry is acknowledged on submission, before it is synced.
pub const ACKNOWLEDGED_UNFLUSHED: Mistake = Mistake("an entry is acknowledged before it is flushed");

/// Every start uses the same run, so the checksums of its frames do not differ from those of earlier starts.
pub const RUN_LEFT_OUT: Mistake = Mistake("the run is no part of the checksum");

/// A frame is accepted by its sequence alone, ignoring the checksum chain.
pub const CHAIN_IGNORED: Mistake = Mistake("the checksum of the frame before is not compared");

/// Recovery ignores which frames were known to be durable.
pub const DURABLE_MARK_IGNORED: Mistake = Mistake("the durable mark is ignored");

/// The superblock is written before its manifest and pages are synced.
pub const SUPERBLOCK_FIRST: Mistake = Mistake("the superblock is written before inventory and pages");

/// Only one pair of the superblock's copies is written.
pub const ONE_PAIR: Mistake = Mistake("the superblock is written as one pair");

/// A page is accepted without a comparison with the checksum in its parent.
pub const PAGE_UNCHECKED: Mistake = Mistake("the checksum in the parent is not compared");

/// A snapshot install is reported before its checkpoint is durable.
pub const INSTALLED_UNFLIPPED: Mistake = Mistake("content is installed before a flip is durable");

/// A flush includes entries applied after its consistency point.
pub const MARK_OVERRUN: Mistake = Mistake("a merge takes in what came behind its mark");

/// A torn tail is treated as corruption.
pub const CUT_TAKEN_FOR_DAMAGE: Mistake = Mistake("a torn tail is taken for damage");

/// After a failed append the WAL continues as if a retry had succeeded.
pub const FAILED_APPEND_PASSED_OVER: Mistake = Mistake("a failed flush is retried");

/// Read-back picks the first entry found for each slot, even an overwritten one.
pub const RIVAL_READ_BACK: Mistake = Mistake("what lost its place in the log is read back");

/// Salvage treats partitions as intact although lost frames may have held their records.
pub const GAP_PASSED_OVER: Mistake = Mistake("a gap in the log damages nobody");

/// A range read returns the sibling partition's keys after a split.
pub const CLIP_FORGOTTEN: Mistake = Mistake("a half shows what belongs to the other one");

/// Replay skips split records.
pub const SPLIT_RECORD_IGNORED: Mistake = Mistake("a split is not repeated at a start");
