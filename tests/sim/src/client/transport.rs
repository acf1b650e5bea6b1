//! The transport of a simulated client: frames over the simulated network, on virtual time.
//!
//! It injects client-side faults, and checks the use of the route cache.

use crate::cluster::{CLIENTS_TABLE, CoreAddr, Shape};
use crate::coverage::Coverage;
use crate::names::{core_of, place, table_name};
use crate::watch::PromiseChecker;
use bytes::BytesMut;
use evenkeel_caller::{
    BudgetPolicy, Caller, CallerState, Cause, Deadline, Error, Failure, HedgePolicy, Hedging, LaneChoice,
    LookupMode, LookupOutcome, Outcome, PrefetchedRoute, RequestWriter, RetryBudget, RetryPolicy, Route,
    RouteCache, SpareRows, StageTimes, Target, TimedCall, Tokens, Transport, lock, refusal,
};
use evenkeel_host::memory::TestRuntime;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{LookUps, Lookup, LookupResponse, LookupTarget, Prepare, RouteVersion};
use evenkeel_wire::{Frame, Kind, RefusalCode, decode, encode, frame};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;

/// The reply to a look-up replaces a newer cached route.
pub const OLDER_ANSWER_TAKEN: Mutant = Mutant("client: an older answer takes the place of a newer route");

/// More routes than a run has partitions.
const ROUTES_MAX: usize = 10_000;
/// About one round trip: when a connection is reset, or a get is hedged.
const ROUND_TRIP: Duration = Duration::from_millis(1);
/// Longest delay of a replayed request.
const REPLAY_NS_MAX: u64 = 8_000_000_000;
/// The client id of replayed requests. Their replies are discarded.
const REPLAYER: u64 = 999;

/// What all clients of a run share.
pub struct Environment {
    pub runtime: TestRuntime,
    pub shape: Rc<Shape>,
    pub seen: Coverage,
    pub watch: PromiseChecker,
    /// Requests that the network has not taken yet, with their clients and destinations.
    pub outgoing: RefCell<Vec<(u64, CoreAddr, Frame)>>,
}

/// How a client's connections misbehave. A rate of 0 means never.
#[derive(Clone, Copy, Default)]
pub struct Faults {
    /// A connection counts as lost when a reply takes this long.
    pub silence: Duration,
    /// An operation may take this long, if that exceeds its usual timeout.
    pub patience: Duration,
    /// One attempt in this many loses its connection while the request is in flight.
    pub reset_once_in: u64,
    /// One attempt in this many goes to a random core.
    pub misroute_once_in: u64,
    /// One request in this many arrives again later.
    pub replay_once_in: u64,
    /// Every fourth client takes a core for unreachable once in this many times.
    pub detour_once_in: u64,
    /// Whether a core stays suspected after a lost connection. Otherwise connections are restored at once.
    pub remembers_losses: bool,
}

/// One client.
pub struct SimTransport {
    pub id: u64,
    pub env: Rc<Environment>,
    /// How far its wall clock is ahead of true time.
    pub wall_ahead_ns: Cell<i64>,
    /// How many of the next attempts are lost with their connections.
    pub outage: Cell<u32>,
    /// The ids of attempts that have written, or still may.
    pub unresolved: RefCell<BTreeSet<u64>>,
    /// Look-ups so far, without those that follow an unhelpful one.
    pub first_lookups: Cell<u64>,
    /// Whether the next look-up retries a failed one.
    pub lookup_failed: Cell<bool>,
    pub suspected: RefCell<BTreeSet<CoreAddr>>,
    /// How long a core is avoided for eventually consistent reads; by default not at all.
    pub read_avoid_time: Cell<Duration>,
    avoided_until: RefCell<BTreeMap<CoreAddr, Duration>>,
    /// The stage times of its slowest request.
    pub slowest: Cell<StageTimes>,
    /// The cores to which a clone still has the connections of its snapshot. They deliver nothing.
    dead_connections: RefCell<BTreeSet<CoreAddr>>,
    /// Whether a lost connection ends its session. Losses are so frequent that such a client uses few spare rows.
    renews_session: Cell<bool>,
    this: Weak<SimTransport>,
    state: CallerState,
    pub(super) faults: Faults,
    cache: Mutex<RouteCache>,
    /// The newest route version that was ever cached for each key.
    versions: RefCell<BTreeMap<Vec<u8>, RouteVersion>>,
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Frame>>>,
    /// The index of the usual metadata server.
    server: Cell<usize>,
}

/// A look-up in flight.
pub struct PendingLookup {
    server: Target,
    result: Cell<Option<oneshot::Receiver<Option<LookupOutcome>>>>,
}

/// The simulated network needs no address.
pub fn target(at: CoreAddr) -> Target {
    Target { place: place(at, 0), address: "".into(), zone: "".into() }
}

