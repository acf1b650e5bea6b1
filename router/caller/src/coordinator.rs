//! The transaction coordinator: atomic multi-item writes and snapshot reads.
//!
//! The client coordinates. A single-partition transaction takes one message. Otherwise each partition prepares its
//! part, and a ledger row records the decision ([`crate::Transaction`]). If the client disappears, partitions consult
//! that row after a few seconds.

mod attempt;
mod claim;
mod finality;
mod groups;
mod hash;
mod ledger;
mod parts;
mod snapshot;
mod spare_rows;

pub use ledger::delete_ledger_row;
pub use spare_rows::{SpareRows, open_spare_row};

pub use hash::HashedAction;

use crate::item::size::{MEASURED_VALUES_MAX, measured_bytes};
use crate::join::alongside;
use crate::{Caller, Cause, Destination, Error, Options, Step, StoredItem, Transaction, Transport, Verdict};
use attempt::Attempt;
use claim::{Claim, Claimed};
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use evenkeel_wire::message::{ReasonCode, RequestName};
use groups::Part;
use hash::{ActionHashes, hash_actions};
use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// Maximum retries after a rejected timestamp or stale grouping.
const STALE_RETRIES_MAX: u32 = 5;
/// Maximum retries after a conflict with another transaction, which should finish soon.
const CONFLICTS_MAX: u32 = 3;
/// Items of this total size can take busy partitions seconds, if they have very many elements.
const LARGE_BYTES: u64 = 256 * 1024;
/// The pauses between the retries of a transaction's steps.
pub const TRANSACTION_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// Margin over the latest write's timestamp, per attempt rejected as too old, since other writes continue.
const MARGIN_NS: u64 = 1_000_000;

/// One action of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transact {
    /// The table of its item.
    pub table: Arc<TableRow>,
    /// The encoded key of its item.
    pub key: Vec<u8>,
    /// What it does.
    pub kind: TransactKind,
    /// The condition on the current item, encoded by [`Condition::encode`](evenkeel_expression::Condition::encode).
    pub condition: Option<Vec<u8>>,
    /// Whether to return the item that fails the condition and, if the table has indexes, the replaced item.
    pub return_old_on_failure: bool,
}

/// What an action of a transaction does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactKind {
    /// Only checks the condition.
    Check,
    /// Replaces the item with one encoded by [`encode_item`](evenkeel_model::encode_item).
    Put(Vec<u8>),
    /// Deletes the item, if it exists.
    Delete,
    /// Updates or creates the item.
    Update {
        /// The update, encoded by [`Update::encode`](evenkeel_expression::Update::encode).
        program: Vec<u8>,
        /// The key attributes, encoded by [`encode_item`](evenkeel_model::encode_item).
        key_item: Vec<u8>,
    },
}

/// Identifies a transaction request across retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactName {
    /// The caller's idempotency token.
    pub token: u128,
    /// A hash of its actions.
    pub hash: u64,
}

impl TransactName {
    /// Identifies a request with these actions. `token` must be unique to the request and the same on every retry.
    pub fn new(token: u128, actions: &[Transact]) -> TransactName {
        TransactCall::default().name(token, actions)
    }
}

/// One attempt of an application's call. An SDK makes several, through any coordinators. The default is a call with a
/// single attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactCall {
    /// The same in all attempts of the call, and different from that of any other call with the same token.
    pub id: Option<u64>,
    /// Whether an earlier attempt may have arrived. A cancellation of this one then holds for all of them.
    pub is_retry: bool,
    /// Whether this is the first attempt, and other calls may have its token by accident. It is then applied although
    /// one of those was.
    pub is_shared_first: bool,
    /// Whether the application has chosen the token, so that even a first attempt may repeat a committed call.
    pub may_be_replay: bool,
    /// Why the caller has not admitted this attempt. The coordinator then only makes that rejection final.
    pub rejection: Option<Error>,
    /// Extends the timeout if the stored items turn out to be large, which the actions do not show.
    pub large_items_grace: Duration,
    /// Set by [`TransactCall::name`].
    hash_by_name: Option<u64>,
}

