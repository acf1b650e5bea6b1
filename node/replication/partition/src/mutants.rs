//! Replica mutants, which the simulator and tests enable one at a time ([`Runtime::mutant_enabled`]). Passing tests prove little
//! unless they catch each of these.
//!
//! [`Runtime::mutant_enabled`]: evenkeel_host::Runtime::mutant_enabled

use evenkeel_host::Mutant;

/// The lease is not checked again after a read's data has been read.
pub const LEASE_NOT_CHECKED_AGAIN: Mutant = Mutant("partition: the lease is not checked before the reply");
/// A lease is relied on after its clock has stood still.
pub const PAUSE_UNNOTICED: Mutant =
    Mutant("partition: a lease outlives a pause that the clock has not counted");
/// As up to release 0.4.0: a machine that cannot detect pauses relies on its leases.
pub const LEASE_NOT_CONFIRMED: Mutant = Mutant("partition: a lease is trusted without a second clock");
/// An answer to a request from before a read's arrival confirms the lease for it.
pub const EARLIER_ROUND_CONFIRMS: Mutant = Mutant("partition: an earlier round confirms a lease");
/// Reads keep renewing the support of a leader whose WAL is stuck.
pub const STUCK_LEADER_CONFIRMS: Mutant = Mutant("partition: confirmations renew a stuck leader's support");
/// A core with a slow WAL gives up its leases although its peers are as slow.
pub const SLOW_PEERS_IGNORED: Mutant = Mutant("partition: a slow leader yields to peers that are as slow");
/// A replica stays damaged after a failed read, although its drive has recovered.
pub const FAILED_READS_NOT_REPEATED: Mutant = Mutant("partition: a failed read is not repeated");
/// An eventually consistent read sees entries that are not chosen.
pub const EVENTUAL_READ_OF_ACCEPTED: Mutant =
    Mutant("partition: an eventual read sees accepted but unchosen state");
/// A retried write is treated as new.
pub const DUPLICATE_APPLIED_TWICE: Mutant = Mutant("partition: a duplicate is applied twice");
/// As up to release 0.5.0: a write gets the outcome of a different one with the same token.
pub const TOKEN_NOT_BOUND: Mutant = Mutant("partition: a token is not bound to its write");
/// A leader misses an attempt that was logged on the other side of the adoption of bound tokens.
pub const ONE_TOKEN_FORM_SEARCHED: Mutant =
    Mutant("partition: a leader searches only the tokens that it logs");
/// A retried write whose outcome was evicted is treated as new.
pub const FORGOTTEN_APPLIED_AGAIN: Mutant =
    Mutant("partition: a write whose outcome is forgotten is applied again");
/// After an early eviction, every retry with an unknown token is rejected.
pub const EVICTED_TOKENS_DROPPED: Mutant = Mutant("partition: evicted tokens are not remembered");
/// A retry leaves nothing that stops its delayed first attempt.
pub const RETRY_NOT_MARKED: Mutant = Mutant("partition: a retry logs no marker");
/// As up to release 0.4.0: a first attempt gets the outcome of another call with the same token.
pub const FIRST_ATTEMPT_DEDUPLICATED: Mutant =
    Mutant("partition: a first attempt gets another call's outcome");
/// A first attempt that its retry has overtaken is taken for another call.
pub const MARKER_IGNORED: Mutant = Mutant("partition: a first attempt ignores its retry's marker");
/// As up to release 0.2.0: a retry meets a transaction's lock before its token is looked up, and logs nothing.
pub const CONFLICT_NOT_FINAL: Mutant = Mutant("partition: the conflict of a retry is not final");
/// A new leader does not look for tokens in the log that it adopts.
pub const PENDING_TOKENS_FORGOTTEN: Mutant =
    Mutant("partition: a new leader forgets the tokens of what it adopts");
