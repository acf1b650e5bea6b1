//! The ledger row that records a multi-partition transaction's decision. The ledger is a hidden table, created on first
//! use.

use super::attempt::Attempt;
use super::{TRANSACTION_BACKOFF, spare_rows};
use crate::mutants::PARTICIPANTS_NOT_RECORDED;
use crate::{
    Cause, Change, Consistency, Error, GetItem, Options, StepOutcome, TransactionHost, Transport, WriteItem,
};
use evenkeel_expression::{Action, Comparator, Condition, Logic, Operand, Path, SetOperand, Test, Update};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::ledger::{self, LedgerRow, State};
use evenkeel_model::compact;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::ITEM_BYTES_MAX;
use evenkeel_model::{Attribute, AttributeValue, Attributes, Number};
use evenkeel_wire::message::WriteOptions;
use std::time::Duration;

/// The decision makes a row larger, and must never be rejected for its size: the items would stay locked.
const PENDING_ROW_BYTES_MAX: u64 = ITEM_BYTES_MAX as u64 - 256;

pub(super) fn pending_row(id: u128, groups: Vec<(String, Vec<u8>)>, time: u64) -> LedgerRow {
    let gone_at = Duration::from_nanos(time).as_secs() + ledger::KEPT_SECONDS;
    LedgerRow { id, state: State::Pending, groups, time, gone_at }
}

fn row_of(attempt: &Attempt<'_, impl TransactionHost>) -> LedgerRow {
    let group = |indexes: &Vec<usize>| {
        let first = &attempt.actions[indexes[0]];
        (first.table.name.clone(), first.key.clone())
    };
    pending_row(attempt.number, attempt.groups.iter().map(group).collect(), attempt.time)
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
            row.groups.len()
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
        let error = match write.run(attempt.host, attempt.options).await {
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
        if let Some(outcome) = row.ok().and_then(StepOutcome::of_row) {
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

/// The row's state; `None` if it was deleted.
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

    fn to_item<'a>(&'a self, table: &'a TableRow) -> WriteItem<'a> {
        let condition = self.condition.as_deref();
        let conditional = WriteOptions { condition, return_old_on_failure: true, ..WriteOptions::default() };
        WriteItem { table, key: &self.key, change: self.change, options: conditional, hint: None }
    }
}
