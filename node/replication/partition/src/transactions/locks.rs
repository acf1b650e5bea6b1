//! Locks on prepared items. They are stored as rows, which a new leader reads before accepting writes.
//!
//! Single-item reads ignore locks. Writes may proceed once the entry that ends the transaction is proposed.
//! Transactional reads must wait until it is applied, or they could see only part of the transaction.

use super::Transactions;
use super::prepared_row::{PreparedItem, parse_key};
use crate::error::{NotReady, ReadError, WriteError};
use crate::format::features::TransactionState;
use crate::mutants;
use crate::partition::Image;
use crate::partition::write::Proposal;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::RangeQuery;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// Maximum locked items per partition. Each key is held in memory twice.
const LOCKED_ITEMS_MAX: usize = 10_000;
/// This many finished transactions are remembered. For older ones only the latest end time is kept.
const FINISHED_MAX: usize = 1024;
/// How long a write waits for a lock: transactions take a few round trips.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a splitting partition rejects new transactions while open ones drain.
const DRAIN_TIME: Duration = Duration::from_secs(5);

const _: () = assert!(LOCKED_ITEMS_MAX < u16::MAX as usize, "rows of a transaction are numbered in 16 bits");

/// The locks of a partition, while it leads.
#[derive(Default)]
pub(crate) struct Locks {
    /// Items that are locked.
    count: Cell<u32>,
    /// Until the lock rows are read, all keys count as locked.
    are_unread: Cell<bool>,
    /// The last entry that the leader has adopted.
    adopted: Cell<Slot>,
    /// Whether there may be transaction tokens.
    has_tokens: Cell<bool>,
    /// The disk space that the commits of the locked items will take.
    reserved_bytes: Cell<u64>,
    /// The slot of the last delete, or of the start of the tenure.
    last_delete: Cell<Slot>,
    /// Prepares are rejected until this time, because a split or the table's deletion is pending.
    closed_until_ns: Cell<u64>,
    held: RefCell<LockTable>,
}

#[derive(Default)]
struct LockTable {
    /// By id.
    transactions: BTreeMap<u128, OpenTransaction>,
    /// The transaction that has locked a key.
    keys: BTreeMap<Image, u128>,
    /// Keys unlocked for writers, with the slots of the entries that unlock them.
    ending: Vec<(Slot, Image)>,
    /// Recently finished transactions, each with an upper bound on its timestamp.
    finished: VecDeque<(u128, Timestamp)>,
    /// An upper bound on the timestamps of all other finished transactions.
    others_until: Timestamp,
    /// No transaction has a later commit time here.
    last_commit: Timestamp,
    /// The bytes that earlier leaders reserved. Only the total is replicated, so it stays until the last of their
    /// transactions ends.
    inherited_bytes: u64,
}

/// A prepared item.
struct LockedItem {
    transaction: u128,
    token: u128,
    /// The number of its row.
    ordinal: u16,
    key: Image,
}

/// A prepared transaction.
#[derive(Default)]
struct OpenTransaction {
    /// Since when this leader has known of it.
    since_ns: u64,
    token: u128,
    /// The numbers of its rows with the keys of its items, in order.
    items: Vec<(u16, Image)>,
    /// Whether its commit might not fit into an entry if the table gained a stream or an index first.
    pins_features: bool,
    /// The disk space that this leader has reserved for its commit.
    reserved_bytes: u64,
    /// Whether an earlier leader prepared some of its items.
    is_inherited: bool,
}

impl LockTable {
    fn add(&mut self, LockedItem { transaction, token, ordinal, key }: LockedItem, now_ns: u64) {
        let new = || OpenTransaction { since_ns: now_ns, token, ..OpenTransaction::default() };
        self.transactions.entry(transaction).or_insert_with(new).items.push((ordinal, key.clone()));
        self.keys.insert(key, transaction);
    }
}

impl Locks {
    pub fn are_any(&self) -> bool {
        self.count.get() > 0
    }

    /// Whether a key is locked.
    pub fn holds(&self, key: &[u8]) -> bool {
        self.are_any() && (self.are_unread.get() || self.held.borrow().keys.contains_key(key))
    }

    /// Records the commit time of a prepared transaction.
    pub fn record_commit(&self, decided: Timestamp) {
        let mut held = self.held.borrow_mut();
        held.last_commit = held.last_commit.max(decided);
    }

