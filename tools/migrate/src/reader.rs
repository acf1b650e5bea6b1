//! The stream reader. It reads shards concurrently, and a parent to its end before its children.
//!
//! A position is saved only after its records were consumed, so each record is delivered at least once and in order
//! per item. Records that may have expired unread stop the reader with [`Error::Gap`].

#[cfg(test)]
mod tests;

use crate::api::{Api, elements, text};
use crate::error::{Error, Result};
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{sleep, timeout};

/// How long a stream keeps records.
pub const RETENTION_MS: u64 = 24 * 3_600_000;
/// The API's limit for GetRecords.
pub const PAGE_RECORDS_MAX: u16 = 1000;
const IDLE_SAVE_INTERVAL_MS: u64 = 600_000;
/// Lambda also polls four times per second.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LIST_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Where a new reader starts.
#[derive(Clone, Copy)]
pub enum Start {
    Oldest,
    /// At the oldest record of each open shard, which precedes all future writes whatever the clocks say.
    OpenShards,
    Latest,
    /// At this time, in Unix milliseconds.
    Time(u64),
}

/// The next record of a shard. Iterators expire, so they are never stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Cursor {
    /// The first one from this time on, in Unix milliseconds.
    Since(u64),
    /// The one after this sequence number.
    After(String),
    Finished,
}

/// The progress in one shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Position {
    cursor: Cursor,
    parent: Option<String>,
    saved_ms: u64,
}

/// Positions by shard ID.
pub type Positions = BTreeMap<String, Position>;

/// The receiver of a stream's records.
pub trait Consumer {
    /// Processes the next records of one shard.
    async fn consume(&self, records: Vec<Value>) -> Result;
    /// Stores a shard's position, or deletes it.
    async fn save(&self, shard: &str, position: Option<&Position>) -> Result;
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    records: Vec<Value>,
    next_shard_iterator: Option<String>,
}

pub struct Reader<'a> {
    api: &'a Api,
    arn: String,
    /// One permit per page in memory.
    pages: &'a Semaphore,
    positions: RefCell<Positions>,
    /// The iterators of [`Start::Latest`].
    opened: RefCell<BTreeMap<String, String>>,
    /// The time up to which each shard has been read. A finished shard stays until the next listing.
    progress_ms: RefCell<BTreeMap<String, u64>>,
    shard_finished: Notify,
}

