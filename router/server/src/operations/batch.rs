//! Batch operations. Items are processed independently and concurrently.

use super::batch_retry::is_disk_full;
use super::items::{collection_size, item_bytes, selection, send_write, wanted_for, write_capacity};
use super::{Call, OpenTable, RESPONSE_BYTES, batch_retry, consistency, injected, respond};
use crate::effect::Effect;
use crate::offload::{json_bytes, sized};
use crate::response::{ApiResponse, api_error, caused_by, error_text, malformed};
use evenkeel_client_core::{
    Change, Client, EncodedWrite, Error, KeyHint, StoredItem, WriteOptions, Written, join_all,
};
use evenkeel_dynamodb::expression::Projection;
use evenkeel_dynamodb::key::{batch_item_key, check_index_keys, exact_key};
use evenkeel_dynamodb::reply::{self, BatchGetResult, CapacityParts, CollectionSize};
use evenkeel_dynamodb::request::{BatchGetItem, BatchWrite, BatchWriteItem};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::Attributes;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::HEADER_BYTES;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::BATCH_GET_BYTES_MAX;
use evenkeel_model::system_rows::collection_of;
use std::collections::HashSet;
use std::sync::Arc;

/// Tracks a batch's item outcomes. Unprocessed items are returned for the client to retry. The whole batch fails only
/// if nothing succeeded or a retry cannot help.
#[derive(Default)]
struct Progress<'a> {
    /// Whether the caller may repeat the batch in another region. A conflict must then not be reported as an outage.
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
                | Error::Closed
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
    let opening = request
        .writes
        .iter()
        .map(|(name, writes)| call.open(name, || KeyHint::among(writes[0].attributes())));
    let opened = all(opening).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (clients, tables): (Vec<Client>, Vec<_>) =
        opened.into_iter().map(|one| (one.client, one.table)).unzip();
    let is_retry = call.is_retry();
    let ReadyBatch { tables, keys, invalid } =
        request.with(move |request| check_all(request, tables, is_retry)).await?;
    let count = keys.iter().map(Vec::len).sum();
    let mut items = Vec::with_capacity(count);
    for (at, (_, of_table)) in request.writes.iter().enumerate() {
        let client = &clients[at];
        let table = &tables[at];
        for (write, key) in of_table.iter().zip(&keys[at]) {
            let options = WriteOptions {
                return_old: wanted_for(request.capacity, table),
                attempt: writes.attempt(items.len()),
                ..WriteOptions::default()
            };
            let write = EncodedWrite { key, item: write.encoded_item(), options };
            items.push(ItemWrite { client, table, write, is_withheld: call.withholds(items.len(), count) });
        }
    }
    let mut outcomes = if invalid.is_some() || call.subject.injected.get().is_some() {
        all(items.iter().map(|item| item.send_alone(call, invalid.is_some()))).await
    } else {
        let of_tables = items.chunk_by(|one, next| one.table.id == next.table.id);
        all(of_tables.map(|items| send_together(call, items))).await.into_iter().flatten().collect()
    };
    if call.is_batch_retry() {
        outcomes = Box::pin(conclude_full_disks(call, &items, outcomes)).await?;
    }
    // Such an item is not unprocessed, because the client would write it again with a new token. No other item's error may
    // hide it either.
    let mut errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    if let Some(error) = errors.find(|error| Effect::of(error) != Effect::None) {
        return Err(api_error(error.clone()).into());
    }
    let mut outcomes = outcomes.into_iter();
    let mut progress = Progress { may_fail_over: call.is_embedded, ..Progress::default() };
    let mut results = Vec::with_capacity(tables.len());
    for (writes, table) in keys.iter().zip(&tables) {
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
        for (at, sizes) in Box::pin(collections(&request, &clients, &tables, &keys)).await {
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
    let mut unprocessed = Vec::new();
    let mut collections = Vec::new();
    let mut units = Vec::new();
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
    keys: &[Vec<Vec<u8>>],
) -> Vec<(usize, Vec<CollectionSize>)> {
    let mut found = Vec::new();
    let opened = clients.iter().zip(tables).enumerate();
    for (((_, writes), keys), (at, (client, table))) in request.writes.iter().zip(keys).zip(opened) {
        if table.features.local.is_empty() {
            continue;
        }
        let opened = OpenTable { client: client.clone(), table: table.clone() };
        let mut seen = HashSet::new();
        let first = writes.iter().zip(keys).filter(|(_, key)| seen.insert(collection_of(key)));
        let sizes = all(first.map(|(write, _)| collection_size(&opened, write.attributes()))).await;
        found.push((at, sizes.into_iter().flatten().collect()));
    }
    found
}

struct ReadyBatch {
    tables: Vec<Arc<TableRow>>,
    /// The encoded keys of each table's writes.
    keys: Vec<Vec<Vec<u8>>>,
    /// Why an item of a retry does not fit an index. That index may be newer than an attempt that was applied.
    invalid: Option<ApiError>,
}

fn check_all(
    request: &BatchWriteItem,
    tables: Vec<Arc<TableRow>>,
    is_retry: bool,
) -> Result<ReadyBatch, ApiError> {
    let mut invalid = None;
    let mut keys = Vec::with_capacity(tables.len());
    for ((_, writes), table) in request.writes.iter().zip(&tables) {
        let mut of_table = Vec::with_capacity(writes.len());
        for write in writes {
            of_table.push(match write {
                BatchWrite::Put(item) => item.key(&table.schema, batch_item_key)?,
                BatchWrite::Delete(key) => exact_key(&table.schema, key)?,
            });
            if let Some(Err(error)) = write.encoded_item().map(|item| check_index_keys(table, item)) {
                if !is_retry {
                    return Err(error);
                }
                invalid.get_or_insert(error);
            }
        }
        keys.push(of_table);
    }
    check_distinct(tables.iter().zip(&keys).map(|(table, keys)| (table, keys.iter())))?;
    Ok(ReadyBatch { tables, keys, invalid })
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

/// One item of a batch, with its table.
struct ItemWrite<'a> {
    client: &'a Client,
    table: &'a Arc<TableRow>,
    write: EncodedWrite<'a>,
    /// Whether an injected fault leaves it unprocessed.
    is_withheld: bool,
}

/// An item's consumed capacity, if it was written.
type ItemOutcome = Result<CapacityParts, Error>;

/// Charges and writes items of one table.
async fn send_together(call: &Call<'_>, items: &[ItemWrite<'_>]) -> Vec<ItemOutcome> {
    let ItemWrite { client, table, .. } = items[0];
    let charges =
        all(items.iter().map(|item| call.throughput.charge_write(table, call.began, item.new_bytes()))).await;
    let admitted = items.iter().zip(&charges).filter(|(_, charge)| charge.is_ok());
    let admitted: Vec<EncodedWrite<'_>> = admitted.map(|(item, _)| item.write).collect();
    let mut written = client.write_all(table, &admitted, call.attempt_hint()).await.into_iter();
    let results = charges.into_iter().map(|charge| {
        let charge = charge?;
        let result = written.next().expect("each admitted write has a result");
        charge.settle_write(&result, call.is_retry());
        result
    });
    all(items.iter().zip(results).map(|(item, result)| item.conclude(call, result))).await
}

