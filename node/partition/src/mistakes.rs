//! Mistakes that a replica could make, for the simulator and for tests to switch on one at a time ([`Runtime::errs`]): that
//! they find no errors proves little unless they find each of these.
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
/// A repeated write is taken for a new one.
pub const DUPLICATE_APPLIED_TWICE: Mistake = Mistake("partition: a duplicate is applied twice");
/// A repeated write whose outcome is forgotten is taken for a new one.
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
/// A start does not take up the outcomes of entries in the log.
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
/// A member whose log lost records goes on with what is left of it.
pub const LOST_RECORDS_IGNORED: Mistake = Mistake("partition: a member whose log lost records takes part");
/// Two writes of a key read it at the same time.
pub const LATCH_NOT_HELD: Mistake = Mistake("partition: the latch of a key is let go before the proposal");
/// The number that was reserved is not used, but the first one above those of the present members.
pub const NUMBER_REUSED: Mistake = Mistake("partition: a number is given to two members");
/// A new member counts as one that has learned the whole log.
pub const SWAP_BEFORE_LEARNED: Mistake =
    Mistake("partition: a member is taken in before it has learned the log");
/// A log replica lets go of entries as soon as they are chosen.
pub const LOG_LET_GO_EARLY: Mistake =
    Mistake("partition: a log replica lets go of what only one other disk holds");
/// A log replica answers eventually consistent reads.
pub const LOG_REPLICA_READ: Mistake = Mistake("partition: a log replica serves reads");
/// An order to drop one member drops whichever is there.
pub const LATE_DROP_OBEYED: Mistake = Mistake("partition: a late order drops a newer member");
/// The leader of a partition that was split goes on as if it were not.
pub const SERVES_AFTER_SPLIT: Mistake = Mistake("partition: a partition answers after it was split");
/// The halves of a partition do not know the outcomes of its writes.
pub const OUTCOMES_LOST_IN_SPLIT: Mistake = Mistake("partition: a split loses the tokens");
/// The clocks of the halves do not go on from that of the partition.
pub const CLOCK_LOST_IN_SPLIT: Mistake = Mistake("partition: a split loses the clock");
/// An item is written without the change that others have to hear of.
pub const CHANGE_LEFT_OUT: Mistake = Mistake("partition: a write leaves its change out");
/// An item is written with its change twice.
pub const CHANGE_DOUBLED: Mistake = Mistake("partition: a write has its change twice");
/// A new leader acts by the last applied row of its table, and not by a newer one that its log holds.
pub const DUTIES_AS_APPLIED: Mistake =
    Mistake("partition: a new leader takes its duties from what is applied");
/// Others are sent changes that are not chosen.
pub const UNCHOSEN_CHANGE_READ: Mistake = Mistake("partition: a feed shows changes that are not chosen");
/// An index takes changes whatever it has of their feed.
pub const CURSOR_IGNORED: Mistake =
    Mistake("partition: an index takes changes that do not follow what it has");
/// An index notes what it has of a feed in another entry than the rows.
pub const CURSOR_APART: Mistake = Mistake("partition: the cursor of a feed is not written with the rows");
/// A new leader of an index reads its cursors before what it has adopted is applied.
pub const CURSORS_READ_EARLY: Mistake = Mistake("partition: cursors are read before the log is applied");
/// The right half of an index's partition does not know what it has of feeds.
pub const CURSORS_LOST_IN_SPLIT: Mistake = Mistake("partition: a split loses the cursors");
/// An item may change while it is read for a new index.
pub const REFILL_WITHOUT_LATCH: Mistake =
    Mistake("partition: an index is filled without the latches of items");
/// An item is deleted because it was due some time ago.
pub const EXPIRY_UNCHECKED: Mistake = Mistake("partition: an item expires that was renewed");
/// The leader never deletes an item whose TTL has a fraction, like earlier releases.
pub const FRACTIONAL_TTL_IGNORED: Mistake = Mistake("partition: a TTL with a fraction never expires");
/// A new leader does not know which items wait for a decision.
pub const LOCKS_FORGOTTEN: Mistake = Mistake("partition: a new leader forgets what is prepared");
/// Actions are prepared that are older than what they meet.
pub const OLD_PREPARE_TAKEN: Mistake = Mistake("partition: a late copy of a transaction is prepared");
/// Items can be read together before the commit that changes them is applied.
pub const LOCK_LET_GO_EARLY: Mistake = Mistake("partition: a lock ends before the commit is applied");
/// The name of a transaction is not where its first item is after a split.
pub const TOKEN_LEFT_BEHIND: Mistake =
    Mistake("partition: a split parts an item from the name of its transaction");
/// A partition is split while items there wait for a decision.
pub const SPLIT_WHILE_PREPARED: Mistake = Mistake("partition: a split forgets what is prepared");
/// Only the partition with the first action knows the name of a transaction.
pub const NAME_IN_FIRST_GROUP_ONLY: Mistake =
    Mistake("partition: a transaction is known by its name in one partition only");
/// An index says that it has changes before their entry is chosen.
pub const CURSOR_BEFORE_CHOSEN: Mistake = Mistake("partition: a cursor is told before it is chosen");
/// A leader that may be deposed says that nothing is prepared.
pub const NOTHING_PREPARED_UNSURE: Mistake =
    Mistake("partition: a leader that is not sure says that nothing is prepared");
/// A core takes part although others know of more than its log holds.
pub const OLD_COPY_TAKEN_IN: Mistake =
    Mistake("partition: a disk that was put back from an older copy is taken in");
/// A moment is taken to be over although a later leader may write into it.
pub const SECOND_LEFT_OPEN: Mistake = Mistake("partition: a second is archived that is not over");
/// An order to make a partition that begins with content makes it without any.
pub const MADE_EMPTY: Mistake = Mistake("partition: a restored partition is made empty");
/// A leader stamps writes with its own wall clock, whatever other nodes report.
pub const LOCAL_CLOCK_TRUSTED: Mistake = Mistake("partition: the local wall clock is trusted");
/// A time is closed while a transaction that was prepared by then is open.
pub const CLOSED_WHILE_PREPARED: Mistake = Mistake("partition: a backup ignores open transactions");
/// A watermark passes a transaction that is open.
pub const WATERMARK_PASSES_PREPARED: Mistake = Mistake("partition: a watermark ignores open transactions");
