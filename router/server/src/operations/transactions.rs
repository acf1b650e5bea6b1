//! Transaction operations. The `run` functions take already validated requests from any source.

mod indexes;

use super::batch::all;
use super::index_checks::IndexChecks;
use super::items::collection_size;
use super::{Call, OpenTable, RESPONSE_BYTES, injected};
use crate::injection::{Fault, FaultKind};
use crate::offload::{Shared, json_bytes, request_bytes, sized};
use crate::response::{ApiResponse, api_error, malformed};
use bytes::Bytes;
use evenkeel_admission::AccessKind;
use evenkeel_client_core::{
    Attempt, AttemptHint, Client, Error, KeyHint, ReasonCode, StoredItem, Transact, TransactCall,
    TransactGetOutcome, TransactKind, TransactName, TransactOutcome, TransactReason, phrase,
};
use evenkeel_dynamodb::key::{exact_key, item_key};
use evenkeel_dynamodb::reply::{
    self, Cancellation, CapacityParts, CollectionSize, ItemFormat, read_half_units, write_half_units,
};
use evenkeel_dynamodb::request::{
    Capacity, ConditionCheck, DeleteItem, GetItem, PutItem, TransactGetItems, TransactWrite,
    TransactWriteItems, size_exceeded,
};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation, TableName, ValidationKind};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::TRANSACTION_BYTES_MAX;
use evenkeel_model::system_rows::collection_of;
use evenkeel_model::{TableId, Units};
use indexes::{index_capacity, needs_old};
use std::collections::HashSet;
use std::iter::repeat;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// A large transaction that timed out would be retried, and take as long again.
const LARGE_ITEMS_GRACE: Duration = Duration::from_secs(15);

/// A transaction's consumed capacity, by table name as given in the request.
pub type UsedCapacity = Vec<(String, CapacityParts)>;

/// The tables of a transaction, each opened once.
struct Tables {
    /// The tables, under the name first used in the request.
    opened: Vec<(String, OpenTable)>,
    /// Each item's table, as an index into them.
    item_tables: Vec<usize>,
}

pub struct TransactResult {
    /// Whether an earlier request with the same token committed it.
    pub is_replay: bool,
    pub used: UsedCapacity,
}

pub async fn write(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(call.read(TransactWriteItems::parse).await?);
    let tables = Tables::of_writes(call, &request).await?;
    let actions = encoded(&request, &tables, call.index_checks()).await?;
    let TransactResult { is_replay, used } = pin!(transact(call, &tables, &request, &actions)).await?;
    let collections =
        if request.metrics { Box::pin(tables.collections(&request, &actions)).await } else { Vec::new() };
    let mut out = Vec::with_capacity(64);
    reply::write_transacted(&mut out, request.capacity, is_replay, &used, &collections);
    Ok(ApiResponse::done(out))
}

pub async fn run_writes(call: &Call<'_>, request: TransactWriteItems) -> Result<TransactResult, ApiError> {
    let request = call.share(request);
    let tables = Tables::of_writes(call, &request).await?;
    let actions = encoded(&request, &tables, call.index_checks()).await?;
    transact(call, &tables, &request, &actions).await
}

async fn encoded(
    request: &Shared<TransactWriteItems>,
    tables: &Tables,
    checks: IndexChecks,
) -> Result<Arc<[Transact]>, ApiError> {
    let per_item = tables.per_item();
    let encode_all = move |request: &TransactWriteItems| {
        let each = request.actions.iter().zip(&per_item).enumerate();
        let encoded = each.map(|(index, (action, table))| {
            encode(action, table, request.capacity, checks)
                .map_err(|error| mismatch(error, index, per_item.len()))
        });
        let actions = encoded.collect::<Result<Arc<[Transact]>, ApiError>>()?;
        // The errors above take precedence, regardless of action order.
        for (action, table) in request.actions.iter().zip(&per_item) {
            if let TransactWrite::Update(update) = action {
                checks.updated_values(table, &update.update)?;
            }
        }
        check_distinct(actions.iter().map(|action| (action.table.id, action.key.as_slice())))?;
        Ok(actions)
    };
    request.with(encode_all).await
}

