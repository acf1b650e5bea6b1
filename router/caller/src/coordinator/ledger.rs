//! The ledger row that records a multi-partition transaction's decision. The ledger is a hidden table, created on first
//! use.

use super::attempt::Attempt;
use super::{TRANSACTION_BACKOFF, spare_rows};
use crate::mutants::{MISSING_ROW_COMMITS, PARTICIPANTS_NOT_RECORDED};
use crate::operations::NamedWrite;
use crate::{
    Cause, Change, Consistency, Destination, Effect, Error, GetItem, Options, Request, RequestWriter, Route,
    StepOutcome, TransactionHost, Transport, WriteItem, Written,
};
use evenkeel_expression::{Action, Comparator, Condition, Logic, Operand, Path, SetOperand, Test, Update};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::ledger::{self, LedgerRow, State};
use evenkeel_model::compact;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::ITEM_BYTES_MAX;
use evenkeel_model::{Attribute, AttributeValue, Attributes, Number};
use evenkeel_wire::message::WriteOptions;
use evenkeel_wire::{DecodeError, Frame};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The decision makes a row larger, and must never be rejected for its size: the items would stay locked.
const PENDING_ROW_BYTES_MAX: u64 = ITEM_BYTES_MAX as u64 - 256;

pub(super) fn pending_row(id: u128, groups: Option<Vec<(String, Vec<u8>)>>, time: u64) -> LedgerRow {
    let gone_at = Duration::from_nanos(time).as_secs() + ledger::KEPT_SECONDS;
    LedgerRow { id, state: State::Pending, groups, time, gone_at }
}

fn row_of(attempt: &Attempt<'_, impl TransactionHost>) -> LedgerRow {
    let group = |indexes: &Vec<usize>| {
        let first = &attempt.actions[indexes[0]];
        (first.table.name.clone(), first.key.clone())
    };
    pending_row(attempt.number, Some(attempt.groups.iter().map(group).collect()), attempt.time)
}

/// Writes the row as pending, unless the attempt has a spare one.
pub(super) async fn open(attempt: &Attempt<'_, impl TransactionHost>) -> Result<StepOutcome, Error> {
    let row = row_of(attempt);
    if attempt.spare_session.is_some() {
        drop(encode_pending(&row)?);
    } else {
        create(attempt.host, &row, attempt.options).await?;
    }
    Ok(StepOutcome::Done)
}

fn encode_pending(row: &LedgerRow) -> Result<Vec<u8>, Error> {
    let item = compact::encode(&row.to_attributes());
    let row_bytes = stored_item_bytes(&item);
    if row_bytes > PENDING_ROW_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the keys of this transaction in {} partitions take {row_bytes} bytes when encoded, and the limit is \
             {PENDING_ROW_BYTES_MAX}; use fewer items or shorter keys",
            row.groups.iter().flatten().count()
        )));
    }
    Ok(item)
}

/// Writes a new row, and returns the session that has created it.
pub(super) async fn create<H: TransactionHost>(
    host: &H,
    row: &LedgerRow,
    options: Options<'_, H::Transport>,
) -> Result<u128, Error> {
    let item = encode_pending(row)?;
    let write = Write {
        key: ledger::key(row.id),
        change: Change::Put(&item),
        condition: Some(Condition::absent(ledger::ID).encode()),
    };
    let table = host.ledger(options).await?;
    host.caller().write_in_session(write.to_item(&table), options).await
}

/// Marks the row committed, unless the transaction was already cancelled.
pub(super) async fn decide(
    attempt: &Attempt<'_, impl TransactionHost>,
    decided: u64,
) -> Result<StepOutcome, Error> {
    let mut update = Update::set(ledger::STATE, State::Committed.value());
    let time = update.operand(SetOperand::Value(AttributeValue::N(Number::from(decided))));
    update.actions.push(Action::Set(Path::attribute(ledger::DECIDED), time));
    let program = update.encode();
    let key_item = compact::encode(&ledger::key_attributes(attempt.number));
    // A spare row lacks the participants, so it is replaced whole.
    let replacement = if attempt.spare_session.is_some()
        && !attempt.host.caller().0.mutant_enabled(PARTICIPANTS_NOT_RECORDED)
    {
        let mut row = LedgerRow { state: State::Committed, ..row_of(attempt) }.to_attributes().into_vec();
        row.push(Attribute { name: ledger::DECIDED.to_owned(), value: AttributeValue::N(decided.into()) });
        Some(compact::encode(&Attributes::new(row)))
    } else {
        None
    };
    let mut may_be_done = false;
    let mut backoff = TRANSACTION_BACKOFF;
    loop {
        let write = Write {
            key: ledger::key(attempt.number),
            change: replacement
                .as_deref()
                .map_or(Change::Update { program: &program, key_item: &key_item }, Change::Put),
            condition: Some(Condition::equals(ledger::STATE, State::Pending.value()).encode()),
        };
        let mut was_resent = false;
        let written = write.run_watched(attempt.host, attempt.options, &mut was_resent).await;
        // The record of an earlier copy may have been lost together with the row.
        may_be_done |= was_resent && matches!(written, Err(Error::ConditionFailed { old: None, .. }));
        let error = match written {
            Ok(()) => return Ok(StepOutcome::Decided(true)),
            // Only this coordinator can commit it.
            Err(Error::ConditionFailed { old, .. }) if !may_be_done => {
                if old.is_none() {
                    spare_rows::discard_all(attempt.host.caller().0);
                }
                return Ok(StepOutcome::Decided(false));
            }
            Err(error @ Error::OutcomeUnknown { .. }) => error,
            Err(error) if !may_be_done => return Err(error),
            Err(error) => {
                let unknown =
                    Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: error.to_string() };
                if error == Error::Closed {
                    // The row can no longer be read.
                    return Err(unknown);
                }
                unknown
            }
        };
        may_be_done = true;
        let row = state(attempt).await;
        if matches!(row, Ok(None)) {
            return on_missing_row(attempt.host.caller().0);
        }
        if let Some(outcome) = row.ok().flatten().and_then(StepOutcome::of_row) {
            return Ok(outcome);
        }
        if !attempt.host.caller().back_off(&mut backoff, attempt.options.deadline).await {
            return Err(error);
        }
    }
}

