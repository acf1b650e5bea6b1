//! The transaction participant: prepare, finish, single-partition commits and transactional reads.
//!
//! ```text
//! several partitions   prepare ── prepared rows and locks ── decision ── finish ── items and derived rows
//! one partition        prepare ── items and derived rows
//! ```

pub(crate) mod absent_keys;
mod cancel;
pub(crate) mod commit;
pub(crate) mod locks;
pub(crate) mod prepare;
pub(crate) mod prepared_row;
mod reservation;

use crate::error::{ReadError, WriteError};
use crate::mutants;
use crate::partition::{Change, Image, component};
use crate::ttl::ExpiredRow;
use evenkeel_expression::ConditionView;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::system_row_image;
use evenkeel_model::limits::{TOKENS_KEPT_MS, TRANSACTION_BYTES_MAX};
use evenkeel_model::system_rows::{SystemRow, behind_item};
use evenkeel_model::{Ballot, StoredHeader, Timestamp};
use locks::Locks;
use std::cell::Cell;

/// Maximum concurrent item reads per request.
const READ_CONCURRENCY: usize = 16;
/// Maximum item bytes per response. Beyond it, a coordinator reads the items one by one.
pub const RESPONSE_BYTES_MAX: usize = 2 * TRANSACTION_BYTES_MAX;

/// Actions of a transaction on items of one partition.
pub struct Preparation<'a> {
    /// The id of this attempt.
    pub transaction: u128,
    /// The coordinator's timestamp, above all that it has seen.
    pub time: Timestamp,
    /// Whether these are all the actions, so that they commit immediately if their conditions hold.
    pub is_alone: bool,
    /// The request's idempotency token, and a hash of its actions.
    pub request: (u128, u64),
    /// Whether the first action of the request is among them.
    pub has_first: bool,
    /// The application's call that this attempt belongs to, if the coordinator names it. It is checked with the first
    /// action ([`Transactions::cancel_call`]).
    pub call: Option<u64>,
    /// The actions, on distinct keys.
    pub actions: Vec<Action<'a>>,
}

/// An action of a transaction.
pub struct Action<'a> {
    /// The encoded key.
    pub key: &'a [u8],
    /// The write; `None` for a condition check.
    pub change: Option<Change<'a>>,
    /// The condition that the present item must meet.
    pub condition: Option<ConditionView<'a>>,
    /// Whether to return the current item if the condition fails. If the table has indexes, a successful write also
    /// returns the old item.
    pub return_old_on_failure: bool,
}

#[derive(Clone, Debug)]
pub enum PrepareOutcome {
    /// Prepared. Has one result per action, in order, or none for a duplicate prepare.
    Ready(Vec<ActionResult>),
    /// Committed, with the same results.
    Done(Vec<ActionResult>),
    /// The request was already committed.
    AlreadyCommitted,
    /// The token was already used with different actions.
    OtherRequest,
    /// The request is in progress.
    InProgress,
    /// Rejected, with one result per action, in order. None of them has a fault if only the call was cancelled.
    Refused(Vec<ActionResult>),
    /// The timestamp is rejected; retry slightly above this one.
    OtherTime(Timestamp),
    /// Not all keys are here any more, or one entry cannot hold it all.
    NeedsTwoPhases,
}

#[derive(Clone, Debug)]
pub struct ActionResult {
    pub kind: FaultKind,
    /// The old item, if requested by `Action::return_old_on_failure` and present. The last ones are omitted if the
    /// response would be too large.
    pub old: Option<Image>,
    /// The size by which the action is charged.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// It succeeds.
    None,
    ConditionFailed,
    /// Another transaction has locked its item.
    Conflict,
    /// It is invalid for the current item, for this reason.
    Invalid(String),
    /// The item collection would exceed its limit.
    CollectionFull,
    /// An index key would be empty; holds the error message.
    EmptyIndexKey(String),
}

#[derive(Clone, Debug, Default)]
pub struct TransactionalRead {
    /// Whether nothing was applied between the first read and the last.
    pub is_steady: bool,
    /// In the order of the keys: a version that changes with every write of the key, and the item.
    pub items: Vec<(u64, Option<Image>)>,
}

component! {
    /// The partition's participant in transactions.
    pub struct Transactions { locks: Locks }
}

