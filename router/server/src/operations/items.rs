//! Item operations, each one native client call. The `run` functions take already validated requests from any source.

mod pages;
pub mod simple;
pub mod vectors;

use super::{Call, OpenTable, consistency};
use crate::offload::{Shared, json_bytes, sized};
use crate::response::{ApiResponse, malformed};
use bytes::Bytes;
use evenkeel_client_core::expression::{Path, Selection, Step};
use evenkeel_client_core::{Change, Client, Error, ItemPage, KeyHint, StoredItem, WriteOptions};
use evenkeel_dynamodb::expression::Projection;
use evenkeel_dynamodb::key::{Source, check_not_vector, exact_key, item_key, query_range, scan_range};
use evenkeel_dynamodb::reply::{self, CapacityParts, CollectionSize, WriteResult};
use evenkeel_dynamodb::request::{self, Capacity, ReturnValues, WriteRequest};
use evenkeel_dynamodb::{ApiError, Condition, Operation};
use evenkeel_model::Attributes;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact;
use evenkeel_model::item::{ReturnContent, stored_item_bytes};
use evenkeel_model::key::encode_item_key;
use std::pin::pin;
use std::sync::Arc;

/// A longer projection is not worth sending with every request to a node.
const SELECTION_BYTES_MAX: usize = 8 * 1024;

pub struct GetResult {
    pub item: Option<Bytes>,
    pub used: CapacityParts,
}

pub struct Written {
    /// The old item. It may lack attributes unless the request returns them.
    pub old: Option<Bytes>,
    /// The new item. It may lack attributes unless the request returns them.
    pub new: Option<Bytes>,
    pub used: CapacityParts,
}

fn encode_condition(request: &WriteRequest) -> Option<Vec<u8>> {
    request.condition.as_ref().map(Condition::encode)
}

/// An item's size by DynamoDB's rules; 0 if there is none.
pub fn item_bytes(item: &Option<StoredItem>) -> u64 {
    item.as_ref().map_or(0, |item| stored_item_bytes(item.received()))
}

pub struct PageResult {
    pub page: ItemPage,
    /// The last evaluated key, if more items may follow.
    pub next: Option<Attributes>,
    pub used: CapacityParts,
}

pub async fn get(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::GetItem::parse).await?;
    let found = run_get(call, &request).await?;
    respond_get(request, found).await
}

