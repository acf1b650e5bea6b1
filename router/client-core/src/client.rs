//! The client's shared state, startup and shutdown.

use crate::admin::local_index_counts::IndexSample;
use crate::admin::secrets::poll_revocations;
use crate::admin::user_cache::{UserCache, run_refresher, run_watcher};
use crate::api::streams::{FeedShard, StreamId};
use crate::audit::Delegation;
use crate::config::ClientConfig;
use crate::control_tokens::ControlAttempt;
use crate::erased::{AnyAnswer, AnyRequest, BoxFuture, Erased};
use crate::file::ClientFileError;
use crate::fork::PerProcess;
use crate::limits::{CATALOGUE_READ_TIMEOUT, DETACHED_BYTES_MAX, TIMEOUT_MAX};
use crate::routing::catalogue::CatalogueReplicas;
use crate::routing::fan_out_cache::FanOutCache;
use crate::routing::isolation::run_isolation_detector;
use crate::routing::lookups::Lookups;
use crate::routing::metadata_servers::run_discovery;
use crate::routing::router_seed::without_credentials;
use crate::scope::ScopeCache;
use crate::telemetry::availability::{AvailabilityRecorder, run_reporter};
use crate::telemetry::latency::{Operation, OperationLatencies, Timing};
use crate::telemetry::slow::{SlowRequests, run_sender};
use crate::telemetry::trace::Trace;
use crate::transport::connection::{Dialer, quic_config};
use crate::transport::endpoint::Endpoint;
use crate::transport::links::Links;
use evenkeel_caller::{
    Caller, CallerState, ClientStatistics, Consistency, Counters, Error, Hedging, Options, PrefetchedRoute,
    Request, RetryBudget,
};
use evenkeel_tasks::Task;
use std::fmt;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// A client of one cluster. Clones share connections and the route cache. Dropping the last clone stops its tasks and
/// connections.
///
/// Every operation, including retries, ends within [`ClientConfig::timeout`] or the timeout given to
/// [`Client::within`]. Dropping an operation's future discards the response: a write that was sent may still be
/// applied, and a transaction that has started commits or aborts in the background.
///
/// Once the runtime on which it connected has shut down, operations fail with [`Error::Closed`].
///
/// | to | call |
/// |---|---|
/// | connect and close | [`from_file`](Self::from_file), [`connect`](Self::connect), [`finish`](Self::finish) |
/// | read and write | [`items`](Self::items), [`batch`](Self::batch), [`transaction`](Self::transaction) |
/// | manage tables | [`ensure_table`](Self::ensure_table), [`list_tables`](Self::list_tables), [`delete_table`](Self::delete_table) |
/// | operate the cluster | [`admin`](Self::admin) |
#[derive(Clone)]
pub struct Client {
    owner: Arc<PerProcess<Owner>>,
    /// The trace that records item requests, if any.
    pub(crate) trace: Option<Arc<Trace>>,
    /// Overrides the configured timeout.
    max_wait: Option<Timeouts>,
    /// The route prefetched for the next request.
    pub(crate) prefetched: Option<Arc<PrefetchedRoute>>,
    /// Whether table look-ups must be consistent.
    pub(crate) is_strong: bool,
    /// Whether it acts for a [`crate::FailoverClient`], to which the ARN of any replica names the global table.
    pub(crate) fails_over: bool,
    /// How rows of the catalogue are read.
    pub(crate) catalogue_consistency: Consistency,
    /// The user for whom a router makes changes.
    pub(crate) delegation: Option<Arc<Delegation>>,
    /// The request whose steps those changes are.
    pub(crate) control_attempt: Option<Arc<ControlAttempt>>,
}

