//! A worker: one thread, one runtime, one listening socket, one client.

use crate::access::Access;
use crate::admin_access::UserSource;
use crate::admission::{Admission, Overloads};
use crate::archive::Archive;
use crate::audit::{self, Audit};
use crate::config::{AuthenticationMode, WebOrigin};
use crate::connection::{self, ConnectionSlots};
use crate::consumption::{LabelledTables, SWEEP_INTERVAL};
use crate::counts::{Counts, MetricsReporter};
use crate::date::Date;
use crate::frontend::Frontend;
use crate::https::Https;
use crate::injection::Injector;
use crate::latency::watch_stalls;
use crate::memory::MemoryBudget;
use crate::metric_table::MEMORY;
use crate::readiness::{Health, probe, probe_once};
use crate::request_id::RequestIds;
use crate::sampler::{self, Activity};
use crate::settings::LiveSettings;
use crate::slow_requests::SlowRequests;
use crate::starting::{self, Starting};
use crate::sts::Issuers;
use crate::throughput::Throughput;
use crate::ticket::Resources;
use crate::trace_sampler::TraceSampler;
use crate::{forwarded_calls, offload};
use evenkeel_authentication::SealingKey;
use evenkeel_availability::{Reporter, Windows};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_policy::{Network, Routers};
use evenkeel_process::Liveness;
use evenkeel_process::certificate::now_s;
use metrics::Label;
use socket2::{Domain, Protocol, Socket, Type};
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;

const BACKLOG: i32 = 1024;
/// How long a starting worker leaves connections in the backlog, which is enough for a restart.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(2);
/// Timeout for draining in-flight requests at shutdown.
const DRAIN: Duration = Duration::from_secs(10);
const _: () = assert!(DRAIN.as_secs() > evenkeel_client_core::limits::TIMEOUT_DEFAULT.as_secs());
/// Pause after a connection could not be accepted, for example because too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
const ACCEPTS_PER_TURN: u64 = 16;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A listening socket whose address other workers may share.
///
/// # Errors
/// The I/O error.
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

pub struct Worker {
    pub index: usize,
    pub listener: std::net::TcpListener,
    pub https: Option<Https>,
    pub client: ClientConfig,
    /// Region in ARNs, where a request names none.
    pub region: String,
    /// Settings that may change while the router runs.
    pub live: Arc<LiveSettings>,
    pub mode: AuthenticationMode,
    /// The key that decrypts user secrets.
    pub key: Option<Arc<SealingKey>>,
    /// The OIDC issuers. The first worker fetches their keys.
    pub issuers: Issuers,
    pub allowed_origins: Option<Vec<WebOrigin>>,
    pub trusted_proxies: Vec<Network>,
    pub for_policies: Routers,
    pub injector: Option<Arc<Injector>>,
    /// Whether it waits for an unreachable cluster.
    pub waits: bool,
    pub name: Arc<str>,
    /// Trace one in this many requests.
    pub trace_every: u32,
    /// Requests that take this long are retained.
    pub slow_request: Duration,
    /// Shared by all workers.
    pub memory: MemoryBudget,
    /// The open connections of all workers.
    pub slots: ConnectionSlots,
    pub overloads: Overloads,
    /// The router's health. The first worker probes it.
    pub health: Arc<Health>,
    /// The unreported request outcomes of all workers.
    pub windows: Arc<Mutex<Windows>>,
    /// What all workers have counted for the console.
    pub activity: Arc<Mutex<Activity>>,
    /// The tables that metrics show by name.
    pub labelled: LabelledTables,
    /// The reporter identity; set only for the worker that reports availability.
    pub reporter: Option<Reporter>,
    pub pulse: Arc<Liveness>,
    /// Receives the client, for user look-ups.
    pub users: UserSource,
    pub archive: Option<Archive>,
    /// Turns true when the router stops.
    pub stop: watch::Receiver<bool>,
}

impl Worker {
    /// Connects to the cluster and answers requests until the router stops. `ready` is called with the client, or with
    /// its error.
    pub fn run(self, ready: impl FnOnce(Result<Client, String>)) {
        let mut builder = Builder::new_current_thread();
        builder.enable_all().max_blocking_threads(offload::THREADS);
        let runtime = match builder.build_local(LocalOptions::default()) {
            Ok(runtime) => runtime,
            Err(error) => return ready(Err(format!("worker {}: {error}", self.index))),
        };
        runtime.block_on(self.serve(ready));
    }

