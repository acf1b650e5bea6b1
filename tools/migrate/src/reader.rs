//! The stream reader. It reads shards concurrently, and a parent to its end before its children.
//!
//! A position is saved only after its records were consumed, so each record is delivered at least once and in order
//! per item. Records that may have expired unread stop the reader with [`Error::Gap`].

mod shard;
#[cfg(test)]
mod tests;

use crate::api::{Api, elements, text};
use crate::error::{Error, Result};
use evenkeel_host::join;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shard::{ShardReader, TIME_MARGIN_MS};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};

/// How long a stream keeps records.
pub const RETENTION_MS: u64 = 24 * 3_600_000;
/// The API's limit for GetRecords.
pub const PAGE_RECORDS_MAX: u16 = 1000;
const PROBES_MAX: usize = 16;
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
    /// The one with this sequence number.
    At(String),
    /// The one after this sequence number.
    After(String),
    Finished,
}

/// The progress in one shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Position {
    cursor: Cursor,
    parent: Option<String>,
    /// No unread record is older than this, in Unix milliseconds.
    #[serde(rename = "saved_ms")]
    read_ms: u64,
    /// The creation time of the last consumed record.
    record_ms: Option<u64>,
}

/// Positions by shard ID.
pub type Positions = SortedMap<String, Position>;

/// The receiver of a stream's records.
pub trait Consumer {
    /// Processes the next records of one shard.
    async fn consume(&self, records: Vec<Value>) -> Result;
    /// Stores a shard's position, or deletes it.
    async fn save(&self, shard: &str, position: Option<&Position>) -> Result;
}

pub struct Reader<'a> {
    api: &'a Api,
    arn: String,
    /// One permit per page in memory.
    pages: &'a Semaphore,
    /// The same for the search for a shard's first record, which a blocked consumer must not delay.
    probes: Semaphore,
    /// Until then, idle shards are polled quickly.
    fast_until: Cell<Instant>,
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
            probes: Semaphore::new(PROBES_MAX),
            fast_until: Cell::new(Instant::now()),
            positions: RefCell::new(positions),
            opened: RefCell::default(),
            progress_ms: RefCell::default(),
            shard_finished: Notify::new(),
        }
    }

    /// Fixes the initial positions, which the caller may store.
    pub async fn start(api: &'a Api, arn: &str, pages: &'a Semaphore, start: Start) -> Result<Reader<'a>> {
        let (reader, read_ms) = (Reader::resume(api, arn, pages, Positions::new()), api.now_ms());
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
                    Cursor::Since(read_ms)
                }
            };
            let parent = shard["ParentShardId"].as_str().map(str::to_owned);
            reader
                .positions
                .borrow_mut()
                .insert(id.to_owned(), Position { cursor, parent, read_ms, record_ms: None });
            Ok(())
        };
        join::try_all(shards.iter().map(&open)).await?;
        Ok(reader)
    }

    pub fn positions(&self) -> Positions {
        self.positions.borrow().clone()
    }

    /// The time up to which all records appear to be consumed, or 0. An open shard cannot prove that.
    pub fn progress_ms(&self) -> u64 {
        self.progress_ms.borrow().values().copied().min().unwrap_or(0)
    }

    /// Waits, and meanwhile lets [`Reader::run`] pass empty pages quickly.
    pub async fn poll_fast(&self, duration: Duration) {
        self.fast_until.set(Instant::now() + duration + POLL_INTERVAL);
        sleep(duration).await;
    }

    /// Reads until the stream is disabled and all its shards are finished.
    pub async fn run(&self, consumer: &impl Consumer, page_records: u16) -> Result {
        let (ready, mut shards) = mpsc::channel(1);
        let mut discovery = std::pin::pin!(self.discover(consumer, ready));
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                result = &mut discovery => return result,
                Some(shard) = shards.recv() => running.push(ShardReader::new(self, shard).run(consumer, page_records)),
                Some(result) = running.next() => result?,
            }
        }
    }

    /// Lists shards repeatedly, and sends each unfinished one to `ready` once.
    async fn discover(&self, consumer: &impl Consumer, ready: mpsc::Sender<String>) -> Result {
        const INTERVAL: Backoff = Backoff::new(POLL_INTERVAL, LIST_INTERVAL_MAX);
        let (mut started, mut interval, mut listed_ms) = (BTreeSet::new(), INTERVAL, 0);
        loop {
            let finished = self.shards_where(|position| position.cursor == Cursor::Finished);
            let previous_ms =
                std::mem::replace(&mut listed_ms, self.api.now_ms().saturating_sub(TIME_MARGIN_MS));
            let (listed, disabled) = self.list().await?;
            self.merge(&listed, previous_ms, consumer).await?;
            let unfinished = self.shards_where(|position| position.cursor != Cursor::Finished);
            if disabled && unfinished.is_empty() {
                return Ok(());
            }
            self.progress_ms.borrow_mut().retain(|id, _| !finished.contains(id));
            for id in &unfinished {
                self.progress_ms.borrow_mut().entry(id.clone()).or_insert(0);
            }
            started.retain(|id| unfinished.contains(id));
            for id in &unfinished {
                if started.insert(id.clone()) {
                    ready.send(id.clone()).await.expect("`run` holds the receiver");
                }
            }
            sleep(POLL_INTERVAL).await;
            // Children can be listed some time after their parent's end.
            if timeout(interval.next_delay(), self.shard_finished.notified()).await.is_ok() {
                interval = INTERVAL;
            }
        }
    }

    fn shards_where(&self, wanted: impl Fn(&Position) -> bool) -> BTreeSet<String> {
        self.positions
            .borrow()
            .iter()
            .filter(|(_, position)| wanted(position))
            .map(|(id, _)| id.clone())
            .collect_by_insert()
    }

    /// Adds the shards that are new since the listing at `previous_ms`, and forgets finished ones that have expired.
    async fn merge(&self, listed: &[Value], previous_ms: u64, consumer: &impl Consumer) -> Result {
        let known = self.positions();
        let latest_ms = known.values().map(|position| position.read_ms).max().unwrap_or(self.api.now_ms());
        let mut expired =
            self.shards_where(|position| position.cursor == Cursor::Finished && self.is_stale(position));
        for shard in listed {
            let (id, parent) = (text(&shard["ShardId"]), shard["ParentShardId"].as_str());
            expired.remove(id);
            if !known.contains_key(id) {
                // The shard may have begun while no reader was running.
                let read_ms = parent.and_then(|id| known.get(id)).map_or(latest_ms, |parent| parent.read_ms);
                let (parent, read_ms) = (parent.map(str::to_owned), read_ms.max(previous_ms));
                let position = Position { cursor: Cursor::Since(0), parent, read_ms, record_ms: None };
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
        self.api.now_ms() > position.read_ms + RETENTION_MS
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