/// An error from [`Client::from_file`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The file, or one that it names, cannot be used.
    #[error(transparent)]
    File(#[from] ClientFileError),
    /// The cluster cannot be used.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// A timeout override.
#[derive(Clone, Copy)]
enum Timeouts {
    /// A timeout per operation.
    Each(Duration),
    /// A deadline shared by all operations of one request.
    Until(Instant),
}

/// Ends the client when the last clone is gone.
struct Owner {
    inner: Arc<Inner>,
    tasks: Vec<AbortHandle>,
}

/// What clones and tasks share.
pub(crate) struct Inner {
    pub(crate) config: ClientConfig,
    pub(crate) links: Arc<Links>,
    pub(crate) holders: CatalogueReplicas,
    pub(crate) lookups: Arc<Lookups>,
    /// The shards of streams.
    pub(crate) shards: FanOutCache<FeedShard, StreamId>,
    /// Items and bytes of partitions.
    pub(crate) counts: FanOutCache<(u64, u64)>,
    /// The samples behind the counts of local indexes.
    pub(crate) index_samples: FanOutCache<IndexSample>,
    pub(crate) user_cache: UserCache,
    pub(crate) scope: ScopeCache,
    pub(crate) state: CallerState,
    pub(crate) timing: Timing,
    pub(crate) slow: SlowRequests,
    pub(crate) started: Instant,
    pub(crate) in_flight: InFlight,
    /// The bytes left for transactions whose futures were dropped.
    pub(crate) detached_bytes: Arc<Semaphore>,
    pub(crate) observed: Option<AvailabilityRecorder>,
}

impl Client {
    /// Connects using the `client.toml` written by `evenkeel dev` or `evenkeel init`, or the directory containing it.
    ///
    /// # Errors
    /// A file that cannot be used, by its path; and those of [`Client::connect`].
    pub async fn from_file(path: impl AsRef<Path>) -> Result<Client, ConnectError> {
        let config = ClientConfig::from_file(path.as_ref())?;
        Ok(Client::connect(config).await?)
    }

    /// Finds the cluster by its seeds, and its metadata servers.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a configuration that cannot be used; [`Error::Seeds`] with the failure of each seed; failures
    /// to read the catalogue, of which one row is enough.
    pub async fn connect(config: ClientConfig) -> Result<Client, Error> {
        Client::start(config).await
    }

    fn start(config: ClientConfig) -> BoxFuture<'static, Result<Client, Error>> {
        Box::pin(async move {
            if config.tells_as.as_deref() == Some("") {
                return Err(Error::invalid("report_as: the application name must not be empty"));
            }
            let inner = Arc::new(Inner::new(config)?);
            if let Err(error) = inner.begin().await {
                inner.close();
                return Err(error);
            }
            let client = Client::of(Arc::new(PerProcess::new(Owner::start(inner))));
            client.start_reporter();
            Ok(client)
        })
    }

    /// In a forked process, moves this client and all its clones to new connections on the current runtime.
    ///
    /// It starts from the addresses that the parent knew, so it does not wait for the network, and requests meet an outage
    /// with their own timeouts. Write tokens start over: with the parent's, nodes would discard writes as duplicates.
    pub(crate) fn renew_after_fork(&self) -> Result<(), Error> {
        let is_renewed = self.owner.renew(|Owner { inner: parent, .. }| {
            let inner = Inner::new(parent.config.after_fork())?;
            inner.links.dialer().inherit_nodes(parent.links.dialer());
            inner.holders.inherit(&parent.holders);
            inner.inherit_servers(parent);
            let owner = Owner::start(Arc::new(inner));
            if parent.in_flight.is_closing() {
                owner.end();
            }
            Ok::<_, Error>(owner)
        })?;
        if is_renewed {
            self.start_reporter();
        }
        Ok(())
    }

    fn start_reporter(&self) {
        if self.inner().observed.is_some() {
            evenkeel_tasks::spawn(run_reporter(self.weak()));
        }
    }

    fn of(owner: Arc<PerProcess<Owner>>) -> Client {
        Client {
            owner,
            trace: None,
            max_wait: None,
            prefetched: None,
            is_strong: false,
            fails_over: false,
            catalogue_consistency: Consistency::Strong,
            delegation: None,
            control_attempt: None,
        }
    }

    /// A weak handle that returns the client while any clone exists.
    pub(crate) fn weak(&self) -> impl Fn() -> Option<Client> + Send + use<> {
        let owner = Arc::downgrade(&self.owner);
        move || owner.upgrade().map(Client::of)
    }

    /// A clone with this timeout per operation, including retries. Cheap enough to create per request.
    pub fn within(&self, timeout: Duration) -> Client {
        Client { max_wait: Some(Timeouts::Each(timeout)), ..self.clone() }
    }

    /// The timeout set by [`Client::within`], if any.
    pub(crate) fn timeout_override(&self) -> Option<Duration> {
        match self.max_wait? {
            Timeouts::Each(timeout) => Some(timeout),
            Timeouts::Until(_) => None,
        }
    }

    /// A clone whose operations share the deadline of one operation starting now.
    #[doc(hidden)]
    pub fn for_one_request(&self) -> Client {
        self.until(self.deadline())
    }

    /// A clone whose operations share this deadline.
    pub(crate) fn until(&self, deadline: Instant) -> Client {
        Client { max_wait: Some(Timeouts::Until(deadline)), ..self.clone() }
    }

    /// An untraced clone with its own timeout and no request token, for work that continues after a response.
    #[doc(hidden)]
    pub fn untraced(&self) -> Client {
        let max_wait = self.max_wait.filter(|max_wait| matches!(max_wait, Timeouts::Each(_)));
        Client { trace: None, max_wait, control_attempt: None, ..self.clone() }
    }

    /// The deadline of an operation starting now.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline_from(Instant::now)
    }

    fn deadline_from(&self, now: impl FnOnce() -> Instant) -> Instant {
        let timeout = match self.max_wait {
            Some(Timeouts::Until(deadline)) => return deadline,
            Some(Timeouts::Each(timeout)) => timeout,
            None => self.inner().config.timeout,
        };
        now() + timeout.min(TIMEOUT_MAX)
    }

    /// The options of a request starting now.
    pub(crate) fn options(&self) -> Options<'_, Inner> {
        self.options_at(None)
    }

    /// The same with a fresh clock reading. Such options serve only one request.
    pub(crate) fn options_at(&self, now: Option<Instant>) -> Options<'_, Inner> {
        let trace = self.trace.as_deref();
        let prefetched = self.prefetched.as_deref();
        Options {
            deadline: self.deadline_from(|| now.unwrap_or_else(Instant::now)),
            now,
            trace,
            prefetched,
            has_fallback: false,
        }
    }

    /// The client's counters.
    pub fn statistics(&self) -> ClientStatistics {
        self.inner().state.counters.snapshot()
    }

    /// Datagrams that the kernel has dropped at the client's socket, usually because its receive buffer was full.
    ///
    /// This reads `/proc`, so call it to collect metrics, not per request. `None` on other systems than Linux, and once
    /// the socket is closed.
    pub fn udp_receive_drops(&self) -> Option<u64> {
        self.inner().links.dialer().endpoint().receive_drops()
    }

    /// Item operation latencies by kind, omitting unused kinds.
    pub fn latencies(&self) -> Vec<OperationLatencies> {
        self.inner().timing.latencies()
    }

    /// Shuts down the client and all clones gracefully: new operations fail with [`Error::Closed`], and those in flight,
    /// including dropped transactions, complete or time out.
    /// Multi-operation work, such as a paged scan, may fail between operations. A client with
    /// [`ClientConfig::tells_as`] first spends up to a second reporting availability.
    pub async fn finish(&self) {
        self.report_remaining().await;
        self.inner().in_flight.end().await;
        self.close().await;
    }

    /// Closes the client and all clones, and waits until the nodes are notified. In-flight operations fail.
    pub async fn close(&self) {
        self.owner.end();
        self.inner().links.dialer().endpoint().closed().await;
    }

    pub(crate) fn caller(&self) -> Caller<'_, Inner> {
        Caller(self.inner())
    }

    pub(crate) fn inner(&self) -> &Inner {
        &self.owner.inner
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { config, in_flight, .. } = self.inner();
        f.debug_struct("Client")
            .field("seeds", &Vec::from_iter(config.seeds.iter().map(|seed| without_credentials(seed))))
            .field("zone", &config.zone)
            .field("timeout", &self.timeout_override().unwrap_or(config.timeout))
            .field("is_closed", &in_flight.is_closing())
            .finish_non_exhaustive()
    }
}