impl<'a> Reader<'a> {
    pub fn resume(api: &'a Api, arn: &str, pages: &'a Semaphore, positions: Positions) -> Reader<'a> {
        Reader {
            api,
            arn: arn.to_owned(),
            pages,
            positions: RefCell::new(positions),
            opened: RefCell::default(),
            progress_ms: RefCell::default(),
            shard_finished: Notify::new(),
        }
    }

    /// Fixes the initial positions, which the caller may store.
    pub async fn start(api: &'a Api, arn: &str, pages: &'a Semaphore, start: Start) -> Result<Reader<'a>> {
        let (reader, saved_ms) = (Reader::resume(api, arn, pages, Positions::new()), api.now_ms());
        let (shards, _) = reader.list().await.map_err(|error| match error {
            // DescribeTable can be forwarded to the region of its signature.
            Error::Gap(gap) => {
                Error::Gap(format!("{gap} (for a global table, name the endpoint's own region)"))
            }
            error => error,
        })?;
        let open = async |shard: &Value| -> Result {
            let id = text(&shard["ShardId"]);
            let closed = shard["SequenceNumberRange"]["EndingSequenceNumber"].is_string();
            let cursor = match start {
                Start::OpenShards | Start::Latest if closed => Cursor::Finished,
                Start::OpenShards | Start::Oldest => Cursor::Since(0),
                Start::Time(time_ms) => Cursor::Since(time_ms),
                Start::Latest => {
                    let _permit = pages.acquire().await;
                    let iterator = reader.iterator(id, json!({"ShardIteratorType": "LATEST"})).await?;
                    reader.opened.borrow_mut().extend(iterator.map(|iterator| (id.to_owned(), iterator)));
                    Cursor::Since(saved_ms)
                }
            };
            let parent = shard["ParentShardId"].as_str().map(str::to_owned);
            reader.positions.borrow_mut().insert(id.to_owned(), Position { cursor, parent, saved_ms });
            Ok(())
        };
        try_join_all(shards.iter().map(&open)).await?;
        Ok(reader)
    }

    pub fn positions(&self) -> Positions {
        self.positions.borrow().clone()
    }

    /// The time up to which all records appear to be consumed, or 0. An open shard cannot prove that.
    pub fn progress_ms(&self) -> u64 {
        self.progress_ms.borrow().values().copied().min().unwrap_or(0)
    }

    /// Reads until the stream is disabled and all its shards are finished.
    pub async fn run(&self, consumer: &impl Consumer, page_records: u16) -> Result {
        let (ready, mut shards) = mpsc::channel(1);
        let mut discovery = std::pin::pin!(self.discover(consumer, ready));
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                result = &mut discovery => return result,
                Some(shard) = shards.recv() => running.push(self.read_shard(shard, consumer, page_records)),
                Some(result) = running.next() => result?,
            }
        }
    }

    /// Lists shards repeatedly, and sends each to `ready` once its parent is finished.
    async fn discover(&self, consumer: &impl Consumer, ready: mpsc::Sender<String>) -> Result {
        let (mut started, mut interval) = (BTreeSet::new(), POLL_INTERVAL);
        loop {
            let finished = self.shards_where(|position| position.cursor == Cursor::Finished);
            let (listed, disabled) = self.list().await?;
            self.merge(&listed, consumer).await?;
            let unfinished = self.shards_where(|position| position.cursor != Cursor::Finished);
            if disabled && unfinished.is_empty() {
                return Ok(());
            }
            self.progress_ms.borrow_mut().retain(|id, _| !finished.contains(id));
            for id in &unfinished {
                self.progress_ms.borrow_mut().entry(id.clone()).or_insert(0);
            }
            started.retain(|id| unfinished.contains(id));
            let blocked = self
                .shards_where(|position| position.parent.as_ref().is_some_and(|id| unfinished.contains(id)));
            for id in unfinished.difference(&blocked) {
                if started.insert(id.clone()) {
                    ready.send(id.clone()).await.expect("`run` holds the receiver");
                }
            }
            sleep(POLL_INTERVAL).await;
            // Children can be listed some time after their parent's end.
            interval = match timeout(interval, self.shard_finished.notified()).await {
                Ok(()) => POLL_INTERVAL,
                Err(_) => (interval * 2).min(LIST_INTERVAL_MAX),
            };
        }
    }

    fn shards_where(&self, wanted: impl Fn(&Position) -> bool) -> BTreeSet<String> {
        self.positions
            .borrow()
            .iter()
            .filter(|(_, position)| wanted(position))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// Adds new shards, and forgets finished ones that have expired.
    async fn merge(&self, listed: &[Value], consumer: &impl Consumer) -> Result {
        let known = self.positions();
        let latest_ms = known.values().map(|position| position.saved_ms).max().unwrap_or(self.api.now_ms());
        let mut expired =
            self.shards_where(|position| position.cursor == Cursor::Finished && self.is_stale(position));
        for shard in listed {
            let (id, parent) = (text(&shard["ShardId"]), shard["ParentShardId"].as_str());
            expired.remove(id);
            if !known.contains_key(id) {
                // The shard may have begun while no reader was running.
                let saved_ms =
                    parent.and_then(|id| known.get(id)).map_or(latest_ms, |parent| parent.saved_ms);
                let position =
                    Position { cursor: Cursor::Since(0), parent: parent.map(str::to_owned), saved_ms };
                self.save(id, &position, consumer).await?;
            }
        }
        for id in expired {
            consumer.save(&id, None).await?;
            self.positions.borrow_mut().remove(&id);
        }
        Ok(())
    }

    /// All shards, and whether the stream was disabled before the listing began.
    async fn list(&self) -> Result<(Vec<Value>, bool)> {
        let (mut request, mut shards, mut disabled) = (json!({"StreamArn": self.arn}), Vec::new(), true);
        loop {
            let response: Value = match self.api.call_as("DescribeStream", &request).await {
                Err(error) if error.is_not_found() => {
                    return Err(Error::Gap(format!("stream {} no longer exists", self.arn)));
                }
                response => response?,
            };
            let page = &response["StreamDescription"];
            if page["StreamStatus"] == "ENABLING" {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            disabled &= page["StreamStatus"] == "DISABLED";
            shards.extend_from_slice(elements(&page["Shards"]));
            let Some(last) = page["LastEvaluatedShardId"].as_str() else { return Ok((shards, disabled)) };
            request["ExclusiveStartShardId"] = last.into();
        }
    }

    async fn read_shard(&self, id: String, consumer: &impl Consumer, page_records: u16) -> Result {
        let mut position = self.positions.borrow()[&id].clone();
        let mut iterator = self.opened.borrow_mut().remove(&id);
        // A LATEST iterator is exact, so record times are needed only without it.
        let mut filters = false;
        while position.cursor != Cursor::Finished {
            let permit = self.pages.acquire().await;
            let requested_ms = self.api.now_ms();
            filters |= iterator.is_none();
            let Page { mut records, next_shard_iterator } =
                match self.page(&id, &position, iterator.take(), page_records).await {
                    Err(error) if error.code() == "ExpiredIteratorException" => continue,
                    Err(error) if error.code() == "TrimmedDataAccessException" => return Err(self.gap(&id)),
                    // A shard that closed without records may disappear early.
                    Err(error) if error.is_not_found() && matches!(position.cursor, Cursor::Since(_)) => {
                        Page { records: Vec::new(), next_shard_iterator: None }
                    }
                    Err(error) if error.is_not_found() => return Err(self.gap(&id)),
                    page => page?,
                };
            let (idle, progress_ms) = (records.is_empty(), records.last().map_or(requested_ms, created_ms));
            if let (Cursor::Since(time_ms), true) = (&position.cursor, filters) {
                let skipped =
                    records.iter().take_while(|record| created_ms(record) / 1000 < time_ms / 1000).count();
                records.drain(..skipped);
            }
            let mut cursor = position.cursor.clone();
            if let Some(last) = records.last() {
                cursor = Cursor::After(sequence_number(last).to_owned());
                consumer.consume(records).await?;
            }
            iterator = next_shard_iterator;
            if iterator.is_none() {
                cursor = Cursor::Finished;
            } else {
                self.progress_ms.borrow_mut().insert(id.clone(), progress_ms);
            }
            if cursor != position.cursor || requested_ms > position.saved_ms + IDLE_SAVE_INTERVAL_MS {
                (position.cursor, position.saved_ms) = (cursor, requested_ms);
                self.save(&id, &position, consumer).await?;
            }
            drop(permit);
            if idle && iterator.is_some() {
                sleep(POLL_INTERVAL).await;
            }
        }
        self.shard_finished.notify_one();
        Ok(())
    }

    async fn page(
        &self,
        id: &str,
        position: &Position,
        iterator: Option<String>,
        limit: u16,
    ) -> Result<Page> {
        let iterator = match (iterator, &position.cursor) {
            (Some(iterator), _) => Some(iterator),
            (None, Cursor::After(number)) => {
                let request = json!({"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "SequenceNumber": number});
                self.iterator(id, request).await?
            }
            // TRIM_HORIZON would skip expired records without an error.
            _ if self.is_stale(position) => return Err(self.gap(id)),
            _ => self.iterator(id, json!({"ShardIteratorType": "TRIM_HORIZON"})).await?,
        };
        let Some(iterator) = iterator else {
            return Ok(Page { records: Vec::new(), next_shard_iterator: None });
        };
        let page: Page =
            self.api.call_as("GetRecords", &json!({"ShardIterator": iterator, "Limit": limit})).await?;
        if page.records.iter().any(|record| sequence_number(record).is_empty()) {
            return Err(self.api.invalid("GetRecords", "a record has no sequence number"));
        }
        Ok(page)
    }

    async fn iterator(&self, id: &str, mut request: Value) -> Result<Option<String>> {
        request["StreamArn"] = self.arn.as_str().into();
        request["ShardId"] = id.into();
        Ok(self.api.call("GetShardIterator", request).await?["ShardIterator"].as_str().map(str::to_owned))
    }

    async fn save(&self, id: &str, position: &Position, consumer: &impl Consumer) -> Result {
        consumer.save(id, Some(position)).await?;
        self.positions.borrow_mut().insert(id.to_owned(), position.clone());
        Ok(())
    }

    fn is_stale(&self, position: &Position) -> bool {
        self.api.now_ms() > position.saved_ms + RETENTION_MS
    }

    fn gap(&self, id: &str) -> Error {
        Error::Gap(format!("the position in {id} of {} has expired", self.arn))
    }
}

pub fn sequence_number(record: &Value) -> &str {
    text(&record["dynamodb"]["SequenceNumber"])
}

/// A record's creation time in Unix milliseconds, rounded down to a second.
pub fn created_ms(record: &Value) -> u64 {
    let seconds = record["dynamodb"]["ApproximateCreationDateTime"].as_f64().unwrap_or(0.0);
    Duration::try_from_secs_f64(seconds).unwrap_or_default().as_secs().saturating_mul(1000)
}
