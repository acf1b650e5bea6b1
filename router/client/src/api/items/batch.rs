//! Batch writes.

use super::Items;
use super::change::WriteItem;
use super::get::IN_FLIGHT_MAX;
use super::key::ToKey;
use super::value::ToItem;
use crate::client::Client;
use evenkeel_caller::{Backoff, Error};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Initial backoff after a retryable rejection. It doubles each time, and half of it is jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Longest pause between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Any number of puts and deletes, in any tables. They run independently and unordered, 32 at a time, so each item
/// should appear only once.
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
        let mut failure = BatchFailure { done: 0, left: Vec::new() };
        let mut writes = self.writes.into_iter().enumerate();
        let mut in_flight = JoinSet::new();
        let mut is_late = false;
        loop {
            while in_flight.len() < IN_FLIGHT_MAX
                && let Some((place, write)) = writes.next()
            {
                if is_late {
                    let message = "not attempted because an earlier write in the batch timed out".to_owned();
                    failure.left.push((place, Error::Expired { message }));
                    continue;
                }
                let client = self.client.clone();
                in_flight.spawn(async move { (place, retry_write(client, write).await) });
            }
            match in_flight.join_next().await {
                None => break,
                Some(Ok((_, Ok(())))) => failure.done += 1,
                Some(Ok((place, Err(error)))) => {
                    is_late |= error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. });
                    failure.left.push((place, error));
                }
                // Tasks are not aborted before the set is dropped.
                Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        failure.left.sort_by_key(|(place, _)| *place);
        if failure.left.is_empty() { Ok(()) } else { Err(failure) }
    }
}

/// Retries a write until it succeeds, fails permanently or times out.
async fn retry_write(client: Client, write: WriteItem) -> Result<(), Error> {
    let deadline = client.deadline();
    let WriteItem { items, action, requires } = write;
    let (items, action) = (Items { client: client.until(deadline), ..items }, action?);
    let mut backoff = Backoff { next: BACKOFF_MIN, max: BACKOFF_MAX };
    loop {
        let Err(error) = items.write(&action, &requires).await else { return Ok(()) };
        if !error.is_retry_safe() || !backoff.wait(client.caller(), deadline).await {
            return Err(error);
        }
    }
}