    /// An upper bound of all commit times here, unless a transaction is open.
    pub fn last_commit(&self) -> Option<Timestamp> {
        (!self.are_any()).then(|| self.held.borrow().last_commit)
    }

    pub fn record_delete(&self, slot: Slot) {
        self.last_delete.set(slot);
    }

    /// The slot of the last delete, or of the start of the tenure.
    pub fn last_delete(&self) -> Slot {
        self.last_delete.get()
    }

    /// Starts a tenure with the replicated transaction state. `end` and the timestamp are those of the last log entry,
    /// which may have deleted an item or ended a transaction.
    pub fn begin_tenure(&self, txn_state: TransactionState, (end, timestamp): (Slot, Timestamp)) {
        self.count.set(txn_state.prepared);
        self.are_unread.set(txn_state.prepared > 0);
        self.has_tokens.set(txn_state.has_tokens);
        self.reserved_bytes.set(txn_state.reserved_bytes);
        self.adopted.set(end);
        self.last_delete.set(end);
        self.closed_until_ns.set(0);
        self.held.replace(LockTable {
            others_until: timestamp,
            last_commit: timestamp,
            inherited_bytes: txn_state.reserved_bytes,
            ..LockTable::default()
        });
    }

    /// The transaction state as last proposed. An entry that changes it must carry the new state.
    pub fn txn_state(&self) -> TransactionState {
        TransactionState {
            prepared: self.count.get(),
            has_tokens: self.has_tokens.get(),
            reserved_bytes: self.reserved_bytes.get(),
            decided: Timestamp(0),
        }
    }

