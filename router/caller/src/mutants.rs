//! Mutants that the simulator enables one at a time, to prove that its checkers catch them.

use evenkeel_host::Mutant;

/// The load on metadata servers then depends on the clients' caches.
pub const HIT_NOT_ASKED: Mutant = Mutant("client: an operation whose route is cached is not looked up");
/// The write can be applied twice.
pub const RESENT_AS_NEW: Mutant = Mutant("client: a write of unknown outcome is resent with a new token");
/// A write that was applied can be reported as not applied.
pub const LOST_WRITE_REPORTED_FAILED: Mutant =
    Mutant("client: a write whose reply is lost counts as not sent");
/// One partition commits before the ledger has the decision.
pub const FINISHED_BEFORE_DECIDED: Mutant = Mutant("client: a transaction is finished before it is decided");
/// An earlier attempt can commit after its retry was cancelled.
pub const CANCELLATION_NOT_FINAL: Mutant = Mutant("client: the cancellation of a retry is not final");
/// Recovery deletes the row without finishing the transaction.
pub const PARTICIPANTS_NOT_RECORDED: Mutant =
    Mutant("client: a spare ledger row is committed without participants");
/// If the row was lost instead, recovery aborts the participants that the coordinator has not reached.
pub const MISSING_ROW_COMMITS: Mutant = Mutant("client: a missing ledger row counts as a commit");
/// One transaction's decision then counts for another.
pub const SPARE_ROW_REUSED: Mutant = Mutant("client: a spare ledger row serves several transactions");
/// Clones of a snapshot then prepare different transactions under one id.
pub const SPARE_ROW_OUTLIVES_SESSION: Mutant =
    Mutant("client: a spare ledger row is used in a later session");
/// Requests in an isolated region wait for their deadlines.
pub const ISOLATION_IGNORED: Mutant = Mutant("client: isolation is never detected");
/// A client that reaches one region fails, although that region's nodes would pass its requests on.
pub const ISOLATED_DESPITE_DETOUR: Mutant =
    Mutant("client: a follower's live leader does not count as contact");
/// A long election of the catalogue fails the requests for all partitions.
pub const ISOLATED_DESPITE_MAJORITY: Mutant =
    Mutant("client: responses from two regions do not count as contact");
