//! Transactions: several writes that are made together or not at all, and several items read as of one moment.
//!
//! The client coordinates. Items of one partition are written by one message. Otherwise each partition prepares its part,
//! and a row in the ledger decides ([`crate::Transaction`]). If the client is gone in between, partitions ask that
//! row after a few seconds.

mod attempt;
mod claim;
mod groups;
mod ledger;
mod parts;
mod snapshot;

pub use ledger::delete_ledger_row;

use crate::{Caller, Error, Options, Step, StoredItem, Transport, Verdict};
use attempt::Attempt;
use claim::Claim;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use evenkeel_wire::message::{ReasonCode, RequestName, TransactAction};
use groups::Part;
use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::Xxh3;

/// How often a transaction is tried again because its time or its groups did not suit.
const MISFITS_MAX: u32 = 5;
/// How often it is tried again because another one was under way. That one is over soon.
const CONFLICTS_MAX: u32 = 3;
/// First pause before something is tried again; it doubles each time, and half of it is jitter.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// How much later than the latest write an attempt is, for each one that was not late enough: others go on writing.
const AHEAD_NS: u64 = 1_000_000;

/// One action of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transact {
    /// The table of its item.
    pub table: Arc<TableRow>,
    /// The encoded key of its item.
    pub key: Vec<u8>,
    /// What it does.
    pub kind: TransactKind,
    /// The condition that the present item must meet, as [`Condition::encode`](evenkeel_expression::Condition::encode) made
    /// it.
    pub condition: Option<Vec<u8>>,
    /// Whether the item is wanted that fails the condition; if the table has indexes, also the one that is replaced.
    pub return_old_on_failure: bool,
}

/// What an action of a transaction does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactKind {
    /// It only has a condition.
    Check,
    /// It replaces the item by one that [`encode_item`](evenkeel_model::encode_item) made.
    Put(Vec<u8>),
    /// It removes the item; there need not be one.
    Delete,
    /// It changes the item, or makes it.
    Update {
        /// What is changed, as [`Update::encode`](evenkeel_expression::Update::encode) made it.
        program: Vec<u8>,
        /// The key attributes, as [`encode_item`](evenkeel_model::encode_item) made them.
        key_item: Vec<u8>,
    },
}

/// What a request for a transaction is known by when it is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactName {
    /// The name that the caller has given it.
    pub token: u128,
    /// A hash of its actions.
    pub hash: u64,
}

impl TransactName {
    /// That of a request with these actions. `token` is the same whenever the request is repeated, and differs from those of
    /// all others.
    pub fn new(token: u128, actions: &[Transact]) -> TransactName {
        TransactName {
            token,
            hash: hash_actions(actions, |hash, table| hash.update(&table.id.0.to_le_bytes())),
        }
    }
}

/// A hash of actions in their order. It is stored, so it must be the same in all versions.
fn hash_actions(actions: &[Transact], hash_table: impl Fn(&mut Xxh3, &TableRow)) -> u64 {
    let mut hash = Xxh3::new();
    for action in actions {
        hash_table(&mut hash, &action.table);
        let TransactAction { kind, key, item, program, condition, .. } = action.to_message();
        hash.update(&[kind as u8]);
        for part in [Some(key), item, program, condition].map(Option::unwrap_or_default) {
            hash.update(&part.len().to_le_bytes());
            hash.update(part);
        }
    }
    hash.digest()
}

/// What has become of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transacted {
    /// All is written.
    Done {
        /// The size by which each action is charged.
        bytes: Vec<u64>,
        /// The item before each action, if it [was wanted](Transact::return_old_on_failure) and there was one.
        old: Vec<Option<StoredItem>>,
    },
    /// The request of this name was carried out before; nothing was done now.
    Before,
    /// A request with the same token and other actions was carried out, or is under way; nothing was done now.
    OtherRequest,
    /// The request of this name is under way.
    InProgress,
    /// Nothing was done; there is a reason for each action.
    Cancelled(Vec<TransactReason>),
}

/// Why an action was not carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactReason {
    /// In short.
    pub code: ReasonCode,
    /// In words; empty where the code says it all.
    pub message: String,
    /// The item that failed the condition, if it was asked for and there is one.
    pub old: Option<StoredItem>,
    /// The size by which the action is charged.
    pub bytes: u64,
}

