//! The shared process lifecycle of storage nodes, metadata servers and canaries.

mod users;

use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::announce;
use crate::reload::{ReloadSignal, report_reload};
use crate::service_manager::ServiceManager;
use crate::signals::{StopSignals, waiting_runtime};
use crate::{doctor, telemetry};
use evenkeel_driver::Requirements;
use evenkeel_node::NodeError;
use evenkeel_process::{
    Admin, AdminEndpoint, AdminSection, Changes, ConfigError, Liveness, LogFormat, LogLevel, Overrides,
    Readiness, Status, Warning,
};
use evenkeel_router::admin_access::{self, UserSource};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
pub use users::Cluster;

/// A server that runs on threads of this process.
pub trait Server: Sized + Send + 'static {
    type Config: Send + 'static;
    /// What its start waits for.
    const WAITS_UNTIL: &'static str;
    /// Health check interval.
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    /// Reads its file, and checks it.
    fn load(file: &Path, overrides: &Overrides) -> Result<Self::Config, ConfigError>;
    fn info(config: &Self::Config) -> ServerInfo;
    /// Completes the configuration with what only the cluster knows.
    fn prepare(_config: &mut Self::Config, _startup: &Startup) -> Result<(), NodeError> {
        Ok(())
    }

    /// Returns when it serves. Ends early once `cancel` is true.
    fn start(config: Self::Config, cancel: &AtomicBool) -> Result<Self, NodeError>;
    /// Resolves when it has ended by itself.
    fn ended(&mut self) -> impl Future<Output = ()>;
    fn health(&self) -> Result<(), String>;
    fn pulse(&self) -> Arc<Liveness>;
    /// The certificate status for operators.
    fn certificate_warning(&self) -> Warning;
    /// Applies the reloadable settings.
    fn reload(&mut self, new: &Self::Config) -> Result<Changes, ConfigError>;
    fn stop(self) -> Result<(), NodeError>;
}

/// Implements the methods of [`Server`] that a handle has under the same names.
macro_rules! delegate_to_handle {
    () => {
        fn health(&self) -> Result<(), String> {
            self.health()
        }

        fn pulse(&self) -> std::sync::Arc<evenkeel_process::Liveness> {
            self.pulse()
        }

        fn certificate_warning(&self) -> evenkeel_process::Warning {
            self.certificate_warning()
        }

        fn reload(&mut self, new: &Self::Config) -> Result<evenkeel_process::Changes, ConfigError> {
            self.reload(new)
        }
    };
}
pub(crate) use delegate_to_handle;

/// The process of a server that is starting.
pub struct Startup {
    pub readiness: Arc<Readiness>,
    pub status: Arc<Status>,
    /// Whether it runs under a supervisor.
    pub is_attached: bool,
    /// Becomes true on a stop signal.
    pub cancel: Arc<AtomicBool>,
}

/// The settings needed before a server starts.
pub struct ServerInfo {
    pub log: LogFormat,
    pub log_level: Option<LogLevel>,
    pub needs: Requirements,
    pub admin: Option<AdminSection>,
    /// What `/status` says of it.
    pub status: Status,
    /// The cluster whose users may access the admin endpoint.
    pub cluster: Cluster,
}

/// Runs a server from its configuration file until a stop signal or, if `attached`, EOF on stdin.
pub fn run<S: Server>(file: &Path, attached: bool) -> Result<(), CommandError> {
    let load = || S::load(file, &Overrides::among(std::env::vars_os()));
    let mut config = load()?;
    let ServerInfo { log, log_level, needs, admin, status, cluster } = S::info(&config);
    status.set("commit", crate::build_info::commit());
    telemetry::log_as(log);
    telemetry::set_level(log_level);
    if !attached {
        crate::build_info::warn_if_unoptimised();
    }
    let (readiness, status, known) = (Arc::<Readiness>::default(), Arc::new(status), UserSource::default());
    let metrics = telemetry::collect_metrics();
    let https = admin.as_ref().map_or(Ok(None), AdminSection::https)?;
    let guard = admin
        .as_ref()
        .map_or(Ok(None), |admin| admin.with_token(admin_access::guard(admin.listen, known.clone())));
    let (guard, admin) = (guard?, admin.map(|section| section.listen));
    let following = guard.is_some().then(|| users::follow(file.to_owned(), cluster, known));
    let shown = Admin { metrics, readiness: readiness.clone(), status: status.clone(), guard, https };
    // Created before the endpoint, so that it outlives the guard's client.
    let runtime = waiting_runtime().context(SETUP)?;
    let admin = admin.map(|listen| open_admin(listen, shown)).transpose()?;
    evenkeel_tasks::block_on(&runtime, async {
        let _following = following.map(evenkeel_tasks::spawn);
        let mut signals = StopSignals::catch().context(SETUP)?.and_end_of_input(attached);
        let mut reload = ReloadSignal::catch().context(SETUP)?;
        let mut manager = ServiceManager::from_environment();
        manager.starting(S::WAITS_UNTIL);
        let cancel = Arc::new(AtomicBool::new(false));
        let startup = Startup {
            readiness: readiness.clone(),
            status: status.clone(),
            is_attached: attached,
            cancel: cancel.clone(),
        };
        let start =
            move || S::prepare(&mut config, &startup).and_then(|()| S::start(config, &startup.cancel));
        let mut server = match signals.while_starting(cancel, start).await.context(SETUP)? {
            (Ok(server), false) => server,
            (Ok(server), true) => return Ok(server.stop()?),
            (Err(NodeError::Stopped { .. }), true) => return Ok(()),
            (Err(error), _) => return Err(error.into()),
        };
        readiness.show(server.certificate_warning());
        readiness.set(server.health());
        status.watch(server.pulse());
        manager.ready();
        announce("ready");
        if let Some(admin) = &admin {
            announce(format_args!("admin: {}/metrics", admin.url()));
        }
        if !attached {
            // Fatal findings were reported at startup.
            doctor::warn(&needs, |finding| !finding.is_fatal());
        }
        let mut tick = tokio::time::interval(S::POLL_INTERVAL);
        loop {
            tokio::select! {
                () = signals.received() => break,
                () = server.ended() => break,
                _ = tick.tick() => {
                    readiness.set(server.health());
                    manager.tick(status.check_live(), server.health());
                }
                is_wanted = reload.received() => if is_wanted {
                    let apply = |new| server.reload(&new).inspect(|_| telemetry::set_level(S::info(&new).log_level));
                    report_reload(file, load().and_then(apply));
                } else {
                    break;
                },
            }
        }
        readiness.set(Err("shutting down".to_owned()));
        manager.stopping();
        Ok(server.stop()?)
    })
}

fn open_admin(address: SocketAddr, admin: Admin) -> Result<AdminEndpoint, CommandError> {
    AdminEndpoint::open(address, admin)
        .map_err(|source| failure!("admin.listen: cannot listen on {address}: {source}"))
}
