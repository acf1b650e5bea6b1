//! Stream operations.
//!
//! A stream has one open shard per partition. It closes after a few hours and gets one child, or two in a split. All
//! reader state is in the iterator, so any router can continue a read.

use super::stream_lookup::OpenStream;
use super::{Call, RESPONSE_BYTES, respond};
use crate::offload::{json_bytes, sized};
use crate::response::{ApiResponse, api_error, malformed};
use evenkeel_client_core::{Error, FeedShard};
use evenkeel_dynamodb::reply::{
    self, ShardDescription, StreamRecords, partition_of_shard, shard_id, time_of_shard,
};
use evenkeel_dynamodb::request::{
    DescribeStream, GetRecords, GetShardIterator, ListStreams, ShardIterator, ShardPosition,
};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::features::Stream;
use evenkeel_model::catalogue::streams::{RETIRED_PREFIX, retired_prefix};
use evenkeel_model::catalogue::{TableRow, TableStatus, is_hidden};
use evenkeel_model::changes::Change;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::limits::STREAM_KEPT_MS;
use evenkeel_policy::stream_time;
use evenkeel_process::system::now_ms;
use std::cmp::Reverse;

/// The JSON of a stream record without its key and images.
const RECORD_BYTES: usize = 256;

/// The tolerated difference between the clocks of two machines.
const CLOCK_SKEW_MS: u64 = 1000;

pub async fn list(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(ListStreams::parse).await?;
    let mut tables = match &request.table {
        None => call.client.tables().await.map_err(api_error)?,
        Some(name) => match call.client.describe_table(name).await {
            Ok(table) => vec![table],
            Err(Error::TableNotFound { .. }) => Vec::new(),
            Err(error) => return Err(api_error(error)),
        },
    };
    tables.retain(|table| {
        table.features.stream.is_some() && table.status == TableStatus::Active && !is_hidden(&table.name)
    });
    let prefix = request.table.as_deref().map_or_else(|| RETIRED_PREFIX.to_owned(), retired_prefix);
    tables.extend(call.retired_streams(&prefix).await?.into_iter().map(|retired| retired.table));
    // Programs that take a table's first stream get its latest one.
    let order =
        |table: &TableRow| (table.name.clone(), Reverse(table.features.stream.map(|stream| stream.made_ms)));
    let after = request.after.map(|after| (String::from(&*after.table), Reverse(stream_time(&after.label))));
    tables.retain(|table| Some(order(table)) > after && call.can_see(&table.name));
    tables.sort_indirect_by_key(order);
    // A stream may have been retired between the two reads.
    tables.dedup_by_key(|table| order(table));
    let more = tables.len() > request.limit;
    tables.truncate(request.limit);
    Ok(respond(|out| reply::write_streams(out, call.region, &tables, more)))
}

