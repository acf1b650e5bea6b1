//! Starts the router's workers and admin endpoint, and shuts them down gracefully.

use crate::admin_access::{self, UserSource};
use crate::admission::Overloads;
use crate::archive::Archive;
use crate::config::{AuthenticationMode, AuthenticationSection, ConfigError, HttpSection, RouterConfig};
use crate::connection::ConnectionSlots;
use crate::consumption::LabelledTables;
use crate::https::{self, Https, HttpsError};
use crate::memory::MemoryBudget;
use crate::readiness::Health;
use crate::settings::LiveSettings;
use crate::worker::{self, Worker};
use evenkeel_authentication::{KeyFileError, SealingKey};
use evenkeel_availability::{Reporter, ReporterKind, Windows};
use evenkeel_client_core::{Client, ClientConfig, ClientTls, tls};
use evenkeel_keys::KeyFile;
use evenkeel_objects::StoreError;
use evenkeel_process::certificate::{check, now_s};
use evenkeel_process::config::fault;
use evenkeel_process::system::host_name;
use evenkeel_process::{
    Admin, AdminEndpoint, Changes, Liveness, MetricsRenderer, Pem, PemError, Renewal, Status,
};
use evenkeel_trust::{Fingerprint, Trust, default_path};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::watch;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Read(#[from] PemError),
    /// The files are not certificates and a key that belong together.
    #[error("certificates: {0}")]
    Tls(#[from] tls::TlsError),
    /// Certificate and key of the API cannot be used.
    #[error("http.tls.{0}")]
    Https(#[from] HttpsError),
    #[error("authentication.{0}")]
    KeyFile(#[from] KeyFileError),
    #[error("archive: {0}")]
    Archive(#[from] StoreError),
    #[error("{key}: cannot listen on {address}: {source}; choose another port")]
    Listen {
        /// The configuration's key.
        key: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    #[error("thread: {0}")]
    Thread(io::Error),
    #[error("the cluster cannot be reached: {0}")]
    Cluster(String),
}

pub struct RouterHandle {
    pub http_address: SocketAddr,
    pub admin_address: SocketAddr,
    is_https: bool,
    config: RouterConfig,
    live: Arc<LiveSettings>,
    /// Holds what the router reports to the cluster.
    trust: Arc<Trust>,
    started_ms: u64,
    slots: ConnectionSlots,
    clients: Vec<Client>,
    health: Arc<Health>,
    status: Arc<Status>,
    stop: watch::Sender<bool>,
    threads: Vec<JoinHandle<()>>,
    admin: AdminEndpoint,
    /// Reloads renewed certificates while the router runs.
    _renewals: Vec<Renewal>,
}

/// Checks that the files that a configuration names can be used, without starting anything.
///
/// # Errors
/// The first one that cannot.
pub fn check_files(config: &RouterConfig) -> Result<(), StartError> {
    config.check_plain_http()?;
    check_root_key_file(config)?;
    sealing_key(&config.authentication)?;
    config.admin.check_files()?;
    if let Some(section) = &config.http.tls {
        https::check(&https::read(section)?)?;
    }
    let Pem { ca, certificate, key } = config.tls.read()?;
    tls::client_config(&ca, &certificate, &key)?;
    let usable = check(&ca, &certificate, now_s());
    Ok(usable.map_err(|error| fault("tls.certificate", error.to_string()))?)
}

/// Starts a router; returns when every worker answers requests.
///
/// # Errors
/// See [`StartError`]; what had been started is stopped again.
pub fn start(config: RouterConfig, metrics: MetricsRenderer) -> Result<RouterHandle, StartError> {
    launch(config, metrics, false)
}

/// Like [`start`], but waits for an unreachable cluster, live and not ready.
///
/// # Errors
/// Those of [`start`].
pub fn start_waiting(config: RouterConfig, metrics: MetricsRenderer) -> Result<RouterHandle, StartError> {
    // No cluster would accept an unusable certificate.
    let Pem { ca, certificate, .. } = config.tls.read()?;
    launch(config, metrics, check(&ca, &certificate, now_s()).is_ok())
}

fn launch(config: RouterConfig, metrics: MetricsRenderer, waits: bool) -> Result<RouterHandle, StartError> {
    config.check()?;
    config.check_plain_http()?;
    check_root_key_file(&config)?;
    let key = sealing_key(&config.authentication)?;
    let (tls, renewal) = identity(&config, key.clone())?;
    let trust = Arc::clone(tls.trust());
    let client = client_config(&config, tls)?;
    let front = |section| Https::watch(section, https::PROTOCOLS);
    let (https, front_renewal) = config.http.tls.as_ref().map(front).transpose()?.unzip();
    let (http_address, listeners) = listen(&config.http)?;
    let started_ms = evenkeel_process::system::now_ms();
    trust.describe(|report| {
        report.router = Some(crate::reports::settings_of(&config, http_address, started_ms))
    });
    let (stop, stopped) = watch::channel(false);
    let health = Arc::<Health>::default();
    let renewals: Vec<Renewal> = [renewal].into_iter().chain(front_renewal).collect();
    for renewal in &renewals {
        health.readiness.show(renewal.warning());
    }
    let status = Arc::new(status_of(&config, http_address));
    let users = UserSource::default();
    let guard = config.admin.with_token(admin_access::guard(config.admin.listen, users.clone()))?;
    let admin = Admin {
        metrics,
        readiness: health.readiness.clone(),
        status: status.clone(),
        guard,
        https: config.admin.https()?,
    };
    let admin = AdminEndpoint::open(config.admin.listen, admin)
        .map_err(listen_error("admin.listen", config.admin.listen))?;
    let reporter = reporter(&config, http_address);
    let archive = archive(&config, stopped.clone())?;
    let overloads = Overloads::new();
    let memory = MemoryBudget::new(config.budget_bytes(), config.http.response_bytes_max);
    let slots = ConnectionSlots::new(config.connections_max(), config.http.idle_timeout(), memory.clone());
    let live = Arc::new(LiveSettings::new(&config));
    let windows = Arc::<Mutex<Windows>>::default();
    let labelled = LabelledTables::default();
    let activity = Arc::default();
    let pulse = Arc::new(Liveness::new("worker", config.http.workers, Instant::now()));
    let mut handle = RouterHandle {
        http_address,
        admin_address: admin.address(),
        is_https: https.is_some(),
        config: config.clone(),
        live: live.clone(),
        trust,
        started_ms,
        slots: slots.clone(),
        clients: Vec::new(),
        health,
        status,
        stop,
        threads: Vec::new(),
        admin,
        _renewals: renewals,
    };
    let (report, reports) = mpsc::channel();
    let issuers = crate::sts::Issuers::new(&config.authentication.issuers);
    for (index, listener) in listeners.into_iter().enumerate() {
        let worker = Worker {
            index,
            listener,
            https: https.clone(),
            client: client.clone(),
            region: config.http.region.clone(),
            live: live.clone(),
            mode: config.authentication.mode,
            key: key.clone(),
            issuers: issuers.clone(),
            allowed_origins: config.http.allowed_origins.clone(),
            trusted_proxies: config.http.trusted_proxies.clone().unwrap_or_default(),
            for_policies: config.http.for_policies(),
            injector: config.injector.clone(),
            waits,
            name: format!("router {}", reporter.name).into(),
            trace_every: config.http.trace_every,
            slow_request: config.http.slow_request(),
            memory: memory.clone(),
            slots: slots.clone(),
            overloads: overloads.clone(),
            health: handle.health.clone(),
            windows: windows.clone(),
            activity: Arc::clone(&activity),
            labelled: labelled.clone(),
            reporter: (index == 0).then(|| reporter.clone()),
            pulse: pulse.clone(),
            users: users.clone(),
            archive: archive.as_ref().map(Archive::new_handle).transpose()?,
            stop: stopped.clone(),
        };
        handle.spawn(worker, report.clone())?;
    }
    drop(report);
    if let Err(reason) = handle.await_workers(&reports) {
        handle.shutdown();
        return Err(StartError::Cluster(reason));
    }
    // The wait for the cluster was no stall.
    for worker in 0..config.http.workers {
        pulse.beat(worker, Instant::now());
    }
    handle.status.watch(pulse);
    tracing::info!(%http_address, admin_address = %handle.admin_address, "router ready");
    Ok(handle)
}

pub(crate) fn archive(
    config: &RouterConfig,
    stop: watch::Receiver<bool>,
) -> Result<Option<Archive>, StartError> {
    let Some(section) = config.archive.clone() else { return Ok(None) };
    let archive = Archive::open(config.cluster_id()?, section, config.root_key(), stop)?;
    archive.watch_keys()?;
    Ok(Some(archive))
}

fn reporter(config: &RouterConfig, http_address: SocketAddr) -> Reporter {
    Reporter {
        kind: ReporterKind::Router,
        name: format!("{}:{}", host_name(), http_address.port()),
        zone: config.cluster.zone.clone(),
        started_s: now_s().unsigned_abs(),
    }
}

fn status_of(config: &RouterConfig, http_address: SocketAddr) -> Status {
    let status = Status::new("router");
    status.set("commit", config.commit);
    status.set("cluster", config.cluster.id.as_str());
    status.set("zone", config.cluster.zone.clone());
    status.set("http", http_address.to_string());
    status.set("workers", config.http.workers);
    status.set("seeds", Vec::from_iter(config.cluster.seeds.iter().filter(|s| !s.contains('@')).cloned()));
    status
}

impl RouterHandle {
    pub fn url(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.http_address)
    }

    /// Starts a worker, which reports whether it can work.
    fn spawn(
        &mut self,
        worker: Worker,
        report: mpsc::Sender<Result<Client, String>>,
    ) -> Result<(), StartError> {
        let name = format!("router-{}", worker.index);
        // The receiver of the report is gone only if another worker failed.
        let run = move || worker.run(|result| drop(report.send(result)));
        let thread = evenkeel_tasks::spawn_thread(&name, run).map_err(StartError::Thread)?;
        self.threads.push(thread);
        Ok(())
    }

    /// Waits until all workers answer requests, and keeps their clients.
    ///
    /// # Errors
    /// Why one of them never will.
    fn await_workers(&mut self, reports: &mpsc::Receiver<Result<Client, String>>) -> Result<(), String> {
        let ended = |_| Err("a worker exited before it was ready".to_owned());
        for _ in 0..self.config.http.workers {
            self.clients.push(reports.recv().unwrap_or_else(ended)?);
        }
        Ok(())
    }

    /// Checks readiness.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn health(&self) -> Result<(), String> {
        self.health.readiness.get()
    }

    /// Checks that all workers make progress. If not, the process must be restarted.
    ///
    /// # Errors
    /// Which worker is stalled, and for how long.
    pub fn check_live(&self) -> Result<(), String> {
        self.status.check_live()
    }

    /// Applies the reloadable values, and reports what changed and what needs a restart.
    ///
    /// # Errors
    /// A value that cannot be compared.
    pub fn reload(&mut self, new: &RouterConfig) -> Result<Changes, ConfigError> {
        let changes = self.config.apply_reload(new);
        self.live.set(&self.config);
        let settings = crate::reports::settings_of(&self.config, self.http_address, self.started_ms);
        self.trust.describe(|report| report.router = Some(settings));
        self.slots.set_max(self.config.connections_max());
        let routes_max = self.config.cluster.cached_routes;
        for client in &self.clients {
            client.cache_routes(routes_max);
        }
        changes
    }

    /// Fails health checks and ends keep-alive, but keeps serving. Returns how long to wait before
    /// [`shutdown`](Self::shutdown), so that load balancers stop sending requests first.
    pub fn begin_drain(&self) -> Duration {
        let default = self.health.drain(Instant::now());
        self.config.http.shutdown_delay_seconds.map_or(default, |seconds| Duration::from_secs(seconds.into()))
    }

    /// Shuts down gracefully: stops accepting connections and drains in-flight requests.
    pub fn shutdown(self) {
        self.begin_drain();
        self.stop.send_replace(true);
        // Let another router bind these addresses during the drain.
        drop(self.admin);
        // Each worker closes its own.
        drop(self.clients);
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a thread of the router panicked");
            }
        }
    }
}

/// A listening socket for each worker, and the address that they share.
fn listen(section: &HttpSection) -> Result<(SocketAddr, Vec<TcpListener>), StartError> {
    let fault = |address| listen_error("http.listen", address);
    // Another router on a shared address would go unnoticed. Therefore the address is first tried without sharing.
    drop(TcpListener::bind(section.listen).map_err(fault(section.listen))?);
    let first = worker::listen(section.listen).map_err(fault(section.listen))?;
    let address = first.local_addr().map_err(fault(section.listen))?;
    let mut listeners = vec![first];
    for _ in 1..section.workers {
        listeners.push(worker::listen(address).map_err(fault(address))?);
    }
    Ok((address, listeners))
}

/// The error if an address cannot be listened on.
fn listen_error(key: &'static str, address: SocketAddr) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::Listen { key, address, source }
}

/// The key is read on demand, so the first backup or restore would otherwise be the first to miss it. Vault is not
/// contacted: its outage must not keep a router from serving requests.
fn check_root_key_file(config: &RouterConfig) -> Result<(), ConfigError> {
    let file = config.encryption.as_ref().and_then(|section| section.key_file.as_deref());
    let read = file.map(KeyFile::read).transpose();
    read.map(drop).map_err(|error| fault("encryption.key_file", error.to_string()))
}

fn sealing_key(section: &AuthenticationSection) -> Result<Option<Arc<SealingKey>>, StartError> {
    match &section.key_file {
        Some(file) if section.mode != AuthenticationMode::Off => Ok(Some(Arc::new(SealingKey::read(file)?))),
        _ => Ok(None),
    }
}

/// The router's TLS identity towards nodes, and the reloader of that and the key file.
fn identity(config: &RouterConfig, key: Option<Arc<SealingKey>>) -> Result<(ClientTls, Renewal), StartError> {
    let section = &config.tls;
    let configured = |Pem { ca, certificate, key }: &Pem| tls::client_config(ca, certificate, key);
    let pem = section.read()?;
    let trust = Trust::new(Some(default_path(&section.certificate)));
    trust.set_role(&format!("the router at {}", config.http.listen));
    trust.loaded(&pem.ca, &pem.certificate);
    let identity = ClientTls::with_trust(configured(&pem)?, Arc::clone(&trust));
    let renewed = identity.clone();
    let file = section.certificate.display().to_string();
    let take = move |pem: &Pem| {
        check(&pem.ca, &pem.certificate, now_s())
            .map_err(|error| format!("tls.certificate = {file}: {error}"))?;
        renewed.renew(configured(pem).map_err(|error| error.to_string())?);
        renewed.trust().loaded(&pem.ca, &pem.certificate);
        Ok(())
    };
    let key_file = key.zip(config.authentication.key_file.clone());
    let https = config.http.tls.clone();
    let reload = move |trust: &Trust| {
        if let Some(Ok(certificate)) = https.as_ref().map(|section| std::fs::read(&section.certificate)) {
            trust.describe(|credentials| credentials.https_issuer = Fingerprint::of_issuer(&certificate));
        }
        let Some((key, file)) = &key_file else { return Ok(()) };
        key.reload(file).map_err(|error| error.to_string())?;
        trust.describe(|credentials| credentials.sealing_keys = key.ids());
        Ok(())
    };
    let renewal = Renewal::start_with_trust(section, pem, trust, take, reload).map_err(StartError::Thread)?;
    Ok((identity, renewal))
}

fn client_config(config: &RouterConfig, tls: ClientTls) -> Result<ClientConfig, StartError> {
    let mut client = ClientConfig::new(config.cluster.seeds.clone(), tls);
    client.cluster = Some(config.cluster_id()?);
    client.zone.clone_from(&config.cluster.zone);
    client.cached_routes = config.cluster.cached_routes;
    // Even without authentication, the audit settings come with the users.
    client.follow_users = true;
    Ok(client
        .with_source_address(config.cluster.source_address)
        .with_address_file(default_path(&config.tls.certificate).with_extension("seeds")))
}