fn warm_hedging() -> Mutex<Hedging> {
    let mut hedging =
        Hedging::new(HedgePolicy { percentile: 50.0, extra_percent: 100 }).expect("the policy is valid");
    (0..1_000).for_each(|_| hedging.answered(ROUND_TRIP));
    Mutex::new(hedging)
}

impl SimTransport {
    /// A client with an empty cache. Its zone, hedging and retry limit vary with `id`.
    pub fn new(id: u64, env: &Rc<Environment>, faults: Faults) -> Rc<SimTransport> {
        SimTransport::with_session(id, env, faults, Tokens::new(u128::from(id) + 1), SpareRows::default())
    }

    /// A clone from a snapshot of this client's machine.
    pub fn restore(&self, id: u64) -> Rc<SimTransport> {
        let tokens = Tokens::clone(&self.state.tokens);
        let clone =
            SimTransport::with_session(id, &self.env, self.faults, tokens, self.state.spare_rows.clone());
        let Shape { nodes, cores, .. } = *self.env.shape;
        let all = (0..nodes).flat_map(|node| (0..cores).map(move |core| CoreAddr { node, core }));
        clone.dead_connections.borrow_mut().extend(all);
        clone.renews_session.set(true);
        clone
    }

    fn with_session(
        id: u64,
        env: &Rc<Environment>,
        mut faults: Faults,
        tokens: Tokens,
        spare_rows: SpareRows,
    ) -> Rc<SimTransport> {
        // A real connection stays up while its request waits for another region.
        let round_trip =
            Duration::from_millis(env.shape.round_trips_ms.into_iter().flatten().max().unwrap_or(0));
        faults.silence = faults.silence.max(5 * round_trip);
        let mut retry = RetryPolicy::default();
        retry.attempts_max = if id % 8 == 7 { 3 } else { 16 };
        (retry.backoff_first_us, retry.backoff_max_us) = (1_000, 50_000);
        let state = CallerState {
            retry,
            budget: Mutex::new(RetryBudget::new(BudgetPolicy::default(), 0)),
            zone: Some(format!("zone-{}", id % 3)),
            hedging: id.is_multiple_of(2).then(warm_hedging),
            tokens: Arc::new(tokens),
            counters: Arc::default(),
            closed: false.into(),
            is_stretched: env.shape.round_trips_ms.is_some().into(),
            isolation: Default::default(),
            leaderless_until_us: Default::default(),
            spare_rows,
            waiting_writes: Arc::default(),
        };
        Rc::new_cyclic(|this| SimTransport {
            id,
            env: Rc::clone(env),
            wall_ahead_ns: Cell::default(),
            outage: Cell::default(),
            unresolved: RefCell::default(),
            first_lookups: Cell::default(),
            lookup_failed: Cell::default(),
            suspected: RefCell::default(),
            read_avoid_time: Cell::default(),
            avoided_until: RefCell::default(),
            slowest: Cell::default(),
            dead_connections: RefCell::default(),
            renews_session: Cell::new(id % 3 == 1),
            this: this.clone(),
            state,
            faults,
            cache: Mutex::new(RouteCache::new(ROUTES_MAX)),
            versions: RefCell::default(),
            waiting: RefCell::default(),
            server: Cell::new(id as usize % 2),
        })
    }

    /// A table, from the cache or together with the route to `key`.
    pub async fn open_table(
        &self,
        table: &str,
        key: &[u8],
        deadline: Duration,
    ) -> Result<(Arc<TableRow>, Option<PrefetchedRoute>), Error> {
        if let Some(table) = lock(&self.cache).table(table) {
            return Ok((table, None));
        }
        Caller(self).find_table(Lookup { table, sought: LookupTarget::Owner, key }, false, deadline).await
    }

    /// The cached route to a key of the clients' table.
    pub fn cached_route(&self, key: &[u8]) -> Option<Arc<Route>> {
        let mut cache = lock(&self.cache);
        let table = cache.table(&table_name(CLIENTS_TABLE))?;
        cache.find(table.id, LookupTarget::Owner, key)
    }

    pub fn drop_cache(&self) {
        lock(&self.cache).clear_tables();
        self.versions.take();
    }

    /// Reports errors that no fault can explain.
    pub fn check_error(&self, error: &Error) {
        if matches!(
            error,
            Error::Invalid { .. }
                | Error::Unsupported { .. }
                | Error::Internal { .. }
                | Error::Forbidden { .. }
                | Error::TableNotFound { .. }
        ) {
            self.env.watch.report(format!("client {} gets an unexpected error: {error}", self.id));
        }
    }

