//! Batch operations. Items are processed independently and concurrently.

use super::batch_retry::is_disk_full;
use super::items::{collection_size, item_bytes, selection, send_write, wanted_for, write_capacity};
use super::{Call, OpenTable, RESPONSE_BYTES, batch_retry, consistency, injected, respond};
use crate::offload::{json_bytes, sized};
use crate::response::{ApiResponse, api_error, caused_by, error_text, malformed};
use evenkeel_client_core::{Change, Client, Error, KeyHint, StoredItem, WriteOptions};
use evenkeel_dynamodb::expression::Projection;
use evenkeel_dynamodb::key::{batch_item_key, check_index_keys, exact_key};
use evenkeel_dynamodb::reply::{self, BatchGetResult, CapacityParts, CollectionSize};
use evenkeel_dynamodb::request::{BatchGetItem, BatchWrite, BatchWriteItem};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::Attributes;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact;
use evenkeel_model::item::HEADER_BYTES;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::BATCH_GET_BYTES_MAX;
use evenkeel_model::system_rows::collection_of;
use std::collections::HashSet;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

/// One write of a batch, ready to be sent.
struct EncodedWrite {
    key: Vec<u8>,
    /// `None` for a delete.
    item: Option<Vec<u8>>,
}

/// Tracks a batch's item outcomes. Unprocessed items are returned for the client to retry. The whole batch fails only
/// if nothing succeeded or a retry cannot help.
#[derive(Default)]
struct Progress<'a> {
    /// Whether the client retries a failed batch idempotently.
    is_idempotent: bool,
    /// Whether the caller may repeat the batch in another region. An unknown outcome or a conflict must then not be
    /// reported as an outage.
    may_fail_over: bool,
    done: usize,
    /// The table and error of the first throttled item.
    throttled: Option<(&'a TableRow, Error)>,
    /// The first one that failed for another reason.
    failed: Option<Error>,
}

impl<'a> Progress<'a> {
    /// Records an item's outcome; returns `None` if it is unprocessed.
    ///
    /// # Errors
    /// If the whole batch must fail.
    fn take<T>(&mut self, table: &'a TableRow, outcome: Result<T, Error>) -> Result<Option<T>, ApiError> {
        match outcome {
            // If this write were reported as unprocessed, the client would repeat it with a new token.
            Err(error @ Error::OutcomeUnknown { .. }) if self.is_idempotent || self.may_fail_over => {
                Err(api_error(error))
            }
            Ok(done) => {
                self.done += 1;
                Ok(Some(done))
            }
            Err(error @ Error::Throttled { .. }) => {
                self.throttled.get_or_insert((table, error));
                Ok(None)
            }
            Err(
                error @ (Error::Overloaded { .. }
                | Error::Conflict { .. }
                | Error::Unavailable { .. }
                | Error::Expired { .. }
                | Error::OutcomeUnknown { .. }
                | Error::Damaged { .. }),
            ) => {
                self.failed.get_or_insert(error);
                Ok(None)
            }
            Err(error) => Err(api_error(error)),
        }
    }

    /// Fails if no item succeeded. If all were throttled, `throttle` builds the error.
    fn check(self, throttle: impl FnOnce(&TableRow, Error) -> ApiError) -> Result<(), ApiError> {
        if self.done > 0 {
            return Ok(());
        }
        match (self.failed, self.throttled) {
            (None, None) => Ok(()),
            (None, Some((table, error))) => Err(throttle(table, error)),
            (Some(error @ Error::Damaged { .. }), _) => Err(api_error(error)),
            (Some(error), _) if self.may_fail_over => Err(api_error(error)),
            (Some(error), _) => Err(none_processed(&error)),
        }
    }
}

pub async fn write(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    write_all(call).await.map_err(|error| match error {
        BatchError::Other(error) if call.is_batch_retry() && error.status() >= 500 => {
            batch_retry::unknown(&error)
        }
        BatchError::DiskFull(error) | BatchError::Other(error) => error,
    })
}

/// Why a batch of writes failed as a whole.
enum BatchError {
    /// Every item was rejected for lack of disk space, and no earlier attempt had been applied.
    DiskFull(ApiError),
    Other(ApiError),
}

impl From<ApiError> for BatchError {
    fn from(error: ApiError) -> BatchError {
        BatchError::Other(error)
    }
}

fn none_processed(error: &Error) -> ApiError {
    let text = format!("None of the items could be processed, try again later: {}", error_text(error));
    caused_by(ApiError::new(ErrorKind::ServiceUnavailable, text), error)
}