/// What has become of reading several items together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GotTogether {
    /// The items as of one moment, in the order of their keys.
    Items(Vec<Option<StoredItem>>),
    /// Transactions are under way for the items where this is true.
    Conflict(Vec<bool>),
}

/// What a transaction coordinator needs besides a transport.
pub trait TransactionHost {
    /// The transport.
    type Transport: Transport;

    /// Runs the coordinator's requests.
    fn caller(&self) -> Caller<'_, Self::Transport>;
    /// The ledger table, once it is active.
    fn ledger(
        &self,
        options: Options<'_, Self::Transport>,
    ) -> impl Future<Output = Result<Arc<TableRow>, Error>>;
    /// Runs [`delete_ledger_row`] in the background, with a deadline of its own.
    fn spawn_cleanup(&self, transaction: u128);
    /// Awaited before each step. The simulator pauses and crashes coordinators here.
    fn before_step(&self, _step: Step) -> impl Future<Output = ()> {
        ready(())
    }
}

/// Runs a transaction whose actions have passed [`check_actions`].
pub async fn transact<H: TransactionHost>(
    host: &H,
    actions: &[Transact],
    name: Option<TransactName>,
    options: Options<'_, H::Transport>,
) -> Result<Transacted, Error> {
    let request = match name {
        Some(TransactName { token, hash }) => RequestName { token, hash },
        None => RequestName { token: unique_id(host.caller().0), hash: 0 },
    };
    let (is_named, items_max) = (name.is_some(), TRANSACTION_ITEMS_MAX);
    Coordinator { host, options, actions, is_named, request, times: Vec::new(), items_max, were_apart: false }
        .run()
        .await
}

/// Drives a transaction from its first attempt to its last.
struct Coordinator<'a, H: TransactionHost> {
    host: &'a H,
    options: Options<'a, H::Transport>,
    actions: &'a [Transact],
    /// Whether the request has a name of its own, by which others may know it.
    is_named: bool,
    request: RequestName,
    /// The timestamp of each action in the next attempt; empty until a partition has rejected the wall clock.
    times: Vec<u64>,
    /// Most items of one group.
    items_max: usize,
    /// Whether the groups of the last attempt were no longer in one partition each.
    were_apart: bool,
}

impl<'a, H: TransactionHost> Coordinator<'a, H> {
    async fn run(self) -> Result<Transacted, Error> {
        let mut claim = None;
        if self.is_named {
            let name = TransactName { token: self.request.token, hash: self.request.hash };
            match Claim::acquire(self.host, self.options, name, self.actions).await {
                Ok(None) => return Ok(Transacted::OtherRequest),
                // The cluster cannot create the ledger while it does not know every node's version. No claims exist
                // then, and the first item's partition checks the token, as in a cluster of mixed versions.
                Err(Error::Invalid { .. }) => {}
                acquired => claim = acquired?,
            }
        }
        let outcome = self.run_attempts().await;
        let may_be_written = matches!(
            outcome,
            Ok(Transacted::Done { .. } | Transacted::Before) | Err(Error::OutcomeUnknown { .. })
        );
        if let Some(claim) = claim.filter(|_| !may_be_written) {
            claim.release().await;
        }
        outcome
    }

    async fn run_attempts(mut self) -> Result<Transacted, Error> {
        let (mut misfits, mut conflicts, mut backoff) = (0, 0, Backoff::default());
        loop {
            let mut attempt = self.begin().await?;
            let verdict = attempt.run().await;
            let refused = match verdict {
                Verdict::Committed => return Ok(attempt.done()),
                // Nobody else knows a name that was drawn here: it was an attempt whose answer was lost.
                Verdict::Before if !self.is_named => return Ok(attempt.done()),
                Verdict::Before => return Ok(Transacted::Before),
                Verdict::OtherRequest => return Ok(Transacted::OtherRequest),
                Verdict::Unknown => return Err(attempt.unknown()),
                Verdict::InProgress => Transacted::InProgress,
                Verdict::Refused => Transacted::Cancelled(attempt.reasons()?),
                Verdict::OtherTime | Verdict::Apart => {
                    misfits += 1;
                    if misfits == MISFITS_MAX {
                        let message = "the items of the transaction keep being written or moved concurrently";
                        return Err(Error::Overloaded { message: message.to_owned() });
                    }
                    self.were_apart = verdict == Verdict::Apart;
                    if self.were_apart {
                        self.times.clear();
                        self.items_max = attempt.largest().div_ceil(2);
                    } else {
                        self.times = attempt.next_times(u64::from(misfits) * AHEAD_NS);
                    }
                    continue;
                }
            };
            let may_pass = conflicts < CONFLICTS_MAX && is_conflict(&refused);
            if !may_pass || !backoff.wait(self.host.caller(), self.options.deadline).await {
                return Ok(refused);
            }
            conflicts += 1;
        }
    }

