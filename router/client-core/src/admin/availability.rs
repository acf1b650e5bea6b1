//! Access to the internal table of client-observed availability, for routers, canaries, clients and commands.

use crate::admin::tables::CreateTable;
use crate::api::attributes::SortCondition;
use crate::api::items::BatchFailure;
use crate::client::Client;
use evenkeel_availability::{DAY_S, EventRow, Reporter, TABLE, WindowRow, Windows};
use evenkeel_caller::{Error, join_all, lock};
use evenkeel_model::KeyType;
use serde::Deserialize;
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

/// Polling interval for ended windows.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Retry delay after a failed report.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Maximum days read concurrently.
const DAY_CONCURRENCY: usize = 64;
/// Timeout for writing one row.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A row of the availability table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AvailabilityRecord {
    /// One reporter's counts.
    Window(Box<WindowRow>),
    /// An event.
    Event(EventRow),
}

/// The attribute that identifies a row's kind.
#[derive(Deserialize)]
struct RowTag<'a> {
    at: &'a str,
}

/// The current time in Unix seconds, as used by windows and events.
pub fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[doc(hidden)]
impl Client {
    /// Creates the availability table. Until it exists, reporters keep their counts in memory.
    pub async fn keep_availability(&self) -> Result<(), Error> {
        let table = CreateTable::with_keys(TABLE, ("day", KeyType::N), Some(("at", KeyType::S)));
        self.create_table_if_missing(table).await
    }

    /// Records an event.
    pub async fn tell_event(&self, event: &EventRow) -> Result<(), Error> {
        self.items(TABLE).put(event).await.map(drop)
    }

    /// Reports the windows that have ended by this Unix time in seconds, oldest first.
    pub async fn tell_ended(
        &self,
        windows: &Mutex<Windows>,
        reporter: &Reporter,
        now_s: u64,
    ) -> Result<(), Error> {
        let items = self.within(REPORT_TIMEOUT).items(TABLE);
        loop {
            let row =
                lock(windows).ended(now_s).map(|(began_s, window)| WindowRow::new(began_s, window, reporter));
            let Some(row) = row else { return Ok(()) };
            items.put(&row).await?;
            lock(windows).forget(row.began_s);
        }
    }

