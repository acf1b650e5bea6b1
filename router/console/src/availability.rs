//! Availability per window, as reported by routers, native clients and canaries.

use evenkeel_availability::{
    BUCKETS, BUCKETS_US, DAY_S, EventRow, READS, RETENTION_DAYS, ReporterKind, Tally, WINDOW_S, WRITES,
    WindowRow,
};
use evenkeel_client_core::{AvailabilityRecord, Client, Error};
use evenkeel_model::cold::SortedMap;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Cache lifetimes in seconds for today and yesterday. Reports can arrive up to a day late.
const TTL_S: [u64; 2] = [60, 600];
/// Cached days: a week, its partial first day, and today before its first reported window.
const DAYS_MAX: usize = 9;
/// Seconds after a window's end by which all live processes have reported it.
const REPORT_LAG_S: u64 = 60;
/// The latency percentiles shown, in thousandths.
const PERMILLES: [u64; 3] = [500, 990, 999];

type ReadWriteTally = [Tally; 2];

/// A cache of days. A day is immutable once fully reported.
#[derive(Default)]
pub struct Days(Mutex<SortedMap<u64, (u64, Arc<Day>)>>);

#[derive(Default)]
pub struct Day {
    /// Each reported window, as JSON for the page.
    windows: Vec<Value>,
    events: Vec<EventRow>,
    last: LastWindow,
}

#[derive(Clone, Default)]
pub struct LastWindow {
    /// When it began, in seconds since 1970; 0 if there is none.
    pub began_s: u64,
    /// Request outcomes by table.
    pub tables: BTreeMap<String, ReadWriteTally>,
}

/// One window's totals over a class of reporters.
#[derive(Default)]
struct WindowCounts {
    all: ReadWriteTally,
    latency: [[u64; BUCKETS]; 2],
}

struct DayReader {
    now_s: u64,
    /// Applications, and canaries.
    windows: SortedMap<u64, [WindowCounts; 2]>,
    day: Day,
}

impl Days {
    /// The windows and events of the last `hours`.
    ///
    /// # Errors
    /// Those of [`Client::told_of`].
    pub async fn last_hours(&self, client: &Client, hours: u64, now_s: u64) -> Result<Value, Error> {
        let until_s = complete_until(now_s);
        let from_s = until_s - hours * 3600;
        let first_day = from_s / DAY_S;
        // A node may have been down for days.
        let oldest_day = first_day.saturating_sub(RETENTION_DAYS);
        // One day goes first. Without a quorum, concurrent reads queue behind each other, and fail as an overload.
        let mut earlier = client.events_of(oldest_day..oldest_day + 1).await?;
        earlier.extend(client.events_of(oldest_day + 1..first_day).await?);
        let mut windows = Vec::new();
        let mut events = since(&earlier, from_s);
        for day in first_day..=now_s / DAY_S {
            let day = self.day(client, day, now_s).await?;
            let is_asked = |window: &&Value| {
                window["began_s"].as_u64().is_some_and(|began_s| (from_s..until_s).contains(&began_s))
            };
            windows.extend(day.windows.iter().filter(is_asked).cloned());
            events.extend(since(&day.events, from_s));
        }
        Ok(json!({
            "from_s": from_s,
            "until_s": until_s,
            "window_s": WINDOW_S,
            "windows": windows,
            "events": events,
        }))
    }

    /// Recent request outcomes by table; empty if availability is not being recorded.
    pub async fn last_window(&self, client: &Client, now_s: u64) -> LastWindow {
        let today = now_s / DAY_S;
        for day in [today, today - 1] {
            match self.day(client, day, now_s).await {
                Ok(day) if day.last.began_s > 0 => return day.last.clone(),
                Ok(_) => {}
                Err(_) => break,
            }
        }
        LastWindow::default()
    }