async fn write_all(call: &Call<'_>) -> Result<ApiResponse, BatchError> {
    let request = call.share(call.read(BatchWriteItem::parse).await?);
    let writes = call.writes();
    let input =
        request.writes.iter().map(|(name, writes)| (&**name, writes.first().map(BatchWrite::attributes)));
    let opened = open_all(call, input).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (clients, tables): (Vec<Client>, Vec<_>) =
        opened.into_iter().map(|one| (one.client, one.table)).unzip();
    let is_retry = call.is_retry();
    let ReadyBatch { tables, encoded, invalid } =
        request.with(move |request| encode_all(request, tables, is_retry)).await?;
    let capacity = request.capacity;
    let count = encoded.iter().map(Vec::len).sum();
    let mut items = Vec::with_capacity(count);
    for ((client, table), of_table) in clients.iter().zip(&tables).zip(&encoded) {
        for write in of_table {
            let options = WriteOptions {
                return_old: wanted_for(capacity, table),
                attempt: writes.attempt(items.len()),
                ..WriteOptions::default()
            };
            let is_withheld = call.withholds(items.len(), count);
            items.push(ItemWrite { client, table, write, options, is_withheld });
        }
    }
    let mut outcomes = all(items.iter().map(|item| item.send(call, invalid.is_some()))).await;
    if call.is_batch_retry() {
        outcomes = Box::pin(conclude_full_disks(call, &items, outcomes)).await?;
    }
    let mut outcomes = outcomes.into_iter();
    let mut progress = Progress {
        is_idempotent: writes.has_tokens(),
        may_fail_over: call.is_embedded,
        ..Progress::default()
    };
    let mut results = Vec::with_capacity(tables.len());
    for (writes, table) in encoded.iter().zip(&tables) {
        let mut result = TableResult::default();
        for (index, outcome) in outcomes.by_ref().take(writes.len()).enumerate() {
            match progress.take(table, outcome)? {
                Some(more) => result.used.add(&more),
                None => result.unprocessed.push(index),
            }
        }
        results.push(result);
    }
    if let Some(error) = invalid
        && progress.done == 0
    {
        return Err(error.into());
    }
    // A retry has cancelled its unprocessed items, so only a new call can write them. The SDK would retry an error.
    if !call.is_batch_retry() {
        progress.check(|table, error| call.item_error(table, error))?;
    }
    if request.metrics {
        for (at, sizes) in Box::pin(collections(&request, &clients, &tables, &encoded)).await {
            results[at].collections = Some(sizes);
        }
    }
    // The response repeats the unprocessed items.
    let bytes = if results.iter().all(|result| result.unprocessed.is_empty()) { 0 } else { call.body.len() };
    Ok(request.sized(bytes, move |request| answer_writes(request, results)).await)
}

/// The result of a batch's writes to one table.
#[derive(Default)]
struct TableResult {
    /// Indexes into the table's writes.
    unprocessed: Vec<usize>,
    used: CapacityParts,
    collections: Option<Vec<CollectionSize>>,
}

fn answer_writes(request: &BatchWriteItem, results: Vec<TableResult>) -> ApiResponse {
    let (mut unprocessed, mut collections, mut units) = (Vec::new(), Vec::new(), Vec::new());
    for ((name, writes), result) in request.writes.iter().zip(results) {
        let name = name.as_given();
        if !result.unprocessed.is_empty() {
            unprocessed.push((name, result.unprocessed.iter().map(|index| &writes[*index]).collect()));
        }
        collections.extend(result.collections.map(|sizes| (name, sizes)));
        units.push((name, result.used));
    }
    respond(|out| reply::write_batch(out, &unprocessed, &collections, request.capacity, &units))
}

/// The sizes of the collections that a batch writes to, by the position of each table that has local indexes.
async fn collections(
    request: &BatchWriteItem,
    clients: &[Client],
    tables: &[Arc<TableRow>],
    encoded: &[Vec<EncodedWrite>],
) -> Vec<(usize, Vec<CollectionSize>)> {
    let mut found = Vec::new();
    let opened = clients.iter().zip(tables).enumerate();
    for (((_, writes), encoded), (at, (client, table))) in request.writes.iter().zip(encoded).zip(opened) {
        if table.features.local.is_empty() {
            continue;
        }
        let opened = OpenTable { client: client.clone(), table: table.clone() };
        let mut seen = HashSet::new();
        let first =
            writes.iter().zip(encoded).filter(|(_, encoded)| seen.insert(collection_of(&encoded.key)));
        let sizes = all(first.map(|(write, _)| collection_size(&opened, write.attributes()))).await;
        found.push((at, sizes.into_iter().flatten().collect()));
    }
    found
}