impl ItemWrite<'_> {
    /// The outcome of an item that was sent with others.
    async fn conclude(&self, call: &Call<'_>, result: Result<Written, Error>) -> ItemOutcome {
        let ItemWrite { client, table, write, .. } = *self;
        let written = match result {
            Err(error) if call.is_retry() => {
                Box::pin(call.conclude_retry(client, table, write.key, write.options, error)).await
            }
            result => result,
        }?;
        Ok(self.capacity(written.old).await)
    }

    /// Writes the item, unless a fault is injected. An invalid retry only finds out whether it was written.
    async fn send_alone(&self, call: &Call<'_>, is_invalid: bool) -> ItemOutcome {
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
        let ItemWrite { client, table, write, .. } = *self;
        let change = write.item.map_or(Change::Delete, Change::Put);
        let written =
            send_write(call, client, table, (write.key, change), self.new_bytes(), write.options).await?;
        Ok(self.capacity(written.old).await)
    }

    async fn cancel(&self, call: &Call<'_>, rejection: Error) -> ItemOutcome {
        let ItemWrite { client, table, write, .. } = *self;
        let written = batch_retry::cancel(call, client, table, write.key, write.options, rejection).await?;
        Ok(self.capacity(written.old).await)
    }

    async fn cancel_if_disk_full(&self, call: &Call<'_>, outcome: ItemOutcome) -> ItemOutcome {
        match outcome {
            Err(error) if is_disk_full(&error) => self.cancel(call, error).await,
            outcome => outcome,
        }
    }

    fn new_bytes(&self) -> u64 {
        self.write.item.map_or(0, stored_item_bytes)
    }

    async fn capacity(&self, old: Option<StoredItem>) -> CapacityParts {
        let bytes = self.new_bytes().max(item_bytes(&old));
        let items = [old.as_ref().map(StoredItem::received), self.write.item];
        write_capacity(self.table, self.write.options.return_old, bytes, items).await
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
    let hint = |keys: &[Attributes]| keys.first().map_or(KeyHint::Nothing, KeyHint::among);
    let opened =
        all(request.tables.iter().map(|input| call.open(&input.table, move || hint(&input.keys)))).await;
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
    let mut bytes = 0;
    let mut progress = Progress::default();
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
        let OpenTable { client, table } = &tables[at].opened;
        let consistent = tables[at].consistent;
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
    let mut bytes = 0;
    let mut large = Vec::new();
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

/// Runs futures concurrently and returns their results in order.
pub(super) fn all<F: Future>(futures: impl Iterator<Item = F>) -> impl Future<Output = Vec<F::Output>> {
    join_all(futures.collect())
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
        let mut progress = Progress::default();
        let mut left = 0;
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
}
