//! The stream reader for applications: all partitions of a table as one sequence of typed records.
//!
//! Each round lists the shards, which reveals splits and new records, and then reads one page of each feed that has any.
//! Requests run as tasks, so a reader that is not polled delays neither other readers nor the client's shutdown.

mod checkpoint;
mod record;

pub use checkpoint::Checkpoint;
pub use record::{ChangeKind, ChangeRecord};

use crate::admin::tables::key_attribute;
use crate::client::Client;
use checkpoint::{FeedId, expired, feeds};
use evenkeel_caller::{Cause, Error, FeedPage, FeedShard, StoredItem};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::streams::remnant_name;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::{KeySchema, KeyType, Slot, TableId};
use evenkeel_tasks::TaskSet;
use futures_core::Stream;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fmt, mem, process, vec};
use tokio::time::sleep;
use tracing::Instrument;

/// The default pause after a round without progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum pages in flight or buffered, of about 1 MB each.
const PAGES_MAX: usize = 16;
/// Maximum records per page.
const RECORDS_MAX: u32 = 1000;

/// Where [`Items::changes`](crate::Items::changes) starts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamStart {
    /// At the oldest retained record. Records are kept for 24 hours.
    Oldest,
    /// After the newest record.
    Latest,
    /// At the first retained record from this millisecond on. A future time means [`Latest`](Self::Latest).
    At(SystemTime),
    /// After the records that an earlier reader had returned.
    After(Checkpoint),
}

/// The changes of a table: each once, and those of one item in order, across splits and failovers.
///
/// It waits for new records, and ends after the last one if the stream is disabled or the table deleted. After an error
/// that [is safe to retry](Error::is_retry_safe) it continues without a gap. Any other error ends it, such as
/// [`Error::Invalid`] if unread records have expired.
#[must_use = "nothing is read until records are taken"]
pub struct ChangeStream {
    source: Source,
    checkpoint: Checkpoint,
    poll_interval: Duration,
    /// The feeds that this round has yet to request.
    readable: Vec<FeedShard>,
    requests: TaskSet<Result<Response, Error>>,
    /// The process that runs the requests.
    pid: u32,
    page: Option<Page>,
    has_progressed: bool,
    has_ended: bool,
}

/// Where records come from.
#[derive(Clone)]
struct Source {
    client: Client,
    /// The table under its current name, with the stream being read as its latest.
    table: Arc<TableRow>,
}

enum Response {
    Shards(Source, Vec<FeedShard>),
    Page(Page),
}

/// Records that have not been returned yet.
struct Page {
    feed: FeedId,
    rows: vec::IntoIter<(FeedPosition, StoredItem)>,
    next: FeedPosition,
}

impl ChangeStream {
    pub(super) async fn open(client: &Client, name: &str, start: StreamStart) -> Result<ChangeStream, Error> {
        let name = client.local_name(name).await?;
        let table = match &start {
            StreamStart::After(checkpoint) => resumed_table(client, name, checkpoint).await?,
            _ => client.surely().table(name).await?,
        };
        // The reader outlives the deadline of any one request.
        let source = Source { client: client.untraced(), table };
        let checkpoint = match start {
            StreamStart::After(checkpoint) => checkpoint,
            start => source.first_checkpoint(start).await?,
        };
        Ok(ChangeStream {
            source,
            checkpoint,
            poll_interval: POLL_INTERVAL,
            readable: Vec::new(),
            requests: TaskSet::default(),
            pid: process::id(),
            page: None,
            has_progressed: true,
            has_ended: false,
        })
    }

    /// Sets how often an idle stream is polled; the default is 250 ms. A poll costs one request per partition.
    pub fn poll_interval(mut self, interval: Duration) -> ChangeStream {
        self.poll_interval = interval;
        self
    }