    /// Connects to the cluster. A worker that waits for it answers health checks meanwhile.
    async fn connect(&self) -> Result<Client, Box<dyn std::error::Error>> {
        if !self.waits {
            return Ok(Client::connect(self.client.clone()).await?);
        }
        let reminder = evenkeel_process::Reminder::default();
        let report = |reason: String| {
            if self.index == 0 {
                if reminder.is_due(&reason) {
                    tracing::warn!("{reason}");
                }
                self.health.readiness.set(Err(reason));
            }
        };
        let listener = TcpListener::from_std(self.listener.try_clone()?)?;
        let handler = Rc::<Starting>::default();
        let (connected, closing) = watch::channel(false);
        let (drained, _) = tokio::sync::mpsc::channel(1);
        let rejecting = async {
            tokio::time::sleep(BACKLOG_WAIT_MAX).await;
            accept(listener, self.stop.clone(), |stream| {
                let https = self.https.clone();
                let slots = self.slots.clone();
                evenkeel_tasks::spawn_local(connection::serve(
                    stream,
                    https,
                    handler.clone(),
                    slots,
                    closing.clone(),
                    drained.clone(),
                ));
            })
            .await;
        };
        let result = tokio::select! {
            result = starting::connect(&self.client, report) => result.map_err(Into::into),
            () = rejecting => Err("the router was stopped".into()),
        };
        connected.send_replace(true);
        result
    }

    async fn serve(self, ready: impl FnOnce(Result<Client, String>)) {
        let connected = self.connect().await.map_err(|error| error.to_string());
        let opened = TcpListener::from_std(self.listener).map_err(|error| error.to_string());
        let (listener, client) = match (opened, connected) {
            (Ok(listener), Ok(client)) => (listener, client),
            (Err(error), _) | (_, Err(error)) => return ready(Err(error)),
        };
        // The first worker's client is enough.
        let _ = self.users.set(client.clone());
        let front = Rc::new(Frontend {
            client,
            region: self.region,
            scope: Default::default(),
            health: self.health,
            live: self.live.clone(),
            throughput: Throughput::new(self.live.clone(), self.labelled),
            access: Access::new(self.mode, self.live, self.key.clone()),
            admission: Admission::sharing(&self.overloads),
            resources: Rc::new(Resources::new(self.memory)),
            counts: Counts::default(),
            ids: RefCell::new(RequestIds::new()),
            slow: SlowRequests { name: self.name.clone(), threshold: self.slow_request },
            tracer: TraceSampler::new(self.name, self.trace_every),
            date: Date::new(),
            archive: self.archive,
            audit: Audit::default(),
            issuers: self.issuers,
            allowed_origins: self.allowed_origins,
            trusted_proxies: self.trusted_proxies,
            for_policies: self.for_policies,
            injector: self.injector,
            is_secure: self.https.is_some(),
        });
        evenkeel_tasks::spawn_local(report(
            self.index,
            front.clone(),
            self.pulse,
            self.windows.clone(),
            self.activity.clone(),
        ));
        evenkeel_tasks::spawn_local(watch_stalls(self.index));
        evenkeel_tasks::spawn_local(renew_shares(front.clone()));
        evenkeel_tasks::spawn_local(release_deleted_tables(front.clone()));
        evenkeel_tasks::spawn_local(run_audit(front.clone()));
        if let Some(reporter) = self.reporter.clone() {
            evenkeel_tasks::spawn_local(sampler::run(front.clone(), reporter.name.clone(), self.activity));
            let front = front.clone();
            let windows = self.windows.clone();
            evenkeel_tasks::spawn_local(async move { front.client.tell_windows(&windows, &reporter).await });
        }
        if self.index == 0 {
            if let Some(key) = &self.key {
                for issuer in front.issuers.all() {
                    evenkeel_tasks::spawn_local(issuer.refresh_loop(front.client.clone(), key.clone()));
                }
            }
            evenkeel_tasks::spawn_local(forwarded_calls::serve(front.clone(), self.stop.clone()));
            let front = front.clone();
            let https = self.https.clone();
            let mut stop = self.stop.clone();
            probe_once(&front.health, &front.client, &front.access, https.as_ref()).await;
            evenkeel_tasks::spawn_local(async move {
                tokio::select! {
                    () = probe(&front.health, &front.client, &front.access, https.as_ref()) => {}
                    _ = stop.wait_for(|stop| *stop) => {}
                }
            });
        }
        ready(Ok(front.client.clone()));
        let (drained, mut all_drained) = tokio::sync::mpsc::channel::<()>(1);
        accept(listener, self.stop.clone(), |stream| {
            let https = self.https.clone();
            let front = front.clone();
            let slots = self.slots.clone();
            let stop = self.stop.clone();
            let drained = drained.clone();
            evenkeel_tasks::spawn_local(connection::serve(stream, https, front, slots, stop, drained));
        })
        .await;
        drop(drained);
        // Ends when every connection has dropped its half of the channel, or its time is up.
        if tokio::time::timeout(DRAIN, all_drained.recv()).await.is_err() {
            let connections = all_drained.sender_strong_count();
            tracing::warn!(connections, "closing connections that did not drain within {DRAIN:?}");
        }
        front.throughput.report(now_s().unsigned_abs(), &self.windows);
        if let Some(reporter) = &self.reporter {
            // Include the current window, so that failures caused by a restart are recorded.
            let telling = front.client.tell_ended(&self.windows, reporter, u64::MAX);
            let _ = tokio::time::timeout(FINAL_REPORT_TIMEOUT, telling).await;
        }
        let _ = tokio::time::timeout(FINAL_REPORT_TIMEOUT, audit::deliver(&front.audit.queue, &front.client))
            .await;
        front.client.close().await;
    }
}