impl TransactCall {
    /// An attempt of the call with this id.
    pub fn attempt(id: u64, is_retry: bool) -> TransactCall {
        TransactCall { id: Some(id), is_retry, ..TransactCall::default() }
    }

    /// Like [`TransactName::new`], and saves the coordinator its own pass over the items. A router does this on its pool.
    pub fn name(&mut self, token: u128, actions: &[Transact]) -> TransactName {
        TransactName { token, hash: self.hash(&mut actions.iter().map(HashedAction::from)) }
    }

    /// The hash of a [`TransactName`], from borrowed actions.
    pub fn hash(&mut self, actions: &mut dyn Iterator<Item = HashedAction<'_>>) -> u64 {
        let ActionHashes { by_id, by_name } = hash_actions(actions);
        self.hash_by_name = Some(by_name);
        by_id
    }
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactOutcome {
    /// Committed.
    Done {
        /// The charged size of each action.
        bytes: Vec<u64>,
        /// The old item of each action, if it existed and `return_old_on_failure` was set.
        old: Vec<Option<StoredItem>>,
    },
    /// This request was already committed; the replay had no effect.
    Before,
    /// A different request with the same token was committed or is in progress; this one had no effect.
    OtherRequest,
    /// The same request is still in progress.
    InProgress,
    /// Cancelled, with one reason per action.
    Cancelled(Vec<TransactReason>),
}

/// The cancellation reason of one action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactReason {
    /// The reason code.
    pub code: ReasonCode,
    /// Details; empty if the code is sufficient.
    pub message: String,
    /// The item that failed the condition, if requested and present.
    pub old: Option<StoredItem>,
    /// The charged size of the action.
    pub bytes: u64,
}

/// The outcome of a transactional read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactGetOutcome {
    /// A consistent snapshot of the items, in the order requested.
    Items(Vec<Option<StoredItem>>),
    /// True for each item with a transaction in progress.
    Conflict(Vec<bool>),
}

/// What a transaction coordinator needs besides a transport.
pub trait TransactionHost {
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

    /// The same for [`open_spare_row`].
    fn spawn_spare_row(&self, zone: Option<String>);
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
    call: TransactCall,
    options: Options<'_, H::Transport>,
) -> Result<TransactOutcome, Error> {
    let transport = host.caller().0;
    let request = match name {
        Some(TransactName { token, hash }) => RequestName { token, hash },
        None => RequestName { token: unique_id(transport), hash: 0 },
    };
    // A generated token is unique already.
    let call_id = call.id.unwrap_or_else(|| name.map_or(0, |_| transport.random()));
    let coordinator = Coordinator {
        host,
        options,
        actions,
        has_token: name.is_some(),
        request,
        call,
        call_id,
        times: Vec::new(),
        items_max: TRANSACTION_ITEMS_MAX,
        was_split: false,
        was_resent: false,
    };
    coordinator.run().await
}

/// Drives a transaction from its first attempt to its last.
struct Coordinator<'a, H: TransactionHost> {
    host: &'a H,
    options: Options<'a, H::Transport>,
    actions: &'a [Transact],
    /// Whether the caller supplied the token, so that other requests may share it.
    has_token: bool,
    request: RequestName,
    call: TransactCall,
    call_id: u64,
    /// The timestamp of each action in the next attempt; empty until a partition has rejected the wall clock.
    times: Vec<u64>,
    /// Maximum items per group.
    items_max: usize,
    /// Whether a group of the last attempt spanned several partitions.
    was_split: bool,
    /// Whether a one-phase commit was sent again, so that its first copy may still arrive.
    was_resent: bool,
}