/// Opens a batch's tables concurrently, each with its first key or item as the hint.
pub(super) async fn open_all<'a>(
    call: &Call<'_>,
    input: impl Iterator<Item = (&'a str, Option<&'a Attributes>)>,
) -> Vec<Result<OpenTable, ApiError>> {
    let open = |(name, first): (&'a str, Option<&'a Attributes>)| {
        call.open(name, move || first.map_or(KeyHint::Nothing, KeyHint::among))
    };
    all(input.map(open)).await
}

struct ReadyBatch {
    tables: Vec<Arc<TableRow>>,
    encoded: Vec<Vec<EncodedWrite>>,
    /// Why an item of a retry does not fit an index. That index may be newer than an attempt that was applied.
    invalid: Option<ApiError>,
}

fn encode_all(
    request: &BatchWriteItem,
    tables: Vec<Arc<TableRow>>,
    is_retry: bool,
) -> Result<ReadyBatch, ApiError> {
    let mut invalid = None;
    let mut encoded = Vec::with_capacity(tables.len());
    for ((_, writes), table) in request.writes.iter().zip(&tables) {
        let mut of_table = Vec::with_capacity(writes.len());
        for write in writes {
            let write = encode_write(table, write)?;
            if let Some(Err(error)) = write.item.as_deref().map(|item| check_index_keys(table, item)) {
                if !is_retry {
                    return Err(error);
                }
                invalid.get_or_insert(error);
            }
            of_table.push(write);
        }
        encoded.push(of_table);
    }
    let keys = tables.iter().zip(&encoded);
    check_distinct(keys.map(|(table, writes)| (table, writes.iter().map(|write| &write.key))))?;
    Ok(ReadyBatch { tables, encoded, invalid })
}

/// Whether no item occurs twice. A batch may name one table by its name and by its ARN.
fn check_distinct<'a, K: Iterator<Item = &'a Vec<u8>>>(
    tables: impl Iterator<Item = (&'a Arc<TableRow>, K)>,
) -> Result<(), ApiError> {
    let mut seen = HashSet::new();
    let mut items = tables.flat_map(|(table, keys)| keys.map(|key| (table.id, key)));
    if items.all(|item| seen.insert(item)) {
        return Ok(());
    }
    Err(ApiError::validation("Provided list of item keys contains duplicates"))
}

fn encode_write(table: &TableRow, write: &BatchWrite) -> Result<EncodedWrite, ApiError> {
    Ok(match write {
        BatchWrite::Put(item) => {
            EncodedWrite { key: batch_item_key(&table.schema, item)?, item: Some(compact::encode(item)) }
        }
        BatchWrite::Delete(key) => EncodedWrite { key: exact_key(&table.schema, key)?, item: None },
    })
}

/// One item of a batch, with its table.
struct ItemWrite<'a> {
    client: &'a Client,
    table: &'a Arc<TableRow>,
    write: &'a EncodedWrite,
    options: WriteOptions<'a>,
    /// Whether an injected fault leaves it unprocessed.
    is_withheld: bool,
}

/// An item's consumed capacity, if it was written.
type ItemOutcome = Result<CapacityParts, Error>;

impl ItemWrite<'_> {
    /// Writes the item. An invalid retry only finds out whether it was written.
    async fn send(&self, call: &Call<'_>, is_invalid: bool) -> ItemOutcome {
        if is_invalid {
            let cancelled = Error::Conflict { message: "the write was cancelled".to_owned() };
            return Box::pin(self.cancel(call, cancelled)).await;
        }
        if self.is_withheld {
            let throttled = injected::throttled(self.table);
            return if call.is_batch_retry() {
                Box::pin(self.cancel(call, throttled)).await
            } else {
                Err(throttled)
            };
        }
        let ItemWrite { client, table, write, options, .. } = *self;
        let change = write.item.as_deref().map_or(Change::Delete, Change::Put);
        let written =
            send_write(call, client, table, (&write.key, change), self.new_bytes(), options).await?;
        Ok(self.capacity(written.old).await)
    }

    async fn cancel(&self, call: &Call<'_>, rejection: Error) -> ItemOutcome {
        let ItemWrite { client, table, write, options, .. } = *self;
        let written = batch_retry::cancel(call, client, table, &write.key, options, rejection).await?;
        Ok(self.capacity(written.old).await)
    }

    async fn cancel_if_disk_full(&self, call: &Call<'_>, outcome: ItemOutcome) -> ItemOutcome {
        match outcome {
            Err(error) if is_disk_full(&error) => self.cancel(call, error).await,
            outcome => outcome,
        }
    }

    fn new_bytes(&self) -> u64 {
        self.write.item.as_deref().map_or(0, stored_item_bytes)
    }

    async fn capacity(&self, old: Option<StoredItem>) -> CapacityParts {
        let bytes = self.new_bytes().max(item_bytes(&old));
        let items = [old.as_ref().map(StoredItem::received), self.write.item.as_deref()];
        write_capacity(self.table, self.options.return_old, bytes, items).await
    }
}

