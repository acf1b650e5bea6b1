//! Replica mutants, which the simulator and tests enable one at a time ([`Runtime::errs`]). Passing tests prove little
//! unless they catch each of these.
//!
//! [`Runtime::errs`]: evenkeel_host::Runtime::errs

use evenkeel_host::Mistake;

/// The lease is not checked again after a read's data has been read.
pub const LEASE_NOT_CHECKED_AGAIN: Mistake = Mistake("partition: the lease is not checked before the reply");
/// A lease is relied on after its clock has stood still.
pub const PAUSE_UNNOTICED: Mistake =
    Mistake("partition: a lease outlives a pause that the clock has not counted");
/// An eventually consistent read sees entries that are not chosen.
pub const EVENTUAL_READ_OF_ACCEPTED: Mistake =
    Mistake("partition: an eventual read sees accepted but unchosen state");
/// A retried write is treated as new.
pub const DUPLICATE_APPLIED_TWICE: Mistake = Mistake("partition: a duplicate is applied twice");
/// A retried write whose outcome was evicted is treated as new.
pub const FORGOTTEN_APPLIED_AGAIN: Mistake =
    Mistake("partition: a write whose outcome is forgotten is applied again");
/// A new leader does not look for tokens in the log that it adopts.
pub const PENDING_TOKENS_FORGOTTEN: Mistake =
    Mistake("partition: a new leader forgets the tokens of what it adopts");
/// A snapshot is handed over without the outcomes.
pub const TOKENS_LOST_IN_SNAPSHOT: Mistake = Mistake("partition: a snapshot goes without its tokens");
/// The sender of a snapshot relies on the shared WAL for the entries after it.
pub const BACKLOG_NOT_KEPT: Mistake = Mistake("partition: the log after a snapshot is not kept");
/// Writes may outpace a snapshot transfer.
pub const WRITES_NOT_THROTTLED: Mistake = Mistake("partition: writes are not throttled for a snapshot");
/// Writes are throttled for a receiver that is dead or stalled.
pub const STALLED_RECEIVER_THROTTLES: Mistake = Mistake("partition: a stalled receiver throttles writes");
/// The leader demands a newer snapshot than the one that it is sending.
pub const BEGIN_PAST_SNAPSHOT: Mistake = Mistake("partition: a leader demands a second snapshot");
/// A checkpoint is made without the outcomes.
pub const TOKENS_LOST_IN_CHECKPOINT: Mistake = Mistake("partition: a checkpoint goes without its tokens");
/// Recovery does not restore the outcomes of logged entries.
pub const TOKENS_LOST_AT_START: Mistake = Mistake("partition: a start forgets the tokens in the log");
/// A failed condition is reported before the image it was checked against is chosen.
pub const UNCHOSEN_REVEALED: Mistake = Mistake("partition: a failed condition reveals an unchosen write");
/// A write is acknowledged when it is proposed.
pub const ANSWERED_BEFORE_CHOSEN: Mistake = Mistake("partition: a write is answered before it is chosen");
/// A message leaves before the write that it vouches for is durable.
pub const SENT_BEFORE_DURABLE: Mistake = Mistake("partition: a message leaves before its record is durable");
/// Conditions and updates use the applied image, not the newest proposed one.
pub const CONDITION_ON_APPLIED: Mistake =
    Mistake("partition: a condition is held against applied instead of proposed state");
/// A member whose WAL lost records keeps participating.
pub const LOST_RECORDS_IGNORED: Mistake = Mistake("partition: a member whose log lost records takes part");
/// Two writes of a key read it at the same time.
pub const LATCH_NOT_HELD: Mistake = Mistake("partition: the latch of a key is let go before the proposal");
/// A new member gets the first id above the current members instead of the reserved one.
pub const NUMBER_REUSED: Mistake = Mistake("partition: a number is given to two members");
/// A new member counts as caught up before it is.
pub const SWAP_BEFORE_LEARNED: Mistake =
    Mistake("partition: a member is taken in before it has learned the log");
/// A log replica trims entries as soon as they are chosen.
pub const LOG_LET_GO_EARLY: Mistake =
    Mistake("partition: a log replica lets go of what only one other disk holds");
