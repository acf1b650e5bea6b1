//! The concurrent tasks of a canary's thread.

use crate::alarms::store::Incident;
use crate::alarms::{Notifications, Outbox};
use crate::attempts::{Attempt, Outcome, RetryOptions, execute};
use crate::config::CanaryConfig;
use crate::counters::Counters;
use crate::events::Events;
use crate::failover::Region;
use crate::observations::{Observations, SharedObservations};
use crate::poll::HEARTBEATS;
use crate::prepare::RETRY_PAUSE;
use crate::probe::{ExpectedItems, Kind, Probe};
use crate::routers::Routers;
use crate::spool::Spool;
use evenkeel_authentication::SealingKey;
use evenkeel_availability::{CANARY_TABLE, Reporter, Tally, Windows, bucket};
use evenkeel_client_core::{Client, ClientTls, Error, now_s};
use evenkeel_process::Liveness;
use evenkeel_tasks::TaskSet;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, sleep_until, timeout};
use xxhash_rust::xxh3::xxh3_64;

/// In-flight limit. Operations beyond it count as failed, like an application's piled-up requests.
pub const IN_FLIGHT_MAX: u32 = 16;
/// Timeout per attempt.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The longest pause before a second attempt, in milliseconds.
const PAUSE_MS_MAX: u64 = 50;
/// Every n-th operation uses new connections, since a router may serve existing ones but accept none. Prime, to cover
/// all routers and kinds.
const RECONNECT_EVERY: u64 = 11;
/// Every n-th operation is traced, so that traces are always available.
const TRACE_EVERY: u64 = 61;
/// For this long after setup, a rejection is blamed on the router, not on a change to the user.
const SETUP_GRACE: Duration = Duration::from_secs(60);
/// Interval of the thread's liveness signal.
const BEAT_INTERVAL: Duration = Duration::from_secs(5);
/// DNS refresh interval for routers.
const DNS_INTERVAL: Duration = Duration::from_secs(60);
/// Poll interval for completed availability windows.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of each shutdown step.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Canary {
    /// The current configuration.
    pub settings: watch::Receiver<CanaryConfig>,
    /// The identity under which windows are reported; has the canary's name.
    pub reporter: Reporter,
    /// Decrypts the canary user's secret; `None` if routers do not verify signatures.
    pub sealing: Option<Arc<SealingKey>>,
    /// The TLS identity for connections to nodes.
    pub tls: ClientTls,
    /// The routers, and how requests are signed.
    pub routers: Routers,
    /// The regions to fail over to.
    pub regions: Vec<Region>,
    /// Windows not yet reported to the cluster.
    pub spool: Spool,
    /// Status shared with other threads.
    pub seen: Arc<Mutex<SharedObservations>>,
    /// The thread's liveness signal.
    pub pulse: Arc<Liveness>,
    /// Runtime state, initially empty.
    pub state: State,
}

pub struct State {
    /// The native client, once connected.
    pub client: RefCell<Option<Client>>,
    pub counters: RefCell<Counters>,
    expected: RefCell<ExpectedItems>,
    windows: Mutex<Windows>,
    /// When setup last completed; `None` if it must be repeated.
    prepared_at: Cell<Option<Instant>>,
    unprepared: Notify,
    /// Notified when setup succeeds or fails.
    pub setup_attempted: Notify,
    /// Whether this canary reports cluster-wide alarms.
    pub is_elected: Cell<bool>,
    /// Events to report to the cluster.
    pub events: Events,
    /// Reported alarms.
    pub notified: RefCell<Notifications>,
    /// The incidents last saved in the cluster.
    pub stored_incidents: RefCell<Vec<Incident>>,
    /// The webhook queue.
    pub outbox: Outbox,
}

impl State {
    /// The initial state of the named canary.
    pub fn new(name: &str) -> State {
        State {
            client: RefCell::default(),
            counters: RefCell::new(Counters::new()),
            // A canary writes less than once per millisecond, so this exceeds all earlier values.
            expected: RefCell::new(ExpectedItems::new(name, now_s() * 1000, Instant::now())),
            windows: Mutex::default(),
            prepared_at: Cell::new(None),
            unprepared: Notify::new(),
            setup_attempted: Notify::new(),
            is_elected: Cell::new(false),
            events: Events::default(),
            notified: RefCell::default(),
            stored_incidents: RefCell::default(),
            outbox: Outbox::default(),
        }
    }
}