/// A snapshot is handed over without the outcomes.
pub const TOKENS_LOST_IN_SNAPSHOT: Mutant = Mutant("partition: a snapshot goes without its tokens");
/// The sender of a snapshot relies on the shared WAL for the entries after it.
pub const BACKLOG_NOT_KEPT: Mutant = Mutant("partition: the log after a snapshot is not kept");
/// Writes may outpace a snapshot transfer.
pub const WRITES_NOT_THROTTLED: Mutant = Mutant("partition: writes are not throttled for a snapshot");
/// Writes are throttled for a receiver that is dead or stalled.
pub const STALLED_RECEIVER_THROTTLES: Mutant = Mutant("partition: a stalled receiver throttles writes");
/// The leader demands a newer snapshot than the one that it is sending.
pub const BEGIN_PAST_SNAPSHOT: Mutant = Mutant("partition: a leader demands a second snapshot");
/// A checkpoint is made without the outcomes.
pub const TOKENS_LOST_IN_CHECKPOINT: Mutant = Mutant("partition: a checkpoint goes without its tokens");
/// Recovery does not restore the outcomes of logged entries.
pub const TOKENS_LOST_AT_START: Mutant = Mutant("partition: a start forgets the tokens in the log");
/// A failed condition is reported before the image it was checked against is chosen.
pub const UNCHOSEN_REVEALED: Mutant = Mutant("partition: a failed condition reveals an unchosen write");
/// A write is acknowledged when it is proposed.
pub const ANSWERED_BEFORE_CHOSEN: Mutant = Mutant("partition: a write is answered before it is chosen");
/// A message leaves before the write that it vouches for is durable.
pub const SENT_BEFORE_DURABLE: Mutant = Mutant("partition: a message leaves before its record is durable");
/// Conditions and updates use the applied image, not the newest proposed one.
pub const CONDITION_ON_APPLIED: Mutant =
    Mutant("partition: a condition is held against applied instead of proposed state");
/// A member whose WAL lost records keeps participating.
pub const LOST_RECORDS_IGNORED: Mutant = Mutant("partition: a member whose log lost records takes part");
/// Two writes of a key read it at the same time.
pub const LATCH_NOT_HELD: Mutant = Mutant("partition: the latch of a key is let go before the proposal");
/// A new member gets the first id above the current members instead of the reserved one.
pub const NUMBER_REUSED: Mutant = Mutant("partition: a number is given to two members");
/// A new member counts as caught up before it is.
pub const SWAP_BEFORE_LEARNED: Mutant =
    Mutant("partition: a member is taken in before it has learned the log");
/// A log replica trims entries as soon as they are chosen.
pub const LOG_TRIMMED_EARLY: Mutant =
    Mutant("partition: a log replica lets go of what only one other disk holds");
/// A log replica answers eventually consistent reads.
pub const LOG_REPLICA_READ: Mutant = Mutant("partition: a log replica serves reads");
/// A command to drop one member drops whichever is there.
pub const LATE_DROP_OBEYED: Mutant = Mutant("partition: a late order drops a newer member");
/// A parent's leader keeps serving after the split.
pub const SERVES_AFTER_SPLIT: Mutant = Mutant("partition: a partition answers after it was split");
/// Child partitions do not inherit the parent's write outcomes.
pub const OUTCOMES_LOST_IN_SPLIT: Mutant = Mutant("partition: a split loses the tokens");
/// Child partitions do not inherit the parent's clock.
pub const CLOCK_LOST_IN_SPLIT: Mutant = Mutant("partition: a split loses the clock");
/// An item is written without its feed change.
pub const CHANGE_LEFT_OUT: Mutant = Mutant("partition: a write leaves its change out");
/// An item is written with its change twice.
pub const CHANGE_DOUBLED: Mutant = Mutant("partition: a write has its change twice");
/// A new leader uses the last applied table row instead of a newer one in its log.
pub const FEATURES_AS_APPLIED: Mutant =
    Mutant("partition: a new leader takes its table features from what is applied");
/// The feed exposes changes that are not chosen.
pub const UNCHOSEN_CHANGE_READ: Mutant = Mutant("partition: a feed shows changes that are not chosen");
/// An index applies changes regardless of its cursor.
pub const CURSOR_IGNORED: Mutant = Mutant("partition: an index takes changes that do not follow what it has");
/// An index applies deletes that were sent ahead, although its cursor has moved since.
pub const LATE_DELETES_APPLIED: Mutant =
    Mutant("partition: an index applies early deletes after its cursor has moved");
