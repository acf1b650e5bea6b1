//! One worker's table throughput accounting and throttling.
//!
//! A request's cost is known only after it runs. So the minimum is charged up front, and the rest afterwards from the
//! sizes in the response.
//!
//! Each worker holds a share of a table's throughput, and renews it with global admission control twice per second.
//! When the share is exhausted, a request waits briefly. A throttling error always names the table's quota, never the
//! worker's.

mod multi_table;

use crate::consumption::{Consumption, LabelledTables, TableCounts};
use crate::settings::LiveSettings;
use evenkeel_admission::{AccessKind, LocalBuckets};
use evenkeel_availability::Windows;
use evenkeel_client_core::{Cause, Client, Error, Written, in_router_queue};
use evenkeel_model::Units;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::units::{read_units, write_units};
use evenkeel_process::system::random;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval, sleep};

const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// How long a request may wait for tokens.
const TIMEOUT: Duration = Duration::from_millis(10);
/// The message for a locally throttled request.
const SHARE_USED: &str = "this worker has used up its share";
const WAITING_MAX: usize = 256;

pub struct Throughput {
    live: Arc<LiveSettings>,
    consumption: Consumption,
    local_buckets: RefCell<LocalBuckets>,
    started: Instant,
    waiting: Cell<usize>,
}

/// A request that waits, counted until this is dropped.
struct WaitGuard<'a>(&'a Cell<usize>);

/// The up-front charge of an in-flight request.
pub struct Charge<'a> {
    throughput: &'a Throughput,
    table: &'a TableRow,
    counts: Rc<TableCounts>,
    access: AccessKind,
    taken: Units,
    /// Whether it was taken from the worker's share, which is unused while throttling is off.
    is_from_share: bool,
}

impl<'a> WaitGuard<'a> {
    fn new(count: &'a Cell<usize>) -> WaitGuard<'a> {
        count.set(count.get() + 1);
        WaitGuard(count)
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl Throughput {
    pub fn new(live: Arc<LiveSettings>, shown: LabelledTables) -> Throughput {
        let asker = random();
        Throughput {
            live,
            consumption: Consumption::new(shown),
            local_buckets: RefCell::new(LocalBuckets::new(asker)),
            started: Instant::now(),
            waiting: Cell::new(0),
        }
    }

    /// Renews the shares periodically, even when idle, for as long as it is polled.
    pub async fn renew_shares(&self, client: &Client) {
        let mut every = interval(RENEW_INTERVAL);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            if !self.live.throttles() {
                continue;
            }
            let used = self.local_buckets.borrow_mut().ask(self.microseconds(Instant::now()));
            match client.take_shares(&used).await {
                Ok(shares) => {
                    self.local_buckets.borrow_mut().receive(&shares, self.microseconds(Instant::now()));
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot refresh throughput quotas; keeping the previous ones")
                }
            }
        }
    }

    /// Runs and charges a read. `bytes` gives the item bytes read for a result; `now` is a recent instant.
    ///
    /// # Errors
    /// [`Error::Throttled`], and those of `reading`.
    pub async fn read<T>(
        &self,
        table: &TableRow,
        now: Instant,
        consistent: bool,
        reading: impl Future<Output = Result<T, Error>>,
        bytes: impl FnOnce(&T) -> u64,
    ) -> Result<T, Error> {
        let charge = self.take(table, AccessKind::Read, read_units(0, consistent), now).await?;
        let result = reading.await;
        charge.settle(&result, |read| Some(read_units(bytes(read), consistent)));
        result
    }

    /// Runs and charges a write. `new_bytes` is the new item's size, if known in advance; `now` is a recent instant.
    ///
    /// # Errors
    /// [`Error::Throttled`], and those of `writing`.
    pub async fn write(
        &self,
        table: &TableRow,
        now: Instant,
        new_bytes: u64,
        may_be_retry: bool,
        writing: impl Future<Output = Result<Written, Error>>,
    ) -> Result<Written, Error> {
        let charge = self.charge_write(table, now, new_bytes).await?;
        let result = writing.await;
        charge.settle_write(&result, may_be_retry);
        result
    }

    /// Takes the units of a write in advance.
    ///
    /// # Errors
    /// [`Error::Throttled`].
    pub fn charge_write<'a>(
        &'a self,
        table: &'a TableRow,
        now: Instant,
        new_bytes: u64,
    ) -> impl Future<Output = Result<Charge<'a>, Error>> {
        self.take(table, AccessKind::Write, write_units(new_bytes), now)
    }

    pub fn throttle_request(&self, table: &TableRow) {
        self.consumption.of(table).throttle_request();
    }

    /// Publishes the metrics, and adds request outcomes to the window containing this Unix time.
    pub fn report(&self, now_s: u64, windows: &Mutex<Windows>) {
        self.consumption.report();
        self.consumption.observed.report(now_s, &self.consumption, windows);
    }