async fn respond_get(
    request: request::GetItem,
    GetResult { item, used }: GetResult,
) -> Result<ApiResponse, ApiError> {
    let stored_bytes = item.as_ref().map_or(0, Bytes::len);
    let work_bytes = json_bytes(&item);
    let answer = move || {
        let mut out = Vec::with_capacity(2 * stored_bytes + 64);
        reply::write_get(&mut out, &request, item.as_deref(), &used).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(work_bytes, answer).await
}

pub async fn run_get(call: &Call<'_>, request: &request::GetItem) -> Result<GetResult, ApiError> {
    let opened = call.open(&request.table, || KeyHint::among(&request.key)).await?;
    let key = exact_key(&opened.table.schema, &request.key)?;
    read(call, &opened, &key, request.consistent, &selection(request.projection.as_ref()).encode()).await
}

/// What nodes must return for a projection. The response applies the projection again.
pub fn selection(projection: Option<&Projection>) -> Selection {
    let paths = projection.map(Projection::paths);
    let bytes = |path: &Path| {
        let step_bytes =
            |step: &Step| size_of::<Step>() + if let Step::Name(name) = step { name.len() } else { 0 };
        path.steps().iter().map(step_bytes).sum::<usize>()
    };
    let is_short = |paths: &Vec<Path>| paths.iter().map(bytes).sum::<usize>() <= SELECTION_BYTES_MAX;
    paths.filter(is_short).map(Selection::paths).unwrap_or_default()
}

async fn read(
    call: &Call<'_>,
    OpenTable { client, table }: &OpenTable,
    key: &[u8],
    consistent: bool,
    selection: &[u8],
) -> Result<GetResult, ApiError> {
    let reading = pin!(client.get_selected(table, key, consistency(consistent), selection));
    let item = call.throughput.read(table, call.began, consistent, reading, item_bytes).await;
    let item = item.map_err(|error| call.item_error(table, error))?;
    let half_units = reply::read_half_units(item_bytes(&item), consistent);
    Ok(GetResult { item: item.map(StoredItem::into_received), used: CapacityParts::of_table(half_units) })
}

pub async fn put(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(call.read(request::PutItem::parse).await?);
    let done = run_put(call, &request).await?;
    answer(call, &request.write, &request.item, done, None).await
}

pub async fn run_put(call: &Call<'_>, request: &Shared<request::PutItem>) -> Result<Written, ApiError> {
    let opened = call.open(&request.write.table, || KeyHint::among(&request.item)).await?;
    let key = item_key(&opened.table.schema, &request.item)?;
    let item = request.item.encoded();
    call.index_checks().item(&opened.table, item)?;
    let condition = match request.write.condition {
        Some(_) => request.with(|request| encode_condition(&request.write)).await,
        None => None,
    };
    write(call, &opened, &request.write, (&key, Change::Put(item)), condition.as_deref()).await
}

pub async fn delete(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(call.read(request::DeleteItem::parse).await?);
    let done = run_delete(call, &request).await?;
    answer(call, &request.write, &request.key, done, None).await
}

pub async fn run_delete(call: &Call<'_>, request: &Shared<request::DeleteItem>) -> Result<Written, ApiError> {
    let opened = call.open(&request.write.table, || KeyHint::among(&request.key)).await?;
    let key = exact_key(&opened.table.schema, &request.key)?;
    let condition = request.with(|request| encode_condition(&request.write)).await;
    write(call, &opened, &request.write, (&key, Change::Delete), condition.as_deref()).await
}

pub async fn update(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(call.read(request::UpdateItem::parse).await?);
    let done = run_update(call, &request).await?;
    answer(call, &request.write, &request.key, done, Some(request.with(request::UpdateItem::named).await))
        .await
}

pub async fn run_update(call: &Call<'_>, request: &Shared<request::UpdateItem>) -> Result<Written, ApiError> {
    let opened = call.open(&request.write.table, || KeyHint::among(&request.key)).await?;
    let key = exact_key(&opened.table.schema, &request.key)?;
    request.check_key(&opened.table.schema)?;
    call.index_checks().updated_types(&opened.table, &request.update)?;
    call.index_checks().updated_values(&opened.table, &request.update)?;
    let (program, condition) =
        request.with(|request| (request.update.encode(), encode_condition(&request.write))).await;
    let key_item = compact::encode(&request.key);
    let change = Change::Update { program: &program, key_item: &key_item };
    write(call, &opened, &request.write, (&key, change), condition.as_deref()).await
}

/// What the node must return of the old or new item to compute capacity: its size, or all of it if the table has
/// indexes.
pub(super) fn wanted_for(capacity: Capacity, table: &TableRow) -> ReturnContent {
    match capacity {
        Capacity::None => ReturnContent::Nothing,
        Capacity::Total | Capacity::Indexes if index_count(table) == 0 => ReturnContent::Size,
        Capacity::Total | Capacity::Indexes => ReturnContent::Item,
    }
}

/// Executes a write. `condition` is that of the request, encoded.
async fn write(
    call: &Call<'_>,
    OpenTable { client, table }: &OpenTable,
    request: &WriteRequest,
    (key, change): (&[u8], Change<'_>),
    condition: Option<&[u8]>,
) -> Result<Written, ApiError> {
    let charged = wanted_for(request.capacity, table);
    let values = request.return_values;
    let is_update = matches!(change, Change::Update { .. });
    let new_bytes = if let Change::Put(item) = change { stored_item_bytes(item) } else { 0 };
    let options = WriteOptions {
        return_old: match values {
            ReturnValues::AllOld | ReturnValues::UpdatedOld => ReturnContent::Item,
            _ => charged,
        },
        return_new: match values {
            ReturnValues::AllNew | ReturnValues::UpdatedNew => ReturnContent::Item,
            _ if is_update => charged,
            _ => ReturnContent::Nothing,
        },
        return_old_on_failure: request.return_old_on_failure,
        condition,
        attempt: call.writes().attempt(0),
    };
    let done = match send_write(call, client, table, (key, change), new_bytes, options).await {
        Ok(done) => done,
        Err(Error::ConditionFailed { old, .. }) => {
            let old = old.map(StoredItem::into_received);
            let error = sized(json_bytes(&old), move || reply::condition_failed(old.as_deref()));
            return Err(error.await.map_err(malformed)?);
        }
        Err(error) => return Err(call.item_error(table, error)),
    };
    let bytes = new_bytes.max(item_bytes(&done.old)).max(item_bytes(&done.new));
    let [old, new] = [done.old, done.new].map(|item| item.map(StoredItem::into_received));
    let written = match change {
        Change::Put(item) => Some(item),
        Change::Delete | Change::Update { .. } => new.as_deref(),
    };
    let used = write_capacity(table, charged, bytes, [old.as_deref(), written]).await;
    Ok(Written { old, new, used })
}

/// Charges and sends the write of one item. In the retry of a batch, the result holds for all attempts, unless
/// [`Call::must_conclude`] leaves that to the caller.
///
/// A single write is throttled only if no attempt has been applied so far. Making that final would log a marker for each
/// throttled retry, and fail the SDK's next attempt.
pub(super) async fn send_write(
    call: &Call<'_>,
    client: &Client,
    table: &Arc<TableRow>,
    (key, change): (&[u8], Change<'_>),
    new_bytes: u64,
    options: WriteOptions<'_>,
) -> Result<evenkeel_client_core::Written, Error> {
    if let Some(rejection) = call.subject.injected.get().and_then(|fault| fault.write_error(table)) {
        return Box::pin(call.reject_retry(client, table, key, options, rejection)).await;
    }
    let writing = pin!(client.write_attempt(table, key, change, options, call.attempt_hint()));
    match call.throughput.write(table, call.began, new_bytes, call.is_retry(), writing).await {
        Err(error) if call.is_retry() => {
            Box::pin(call.conclude_retry(client, table, key, options, error)).await
        }
        result => result,
    }
}

/// The capacity to report for a write of this size, from its old and new item. `charged` comes from [`wanted_for`].
pub(super) async fn write_capacity(
    table: &Arc<TableRow>,
    charged: ReturnContent,
    bytes: u64,
    items: [Option<&[u8]>; 2],
) -> CapacityParts {
    match charged {
        ReturnContent::Nothing => CapacityParts::default(),
        ReturnContent::Size => CapacityParts::of_table(reply::write_half_units(bytes)),
        ReturnContent::Item => {
            // Each index has its own projection of both items.
            let work_bytes =
                index_count(table) * items.iter().flatten().map(|item| item.len()).sum::<usize>();
            let table = table.clone();
            let [old, new] = items.map(|item| item.map(<[u8]>::to_vec));
            sized(work_bytes, move || CapacityParts::of_write(&table, bytes, old.as_deref(), new.as_deref()))
                .await
        }
    }
}

pub(super) fn index_count(table: &TableRow) -> usize {
    table.features.local.len() + table.features.global.len()
}

/// The size of an item's collection, if its table has local indexes. `attributes` include the key. It is only an
/// estimate, so errors are ignored.
pub(super) async fn collection_size(
    OpenTable { client, table }: &OpenTable,
    attributes: &Attributes,
) -> Option<CollectionSize> {
    if table.features.local.is_empty() {
        return None;
    }
    let key = encode_item_key(&table.schema, attributes)?;
    let bytes = client.weigh_collection(table, &key).await.ok()?;
    let partition = &table.schema.partition.name;
    let key = [(partition.as_str(), attributes.get(partition)?.clone())];
    Some(CollectionSize { key: key.into_iter().collect(), bytes })
}

/// Builds a write response. `attributes` include the key, and `named` are the updated paths.
async fn answer(
    call: &Call<'_>,
    request: &WriteRequest,
    attributes: &Attributes,
    Written { old, new, used }: Written,
    named: Option<Projection>,
) -> Result<ApiResponse, ApiError> {
    let collection = if request.metrics {
        // The table is known by now.
        match call.open(&request.table, || KeyHint::among(attributes)).await {
            Ok(opened) => Box::pin(collection_size(&opened, attributes)).await,
            Err(_) => None,
        }
    } else {
        None
    };
    let work_bytes = match request.return_values {
        ReturnValues::None => 0,
        ReturnValues::AllOld | ReturnValues::UpdatedOld => json_bytes(&old),
        ReturnValues::AllNew | ReturnValues::UpdatedNew => json_bytes(&new),
    };
    let request = WriteRequest { table: request.table.clone(), condition: None, ..*request };
    let answer = move || {
        let old = old.as_deref();
        let new = new.as_deref();
        let collection = collection.as_ref();
        let mut out = Vec::with_capacity(64);
        let written = WriteResult { old, new, named: named.as_ref(), used: &used, collection };
        reply::write_mutation(&mut out, &request, &written).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(work_bytes, answer).await
}

pub async fn query(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(call.read(request::Query::parse).await?);
    let found = run_query(call, &request, request.page.projection.as_ref()).await?;
    request.sized(pages::work_bytes(&found), move |request| pages::answer(&request.page, &found)).await
}

/// Reads consecutive items of one partition key. Nodes may reduce them to `needed`.
pub async fn run_query(
    call: &Call<'_>,
    request: &Shared<request::Query>,
    needed: Option<&Projection>,
) -> Result<PageResult, ApiError> {
    let opened = call.open(&request.page.table, || KeyHint::among(&request.known_key())).await?;
    check_not_vector(&opened.table, request.page.index.as_deref(), Operation::Query)?;
    let source = Source::of(&opened.table, &request.page)?;
    let range = query_range(&source, request)?;
    request.check_filter(&source)?;
    let filter = request.with(|request| request.page.filter.as_ref().map(Condition::encode)).await;
    pages::read_page(call, &opened, &source, &request.page, (range, filter), needed).await
}

pub async fn scan(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(call.read(request::Scan::parse).await?);
    let found = run_scan(call, &request).await?;
    request.sized(pages::work_bytes(&found), move |request| pages::answer(&request.page, &found)).await
}

/// Reads items in the order of their encoded keys.
pub async fn run_scan(call: &Call<'_>, request: &Shared<request::Scan>) -> Result<PageResult, ApiError> {
    let hint = || match &request.page.start {
        Some(start) => KeyHint::among(start),
        None => KeyHint::at(request.segment.map_or_else(Vec::new, |segment| segment.bounds().0)),
    };
    let opened = call.open(&request.page.table, hint).await?;
    check_not_vector(&opened.table, request.page.index.as_deref(), Operation::Scan)?;
    let source = Source::of(&opened.table, &request.page)?;
    let range = scan_range(&source, request)?;
    request.check_filter(&source)?;
    let filter = request.with(|request| request.page.filter.as_ref().map(Condition::encode)).await;
    pages::read_page(call, &opened, &source, &request.page, (range, filter), request.page.projection.as_ref())
        .await
}