    async fn day(&self, client: &Client, day: u64, now_s: u64) -> Result<Arc<Day>, Error> {
        let mut days = self.0.lock().await;
        if let Some((read_s, known)) = days.get(&day) {
            let age = usize::try_from(now_s / DAY_S - day).unwrap_or(usize::MAX);
            let is_final = *read_s >= (day + 2) * DAY_S;
            let keeps_s = TTL_S.get(age).or(TTL_S.last()).copied().unwrap_or_default();
            if is_final || now_s.saturating_sub(*read_s) < keeps_s {
                return Ok(known.clone());
            }
        }
        let mut reading = DayReader { now_s, windows: SortedMap::new(), day: Day::default() };
        client.told_of(day, |record| reading.take(record)).await?;
        let read = Arc::new(reading.end());
        days.insert(day, (now_s, read.clone()));
        if days.len() > DAYS_MAX {
            days.pop_first();
        }
        Ok(read)
    }
}

/// Why the figures could not be read. A lost quorum, according to `outage`, explains any error.
pub fn failure_cause(error: &Error, outage: Option<&Value>) -> String {
    let summary =
        outage.filter(|outage| outage["quorum"] == false).and_then(|outage| outage["summary"].as_str());
    match (summary, error) {
        (Some(summary), _) => format!("the cluster does not respond ({summary})"),
        (None, Error::Expired { .. }) => format!("the cluster does not respond ({error})"),
        (None, _) => error.to_string(),
    }
}

/// The end of the latest window that was fully reported when today was last read, in Unix seconds. Later windows would
/// appear unmeasured.
fn complete_until(now_s: u64) -> u64 {
    let read_s = now_s.saturating_sub(TTL_S[0] + REPORT_LAG_S);
    read_s - read_s % WINDOW_S
}

impl DayReader {
    fn take(&mut self, record: AvailabilityRecord) {
        match record {
            AvailabilityRecord::Event(event) => self.day.events.push(event),
            AvailabilityRecord::Window(row) => self.count(&row),
        }
    }

    fn count(&mut self, row: &WindowRow) {
        let [applications, canaries] = self.windows.entry(row.began_s).or_default();
        if row.teller.kind == ReporterKind::Canary {
            for became in row.tables.values() {
                add(&mut canaries.all, became);
            }
            canaries.time(row);
            return;
        }
        add(&mut applications.all, &row.all);
        applications.time(row);
        let last = &mut self.day.last;
        if row.began_s + WINDOW_S + REPORT_LAG_S > self.now_s || row.began_s < last.began_s {
            return;
        }
        if row.began_s > last.began_s {
            *last = LastWindow { began_s: row.began_s, tables: BTreeMap::new() };
        }
        for (table, became) in &row.tables {
            add(last.tables.entry(table.clone()).or_default(), became);
        }
    }

    fn end(self) -> Day {
        let window = |(began_s, [applications, canaries]): (u64, [WindowCounts; 2])| {
            json!({
                "began_s": began_s,
                "applications": applications.shown(),
                "canaries": canaries.shown(),
            })
        };
        Day { windows: self.windows.into_iter().map(window).collect(), ..self.day }
    }
}

impl WindowCounts {
    fn time(&mut self, row: &WindowRow) {
        for (sums, counts) in self.latency.iter_mut().zip(&row.latency) {
            for (sum, count) in sums.iter_mut().zip(counts) {
                *sum = sum.saturating_add(*count);
            }
        }
    }

    /// Tallies in stored form: done, failed, lost, throttled, repeated, without trailing zeros.
    fn shown(&self) -> Value {
        json!({
            "reads": self.all[READS],
            "writes": self.all[WRITES],
            "reads_us": latencies(&self.latency[READS]),
            "writes_us": latencies(&self.latency[WRITES]),
        })
    }
}

fn add(sum: &mut ReadWriteTally, more: &ReadWriteTally) {
    sum.iter_mut().zip(more).for_each(|(sum, more)| sum.add(*more));
}

/// The events ongoing at or after this Unix time.
fn since(events: &[EventRow], from_s: u64) -> Vec<Value> {
    events.iter().filter(|event| event.reaches(from_s)).map(event).collect()
}