/// An index writes its cursor and its rows in separate entries.
pub const CURSOR_APART: Mutant = Mutant("partition: the cursor of a feed is not written with the rows");
/// A new index leader reads its cursors before its adopted entries are applied.
pub const CURSORS_READ_EARLY: Mutant = Mutant("partition: cursors are read before the log is applied");
/// The right child of an index partition does not inherit the cursors.
pub const CURSORS_LOST_IN_SPLIT: Mutant = Mutant("partition: a split loses the cursors");
/// An item may change while it is read for a new index.
pub const REFILL_WITHOUT_LATCH: Mutant = Mutant("partition: an index is filled without the latches of items");
/// An item is deleted on the basis of an outdated TTL.
pub const EXPIRY_UNCHECKED: Mutant = Mutant("partition: an item expires that was renewed");
/// The leader never deletes an item whose TTL has a fraction, like earlier releases.
pub const FRACTIONAL_TTL_IGNORED: Mutant = Mutant("partition: a TTL with a fraction never expires");
/// A new leader does not know which items are prepared.
pub const LOCKS_FORGOTTEN: Mutant = Mutant("partition: a new leader forgets what is prepared");
/// A prepare is accepted although it is older than the state it meets.
pub const OLD_PREPARE_TAKEN: Mutant = Mutant("partition: a late copy of a transaction is prepared");
/// A transactional read can see items before their commit is applied.
pub const LOCK_RELEASED_EARLY: Mutant = Mutant("partition: a lock ends before the commit is applied");
/// A split separates a transaction token from its first item.
pub const TOKEN_LEFT_BEHIND: Mutant =
    Mutant("partition: a split parts an item from the name of its transaction");
/// A partition splits while it has prepared items.
pub const SPLIT_WHILE_PREPARED: Mutant = Mutant("partition: a split forgets what is prepared");
/// Only the partition with the first action knows the transaction token.
pub const NAME_IN_FIRST_GROUP_ONLY: Mutant =
    Mutant("partition: a transaction is known by its name in one partition only");
/// An index acknowledges changes before their entry is chosen.
pub const CURSOR_BEFORE_CHOSEN: Mutant = Mutant("partition: a cursor is reported before it is chosen");
/// A possibly deposed leader reports that nothing is prepared.
pub const NOTHING_PREPARED_UNSURE: Mutant =
    Mutant("partition: a leader that is not sure says that nothing is prepared");
/// A core participates although peers have seen more than its WAL holds.
pub const OLD_COPY_TAKEN_IN: Mutant =
    Mutant("partition: a disk that was put back from an older copy is taken in");
/// A time is treated as closed although a later leader may still write at it.
pub const SECOND_LEFT_OPEN: Mutant = Mutant("partition: a second is archived that is not over");
/// A create command creates a restored partition empty.
pub const CREATED_EMPTY: Mutant = Mutant("partition: a restored partition is made empty");
/// A leader stamps writes with its own wall clock, whatever other nodes report.
pub const LOCAL_CLOCK_TRUSTED: Mutant = Mutant("partition: the local wall clock is trusted");
/// A time is closed while a transaction that was prepared by then is open.
pub const CLOSED_WHILE_PREPARED: Mutant = Mutant("partition: a backup ignores open transactions");
/// A watermark passes a transaction that is open.
pub const WATERMARK_PASSES_PREPARED: Mutant = Mutant("partition: a watermark ignores open transactions");
/// A shard that lost its drive recreates initial members under their old ids.
pub const LOST_SHARD_TAKEN_FOR_NEW: Mutant =
    Mutant("partition: a shard that lost its drive starts like a new one");
/// WAL positions from before and after the loss of a drive are compared.
pub const WAL_EPOCH_IGNORED: Mutant = Mutant("partition: a WAL position lacks its shard's epoch");
/// The receiver of an incremental snapshot keeps items that were deleted.
pub const DELTA_KEEPS_DELETED: Mutant = Mutant("partition: an incremental snapshot keeps deleted items");
/// An incremental snapshot treats the first missed writes as unchanged.
pub const DELTA_STARTS_LATE: Mutant = Mutant("partition: an incremental snapshot omits changed items");
/// Global tables: versions are compared by time alone.
pub const VERSION_TIE_KEPT: Mutant = Mutant("partition: versions are compared by time alone");
/// Global tables: a local write ignores the stored version.
pub const LOCAL_WRITE_BLIND: Mutant = Mutant("partition: a local write ignores the stored version");
/// Global tables: a write that changes nothing is not replicated.
pub const NOOP_WRITE_NOT_REPLICATED: Mutant =
    Mutant("partition: a write that changes nothing is not replicated");
