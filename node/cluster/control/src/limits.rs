//! Limits of the control plane, with their units.

use evenkeel_paxos::MEMBERS_MAX;
use std::time::Duration;

/// Delay between retries of a step.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Minimum retry delay per partition for steps that may visit many partitions, so retries never monopolize the core.
pub const RETRY_PAUSE_PER_GROUP: Duration = Duration::from_micros(100);
/// Upper limit of that delay.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Maximum tables whose groups are created or dropped concurrently.
pub const TABLES_AT_ONCE: usize = 32;
/// Maximum in-flight requests to replicas, across all tasks.
pub const MEMBERS_AT_ONCE: usize = 256;
/// Groups that one task queries or changes concurrently.
pub const GROUPS_AT_ONCE: usize = 64;
/// How long to wait for a group to have a leader; longer than an election.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval of node liveness checks while waiting for replicas.
pub const LIVENESS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a shard checks the groups it leads while another core has failed.
pub const MEMBER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A member unreachable for this long is replaced with a log replica.
pub const MEMBER_LOST_AFTER: Duration = Duration::from_secs(2);
/// Maximum log replicas that one shard creates concurrently.
pub const LOG_REPLICAS_AT_ONCE: usize = 128;
/// Backoff after a failed membership change; doubles with each failure.
pub const CHANGE_BACKOFF: Duration = Duration::from_millis(500);
/// Upper limit of that backoff.
pub const CHANGE_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Initial interval at which a leader polls for a new member's admission; it doubles.
pub const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Upper limit of that interval.
pub const JOIN_POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// A new member unreachable for this long is abandoned.
pub const JOIN_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How often a leader checks that a slow new member still exists.
pub const JOIN_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a leader avoids an unreachable node for log replicas.
pub const NODE_AVOIDED_FOR: Duration = Duration::from_secs(10);
/// How long a replica is not recreated on a shard where it ran out of space, unless a member is missing there. The
/// command fails within seconds, and the next plan picks another shard.
pub const FULL_SHARD_AVOIDED_FOR: Duration = Duration::from_secs(300);
/// A returning replica may preempt a rebuild once per this period. Its readmission may fail, for example if its shard
/// rejects it, and then the rebuild must be able to finish. An hour suffices for the largest partition.
pub const PREEMPT_COOLDOWN: Duration = Duration::from_secs(3600);
/// How often orphaned replicas poll their leaders.
pub const ORPHAN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum concurrent orphan polls.
pub const ORPHANS_AT_ONCE: usize = 32;
/// Other replicas that verify their membership in each round.
pub const CHECKS_PER_ROUND: usize = 4;
/// Timeout of a membership check. It is retried in a later round.
pub const MEMBER_CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// Time allowed for the early readmission of an orphan on the shard chosen for the next log replica.
pub const READMISSION_TIMEOUT: Duration = Duration::from_secs(5);
/// If that expires, a log replica replaces the orphan and does not wait for it again for this long.
pub const READMISSION_COOLDOWN: Duration = Duration::from_secs(60);
/// Rounds between scans for replicas that may have missed their removal.
pub const ORPHAN_CANDIDATE_ROUNDS: u64 = 5;
/// A replica that has been an orphan candidate for this long starts polling too.
pub const ORPHAN_CANDIDATE_AFTER: Duration = Duration::from_secs(30);
/// A log replica not admitted within this time is abandoned. It may be waiting for a member that only another change
/// can restore.
pub const LOG_REPLICA_JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// After a follower has stalled for this long, its leader checks that it exists.
pub const MISSING_AFTER: Duration = Duration::from_secs(30);
/// Backoff before resending a command to a group's leader; it doubles.
pub const COMMAND_BACKOFF: Duration = Duration::from_millis(50);
/// Upper limit of that backoff.
pub const COMMAND_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A command is abandoned after this many failures. The next plan may pick another shard.
pub const COMMAND_FAILURES_MAX: u32 = 12;
/// How long a member is skipped after a failed leadership transfer, unless no other can lead.
pub const TRANSFER_BACKOFF: Duration = Duration::from_secs(60);
/// Maximum concurrent splits in a small cluster, excluding blocked ones.
pub const SPLITS_AT_ONCE: usize = 4;
/// A larger cluster runs one split for this many shards.
pub const SHARDS_PER_SPLIT: usize = 8;
/// Load-based splits stop when a table has this many partitions per shard in the cluster. More would not spread the
/// load further.
pub const SHARD_PARTITIONS_MAX: usize = 8;
/// After this many failed attempts a split counts as blocked, for example by a lost replica.
pub const SPLIT_BLOCKED_AFTER: u32 = 12;
/// How long to wait for a lost replica whose node is up. Its leader readmits it after a period of stability that grows
/// with each relapse.
pub const RETURN_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum point-in-time recovery window, in days.
pub const RECOVERY_DAYS_MAX: u16 = 35;
/// Timeout for archiving all partitions of a table up to one time. After it, a new time is picked.
pub const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often nodes are polled for the health of their object store.
pub const ARCHIVE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A large cluster's archivers are surveyed less often, at this time per shard.
pub const ARCHIVE_SURVEY_PAUSE_PER_SHARD: Duration = Duration::from_millis(2);
/// The pause between surveys while something waits for them.
pub const ARCHIVE_SURVEY_PAUSE_MIN: Duration = Duration::from_millis(100);
/// How long a request waits for a survey before it uses the previous one.
pub const ARCHIVE_SURVEY_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long the reason for which a restore point waits is reported without being found again.
pub const WAIT_REASON_TTL: Duration = Duration::from_secs(10);
/// After a start of all nodes, how long archiving waits for partitions without a leader to be compared with the archive.
pub const TIMELINE_COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);
/// The holes that one survey searches for.
pub const ARCHIVE_HOLES_MAX: usize = 1024;
/// How often the control plane polls the progress of a restore.
pub const RESTORE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum failed restores whose reasons are retained.
pub const RESTORES_FAILED_MAX: usize = 10;
/// Interval of the repair loop.
pub const HEAL_INTERVAL: Duration = Duration::from_secs(1);
/// Its interval while the cluster is stable and fully replicated.
pub const HEAL_INTERVAL_IDLE: Duration = Duration::from_secs(30);
/// Its shortest interval, after a step has completed.
pub const REFILL_AFTER: Duration = Duration::from_millis(200);
/// Planning uses at most 1/N of the time while no step completes.
pub const PART_TO_PLAN: u32 = 20;
/// The same while steps complete.
pub const PART_TO_REFILL: u32 = 4;
/// With more groups than this, a plan sees only some.
pub const GROUPS_PLANNED_MAX: usize = 20_000;
/// It then sees this many in rotation, and as many of those that may lack a replica.
pub const GROUPS_IN_WINDOW: usize = GROUPS_PLANNED_MAX / 2;
/// It also sees up to this many that are down to one replica.
pub const GROUPS_URGENT_MAX: usize = 2048;
/// Maximum concurrent placement steps in a small cluster.
pub const STEPS_AT_ONCE: usize = 256;
/// A larger cluster runs one step for this many shards: a sender and a receiver.
pub const SHARDS_PER_STEP: usize = 2;
/// Delay before a node retries its registration.
pub const REGISTER_PAUSE: Duration = Duration::from_millis(200);
/// How long a node waits for registration before reporting which nodes it is waiting for.
pub const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which it repeats that message.
pub const REGISTER_REMINDER: Duration = Duration::from_secs(60);
/// Delay before a shard repeats its request to replace lost replicas.
pub const REJOIN_PAUSE: Duration = Duration::from_millis(500);
/// Delay before retrying to drop an unneeded replica.
pub const DROP_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A node without a heartbeat for this long is suspect.
pub const NODE_SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// A node without a heartbeat for this long is down.
pub const NODE_DOWN_AFTER: Duration = Duration::from_secs(10);
/// How often the control plane evaluates heartbeats.
pub const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between attempts to remove dead nodes, each of which may read all partitions.
pub const RETIREMENT_RETRY: Duration = Duration::from_secs(10);
/// The most empty nodes that the cluster status lists as waiting for an id.
pub const APPLICANTS_MAX: usize = 30;
/// A shard's heartbeat interval.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The heartbeat interval until the first acknowledgement.
pub const HEARTBEAT_RETRY: Duration = Duration::from_millis(100);
/// Heartbeat timeout, after which a shard tries the next catalogue replica.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Requests are averaged over about this long, so that short peaks move no data.
pub const TRAFFIC_WINDOW: Duration = Duration::from_secs(120);
/// Maximum groups with changed membership per report.
pub const GROUPS_CHANGED_MAX: usize = 128;
/// Maximum other groups per report.
pub const GROUPS_IN_TURN_MAX: usize = 16;
/// Maximum partitions listed as at risk.
pub const ENDANGERED_MAX: usize = 10;
/// Interval of the replica census.
pub const CENSUS_INTERVAL: Duration = Duration::from_secs(1);
/// Partitions that a census counts before it lets other tasks use the catalogue view.
pub const CENSUS_BATCH: usize = 1024;
/// Sleep that yields the core to other tasks.
pub const YIELD_PAUSE: Duration = Duration::from_micros(20);
/// Size of one catalogue read for the metadata map. Applying it takes less than a millisecond.
pub const MAP_READ_BYTES_MAX: usize = 32 * 1024;
/// Maximum changed catalogue keys tracked for the map, on the order of ten megabytes. Overflow forces a full reload, so
/// this must cover the changes during one.
pub const DIRTY_KEYS_MAX: usize = 128 * 1024;
/// How often the map updater checks for a local catalogue replica.
pub const REPLICA_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before the next long poll of another map. It batches the steps of a table creation.
pub const MAP_PAUSE: Duration = Duration::from_millis(20);
/// That delay while a caller needs an up-to-date map: the other map may lag briefly.
pub const MAP_PAUSE_MIN: Duration = Duration::from_millis(1);
/// How often each node is polled for the groups it leads; matches how often cores publish them. It need not be fast,
/// because a former leader redirects clients immediately.
pub const LED_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum groups per response to that poll.
pub const LED_GROUPS_MAX: usize = 64;
/// Maximum changed groups among them. The rest are included in rotation.
pub const LED_CHANGES_MAX: usize = 56;
/// How often route versions are compared with another map.
pub const ROUTE_COMPARE_INTERVAL: Duration = Duration::from_secs(5);

const _: () = assert!(LED_CHANGES_MAX < LED_GROUPS_MAX, "groups have their turns even if everything changes");
const _: () = assert!(HEARTBEAT_INTERVAL.as_nanos() < NODE_SUSPECT_AFTER.as_nanos());
const _: () = assert!(NODE_SUSPECT_AFTER.as_nanos() < NODE_DOWN_AFTER.as_nanos());
const _: () =
    assert!(GROUPS_AT_ONCE * MEMBERS_MAX <= MEMBERS_AT_ONCE, "one piece of work leaves room for others");
const _: () = assert!(READMISSION_TIMEOUT.as_nanos() < READMISSION_COOLDOWN.as_nanos());
const _: () = assert!(MEMBER_CHECK_TIMEOUT.as_nanos() < ORPHAN_POLL_INTERVAL.as_nanos());
const _: () = assert!(MEMBER_CHECK_INTERVAL.as_nanos() < MEMBER_LOST_AFTER.as_nanos());

/// Replicas per partition, one per zone, given enough zones.
pub(crate) const REPLICAS: usize = 3;
