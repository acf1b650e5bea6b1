//! Mutants of the control plane, which the simulator enables one at a time ([`Runtime::mutant_enabled`]).
//!
//! [`Runtime::mutant_enabled`]: evenkeel_host::Runtime::mutant_enabled

use evenkeel_host::Mutant;

/// A node reports each change only once.
pub const REPORTED_ONCE: Mutant = Mutant("control: a lost route update is never resent");
/// Differences from another map are ignored.
pub const HASH_NOT_COMPARED: Mutant = Mutant("control: a map that differs from another one counts as equal");
/// A replica of a partition without a catalogue row stays as long as another such replica answers.
pub const ORPHAN_KEEPS_ORPHAN: Mutant = Mutant("control: orphaned replicas keep each other");
/// A replica whose log ends with a split waits for a message from a child partition, which may have replaced it.
pub const LOGGED_SPLIT_NOT_APPLIED: Mutant = Mutant("control: a logged split waits for its children");
/// A backup ends at the cluster time, although a partition has later timestamps.
pub const CUT_BY_WALL_CLOCK: Mutant = Mutant("control: a backup ignores timestamps in the future");
/// A node keeps the shard count of its first registration.
pub const ADDED_SHARDS_IGNORED: Mutant = Mutant("control: added shards are not registered");
/// A replica purges tombstones that another replica may still lack.
pub const HORIZON_INBOUND_ONLY: Mutant = Mutant("control: the horizon counts only inbound watermarks");
/// Tombstones are purged after two seconds, even while a link is down.
pub const HORIZON_BY_AGE: Mutant = Mutant("control: the horizon follows the clock");
/// A new replica with a slow clock stamps writes below the floors of the others.
pub const FIRST_WATERMARK_NOT_CLOSED: Mutant =
    Mutant("control: a new replica does not close its first watermark");
/// A region that has lost acknowledged writes stays a member.
pub const ROLLBACK_COUNTER_IGNORED: Mutant = Mutant("control: a region that was rolled back is not detected");