/// Accepts connections until the router stops, then closes the listener.
async fn accept(listener: TcpListener, mut stop: watch::Receiver<bool>, serve: impl Fn(TcpStream)) {
    for count in 1u64.. {
        // A connection over the limit keeps its descriptor until its task has run.
        if count.is_multiple_of(ACCEPTS_PER_TURN) {
            tokio::task::yield_now().await;
        }
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => serve(stream),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
            _ = stop.wait_for(|stop| *stop) => break,
        }
    }
    // Closing would reset the connections in the backlog, whose clients may have sent requests.
    let Ok(listener) = listener.into_std() else { return };
    for stream in listener.incoming().take(BACKLOG as usize).map_while(Result::ok) {
        if let Ok(stream) = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream)) {
            serve(stream);
        }
    }
}

/// Keeps the worker's shares of throughput up to date.
async fn renew_shares(front: Rc<Frontend>) {
    front.throughput.renew_shares(&front.client).await;
}

async fn release_deleted_tables(front: Rc<Frontend>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        front.throughput.consumption().sweep(&front.client).await;
    }
}

async fn run_audit(front: Rc<Frontend>) {
    front.audit.run(&front.client).await;
}

async fn report(
    worker: usize,
    front: Rc<Frontend>,
    pulse: Arc<Liveness>,
    windows: Arc<Mutex<Windows>>,
    activity: Arc<Mutex<Activity>>,
) {
    let reporter = MetricsReporter::new(worker);
    let mut every = tokio::time::interval(REPORT_INTERVAL);
    loop {
        every.tick().await;
        pulse.beat(worker, Instant::now());
        reporter.report(&front.counts, &front.access, &front.client.statistics());
        front.throughput.report(now_s().unsigned_abs(), &windows);
        front.throughput.consumption().observed.activity.flush(&activity);
        if worker == 0 {
            for (name, bytes) in front.resources.memory.used_bytes() {
                MEMORY.register_gauge(vec![Label::new("pool", name)]).set(bytes as f64);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn connections_in_the_backlog_are_served_at_shutdown() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _clients =
            [listener.local_addr().unwrap(); 8].map(|to| std::net::TcpStream::connect(to).unwrap());
        let served = Cell::new(0);
        accept(listener, watch::channel(true).1, |_| served.set(served.get() + 1)).await;
        assert_eq!(served.get(), 8);
    }
}
