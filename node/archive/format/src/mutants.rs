//! Archive mutants, which the simulator enables one at a time ([`Runtime::mutant_enabled`]). A clean simulation proves little
//! unless each of these is caught.
//!
//! [`Runtime::mutant_enabled`]: evenkeel_host::Runtime::mutant_enabled

use evenkeel_host::Mutant;

/// Accepted entries are uploaded before they are chosen.
pub const UNCHOSEN_SENT: Mutant = Mutant("archive: an entry is sent before it is chosen");
/// Overwriting a slot does not discard its old entry and those after it.
pub const RIVAL_KEPT: Mutant = Mutant("archive: an entry stays behind one that has taken its slot");
/// An upload starts one entry late.
pub const ENTRY_LEFT_OUT: Mutant = Mutant("archive: an entry between two objects is left out");
/// The WAL is released before the object store acknowledges the upload.
pub const WAL_RELEASED_EARLY: Mutant = Mutant("archive: the log is let go before the object is stored");
/// A child partition is rebuilt without its parent's content.
pub const PARENT_FORGOTTEN: Mutant = Mutant("archive: a half is rebuilt without what the whole held");
/// An unverified snapshot of one replica is used as the reference for the others.
pub const UNCONFIRMED_TRUSTED: Mutant = Mutant("archive: a base that nothing has confirmed is a judge");
/// A parent's objects are deleted while a child still needs them.
pub const PARENT_COLLECTED: Mutant =
    Mutant("archive: a split partition is deleted before its halves can do without");

/// A gap starts after the prepare of a transaction whose outcome it has lost.
pub const GAP_IGNORES_PREPARED: Mutant = Mutant("archive: a gap ignores open transactions");
/// A leaving shard reports that it has uploaded everything, without checking.
pub const LEAVES_UNFLUSHED: Mutant = Mutant("archive: a node is drained before its entries are uploaded");
/// A shard denies that it has the entries that another one waits for.
pub const HOLDER_SILENT: Mutant = Mutant("archive: a partition is reseeded while a replica has its entries");
/// A membership change does not count as unfinished while the archive is behind it.
pub const HANDOVER_IGNORED: Mutant =
    Mutant("archive: a replacement is complete before the archive reaches it");
/// A leader that is told of a lost object does not look for its entries on the other shards.
pub const LOSS_NOT_SEARCHED: Mutant =
    Mutant("archive: a lost object is a gap although a replica has its entries");
/// A reseed goes ahead although its hole has been closed since it was found.
pub const CLOSED_HOLE_RESEEDED: Mutant = Mutant("archive: a hole that a snapshot has closed becomes a gap");

/// A cluster that starts writes its timeline without comparing its partitions with it.
pub const TIMELINE_NOT_COMPARED: Mutant = Mutant("archive: a timeline is continued without a comparison");
/// A cluster ignores the claims that a copy of its disks has made.
pub const CLAIMS_IGNORED: Mutant = Mutant("archive: a timeline is continued despite another's claim");
