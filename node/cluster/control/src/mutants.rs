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

/// A replica whose leader and row are both gone stays as long as that leader's core is alive.
pub const DESERTED_REPLICA_KEPT: Mutant = Mutant("control: a replica follows a leader that is gone");

/// An orphan waits for an unreachable peer although most of its group is gone.
pub const ORPHAN_AWAITS_ALL_PEERS: Mutant = Mutant("control: an orphan waits for every peer");

/// A new table keeps the partition ids that shards reject after losing WAL records.
pub const REJECTED_LAYOUT_KEPT: Mutant = Mutant("control: a new table waits for shards that wait for it");

/// A new group that has lost one initial member waits for another on an unreachable node.
pub const LAYOUT_AWAITS_ABSENT_NODE: Mutant = Mutant("control: a new table waits for an unreachable node");

/// A replacement locks a leaderless group, which delays the creation of its missing initial member.
pub const LEADERLESS_GROUP_LOCKED: Mutant = Mutant("control: a replacement locks out an initial member");

/// A replacement keeps the lock of a split group, which delays the rows of its children.
pub const SPLIT_GROUP_LOCKED: Mutant = Mutant("control: a replacement locks out a split");

/// A log replica that cannot be admitted blocks all other changes of its group.
pub const LOG_REPLICA_JOIN_UNBOUNDED: Mutant = Mutant("control: adding a log replica never times out");

/// An orphan without data is kept while a member of its group is unreachable.
pub const EMPTY_ORPHAN_KEPT: Mutant = Mutant("control: an empty orphan waits for an unreachable node");

/// A replica that ran out of space is still rejected after it has found some.
pub const FREED_SPACE_IGNORED: Mutant = Mutant("control: a shard with space still counts as full");

/// A leader does not replace a log replica that is missing from its shard.
pub const MISSING_LOG_REPLICA_IGNORED: Mutant = Mutant("control: a missing log replica is not replaced");

/// A missing member is not recreated on a shard where its successor ran out of space.
pub const FULL_SHARD_NOT_RETRIED: Mutant = Mutant("control: a missing member's full shard is avoided");

/// A replica without space is discarded although another one is damaged or only a log replica.
pub const NEEDED_TREE_DISCARDED: Mutant = Mutant("control: a needed replica is discarded to free space");

/// Anti-entropy spends rounds on shards that no longer host the catalogue.
pub const FORMER_HOSTS_COMPARED: Mutant = Mutant("control: routes are compared with former catalogue hosts");
/// An empty node gets the id of its former self.
pub const ID_FOLLOWS_NAME: Mutant = Mutant("control: a name keeps its id");
/// An empty node replaces its former self although partitions need the old data.
pub const REPLACED_WITHOUT_QUORUM: Mutant = Mutant("control: a node is replaced without a quorum");
/// An empty node is ready although the lost member of a group was not replaced yet.
pub const READY_BEFORE_REBUILD: Mutant = Mutant("control: an empty node ignores lost replicas");
/// An empty node is ready although a group lacks a replica in another zone.
pub const READY_DESPITE_OTHER_ZONES: Mutant = Mutant("control: an empty node ignores other zones");
/// An empty node is ready while its groups still depend on the members that it has replaced.
pub const READY_BEFORE_SETTLED: Mutant = Mutant("control: an empty node ignores unsettled groups");
/// An empty node that joins a healthy cluster is ready before it holds any replica.
pub const READY_WITHOUT_SHARE: Mutant = Mutant("control: an empty node does not wait for its share");
/// A dead node is removed when its grace period ends, whatever the state of the partitions.
pub const NEEDED_NODE_RETIRED: Mutant = Mutant("control: a dead node is removed with its replicas");
/// The nodes of a zone that is cut off are removed once another zone has their replicas.
pub const UNREACHABLE_ZONE_RETIRED: Mutant = Mutant("control: an unreachable zone loses its nodes");