impl<'a, H: TransactionHost> Coordinator<'a, H> {
    async fn run(mut self) -> Result<TransactOutcome, Error> {
        let mut claim = None;
        let outcome = match self.call.rejection.take() {
            Some(rejection) => Err(rejection),
            None => self.claim_and_run(&mut claim).await,
        };
        let is_busy_retry = match outcome {
            Err(Error::Overloaded { .. }) => self.call.is_retry || self.call.may_be_replay,
            // A throttled retry gets a marker instead.
            Err(Error::Throttled { .. }) => self.call.may_be_replay,
            _ => false,
        };
        let outcome = if self.needs_marker(&outcome) {
            // Boxed, because retries are rare.
            Box::pin(self.make_final(outcome)).await
        } else if is_busy_retry && Box::pin(self.is_committed()).await {
            Ok(TransactOutcome::Before)
        } else {
            outcome
        };
        let may_be_written = matches!(
            outcome,
            Ok(TransactOutcome::Done { .. } | TransactOutcome::Before) | Err(Error::OutcomeUnknown { .. })
        );
        if !may_be_written && let Some(claim) = claim {
            claim.release().await;
        }
        outcome
    }

    /// Claims the caller's token, if there is one, and runs the attempts.
    async fn claim_and_run(&mut self, claim: &mut Option<Claim<'a, H>>) -> Result<TransactOutcome, Error> {
        let mut first = None;
        if self.has_token {
            let attempt = first.insert(self.begin().await?);
            // Prepares do not wait for the claim. A single group would commit at once, so it does.
            let preparing = async {
                if attempt.groups.len() > 1 {
                    attempt.run_until(Transaction::is_prepared).await;
                }
            };
            let name = TransactName { token: self.request.token, hash: self.request.hash };
            let hash_by_name = self
                .call
                .hash_by_name
                .unwrap_or_else(|| hash_actions(&mut self.actions.iter().map(Into::into)).by_name);
            let claiming =
                Claim::acquire(self.host, self.options, name, hash_by_name, self.call.is_shared_first);
            match alongside(preparing, claiming).await {
                Ok(Claimed::Held(acquired)) => *claim = Some(acquired),
                // The cluster cannot create the ledger while it does not know every node's version. No claims exist
                // then, and the first item's partition checks the token, as in a cluster of mixed versions.
                Err(Error::Invalid { .. }) => {}
                failed => {
                    if let Some(mut attempt) = first.filter(|attempt| attempt.transaction.is_prepared()) {
                        attempt.transaction.abort();
                        attempt.run().await;
                    }
                    return match failed? {
                        Claimed::OtherCall => Box::pin(self.run_as_new_request()).await,
                        Claimed::Held(_) | Claimed::OtherRequest => Ok(TransactOutcome::OtherRequest),
                    };
                }
            }
        }
        let outcome = self.run_attempts(first).await?;
        // A receipt can outlive its claim. If no retry has joined this claim, the commit was that of another call.
        if outcome == TransactOutcome::Before
            && self.call.is_shared_first
            && let Some(claim) = claim
            && Box::pin(claim.is_alone()).await?
        {
            return Box::pin(self.run_as_new_request()).await;
        }
        Ok(outcome)
    }

    /// Runs the actions under a generated token, because another call has the caller's.
    async fn run_as_new_request(&mut self) -> Result<TransactOutcome, Error> {
        self.request = RequestName { token: unique_id(self.host.caller().0), hash: 0 };
        self.has_token = false;
        self.run_attempts(None).await
    }