    pub fn consumption(&self) -> &Consumption {
        &self.consumption
    }

    /// Takes units for a request, waiting if necessary.
    async fn take<'a>(
        &'a self,
        table: &'a TableRow,
        access: AccessKind,
        units: Units,
        now: Instant,
    ) -> Result<Charge<'a>, Error> {
        let counts = self.consumption.of(table);
        let throttles = self.live.throttles();
        if throttles && !self.try_take(table, access, units, now) {
            // The bucket may have refilled since.
            match self.take_share(table, access, units, Instant::now()) {
                Ok(None) => {}
                Ok(Some(turn)) => {
                    let _waiting = WaitGuard::new(&self.waiting);
                    // Boxed, because few requests need it.
                    Box::pin(in_router_queue(sleep(turn))).await;
                }
                Err(error) => {
                    counts.throttle(access);
                    return Err(error);
                }
            }
        }
        counts.consume(access, units);
        Ok(Charge { throughput: self, table, counts, access, taken: units, is_from_share: throttles })
    }

    /// Takes units from the table's local token bucket, and returns whether it could.
    fn try_take(&self, table: &TableRow, access: AccessKind, units: Units, now: Instant) -> bool {
        let now_us = self.microseconds(now);
        self.local_buckets.borrow_mut().take(table.id, &table.for_partitions(), access, units, now_us).is_ok()
    }

    /// Takes units from the table's local token bucket. If they will be available soon, returns the wait.
    fn take_share(
        &self,
        table: &TableRow,
        access: AccessKind,
        units: Units,
        now: Instant,
    ) -> Result<Option<Duration>, Error> {
        let mut local_buckets = self.local_buckets.borrow_mut();
        let taken =
            local_buckets.take(table.id, &table.for_partitions(), access, units, self.microseconds(now));
        let Err(wait_us) = taken else { return Ok(None) };
        let wait = Duration::from_micros(wait_us);
        if wait <= TIMEOUT && self.waiting.get() < WAITING_MAX {
            // Reserve them now, so that later requests queue after this one.
            local_buckets.settle(table.id, access, units);
            return Ok(Some(wait));
        }
        local_buckets.refuse(table.id, access, units);
        let cause =
            if table.throughput.is_some() { Cause::TableThroughput } else { Cause::OnDemandThroughput };
        Err(Error::refused(Some(cause), SHARE_USED.to_owned()))
    }

    /// Microseconds from the worker's start to a moment.
    fn microseconds(&self, moment: Instant) -> u64 {
        u64::try_from(moment.saturating_duration_since(self.started).as_micros()).unwrap_or(u64::MAX)
    }
}

