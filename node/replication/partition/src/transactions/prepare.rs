//! Evaluates a transaction's actions on the newest items. If all are in this partition, the results are committed
//! immediately. Otherwise they are stored, and the items locked, until the decision.

use super::{
    Action, ActionResult, Change, FaultKind, Preparation, PrepareOutcome, READ_CONCURRENCY,
    RESPONSE_BYTES_MAX, Transactions,
};
use crate::error::{NotReady, WriteError};
use crate::format::features::TransactionState;
use crate::global::versions::Versioning;
use crate::hub::steps::Cost;
use crate::hub::waits::Wait;
use crate::mutants;
use crate::partition::Image;
use crate::partition::encoding::apply_change;
use crate::partition::entry_size::{WriteSize, check_item_key};
use crate::partition::multi_write::{ExtraRows, Write};
use crate::partition::write::Proposal;
use crate::transactions::prepared_row::{CommitAction, PreparedItem, row_key};
use crate::transactions::reservation::CommitSpace;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::Cause;
use evenkeel_model::compact::Format;
use evenkeel_model::index::IndexFault;
use evenkeel_model::item::packed::unpacked_bytes;
use evenkeel_model::item::{HEADER_BYTES, stored_item_bytes};
use evenkeel_model::limits::TRANSACTION_ITEMS_MAX;
use evenkeel_model::vector::WriteFault;
use evenkeel_model::{ItemError, PartitionId, Timestamp};
use evenkeel_storage::limits::ENTRY_BYTES_MAX;
use evenkeel_storage::{LatestImage, Refused};
use std::rc::Rc;

/// How far a coordinator's clock may lead the partition's, in nanoseconds. The partition's clock advances to it.
const AHEAD_NS_MAX: u64 = 500_000_000;

/// The most that the compact items of a one-phase update may cost: about three lists of digits at the item limit.
const ONE_PHASE_COST_MAX: Cost = Cost::of_work(2 * 1024 * 1024);

/// The outcome of the latched phase of a prepare.
enum LatchedOutcome {
    /// An entry was proposed.
    Proposed(Proposal, PrepareOutcome),
    /// Nothing was done. The response may reveal unchosen entries.
    Found(PrepareOutcome),
}

struct EvaluatedAction {
    fault: FaultKind,
    /// Whether it puts an item with a key attribute of a wrong type.
    is_mistyped: bool,
    /// The newest image before.
    before: Option<Image>,
    /// The resulting item; `None` for a delete or a condition check.
    item: Option<Vec<u8>>,
    /// The size by which it is charged.
    bytes: u64,
    versioning: Option<Versioning>,
    commit: CommitSpace,
}