    async fn run_attempts(&mut self, mut first: Option<Attempt<'a, H>>) -> Result<TransactOutcome, Error> {
        let mut stale_retries = 0;
        let mut conflicts = 0;
        let mut backoff = TRANSACTION_BACKOFF;
        loop {
            let mut attempt = match first.take() {
                Some(begun) => begun,
                None => self.begin().await?,
            };
            attempt.run_until(Transaction::is_prepared).await;
            // The prepares have made their connections by now. Each new one would invalidate the row.
            if attempt.groups.len() > 1 {
                self.host.spawn_spare_row(self.ledger_zone());
            }
            if *attempt.is_abandoned.get_mut() {
                continue;
            }
            let is_large = attempt.charged_bytes() > LARGE_BYTES
                || attempt.transaction.verdict() == Some(Verdict::NeedsRegrouping);
            // Groups that were prepared late must not stay locked for lack of time to decide or abort.
            if is_large || self.host.caller().0.now() >= self.options.deadline {
                self.options.deadline =
                    self.options.deadline + std::mem::take(&mut self.call.large_items_grace);
                attempt.options = self.options;
            }
            let verdict = attempt.run().await;
            self.was_resent |= attempt.groups.len() == 1 && *attempt.was_resent.get_mut();
            let refused = match verdict {
                Verdict::Committed => return Ok(attempt.done()),
                // The token was generated here, so this was an earlier attempt whose response was lost.
                Verdict::AlreadyCommitted if !self.has_token => return Ok(attempt.done()),
                Verdict::AlreadyCommitted => return Ok(TransactOutcome::Before),
                Verdict::OtherRequest => return Ok(TransactOutcome::OtherRequest),
                Verdict::Unknown => return Err(attempt.unknown()),
                Verdict::InProgress => TransactOutcome::InProgress,
                Verdict::Refused => TransactOutcome::Cancelled(attempt.reasons()?),
                Verdict::OtherTime | Verdict::NeedsRegrouping => {
                    stale_retries += 1;
                    if stale_retries == STALE_RETRIES_MAX {
                        let message = "the items of the transaction keep being written or moved concurrently";
                        return Err(Error::Overloaded {
                            cause: Cause::Overloaded,
                            message: message.to_owned(),
                        });
                    }
                    self.was_split = verdict == Verdict::NeedsRegrouping;
                    if self.was_split {
                        self.times.clear();
                        self.items_max = attempt.largest().div_ceil(2);
                    } else {
                        self.times = attempt.next_times(u64::from(stale_retries) * MARGIN_NS);
                    }
                    continue;
                }
            };
            let may_retry = conflicts < CONFLICTS_MAX && is_conflict(&refused);
            if !may_retry || !self.host.caller().back_off(&mut backoff, self.options.deadline).await {
                return Ok(refused);
            }
            conflicts += 1;
        }
    }

    /// Starts an attempt with a fresh ID, so that late messages of earlier attempts cannot affect it.
    async fn begin(&self) -> Result<Attempt<'a, H>, Error> {
        let mut values_left = MEASURED_VALUES_MAX;
        let parts: Vec<Part<'_>> = self.actions.iter().map(|action| action.part(&mut values_left)).collect();
        let groups = self.host.caller().grouped(&parts, self.items_max, self.options, self.was_split).await?;
        let mut attempt = Attempt::new(
            self.host,
            self.options,
            self.actions,
            groups,
            (self.request, self.call_id),
            &self.times,
        );
        attempt.grace = self.call.large_items_grace;
        let caller = self.host.caller();
        if attempt.groups.len() > 1 {
            let zone = self.ledger_zone();
            let zone = zone.as_deref();
            (attempt.number, attempt.spare_session) = match spare_rows::take(caller.0, zone, attempt.time) {
                Some(row) => (row.id, Some(row.session)),
                None => (spare_rows::id_led_in(self.host, zone, self.options).await?, None),
            };
        }
        Ok(attempt)
    }

    /// Between regions, the decision is fastest if the row is led where the first item is.
    fn ledger_zone(&self) -> Option<String> {
        let caller = self.host.caller();
        let route = caller.cached(&self.actions[0].destination()).filter(|_| caller.is_stretched())?;
        Some(route.replicas.first().zone.to_string())
    }
}

impl Transact {
    fn destination(&self) -> Destination<'_> {
        Destination::owner(&self.table, &self.key)
    }

    fn part(&self, values_left: &mut usize) -> Part<'_> {
        let changed = match &self.kind {
            TransactKind::Check | TransactKind::Delete => 0,
            TransactKind::Put(item) => measured_bytes(item, values_left),
            TransactKind::Update { program, key_item } => {
                program.len() + measured_bytes(key_item, values_left)
            }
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

/// Whether conflicts were the only cause of cancellation.
fn is_conflict(refused: &TransactOutcome) -> bool {
    match refused {
        TransactOutcome::InProgress => true,
        TransactOutcome::Cancelled(reasons) => {
            reasons.iter().all(|reason| matches!(reason.code, ReasonCode::None | ReasonCode::Conflict))
        }
        TransactOutcome::Done { .. } | TransactOutcome::Before | TransactOutcome::OtherRequest => false,
    }
}

fn unique_id(transport: &impl Transport) -> u128 {
    u128::from(transport.random()) << 64 | u128::from(transport.random())
}