/// Cancels the items of a retry that found a full disk, unless all did. Unprocessed items carry no reason, so the
/// application would repeat such a batch for ever. It fails instead, and like a single write is retried with its tokens.
async fn conclude_full_disks(
    call: &Call<'_>,
    items: &[ItemWrite<'_>],
    outcomes: Vec<ItemOutcome>,
) -> Result<Vec<ItemOutcome>, BatchError> {
    if outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(is_disk_full))
        && let Some(Err(error)) = outcomes.first()
    {
        return Err(BatchError::DiskFull(none_processed(error)));
    }
    let mut concluding = Vec::with_capacity(items.len());
    for (item, outcome) in items.iter().zip(outcomes) {
        concluding.push(item.cancel_if_disk_full(call, outcome));
    }
    Ok(all(concluding.into_iter()).await)
}

pub async fn get(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(BatchGetItem::parse).await?;
    let opened = open_all(call, request.tables.iter().map(|input| (&*input.table, input.keys.first()))).await;
    let mut wanted = Vec::with_capacity(request.tables.len());
    for (opened, input) in opened.into_iter().zip(&request.tables) {
        let opened = opened?;
        let key = |key| exact_key(&opened.table.schema, key);
        let keys = input.keys.iter().map(key).collect::<Result<Vec<_>, _>>()?;
        wanted.push(TableKeys {
            opened,
            keys,
            consistent: input.consistent,
            needed: input.projection.as_ref(),
        });
    }
    check_distinct(wanted.iter().map(|wanted| (&wanted.opened.table, wanted.keys.iter())))?;
    let mut outcomes = read_all(call, &wanted, BATCH_GET_BYTES_MAX).await.into_iter();
    let (mut bytes, mut progress) = (0, Progress::default());
    let mut found = Vec::with_capacity(wanted.len());
    for &TableKeys { ref opened, ref keys, consistent, .. } in &wanted {
        let mut got =
            BatchGetResult { items: Vec::with_capacity(keys.len()), half_units: 0, left: Vec::new() };
        for (index, outcome) in outcomes.by_ref().take(keys.len()).enumerate() {
            let fits = |item: &Option<StoredItem>| {
                !is_omitted(item) && bytes + item_bytes(item) <= BATCH_GET_BYTES_MAX
            };
            let Some(item) = progress.take(&opened.table, outcome)?.filter(fits) else {
                got.left.push(index);
                continue;
            };
            bytes += item_bytes(&item);
            got.half_units += reply::read_half_units(item_bytes(&item), consistent);
            got.items.extend(item.map(StoredItem::into_received));
        }
        found.push(got);
    }
    progress.check(|table, error| call.item_error(table, error))?;
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    let work_bytes = json_bytes(found.iter().flat_map(|got| &got.items));
    let answer = move || {
        let mut out = Vec::with_capacity(RESPONSE_BYTES + bytes);
        reply::write_batch_get(&mut out, request.capacity, &request.tables, &found).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(work_bytes, answer).await
}

/// Whether a node has returned only the size of an item.
pub(super) fn is_omitted(item: &Option<StoredItem>) -> bool {
    item.as_ref().is_some_and(|item| item.received().len() == HEADER_BYTES)
}

/// The keys to read from one table.
pub(super) struct TableKeys<'a> {
    pub opened: OpenTable,
    pub keys: Vec<Vec<u8>>,
    pub consistent: bool,
    pub needed: Option<&'a Projection>,
}

