//! Mutants of this crate, which the simulator and tests enable one at a time
//! ([`Runtime::errs`](evenkeel_host::Runtime::errs)).

use evenkeel_host::Mistake;

/// An index receives a right child's changes before it has the parent's.
pub const CHILD_READ_EARLY: Mistake = Mistake("changes: a half is followed before the whole is through");
/// Backfilled items overtake earlier changes.
pub const REFILL_BESIDE_FEED: Mistake = Mistake("changes: a new index is filled past the feed");
/// An index is reported as backfilled as soon as the scan ends.
pub const FILLED_TOO_SOON: Mistake =
    Mistake("changes: an index is filled before it has all that was read for it");
/// Changes are trimmed before an index has them.
pub const TRIMMED_EARLY: Mistake = Mistake("changes: a feed is trimmed before every index has it");
/// Prepared writes are discarded while the transaction may still commit.
pub const CANCELLED_WITHOUT_LEDGER: Mistake =
    Mistake("changes: a transaction is cancelled without its ledger row");
/// A ledger row expires before all participants have finished.
pub const LEDGER_ROW_DROPPED: Mistake =
    Mistake("changes: a ledger row expires with its transaction unfinished");
/// Recovery deletes the row of a transaction that it cancels.
pub const CANCELLED_ROW_DELETED: Mistake = Mistake("changes: the row of a cancelled transaction is deleted");
/// An index is identified by name only.
pub const INDEX_BY_NAME: Mistake = Mistake("changes: rows go to a later index of the same name");