    /// Reports ended windows periodically, for as long as it is polled.
    pub async fn tell_windows(&self, windows: &Mutex<Windows>, reporter: &Reporter) {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Err(error) = self.tell_ended(windows, reporter, now_s()).await {
                tracing::debug!(%error, "cannot send the availability report yet");
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Visits all rows of a day (counted since 1970): events, then windows in order. Skips rows in a newer format.
    pub async fn told_of(&self, day: u64, mut take: impl FnMut(AvailabilityRecord)) -> Result<(), Error> {
        let mut rows = self.items(TABLE).query(day).stream();
        while let Some(row) = rows.next().await {
            let row = row?;
            let RowTag { at } = row.to()?;
            let record = match at.as_bytes().first() {
                Some(b'w') => row.to().map(|row| AvailabilityRecord::Window(Box::new(row))),
                Some(b'e') => row.to().map(AvailabilityRecord::Event),
                _ => continue,
            };
            match record {
                Ok(record) => take(record),
                Err(fault) => {
                    tracing::warn!(%fault, at, "cannot decode an availability record")
                }
            }
        }
        Ok(())
    }

    /// The events that started on these days (counted since 1970). Skips rows in a newer format.
    pub async fn events_of(&self, days: impl Iterator<Item = u64>) -> Result<Vec<EventRow>, Error> {
        let days = days.collect::<Vec<u64>>();
        let mut found = Vec::new();
        for some in days.chunks(DAY_CONCURRENCY) {
            let read =
                |day: &u64| self.items(TABLE).query(*day).sort(SortCondition::begins_with("e")).into_future();
            for rows in join_all(some.iter().map(read).collect()).await {
                found.extend(rows?.iter().filter_map(|row| row.to::<EventRow>().ok()));
            }
        }
        Ok(found)
    }

    /// The ongoing events that started within the last `days`, newest day first.
    pub async fn going_on(&self, now_s: u64, days: u64) -> Result<Vec<EventRow>, Error> {
        let today = now_s / DAY_S;
        let mut found = self.events_of((today.saturating_sub(days)..=today).rev()).await?;
        found.retain(|event| event.until_s.is_none());
        Ok(found)
    }

    /// The ongoing rollouts and game days. One not ended within a day counts as abandoned.
    pub async fn planned_now(&self, now_s: u64) -> Result<Vec<EventRow>, Error> {
        let mut found = match self.going_on(now_s, 1).await {
            Err(Error::TableNotFound { .. }) => Vec::new(),
            found => found?,
        };
        found.retain(|event| event.kind.is_planned() && event.reaches(now_s));
        Ok(found)
    }

    /// Deletes the rows of a day.
    pub async fn forget_day(&self, day: u64) -> Result<(), Error> {
        let mut rest = self.items(TABLE).query(day);
        loop {
            let (rows, next) = rest.page().await?;
            let mut deletions = self.batch();
            for row in &rows {
                let RowTag { at } = row.to()?;
                deletions = deletions.delete(TABLE, (day, at));
            }
            if let Err(BatchFailure { left, .. }) = deletions.await
                && let Some((_, error)) = left.into_iter().next()
            {
                return Err(error);
            }
            let Some(next) = next else { return Ok(()) };
            rest = self.items(TABLE).query(day).after(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use crate::testing::inside::IncomingRequest;
    use evenkeel_availability::{EventKind, ReporterKind, Tally};
    use evenkeel_model::PartitionId;
    use evenkeel_wire::message::Range;
    use evenkeel_wire::{Kind, decode};

    async fn first_day_reports(client: &Client) -> Vec<AvailabilityRecord> {
        let mut all = Vec::new();
        client.told_of(0, |record| all.push(record)).await.unwrap();
        all
    }

    #[tokio::test]
    async fn windows_are_buffered_until_stored() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let reporter =
            Reporter { kind: ReporterKind::Client, name: "orders".to_owned(), zone: None, started_s: 1 };
        let windows = Mutex::<Windows>::default();
        let done = [Tally { done: 7, ..Tally::default() }, Tally::default()];
        lock(&windows).at(300).add(Some("orders"), done);
        let refused = client.tell_ended(&windows, &reporter, DAY_S).await;
        assert!(matches!(refused, Err(Error::TableNotFound { .. })), "{refused:?}");
        client.keep_availability().await.unwrap();
        client.tell_ended(&windows, &reporter, DAY_S).await.unwrap();
        assert!(lock(&windows).ended(u64::MAX).is_none(), "it was reported");
        let record = first_day_reports(&client).await;
        let [AvailabilityRecord::Window(row)] = &record[..] else { panic!("{record:?}") };
        assert_eq!((row.began_s, row.all, row.tables["orders"], &row.teller), (300, done, done, &reporter));
        client.forget_day(0).await.unwrap();
        assert!(first_day_reports(&client).await.is_empty());
    }

    #[tokio::test]
    async fn a_finished_event_replaces_its_start_row() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        client.keep_availability().await.unwrap();
        let event = |until_s| EventRow::new(EventKind::Node, 60, until_s, "node 3 was down");
        client.tell_event(&event(None)).await.unwrap();
        assert_eq!(first_day_reports(&client).await, [AvailabilityRecord::Event(event(None))]);
        client.tell_event(&event(Some(90))).await.unwrap();
        assert_eq!(first_day_reports(&client).await, [AvailabilityRecord::Event(event(Some(90)))]);
    }

    #[tokio::test]
    async fn a_planned_event_lasts_until_its_end_and_at_most_a_day() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        assert_eq!(client.planned_now(DAY_S).await, Ok(Vec::new()), "it is not recorded");
        client.keep_availability().await.unwrap();
        let now_s = 2 * DAY_S + 1_000;
        for (kind, from_s, until_s) in [
            (EventKind::Gameday, DAY_S + 1_001, None),
            (EventKind::Rollout, DAY_S + 1_000, None),
            (EventKind::Rollout, now_s - 10, Some(now_s - 5)),
            (EventKind::Alarm, now_s - 10, None),
        ] {
            client.tell_event(&EventRow::new(kind, from_s, until_s, "it")).await.unwrap();
        }
        let planned = client.planned_now(now_s).await.unwrap();
        assert_eq!(planned, [EventRow::new(EventKind::Gameday, DAY_S + 1_001, None, "it")]);
        assert_eq!(client.going_on(now_s, 1).await.unwrap().len(), 3);
        assert_eq!(client.events_of(1..3).await.unwrap().len(), 4, "also what has ended");
    }

    /// Three events on each of the first days, and a client that knows their table.
    async fn with_events(days: u64) -> (Cluster, Client) {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        client.keep_availability().await.unwrap();
        for from_s in (0..days).flat_map(|day| [0, 1, 2].map(|second| day * DAY_S + second)) {
            client.tell_event(&EventRow::new(EventKind::Alarm, from_s, None, "it")).await.unwrap();
        }
        (cluster, client)
    }

    /// Holds matching requests until three have arrived.
    fn answer_together(cluster: &Cluster, is_such: fn(&IncomingRequest) -> bool) {
        let waiting = Mutex::<Vec<IncomingRequest>>::default();
        cluster.intercept(move |request| {
            if !is_such(&request) {
                return Some(request);
            }
            let mut waiting = lock(&waiting);
            waiting.push(request);
            if waiting.len() == 3 {
                for request in waiting.drain(..) {
                    tokio::spawn(request.answer());
                }
            }
            None
        });
    }

    #[tokio::test]
    async fn events_of_several_days_are_read_concurrently_in_order() {
        let (cluster, client) = with_events(3).await;
        answer_together(&cluster, |request| {
            let range = decode::<Range>(request.frame()).ok();
            range.is_some_and(|range| PartitionId::from(&range.partition) != PartitionId::CATALOGUE)
        });
        let found = client.events_of((0..3).rev()).await.unwrap();
        let days: Vec<u64> = found.iter().map(|event| event.from_s / DAY_S).collect();
        assert_eq!(days, [2, 2, 2, 1, 1, 1, 0, 0, 0]);
    }

    #[tokio::test]
    async fn the_reports_of_a_day_are_deleted_concurrently() {
        let (cluster, client) = with_events(1).await;
        answer_together(&cluster, |request| request.kind() == Some(Kind::Delete));
        client.forget_day(0).await.unwrap();
        assert!(first_day_reports(&client).await.is_empty());
    }
}