impl<D: Disk, R: Runtime> Transactions<'_, D, R> {
    /// Evaluates actions on the newest items and stores the results until the decision. The returned outcome is
    /// durable.
    ///
    /// # Errors
    /// See [`WriteError`]; after [`WriteError::Unknown`] and [`WriteError::Log`] it may be done or not.
    pub async fn prepare(self, preparation: &Preparation<'_>) -> Result<PrepareOutcome, WriteError> {
        self.partition.count_request();
        let Some(keys) = self.keys_of(preparation)? else { return Ok(PrepareOutcome::NeedsTwoPhases) };
        self.partition.lead().await?;
        let tenure = self.partition.lifecycle.tenure();
        // Locks are in memory. A new leader must rebuild them from the prepared rows, or it would promise an item to
        // two transactions.
        self.load_locks().await.map_err(WriteError::from_read)?;
        match self.prepare_latched(preparation, &keys, tenure).await? {
            LatchedOutcome::Proposed(proposal, answer) => {
                // The coordinator may commit as soon as it has this vote, so the vote must survive a failover.
                self.partition.committed(proposal).await?;
                Ok(answer)
            }
            LatchedOutcome::Found(answer) => {
                // The response rests on entries that may not be chosen yet, such as the first copy of a repeated
                // prepare.
                self.all_chosen(tenure).await?;
                Ok(answer)
            }
        }
    }

    /// The keys of all actions, in order; `None` if some belong to another partition.
    fn keys_of(self, preparation: &Preparation<'_>) -> Result<Option<Vec<Image>>, WriteError> {
        let mut sorted: Vec<&[u8]> = preparation.actions.iter().map(|action| action.key).collect();
        sorted.sort_unstable();
        sorted.dedup();
        if sorted.len() != preparation.actions.len() || !(1..=TRANSACTION_ITEMS_MAX).contains(&sorted.len()) {
            let text = format!(
                "a transaction must have 1 to {TRANSACTION_ITEMS_MAX} actions, each on a different item"
            );
            return Err(ItemError::Malformed(text).into());
        }
        self.check_first_key(preparation.actions[0].key)?;
        if !sorted.iter().all(|key| self.partition.row.owns(key)) {
            return Ok(None);
        }
        sorted.iter().try_for_each(|key| self.partition.check_key(key).and_then(|()| check_item_key(key)))?;
        Ok(Some(preparation.actions.iter().map(|action| Rc::from(action.key)).collect()))
    }

    /// Checks the key by which a request was routed here.
    pub(super) fn check_first_key(self, key: &[u8]) -> Result<(), WriteError> {
        self.partition.check_key(key)?;
        if self.id() == PartitionId::CATALOGUE {
            return Err(WriteError::NotOwned(self.id()));
        }
        check_item_key(key)
    }

    async fn prepare_latched(
        self,
        preparation: &Preparation<'_>,
        keys: &[Image],
        tenure: u64,
    ) -> Result<LatchedOutcome, WriteError> {
        // Latches protect the items from the read to the proposal. From there the locks take over.
        let _latches = self.hub().waits.during(Wait::Queue, self.partition.latches.hold_all(keys)).await;
        if keys.iter().all(|key| self.locks.is_held_by(preparation.transaction, key)) {
            // The message was repeated.
            return Ok(LatchedOutcome::Found(PrepareOutcome::Ready(Vec::new())));
        }
        let first = preparation.has_first.then(|| &keys[0][..]);
        if let Some(known) =
            self.known_request(preparation.request, Some(preparation.transaction), first).await?
        {
            return Ok(LatchedOutcome::Found(known));
        }
        let stored =
            at_most(READ_CONCURRENCY, keys.iter().map(|key| self.partition.stored_newest(key))).await;
        let stored = stored.into_iter().collect::<Result<Vec<_>, _>>().map_err(WriteError::from_read)?;
        if preparation.is_alone && exceeds_one_entry(&preparation.actions, &stored) {
            return Ok(LatchedOutcome::Found(PrepareOutcome::NeedsTwoPhases));
        }
        let table_version = || self.partition.features.newest().map(|plan| plan.table.version);
        let checked_by = table_version();
        let mut evaluated = Vec::with_capacity(keys.len());
        let mut spent = Cost::default();
        for ((key, action), stored) in keys.iter().zip(&preparation.actions).zip(stored) {
            let cost = Cost::of_all(stored.image.as_deref())
                .max(action.change.map(Change::cost).unwrap_or_default());
            self.hub().take_turn_in_loop(&mut spent, cost).await;
            let newest =
                LatestImage { image: stored.image.map(|row| self.partition.for_write(row)), ..stored };
            evaluated.push(self.evaluate(key, action, newest, preparation.is_alone).await?);
        }
        let has_fault = evaluated.iter().any(|one| one.fault != FaultKind::None);
        if preparation.is_alone && !has_fault {
            self.hub().take_turn(Cost::of_all(evaluated.iter().filter_map(|one| one.item.as_deref()))).await;
        }
        // Nothing is awaited from here to the proposal.
        if table_version() != checked_by {
            return Err(NotReady::TableChanged.into());
        }
        self.partition.global().check_serving()?;
        evaluated.iter().try_for_each(|one| self.partition.global().check_versioning(one.versioning))?;
        // The actions of a cancelled call are evaluated too, so that a further retry gets the reasons again.
        let is_cancelled = preparation.has_first
            && preparation.call.is_some_and(|call| self.is_call_cancelled(preparation.request.0, call));
        if is_cancelled || has_fault {
            return Ok(LatchedOutcome::Found(PrepareOutcome::Refused(results(
                &preparation.actions,
                &evaluated,
                false,
            ))));
        }
        self.engine().admits_new_write(self.id())?;
        let has_indexes = self.partition.features.newest().is_some_and(|plan| plan.has_indexes());
        let results = results(&preparation.actions, &evaluated, has_indexes);
        if preparation.is_alone {
            self.commit_one_phase(preparation, keys, evaluated, results, tenure)
        } else {
            self.store_prepared(preparation, keys, &evaluated, results, tenure)
        }
    }

    /// The outcome of the request in another attempt than `own`, if there is one. `first` is the key of the request's
    /// first action, if that is in this partition.
    pub(super) async fn known_request(
        self,
        (token, hash): (u128, u64),
        own: Option<u128>,
        first: Option<&[u8]>,
    ) -> Result<Option<PrepareOutcome>, WriteError> {
        if self.locks.is_in_flight(token, own) {
            return Ok(Some(PrepareOutcome::InProgress));
        }
        let Some(first) = first else { return Ok(None) };
        let name = Rc::from(self.token_row_key(first, token));
        let known = self.partition.newest(&name).await.map_err(WriteError::from_read)?.image;
        Ok(known.map(|known| {
            if known[HEADER_BYTES..] == hash.to_le_bytes() {
                PrepareOutcome::AlreadyCommitted
            } else {
                PrepareOutcome::OtherRequest
            }
        }))
    }

    /// Evaluates an action on the newest image of its latched item.
    async fn evaluate(
        self,
        key: &Image,
        action: &Action<'_>,
        newest: LatestImage,
        is_alone: bool,
    ) -> Result<EvaluatedAction, WriteError> {
        let before = newest.image.as_ref();
        let deletes = matches!(action.change, Some(Change::Delete));
        let versioning = self.partition.global().versioning(key, before, deletes).await?;
        let encoded =
            match action.change.map(|change| apply_change(change, before, self.partition.item_format())) {
                None => Ok(None),
                Some(Err(WriteError::Update(error))) => Err(error),
                Some(encoded) => Ok(encoded?.map(|(item, _)| item.into_owned())),
            };
        if let Ok(Some(item)) = &encoded {
            self.hub().take_turn(Cost::of(item)).await;
        }
        let mut index_fault = None;
        let mut is_full = false;
        let mut commit = CommitSpace::default();
        if action.change.is_some() {
            is_full = self.partition.features.is_any() && self.partition.changelog().is_full_for(key).await?;
            // A one-phase commit is checked as a whole when it is proposed.
            if let Ok(item) = &encoded
                && (!is_alone || self.partition.features.is_any())
            {
                match self.check_commit(key, before, item.as_deref()) {
                    Ok(space) => commit = space,
                    Err(WriteError::IndexKey(fault)) => index_fault = Some(*fault),
                    Err(error) => return Err(error),
                }
            }
        }
        let is_update = matches!(action.change, Some(Change::Update { .. }));
        if is_update {
            index_fault = index_fault.map(WriteFault::of_update);
        }
        let holds = self.hub().holds(action.condition, newest.image.as_deref()).await?;
        let is_locked = self.locks.holds(key);
        let is_mistyped =
            !is_locked && !is_update && index_fault.as_ref().is_some_and(WriteFault::precedes_condition);
        let size = |image: Option<&[u8]>| image.map_or(0, stored_item_bytes);
        let old_bytes = size(before.map(|image| &image[..]));
        let fault = match (index_fault, &encoded) {
            // A prepare never waits for a lock, so transactions cannot deadlock.
            _ if is_locked => FaultKind::Conflict,
            (Some(fault), _) if is_mistyped => FaultKind::Invalid(fault.to_string()),
            _ if !holds => FaultKind::ConditionFailed,
            (_, Err(error)) => FaultKind::Invalid(error.to_string()),
            (
                Some(fault @ WriteFault::Key(IndexFault::Empty { .. } | IndexFault::EmptiedByUpdate { .. })),
                _,
            ) => FaultKind::EmptyIndexKey(fault.to_string()),
            (Some(fault), _) => FaultKind::Invalid(fault.to_string()),
            _ if is_full => FaultKind::CollectionFull,
            (_, Ok(item)) if self.partition.is_over_quota() && size(item.as_deref()) > old_bytes => {
                FaultKind::Invalid(WriteError::OverQuota.to_string())
            }
            _ => FaultKind::None,
        };
        let item = encoded.unwrap_or_default();
        let bytes = old_bytes.max(size(item.as_deref()));
        Ok(EvaluatedAction { fault, is_mistyped, before: newest.image, item, bytes, versioning, commit })
    }

    /// The timestamp to retry above, if the prepare may be a late duplicate or its clock is far ahead.
    fn retry_time(self, preparation: &Preparation<'_>) -> Option<Timestamp> {
        let own = Timestamp(self.hub().wall_ns()).max(self.partition.last_timestamp());
        let is_ahead = preparation.time.0 > own.0.saturating_add(AHEAD_NS_MAX);
        let is_late = self.locks.may_have_ended(preparation.transaction, preparation.time);
        (is_ahead || is_late && !self.mutant_enabled(mutants::OLD_PREPARE_TAKEN)).then_some(own)
    }

    /// Commits a single-partition transaction.
    fn commit_one_phase(
        self,
        preparation: &Preparation<'_>,
        keys: &[Image],
        evaluated: Vec<EvaluatedAction>,
        results: Vec<ActionResult>,
        tenure: u64,
    ) -> Result<LatchedOutcome, WriteError> {
        let txn_state = self.locks.txn_state();
        let changed = keys.iter().zip(&preparation.actions).zip(evaluated);
        let changed = changed.filter(|((_, action), _)| action.change.is_some());
        let writes: Vec<Write> = changed
            .map(|((key, _), EvaluatedAction { before, item, versioning, .. })| Write {
                key: key.clone(),
                before,
                item,
                cause: Cause::Request,
                versioning,
            })
            .collect();
        // Every such entry sets the token flag, because the TTL sweep may clear it at any time.
        let extra = ExtraRows {
            put: self.token_rows(&keys[0], preparation.request),
            txn_state: Some(TransactionState { has_tokens: true, ..txn_state }),
            ..ExtraRows::default()
        };
        let Some(proposal) = fitting(self.partition.propose_many(&writes, extra, tenure), keys.len())? else {
            return Ok(LatchedOutcome::Found(PrepareOutcome::NeedsTwoPhases));
        };
        self.locks.set_has_tokens(true);
        Ok(LatchedOutcome::Proposed(proposal, PrepareOutcome::Done(results)))
    }

    /// Stores the actions' prepared rows and locks the items.
    fn store_prepared(
        self,
        preparation: &Preparation<'_>,
        keys: &[Image],
        evaluated: &[EvaluatedAction],
        results: Vec<ActionResult>,
        tenure: u64,
    ) -> Result<LatchedOutcome, WriteError> {
        assert!(evaluated.iter().all(|one| one.fault == FaultKind::None), "only valid actions are prepared");
        // A duplicate that arrives after its transaction has finished would lock the items again, and could be
        // committed a second time.
        if let Some(other) = self.retry_time(preparation) {
            return Ok(LatchedOutcome::Found(PrepareOutcome::OtherTime(other)));
        }
        let now_ns = self.hub().runtime.now_ns();
        let first = self.locks.next_row(preparation.transaction, keys.len(), now_ns)?;
        let rows = prepared_rows(preparation, keys, evaluated);
        let reserved_bytes = self.admit_commit(keys, evaluated.iter().map(|one| &one.commit), &rows)?;
        let mut txn_state = self.locks.txn_state();
        txn_state.prepared += keys.len() as u32;
        txn_state.reserved_bytes += reserved_bytes;
        let key_of = |ordinal| row_key(&self.partition.system, preparation.transaction, ordinal);
        let put = rows.into_iter().zip(first..).map(|(row, ordinal)| (key_of(ordinal), row)).collect();
        let extra = ExtraRows { put, txn_state: Some(txn_state), ..ExtraRows::default() };
        // Its entry, and each that follows, is later than the transaction's own time.
        self.partition.observe(preparation.time);
        let Some(proposal) = fitting(self.partition.propose_many(&[], extra, tenure), keys.len())? else {
            return Ok(LatchedOutcome::Found(PrepareOutcome::NeedsTwoPhases));
        };
        let is_known = preparation.has_first || !self.mutant_enabled(mutants::NAME_IN_FIRST_GROUP_ONLY);
        let token = if is_known { preparation.request.0 } else { preparation.transaction };
        self.locks.lock(preparation.transaction, token, first, keys, now_ns);
        self.locks.reserve(preparation.transaction, reserved_bytes);
        self.update_reservation(&self.partition.group.borrow());
        let size = |(key, one): (&Image, &EvaluatedAction)| {
            WriteSize::of(key, one.before.as_deref(), one.item.as_deref())
        };
        // A new index would enlarge the commit's entry, which must not fail once it is decided.
        if !keys.iter().zip(evaluated).map(size).all(WriteSize::fits_any_table) {
            self.locks.pin_features(preparation.transaction);
        }
        Ok(LatchedOutcome::Proposed(proposal, PrepareOutcome::Ready(results)))
    }
}