    /// The next attempt, with a number of its own: what is late of a former one does not touch it.
    async fn begin(&self) -> Result<Attempt<'a, H>, Error> {
        let parts: Vec<Part<'_>> = self.actions.iter().map(Transact::part).collect();
        let groups =
            self.host.caller().grouped(&parts, self.items_max, self.options, self.were_apart).await?;
        Ok(Attempt::new(self.host, self.options, self.actions, groups, self.request, &self.times))
    }
}

impl Transact {
    fn part(&self) -> Part<'_> {
        let changed = match &self.kind {
            TransactKind::Check | TransactKind::Delete => 0,
            TransactKind::Put(item) => item.len(),
            TransactKind::Update { program, key_item } => program.len() + key_item.len(),
        };
        let bytes = self.key.len() + changed + self.condition.as_ref().map_or(0, Vec::len);
        Part { table: &self.table, key: &self.key, bytes }
    }

    /// The size of the new item, as far as it is known.
    fn new_bytes(&self) -> u64 {
        match &self.kind {
            TransactKind::Put(item) => stored_item_bytes(item),
            TransactKind::Check | TransactKind::Delete | TransactKind::Update { .. } => 0,
        }
    }
}

/// Validates the number, uniqueness and size of actions.
pub fn check_actions(actions: &[Transact]) -> Result<(), Error> {
    check_items(actions.iter().map(|action| (&*action.table, action.key.as_slice())))?;
    match actions.iter().map(Transact::new_bytes).sum::<u64>() {
        bytes if bytes > TRANSACTION_BYTES_MAX as u64 => Err(Error::invalid(format!(
            "the items of a transaction total {bytes} bytes; the limit is {TRANSACTION_BYTES_MAX}"
        ))),
        _ => Ok(()),
    }
}

/// Rejects an empty list, too many items, and duplicates.
pub fn check_items<'a>(items: impl ExactSizeIterator<Item = (&'a TableRow, &'a [u8])>) -> Result<(), Error> {
    let count = items.len();
    if !(1..=TRANSACTION_ITEMS_MAX).contains(&count) {
        let message = format!("a transaction must have 1 to {TRANSACTION_ITEMS_MAX} items, not {count}");
        return Err(Error::invalid(message));
    }
    match items.map(|(table, key)| (table.id, key)).collect::<HashSet<_>>().len() {
        distinct if distinct < count => Err(Error::invalid("a transaction may include each item only once")),
        _ => Ok(()),
    }
}

/// Whether only other transactions are in the way.
fn is_conflict(refused: &Transacted) -> bool {
    match refused {
        Transacted::InProgress => true,
        Transacted::Cancelled(reasons) => {
            reasons.iter().all(|reason| matches!(reason.code, ReasonCode::None | ReasonCode::Conflict))
        }
        Transacted::Done { .. } | Transacted::Before | Transacted::OtherRequest => false,
    }
}

fn unique_id(transport: &impl Transport) -> u128 {
    u128::from(transport.random()) << 64 | u128::from(transport.random())
}

/// Exponential backoff with jitter. The default is that of transactions.
pub struct Backoff {
    /// The next pause; half of it is jitter.
    pub next: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff { next: PAUSE_FIRST, max: PAUSE_MAX }
    }
}

impl Backoff {
    /// Waits before a retry. Returns false at once if the deadline leaves no time for it.
    pub async fn wait<T: Transport>(
        &mut self,
        Caller(transport): Caller<'_, T>,
        deadline: T::Instant,
    ) -> bool {
        let half_us = self.next.as_micros() as u64 / 2;
        let jittered = Duration::from_micros(half_us + transport.random() % (half_us + 1));
        self.next = (2 * self.next).min(self.max);
        let is_in_time = transport.now() + jittered < deadline;
        if is_in_time {
            transport.sleep(jittered).await;
        }
        is_in_time
    }
}