impl Inner {
    /// Opens a socket on the current runtime, but sends nothing.
    fn new(config: ClientConfig) -> Result<Inner, Error> {
        let hedging = config.hedge.map(Hedging::new).transpose()?.map(Mutex::new);
        let counters = Arc::new(Counters::default());
        let links = Arc::new(Links::new(Arc::new(dialer(&config, counters.clone())?)));
        let tokens = links.dialer().tokens.clone();
        Ok(Inner {
            lookups: Arc::new(Lookups::new(links.clone(), counters.clone(), config.cached_routes, random())),
            links,
            holders: CatalogueReplicas::default(),
            shards: FanOutCache::default(),
            counts: FanOutCache::default(),
            index_samples: FanOutCache::default(),
            user_cache: UserCache::new(),
            scope: ScopeCache::default(),
            state: CallerState {
                retry: config.retry,
                budget: Mutex::new(RetryBudget::new(config.retry_budget, 0)),
                zone: config.zone.clone(),
                is_stretched: AtomicBool::new(false),
                isolation: Default::default(),
                leaderless_until_us: Default::default(),
                spare_rows: Default::default(),
                hedging,
                tokens,
                counters,
                closed: AtomicBool::new(false),
                waiting_writes: Arc::default(),
            },
            timing: Timing::new(),
            slow: SlowRequests::default(),
            started: Instant::now(),
            in_flight: InFlight::default(),
            observed: AvailabilityRecorder::new(&config),
            detached_bytes: Arc::new(Semaphore::new(DETACHED_BYTES_MAX)),
            config,
        })
    }