    /// Waits for the next record. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<ChangeRecord, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// The position after all records returned so far. Store it once they are processed.
    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint.clone()
    }

    fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<ChangeRecord>, Error>> {
        while !self.has_ended {
            if let Some(record) = self.take_record()? {
                return Poll::Ready(Ok(Some(record)));
            }
            self.send_requests();
            let response = ready!(self.requests.poll_join_next(context)).expect("a request is in flight");
            match response.map_err(Error::internal)?? {
                Response::Page(page) => self.page = Some(page),
                Response::Shards(source, shards) => {
                    (self.source, self.readable) = (source, self.checkpoint.readable(&shards)?);
                    self.has_ended =
                        self.readable.is_empty() && shards.iter().all(|shard| shard.ends.is_some());
                }
            }
        }
        Poll::Ready(Ok(None))
    }

    /// Takes a buffered record, and moves the checkpoint past it.
    fn take_record(&mut self) -> Result<Option<ChangeRecord>, Error> {
        let Some(Page { feed, rows, next }) = &mut self.page else { return Ok(None) };
        let record = rows.next().map(|(position, row)| {
            ChangeRecord::parse(&self.source.table, position, row)
                .ok_or_else(|| Error::internal("malformed stream record"))
        });
        let record = record.transpose()?;
        let position = rows.as_slice().first().map_or(*next, |(position, _)| *position);
        self.has_progressed |= self.checkpoint.positions.insert(*feed, position) != Some(position);
        self.page.take_if(|page| page.rows.as_slice().is_empty());
        Ok(record)
    }

    /// After a fork, the parent's tasks must be neither awaited nor aborted. The next round repeats their reads.
    fn forget_inherited_requests(&mut self) {
        let pid = process::id();
        if mem::replace(&mut self.pid, pid) != pid {
            mem::forget(mem::take(&mut self.requests));
        }
    }

    fn send_requests(&mut self) {
        self.forget_inherited_requests();
        while self.requests.len() < PAGES_MAX
            && let Some(feed) = self.readable.pop()
        {
            let from = self.checkpoint.positions[&FeedId::of(&feed)];
            self.requests.spawn(self.source.clone().read(feed, from).in_current_span());
        }
        if self.requests.is_empty() {
            let pause = (!mem::take(&mut self.has_progressed)).then_some(self.poll_interval);
            self.requests.spawn(self.source.clone().list(pause).in_current_span());
        }
    }
}

impl Stream for ChangeStream {
    type Item = Result<ChangeRecord, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let record = ready!(self.poll_record(context));
        self.has_ended |= record.as_ref().is_err_and(|error| !error.is_retry_safe());
        Poll::Ready(record.transpose())
    }
}

impl Drop for ChangeStream {
    fn drop(&mut self) {
        self.forget_inherited_requests();
    }
}

impl fmt::Debug for ChangeStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChangeStream").field("table", &self.source.table.name).finish_non_exhaustive()
    }
}

impl Source {
    /// Fixes a position in every feed, so that a checkpoint is valid before the first record.
    async fn first_checkpoint(&self, start: StreamStart) -> Result<Checkpoint, Error> {
        let TableRow { id, name, features, .. } = &*self.table;
        let stream = features.stream.ok_or_else(|| Error::invalid(format!("table {name} has no stream")))?;
        let mut feeds = feeds(&self.client.feed_shards(&self.table).await?).into_iter();
        if stream.is_on && feeds.len() == 0 {
            return Err(Error::TableInUse {
                cause: Cause::TableInUse,
                message: format!("the stream of {name} is still being enabled"),
            });
        }
        let mut checkpoint = Checkpoint::new(*id, stream);
        let mut requests = TaskSet::default();
        loop {
            while requests.len() < PAGES_MAX
                && let Some((id, feed)) = feeds.next()
            {
                let position = self.clone().seek(feed, start.clone()).in_current_span();
                requests.spawn(async move { (id, position.await) });
            }
            let Some(response) = requests.join_next().await else { return Ok(checkpoint) };
            let (id, position) = response.map_err(Error::internal)?;
            checkpoint.positions.insert(id, position?);
        }
    }