fn encode(
    action: &TransactWrite,
    table: &Arc<TableRow>,
    capacity: Capacity,
    checks: IndexChecks,
) -> Result<Transact, ApiError> {
    let schema = &table.schema;
    let (key, kind) = match action {
        TransactWrite::Check(ConditionCheck { key, .. }) => (exact_key(schema, key)?, TransactKind::Check),
        TransactWrite::Put(PutItem { item, .. }) => {
            let key = item.key(schema, item_key)?;
            checks.item(table, item.encoded())?;
            (key, TransactKind::Put(item.encoded().to_vec()))
        }
        TransactWrite::Update(update) => {
            let key = exact_key(schema, &update.key)?;
            update.check_key(schema)?;
            checks.updated_types(table, &update.update)?;
            let program = update.update.encode();
            let key_item = compact::encode(&update.key);
            (key, TransactKind::Update { program, key_item })
        }
        TransactWrite::Delete(DeleteItem { key, .. }) => (exact_key(schema, key)?, TransactKind::Delete),
    };
    let (condition, is_old_asked_for) = action.condition();
    let condition = condition.map(evenkeel_dynamodb::Condition::encode);
    let return_old_on_failure = is_old_asked_for || needs_old(capacity, table);
    Ok(Transact { table: table.clone(), key, kind, condition, return_old_on_failure })
}

/// The error for an item that does not match its table. Some errors fail the whole request; others become that action's
/// cancellation reason.
fn mismatch(error: ApiError, index: usize, count: usize) -> ApiError {
    if error.kind != ErrorKind::Validation || error.validation == ValidationKind::ItemLimit {
        return error;
    }
    let mut reasons = vec![Cancellation::None; count];
    reasons[index] = match error.validation {
        ValidationKind::KeyType => Cancellation::KeyType(error.message),
        _ => Cancellation::Invalid(error.message),
    };
    cancelled(reasons)
}

pub fn cancelled(reasons: Vec<Cancellation<'_>>) -> ApiError {
    reply::cancelled(reasons).unwrap_or_else(malformed)
}

fn check_distinct<'a>(mut items: impl Iterator<Item = (TableId, &'a [u8])>) -> Result<(), ApiError> {
    let mut seen = HashSet::new();
    if items.all(|item| seen.insert(item)) {
        return Ok(());
    }
    let text = "Transaction request cannot include multiple operations on one item";
    Err(ApiError::validation(text))
}