impl Charge<'_> {
    /// Adjusts the charge to what a write has cost.
    pub fn settle_write(self, result: &Result<Written, Error>, may_be_retry: bool) {
        self.settle(result, |written| match written.charged_bytes {
            Some(bytes) => Some(write_units(bytes)),
            // The attempt that applied the write was already charged.
            None => may_be_retry.then_some(Units::ZERO),
        });
    }

    /// Adjusts the charge to the actual cost. If `cost` is unknown, the charge stays.
    fn settle<T>(self, result: &Result<T, Error>, cost: impl FnOnce(&T) -> Option<Units>) {
        let cost = match result {
            Ok(done) => cost(done),
            Err(Error::ConditionFailed { charged_bytes, .. }) => charged_bytes.map(write_units),
            Err(Error::OutcomeUnknown { .. }) => None,
            Err(error) => {
                if matches!(error, Error::Throttled { .. }) {
                    self.counts.throttle(self.access);
                }
                Some(Units::ZERO)
            }
        };
        let rest = cost.map_or(Units::ZERO, |cost| cost - self.taken);
        if rest != Units::ZERO {
            self.counts.consume(self.access, rest);
            if self.is_from_share {
                self.throughput.local_buckets.borrow_mut().settle(self.table.id, self.access, rest);
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use evenkeel_client_core::Quota;
    use evenkeel_model::catalogue;
    use evenkeel_model::{KeyAttribute, KeySchema, KeyType, TableId};
    use std::future::ready;

    pub(crate) fn table(throughput: Option<catalogue::Throughput>) -> TableRow {
        let partition = KeyAttribute { name: "pk".into(), key_type: KeyType::S };
        TableRow { throughput, ..TableRow::new(TableId(1), "orders", KeySchema { partition, sort: None }) }
    }

    pub(crate) fn throughput(throttles: bool) -> Throughput {
        Throughput::new(Arc::new(LiveSettings::with_throttle(throttles)), LabelledTables::default())
    }

    #[tokio::test]
    async fn a_read_costs_what_was_read_and_nothing_if_it_fails() {
        let throughput = throughput(true);
        let table = table(None);
        let failed = || Err(Error::unavailable(String::new()));
        let cases = [(true, Ok(0), 2), (true, Ok(4097), 4), (false, Ok(4097), 2), (true, failed(), 0)];
        let mut expected = 0;
        for (consistent, result, halves) in cases {
            let _ = throughput.read(&table, Instant::now(), consistent, ready(result), |bytes| *bytes).await;
            expected += halves * Units::ONE.0 / 2;
            assert_eq!(throughput.consumption.of(&table).consumed(AccessKind::Read), Units(expected));
        }
    }

    fn charged(bytes: Option<u64>) -> Written {
        let mut written = Written::default();
        written.charged_bytes = bytes;
        written
    }

    #[tokio::test]
    async fn write_is_charged_once_at_the_reported_cost() {
        let written = |bytes| Ok(charged(bytes));
        let message = String::new;
        let cases = [
            (false, written(Some(5000)), 5),
            (false, written(None), 3),
            (true, written(Some(5000)), 5),
            (true, written(None), 0),
            (false, Err(Error::ConditionFailed { old: None, charged_bytes: Some(1025) }), 2),
            (false, Err(Error::ConditionFailed { old: None, charged_bytes: None }), 3),
            (false, Err(Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: message() }), 3),
            (false, Err(Error::Overloaded { cause: Cause::Overloaded, message: message() }), 0),
            (false, Err(Error::refused(Some(Cause::KeyRangeThroughput), message())), 0),
        ];
        for (may_be_retry, result, units) in cases {
            let throughput = throughput(true);
            let table = table(None);
            let label = format!("{may_be_retry} {result:?}");
            let _ = throughput.write(&table, Instant::now(), 3000, may_be_retry, ready(result)).await;
            assert_eq!(
                throughput.consumption.of(&table).consumed(AccessKind::Write),
                Units::whole(units),
                "{label}"
            );
        }
    }

    #[test]
    fn token_waits_are_bounded_in_time_and_number() {
        let table = table(Some(catalogue::Throughput { read_units: 1, write_units: 1000 }));
        let throughput = throughput(true);
        let take = || throughput.take_share(&table, AccessKind::Write, Units::ONE, throughput.started);
        for _ in 0..1000 {
            assert_eq!(take(), Ok(None));
        }
        let turns: Vec<Duration> = std::iter::from_fn(|| take().ok().flatten()).collect();
        assert!(turns.is_sorted() && turns.last() == Some(&TIMEOUT), "{turns:?}");
        assert!(matches!(take(), Err(Error::Throttled { quota: Quota::Table, .. })));
        let later = throughput.started + Duration::from_secs(1);
        let take = || throughput.take_share(&table, AccessKind::Write, Units::whole(5000), later);
        assert_eq!(take(), Ok(None), "it has more than nothing");
        assert!(take().is_err());
    }

    #[test]
    fn waiting_requests_are_bounded() {
        let table = table(Some(catalogue::Throughput { read_units: 1000, write_units: 1 }));
        let throughput = throughput(true);
        let take = |units| throughput.take_share(&table, AccessKind::Read, units, throughput.started);
        assert_eq!(take(Units::whole(1000)), Ok(None));
        let waiting: Vec<WaitGuard<'_>> =
            (0..WAITING_MAX).map(|_| WaitGuard::new(&throughput.waiting)).collect();
        assert!(take(Units::ONE).is_err());
        drop(waiting);
        assert!(matches!(take(Units::ONE), Ok(Some(_))));
    }

    #[tokio::test]
    async fn without_throttles_everything_is_counted_and_nothing_refused() {
        for throttles in [false, true] {
            let mut table = table(None);
            table.settings.on_demand_max.write_units = Some(10);
            let throughput = throughput(throttles);
            let mut done = 0;
            let written = charged(Some(100_000));
            for _ in 0..5 {
                let writing = ready(Ok(written.clone()));
                match throughput.write(&table, throughput.started, 0, false, writing).await {
                    Ok(_) => done += 1,
                    Err(error) => {
                        assert!(matches!(error, Error::Throttled { quota: Quota::OnDemand, .. }), "{error}");
                    }
                }
            }
            assert_eq!(done, if throttles { 1 } else { 5 }, "{throttles}");
            let consumed = throughput.consumption.of(&table).consumed(AccessKind::Write);
            assert_eq!(consumed, Units::whole(done * 98));
        }
    }

    #[tokio::test]
    async fn unthrottled_usage_leaves_no_debt() {
        let table = table(Some(catalogue::Throughput { read_units: 5, write_units: 5 }));
        let live = Arc::new(LiveSettings::with_throttle(true));
        let throughput = Throughput::new(live.clone(), LabelledTables::default());
        for (throttles, bytes) in [(true, 0), (false, 1 << 30), (true, 0)] {
            live.throttle(throttles);
            let reading = ready(Ok(bytes));
            let read = throughput.read(&table, throughput.started, true, reading, |bytes| *bytes).await;
            assert_eq!(read, Ok(bytes), "{throttles}");
        }
    }
}
