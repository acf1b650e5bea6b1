//! Archive mutants, which the simulator enables one at a time ([`Runtime::errs`]). A clean simulation proves little
//! unless each of these is caught.
//!
//! [`Runtime::errs`]: evenkeel_host::Runtime::errs

use evenkeel_host::Mistake;

/// Accepted entries are uploaded before they are chosen.
pub const UNCHOSEN_SENT: Mistake = Mistake("archive: an entry is sent before it is chosen");
/// Overwriting a slot does not discard its old entry and those after it.
pub const RIVAL_KEPT: Mistake = Mistake("archive: an entry stays behind one that has taken its slot");
/// An upload starts one entry late.
pub const ENTRY_LEFT_OUT: Mistake = Mistake("archive: an entry between two objects is left out");
/// The WAL is released before the object store acknowledges the upload.
pub const LET_GO_EARLY: Mistake = Mistake("archive: the log is let go before the object is stored");
/// A child partition is rebuilt without its parent's content.
pub const PARENT_FORGOTTEN: Mistake = Mistake("archive: a half is rebuilt without what the whole held");
/// An unverified snapshot of one replica is used as the reference for the others.
pub const UNCONFIRMED_TRUSTED: Mistake = Mistake("archive: a base that nothing has confirmed is a judge");
/// A parent's objects are deleted while a child still needs them.
pub const PARENT_TIDIED: Mistake =
    Mistake("archive: a split partition is deleted before its halves can do without");
