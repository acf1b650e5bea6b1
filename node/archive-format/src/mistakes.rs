//! Mistakes that could be made with archives, for the simulator to switch on one at a time ([`Runtime::errs`]): a simulator
//! that finds no errors proves little unless it finds each of these.
//!
//! [`Runtime::errs`]: evenkeel_host::Runtime::errs

use evenkeel_host::Mistake;

/// Entries that are only accepted are sent too.
pub const UNCHOSEN_SENT: Mistake = Mistake("archive: an entry is sent before it is chosen");
/// An entry that takes a slot leaves there what was in it, and behind.
pub const RIVAL_KEPT: Mistake = Mistake("archive: an entry stays behind one that has taken its slot");
/// What is sent begins one entry late.
pub const ENTRY_LEFT_OUT: Mistake = Mistake("archive: an entry between two objects is left out");
/// The log goes before the object store has answered.
pub const LET_GO_EARLY: Mistake = Mistake("archive: the log is let go before the object is stored");
/// A half of a split partition begins empty.
pub const PARENT_FORGOTTEN: Mistake = Mistake("archive: a half is rebuilt without what the whole held");
/// A base that goes back to one copy is held against the others.
pub const UNCONFIRMED_TRUSTED: Mistake = Mistake("archive: a base that nothing has confirmed is a judge");
/// Objects of a split partition are deleted while a half still needs them.
pub const PARENT_TIDIED: Mistake =
    Mistake("archive: a split partition is deleted before its halves can do without");
