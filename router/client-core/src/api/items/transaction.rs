//! The transaction builder.

use super::batch::most_serious;
use super::change::{WriteAction, WriteRequirements};
use super::condition::Condition;
use super::key::{ItemKey, ToKey};
use super::update::UpdateItem;
use super::value::ToItem;
use crate::api::named_table::may_be_stale;
use crate::api::table_lookup::{KeyHint, name_of};
use crate::api::transactions::conflict_error;
use crate::client::Client;
use evenkeel_caller::{
    Error, ItemFault, Transact, TransactCall, TransactKind, TransactOutcome, TransactReason,
};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::ReasonCode;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// An atomic set of up to 100 writes and checks on distinct items, in any tables. Awaiting it sends it.
///
/// ```no_run
/// # use evenkeel_client_core::{Client, TransactionFailure, attribute};
/// # async fn example(client: &Client) -> Result<(), TransactionFailure> {
/// client
///     .transaction()
///     .put("orders", &serde_json::json!({ "id": 17, "customer": "Ada", "bolts": 4 }))
///     .when(attribute("id").is_missing())
///     .update("stock", "bolt", |bolt| bolt.add("count", -4).when(attribute("count").at_least(4)))
///     .check("customers", "Ada", attribute("blocked").is_missing())
///     .send()
///     .await
/// # }
/// ```
#[must_use = "nothing is written until this is awaited"]
pub struct Transaction {
    client: Client,
    actions: Vec<Action>,
    name: Option<u128>,
    return_old: bool,
    /// The first builder call that cannot take effect.
    misuse: Option<&'static str>,
}

/// One item's change and condition.
struct Action {
    table: Arc<str>,
    action: Result<ActionKind, ItemFault>,
    requires: WriteRequirements,
}

enum ActionKind {
    Check(ItemKey),
    Write(WriteAction),
}

/// Why a transaction failed. Nothing was written, unless the error is an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionFailure {
    /// The rejected actions, by zero-based index, with their errors.
    Refused(Vec<(usize, Error)>),
    /// The transaction failed as a whole.
    Failed(Error),
}

impl fmt::Display for TransactionFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransactionFailure::Failed(error) => error.fmt(f),
            TransactionFailure::Refused(refused) => {
                f.write_str("nothing was written")?;
                refused.iter().try_for_each(|(place, error)| write!(f, "; action {place}: {error}"))
            }
        }
    }
}

impl std::error::Error for TransactionFailure {}

impl From<Error> for TransactionFailure {
    fn from(error: Error) -> TransactionFailure {
        TransactionFailure::Failed(error)
    }
}

/// For `?`: the error of the transaction or of a rejected action. A permanent error, such as a failed condition, takes
/// precedence over a conflict.
impl From<TransactionFailure> for Error {
    fn from(failure: TransactionFailure) -> Error {
        match failure {
            TransactionFailure::Refused(actions) => most_serious(&actions),
            TransactionFailure::Failed(error) => error,
        }
    }
}

impl Client {
    /// Creates an empty transaction.
    pub fn transaction(&self) -> Transaction {
        Transaction { client: self.clone(), actions: Vec::new(), name: None, return_old: false, misuse: None }
    }
}

