//! Stream operations.
//!
//! A stream has one shard per partition that has written records. A split ends the parent's shard, and each child
//! partition starts one. All reader state is in the iterator, so any router can continue a read.

use super::{ANSWER_BYTES, Call, OpenTable, respond};
use crate::archive::now_ms;
use crate::offload::sized;
use crate::response::{ApiResponse, api_error, malformed};
use evenkeel_client::{Error, FeedShard, KeyHint};
use evenkeel_dynamodb::reply::{
    self, ShardDescription, StreamRecords, partition_of_shard, shard_id, stream_labelled,
};
use evenkeel_dynamodb::request::{
    DescribeStream, GetRecords, GetShardIterator, ListStreams, ShardIterator, ShardPosition, StreamName,
};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::features::Stream;
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::changes::FeedPosition;
use std::collections::BTreeMap;

/// ListStreams.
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
        let is_behind = |after: &StreamName| *table.name > *after.table;
        let is_there = table.duties.stream.is_some() && table.status == TableStatus::Active;
        is_there && request.after.as_ref().is_none_or(is_behind) && call.sees(&table.name)
    });
    let more = tables.len() > request.limit;
    tables.truncate(request.limit);
    Ok(respond(|out| reply::write_streams(out, call.region, &tables, more)))
}

/// Opens the table of a stream; `absent` is the error if there is no such stream.
async fn open(
    call: &Call<'_>,
    name: &StreamName,
    absent: impl Fn() -> ApiError,
) -> Result<(OpenTable, Stream), ApiError> {
    let opened = call.open(&name.table, || KeyHint::Nothing).await;
    let opened = opened.map_err(|error| match error.kind {
        ErrorKind::ResourceNotFound => absent(),
        _ => error,
    })?;
    let stream = stream_labelled(&opened.table, &name.label).ok_or_else(absent)?;
    Ok((opened, stream))
}

/// A stream's shards by ID, which sorts parents before children. Later pages may use a recently cached list, until it
/// is exhausted.
async fn shards_of(
    OpenTable { client, table }: &OpenTable,
    after: Option<&str>,
) -> Result<BTreeMap<String, FeedShard>, ApiError> {
    let id = |shard: &FeedShard| shard_id(shard.began_ms, shard.partition);
    let goes_on =
        |all: &[FeedShard]| after.is_some_and(|after| all.iter().any(|one| id(one).as_str() > after));
    let shards = client.feed_shards_lately(table, goes_on).await.map_err(api_error)?;
    Ok(shards.into_iter().map(|shard| (id(&shard), shard)).collect())
}

/// DescribeStream.
pub async fn describe(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(DescribeStream::parse).await?;
    let (opened, stream) = open(call, &request.stream, || request.stream.not_found()).await?;
    let limit = request.limit()?;
    // A reader looking for children has just finished their parent, and needs a fresh list.
    let after = request.after.as_deref().filter(|_| request.parent.is_none());
    let shards = shards_of(&opened, after).await?;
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
        reply::write_stream_description(out, call.region, &opened.table, &stream, &listed, more)
    }))
}

/// The not-found error of shard read operations.
fn absent(what: &str) -> ApiError {
    let text = format!("Requested resource not found: {what} does not exist");
    ApiError::new(ErrorKind::ResourceNotFound, text)
}