    /// An id for a request. It differs from those of all other clients, even of a clone with the same random bits.
    pub(crate) fn unique_id(&self) -> u128 {
        self.state.tokens.unique_id(local_entropy())
    }

    /// Runs an operation that consists of one untraced request.
    pub(crate) async fn call<Q>(&self, request: &Q, deadline: Instant) -> Result<Q::Answer, Error>
    where
        Q: Request<Answer: Send + Sync + 'static> + Sync,
    {
        self.call_any(&Erased(request), deadline).await.map(AnyAnswer::downcast)
    }

    /// Like [`call`](Inner::call), for an erased request.
    pub(crate) fn call_any<'a>(
        &'a self,
        request: &'a AnyRequest<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<AnyAnswer, Error>> {
        Box::pin(async move {
            let _begun = self.in_flight.begin()?;
            let timed = self.timing.begin(Operation::Control, request.destination().table);
            let answer = timed.scope(pin!(Caller(self).call(request, Options::until(deadline)))).await;
            timed.end(&answer);
            answer
        })
    }

    /// Finds the cluster and its metadata servers.
    async fn begin(&self) -> Result<(), Error> {
        // Unresponsive seeds may take longer than the timeout for reading a row.
        self.catalogue(None).await?;
        match self.find_leader(Instant::now() + CATALOGUE_READ_TIMEOUT).await {
            Ok(_) => self.find_servers(true).await,
            Err(error) => {
                if !self.start_isolated().await {
                    return Err(error);
                }
                tracing::warn!(%error, "starting in an isolated region; tables and users may be stale");
            }
        }
        if self.config.follow_users { self.load_users().await } else { Ok(()) }
    }

    fn close(&self) {
        self.state.closed.store(true, Ordering::Relaxed);
        self.in_flight.is_closing.store(true, Ordering::SeqCst);
        self.user_cache.close();
        self.links.dialer().endpoint().close();
    }
}