    pub fn receive(&self, reply: Frame) {
        let id = reply.header.request_id;
        let code = refusal(&reply).and_then(|(cause, _)| cause).map(Cause::code);
        let is_uncertain = matches!(code, Some(RefusalCode::Unknown | RefusalCode::Failed));
        if reply.header.kind != Kind::Written as u16 && !is_uncertain {
            self.unresolved.borrow_mut().remove(&id);
        }
        if let Some(waiter) = self.waiting.borrow_mut().remove(&id) {
            // The attempt may have been abandoned.
            let _ = waiter.send(reply);
        }
    }

    /// Sends one request, and returns the reply or why the connection failed.
    pub async fn round_trip(
        &self,
        link: &Target,
        encode: impl FnOnce(RequestWriter<'_>),
        timeout_us: u64,
    ) -> Result<Frame, String> {
        if self.outage.replace(self.outage.get().saturating_sub(1)) > 0 {
            return Err("network outage".to_owned());
        }
        let (to, id) = (core_of(link.place), self.random());
        let mut buffer = BytesMut::new();
        encode(RequestWriter { buffer: &mut buffer, request_id: id, timeout_us });
        if self.dead_connections.borrow().contains(&to) {
            self.sleep(ROUND_TRIP).await;
            self.dead_connections.borrow_mut().remove(&to);
            return Err("connection of a snapshot".to_owned());
        }
        let request = frame::open(buffer.freeze()).expect("the client encodes valid frames");
        if self.once_in(self.faults.replay_once_in) {
            self.replay_later(to, &request);
        }
        self.unresolved.borrow_mut().insert(id);
        let timeout = if self.once_in(self.faults.reset_once_in) { ROUND_TRIP } else { self.faults.silence };
        let reply = self.env.runtime.within(timeout, self.send(to, request)).await;
        reply.and_then(Result::ok).ok_or_else(|| "connection lost".to_owned())
    }

    fn send(&self, to: CoreAddr, request: Frame) -> oneshot::Receiver<Frame> {
        let (waiter, reply) = oneshot::channel();
        self.waiting.borrow_mut().insert(request.header.request_id, waiter);
        self.env.outgoing.borrow_mut().push((self.id, to, request));
        reply
    }

    fn once_in(&self, count: u64) -> bool {
        count > 0 && self.random().is_multiple_of(count)
    }

    fn replay_later(&self, to: CoreAddr, request: &Frame) {
        // A partition does not remember that it has rejected a single-partition transaction.
        if decode::<Prepare>(request).is_ok_and(|prepare| prepare.is_alone) {
            return;
        }
        // Most replays come soon, and some long after the transaction.
        let delay = Duration::from_nanos(self.random() % (REPLAY_NS_MAX >> (self.random() % 12)));
        let (env, request) = (Rc::clone(&self.env), request.clone());
        self.env.runtime.spawn(async move {
            env.runtime.sleep(delay).await;
            // The reply must not pass for that of the original.
            env.outgoing.borrow_mut().push((REPLAYER, to, request));
        });
    }

    /// Takes the reply to a look-up into the cache; `None` if the server has rejected it.
    fn refresh_cache(&self, table: &str, key: &[u8], reply: &Frame) -> Option<LookupOutcome> {
        let found = decode::<LookupResponse>(reply).ok()?;
        self.check_route_version(key);
        if self.mutant_enabled(OLDER_ANSWER_TAKEN) {
            lock(&self.cache).clear_tables();
        }
        let answered = lock(&self.cache).take([table], found).pop();
        self.check_route_version(key);
        answered
    }

    /// A cached route must never be replaced by an older one.
    fn check_route_version(&self, key: &[u8]) {
        let mut versions = self.versions.borrow_mut();
        let Some(now) = self.cached_route(key).map(|route| route.route_version()) else {
            versions.remove(key);
            return;
        };
        if let Some(before) = versions.insert(key.to_vec(), now).filter(|before| *before > now) {
            self.env
                .watch
                .report(format!("a client goes to a wrong partition again: by {now:?} after {before:?}"));
        }
    }
}

impl Transport for SimTransport {
    type Instant = Duration;
    type Elapsed = ();
    type Link = Target;
    type Lookup = PendingLookup;
    type Trace = ();

    fn state(&self) -> &CallerState {
        &self.state
    }

    fn cache(&self) -> &Mutex<RouteCache> {
        &self.cache
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.env.runtime.now_ns())
    }

    fn microseconds(&self, instant: Duration) -> u64 {
        instant.as_micros() as u64
    }

    fn wall_ns(&self) -> u64 {
        self.env.runtime.wall_ns().saturating_add_signed(self.wall_ahead_ns.get())
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.env.runtime.sleep(duration)
    }

    fn random(&self) -> u64 {
        self.env.runtime.random()
    }

