//! Mutants of this crate, which the simulator enables one at a time
//! ([`Runtime::mutant_enabled`](evenkeel_host::Runtime::mutant_enabled)).

use evenkeel_host::Mutant;

/// A resync sends only live items, so missed deletes are lost.
pub const RESYNC_SKIPS_TOMBSTONES: Mutant = Mutant("regions: a resync skips tombstones");
/// A partition drops its overflowing backlog instead of requesting a resync round.
pub const BACKLOG_DROPPED_WITHOUT_ROUND: Mutant =
    Mutant("regions: a backlog is dropped without a resync round");
/// Writes in flight count as differences.
pub const VERIFY_INCLUDES_NEWER: Mutant =
    Mutant("regions: verification compares keys newer than the horizon");
/// A full region gets no tombstones until it has taken the puts before them.
pub const TOMBSTONES_WAIT_BEHIND_PUTS: Mutant =
    Mutant("regions: tombstones wait behind the puts that a full region rejects");