    async fn seek(self, feed: FeedShard, start: StreamStart) -> Result<FeedPosition, Error> {
        let Source { client, table } = &self;
        let first = FeedPosition::first_of(feed.begins.next());
        let (position, oldest) = if let StreamStart::At(time) = start {
            let at_ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            client.seek_stream(table, &feed, at_ms.try_into().unwrap_or(u64::MAX)).await?
        } else {
            // A read beyond the end returns only the trim point.
            let page = client.read_changes(table, &feed, FeedPosition::first_of(Slot(u64::MAX)), 1).await?;
            let latest = FeedPosition::first_of(feed.last.next());
            (if start == StreamStart::Latest { latest } else { first }, page.oldest)
        };
        Ok(position.max(oldest).max(first))
    }

    async fn list(mut self, pause: Option<Duration>) -> Result<Response, Error> {
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        let shards = match self.client.feed_shards(&self.table).await {
            Err(Error::TableNotFound { .. } | Error::TableInUse { .. }) => {
                let found = find_table(&self.client, &self.table.name, self.table.id).await?;
                Arc::make_mut(&mut self.table).name.clone_from(&found.name);
                self.client.feed_shards(&self.table).await?
            }
            listed => listed?,
        };
        Ok(Response::Shards(self, shards))
    }

    async fn read(self, feed: FeedShard, from: FeedPosition) -> Result<Response, Error> {
        let (rows, next) = match self.client.read_changes(&self.table, &feed, from, RECORDS_MAX).await {
            Ok(FeedPage { oldest, .. }) if from < oldest => return Err(expired()),
            Ok(FeedPage { changes, next, .. }) => (changes, next.unwrap_or(from)),
            // The next listing finds a deleted table's records.
            Err(Error::TableNotFound { .. }) => (Vec::new(), from),
            Err(error) => return Err(error),
        };
        Ok(Response::Page(Page { feed: FeedId::of(&feed), rows: rows.into_iter(), next }))
    }
}

/// The table of a checkpoint, with its stream, which may have been replaced since.
async fn resumed_table(client: &Client, name: &str, checkpoint: &Checkpoint) -> Result<Arc<TableRow>, Error> {
    let mut table = find_table(client, name, checkpoint.table).await?;
    let wanted = checkpoint.stream;
    let latest = Arc::make_mut(&mut table).features.stream.replace(wanted);
    // Another cluster may use the same table id, but its stream has another creation time.
    let is_own = latest.is_some_and(|latest| latest.made_ms == wanted.made_ms || latest.since > wanted.since);
    if is_own { Ok(table) } else { Err(foreign_checkpoint(name)) }
}

/// The table with this name and id, or the remnant that keeps its stream after it was deleted.
async fn find_table(client: &Client, name: &str, id: TableId) -> Result<Arc<TableRow>, Error> {
    let client = client.surely();
    let error = match client.table(name).await {
        Ok(table) if table.id == id => return Ok(table),
        Ok(_) => foreign_checkpoint(name),
        Err(error @ Error::TableNotFound { .. }) => error,
        Err(error) => return Err(error),
    };
    if client.describe_table(name).await.is_ok_and(|table| table.id == id) {
        return Err(Error::TableInUse {
            cause: Cause::TableInUse,
            message: format!("{name} is still being deleted"),
        });
    }
    // A remnant's name does not depend on the schema.
    let schema = KeySchema { partition: key_attribute(("", KeyType::S)), sort: None };
    match client.table(&remnant_name(&TableRow::new(id, name, schema))).await {
        Err(Error::TableNotFound { .. }) => Err(error),
        remnant => remnant,
    }
}

fn foreign_checkpoint(table: &str) -> Error {
    Error::invalid(format!("the checkpoint does not belong to a readable stream of table {table}"))
}
