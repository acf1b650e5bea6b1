//! The concurrent tasks of a canary's thread.

use crate::alarms::store::Incident;
use crate::alarms::{Notifications, Outbox};
use crate::attempts::{Attempt, Outcome, RetryOptions, carry_out};
use crate::config::CanaryConfig;
use crate::counters::Counters;
use crate::events::Events;
use crate::failover::Region;
use crate::observations::{Observations, SharedObservations};
use crate::poll::HEARTBEATS;
use crate::prepare::AGAIN_AFTER;
use crate::probe::{ExpectedItems, Kind, Probe};
use crate::routers::Routers;
use crate::spool::Spool;
use evenkeel_authentication::SealingKey;
use evenkeel_availability::{CANARY_TABLE, Reporter, Tally, Windows, bucket};
use evenkeel_client::{Client, ClientTls, Error, now_s};
use evenkeel_process::Liveness;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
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
const NEW_EVERY: u64 = 11;
/// Every n-th operation is traced, so that traces are always available.
const FOLLOWED_EVERY: u64 = 61;
/// For this long after setup, a rejection is blamed on the router, not on a change to the user.
const FRESH: Duration = Duration::from_secs(60);
/// Interval of the thread's liveness signal.
const BEAT_EVERY: Duration = Duration::from_secs(5);
/// DNS refresh interval for routers.
const ROUTERS_EVERY: Duration = Duration::from_secs(60);
/// Poll interval for completed availability windows.
const TELL_EVERY: Duration = Duration::from_secs(10);
/// Timeout of each shutdown step.
const ENDED_WITHIN: Duration = Duration::from_secs(3);

/// A canary's components.
pub struct Canary {
    /// The current configuration.
    pub settings: watch::Receiver<CanaryConfig>,
    /// The identity under which windows are reported; has the canary's name.
    pub teller: Reporter,
    /// Decrypts the canary user's secret; `None` if routers do not verify signatures.
    pub sealing: Option<Arc<SealingKey>>,
    /// The TLS identity for connections to nodes.
    pub tls: ClientTls,
    /// The routers, and how requests are signed.
    pub routers: Routers,
    /// The regions to fail over to.
    pub regions: Vec<Region>,
    /// Windows not yet reported to the cluster.
    pub untold: Spool,
    /// Status shared with other threads.
    pub seen: Arc<Mutex<SharedObservations>>,
    /// The thread's liveness signal.
    pub pulse: Arc<Liveness>,
    /// Runtime state, initially empty.
    pub state: State,
}

/// A canary's runtime state.
pub struct State {
    /// The native client, once connected.
    pub client: RefCell<Option<Client>>,
    /// Its counters.
    pub numbers: RefCell<Counters>,
    notes: RefCell<ExpectedItems>,
    windows: Mutex<Windows>,
    /// When setup last completed; `None` if it must be repeated.
    fresh: Cell<Option<Instant>>,
    unprepared: Notify,
    /// Notified when setup succeeds or fails.
    pub setup_attempted: Notify,
    /// Whether this canary reports cluster-wide alarms.
    pub is_on_duty: Cell<bool>,
    /// Events to report to the cluster.
    pub events: Events,
    /// Reported alarms.
    pub calls: RefCell<Notifications>,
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
            numbers: RefCell::new(Counters::new()),
            // A canary writes less than once per millisecond, so this exceeds all earlier values.
            notes: RefCell::new(ExpectedItems::new(name, now_s() * 1000, Instant::now())),
            windows: Mutex::default(),
            fresh: Cell::new(None),
            unprepared: Notify::new(),
            setup_attempted: Notify::new(),
            is_on_duty: Cell::new(false),
            events: Events::default(),
            calls: RefCell::default(),
            stored_incidents: RefCell::default(),
            outbox: Outbox::default(),
        }
    }
}