    /// The disk space that the commits of the locked items will take.
    pub fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.get()
    }

    /// Adds to the reservation of a transaction that has locked items.
    pub fn reserve(&self, transaction: u128, bytes: u64) {
        let mut held = self.held.borrow_mut();
        held.transactions.get_mut(&transaction).expect("it has just locked items").reserved_bytes += bytes;
        self.reserved_bytes.set(self.reserved_bytes.get() + bytes);
    }

    /// The bytes that stay reserved once this many of a transaction's items are unlocked. It keeps all of its own until
    /// the last item.
    pub fn reserved_after(&self, transaction: u128, items: usize) -> u64 {
        let held = self.held.borrow();
        let Some(ending) = held.transactions.get(&transaction).filter(|open| open.items.len() <= items)
        else {
            return self.reserved_bytes.get();
        };
        let is_last_inherited =
            ending.is_inherited && held.transactions.values().filter(|open| open.is_inherited).count() == 1;
        let inherited_bytes = if is_last_inherited { held.inherited_bytes } else { 0 };
        self.reserved_bytes.get() - ending.reserved_bytes - inherited_bytes
    }

    /// Records a proposed change to whether there may be transaction tokens.
    pub fn set_has_tokens(&self, has_tokens: bool) {
        self.has_tokens.set(has_tokens);
    }

    /// Records a finished transaction. `latest` is the highest timestamp in the log.
    pub fn record_end(&self, transaction: u128, latest: Timestamp) {
        let mut held = self.held.borrow_mut();
        if held.finished.iter().all(|(finished, _)| *finished != transaction) {
            held.finished.push_back((transaction, latest));
        }
        if held.finished.len() > FINISHED_MAX
            && let Some((_, latest)) = held.finished.pop_front()
        {
            held.others_until = held.others_until.max(latest);
        }
    }

    /// Whether a transaction with this timestamp may have finished here. All its log entries have later timestamps.
    pub fn may_have_ended(&self, transaction: u128, time: Timestamp) -> bool {
        let held = self.held.borrow();
        time <= held.others_until || held.finished.iter().any(|(finished, _)| *finished == transaction)
    }

    /// Whether a transaction has locked a key.
    pub fn is_held_by(&self, transaction: u128, key: &[u8]) -> bool {
        self.held.borrow().keys.get(key) == Some(&transaction)
    }

    /// Whether another transaction than `own` is prepared with this request token.
    pub fn is_in_flight(&self, token: u128, own: Option<u128>) -> bool {
        let held = self.held.borrow();
        held.transactions.iter().any(|(&number, open)| Some(number) != own && open.token == token)
    }

    /// What a transaction has locked: the numbers of its rows, and the keys.
    pub fn items_of(&self, transaction: u128) -> Vec<(u16, Image)> {
        self.held.borrow().transactions.get(&transaction).map_or_else(Vec::new, |open| open.items.clone())
    }

    /// The request token of an open transaction.
    pub fn token_of(&self, transaction: u128) -> Option<u128> {
        self.held.borrow().transactions.get(&transaction).map(|open| open.token)
    }

    /// The next row number for a transaction that locks `items` more items, if it can lock them now.
    pub fn next_row(&self, transaction: u128, items: usize, now_ns: u64) -> Result<u16, NotReady> {
        if now_ns < self.closed_until_ns.get() {
            return Err(NotReady::ClosedToTransactions);
        }
        let held = self.held.borrow();
        let last = held.transactions.get(&transaction).and_then(|open| open.items.last());
        let next = last.map_or(0, |(ordinal, _)| usize::from(*ordinal) + 1);
        let is_full = held.keys.len() + items > LOCKED_ITEMS_MAX || next + items > usize::from(u16::MAX);
        if is_full {
            return Err(NotReady::TooManyLocks);
        }
        u16::try_from(next).map_err(|_| NotReady::TooManyLocks)
    }

    /// Locks keys for a transaction with this request token. Their rows are numbered from `first`.
    pub fn lock(&self, transaction: u128, token: u128, first: u16, keys: &[Image], now_ns: u64) {
        assert!(self.held.borrow().keys.len() + keys.len() <= LOCKED_ITEMS_MAX, "locks are bounded");
        let mut held = self.held.borrow_mut();
        for (key, ordinal) in keys.iter().cloned().zip(first..) {
            assert!(!held.keys.contains_key(&key), "an item is locked by one transaction at a time");
            held.add(LockedItem { transaction, token, ordinal, key }, now_ns);
        }
        self.recount(&held);
    }

    /// Keeps the table's features as they are until a transaction ends.
    pub fn pin_features(&self, transaction: u128) {
        if let Some(open) = self.held.borrow_mut().transactions.get_mut(&transaction) {
            open.pins_features = true;
        }
    }

    /// Whether a change of the table's features must wait for a transaction.
    pub fn are_features_pinned(&self) -> bool {
        self.are_unread.get() || self.held.borrow().transactions.values().any(|open| open.pins_features)
    }

    /// Unlocks a transaction's keys. Transactional reads still wait until `slot` is applied.
    pub fn release(&self, transaction: u128, keys: &[Image], slot: Slot, applied: Slot) {
        self.reserved_bytes.set(self.reserved_after(transaction, keys.len()));
        let mut held = self.held.borrow_mut();
        let LockTable { transactions, keys: locked, ending, .. } = &mut *held;
        for key in keys {
            locked.remove(key);
        }
        if let Some(open) = transactions.get_mut(&transaction) {
            open.items.retain(|(_, key)| locked.contains_key(key));
            if open.items.is_empty() {
                transactions.remove(&transaction);
            }
        }
        ending.extend(keys.iter().map(|key| (slot, key.clone())));
        ending.retain(|(slot, _)| *slot > applied);
        self.recount(&held);
    }

    /// Whether an item is blocked for transactional reads.
    pub fn blocks_read(&self, key: &[u8], applied: Slot) -> bool {
        let is_ending = |(slot, ending): &(Slot, Image)| *slot > applied && **ending == *key;
        self.holds(key) || self.held.borrow().ending.iter().any(is_ending)
    }

    fn recount(&self, held: &LockTable) {
        self.count.set(u32::try_from(held.keys.len()).expect("the key count is bounded"));
    }
}