/// Counts in-flight operations, and rejects new ones during shutdown.
#[derive(Default)]
pub(crate) struct InFlight {
    count: AtomicUsize,
    is_closing: AtomicBool,
    drained: Notify,
}

/// A guard for one in-flight operation.
pub(crate) struct InFlightGuard<'a>(&'a InFlight);

impl InFlight {
    /// Registers an operation.
    ///
    /// # Errors
    /// [`Error::Closed`] if no more may begin.
    pub(crate) fn begin(&self) -> Result<InFlightGuard<'_>, Error> {
        // Increment before checking, so that either `end` waits for the operation or the operation sees the shutdown.
        self.count.fetch_add(1, Ordering::SeqCst);
        let begun = InFlightGuard(self);
        if self.is_closing() { Err(Error::Closed) } else { Ok(begun) }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::SeqCst)
    }

    /// Rejects new operations and waits for those in flight.
    async fn end(&self) {
        self.is_closing.store(true, Ordering::SeqCst);
        loop {
            let mut drained = pin!(self.drained.notified());
            drained.as_mut().enable();
            if self.count.load(Ordering::SeqCst) == 0 {
                return;
            }
            drained.await;
        }
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        let was_last = self.0.count.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last && self.0.is_closing() {
            self.0.drained.notify_waiters();
        }
    }
}

impl Owner {
    /// Starts the background tasks.
    fn start(inner: Arc<Inner>) -> Owner {
        // A runtime drops its tasks when it shuts down. This second owner then closes the client.
        let sentinel = Owner { inner: inner.clone(), tasks: Vec::new() };
        let mut tasks = vec![
            evenkeel_tasks::spawn(async move {
                std::future::pending::<()>().await;
                drop(sentinel);
            }),
            evenkeel_tasks::spawn(run_discovery(inner.clone())),
            evenkeel_tasks::spawn(poll_revocations(inner.clone())),
            evenkeel_tasks::spawn(run_sender(inner.clone())),
        ];
        if inner.detects_isolation() {
            tasks.push(evenkeel_tasks::spawn(run_isolation_detector(inner.clone())));
        }
        if inner.config.follow_users {
            tasks.push(evenkeel_tasks::spawn(run_refresher(inner.clone())));
            tasks.push(evenkeel_tasks::spawn(run_watcher(inner.clone())));
        }
        Owner { inner, tasks: tasks.iter().map(Task::abort_handle).collect() }
    }

    fn end(&self) {
        for handle in &self.tasks {
            handle.abort();
        }
        self.inner.close();
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.end();
    }
}

/// Creates a dialer from a configuration.
pub(crate) fn dialer(config: &ClientConfig, counters: Arc<Counters>) -> Result<Dialer, Error> {
    // Reject an unusable TLS configuration early.
    quic_config(config.tls.get()).map_err(Error::invalid)?;
    let endpoint = Endpoint::bind(counters.clone(), config.tls.source_address)
        .map_err(|error| Error::unavailable(format!("cannot open a UDP socket: {error}")))?;
    Ok(Dialer::new(endpoint, config.tls.clone(), config.cluster, random(), counters))
}

/// Random bits and the time. Clones of a machine snapshot can draw equal bits, but rarely in the same nanosecond.
pub(crate) fn local_entropy() -> u128 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() << 64 | u128::from(random())
}

/// Random bits for jitter and names; not for secrets. What identifies a write needs [`Inner::unique_id`].
pub(crate) fn random() -> u64 {
    getrandom::u64().unwrap_or(0)
}