impl Canary {
    /// Runs until `stopped` completes.
    pub async fn run(self: Rc<Self>, stopped: impl Future) {
        // Probes sent before any router is resolved would count as failed.
        let _ = timeout(TIMEOUT, self.routers.look()).await;
        let work = async {
            tokio::join!(
                self.beat(),
                self.keep_prepared(),
                self.probe(),
                self.look_on(),
                self.tidy(),
                self.watch_regions(),
                again(ROUTERS_EVERY, async || self.routers.look().await),
                again(TELL_EVERY, async || self.tell(now_s()).await),
            )
        };
        tokio::select! {
            _ = work => {}
            _ = stopped => {}
        }
        self.end().await;
    }

    /// The canary's name.
    pub fn name(&self) -> &str {
        &self.teller.name
    }

    /// The client, once connected.
    pub fn client(&self) -> Option<Client> {
        self.state.client.borrow().clone()
    }

    /// The shared status.
    pub fn seen(&self) -> MutexGuard<'_, SharedObservations> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn beat(&self) {
        loop {
            self.pulse.beat(0, Instant::now());
            sleep(BEAT_EVERY).await;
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
                self.state.fresh.set(Some(Instant::now()));
                self.state.unprepared.notified().await;
            } else {
                sleep(AGAIN_AFTER).await;
            }
        }
    }

    /// Sends probes at a fixed rate, regardless of latency.
    async fn probe(self: &Rc<Self>) {
        let (mut in_flight, mut next) = (JoinSet::new(), tokio::time::Instant::now());
        for number in 0.. {
            sleep_until(next).await;
            while in_flight.try_join_next().is_some() {}
            if in_flight.len() < IN_FLIGHT_MAX as usize {
                in_flight.spawn_local(self.clone().operate(number));
            } else {
                let kind = Kind::of(number, self.routers.known().len());
                self.lost(kind, number, format!("{IN_FLIGHT_MAX} operations are already in flight"));
            }
            let pause = self.settings.borrow().canary.pause();
            next = (next + pause).max(tokio::time::Instant::now());
        }
    }

    /// Executes the probe with this sequence number.
    async fn operate(self: Rc<Self>, number: u64) {
        self.routers.reload_authorities();
        let routers = self.routers.starting_at(number);
        let kind = Kind::of(number, routers.len());
        let asked = self.state.notes.borrow_mut().ask(kind);
        let Some(question) = asked else { return self.lost(kind, number, "all items are in use".to_owned()) };
        let began = Instant::now();
        let (outcome, attempts) = carry_out(&question, &routers, &self.retry_options(number)).await;
        if let Some(tally) = self.note(&question, outcome, &attempts, began.elapsed()) {
            self.fail_over(kind, number, tally);
        }
    }

    /// The options of the probe with this sequence number.
    pub fn retry_options(&self, number: u64) -> RetryOptions {
        RetryOptions {
            invocation: format!(
                "canary-{:x}-{number}",
                xxh3_64(self.name().as_bytes()) ^ self.teller.started_s
            ),
            is_new: number.is_multiple_of(NEW_EVERY),
            is_followed: number.is_multiple_of(FOLLOWED_EVERY),
            max_wait: TIMEOUT,
            pause: Duration::from_millis(xxh3_64(&number.to_le_bytes()) % (PAUSE_MS_MAX + 1)),
        }
    }

    /// Records an operation's outcome. Returns its counts, unless it is excused.
    fn note(
        &self,
        question: &Probe,
        outcome: Outcome,
        attempts: &[Attempt],
        took: Duration,
    ) -> Option<Tally> {
        let (now, way) = (Instant::now(), question.kind.way());
        let mut noticed =
            Observations { attempts: attempts.len() as u64, slowest: took, ..Observations::default() };
        for attempt in attempts {
            self.state.numbers.borrow_mut().tried(attempt.router, !attempt.is_failed);
            noticed.failed_at.extend(attempt.is_failed.then_some((attempt.router, 1)));
            noticed.last_fault = attempt.fault.clone().or(noticed.last_fault);
        }
        let repeated = (attempts.len() as u64).saturating_sub(1);
        let mut tally = Tally { repeated, ..Tally::default() };
        let answered = match &outcome {
            Outcome::Done(answer) => self.state.notes.borrow_mut().answered(question, answer, now),
            _ => {
                self.state.notes.borrow_mut().given_up(question, now);
                Ok(())
            }
        };
        if let Err(wrong) = answered {
            let routers: Vec<_> = attempts.iter().map(|attempt| attempt.router).collect();
            tracing::error!(?routers, "incorrect response: {wrong}");
            self.state.numbers.borrow_mut().wrong(1);
            (noticed.wrong, noticed.last_fault) = (1, Some(wrong));
        }
        let word = match outcome {
            Outcome::Unprepared if self.is_excused(now, took) => {
                self.seen().recent.add(now, &noticed);
                return None;
            }
            Outcome::Done(_) => {
                tally.done = 1;
                self.state.numbers.borrow_mut().took(took);
                "done"
            }
            Outcome::Throttled => {
                tally.throttled = 1;
                "throttled"
            }
            Outcome::Lost | Outcome::Unprepared => {
                (tally.failed, tally.lost, noticed.lost) = (1, 1, 1);
                "lost"
            }
        };
        noticed.asked = 1;
        self.seen().recent.add(now, &noticed);
        self.count(way, word, tally, took);
        Some(tally)
    }

    /// Whether a changed setup excuses a rejection, in which case setup is repeated.
    fn is_excused(&self, now: Instant, took: Duration) -> bool {
        match self.state.fresh.get().map(|since| now.saturating_duration_since(since)) {
            // The request predates the last setup.
            Some(ago) if ago < took => true,
            Some(ago) if ago < FRESH => false,
            _ => {
                self.state.fresh.set(None);
                self.state.unprepared.notify_one();
                true
            }
        }
    }

    /// Records an operation that failed before it was sent.
    fn lost(self: &Rc<Self>, kind: Kind, number: u64, fault: String) {
        let noticed = Observations { asked: 1, lost: 1, last_fault: Some(fault), ..Observations::default() };
        self.seen().recent.add(Instant::now(), &noticed);
        let tally = Tally { failed: 1, lost: 1, ..Tally::default() };
        self.count(kind.way(), "lost", tally, Duration::ZERO);
        self.fail_over(kind, number, tally);
    }

    /// Records an operation's outcome after failover.
    pub fn count_global(&self, way: usize, tally: Tally) {
        self.state.windows.lock().unwrap_or_else(PoisonError::into_inner).at(now_s()).all[way].add(tally);
    }

    fn count(&self, way: usize, outcome: &str, tally: Tally, took: Duration) {
        self.state.numbers.borrow_mut().ended(way, outcome);
        let mut windows = self.state.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let window = windows.at(now_s());
        let mut became = [Tally::default(); 2];
        became[way] = tally;
        window.add(Some(CANARY_TABLE), became);
        window.latency[way][bucket(took.as_micros() as u64)] += tally.done;
    }

    /// Reports the windows completed by `now_s` (Unix seconds).
    async fn tell(&self, now_s: u64) {
        let told = self.untold.tell(self.client().as_ref(), &self.state.windows, &self.teller, now_s).await;
        match told {
            Ok(()) => {}
            // The table was deleted, so recreate it.
            Err(Error::TableNotFound { .. }) => self.state.unprepared.notify_one(),
            Err(error) => tracing::debug!("cannot record availability yet: {error}"),
        }
    }

    /// Sends the remaining reports and deregisters this canary.
    async fn end(&self) {
        if timeout(ENDED_WITHIN, self.tell(u64::MAX)).await.is_err() {
            self.untold.write(&self.state.windows, &self.teller, u64::MAX);
        }
        self.suspend_alarms().await;
        let Some(client) = self.client() else { return };
        let _ = timeout(ENDED_WITHIN, self.state.events.tell(&client)).await;
        let heartbeat = client.items(CANARY_TABLE).delete((HEARTBEATS, self.name()));
        let _ = timeout(ENDED_WITHIN, heartbeat).await;
        let _ = timeout(ENDED_WITHIN, client.close()).await;
    }
}

