//! Transactions in one partition: prepared, finished, or made at once if all their items are here. Also items that are read
//! together.
//!
//! ```text
//! several partitions   prepare ── rows with the new items, locks ── decision ── finish ── items, with all that follows
//! one partition        prepare ── items, with all that follows
//! ```

pub(crate) mod absent_keys;
pub(crate) mod commit;
pub(crate) mod locks;
pub(crate) mod prepare;
pub(crate) mod prepared_row;

use crate::error::{ReadError, WriteError};
use crate::mistakes;
use crate::partition::{Change, Image, component};
use crate::ttl::Due;
use evenkeel_expression::ConditionView;
use evenkeel_host::together::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::aside::{Aside, behind_item};
use evenkeel_model::item::aside_image;
use evenkeel_model::limits::{TOKENS_KEPT_MS, TRANSACTION_BYTES_MAX};
use evenkeel_model::{Ballot, StoredHeader, Timestamp};
use locks::Locks;
use std::cell::Cell;

/// Most items of one request that are read at the same time.
const READS_AT_ONCE_MAX: usize = 16;
/// Most memory for items that one answer shows. As they are stored, they take a little more than by DynamoDB's rules.
const TOGETHER_BYTES_MAX: usize = 2 * TRANSACTION_BYTES_MAX;

/// Actions of a transaction on items of one partition.
pub struct Preparation<'a> {
    /// The number of this attempt.
    pub transaction: u128,
    /// By the coordinator's clock; greater than all that it has heard of.
    pub time: Timestamp,
    /// Whether these are all actions, so that what holds is written at once.
    pub is_alone: bool,
    /// The name by which a repeated request is known, and a hash of its actions.
    pub request: (u128, u64),
    /// Whether the first action of the request is among them.
    pub has_first: bool,
    /// The actions, each on another key.
    pub actions: Vec<Action<'a>>,
}

/// An action of a transaction.
pub struct Action<'a> {
    /// The encoded key.
    pub key: &'a [u8],
    /// What becomes of the item; nothing for a check.
    pub change: Option<Change<'a>>,
    /// The condition that the present item must meet.
    pub condition: Option<ConditionView<'a>>,
    /// Whether a failed condition is to be answered with the item that failed it. If the table has indexes, a write that is
    /// carried out is answered with the item before too.
    pub return_old_on_failure: bool,
}

/// What has become of them.
#[derive(Clone, Debug)]
pub enum PreparedAs {
    /// The items wait for the decision. There is one finding for each action, in order; none if they had been prepared
    /// before.
    Ready(Vec<Finding>),
    /// Everything is written. With the same findings.
    Done(Vec<Finding>),
    /// The request was carried out before.
    Before,
    /// A request of this name with other actions was.
    OtherRequest,
    /// The request is under way.
    InProgress,
    /// Nothing is prepared. There is one finding for each action, in order.
    Refused(Vec<Finding>),
    /// The time does not suit; it should be a little above this one.
    OtherTime(Timestamp),
    /// Not all keys are here any more, or one entry cannot hold it all.
    Apart,
}

/// What there is to say of an action.
#[derive(Clone, Debug)]
pub struct Finding {
    /// What is wrong with it, if anything is.
    pub kind: FaultKind,
    /// The item before, if [it is to be told](Action::return_old_on_failure) and there is one. The last ones are left out if
    /// all of them are too large for an answer.
    pub old: Option<Image>,
    /// The size by which the action is charged.
    pub bytes: u64,
}

/// Why an action cannot be carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// It can.
    None,
    /// Its condition does not hold.
    ConditionFailed,
    /// Another transaction is under way for its item.
    Conflict,
    /// It cannot be made of the present item, for this reason.
    Invalid(String),
    /// There would be too much data with its partition key.
    CollectionFull,
    /// The key of an index would be empty, in these words.
    EmptyIndexKey(String),
}

/// Items that were read together.
#[derive(Clone, Debug, Default)]
pub struct Together {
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
    /// The items of several keys, strongly consistent. If this is done twice in all partitions that have some, and nothing was
    /// written meanwhile, these are all items as of one moment.
    ///
    /// # Errors
    /// [`ReadError::Conflict`] if a transaction is under way for one of them, [`ReadError::TooMuch`]; others as in
    /// [`crate::Partition::get`].
    pub async fn get_together(self, keys: &[&[u8]]) -> Result<Together, ReadError> {
        self.partition.count_request();
        let reign = self.partition.readable().await?;
        let term = self.partition.ballot();
        self.know_locks().await?;
        let (before, shown_bytes) = (self.partition.applied(), Cell::new(0));
        let reading = keys.iter().map(|key| self.get_versioned(key, term, &shown_bytes));
        let items = at_most(READS_AT_ONCE_MAX, reading).await.into_iter().collect::<Result<_, _>>()?;
        let is_steady = self.partition.applied() == before;
        self.partition.still_readable(reign).await?;
        Ok(Together { is_steady, items })
    }

    /// The version of an item, and the item if there is one. `shown_bytes` is the size of all that are read together.
    async fn get_versioned(
        self,
        key: &[u8],
        term: Ballot,
        shown_bytes: &Cell<usize>,
    ) -> Result<(u64, Option<Image>), ReadError> {
        let applied = self.partition.applied();
        if !self.partition.row.owns(key) {
            return Err(ReadError::NotOwned(self.id()));
        }
        if self.locks.hides(key, applied) {
            return Err(ReadError::Conflict);
        }
        // A delete that is not applied yet must not pass for the one because of which there is no item.
        let last_delete = self.locks.last_delete().min(applied);
        // Cached before the read, so that a delete applied during the read evicts it.
        let absent_since = self.hub().absent_keys.borrow_mut().version(self.id(), term, key, last_delete);
        let image = self
            .engine()
            .get(self.id(), key)
            .await
            .map_err(|error| self.partition.repair().cannot_read(error))?;
        let Some(image) = image else { return Ok((absent_since.0, None)) };
        self.hub().absent_keys.borrow_mut().remove(self.id(), key);
        shown_bytes.set(shown_bytes.get() + image.len());
        match shown_bytes.get() {
            bytes if bytes > TOGETHER_BYTES_MAX => Err(ReadError::TooMuch(bytes)),
            _ => Ok((StoredHeader::read(&image)?.slot.0, Some(image))),
        }
    }

    /// Waits until everything is chosen that this leader has proposed in this reign, and until it is sure to lead. Answers
    /// that let others rely on what is not here wait for this.
    async fn all_settled(self, reign: u64) -> Result<(), WriteError> {
        let end = self.partition.group.borrow().replica.end().slot;
        self.partition.settled(Some(end), reign).await
    }

    /// The rows by which a repeated request is known for a while: its name, behind the item of its first action, and when that
    /// is due.
    fn name_rows(self, first: &[u8], (token, hash): (u128, u64)) -> Vec<(Vec<u8>, Vec<u8>)> {
        let name = self.name_key(first, token);
        let at_ms = self.hub().wall_ns() / 1_000_000 + TOKENS_KEPT_MS;
        let due = Due { at_ms, key: name.clone() }.row(&self.partition.margin);
        vec![(name, aside_image(&hash.to_le_bytes())), (due, aside_image(&[]))]
    }

    /// The key of the row that has the name of a request.
    fn name_key(self, first: &[u8], token: u128) -> Vec<u8> {
        match self.errs(mistakes::TOKEN_LEFT_BEHIND) {
            true => self.partition.margin.key(Aside::Token, &token.to_be_bytes()),
            false => behind_item(first, Aside::Token, &token.to_be_bytes()),
        }
    }
}