impl<D: Disk, R: Runtime> Transactions<'_, D, R> {
    /// Reads several keys with strong consistency. Two rounds over all involved partitions without an intervening write
    /// form a consistent snapshot.
    ///
    /// # Errors
    /// [`ReadError::Conflict`] if a transaction has locked one of them, [`ReadError::TooLarge`], or as for
    /// [`crate::Partition::get`].
    pub async fn get_together(self, keys: &[&[u8]]) -> Result<TransactionalRead, ReadError> {
        self.partition.count_request();
        let tenure = self.partition.readable().await?;
        self.partition.global().check_readable()?;
        let ballot = self.partition.ballot();
        self.load_locks().await?;
        let before = self.partition.applied();
        let shown_bytes = Cell::new(0);
        let reading = keys.iter().map(|key| self.get_versioned(key, ballot, &shown_bytes));
        let items = at_most(READ_CONCURRENCY, reading).await.into_iter().collect::<Result<_, _>>()?;
        let is_steady = self.partition.applied() == before;
        self.partition.still_readable(tenure).await?;
        Ok(TransactionalRead { is_steady, items })
    }

    /// The request token with which a transaction is prepared here, if it is.
    ///
    /// # Errors
    /// See [`WriteError`]; all are retryable.
    pub async fn token_of(self, transaction: u128) -> Result<Option<u128>, WriteError> {
        self.partition.lead().await?;
        self.load_locks().await.map_err(WriteError::from_read)?;
        Ok(self.locks.token_of(transaction))
    }

    /// A key's version and its item, if any. `shown_bytes` is the running size of the transactional read.
    async fn get_versioned(
        self,
        key: &[u8],
        ballot: Ballot,
        shown_bytes: &Cell<usize>,
    ) -> Result<(u64, Option<Image>), ReadError> {
        let applied = self.partition.applied();
        if !self.partition.serves_key(key) {
            return Err(ReadError::NotOwned(self.id()));
        }
        if self.locks.blocks_read(key, applied) {
            return Err(ReadError::Conflict);
        }
        // An unapplied delete must not be taken as the cause of the item's absence.
        let last_delete = self.locks.last_delete().min(applied);
        // Cached before the read, so that a delete applied during the read evicts it.
        let absent_since = self.hub().absent_keys.borrow_mut().version(self.id(), ballot, key, last_delete);
        let image = self.partition.applied_image(key).await?;
        let Some(image) = image else { return Ok((absent_since.0, None)) };
        self.hub().absent_keys.borrow_mut().remove(self.id(), key);
        shown_bytes.set(shown_bytes.get() + image.len());
        match shown_bytes.get() {
            bytes if bytes > RESPONSE_BYTES_MAX => Err(ReadError::TooLarge(bytes)),
            _ => Ok((StoredHeader::read(&image)?.slot.0, Some(image))),
        }
    }

    /// Waits until all proposals of this tenure are chosen and the lease is held. Required before any response that
    /// asserts absence.
    pub(crate) async fn all_chosen(self, tenure: u64) -> Result<(), WriteError> {
        let end = self.partition.group.borrow().replica.end().slot;
        self.partition.settled(Some(end), tenure).await
    }

    /// The rows that deduplicate a request for a while: its token, stored after the first action's item, and the
    /// token's TTL row.
    fn token_rows(self, first: &[u8], (token, hash): (u128, u64)) -> Vec<(Vec<u8>, Vec<u8>)> {
        let name = self.token_row_key(first, token);
        let at_ms = self.hub().wall_ns() / 1_000_000 + TOKENS_KEPT_MS;
        let due = ExpiredRow { at_ms, key: name.clone() }.row(&self.partition.system);
        vec![(name, system_row_image(&hash.to_le_bytes())), (due, system_row_image(&[]))]
    }

    /// The key of a request's token row.
    fn token_row_key(self, first: &[u8], token: u128) -> Vec<u8> {
        if self.mutant_enabled(mutants::TOKEN_LEFT_BEHIND) {
            self.partition.system.key(SystemRow::Token, &token.to_be_bytes())
        } else {
            behind_item(first, SystemRow::Token, &token.to_be_bytes())
        }
    }
}