async fn transact(
    call: &Call<'_>,
    tables: &Tables,
    request: &Shared<TransactWriteItems>,
    actions: &Arc<[Transact]>,
) -> Result<TransactResult, ApiError> {
    let fault = call.subject.injected.get();
    if let Some(fault) = fault.filter(|_| !call.is_retry()) {
        return Err(tables.injected_error(call, fault));
    }
    let new_bytes = |action: &Transact| match &action.kind {
        TransactKind::Put(item) => stored_item_bytes(item),
        TransactKind::Check | TransactKind::Delete | TransactKind::Update { .. } => 0,
    };
    let least = tables.units(actions.iter().map(|action| write_half_units(new_bytes(action))));
    let uses = tables.uses(least);
    let (name, mut attempt) = identity_of(call, request.token.as_deref(), actions).await;
    let mut charges = None;
    let mut throttled = None;
    if fault.is_some() {
        attempt.rejection = Some(injected::conflict());
    } else {
        match call.throughput.take_each(AccessKind::Write, call.began, &uses).await {
            Ok(taken) => charges = Some(taken),
            // SDKs do not retry the cancellation that reports this, so it must hold for the earlier attempts too. Those
            // that send no invocation ID still repeat their token.
            Err((table, error)) if attempt.is_retry || name.is_some() && attempt.id.is_none() => {
                attempt.is_retry = true;
                (throttled, attempt.rejection) = (Some(table), Some(error));
            }
            Err((table, error)) if attempt.may_be_replay => {
                (throttled, attempt.rejection) = (Some(table), Some(error))
            }
            Err((table, error)) => return Err(tables.map_error(call, Some(table), error)),
        }
    }
    attempt.large_items_grace = LARGE_ITEMS_GRACE;
    let done = tables.client().transact_shared(actions.clone(), name, attempt).await;
    let units = match &done {
        Ok(TransactOutcome::Done { bytes, .. }) => tables.units(bytes.iter().copied().map(write_half_units)),
        Ok(TransactOutcome::Cancelled(reasons)) => {
            tables.units(reasons.iter().map(|reason| write_half_units(reason.bytes)))
        }
        Ok(TransactOutcome::Before | TransactOutcome::OtherRequest | TransactOutcome::InProgress)
        | Err(_) => {
            vec![0; uses.len()]
        }
    };
    // If the outcome is unknown, the charge stays.
    if let Some(charges) = charges.filter(|_| !matches!(done, Err(Error::OutcomeUnknown { .. }))) {
        charges.settle(units.iter().copied().map(Units::whole));
    }
    match done {
        Ok(TransactOutcome::Done { old, .. }) => {
            let mut used = tables.used(units);
            let of_indexes = index_capacity(request.capacity, actions, old, request_bytes(call.body)).await;
            for (index, more) in tables.item_tables.iter().zip(&of_indexes) {
                used[*index].1.add(more);
            }
            Ok(TransactResult { is_replay: false, used })
        }
        Ok(TransactOutcome::Before) => {
            // As in DynamoDB, which reads the items.
            let read = actions.iter().map(|action| read_half_units(new_bytes(action), true));
            Ok(TransactResult { is_replay: true, used: tables.used(tables.units(read)) })
        }
        Ok(TransactOutcome::OtherRequest) => Err(ApiError::new(
            ErrorKind::IdempotentParameterMismatch,
            "DynamoDB rejected the request because you retried a request with a different payload but with an idempotent token that was already used.",
        )),
        Ok(TransactOutcome::InProgress) => Err(ApiError::new(
            ErrorKind::TransactionInProgress,
            "Transaction from previous request is still in progress",
        )),
        Ok(TransactOutcome::Cancelled(reasons)) => Err(cancelled_by(call.operation, request, reasons).await),
        Err(Error::Conflict { .. }) if let Some(fault) = fault => Err(tables.injected_error(call, fault)),
        Err(error) => Err(tables.map_error(call, throttled, error)),
    }
}

/// The transaction's identity in retries by the application or its SDK, and which attempt of the SDK's call this is.
async fn identity_of(
    call: &Call<'_>,
    token: Option<&str>,
    actions: &Arc<[Transact]>,
) -> (Option<TransactName>, TransactCall) {
    let invocation = match call.writes().attempt(0) {
        Attempt::First(write) | Attempt::Again(write) => Some(write.session),
        Attempt::Unnamed => None,
    };
    let mut attempt =
        invocation.map(|id| TransactCall::attempt(id as u64, call.is_retry())).unwrap_or_default();
    // A client's own token makes even a new call a replay.
    attempt.may_be_replay = token.is_some();
    attempt.is_shared_first = token.is_none() && call.attempt_hint() == Some(AttemptHint::First);
    let token = token.map(|token| xxh3_128(token.as_bytes())).or(invocation);
    let Some(token) = token else { return (None, attempt) };
    let actions = actions.clone();
    sized(request_bytes(call.body), move || (Some(attempt.name(token, &actions)), attempt)).await
}

/// The error for the reasons that partitions have given, which may include items.
async fn cancelled_by(
    operation: Operation,
    request: &Shared<TransactWriteItems>,
    reasons: Vec<TransactReason>,
) -> ApiError {
    let bytes = json_bytes(reasons.iter().flat_map(|reason| &reason.old).map(StoredItem::received));
    let error = move |request: &TransactWriteItems| {
        let each = request.actions.iter().zip(&reasons);
        cancelled(each.map(|(action, reason)| cancellation(operation, action, reason)).collect())
    };
    request.sized(bytes, error).await
}

