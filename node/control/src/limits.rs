//! Limits of the control plane, with their units.

use evenkeel_paxos::MEMBERS_MAX;
use std::time::Duration;

/// Pause between two tries at the same step.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// If all partitions are gone through at each try, the pause is at least this long for each of them. Reading a row takes
/// some microseconds, so the core has time for others, however often that is repeated.
pub const RETRY_PAUSE_A_PARTITION: Duration = Duration::from_micros(100);
/// Most tables whose groups are made or dropped at the same time.
pub const TABLES_AT_ONCE: usize = 32;
/// Most members that are made, dropped or told something at the same time, by all work together.
pub const MEMBERS_AT_ONCE: usize = 256;
/// Groups that are looked at or changed at the same time by one piece of work.
pub const GROUPS_AT_ONCE: usize = 64;
/// Most partitions a table is created with.
pub const PARTITIONS_AT_CREATION_MAX: usize = 64;
/// How long a group is waited for that has no leader yet; longer than an election takes.
pub const LEADER_PATIENCE: Duration = Duration::from_secs(1);
/// Polling interval for nodes that go away while their members are waited for.
pub const AWAY_LOOK_PAUSE: Duration = Duration::from_millis(100);
/// How often a shard looks after the groups that it leads while another core has failed.
pub const MEMBERS_LOOKED_AT_EVERY: Duration = Duration::from_millis(250);
/// A member that has been silent for this long has a log replica stand in for it.
pub const MEMBER_LOST_AFTER: Duration = Duration::from_secs(2);
/// Most log replicas that one shard has made at the same time.
pub const STAND_INS_AT_ONCE: usize = 128;
/// Pause after a change of members that has failed; each further failure doubles it.
pub const CHANGE_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Longest such pause.
pub const CHANGE_AGAIN_AFTER_MAX: Duration = Duration::from_secs(30);
/// Pause before a leader looks whether its group has taken a new member in; it doubles.
pub const JOIN_LOOK_PAUSE: Duration = Duration::from_millis(5);
/// Longest such pause.
pub const JOIN_LOOK_PAUSE_MAX: Duration = Duration::from_millis(250);
/// A new member that has been silent for this long is given up.
pub const JOIN_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How often a leader asks whether a new member that takes long is still there.
pub const JOIN_ASKED_EVERY: Duration = Duration::from_secs(5);
/// How long a leader makes no log replicas on a node that could not be reached.
pub const NODE_AVOIDED_FOR: Duration = Duration::from_secs(10);
/// A copy that has found no room on a shard is not made there for so long, whoever orders it. The order is given up
/// within seconds, and the next plan names another place.
pub const FULL_SHARD_AVOIDED_FOR: Duration = Duration::from_secs(300);
/// A copy that is back ends the making of another one once in this time. It may not be taken in, for instance because its
/// shard refuses that, and then the other one must come to its end: an hour is enough for the largest partition.
pub const OVERTAKES_AGAIN_AFTER: Duration = Duration::from_secs(3600);
/// How often members that their groups do not count ask what becomes of them.
pub const STRANGERS_ASK_EVERY: Duration = Duration::from_secs(1);
/// Most of them that ask at the same time.
pub const STRANGERS_AT_ONCE: usize = 32;
/// In each such round, so many of the other members make sure that they still count.
pub const MEMBERS_IN_TURN: usize = 4;
/// How long each of them waits for an answer. It has its turn again.
pub const MEMBER_ANSWERS_WITHIN: Duration = Duration::from_millis(500);
/// A copy that waits to be taken back where the next log replica would come has so much time to come back early.
pub const COPY_RETURNS_WITHIN: Duration = Duration::from_secs(5);
/// If that was not enough, a log replica takes its place, and does not wait for the copy again for so long.
pub const COPY_SPARED_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// Members that may have missed that they are none are looked for once in so many rounds of that.
pub const FORLORN_ROUNDS: u64 = 5;
/// A member that may have missed it for this long asks too.
pub const FORLORN_AFTER: Duration = Duration::from_secs(30);
/// A log replica that is not taken in after this time is given up. It may wait for a member that only another change would
/// bring back.
pub const STAND_IN_JOINS_WITHIN: Duration = Duration::from_secs(30);
/// If a follower has lacked the same entries for this long, its leader asks whether it is there at all.
pub const MISSING_AFTER: Duration = Duration::from_secs(30);
/// Pause before the leader of a group is given the same order again; it doubles.
pub const ORDER_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// Longest such pause.
pub const ORDER_AGAIN_AFTER_MAX: Duration = Duration::from_secs(1);
/// An order that has failed so often is given up. The next plan may name another place.
pub const ORDER_FAILURES_MAX: u32 = 12;
/// A member that could not take the lead of its group is not asked for so long, unless nobody else could lead.
pub const LEAD_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// Most partitions that are being split at the same time. Those that have to wait for something else do not count.
pub const SPLITS_AT_ONCE: usize = 4;
/// A table gets no more than so many partitions for each shard of the cluster because of its traffic. More would not
/// spread it any further.
pub const PARTITIONS_A_SHARD_MAX: usize = 8;
/// A split that was tried in vain so often has to wait for something else, such as a lost copy.
pub const SPLIT_WAITS_AFTER: u32 = 12;
/// How long a lost copy is waited for whose node is up. Its leader takes it back when the node has been well for a while,
/// and that while is longer after each relapse.
pub const COPY_EXPECTED_FOR: Duration = Duration::from_secs(300);
/// Most days for which a table can be restored to any second.
pub const RECOVERY_DAYS_MAX: u16 = 35;
/// A table can be restored up to this long ago: clocks differ.
pub const RESTORABLE_BEFORE: Duration = Duration::from_secs(1);
/// How long the archive may take to have all partitions of a table as of one time. Then another time is chosen.
pub const ARCHIVED_WITHIN: Duration = Duration::from_secs(300);
/// How often nodes are asked whether the object store of their archive does its work.
pub const ARCHIVE_ASKED_EVERY: Duration = Duration::from_secs(5);
/// How often the control plane looks how far the restore of a table is.
pub const RESTORE_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);
/// Most restores that have failed and whose reasons are remembered.
pub const RESTORES_FAILED_MAX: usize = 10;
/// How often the control plane looks at the cluster to heal it.
pub const HEAL_EVERY: Duration = Duration::from_secs(1);
/// How often it does so while nothing changes and nothing is missing.
pub const HEAL_EVERY_AT_REST: Duration = Duration::from_secs(30);
/// One part in this many of the time goes into that, however many partitions there are.
pub const PART_TO_PLAN: u32 = 20;
/// Most groups in one plan. A plan is made in one piece, and nobody else has the core meanwhile.
pub const GROUPS_PLANNED_MAX: usize = 20_000;
/// Most steps of plans that are taken at the same time.
pub const STEPS_AT_ONCE: usize = 256;
/// Pause before a node tries again to register, if nobody has taken note.
pub const REGISTER_PAUSE: Duration = Duration::from_millis(200);
/// How long a node waits to be taken in before it says whom it is waiting for.
pub const REGISTER_PATIENCE: Duration = Duration::from_secs(3);
/// Pause before it says that again.
pub const REGISTER_REMINDER: Duration = Duration::from_secs(60);
/// Pause before a shard asks again for replacements of lost members.
pub const REJOIN_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a copy that nobody needs could not be dropped.
pub const DROP_AGAIN_AFTER: Duration = Duration::from_secs(2);
/// A node that has been silent for this long is suspect.
pub const NODE_SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// A node that has been silent for this long is down.
pub const NODE_DOWN_AFTER: Duration = Duration::from_secs(10);
/// How often the control plane looks at what nodes have reported.
pub const NODES_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);
/// How often a shard reports.
pub const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Pause before a shard that nobody has heard yet reports again.
pub const REPORT_SOON: Duration = Duration::from_millis(100);
/// How long a shard waits for the answer to a report before it tells the next holder of the catalogue.
pub const REPORT_PATIENCE: Duration = Duration::from_secs(1);
/// Requests are averaged over about this long, so that short peaks move no data.
pub const TRAFFIC_AVERAGED_OVER: Duration = Duration::from_secs(120);
/// Most groups with new members in one report.
pub const GROUPS_CHANGED_MAX: usize = 128;
/// Most other groups in one report.
pub const GROUPS_IN_TURN_MAX: usize = 16;
/// Most partitions that are named as endangered.
pub const ENDANGERED_MAX: usize = 10;
/// One part in this many of the time goes into counting copies, however many partitions there are.
pub const PART_TO_COUNT: u32 = 20;
/// Pause that gives other tasks of the core their turn.
pub const TURN_PAUSE: Duration = Duration::from_micros(20);
/// Most rows of the catalogue that are taken apart before other tasks have their turn.
pub const ROWS_AT_ONCE: usize = 32;
/// So much of the catalogue is read in one piece for a map. Taking it in keeps the core for less than a millisecond.
pub const COPY_READ_BYTES_MAX: usize = 32 * 1024;
/// Most changed rows of the catalogue that are noted for its map. Their keys take some ten megabytes. If there are more, all
/// rows are read anew. So these must be as many as may change while that goes on.
pub const KEYS_NOTED_MAX: usize = 128 * 1024;
/// How often a map looks whether there is a copy of the catalogue to follow.
pub const COPY_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);
/// Pause before a map waits for the next changes of another one. Tables are made in several steps within this time.
pub const MAP_PAUSE: Duration = Duration::from_millis(20);
/// The same while somebody must be sure to know every table: the other map may be behind for a moment.
pub const MAP_PAUSE_MIN: Duration = Duration::from_millis(1);
/// How often each node is asked what it leads. Clients that meet a former leader are told of the new one at once, so
/// this need not be soon; it is as often as cores take note of what they lead.
pub const LED_ASKED_EVERY: Duration = Duration::from_millis(500);
/// Most groups in the answer to that.
pub const LED_TOLD_MAX: usize = 64;
/// Most of them that are there because they have changed. The others have their turns.
pub const LED_NEWS_MAX: usize = 56;
/// How often the words of leaders are compared with another map.
pub const WORDS_COMPARED_EVERY: Duration = Duration::from_secs(5);

const _: () = assert!(LED_NEWS_MAX < LED_TOLD_MAX, "groups have their turns even if everything changes");
const _: () = assert!(REPORT_EVERY.as_nanos() < NODE_SUSPECT_AFTER.as_nanos());
const _: () = assert!(NODE_SUSPECT_AFTER.as_nanos() < NODE_DOWN_AFTER.as_nanos());
const _: () =
    assert!(GROUPS_AT_ONCE * MEMBERS_MAX <= MEMBERS_AT_ONCE, "one piece of work leaves room for others");
const _: () = assert!(COPY_RETURNS_WITHIN.as_nanos() < COPY_SPARED_AGAIN_AFTER.as_nanos());
const _: () = assert!(MEMBER_ANSWERS_WITHIN.as_nanos() < STRANGERS_ASK_EVERY.as_nanos());
const _: () = assert!(MEMBERS_LOOKED_AT_EVERY.as_nanos() < MEMBER_LOST_AFTER.as_nanos());
const _: () = assert!(PARTITIONS_AT_CREATION_MAX <= GROUPS_AT_ONCE, "so does a new table");