impl<D: Disk, R: Runtime> Transactions<'_, D, R> {
    /// Loads the locks unless they are known. The first call in a tenure waits until all adopted entries are applied.
    pub(crate) async fn load_locks(self) -> Result<(), ReadError> {
        if !self.locks.are_unread.get() {
            return Ok(());
        }
        let reading: Rc<[u8]> = Rc::from(self.partition.system.key(SystemRow::Prepared, &[]));
        let _one_at_a_time = self.partition.latches.hold(&reading).await;
        if !self.locks.are_unread.get() {
            return Ok(());
        }
        let tenure = self.partition.leader_tenure()?;
        let adopted = Proposal { slot: self.locks.adopted.get(), tenure };
        self.partition.lifecycle.chosen(adopted).await.map_err(|_| self.partition.redirect())?;
        let waiting = self.read_prepared().await?;
        self.partition.check_tenure(tenure)?;
        let now_ns = self.hub().runtime.now_ns();
        let mut held = self.locks.held.borrow_mut();
        for item in waiting {
            held.add(item, now_ns);
        }
        // Only the leader that prepared them knew the sizes of their old items.
        for open in held.transactions.values_mut() {
            open.pins_features = true;
            open.is_inherited = true;
        }
        self.locks.recount(&held);
        self.locks.are_unread.set(false);
        Ok(())
    }

    /// All items that are prepared.
    async fn read_prepared(self) -> Result<Vec<LockedItem>, ReadError> {
        let mut waiting = Vec::new();
        let (mut lower, upper) = self.partition.system.rows(SystemRow::Prepared);
        loop {
            let rows = RangeQuery {
                lower,
                upper: Some(upper.clone()),
                reverse: false,
                items_max: LOCKED_ITEMS_MAX,
                bytes_max: usize::MAX,
            };
            let page = self.partition.read_rows(rows).await?;
            for (key, image) in &page.items {
                let item = PreparedItem::parse(image)?;
                let Some((transaction, ordinal)) = parse_key(&self.partition.system, key) else { continue };
                let token = item.request.0;
                let key = Rc::from(item.key);
                waiting.push(LockedItem { transaction, token, ordinal, key });
            }
            match page.items.last() {
                Some((last, _)) if page.more => lower = [&last[..], &[0]].concat(),
                _ => return Ok(waiting),
            }
        }
    }

    /// The transactions that have something prepared here, and for how many nanoseconds this leader has known of each.
    pub fn open_transactions(self) -> Vec<(u128, u64)> {
        if self.partition.tenure().is_none() {
            return Vec::new();
        }
        let now_ns = self.hub().runtime.now_ns();
        let held = self.locks.held.borrow();
        let known_for = |open: &OpenTransaction| now_ns.saturating_sub(open.since_ns);
        held.transactions.iter().map(|(&number, open)| (number, known_for(open))).collect()
    }

    /// Waits until this leader has known a prepared transaction for `after`, or loses leadership.
    ///
    /// # Errors
    /// See [`ReadError`]: the prepared rows cannot be read.
    pub async fn until_abandoned(self, after: Duration) -> Result<(), ReadError> {
        loop {
            let leads = || self.partition.tenure().is_some() && !self.partition.is_closed();
            self.partition.lifecycle.until(|| !leads() || self.locks.are_any()).await;
            if !leads() {
                return Ok(());
            }
            self.load_locks().await?;
            let known_ns = self.open_transactions().into_iter().map(|(_, known_ns)| known_ns);
            let rest = after.saturating_sub(Duration::from_nanos(known_ns.max().unwrap_or_default()));
            if rest.is_zero() {
                return Ok(());
            }
            self.hub().runtime.sleep(rest).await;
        }
    }

    /// Temporarily rejects new transactions and waits until nothing is prepared.
    ///
    /// # Errors
    /// A transaction is still prepared; the call may be retried.
    pub(crate) async fn until_free_of_transactions(self) -> Result<(), WriteError> {
        let until_ns = self.hub().runtime.now_ns() + DRAIN_TIME.as_nanos() as u64;
        self.locks.closed_until_ns.set(until_ns);
        self.load_locks().await.map_err(WriteError::from_read)?;
        let free = self
            .partition
            .lifecycle
            .until(|| self.is_free_of_transactions() || self.partition.tenure().is_none());
        self.hub().runtime.within(DRAIN_TIME, free).await.ok_or(WriteError::Conflict)
    }

    /// Whether nothing is prepared.
    pub(crate) fn is_free_of_transactions(self) -> bool {
        !self.locks.are_any() || self.mutant_enabled(mutants::SPLIT_WHILE_PREPARED)
    }

    /// Waits briefly for a locked key. Fails with [`WriteError::Conflict`] if it stays locked.
    pub(crate) async fn until_unlocked(self, key: &[u8]) -> Result<(), WriteError> {
        self.load_locks().await.map_err(WriteError::from_read)?;
        let free = self.partition.lifecycle.until(|| !self.locks.holds(key));
        // A coordinator in another region holds a lock for four round trips.
        let timeout = LOCK_TIMEOUT + Duration::from_nanos(4 * self.hub().peers.round_trip_ns());
        self.hub().runtime.within(timeout, free).await.ok_or(WriteError::Conflict)
    }
}
