//! The row by which a transaction over several partitions is decided. It stands in a hidden table, which the first one has
//! made.

use super::attempt::Attempt;
use super::{PAUSE_FIRST, now_ns, wait};
use crate::admin::tables::{answered_row, control_requests, table_row};
use crate::api::encoded::{Change, Consistency, GetItem, WriteAnswer, WriteItem};
use crate::api::table_lookup::KeyHint;
use crate::client::Client;
use crate::error::Error;
use crate::routing::call::Manner;
use bytes::Bytes;
use evenkeel_caller::Heard;
use evenkeel_expression::{Action, Condition, Path, SetOperand, Update};
use evenkeel_model::catalogue::duties::LEDGER;
use evenkeel_model::catalogue::duties::ledger::{self, LedgerRow, State};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::ITEM_BYTES_MAX;
use evenkeel_model::{AttributeValue, Number, encode_item};
use evenkeel_wire::message::{self, MakeLedger, Terms};
use std::sync::Arc;
use std::time::Duration;

/// The decision makes a row larger, and must never be rejected for its size: the items would stay locked.
const PENDING_ROW_BYTES_MAX: u64 = ITEM_BYTES_MAX as u64 - 256;

/// Writes the row, as pending.
pub(super) async fn open(attempt: &Attempt<'_>) -> Result<Heard, Error> {
    let group = |places: &Vec<usize>| {
        let first = &attempt.actions[places[0]];
        (first.table.name.clone(), first.key.clone())
    };
    let row = LedgerRow {
        id: attempt.number,
        state: State::Pending,
        groups: attempt.groups.iter().map(group).collect(),
        time: attempt.time,
        gone_at: Duration::from_nanos(now_ns()).as_secs() + ledger::KEPT_SECONDS,
    };
    let item = encode_item(&row.to_attributes());
    let row_bytes = stored_item_bytes(&item);
    if row_bytes > PENDING_ROW_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the keys of this transaction in {} partitions take {row_bytes} bytes when encoded, and the limit is \
             {PENDING_ROW_BYTES_MAX}; use fewer items or shorter keys",
            row.groups.len()
        )));
    }
    let write = Write {
        key: ledger::key(attempt.number),
        change: Change::Put(&item),
        condition: Some(Condition::absent(ledger::ID).encode()),
    };
    write.carry_out(attempt.client, attempt.manner).await.map(|()| Heard::Done)
}

/// Writes into the row that the transaction is committed, unless somebody has cancelled it.
pub(super) async fn decide(attempt: &Attempt<'_>, decided: u64) -> Result<Heard, Error> {
    let mut update = Update::set(ledger::STATE, State::Committed.value());
    let time = update.operand(SetOperand::Value(AttributeValue::N(Number::from(decided))));
    update.actions.push(Action::Set(Path::attribute(ledger::DECIDED), time));
    let (program, key_item) = (update.encode(), encode_item(&ledger::key_attributes(attempt.number)));
    let (mut may_be_done, mut pause) = (false, PAUSE_FIRST);
    loop {
        let write = Write {
            key: ledger::key(attempt.number),
            change: Change::Update { program: &program, key_item: &key_item },
            condition: Some(Condition::equals(ledger::STATE, State::Pending.value()).encode()),
        };
        let error = match write.carry_out(attempt.client, attempt.manner).await {
            Ok(()) => return Ok(Heard::Decided(true)),
            // Nobody else commits it.
            Err(Error::ConditionFailed { .. }) if !may_be_done => return Ok(Heard::Decided(false)),
            Err(error @ Error::OutcomeUnknown { .. }) => error,
            Err(error) if !may_be_done => return Err(error),
            Err(error) => {
                let unknown = Error::OutcomeUnknown { message: error.to_string() };
                if error == Error::Closed {
                    // Nobody can be asked any more what the row says.
                    return Err(unknown);
                }
                unknown
            }
        };
        may_be_done = true;
        let row = state(attempt).await;
        if let Some(heard) = row.ok().and_then(Heard::of_row) {
            return Ok(heard);
        }
        if !wait(&mut pause, attempt.manner.deadline).await {
            return Err(error);
        }
    }
}

/// What the row says; nothing if it is gone.
async fn state(attempt: &Attempt<'_>) -> Result<Option<State>, Error> {
    let Attempt { client, manner, number, .. } = *attempt;
    let (table, key) = (client.ledger(manner).await?, ledger::key(number));
    let get = GetItem { table: &table, key: &key, consistency: Consistency::Strong };
    let Some(found) = client.inner().followed(&get, manner).await? else { return Ok(None) };
    let row = found.view().map_err(Error::internal)?.to_attributes();
    LedgerRow::from_attributes(&row).map(|row| Some(row.state)).map_err(Error::internal)
}

/// Deletes the row. Nobody waits for it: if it stays, the cluster deletes it a day later.
pub(super) fn close(attempt: &Attempt<'_>) {
    let (client, number) = (attempt.client.untraced(), attempt.number);
    attempt.client.inner().links.spawn(async move {
        let write = Write { key: ledger::key(number), change: Change::Delete, condition: None };
        let _ = write.carry_out(&client, client.manner()).await;
    });
}

/// A write of a ledger row. It is applied once, however often it is retried.
pub(super) struct Write<'a> {
    pub(super) key: Vec<u8>,
    pub(super) change: Change<'a>,
    pub(super) condition: Option<Vec<u8>>,
}

impl Write<'_> {
    pub(super) async fn carry_out(self, client: &Client, manner: Manner<'_>) -> Result<(), Error> {
        let table = client.ledger(manner).await?;
        let named = client.inner().tokens.begin();
        let condition = self.condition.as_deref();
        let attempt = message::Attempt::First(named.token());
        let terms = Terms { attempt, condition, return_old_on_failure: true, ..Terms::default() };
        let write = WriteItem { table: &table, key: &self.key, change: self.change, terms };
        match client.inner().followed(&write, manner).await? {
            WriteAnswer::Written(_) => Ok(()),
            WriteAnswer::ConditionFailed { old, charged_bytes } => {
                Err(Error::ConditionFailed { old, charged_bytes })
            }
        }
    }
}

impl Client {
    /// The table of these rows. If there is none, it is made.
    async fn ledger(&self, manner: Manner<'_>) -> Result<Arc<TableRow>, Error> {
        let mut pause = PAUSE_FIRST;
        loop {
            let is_made = match self.open_table(LEDGER, || KeyHint::Nothing).await {
                Ok((_, table)) if table.status == TableStatus::Active => return Ok(table),
                Ok(_) | Err(Error::TableInUse { .. }) => true,
                Err(Error::TableNotFound { .. }) => false,
                Err(error) => return Err(error),
            };
            if !is_made {
                let made = table_row(&self.inner().followed(&MakeLedger {}, manner).await?)?;
                if made.status == TableStatus::Active {
                    return Ok(Arc::new(made));
                }
            }
            if !wait(&mut pause, manner.deadline).await {
                // Not that a table is in use: the application's tables are ready.
                let message = "the ledger of transactions is still being made".to_owned();
                return Err(Error::Unavailable { message });
            }
        }
    }
}

control_requests!(as RepeatableWrite: MakeLedger => Bytes, answered_row);