/// A log replica answers eventually consistent reads.
pub const LOG_REPLICA_READ: Mistake = Mistake("partition: a log replica serves reads");
/// A command to drop one member drops whichever is there.
pub const LATE_DROP_OBEYED: Mistake = Mistake("partition: a late order drops a newer member");
/// A parent's leader keeps serving after the split.
pub const SERVES_AFTER_SPLIT: Mistake = Mistake("partition: a partition answers after it was split");
/// Child partitions do not inherit the parent's write outcomes.
pub const OUTCOMES_LOST_IN_SPLIT: Mistake = Mistake("partition: a split loses the tokens");
/// Child partitions do not inherit the parent's clock.
pub const CLOCK_LOST_IN_SPLIT: Mistake = Mistake("partition: a split loses the clock");
/// An item is written without its feed change.
pub const CHANGE_LEFT_OUT: Mistake = Mistake("partition: a write leaves its change out");
/// An item is written with its change twice.
pub const CHANGE_DOUBLED: Mistake = Mistake("partition: a write has its change twice");
/// A new leader uses the last applied table row instead of a newer one in its log.
pub const DUTIES_AS_APPLIED: Mistake =
    Mistake("partition: a new leader takes its duties from what is applied");
/// The feed exposes changes that are not chosen.
pub const UNCHOSEN_CHANGE_READ: Mistake = Mistake("partition: a feed shows changes that are not chosen");
/// An index applies changes regardless of its cursor.
pub const CURSOR_IGNORED: Mistake =
    Mistake("partition: an index takes changes that do not follow what it has");
/// An index writes its cursor and its rows in separate entries.
pub const CURSOR_APART: Mistake = Mistake("partition: the cursor of a feed is not written with the rows");
/// A new index leader reads its cursors before its adopted entries are applied.
pub const CURSORS_READ_EARLY: Mistake = Mistake("partition: cursors are read before the log is applied");
/// The right child of an index partition does not inherit the cursors.
pub const CURSORS_LOST_IN_SPLIT: Mistake = Mistake("partition: a split loses the cursors");
/// An item may change while it is read for a new index.
pub const REFILL_WITHOUT_LATCH: Mistake =
    Mistake("partition: an index is filled without the latches of items");
/// An item is deleted on the basis of an outdated TTL.
pub const EXPIRY_UNCHECKED: Mistake = Mistake("partition: an item expires that was renewed");
/// The leader never deletes an item whose TTL has a fraction, like earlier releases.
pub const FRACTIONAL_TTL_IGNORED: Mistake = Mistake("partition: a TTL with a fraction never expires");
/// A new leader does not know which items are prepared.
pub const LOCKS_FORGOTTEN: Mistake = Mistake("partition: a new leader forgets what is prepared");
/// A prepare is accepted although it is older than the state it meets.
pub const OLD_PREPARE_TAKEN: Mistake = Mistake("partition: a late copy of a transaction is prepared");
/// A transactional read can see items before their commit is applied.
pub const LOCK_LET_GO_EARLY: Mistake = Mistake("partition: a lock ends before the commit is applied");
/// A split separates a transaction token from its first item.
pub const TOKEN_LEFT_BEHIND: Mistake =
    Mistake("partition: a split parts an item from the name of its transaction");
/// A partition splits while it has prepared items.
pub const SPLIT_WHILE_PREPARED: Mistake = Mistake("partition: a split forgets what is prepared");
/// Only the partition with the first action knows the transaction token.
pub const NAME_IN_FIRST_GROUP_ONLY: Mistake =
    Mistake("partition: a transaction is known by its name in one partition only");
/// An index acknowledges changes before their entry is chosen.
pub const CURSOR_BEFORE_CHOSEN: Mistake = Mistake("partition: a cursor is told before it is chosen");
/// A possibly deposed leader reports that nothing is prepared.
pub const NOTHING_PREPARED_UNSURE: Mistake =
    Mistake("partition: a leader that is not sure says that nothing is prepared");
/// A core participates although peers have seen more than its WAL holds.
pub const OLD_COPY_TAKEN_IN: Mistake =
    Mistake("partition: a disk that was put back from an older copy is taken in");
/// A time is treated as closed although a later leader may still write at it.
pub const SECOND_LEFT_OPEN: Mistake = Mistake("partition: a second is archived that is not over");
/// A create command creates a restored partition empty.
pub const MADE_EMPTY: Mistake = Mistake("partition: a restored partition is made empty");
/// A leader stamps writes with its own wall clock, whatever other nodes report.
pub const LOCAL_CLOCK_TRUSTED: Mistake = Mistake("partition: the local wall clock is trusted");
/// A time is closed while a transaction that was prepared by then is open.
pub const CLOSED_WHILE_PREPARED: Mistake = Mistake("partition: a backup ignores open transactions");
/// A watermark passes a transaction that is open.
pub const WATERMARK_PASSES_PREPARED: Mistake = Mistake("partition: a watermark ignores open transactions");