/// An action's cancellation reason. A put from a statement is always an INSERT.
fn cancellation<'r>(
    operation: Operation,
    action: &TransactWrite,
    reason: &'r TransactReason,
) -> Cancellation<'r> {
    let text = || reason.message.clone();
    let is_insert = operation == Operation::ExecuteTransaction && matches!(action, TransactWrite::Put(_));
    let (_, is_old_asked_for) = action.condition();
    let old = reason.old.as_ref().map(StoredItem::received).filter(|_| is_old_asked_for);
    match reason.code {
        ReasonCode::None => Cancellation::None,
        ReasonCode::ConditionFailed if is_insert => Cancellation::Duplicate(old),
        ReasonCode::ConditionFailed => Cancellation::ConditionFailed(old),
        ReasonCode::Conflict => Cancellation::Conflict,
        // Only for an index that is newer than this router's row of the table; `encode` finds the others.
        ReasonCode::Invalid if phrase::is_key_type_mismatch(&reason.message) => Cancellation::KeyType(text()),
        ReasonCode::Invalid => Cancellation::Invalid(text()),
        ReasonCode::CollectionFull => Cancellation::CollectionFull,
        ReasonCode::EmptyIndexKey => Cancellation::EmptyIndexKey(text()),
    }
}

pub async fn get(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let mut request = call.read(TransactGetItems::parse).await?;
    let parts = request.gets.iter_mut().map(|get| get.projection.take());
    let shown = parts.map(|parts| parts.map_or(ItemFormat::Whole, ItemFormat::Parts)).collect();
    run_reads(call, request, shown).await
}