/// Runs an operation, and once more if the stream is not found: its partitions may have passed to a remnant meanwhile.
async fn across_deletion(
    call: &Call<'_>,
    operation: impl AsyncFn(&Call<'_>) -> Result<ApiResponse, ApiError>,
) -> Result<ApiResponse, ApiError> {
    match operation(call).await {
        Err(error) if matches!(error.kind, ErrorKind::ResourceNotFound | ErrorKind::ResourceInUse) => {
            operation(&Call { client: &call.client.surely(), ..*call }).await
        }
        settled => settled,
    }
}

/// A stream's shards by ID, which sorts parents before children. Later pages may use a recently cached list, until it
/// is exhausted.
async fn shards_of(
    OpenStream { client, source, .. }: &OpenStream,
    after: Option<&str>,
) -> Result<SortedMap<String, FeedShard>, ApiError> {
    let id = |shard: &FeedShard| shard_id(shard.began_ms, shard.partition);
    let goes_on =
        |all: &[FeedShard]| after.is_some_and(|after| all.iter().any(|one| id(one).as_str() > after));
    let shards = client.feed_shards_lately(source, goes_on).await.map_err(api_error)?;
    Ok(shards.into_iter().map(|shard| (id(&shard), shard)).collect())
}

pub async fn describe(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(DescribeStream::parse).await?;
    across_deletion(call, async |call| description(call, &request).await).await
}

async fn description(call: &Call<'_>, request: &DescribeStream) -> Result<ApiResponse, ApiError> {
    let mut opened = call.open_stream(&request.stream).await?.ok_or_else(|| request.stream.not_found())?;
    let limit = request.limit()?;
    // A reader looking for children has just finished their parent, and needs a fresh list.
    let after = request.after.as_deref().filter(|_| request.parent.is_none());
    let shards = shards_of(&opened, after).await?;
    if opened.stream.is_on && shards.values().all(|shard| shard.ends.is_some()) {
        // The cached row may predate the end of the stream.
        let fresh = Call { client: &call.client.surely(), ..*call };
        opened = fresh.open_stream(&request.stream).await?.ok_or_else(|| request.stream.not_found())?;
    }
    let parent = |shard: &FeedShard| {
        let parent = shard.parent?;
        shards.iter().find(|(_, known)| known.partition == parent).map(|(id, _)| id.clone())
    };
    // The parent itself may be gone: its last records may have been read just before they were a day old.
    let follows = |shard: &FeedShard, parent: &str| {
        shard.parent.is_some_and(|of| partition_of_shard(parent) == Some(of))
    };
    let wanted = shards.iter().filter(|(id, shard)| {
        let is_behind = request.after.as_ref().is_none_or(|after| *id > after);
        is_behind && request.parent.as_ref().is_none_or(|parent| follows(shard, parent))
    });
    let mut listed: Vec<ShardDescription> = wanted
        .take(limit + 1)
        .map(|(id, shard)| ShardDescription {
            id: id.clone(),
            parent: parent(shard),
            begins: shard.begins,
            ends: shard.ends,
        })
        .collect();
    let more = listed.len() > limit;
    listed.truncate(limit);
    Ok(respond(|out| {
        reply::write_stream_description(out, call.region, &opened.table, &opened.stream, &listed, more)
    }))
}

fn absent(what: &str) -> ApiError {
    let text = format!("Requested resource not found: {what} does not exist");
    ApiError::new(ErrorKind::ResourceNotFound, text)
}

pub async fn begin(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(GetShardIterator::parse).await?;
    if matches!(request.position, ShardPosition::Time(at_ms) if at_ms > now_ms() + CLOCK_SKEW_MS) {
        return Err(ApiError::invalid_values("Timestamp cannot be in the future"));
    }
    across_deletion(call, async |call| iterator_for(call, &request).await).await
}

async fn iterator_for(call: &Call<'_>, request: &GetShardIterator) -> Result<ApiResponse, ApiError> {
    let opened = call.open_stream(&request.stream).await?.ok_or_else(|| absent("Stream"))?;
    let OpenStream { client, table, source, stream } = &opened;
    let shard = match partition_of_shard(&request.shard) {
        Some(partition) => client.feed_shard(source, partition).await.map_err(api_error)?,
        None => None,
    };
    let is_named = |shard: &FeedShard| shard_id(shard.began_ms, shard.partition) == request.shard;
    let shard = shard.filter(is_named).ok_or_else(|| unlisted(request, stream))?;
    let (from, is_exact) = start_in(&opened, &shard, request.position).await?;
    let iterator = ShardIterator {
        table: table.name.clone(),
        id: table.id,
        stream: stream.since,
        partition: shard.partition,
        ends: shard.ends,
        lower: shard.lower,
        from,
        is_exact,
        made_ms: now_ms(),
    };
    Ok(ApiResponse::done(format!("{{\"ShardIterator\":\"{}\"}}", iterator.encode()).into_bytes()))
}

fn trimmed() -> ApiError {
    let text = "The operation attempted to read past the oldest stream record in a shard.";
    ApiError::new(ErrorKind::TrimmedDataAccess, text)
}

/// The error for a shard that the stream does not list. If it is old enough, it has expired with its records.
fn unlisted(request: &GetShardIterator, stream: &Stream) -> ApiError {
    let expired = stream.made_ms.saturating_sub(CLOCK_SKEW_MS)..now_ms().saturating_sub(STREAM_KEPT_MS);
    match (request.position, time_of_shard(&request.shard)) {
        (ShardPosition::At(_), Some(began_ms)) if expired.contains(&began_ms) => trimmed(),
        _ => absent("Shard"),
    }
}

/// Like [`position_in`], with what only the partition knows: the position of a time, and the trim point.
async fn start_in(
    opened: &OpenStream,
    shard: &FeedShard,
    position: ShardPosition,
) -> Result<(FeedPosition, bool), ApiError> {
    let (from, is_exact) = position_in(shard, position)?;
    let seek = async |at_ms| opened.client.seek_stream(&opened.source, shard, at_ms).await.map_err(api_error);
    if let ShardPosition::Time(at_ms) = position {
        return Ok((seek(at_ms).await?.0.max(from), false));
    }
    // Consumers take this error for the end of the shard. An open one has trimmed records only after a discard or
    // during an upgrade, and GetRecords reports those.
    if is_exact && shard.ends.is_some() && from < seek(0).await?.1 {
        return Err(trimmed());
    }
    Ok((from, is_exact))
}

/// The first record to read, and whether it is an error if it was trimmed.
fn position_in(shard: &FeedShard, position: ShardPosition) -> Result<(FeedPosition, bool), ApiError> {
    let first = FeedPosition::first_of(shard.begins.next());
    match position {
        ShardPosition::Oldest | ShardPosition::Time(_) => Ok((first, false)),
        ShardPosition::Latest => Ok((FeedPosition::first_of(shard.last.next()).max(first), false)),
        // An earlier sequence number, such as one of the parent, means the oldest retained record.
        ShardPosition::At(turn) if turn < first || turn == first && shard.ends.is_none() => {
            Ok((first, false))
        }
        ShardPosition::At(turn) if shard.ends.is_some_and(|end| turn.slot > end) => {
            Err(ApiError::invalid_values("Invalid SequenceNumber for the shard"))
        }
        ShardPosition::At(turn) => Ok((turn, true)),
    }
}

pub async fn read(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let GetRecords { iterator, limit } = call.read(GetRecords::parse).await?;
    if iterator.is_expired(now_ms()) {
        return Err(ApiError::new(ErrorKind::ExpiredIterator, "Shard iterator has expired"));
    }
    across_deletion(call, async |call| records_at(call, iterator.clone(), limit).await).await
}

async fn records_at(call: &Call<'_>, iterator: ShardIterator, limit: u32) -> Result<ApiResponse, ApiError> {
    let OpenStream { client, table, source, .. } =
        call.open_iterator(&iterator).await?.ok_or_else(|| absent("Stream"))?;
    let page = client.read_changes(&source, &shard_at(&iterator), iterator.from, limit).await;
    let page = page.map_err(|error| call.item_error(&table, error))?;
    if iterator.is_exact && iterator.from < page.oldest {
        return Err(trimmed());
    }
    let region = call.region.to_owned();
    let partition = iterator.partition;
    let made_ms = now_ms();
    // From here on, a reader that falls behind the trim point must get an error.
    let iterator_at =
        move |from: FeedPosition| ShardIterator { from, is_exact: true, made_ms, ..iterator }.encode();
    let next = page.next;
    let records: Vec<_> = page.changes.into_iter().map(|(at, row)| (at, row.into_received())).collect();
    let changes = records.iter().filter_map(|(_, row)| Change::parse(row));
    let oldest_ms = changes.clone().next().map_or(made_ms, |(header, _)| header.timestamp.0 / 1_000_000);
    call.throughput.consumption().record_stream_lag(&table, made_ms.saturating_sub(oldest_ms));
    let bytes = changes
        .map(|(_, change)| RECORD_BYTES + change.key.len() + json_bytes(change.old) + json_bytes(change.new))
        .sum();
    let answer = move || {
        let region = region.as_str();
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        let page = StreamRecords { region, table: &table, partition, records: &records, next };
        reply::write_records(&mut out, &page, iterator_at).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(bytes, answer).await
}

/// Reconstructs a shard from the fields of an iterator.
fn shard_at(iterator: &ShardIterator) -> FeedShard {
    FeedShard {
        lower: iterator.lower.clone(),
        partition: iterator.partition,
        parent: None,
        begins: Slot(0),
        ends: iterator.ends,
        last: Slot(0),
        began_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::tests::answer;
    use evenkeel_client_core::Client;
    use evenkeel_client_core::testing::Cluster;
    use evenkeel_dynamodb::Operation;
    use evenkeel_model::PartitionId;
    use evenkeel_wire::Kind;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// The texts that stand between these marks and the next quotation mark.
    fn texts(answer: &str, mark: &str) -> Vec<String> {
        let found = answer.split(mark).skip(1);
        found.map(|rest| rest.split('"').next().unwrap_or_default().to_owned()).collect()
    }

    async fn done(client: &Client, operation: Operation, body: &str) -> String {
        let (status, answer) = answer(client, operation, body).await;
        assert_eq!(status, 200, "{body}: {answer}");
        answer
    }

    /// Creates a table with a stream and returns the stream's ARN.
    async fn create_ships(client: &Client) -> String {
        let create = r#"{"TableName":"ships","BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"name","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"name","AttributeType":"S"}],"StreamSpecification":{"StreamEnabled":true,"StreamViewType":"KEYS_ONLY"}}"#;
        done(client, Operation::CreateTable, create).await;
        let listed = done(client, Operation::ListStreams, r#"{"TableName":"ships"}"#).await;
        texts(&listed, "\"StreamArn\":\"").remove(0)
    }

    #[tokio::test]
    async fn the_shards_of_a_stream_have_all_changes() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let arn = create_ships(&client).await;
        for name in ["Meteor", "Comet"] {
            let put = format!(r#"{{"TableName":"ships","Item":{{"name":{{"S":"{name}"}}}}}}"#);
            done(&client, Operation::PutItem, &put).await;
        }
        let described =
            done(&client, Operation::DescribeStream, &format!(r#"{{"StreamArn":"{arn}"}}"#)).await;
        let shards = texts(&described, "\"ShardId\":\"");
        let filter = format!(r#"{{"Type":"CHILD_SHARDS","ShardId":"{}"}}"#, shards[0]);
        let children = format!(r#"{{"StreamArn":"{arn}","ShardFilter":{filter}}}"#);
        let children = done(&client, Operation::DescribeStream, &children).await;
        assert!(children.contains("\"Shards\":[]"), "no partition was split: {children}");
        let mut found = [Vec::new(), Vec::new()];
        for shard in shards {
            for (found, kind) in found.iter_mut().zip(["TRIM_HORIZON", "LATEST"]) {
                let position =
                    format!(r#"{{"StreamArn":"{arn}","ShardId":"{shard}","ShardIteratorType":"{kind}"}}"#);
                let position = done(&client, Operation::GetShardIterator, &position).await;
                let page = done(&client, Operation::GetRecords, &position).await;
                assert_eq!(texts(&page, "\"NextShardIterator\":\"").len(), 1, "{page}");
                found.extend(texts(&page, "\"Keys\":{\"name\":{\"S\":\""));
            }
        }
        found[0].sort();
        assert_eq!(found, [vec!["Comet".to_owned(), "Meteor".to_owned()], Vec::new()]);
        let unknown = format!(r#"{{"StreamArn":"{arn}0"}}"#);
        let (status, refusal) = answer(&client, Operation::DescribeStream, &unknown).await;
        assert!(status == 400 && refusal.contains(&format!("Stream: {arn}0 not found")), "{refusal}");
    }

    /// A cluster and a counter of its shard listing requests.
    async fn counting() -> (Cluster, Arc<AtomicUsize>) {
        let cluster = Cluster::start().await;
        let calls = Arc::<AtomicUsize>::default();
        let count = calls.clone();
        cluster.intercept(move |request| {
            count.fetch_add(usize::from(request.kind() == Some(Kind::ListStreamShards)), Ordering::Relaxed);
            Some(request)
        });
        (cluster, calls)
    }

    #[tokio::test]
    async fn paginated_shard_listing_queries_partitions_once() {
        let (cluster, calls) = counting().await;
        let client = cluster.client().await;
        let arn = create_ships(&client).await;
        let mut after = String::new();
        let mut shards = Vec::new();
        loop {
            let describe = format!(r#"{{"StreamArn":"{arn}","Limit":1{after}}}"#);
            let described = done(&client, Operation::DescribeStream, &describe).await;
            shards.extend(texts(&described, "\"ShardId\":\""));
            let Some(last) = texts(&described, "\"LastEvaluatedShardId\":\"").pop() else { break };
            after = format!(r#","ExclusiveStartShardId":"{last}""#);
        }
        assert!(shards.is_sorted() && shards.len() > 1);
        assert_eq!(calls.swap(0, Ordering::Relaxed), shards.len());
        let last =
            format!(r#"{{"StreamArn":"{arn}","ExclusiveStartShardId":"{}"}}"#, shards[shards.len() - 1]);
        done(&client, Operation::DescribeStream, &last).await;
        assert_eq!(calls.swap(0, Ordering::Relaxed), shards.len(), "there may be new ones behind the last");
    }

    #[tokio::test]
    async fn iterator_of_a_known_shard_needs_no_full_listing() {
        let (cluster, calls) = counting().await;
        let client = cluster.client().await;
        let arn = create_ships(&client).await;
        let described =
            done(&client, Operation::DescribeStream, &format!(r#"{{"StreamArn":"{arn}"}}"#)).await;
        let shards = texts(&described, "\"ShardId\":\"");
        assert!(shards.len() > 1 && calls.swap(0, Ordering::Relaxed) == shards.len(), "{described}");
        for shard in shards {
            let position =
                format!(r#"{{"StreamArn":"{arn}","ShardId":"{shard}","ShardIteratorType":"LATEST"}}"#);
            done(&client, Operation::GetShardIterator, &position).await;
            assert_eq!(calls.swap(0, Ordering::Relaxed), 1, "{shard}");
        }
    }

    #[test]
    fn position_must_be_within_its_shard() {
        let turn = |slot, ordinal| FeedPosition { slot: Slot(slot), ordinal };
        let shard = FeedShard {
            lower: Vec::new(),
            partition: PartitionId(1),
            parent: None,
            begins: Slot(3),
            ends: Some(Slot(9)),
            last: Slot(7),
            began_ms: 0,
        };
        let cases = [
            (ShardPosition::Oldest, Some((turn(4, 0), false))),
            (ShardPosition::Latest, Some((turn(8, 0), false))),
            (ShardPosition::At(turn(2, 5)), Some((turn(4, 0), false))),
            (ShardPosition::At(turn(5, 1)), Some((turn(5, 1), true))),
            (ShardPosition::At(turn(10, 0)), None),
        ];
        for (position, expected) in cases {
            assert_eq!(position_in(&shard, position).ok(), expected, "{position:?}");
        }
    }
}