fn event(event: &EventRow) -> Value {
    json!({ "from_s": event.from_s, "until_s": event.until_s, "kind": event.kind, "text": event.text })
}

/// The p50, p99 and p99.9 latency in microseconds; `None` without responses. A percentile beyond the last bucket bound
/// is also `None`.
fn latencies(counts: &[u64; BUCKETS]) -> Option<[Option<u64>; 3]> {
    let all: u128 = counts.iter().copied().map(u128::from).sum();
    let within = |permille: u64| {
        let mut left = (all * u128::from(permille)).div_ceil(1000);
        let bucket = counts.iter().position(|&count| {
            let is_reached = u128::from(count) >= left;
            left = left.saturating_sub(u128::from(count));
            is_reached
        });
        BUCKETS_US.get(bucket?).copied()
    };
    (all > 0).then(|| PERMILLES.map(within))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_availability::{EventKind, Reporter, Window, bucket};

    fn row(began_s: u64, kind: ReporterKind, table: &str, done: u64) -> AvailabilityRecord {
        let mut window = Window::default();
        window.add(Some(table), [Tally { done, ..Tally::default() }, Tally::default()]);
        window.latency[READS][bucket(100)] = done;
        let teller = Reporter { kind, name: "it".to_owned(), zone: None, started_s: 1 };
        AvailabilityRecord::Window(Box::new(WindowRow::new(began_s, &window, &teller)))
    }

    #[test]
    fn canaries_are_separate_and_tables_use_the_last_complete_window() {
        let now_s = 3 * WINDOW_S + REPORT_LAG_S - 1;
        let mut reading = DayReader { now_s, windows: SortedMap::new(), day: Day::default() };
        let event = EventRow::new(EventKind::Node, 7, None, "node 3 was down");
        reading.take(AvailabilityRecord::Event(event));
        for (began_s, done) in [(0, 1), (WINDOW_S, 10), (WINDOW_S, 100), (2 * WINDOW_S, 1000)] {
            reading.take(row(began_s, ReporterKind::Router, "orders", done));
        }
        reading.take(row(WINDOW_S, ReporterKind::Canary, evenkeel_availability::CANARY_TABLE, 5));
        let day = reading.end();
        assert_eq!((day.windows.len(), day.events.len()), (3, 1));
        let observed =
            |of: &str| (day.windows[1][of]["reads"].clone(), day.windows[1][of]["reads_us"].clone());
        assert_eq!(observed("applications"), (json!([110]), json!([100, 100, 100])));
        assert_eq!(observed("canaries").0, json!([5]));
        assert_eq!(day.windows[0]["canaries"]["reads_us"], Value::Null);
        assert_eq!((day.last.began_s, day.last.tables["orders"][READS].done), (WINDOW_S, 110));
    }

    #[test]
    fn a_lost_quorum_is_named_as_the_cause() {
        let error = Error::Expired { message: "a read".to_owned() };
        let cause =
            |quorum: bool| failure_cause(&error, Some(&json!({ "quorum": quorum, "summary": "no quorum" })));
        assert_eq!(cause(false), "the cluster does not respond (no quorum)");
        assert_eq!(cause(true), "the cluster does not respond (timed out: a read)");
    }

    #[test]
    fn window_is_shown_once_fully_reported() {
        let lag_s = TTL_S[0] + REPORT_LAG_S;
        let until = [0, lag_s - 1, lag_s, WINDOW_S].map(|later_s| complete_until(9 * WINDOW_S + later_s));
        assert_eq!(until, [8, 8, 9, 9].map(|windows| windows * WINDOW_S));
    }

    #[test]
    fn percentiles_are_bucket_bounds() {
        let mut counts = [0; BUCKETS];
        assert_eq!(latencies(&counts), None);
        (counts[1], counts[4], counts[BUCKETS - 1]) = (990, 9, 1);
        assert_eq!(latencies(&counts), Some([Some(100), Some(100), Some(800)]));
        (counts[1], counts[BUCKETS - 1]) = (0, 991);
        assert_eq!(latencies(&counts), Some([None; 3]));
    }
}