/// Runs `act` repeatedly, pausing before each run.
async fn again(pause: Duration, mut act: impl AsyncFnMut()) {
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
    use evenkeel_client::AvailabilityRecord;
    use evenkeel_client::testing::Cluster;
    use std::path::PathBuf;

    /// A canary that has not begun.
    pub fn canary(tls: ClientTls) -> Canary {
        let name = "db1".to_owned();
        Canary {
            settings: watch::channel(CanaryConfig::inside(&client_file(), &name, Vec::new(), 1)).1,
            state: State::new(&name),
            teller: Reporter { kind: ReporterKind::Canary, name, zone: None, started_s: 1 },
            sealing: None,
            tls,
            routers: Routers::new(Names::new(Vec::new(), PathBuf::new()).unwrap(), 1),
            regions: Vec::new(),
            untold: Spool::read(None).unwrap(),
            seen: Arc::new(Mutex::new(SharedObservations { recent: Recent::default(), unprepared: None })),
            pulse: Arc::new(Liveness::new("canary", 1, Instant::now())),
        }
    }

    #[tokio::test]
    async fn an_embedded_canary_closes_its_events_when_it_stops() {
        let cluster = Cluster::start().await;
        let (client, canary) = (cluster.client().await, canary(cluster.config().tls));
        client.keep_availability().await.unwrap();
        canary.state.calls.borrow_mut().due(7, &[firing("EvenkeelDown", "db1", 7)], |_| true, |_| false);
        canary.suspend_alarms().await;
        canary.state.events.tell(&client).await.unwrap();
        let mut ends = Vec::new();
        let take = |told| match told {
            AvailabilityRecord::Event(event) => ends.push(event.until_s.is_some()),
            AvailabilityRecord::Window(_) => {}
        };
        client.told_of(0, take).await.unwrap();
        assert_eq!(ends, [true]);
    }

    #[tokio::test]
    async fn the_table_of_availability_is_made_again_if_somebody_has_deleted_it() {
        let cluster = Cluster::start().await;
        let canary = canary(cluster.config().tls);
        *canary.state.client.borrow_mut() = Some(cluster.client().await);
        canary.count(WRITES, "done", Tally { done: 1, ..Tally::default() }, Duration::ZERO);
        canary.tell(u64::MAX).await;
        timeout(TIMEOUT, canary.state.unprepared.notified()).await.expect("it knows what is missing");
    }

    #[tokio::test]
    async fn a_refusal_counts_once_everything_is_prepared() {
        let canary = canary(Cluster::start().await.config().tls);
        let end = |outcome, took| {
            let question = canary.state.notes.borrow_mut().ask(Kind::Put).unwrap();
            canary.note(&question, outcome, &[], took);
            let Observations { asked, lost, .. } = canary.seen().recent.last(Instant::now(), FRESH);
            (asked, lost)
        };
        assert_eq!(end(Outcome::Unprepared, Duration::ZERO), (0, 0), "it only says that the router lives");
        assert_eq!(end(Outcome::Lost, TIMEOUT), (1, 1), "an outage counts from the first moment");
        canary.state.fresh.set(Some(Instant::now()));
        assert_eq!(end(Outcome::Unprepared, FRESH), (1, 1), "it was asked before");
        assert_eq!(
            end(Outcome::Unprepared, Duration::ZERO),
            (2, 2),
            "applications are refused like that, too"
        );
        canary.state.fresh.set(Instant::now().checked_sub(2 * FRESH));
        assert_eq!(end(Outcome::Unprepared, Duration::ZERO), (2, 2), "somebody may have changed the key");
        assert!(canary.state.fresh.get().is_none(), "it is prepared again");
        assert_eq!(end(Outcome::Done(serde_json::json!({})), TIMEOUT), (3, 2));
        let (mut windows, mut all) = (canary.state.windows.lock().unwrap().clone(), Tally::default());
        while let Some((began_s, window)) = windows.ended(u64::MAX) {
            all.add(window.tables[CANARY_TABLE][WRITES]);
            windows.forget(began_s);
        }
        assert_eq!((all.done, all.lost), (1, 2));
    }
}