/// Marks the row cancelled, unless it is committed or missing. Returns whether it is known to be cancelled.
pub(super) async fn cancel(attempt: &Attempt<'_, impl TransactionHost>) -> bool {
    let program = Update::set(ledger::STATE, State::Cancelled.value()).encode();
    let key_item = compact::encode(&ledger::key_attributes(attempt.number));
    let mut is_uncommitted = Condition::equals(ledger::STATE, State::Pending.value());
    let state = Operand::Path(Path::attribute(ledger::STATE));
    is_uncommitted.test(Test::Compare(Comparator::Equal, state, Operand::Value(State::Cancelled.value())));
    is_uncommitted.combine(Logic::Or);
    let write = Write {
        key: ledger::key(attempt.number),
        change: Change::Update { program: &program, key_item: &key_item },
        condition: Some(is_uncommitted.encode()),
    };
    write.run(attempt.host, attempt.options).await.is_ok()
}

/// A missing row proves nothing about a decision that may have arrived. Recovery deletes the row after a commit, but it may
/// also have been lost before. The participants find out by themselves.
fn on_missing_row(transport: &impl Transport) -> Result<StepOutcome, Error> {
    if transport.mutant_enabled(MISSING_ROW_COMMITS) {
        return Ok(StepOutcome::Decided(true));
    }
    spare_rows::discard_all(transport);
    let message =
        "the response to the transaction's decision was lost, and its ledger row is gone".to_owned();
    Err(Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message })
}

/// The row's state; `None` if it is missing.
async fn state(attempt: &Attempt<'_, impl TransactionHost>) -> Result<Option<State>, Error> {
    let Attempt { host, options, number, .. } = *attempt;
    let table = host.ledger(options).await?;
    let key = ledger::key(number);
    let get = GetItem { table: &table, key: &key, consistency: Consistency::Strong, selection: &[] };
    let Some(found) = host.caller().call(&get, options).await? else { return Ok(None) };
    let row = found.attributes().map_err(Error::internal)?;
    LedgerRow::from_attributes(&row).map(|row| Some(row.state)).map_err(Error::internal)
}

/// Deletes the row of a finished transaction. If that fails, the cluster deletes it a day later.
pub async fn delete_ledger_row<H: TransactionHost>(
    host: &H,
    transaction: u128,
    options: Options<'_, H::Transport>,
) {
    let write = Write { key: ledger::key(transaction), change: Change::Delete, condition: None };
    let _ = write.run(host, options).await;
}

/// A write of a ledger row. It is applied once, however often it is retried.
pub(super) struct Write<'a> {
    pub(super) key: Vec<u8>,
    pub(super) change: Change<'a>,
    pub(super) condition: Option<Vec<u8>>,
}

impl Write<'_> {
    pub(super) async fn run<H: TransactionHost>(
        self,
        host: &H,
        options: Options<'_, H::Transport>,
    ) -> Result<(), Error> {
        let table = host.ledger(options).await?;
        host.caller().write(self.to_item(&table), options).await.map(drop)
    }

    /// Also sets `was_resent` if the write is sent again after a copy that may have arrived.
    async fn run_watched<H: TransactionHost>(
        self,
        host: &H,
        options: Options<'_, H::Transport>,
        was_resent: &mut bool,
    ) -> Result<(), Error> {
        let table = host.ledger(options).await?;
        let item = self.to_item(&table);
        let write = NamedWrite::new(&item, &host.caller().0.state().tokens);
        let watched = WatchedWrite { write, was_resent: AtomicBool::new(false) };
        let result = host.caller().call(&watched, options).await;
        *was_resent = watched.was_resent.into_inner();
        result?.map(drop)
    }

    fn to_item<'a>(&'a self, table: &'a TableRow) -> WriteItem<'a> {
        let condition = self.condition.as_deref();
        let conditional = WriteOptions { condition, return_old_on_failure: true, ..WriteOptions::default() };
        WriteItem { table, key: &self.key, change: self.change, options: conditional, hint: None }
    }
}

/// A write that notes whether it is sent again after a copy that may have arrived.
struct WatchedWrite<'a> {
    write: NamedWrite<'a>,
    was_resent: AtomicBool,
}

impl Request for WatchedWrite<'_> {
    type Answer = Result<Written, Error>;

    fn effect(&self) -> Effect {
        self.write.effect()
    }

    fn payload_bytes(&self) -> usize {
        self.write.payload_bytes()
    }

    fn destination(&self) -> Destination<'_> {
        self.write.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        self.write.encode(route, out);
    }

    fn encode_retry(&self, route: &Route, out: RequestWriter<'_>) {
        self.was_resent.store(true, Ordering::Relaxed);
        self.write.encode_retry(route, out);
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        self.write.read(route, frame)
    }
}
