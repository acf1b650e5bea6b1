//! Counts an application's operation outcomes and reports them to the cluster. Enabled only if the configuration names
//! the application.
//!
//! An operation includes its retries, so every failure is visible to the application.

use crate::admin::availability::{POLL_INTERVAL, RETRY_DELAY, now_s};
use crate::client::{Client, Inner, random};
use crate::config::ClientConfig;
use arc_swap::ArcSwap;
use evenkeel_availability::{Reporter, ReporterKind, Tally, Windows, is_own};
use evenkeel_caller::{Blame, Error, lock};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::TableRow;
use rustc_hash::FxHashMap;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum tables counted individually.
const TABLES_MAX: usize = 1000;
/// A table without operations for this many flushes is evicted, so that deleted tables do not use up the limit.
const IDLE_FLUSHES_MAX: u64 = 6;
/// Timeout of the final report at shutdown.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

type Tables = FxHashMap<TableId, Arc<TableAvailability>>;

/// A client's unreported operation outcomes.
pub(crate) struct AvailabilityRecorder {
    reporter: Reporter,
    tables: ArcSwap<Tables>,
    /// All tables beyond the limit.
    others: TableAvailability,
    windows: Mutex<Windows>,
}

/// One table's completed, failed and throttled reads and writes.
#[derive(Default)]
struct TableAvailability {
    name: Option<String>,
    counts: [[AtomicU64; 3]; 2],
    idle_flushes: AtomicU64,
}

impl TableAvailability {
    /// Takes and resets the counts, if any.
    fn take(&self) -> Option<[Tally; 2]> {
        let became = self.counts.each_ref().map(|way| {
            let [done, failed, throttled] = way.each_ref().map(|count| count.swap(0, Ordering::Relaxed));
            Tally { done, failed, lost: failed, throttled, repeated: 0 }
        });
        became.iter().any(|tally| !tally.is_empty()).then_some(became)
    }
}

impl AvailabilityRecorder {
    /// Creates empty counters; `None` if the configuration names no application.
    pub(crate) fn new(config: &ClientConfig) -> Option<AvailabilityRecorder> {
        let reporter = Reporter {
            kind: ReporterKind::Client,
            // Several clients of an application may begin in the same second.
            name: format!("{} {:08x}", config.tells_as.as_ref()?, random() as u32),
            zone: config.zone.clone(),
            started_s: now_s(),
        };
        let (tables, others, windows) = Default::default();
        Some(AvailabilityRecorder { reporter, tables, others, windows })
    }

    /// Counts an operation that has ended, maybe with an error.
    fn count(&self, table: &TableRow, way: usize, error: Option<&Error>) {
        let outcome = match error {
            None => 0,
            Some(Error::Throttled { .. }) => 2,
            Some(error) if error.blame() == Blame::Application => return,
            Some(_) => 1,
        };
        let add = |of: &TableAvailability| of.counts[way][outcome].fetch_add(1, Ordering::Relaxed);
        let tables = self.tables.load();
        match tables.get(&table.id) {
            Some(known) => add(known),
            None if tables.len() >= TABLES_MAX => add(&self.others),
            None => add(&self.begin(table)),
        };
    }

    fn begin(&self, table: &TableRow) -> Arc<TableAvailability> {
        // Index reads count towards the base table.
        let name = table.name.split(':').next().map(str::to_owned);
        let fresh = Arc::new(TableAvailability { name, ..TableAvailability::default() });
        let mut begun = fresh.clone();
        self.tables.rcu(|tables| {
            let mut tables = Tables::clone(tables);
            // Another operation may have inserted it meanwhile.
            begun = tables.entry(table.id).or_insert_with(|| fresh.clone()).clone();
            tables
        });
        begun
    }

    /// Returns the tables before the eviction, so that the last counts of the evicted ones are flushed too.
    fn evict_idle(&self) -> Arc<Tables> {
        let tables = self.tables.load_full();
        let is_idle = |of: &TableAvailability| of.idle_flushes.load(Ordering::Relaxed) > IDLE_FLUSHES_MAX;
        for of in tables.values() {
            of.idle_flushes.fetch_add(1, Ordering::Relaxed);
        }
        if !tables.values().any(|of| is_idle(of)) {
            return tables;
        }
        self.tables.rcu(|tables| {
            let mut tables = Tables::clone(tables);
            tables.retain(|_, of| !is_idle(of));
            tables
        })
    }

    /// Moves the counts into the window containing this Unix time.
    fn flush(&self, now_s: u64) {
        let tables = self.evict_idle();
        // Skip internal tables, or an idle client would report its own reports forever.
        let is_reported = |of: &&TableAvailability| !of.name.as_deref().is_some_and(is_own);
        for of in tables.values().map(|of| &**of).chain([&self.others]).filter(is_reported) {
            if let Some(became) = of.take() {
                of.idle_flushes.store(0, Ordering::Relaxed);
                lock(&self.windows).at(now_s).add(of.name.as_deref(), became);
            }
        }
    }
}

impl Inner {
    /// Counts an item operation's outcome, if reporting is enabled. Catalogue operations are excluded.
    pub(crate) fn count<T>(&self, table: &TableRow, way: usize, result: &Result<T, Error>) {
        if let Some(observed) = self.observed.as_ref().filter(|_| table.id != TableId::CATALOGUE) {
            observed.count(table, way, result.as_ref().err());
        }
    }