/// Global tables: a remote row overwrites a locked item.
pub const MERGE_IGNORES_LOCK: Mutant = Mutant("partition: a remote row overwrites a locked item");
/// Global tables: a remote row below the floor is applied.
pub const FLOOR_IGNORED: Mutant = Mutant("partition: a remote row below the floor is applied");
/// Global tables: a split loses the floor.
pub const FLOOR_LOST_IN_SPLIT: Mutant = Mutant("partition: a split loses the floor");
/// Global tables: an item expires before the floor has passed its TTL.
pub const TTL_IGNORES_FLOOR: Mutant =
    Mutant("partition: an item expires before the floor has passed its TTL");
/// Global tables: an expiry is versioned like a client's delete.
pub const EXPIRY_BEATS_LATER_WRITE: Mutant = Mutant("partition: an expiry deletes a later write");
/// Global tables: a new epoch resyncs only new replicas.
pub const NO_RESYNC_ON_REMOVAL: Mutant = Mutant("partition: a new epoch resyncs only new replicas");
/// Global tables: remote rows of any epoch are applied.
pub const EPOCH_IGNORED: Mutant = Mutant("partition: remote rows of any epoch are applied");
/// Global tables: a joining replica accepts local writes.
pub const SERVES_BEFORE_WATERMARKS: Mutant = Mutant("partition: a joining replica accepts local writes");

/// The payload of a rejected proposal is logged for the next entry that consensus creates.
pub const REJECTED_PAYLOAD_KEPT: Mutant = Mutant("partition: a rejected proposal leaves its payload behind");

/// A replica applies chosen entries that its failed WAL did not accept.
pub const HALTED_REPLICA_APPLIES: Mutant = Mutant("partition: a halted replica applies entries");

/// A damaged replica that missed its split delays the creation of the children.
pub const DAMAGED_PARENT_AWAITED: Mutant = Mutant("partition: children wait for a damaged parent");

/// A damaged leader does not transfer to a lagging member that the log replica could supply.
pub const LAGGING_SUCCESSOR_IGNORED: Mutant =
    Mutant("partition: a lagging member waits for a damaged leader");

/// A replica that a full WAL has halted does not stop its shard, and so is never restarted.
pub const HALT_NOT_REPORTED: Mutant = Mutant("partition: a halted replica is not reported");
/// Elections between distant regions time out before their responses arrive.
pub const PATH_IGNORED: Mutant = Mutant("timeouts ignore the round trip between regions");
/// Work on items with very many elements runs without a pause, as up to release 0.2.0.
pub const COSTLY_STEPS_NOT_SPACED: Mutant = Mutant("partition: costly items hold the core");
/// A replica that is cut off or has a full disk serves frozen reads without limit.
pub const STALENESS_NOT_REPORTED: Mutant = Mutant("partition: a stale replica does not say so");
/// A leader paces its writers only by its own memtables.
pub const FOLLOWER_SPACE_IGNORED: Mutant = Mutant("partition: a leader ignores its followers' room");
/// A leader admits puts that only its own disk can take, as up to release 0.3.0.
pub const FULL_FOLLOWERS_IGNORED: Mutant = Mutant("partition: a leader ignores its followers' full disks");
/// A leader paces its writers for a follower that its quorum does not need.
pub const PACED_BY_ANY_FOLLOWER: Mutant = Mutant("partition: one slow follower slows the writers");
/// The resend timer runs while an entry waits for its link, as up to release 0.2.0.
pub const QUEUED_ENTRIES_RESENT: Mutant = Mutant("partition: entries that wait for their link are resent");
/// A leader admits and sends entries regardless of its links, as up to release 0.2.0.
pub const LINK_BACKLOG_IGNORED: Mutant = Mutant("partition: a leader ignores its links' backlog");
/// A leader stores items in version 1, as up to release 0.4.0 while a member was down. Tests make old items with it.
pub const VERSION_1_ITEMS: Mutant = Mutant("partition: items are stored in version 1");
/// A replica of a vector index keeps the codes of rows that a snapshot has replaced.
pub const CODES_SURVIVE_SNAPSHOT: Mutant = Mutant("partition: vector codes survive a snapshot");