/// The images of the actions' prepared rows.
fn prepared_rows(
    preparation: &Preparation<'_>,
    keys: &[Image],
    evaluated: &[EvaluatedAction],
) -> Vec<Vec<u8>> {
    let row = |(at, (key, one)): (usize, (&Image, &EvaluatedAction))| {
        let fate = match (&preparation.actions[at].change, &one.item) {
            (None, _) => CommitAction::Keep,
            (Some(_), Some(item)) => CommitAction::Replace(item),
            (Some(_), None) => CommitAction::Delete,
        };
        let is_first = preparation.has_first && at == 0;
        PreparedItem { fate, is_first, request: preparation.request, key }.encode()
    };
    keys.iter().zip(evaluated).enumerate().map(row).collect()
}

/// Whether several items that are to be updated are too much for one entry, which is built in a single step. Two phases
/// handle them one by one.
fn exceeds_one_entry(actions: &[Action<'_>], stored: &[LatestImage]) -> bool {
    let updated =
        actions.iter().zip(stored).filter(|(action, _)| matches!(action.change, Some(Change::Update { .. })));
    let images = updated.filter_map(|(_, stored)| stored.image.as_deref());
    let bytes: usize = images.clone().map(unpacked_bytes).sum();
    let compact = images.filter(|image| Format::of(image) == Format::Compact);
    actions.len() > 1 && (bytes > ENTRY_BYTES_MAX || Cost::of_all(compact) > ONE_PHASE_COST_MAX)
}

/// The proposal, or `None` if its entry is too large but fewer actions may fit.
fn fitting(proposed: Result<Proposal, WriteError>, actions: usize) -> Result<Option<Proposal>, WriteError> {
    match proposed {
        Err(WriteError::Refused(Refused::TooLarge { .. })) if actions > 1 => Ok(None),
        proposed => proposed.map(Some),
    }
}

/// The result of each action. As in DynamoDB, the first wrongly typed key attribute is the only error reported, or else
/// the first empty one. With `shows_replaced`, old items are included, because index write costs depend on them.
fn results(actions: &[Action<'_>], evaluated: &[EvaluatedAction], shows_replaced: bool) -> Vec<ActionResult> {
    let is_empty = |one: &EvaluatedAction| matches!(one.fault, FaultKind::EmptyIndexKey(_));
    let only =
        evaluated.iter().position(|one| one.is_mistyped).or_else(|| evaluated.iter().position(is_empty));
    let mut shown_bytes = 0;
    let finding = |(at, (action, one)): (usize, (&Action<'_>, &EvaluatedAction))| {
        let kind = if only.is_none_or(|only| only == at) { one.fault.clone() } else { FaultKind::None };
        let is_replaced = shows_replaced && action.change.is_some();
        let shows_old = action.return_old_on_failure && (is_replaced || kind == FaultKind::ConditionFailed);
        let old = if shows_old { one.before.as_ref() } else { None };
        shown_bytes += old.map_or(0, |old| old.len());
        let old = if shown_bytes <= RESPONSE_BYTES_MAX { old.cloned() } else { None };
        ActionResult { kind, old, bytes: one.bytes }
    };
    actions.iter().zip(evaluated).enumerate().map(finding).collect()
}