/// Reads a snapshot of several items and responds with each projected by `shown`.
pub async fn run_reads(
    call: &Call<'_>,
    request: TransactGetItems,
    shown: Vec<ItemFormat>,
) -> Result<ApiResponse, ApiError> {
    let (items, used) = pin!(read_snapshot(call, &request)).await?;
    let found_bytes = json_bytes(items.iter().flatten());
    let answer = move || {
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        reply::write_transact_get(&mut out, request.capacity, &shown, &items, &used).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(found_bytes, answer).await
}

/// Reads a snapshot of a request's items, in order.
async fn read_snapshot(
    call: &Call<'_>,
    request: &TransactGetItems,
) -> Result<(Vec<Option<Bytes>>, UsedCapacity), ApiError> {
    let gets = &request.gets;
    let tables = Tables::open(call, gets.iter().map(|get| (&get.table, || KeyHint::among(&get.key)))).await?;
    let key = |(index, (GetItem { key, .. }, table)): (usize, (&GetItem, Arc<TableRow>))| {
        let key = exact_key(&table.schema, key).map_err(|error| mismatch(error, index, gets.len()))?;
        Ok((table, key))
    };
    let keys = gets.iter().zip(tables.per_item()).enumerate().map(key);
    let keys = keys.collect::<Result<Vec<(Arc<TableRow>, Vec<u8>)>, ApiError>>()?;
    check_distinct(keys.iter().map(|(table, key)| (table.id, key.as_slice())))?;
    if let Some(fault) = call.subject.injected.get() {
        return Err(tables.injected_error(call, fault));
    }
    let uses = tables.uses(tables.units(gets.iter().map(|_| read_half_units(0, true))));
    let charges = call.throughput.take_each(AccessKind::Read, call.began, &uses).await;
    let charges = charges.map_err(|(table, error)| tables.map_error(call, Some(table), error))?;
    let items: Vec<_> = match tables.client().get_together(&keys).await {
        Ok(TransactGetOutcome::Items(items)) => {
            items.into_iter().map(|item| item.map(StoredItem::into_received)).collect()
        }
        Ok(TransactGetOutcome::Conflict(which)) => {
            charges.settle(repeat(Units::ZERO));
            let reason = |is_busy| if is_busy { Cancellation::Conflict } else { Cancellation::None };
            return Err(cancelled(which.into_iter().map(reason).collect()));
        }
        Err(error) => {
            charges.settle(repeat(Units::ZERO));
            return Err(tables.map_error(call, None, error));
        }
    };
    let sizes: Vec<u64> = items.iter().map(|item| item.as_deref().map_or(0, stored_item_bytes)).collect();
    let units = tables.units(sizes.iter().map(|bytes| read_half_units(*bytes, true)));
    charges.settle(units.iter().copied().map(Units::whole));
    if sizes.iter().sum::<u64>() > TRANSACTION_BYTES_MAX as u64 {
        Err(size_exceeded())
    } else {
        Ok((items, tables.used(units)))
    }
}

impl Tables {
    async fn of_writes(call: &Call<'_>, request: &TransactWriteItems) -> Result<Tables, ApiError> {
        let items =
            request.actions.iter().map(|action| (action.table(), || KeyHint::among(action.attributes())));
        Tables::open(call, items).await
    }

    /// Opens the items' tables. Each item comes with a hint for its key.
    async fn open<'a, H: Fn() -> KeyHint>(
        call: &Call<'_>,
        items: impl Iterator<Item = (&'a TableName, H)>,
    ) -> Result<Tables, ApiError> {
        let mut subject = Vec::<(&TableName, H)>::new();
        let mut item_tables = Vec::new();
        for (name, hint) in items {
            let known = subject.iter().position(|(known, _)| ***known == **name);
            item_tables.push(known.unwrap_or(subject.len()));
            if known.is_none() {
                subject.push((name, hint));
            }
        }
        let opened = all(subject.iter().map(|(name, hint)| call.open(name, hint))).await;
        let named =
            subject.iter().zip(opened).map(|((name, _), opened)| Ok((name.as_given().into(), opened?)));
        Ok(Tables { opened: named.collect::<Result<_, ApiError>>()?, item_tables })
    }

    /// A client that has looked up one of them.
    fn client(&self) -> &Client {
        &self.opened[0].1.client
    }

    fn per_item(&self) -> Vec<Arc<TableRow>> {
        self.item_tables.iter().map(|index| self.opened[*index].1.table.clone()).collect()
    }

    /// The units consumed per table. Transactions cost double, so each half unit becomes a whole one.
    fn units(&self, half_units: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut units = vec![0; self.opened.len()];
        for (index, half_units) in self.item_tables.iter().zip(half_units) {
            units[*index] += half_units;
        }
        units
    }

    /// The units in the form used for charging.
    fn uses(&self, units: Vec<u64>) -> Vec<(Arc<TableRow>, Units)> {
        let tables = self.opened.iter().map(|(_, opened)| opened.table.clone());
        tables.zip(units.into_iter().map(Units::whole)).collect()
    }

    /// The units in the form used in responses.
    fn used(&self, units: Vec<u64>) -> UsedCapacity {
        let names = self.opened.iter().map(|(name, _)| name.clone());
        names.zip(units).map(|(name, units)| (name, CapacityParts::of_table(2 * units))).collect()
    }

    /// Maps a client error to an API error. A throttle becomes the reason of each item in that table, or of all items
    /// if the table is unknown.
    fn map_error(&self, call: &Call<'_>, table: Option<usize>, error: Error) -> ApiError {
        if !matches!(error, Error::Throttled { .. }) {
            return api_error(error);
        }
        call.subject.throttled.set(true);
        let throttled = call.item_error(&self.opened[table.unwrap_or(0)].1.table, error);
        let reason = |index: &usize| {
            if table.is_none_or(|table| table == *index) {
                Cancellation::Refused(throttled.clone())
            } else {
                Cancellation::None
            }
        };
        cancelled(self.item_tables.iter().map(reason).collect())
    }

    /// Cancels the transaction because of one of its items.
    fn injected_error(&self, call: &Call<'_>, fault: Fault) -> ApiError {
        let item = fault.pick(self.item_tables.len());
        if fault.kind == FaultKind::Throttle {
            let table = self.item_tables[item];
            return self.map_error(call, Some(table), injected::throttled(&self.opened[table].1.table));
        }
        let mut reasons = vec![Cancellation::None; self.item_tables.len()];
        reasons[item] = Cancellation::Conflict;
        cancelled(reasons)
    }

    /// The sizes of the collections that were written to, by table, for those tables that have local indexes.
    async fn collections(
        &self,
        request: &TransactWriteItems,
        actions: &[Transact],
    ) -> Vec<(&str, Vec<CollectionSize>)> {
        let mut found = Vec::new();
        for (index, (name, opened)) in self.opened.iter().enumerate() {
            let mut seen = HashSet::new();
            let written = self.item_tables.iter().zip(request.actions.iter().zip(actions));
            let first = written.filter(|(of, (_, action))| {
                **of == index && action.kind != TransactKind::Check && seen.insert(collection_of(&action.key))
            });
            let sizes =
                all(first.map(|(_, (subject, _))| collection_size(opened, subject.attributes()))).await;
            let sizes: Vec<CollectionSize> = sizes.into_iter().flatten().collect();
            if !sizes.is_empty() {
                found.push((name.as_str(), sizes));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::tests::answer;
    use evenkeel_client_core::testing::Cluster;
    use evenkeel_client_core::{CreateTable, KeyType};

    #[tokio::test]
    async fn transaction_uses_current_tables_and_reports_cancellation_reasons() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let owner = cluster.client().await;
        for key in ["name", "number"] {
            let table = CreateTable::with_keys("ships", (key, KeyType::S), None);
            owner.create_table_if_missing(table).await.unwrap();
            let put = |name: &str, more: &str| {
                format!(r#"{{"Put":{{"TableName":"ships","Item":{{"{key}":{{"S":"{name}"}}}}{more}}}}}"#)
            };
            let write = |actions: [String; 2]| format!(r#"{{"TransactItems":[{}]}}"#, actions.join(","));
            let both = write([put("Meteor", ""), put("Comet", "")]);
            let (status, done) = answer(&client, Operation::TransactWriteItems, &both).await;
            assert_eq!((status, done.as_str()), (200, "{}"), "{key}");
            let absent = format!(
                r##","ConditionExpression":"attribute_not_exists(#k)","ExpressionAttributeNames":{{"#k":"{key}"}},"ReturnValuesOnConditionCheckFailure":"ALL_OLD""##
            );
            let again = write([put("Star", &absent), put("Comet", &absent)]);
            let (status, refusal) = answer(&client, Operation::TransactWriteItems, &again).await;
            let reasons = format!(
                r#""CancellationReasons":[{{"Code":"None"}},{{"Code":"ConditionalCheckFailed","Message":"The conditional request failed","Item":{{"{key}":{{"S":"Comet"}}}}}}]"#
            );
            assert!(status == 400 && refusal.contains(&reasons), "{refusal}");
            let get = |name: &str| {
                format!(r#"{{"Get":{{"TableName":"ships","Key":{{"{key}":{{"S":"{name}"}}}}}}}}"#)
            };
            let read = write([get("Star"), get("Comet")]);
            let found = format!(r#"{{"Responses":[{{}},{{"Item":{{"{key}":{{"S":"Comet"}}}}}}]}}"#);
            assert_eq!(answer(&client, Operation::TransactGetItems, &read).await, (200, found));
            owner.delete_table("ships").await.unwrap();
        }
    }

    #[test]
    fn only_some_faults_of_an_item_have_no_reasons() {
        let kind = |text: &str| mismatch(ApiError::validation(text), 1, 2);
        let text = "The provided key element does not match the schema";
        let reasons = format!(r#"[{{"Code":"None"}},{{"Code":"ValidationError","Message":"{text}"}}]"#);
        assert_eq!(kind(text).reasons.as_deref(), Some(reasons.as_str()));
        let key = ("pk", KeyType::S);
        let schema = CreateTable::with_keys("ships", key, None).schema;
        let large = "x".repeat(evenkeel_model::limits::ITEM_BYTES_MAX);
        for (key, value) in [("", "x"), ("a", large.as_str())] {
            let body =
                format!(r#"{{"TableName":"ships","Item":{{"pk":{{"S":"{key}"}},"v":{{"S":"{value}"}}}}}}"#);
            let error = item_key(&schema, &PutItem::parse(body.as_bytes()).unwrap().item).unwrap_err();
            assert_eq!(mismatch(error.clone(), 1, 2), error);
        }
    }
}