    async fn timeout_at<F: Future>(&self, deadline: Duration, future: F) -> Result<F::Output, ()> {
        self.env.runtime.within(deadline.saturating_sub(self.now()), future).await.ok_or(())
    }

    fn address(&self, place: evenkeel_model::ShardAddr) -> Option<Target> {
        Some(Target { place, ..target(core_of(place)) })
    }

    fn link(&self, wanted: &Target) -> Target {
        if !self.once_in(self.faults.misroute_once_in) {
            return wanted.clone();
        }
        let Shape { nodes, cores, .. } = *self.env.shape;
        target(CoreAddr { node: self.random() as usize % nodes, core: self.random() as usize % cores })
    }

    fn peer(link: &Target) -> &Target {
        link
    }

    fn is_usable(&self, target: &Target) -> bool {
        let pretends = self.id % 4 == 1 && self.once_in(self.faults.detour_once_in);
        !pretends && !self.suspected.borrow().contains(&core_of(target.place))
    }

    fn suspect(&self, link: &Target) {
        if self.renews_session.get() {
            // The id stands for the bits of the next handshake.
            self.state.tokens.renew(self.id.into());
        }
        self.suspected.borrow_mut().extend(self.faults.remembers_losses.then(|| core_of(link.place)));
    }

    fn avoid_for_reads(&self, link: &Target) {
        self.avoided_until.borrow_mut().insert(core_of(link.place), self.now() + self.read_avoid_time.get());
    }

    fn serves_reads(&self, target: &Target) -> bool {
        let until = self.avoided_until.borrow().get(&core_of(target.place)).copied();
        self.is_usable(target) && until.is_none_or(|until| until <= self.now())
    }

    async fn exchange(
        &self,
        link: &Target,
        _: LaneChoice,
        encode: impl FnOnce(RequestWriter<'_>),
        deadline: Deadline<Duration>,
    ) -> Result<Frame, Failure> {
        match self.timeout_at(deadline.at, self.round_trip(link, encode, deadline.left_us)).await {
            Ok(reply) => reply.map_err(|reason| Failure::lost(reason, true)),
            Err(()) => Err(Failure::timeout(link, true)),
        }
    }

    fn start_lookup(&self, mode: LookupMode<&Target>, query: Lookup<'_>, _: Duration) -> PendingLookup {
        let is_first =
            !self.lookup_failed.take() && matches!(mode, LookupMode::Usual | LookupMode::Piggyback(..));
        self.first_lookups.update(|count| count + u64::from(is_first));
        let servers = self.env.shape.servers();
        let index = match mode {
            LookupMode::OtherThan(Some(tried)) => usize::from(core_of(tried.place) == servers[0]),
            LookupMode::OtherThan(None) => 1 - self.server.get(),
            _ => self.server.get(),
        };
        let request = LookUps { is_sure: mode.is_consistent(), asked: vec![query] };
        let request = encode(&request, self.random(), self.microseconds(self.faults.silence));
        let reply = self.send(servers[index], frame::open(request).expect("it was just encoded"));
        let (table, key) = (query.table.to_owned(), query.key.to_vec());
        let (this, (done, result)) = (self.this.upgrade().expect("it is borrowed"), oneshot::channel());
        self.env.runtime.spawn(async move {
            let reply = this.env.runtime.within(this.faults.silence, reply).await;
            let answered = reply.and_then(|reply| this.refresh_cache(&table, &key, &reply.ok()?));
            if answered.is_none() {
                this.server.set(1 - index);
            }
            // Most look-ups are not awaited.
            let _ = done.send(answered);
        });
        PendingLookup { server: target(servers[index]), result: Cell::new(Some(result)) }
    }

    async fn lookup_result(
        &self,
        lookup: &PendingLookup,
        deadline: Duration,
    ) -> Result<LookupOutcome, Failure> {
        let result = lookup.result.take().expect("a look-up is awaited once");
        let outcome = match self.timeout_at(deadline, result).await {
            Ok(Ok(Some(answered))) => return Ok(answered),
            Ok(_) => Outcome::ConnectionLost { sent: false },
            Err(()) => Outcome::Timeout { sent: false },
        };
        self.lookup_failed.set(true);
        Err(Failure { outcome, cause: None, message: "the metadata server is unavailable".to_owned() })
    }

    fn lookup_server(lookup: &PendingLookup) -> Option<&Target> {
        Some(&lookup.server)
    }

    async fn catalogue_route(&self, _: Option<&Arc<Route>>) -> Result<Arc<Route>, Error> {
        unreachable!("only the operator calls the control plane")
    }

    fn record_call(&self, call: TimedCall<'_, Duration>) {
        self.slowest.update(|slowest| std::cmp::max_by_key(slowest, call.times, StageTimes::total));
    }

    fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.env.runtime.mutant_enabled(mutant)
    }
}