/// Reads all keys at once, and returns their outcomes in order. To bound memory, nodes omit the items that exceed an
/// equal share of `bytes_max`. A second round reads those of them that fit.
pub(super) async fn read_all(
    call: &Call<'_>,
    tables: &[TableKeys<'_>],
    bytes_max: u64,
) -> Vec<Result<Option<StoredItem>, Error>> {
    let keys: Vec<_> = tables
        .iter()
        .enumerate()
        .flat_map(|(at, table)| table.keys.iter().map(move |key| (at, key)))
        .collect();
    let share = bytes_max / keys.len() as u64;
    let selections = tables.iter().map(|table| selection(table.needed));
    let selections: Vec<_> =
        selections.map(|needed| [needed.clone().up_to(share).encode(), needed.encode()]).collect();
    let read = |number: usize, round: usize| {
        let (at, key) = keys[number];
        let (OpenTable { client, table }, consistent) = (&tables[at].opened, tables[at].consistent);
        let is_withheld = call.withholds(number, keys.len());
        let selection = &selections[at][round];
        let reading = async move {
            if is_withheld {
                return Err(injected::throttled(table));
            }
            client.get_selected(table, key, consistency(consistent), selection).await
        };
        let charged = |item: &Option<StoredItem>| if is_omitted(item) { 0 } else { item_bytes(item) };
        call.throughput.read(table, call.began, consistent, reading, charged)
    };
    let mut outcomes = all((0..keys.len()).map(|number| read(number, 0))).await;
    let (mut bytes, mut large) = (0, Vec::new());
    for (number, outcome) in outcomes.iter().enumerate() {
        if let Ok(item) = outcome
            && bytes + item_bytes(item) <= bytes_max
        {
            bytes += item_bytes(item);
            large.extend(is_omitted(item).then_some(number));
        }
    }
    let second_round = all((0..large.len()).map(|at| read(large[at], 1))).await;
    large.into_iter().zip(second_round).for_each(|(number, outcome)| outcomes[number] = outcome);
    outcomes
}

/// A future, and its result once it has one.
type Running<F> = (Pin<Box<F>>, Option<<F as Future>::Output>);

/// Runs futures concurrently and returns their results in order.
pub(super) async fn all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut running: Vec<Running<F>> = futures.map(|future| (Box::pin(future), None)).collect();
    poll_fn(|context| {
        let mut pending = false;
        for (future, result) in running.iter_mut().filter(|(_, result)| result.is_none()) {
            match future.as_mut().poll(context) {
                Poll::Ready(output) => *result = Some(output),
                Poll::Pending => pending = true,
            }
        }
        if pending { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
    running.into_iter().map(|(_, result)| result.expect("all have ended")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::throughput::tests::table;
    use evenkeel_client_core::Cause;
    use evenkeel_client_core::Quota;

    type Outcome = Result<u64, Error>;

    fn outcome(outcomes: Vec<Outcome>) -> Result<usize, ErrorKind> {
        let table = table(None);
        let (mut progress, mut left) = (Progress::default(), 0);
        for outcome in outcomes {
            left += usize::from(progress.take(&table, outcome).map_err(|error| error.kind)?.is_none());
        }
        progress.check(|_, error| api_error(error)).map(|()| left).map_err(|error| error.kind)
    }

    #[test]
    fn batch_fails_only_without_progress_or_on_a_permanent_error() {
        let message = || "why".to_owned();
        let busy = || Err(Error::unavailable(message()));
        let wrong = || Err(Error::invalid(message()));
        assert_eq!(outcome(vec![Ok(1), busy(), Ok(2), busy()]), Ok(2));
        assert_eq!(outcome(vec![busy(), busy()]), Err(ErrorKind::ServiceUnavailable));
        assert_eq!(outcome(vec![Ok(1), wrong()]), Err(ErrorKind::Validation));
        assert_eq!(outcome(Vec::new()), Ok(0));
    }

    #[test]
    fn a_batch_is_throttled_only_if_all_of_its_items_are() {
        let throttled = || {
            Err(Error::Throttled {
                cause: Cause::TableThroughput,
                quota: Quota::Table,
                message: "why".to_owned(),
            })
        };
        let busy = || Err(Error::Overloaded { cause: Cause::Overloaded, message: "why".to_owned() });
        assert_eq!(outcome(vec![throttled(), throttled()]), Err(ErrorKind::ThroughputExceeded));
        assert_eq!(outcome(vec![throttled(), busy()]), Err(ErrorKind::ServiceUnavailable));
        assert_eq!(outcome(vec![throttled(), Ok(1), busy()]), Ok(2));
    }

    #[test]
    fn unknown_outcome_is_not_unprocessed_in_an_idempotent_batch() {
        let table = table(None);
        let unknown = || {
            Err::<u64, _>(Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: "why".to_owned() })
        };
        let take = |is_idempotent| {
            let mut progress = Progress { is_idempotent, ..Progress::default() };
            progress.take(&table, unknown()).map_err(|error| error.kind)
        };
        assert_eq!((take(true), take(false)), (Err(ErrorKind::InternalServerError), Ok(None)));
    }
}