/// GetShardIterator.
pub async fn begin(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(GetShardIterator::parse).await?;
    let (opened, stream) = open(call, &request.stream, || absent("Stream")).await?;
    let OpenTable { client, table } = &opened;
    let shard = match partition_of_shard(&request.shard) {
        Some(partition) => client.feed_shard(table, partition).await.map_err(api_error)?,
        None => None,
    };
    let is_named = |shard: &FeedShard| shard_id(shard.began_ms, shard.partition) == request.shard;
    let shard = shard.filter(is_named).ok_or_else(|| absent("Shard"))?;
    let (from, is_exact) = place_in(&shard, request.place)?;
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

/// The first record to read, and whether it is an error if it was trimmed.
fn place_in(shard: &FeedShard, place: ShardPosition) -> Result<(FeedPosition, bool), ApiError> {
    let first = FeedPosition::first_of(shard.begins.next());
    match place {
        ShardPosition::Oldest => Ok((first, false)),
        ShardPosition::Latest => Ok((FeedPosition::first_of(shard.last.next()).max(first), false)),
        // A shard's starting sequence number means its oldest retained record.
        ShardPosition::At(turn) if turn <= first => Ok((first, false)),
        ShardPosition::At(turn) if shard.ends.is_some_and(|end| turn.slot > end) => {
            Err(ApiError::invalid_values("Invalid SequenceNumber for the shard"))
        }
        ShardPosition::At(turn) => Ok((turn, true)),
    }
}

/// GetRecords.
pub async fn read(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let GetRecords { iterator, limit } = call.read(GetRecords::parse).await?;
    if iterator.is_expired(now_ms()) {
        return Err(ApiError::new(ErrorKind::ExpiredIterator, "Shard iterator has expired"));
    }
    let OpenTable { client, table } =
        call.open(&iterator.table, || KeyHint::at(iterator.lower.clone())).await?;
    if !is_current(&iterator, &table) {
        return Err(absent("Stream"));
    }
    let shard = shard_at(&iterator);
    let page = client.read_changes(&table, &shard, iterator.from, limit).await;
    let page = page.map_err(|error| call.item_error(&table, error))?;
    if iterator.is_exact && iterator.from < page.oldest {
        let text = "The operation attempted to read past the oldest stream record in a shard.";
        return Err(ApiError::new(ErrorKind::TrimmedDataAccess, text));
    }
    let (region, partition, made_ms) = (call.region.to_owned(), iterator.partition, now_ms());
    // From here on, a reader that falls behind the trim point must get an error.
    let next = page.next.map(|from| ShardIterator { from, is_exact: true, made_ms, ..iterator }.encode());
    let records = page.changes;
    let bytes = records.iter().map(|(_, image)| image.len()).sum();
    let answer = move || {
        let (region, next) = (region.as_str(), next.as_deref());
        let mut out = Vec::with_capacity(ANSWER_BYTES);
        let page = StreamRecords { region, table: &table, partition, records: &records, next };
        reply::write_records(&mut out, &page).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(bytes, answer).await
}

/// Whether an iterator is one of the table's last stream.
fn is_current(iterator: &ShardIterator, table: &TableRow) -> bool {
    let since = table.duties.stream.map(|stream| stream.since);
    (table.id, since) == (iterator.id, Some(iterator.stream))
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
    use evenkeel_client::Client;
    use evenkeel_client::testing::Cluster;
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
    async fn make_ships(client: &Client) -> String {
        let create = r#"{"TableName":"ships","BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"name","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"name","AttributeType":"S"}],"StreamSpecification":{"StreamEnabled":true,"StreamViewType":"KEYS_ONLY"}}"#;
        done(client, Operation::CreateTable, create).await;
        let listed = done(client, Operation::ListStreams, r#"{"TableName":"ships"}"#).await;
        texts(&listed, "\"StreamArn\":\"").remove(0)
    }

    #[tokio::test]
    async fn the_shards_of_a_stream_have_all_changes() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let arn = make_ships(&client).await;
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
                let place =
                    format!(r#"{{"StreamArn":"{arn}","ShardId":"{shard}","ShardIteratorType":"{kind}"}}"#);
                let place = done(&client, Operation::GetShardIterator, &place).await;
                let page = done(&client, Operation::GetRecords, &place).await;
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
        let (cluster, asked) = (Cluster::start().await, Arc::<AtomicUsize>::default());
        let count = asked.clone();
        cluster.intercept(move |request| {
            count.fetch_add(usize::from(request.kind() == Some(Kind::AskFeed)), Ordering::Relaxed);
            Some(request)
        });
        (cluster, asked)
    }

    #[tokio::test]
    async fn all_partitions_are_asked_once_for_a_list_in_several_answers() {
        let (cluster, asked) = counting().await;
        let client = cluster.client().await;
        let arn = make_ships(&client).await;
        let (mut after, mut shards) = (String::new(), Vec::new());
        loop {
            let describe = format!(r#"{{"StreamArn":"{arn}","Limit":1{after}}}"#);
            let described = done(&client, Operation::DescribeStream, &describe).await;
            shards.extend(texts(&described, "\"ShardId\":\""));
            let Some(last) = texts(&described, "\"LastEvaluatedShardId\":\"").pop() else { break };
            after = format!(r#","ExclusiveStartShardId":"{last}""#);
        }
        assert!(shards.is_sorted() && shards.len() > 1);
        assert_eq!(asked.swap(0, Ordering::Relaxed), shards.len());
        let last =
            format!(r#"{{"StreamArn":"{arn}","ExclusiveStartShardId":"{}"}}"#, shards[shards.len() - 1]);
        done(&client, Operation::DescribeStream, &last).await;
        assert_eq!(asked.swap(0, Ordering::Relaxed), shards.len(), "there may be new ones behind the last");
    }

    #[tokio::test]
    async fn not_all_partitions_are_asked_for_the_iterator_of_a_known_shard() {
        let (cluster, asked) = counting().await;
        let client = cluster.client().await;
        let arn = make_ships(&client).await;
        let described =
            done(&client, Operation::DescribeStream, &format!(r#"{{"StreamArn":"{arn}"}}"#)).await;
        let shards = texts(&described, "\"ShardId\":\"");
        assert!(shards.len() > 1 && asked.swap(0, Ordering::Relaxed) == shards.len(), "{described}");
        for shard in shards {
            let place =
                format!(r#"{{"StreamArn":"{arn}","ShardId":"{shard}","ShardIteratorType":"LATEST"}}"#);
            done(&client, Operation::GetShardIterator, &place).await;
            assert_eq!(asked.swap(0, Ordering::Relaxed), 1, "{shard}");
        }
    }

    #[test]
    fn a_place_is_in_its_shard() {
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
        for (place, expected) in cases {
            assert_eq!(place_in(&shard, place).ok(), expected, "{place:?}");
        }
    }
}
