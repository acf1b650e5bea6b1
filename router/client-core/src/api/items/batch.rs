//! Batch writes.

use super::Items;
use super::change::{WriteAction, WriteItem};
use super::get::IN_FLIGHT_MAX;
use super::key::ToKey;
use super::value::ToItem;
use crate::api::named_table::with_table;
use crate::client::Client;
use evenkeel_caller::{Cause, Error};
use evenkeel_model::TableId;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::TableRow;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::Instrument;

/// Initial backoff after a retryable rejection. It doubles each time, and half of it is jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Any number of puts and deletes, in any tables. They run independently, 32 at a time. Writes of the same item run
/// in the order of the calls, so the last one wins; other writes are unordered.
///
/// Temporary rejections are retried. The timeout applies to each write; once one times out, no more are started.
#[must_use = "nothing is written until this is awaited"]
pub struct Batch {
    client: Client,
    writes: Vec<WriteItem>,
}

/// The error of a batch that did not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchFailure {
    /// The number of successful writes.
    pub done: usize,
    /// The other writes, by zero-based index. They were not applied unless the error says otherwise.
    pub left: Vec<(usize, Error)>,
}

impl fmt::Display for BatchFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} writes failed", self.left.len(), self.done + self.left.len())?;
        match self.left.first() {
            Some((place, error)) => write!(f, ", the first at index {place}: {error}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for BatchFailure {}

/// For `?`: the most serious error of any write. Other writes may have been applied. If they were, a temporary error
/// becomes [`Error::OutcomeUnknown`], because a retry would apply them again.
impl From<BatchFailure> for Error {
    fn from(failure: BatchFailure) -> Error {
        match most_serious(&failure.left) {
            error if failure.done > 0 && error.is_retry_safe() => {
                Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: failure.to_string() }
            }
            error => error,
        }
    }
}

/// The first unknown outcome, else the first permanent error, else the first error.
pub(super) fn most_serious(errors: &[(usize, Error)]) -> Error {
    let rank = |error: &&Error| (!matches!(error, Error::OutcomeUnknown { .. }), error.is_retry_safe());
    let found = errors.iter().map(|(_, error)| error).min_by_key(rank);
    found.cloned().unwrap_or_else(|| Error::internal("a failure lists no errors"))
}

impl Client {
    /// Creates an empty batch.
    pub fn batch(&self) -> Batch {
        Batch { client: self.clone(), writes: Vec::new() }
    }
}

impl Batch {
    /// Puts an item, replacing any with the same key.
    pub fn put(mut self, table: impl Into<Arc<str>>, item: impl ToItem) -> Batch {
        self.writes.push(self.client.items(table).put(item));
        self
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(mut self, table: impl Into<Arc<str>>, key: impl ToKey) -> Batch {
        self.writes.push(self.client.items(table).delete(key));
        self
    }

    /// Overrides the configured timeout per write, including retries.
    pub fn within(mut self, timeout: Duration) -> Batch {
        self.client = self.client.within(timeout);
        self
    }

    pub(super) async fn execute(self) -> Result<(), BatchFailure> {
        let mut run = Run::default();
        for (index, write) in self.writes.into_iter().enumerate() {
            run.wait_for_at_most(IN_FLIGHT_MAX - 1).await;
            if let Err(error) = run.start(&self.client, index, write).await {
                run.record(index, Err(error));
            }
        }
        run.wait_for_at_most(0).await;
        let Run { done, mut left, .. } = run;
        left.sort_by_key(|(index, _)| *index);
        if left.is_empty() { Ok(()) } else { Err(BatchFailure { done, left }) }
    }
}

/// A batch in progress.
#[derive(Default)]
struct Run {
    in_flight: JoinSet<(usize, Result<(), Error>)>,
    /// The tables seen so far, by name. Their schemas tell which writes have the same key.
    tables: HashMap<String, Arc<TableRow>>,
    /// For each item, a signal from its latest write. The sender is dropped unused if that write times out.
    latest: HashMap<(TableId, Vec<u8>), oneshot::Receiver<()>>,
    done: usize,
    left: Vec<(usize, Error)>,
    has_timed_out: bool,
}

impl Run {
    /// Starts a write, behind the previous one of the same item.
    async fn start(&mut self, client: &Client, index: usize, write: WriteItem) -> Result<(), Error> {
        if self.has_timed_out {
            return Err(not_attempted());
        }
        let WriteItem { items: Items { table, .. }, action, requires } = write;
        let action = action?;
        let (client, item) = self.identify(client, client.local_name(&table).await?, &action).await?;
        let (settled, signal) = oneshot::channel();
        let previous = self.latest.insert(item, signal);
        let write = async move {
            // A write that timed out may still be applied, and would then overwrite this one.
            if let Some(previous) = previous
                && previous.await.is_err()
            {
                return (index, Err(not_attempted()));
            }
            let items = Items { client: client.for_one_request(), table };
            let result = retry(&items.client, || items.write(&action, &requires)).await.map(drop);
            if !result.as_ref().is_err_and(is_timeout) {
                // The receiver is gone only if the batch was dropped.
                let _ = settled.send(());
            }
            (index, result)
        };
        self.in_flight.spawn(write.in_current_span());
        Ok(())
    }

    /// The table and key that a write changes, and a client with the route if that had to be looked up.
    async fn identify(
        &mut self,
        client: &Client,
        name: &str,
        action: &WriteAction,
    ) -> Result<(Client, (TableId, Vec<u8>)), Error> {
        if let Some(table) = self.tables.get(name)
            && let Ok(key) = action.key(&table.schema)
        {
            return Ok((client.clone(), (table.id, key)));
        }
        let client = client.for_one_request();
        let (opened, table, key) = retry(&client, || open(&client, name, action)).await?;
        let id = table.id;
        if self.tables.insert(name.to_owned(), table).is_some() {
            // The table was recreated with other keys, which cannot be compared with those in flight.
            self.wait_for_at_most(0).await;
        }
        Ok((opened, (id, key)))
    }

    async fn wait_for_at_most(&mut self, in_flight: usize) {
        while self.in_flight.len() > in_flight
            && let Some(ended) = self.in_flight.join_next().await
        {
            // Tasks are not aborted before the set is dropped.
            let (index, result) = ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
            self.record(index, result);
        }
    }

    fn record(&mut self, index: usize, result: Result<(), Error>) {
        match result {
            Ok(()) => self.done += 1,
            Err(error) => {
                self.has_timed_out |= is_timeout(&error);
                self.left.push((index, error));
            }
        }
    }
}

/// Looks up the table of a write, and encodes its key.
async fn open(
    client: &Client,
    name: &str,
    action: &WriteAction,
) -> Result<(Client, Arc<TableRow>, Vec<u8>), Error> {
    with_table!(client, name, || action.hint(), |opened, table| {
        action.key(&table.schema).map(|key| (opened.clone(), table.clone(), key))
    })
}

/// Retries a request until it succeeds, fails permanently or reaches the client's deadline.
async fn retry<T, F>(client: &Client, request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    loop {
        match request().await {
            Err(error) if error.is_retry_safe() => {
                if !client.caller().back_off(&mut backoff, client.deadline()).await {
                    return Err(error);
                }
            }
            settled => return settled,
        }
    }
}

/// Whether [`retry`] ended with this error for lack of time.
fn is_timeout(error: &Error) -> bool {
    error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. })
}

fn not_attempted() -> Error {
    Error::Expired { message: "not attempted because an earlier write in the batch timed out".to_owned() }
}