impl Transaction {
    /// Puts an item, replacing any with the same key.
    pub fn put(self, table: impl Into<Arc<str>>, item: impl ToItem) -> Transaction {
        self.with(table.into(), item.into_item().map(|item| ActionKind::Write(WriteAction::Put(item))), None)
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(self, table: impl Into<Arc<str>>, key: impl ToKey) -> Transaction {
        self.with(table.into(), Ok(ActionKind::Write(WriteAction::Delete(key.into_key()))), None)
    }

    /// Updates or creates an item. `change` receives a builder like that of [`Items::update`](crate::Items::update).
    ///
    /// On that builder, `when` and `returning_old` apply to this action, and `within` to the whole transaction.
    /// `returning_new` makes the transaction fail with [`Error::Invalid`], since it returns no written items.
    pub fn update(
        mut self,
        table: impl Into<Arc<str>>,
        key: impl ToKey,
        change: impl FnOnce(UpdateItem) -> UpdateItem,
    ) -> Transaction {
        let table = table.into();
        let UpdateItem { items, key, changes, requires } =
            change(self.client.items(table.clone()).update(key));
        if requires.return_new {
            self.misuse.get_or_insert("a transaction cannot return new items; remove `returning_new`");
        }
        if name_of(&items.table) != name_of(&table) {
            self.misuse.get_or_insert("an update names another table than its action; use the given builder");
        }
        if let Some(timeout) = items.client.timeout_override() {
            self = self.within(timeout);
        }
        let action = Ok(ActionKind::Write(WriteAction::Update(key, changes)));
        self.actions.push(Action { table, action, requires });
        self
    }

    /// Checks a condition on an item without writing it.
    pub fn check(self, table: impl Into<Arc<str>>, key: impl ToKey, condition: Condition) -> Transaction {
        self.with(table.into(), Ok(ActionKind::Check(key.into_key())), Some(condition))
    }

    /// Adds a condition to the preceding action. Without one, the transaction fails with [`Error::Invalid`].
    pub fn when(mut self, condition: Condition) -> Transaction {
        if let Some(Action { requires, .. }) = self.actions.last_mut() {
            requires.condition = Condition::join_all(requires.condition.take(), condition);
        } else {
            self.misuse
                .get_or_insert("`when` has no preceding action; call it after the action that it guards");
        }
        self
    }

    /// Sets an idempotency token, such as a UUID. For ten minutes the transaction is applied only once, so it can be
    /// resent after [`Error::OutcomeUnknown`]. Different actions with the same token fail with [`Error::Invalid`].
    pub fn named(mut self, name: u128) -> Transaction {
        self.name = Some(name);
        self
    }

    /// Returns the items that fail their conditions in [`Error::ConditionFailed`].
    pub fn returning_old(mut self) -> Transaction {
        self.return_old = true;
        self
    }

    /// Overrides the configured timeout, including retries.
    pub fn within(mut self, timeout: Duration) -> Transaction {
        self.client = self.client.within(timeout);
        self
    }

    /// Runs the transaction; equivalent to awaiting it.
    pub async fn send(self) -> Result<(), TransactionFailure> {
        self.await
    }

    pub(super) async fn execute(self) -> Result<(), TransactionFailure> {
        if let Some(misuse) = self.misuse {
            return Err(Error::invalid(misuse).into());
        }
        let mut client = self.client.for_one_request();
        let transacted = loop {
            let mut tables = Vec::new();
            let transacted = self.execute_with(&client, &mut tables).await;
            // As for single items: one of the tables may have been recreated.
            if !may_be_stale(&transacted) || client.are_current(&tables).await {
                break transacted?;
            }
            client = client.surely();
        };
        match transacted {
            TransactOutcome::Done { .. } | TransactOutcome::Before => Ok(()),
            TransactOutcome::InProgress => Err(conflict_error().into()),
            TransactOutcome::OtherRequest => {
                Err(Error::invalid("this idempotency token was already used with different actions").into())
            }
            TransactOutcome::Cancelled(reasons) => {
                let refused = reasons.into_iter().map(error_of).enumerate();
                let refused = refused.filter_map(|(place, error)| Some((place, error?)));
                Err(TransactionFailure::Refused(refused.collect()))
            }
        }
    }

    fn with(
        mut self,
        table: Arc<str>,
        action: Result<ActionKind, ItemFault>,
        condition: Option<Condition>,
    ) -> Transaction {
        let requires = WriteRequirements { condition, ..WriteRequirements::default() };
        self.actions.push(Action { table, action, requires });
        self
    }

    /// Runs the transaction against the cached tables, and reports those tables even on failure.
    async fn execute_with(
        &self,
        client: &Client,
        tables: &mut Vec<Arc<TableRow>>,
    ) -> Result<TransactOutcome, Error> {
        let mut actions = Vec::with_capacity(self.actions.len());
        for Action { table, action, requires } in &self.actions {
            let action = action.as_ref().map_err(ItemFault::clone)?;
            let (_, table) = client.open_table(table, || action.hint()).await?;
            tables.push(table.clone());
            let (key, kind) = action.encode(&table)?;
            let condition = requires.condition.as_ref().map(Condition::encode).transpose()?;
            let return_old_on_failure = self.return_old || requires.return_old;
            actions.push(Transact { table, key, kind, condition, return_old_on_failure });
        }
        let mut call = TransactCall::default();
        let name = self.name.map(|token| call.name(token, &actions));
        client.transact_shared(actions.into(), name, call).await
    }
}

impl ActionKind {
    fn hint(&self) -> KeyHint {
        match self {
            ActionKind::Check(key) => key.hint(),
            ActionKind::Write(action) => action.hint(),
        }
    }

    fn encode(&self, table: &TableRow) -> Result<(Vec<u8>, TransactKind), Error> {
        let action = match self {
            ActionKind::Check(key) => return Ok((key.encode(&table.schema)?, TransactKind::Check)),
            ActionKind::Write(action) => action,
        };
        let (key, item) = action.encode(&table.schema)?;
        let kind = match action {
            WriteAction::Put(_) => TransactKind::Put(item),
            WriteAction::Delete(_) => TransactKind::Delete,
            WriteAction::Update(_, changes) => {
                TransactKind::Update { program: changes.encode(&table.schema)?, key_item: item }
            }
        };
        Ok((key, kind))
    }
}

/// The equivalent single-write error; `None` if the action did not fail.
fn error_of(reason: TransactReason) -> Option<Error> {
    let TransactReason { code, message, old, bytes } = reason;
    Some(match code {
        ReasonCode::None => return None,
        ReasonCode::ConditionFailed => Error::ConditionFailed { old, charged_bytes: Some(bytes) },
        ReasonCode::Conflict => conflict_error(),
        ReasonCode::Invalid => Error::invalid(message),
        ReasonCode::CollectionFull => {
            Error::CollectionFull { message: "the item collection size limit is exceeded".to_owned() }
        }
        ReasonCode::EmptyIndexKey => Error::IndexKey { message },
    })
}
