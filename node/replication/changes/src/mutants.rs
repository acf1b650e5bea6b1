//! Mutants of this crate, which the simulator and tests enable one at a time
//! ([`Runtime::mutant_enabled`](evenkeel_host::Runtime::mutant_enabled)).

use evenkeel_host::Mutant;

/// An index receives a right child's changes before it has the parent's.
pub const CHILD_READ_EARLY: Mutant = Mutant("changes: a half is followed before the whole is through");
/// Backfilled items overtake earlier changes.
pub const REFILL_BESIDE_FEED: Mutant = Mutant("changes: a new index is filled past the feed");
/// An index is reported as backfilled as soon as the scan ends.
pub const FILLED_TOO_SOON: Mutant =
    Mutant("changes: an index is filled before it has all that was read for it");
/// Changes are trimmed before an index has them.
pub const TRIMMED_EARLY: Mutant = Mutant("changes: a feed is trimmed before every index has it");
/// Prepared writes are discarded while the transaction may still commit.
pub const CANCELLED_WITHOUT_LEDGER: Mutant =
    Mutant("changes: a transaction is cancelled without its ledger row");
/// A ledger row expires before all participants have finished.
pub const LEDGER_ROW_DROPPED: Mutant =
    Mutant("changes: a ledger row expires with its transaction unfinished");
/// Recovery deletes the row of a transaction that it cancels.
pub const CANCELLED_ROW_DELETED: Mutant = Mutant("changes: the row of a cancelled transaction is deleted");
/// An index is identified by name only.
pub const INDEX_BY_NAME: Mutant = Mutant("changes: rows go to a later index of the same name");
/// A full index must take every put, even if its item is gone.
pub const OBSOLETE_PUTS_SENT: Mutant = Mutant("changes: a full index is sent the puts of deleted items");
/// A full index gets no deletes until it has taken the puts before them.
pub const DELETES_WAIT_BEHIND_PUTS: Mutant =
    Mutant("changes: deletes wait behind the puts that a full index rejects");