    /// Counts a multi-item operation once per table.
    pub(crate) fn count_each<'t, T>(
        &self,
        tables: impl Iterator<Item = &'t TableRow>,
        way: usize,
        result: &Result<T, Error>,
    ) {
        if self.observed.is_some() {
            let tables: HashMap<TableId, &TableRow> = tables.map(|table| (table.id, table)).collect();
            for table in tables.values() {
                self.count(table, way, result);
            }
        }
    }
}

impl Client {
    /// Reports the remaining counts, with a short timeout.
    pub(crate) async fn report_remaining(&self) {
        if let Some(observed) = &self.inner().observed {
            observed.flush(now_s());
            // Best effort during shutdown.
            let _ = timeout(
                FINAL_REPORT_TIMEOUT,
                self.tell_ended(&observed.windows, &observed.reporter, u64::MAX),
            )
            .await;
        }
    }
}

/// Reports each ended window, until the client is dropped.
pub(crate) async fn run_reporter(find: impl Fn() -> Option<Client>) {
    let mut report_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(client) = find() else { return };
        let Some(observed) = &client.inner().observed else { return };
        let now_s = now_s();
        observed.flush(now_s);
        if Instant::now() < report_at {
            continue;
        }
        if let Err(error) = client.tell_ended(&observed.windows, &observed.reporter, now_s).await {
            tracing::debug!(%error, "cannot send the availability report yet");
            report_at = Instant::now() + RETRY_DELAY;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, Failure, RefusalCode, Request};
    use crate::{AvailabilityRecord, CreateTable, KeyType, attribute};
    use evenkeel_availability::{DAY_S, READS, WRITES};

    /// A client of an application, which makes one attempt, and the table `ships`.
    async fn reporting(cluster: &Cluster) -> Client {
        let mut config = cluster.config();
        (config.tells_as, config.retry.attempts_max) = (Some("harbour".to_owned()), 1);
        let client = Client::connect(config).await.unwrap();
        let table = CreateTable::with_keys("ships", ("name", KeyType::S), None);
        client.create_table_if_missing(table).await.unwrap();
        client.items("ships").update("Meteor").set("voyages", 1).await.unwrap();
        client
    }

    #[tokio::test]
    async fn operations_are_counted_by_outcome() {
        let cluster = Cluster::start().await;
        let client = reporting(&cluster).await;
        let ships = client.items("ships");
        let change = || ships.update("Meteor").set("voyages", 2);
        assert!(change().when(attribute("voyages").equals(7)).await.is_err(), "an answer all the same");
        cluster.fail_next(Request::Update, Failure::Refused(RefusalCode::TableThroughput));
        assert!(matches!(change().await, Err(Error::Throttled { .. })));
        cluster.fail_next(Request::Update, Failure::Refused(RefusalCode::Invalid));
        assert!(matches!(change().await, Err(Error::Invalid { .. })));
        cluster.fail_next(Request::Get, Failure::Overloaded);
        assert!(matches!(ships.get("Meteor").await, Err(Error::Overloaded { .. })));

        let observed = client.inner().observed.as_ref().unwrap();
        observed.flush(0);
        let mut windows = lock(&observed.windows);
        let became = windows.at(0).tables["ships"];
        assert_eq!(became[READS], Tally { failed: 1, lost: 1, ..Tally::default() });
        assert_eq!(became[WRITES], Tally { done: 2, throttled: 1, ..Tally::default() });
    }

    #[tokio::test]
    async fn idle_tables_are_evicted_and_counted_again_when_used() {
        let cluster = Cluster::start().await;
        let client = reporting(&cluster).await;
        let observed = client.inner().observed.as_ref().unwrap();
        for _ in 0..=IDLE_FLUSHES_MAX + 1 {
            observed.flush(0);
        }
        assert!(observed.tables.load().is_empty());
        client.items("ships").update("Meteor").set("voyages", 2).await.unwrap();
        observed.flush(0);
        assert_eq!(lock(&observed.windows).at(0).tables["ships"][WRITES].done, 2);
    }

    #[tokio::test]
    async fn a_closing_client_reports_remaining_counts() {
        let cluster = Cluster::start().await;
        let reader = cluster.client().await;
        let client = reporting(&cluster).await;
        reader.keep_availability().await.unwrap();
        let day = now_s() / DAY_S;
        client.finish().await;
        let mut records = Vec::new();
        for day in [day, day + 1] {
            reader.told_of(day, |row| records.push(row)).await.unwrap();
        }
        let [AvailabilityRecord::Window(row)] = &records[..] else { panic!("{records:?}") };
        assert!(row.teller.name.starts_with("harbour ") && row.all[WRITES].done == 1, "{row:?}");
    }

    #[tokio::test]
    async fn only_reporting_clients_count_until_their_last_clone_drops() {
        let cluster = Cluster::start().await;
        assert!(cluster.client().await.inner().observed.is_none());
        let client = reporting(&cluster).await;
        let find = client.weak();
        assert!(find().is_some());
        drop(client);
        assert!(find().is_none(), "the reporting task does not hold it");
    }
}