impl Canary {
    /// Runs until `stopped` completes.
    pub async fn run(self: Rc<Self>, stopped: impl Future) {
        // Probes sent before any router is resolved would count as failed.
        let _ = timeout(TIMEOUT, self.routers.resolve()).await;
        let work = async {
            tokio::join!(
                self.beat(),
                self.keep_prepared(),
                self.probe(),
                self.poll_loop(),
                self.watch_findings(),
                self.prune(),
                self.watch_regions(),
                repeat(DNS_INTERVAL, async || self.routers.resolve().await),
                repeat(REPORT_INTERVAL, async || self.report(now_s()).await),
            )
        };
        tokio::select! {
            _ = work => {}
            _ = stopped => {}
        }
        self.end().await;
    }

    pub fn name(&self) -> &str {
        &self.reporter.name
    }

    /// The client, once connected.
    pub fn client(&self) -> Option<Client> {
        self.state.client.borrow().clone()
    }

    pub fn seen(&self) -> MutexGuard<'_, SharedObservations> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn beat(&self) {
        loop {
            self.pulse.beat(0, Instant::now());
            sleep(BEAT_INTERVAL).await;
        }
    }

    /// Runs setup, and repeats it after a failure or when routers reject probes.
    async fn keep_prepared(&self) {
        loop {
            let reason = self.prepare().await.err();
            let is_prepared = reason.is_none();
            if let Some(reason) = reason.as_ref().filter(|_| self.seen().unprepared != reason) {
                tracing::warn!("canary setup is not complete yet: {reason}");
            }
            self.seen().unprepared = reason;
            self.state.setup_attempted.notify_one();
            if is_prepared {
                self.state.prepared_at.set(Some(Instant::now()));
                self.state.unprepared.notified().await;
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Sends probes at a fixed rate, regardless of latency.
    async fn probe(self: &Rc<Self>) {
        let (mut in_flight, mut next) = (TaskSet::default(), tokio::time::Instant::now());
        for number in 0.. {
            sleep_until(next).await;
            while in_flight.try_join_next().is_some() {}
            if in_flight.len() < IN_FLIGHT_MAX as usize {
                in_flight.spawn_local(self.clone().run_probe(number));
            } else {
                let kind = Kind::of(number, self.routers.known().len());
                self.lost(kind, number, format!("{IN_FLIGHT_MAX} operations are already in flight"));
            }
            let pause = self.settings.borrow().canary.pause();
            next = (next + pause).max(tokio::time::Instant::now());
        }
    }

    /// Executes the probe with this sequence number.
    async fn run_probe(self: Rc<Self>, number: u64) {
        self.routers.reload_authorities();
        let routers = self.routers.starting_at(number);
        let kind = Kind::of(number, routers.len());
        let asked = self.state.expected.borrow_mut().next_probe(kind);
        let Some(probe) = asked else { return self.lost(kind, number, "all items are in use".to_owned()) };
        let began = Instant::now();
        let (outcome, attempts) = execute(&probe, &routers, &self.retry_options(number)).await;
        if let Some(tally) = self.record(&probe, outcome, &attempts, began.elapsed()) {
            self.fail_over(kind, number, tally);
        }
    }

    /// The options of the probe with this sequence number.
    pub fn retry_options(&self, number: u64) -> RetryOptions {
        RetryOptions {
            invocation: format!(
                "canary-{:x}-{number}",
                xxh3_64(self.name().as_bytes()) ^ self.reporter.started_s
            ),
            is_new: number.is_multiple_of(RECONNECT_EVERY),
            is_traced: number.is_multiple_of(TRACE_EVERY),
            max_wait: TIMEOUT,
            pause: Duration::from_millis(xxh3_64(&number.to_le_bytes()) % (PAUSE_MS_MAX + 1)),
        }
    }

    /// Records an operation's outcome. Returns its counts, unless it is excused.
    fn record(&self, probe: &Probe, outcome: Outcome, attempts: &[Attempt], took: Duration) -> Option<Tally> {
        let (now, way) = (Instant::now(), probe.kind.way());
        let mut observed =
            Observations { attempts: attempts.len() as u64, slowest: took, ..Observations::default() };
        for attempt in attempts {
            self.state.counters.borrow_mut().attempted(attempt.router, !attempt.is_failed);
            observed.failed_at.extend(attempt.is_failed.then_some((attempt.router, 1)));
            observed.last_fault = attempt.fault.clone().or(observed.last_fault);
        }
        let repeated = (attempts.len() as u64).saturating_sub(1);
        let mut tally = Tally { repeated, ..Tally::default() };
        let verify = match &outcome {
            Outcome::Done(answer) => self.state.expected.borrow_mut().verify(probe, answer, now),
            _ => {
                self.state.expected.borrow_mut().abandon(probe, now);
                Ok(())
            }
        };
        if let Err(wrong) = verify {
            let routers: Vec<_> = attempts.iter().map(|attempt| attempt.router).collect();
            tracing::error!(?routers, "incorrect response: {wrong}");
            self.state.counters.borrow_mut().wrong(1);
            (observed.wrong, observed.last_fault) = (1, Some(wrong));
        }
        let label = match outcome {
            Outcome::Unprepared if self.is_excused(now, took) => {
                self.seen().recent.add(now, &observed);
                return None;
            }
            Outcome::Done(_) => {
                tally.done = 1;
                self.state.counters.borrow_mut().took(took);
                "done"
            }
            Outcome::Throttled => {
                tally.throttled = 1;
                "throttled"
            }
            Outcome::Lost | Outcome::Unprepared => {
                (tally.failed, tally.lost, observed.lost) = (1, 1, 1);
                "lost"
            }
        };
        observed.asked = 1;
        self.seen().recent.add(now, &observed);
        self.count(way, label, tally, took);
        Some(tally)
    }

    /// Whether a changed setup excuses a rejection, in which case setup is repeated.
    fn is_excused(&self, now: Instant, took: Duration) -> bool {
        match self.state.prepared_at.get().map(|since| now.saturating_duration_since(since)) {
            // The request predates the last setup.
            Some(ago) if ago < took => true,
            Some(ago) if ago < SETUP_GRACE => false,
            _ => {
                self.state.prepared_at.set(None);
                self.state.unprepared.notify_one();
                true
            }
        }
    }

    /// Records an operation that failed before it was sent.
    fn lost(self: &Rc<Self>, kind: Kind, number: u64, fault: String) {
        let observed = Observations { asked: 1, lost: 1, last_fault: Some(fault), ..Observations::default() };
        self.seen().recent.add(Instant::now(), &observed);
        let tally = Tally { failed: 1, lost: 1, ..Tally::default() };
        self.count(kind.way(), "lost", tally, Duration::ZERO);
        self.fail_over(kind, number, tally);
    }

    /// Records an operation's outcome after failover.
    pub fn count_global(&self, way: usize, tally: Tally) {
        self.state.windows.lock().unwrap_or_else(PoisonError::into_inner).at(now_s()).all[way].add(tally);
    }

    fn count(&self, way: usize, outcome: &str, tally: Tally, took: Duration) {
        self.state.counters.borrow_mut().ended(way, outcome);
        let mut windows = self.state.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let window = windows.at(now_s());
        let mut became = [Tally::default(); 2];
        became[way] = tally;
        window.add(Some(CANARY_TABLE), became);
        window.latency[way][bucket(took.as_micros() as u64)] += tally.done;
    }

    /// Reports the windows completed by `now_s` (Unix seconds).
    async fn report(&self, now_s: u64) {
        let result =
            self.spool.report(self.client().as_ref(), &self.state.windows, &self.reporter, now_s).await;
        match result {
            Ok(()) => {}
            // The table was deleted, so recreate it.
            Err(Error::TableNotFound { .. }) => self.state.unprepared.notify_one(),
            Err(error) => tracing::debug!("cannot record availability yet: {error}"),
        }
    }

    /// Sends the remaining reports and deregisters this canary.
    async fn end(&self) {
        if timeout(STOP_TIMEOUT, self.report(u64::MAX)).await.is_err() {
            self.spool.write(&self.state.windows, &self.reporter, u64::MAX);
        }
        self.suspend_alarms().await;
        let Some(client) = self.client() else { return };
        let _ = timeout(STOP_TIMEOUT, self.state.events.report(&client)).await;
        let heartbeat = client.items(CANARY_TABLE).delete((HEARTBEATS, self.name()));
        let _ = timeout(STOP_TIMEOUT, heartbeat).await;
        let _ = timeout(STOP_TIMEOUT, client.close()).await;
    }
}

/// Runs `act` repeatedly, pausing before each run.
async fn repeat(pause: Duration, mut act: impl AsyncFnMut()) {
    loop {
        sleep(pause).await;
        act().await;
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::observations::Recent;
    use crate::routers::Names;
    use crate::testing::{client_file, firing};
    use evenkeel_availability::{ReporterKind, WRITES};
    use evenkeel_client_core::AvailabilityRecord;
    use evenkeel_client_core::testing::Cluster;
    use std::path::PathBuf;

    /// A canary that has not begun.
    pub fn canary(tls: ClientTls) -> Canary {
        let name = "db1".to_owned();
        Canary {
            settings: watch::channel(CanaryConfig::inside(&client_file(), &name, Vec::new(), 1)).1,
            state: State::new(&name),
            reporter: Reporter { kind: ReporterKind::Canary, name, zone: None, started_s: 1 },
            sealing: None,
            tls,
            routers: Routers::new(Names::new(Vec::new(), PathBuf::new()).unwrap(), 1),
            regions: Vec::new(),
            spool: Spool::read(None).unwrap(),
            seen: Arc::new(Mutex::new(SharedObservations { recent: Recent::default(), unprepared: None })),
            pulse: Arc::new(Liveness::new("canary", 1, Instant::now())),
        }
    }

    #[tokio::test]
    async fn an_embedded_canary_closes_its_events_when_it_stops() {
        let cluster = Cluster::start().await;
        let (client, canary) = (cluster.client().await, canary(cluster.config().tls));
        client.keep_availability().await.unwrap();
        canary.state.notified.borrow_mut().due(7, &[firing("EvenkeelDown", "db1", 7)], |_| true, |_| false);
        canary.suspend_alarms().await;
        canary.state.events.report(&client).await.unwrap();
        let mut ends = Vec::new();
        let take = |result| match result {
            AvailabilityRecord::Event(event) => ends.push(event.until_s.is_some()),
            AvailabilityRecord::Window(_) => {}
        };
        client.told_of(0, take).await.unwrap();
        assert_eq!(ends, [true]);
    }

    #[tokio::test]
    async fn a_deleted_availability_table_is_recreated() {
        let cluster = Cluster::start().await;
        let canary = canary(cluster.config().tls);
        *canary.state.client.borrow_mut() = Some(cluster.client().await);
        canary.count(WRITES, "done", Tally { done: 1, ..Tally::default() }, Duration::ZERO);
        canary.report(u64::MAX).await;
        timeout(TIMEOUT, canary.state.unprepared.notified()).await.expect("it knows what is missing");
    }

    #[tokio::test]
    async fn rejections_count_only_after_setup() {
        let canary = canary(Cluster::start().await.config().tls);
        let end = |outcome, took| {
            let probe = canary.state.expected.borrow_mut().next_probe(Kind::Put).unwrap();
            canary.record(&probe, outcome, &[], took);
            let Observations { asked, lost, .. } = canary.seen().recent.last(Instant::now(), SETUP_GRACE);
            (asked, lost)
        };
        assert_eq!(end(Outcome::Unprepared, Duration::ZERO), (0, 0), "it only says that the router lives");
        assert_eq!(end(Outcome::Lost, TIMEOUT), (1, 1), "an outage counts from the first moment");
        canary.state.prepared_at.set(Some(Instant::now()));
        assert_eq!(end(Outcome::Unprepared, SETUP_GRACE), (1, 1), "it was asked before");
        assert_eq!(
            end(Outcome::Unprepared, Duration::ZERO),
            (2, 2),
            "applications are refused like that, too"
        );
        canary.state.prepared_at.set(Instant::now().checked_sub(2 * SETUP_GRACE));
        assert_eq!(end(Outcome::Unprepared, Duration::ZERO), (2, 2), "somebody may have changed the key");
        assert!(canary.state.prepared_at.get().is_none(), "it is prepared again");
        assert_eq!(end(Outcome::Done(serde_json::json!({})), TIMEOUT), (3, 2));
        let (mut windows, mut all) = (canary.state.windows.lock().unwrap().clone(), Tally::default());
        while let Some((began_s, window)) = windows.ended(u64::MAX) {
            all.add(window.tables[CANARY_TABLE][WRITES]);
            windows.forget(began_s);
        }
        assert_eq!((all.done, all.lost), (1, 2));
    }
}
