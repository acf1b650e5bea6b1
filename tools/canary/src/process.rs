//! The host process's handle to a running canary.

use crate::canary::{Canary, IN_FLIGHT_MAX, State};
use crate::config::CanaryConfig;
use crate::failover::{Region, read_region};
use crate::observations::{Observations, Recent, SharedObservations};
use crate::routers::{Names, Routers};
use crate::spool::Spool;
use evenkeel_authentication::SealingKey;
use evenkeel_availability::{Reporter, ReporterKind};
use evenkeel_client_core::{ClientTls, TlsFiles, now_s};
use evenkeel_process::config::fault;
use evenkeel_process::system::host_name;
use evenkeel_process::{Changes, ConfigError, Liveness, Pem, Renewal, TlsSection, Warning, certificate};
use std::fmt::Display;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::runtime;
use tokio::sync::{oneshot, watch};
use xxhash_rust::xxh3::xxh3_64;

/// A running canary: one thread, which ends when this is dropped.
pub struct CanaryHandle {
    config: CanaryConfig,
    live: watch::Sender<CanaryConfig>,
    seen: Arc<Mutex<SharedObservations>>,
    pulse: Arc<Liveness>,
    /// Watches the certificate while the canary runs.
    renewal: Renewal,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

/// Contents of the files that a configuration refers to.
struct Files {
    pem: Pem,
    tls: ClientTls,
    names: Names,
    regions: Vec<(String, Names)>,
    sealing: Option<SealingKey>,
    spool: Spool,
}

impl Files {
    fn read(config: &CanaryConfig) -> Result<Files, ConfigError> {
        let CanaryConfig { canary, authentication, tls, .. } = config;
        let pem = tls.read().map_err(at("tls"))?;
        let TlsSection { ca, certificate, key } = tls.clone();
        let authorities = canary.ca.clone().unwrap_or_else(|| ca.clone());
        let tls = ClientTls::from_files(TlsFiles { ca, certificate, key }, Path::new("tls"));
        let sealing = authentication.key_file.as_deref().map(SealingKey::read).transpose();
        Ok(Files {
            pem,
            tls: tls.map_err(at("tls"))?,
            regions: config
                .regions
                .iter()
                .map(|region| read_region(region, &authorities))
                .collect::<Result<_, _>>()?,
            names: Names::new(config.endpoints()?, authorities).map_err(at("canary.ca"))?,
            sealing: sealing.map_err(at("authentication.key_file"))?,
            spool: Spool::read(canary.spool_file.clone()).map_err(at("canary.spool_file"))?,
        })
    }
}

/// Attributes an error to a configuration key.
fn at<E: Display>(key: &'static str) -> impl Fn(E) -> ConfigError {
    move |error| fault(key, error.to_string())
}

/// Checks that these files form a currently valid identity.
fn check_identity(pem: &Pem) -> Result<(), String> {
    certificate::check(&pem.ca, &pem.certificate, certificate::now_s()).map_err(|error| error.to_string())
}

/// Checks that the files that a configuration names can be used, without starting anything.
///
/// # Errors
/// The first one that cannot.
pub fn check_files(config: &CanaryConfig) -> Result<(), ConfigError> {
    config.alarms.check_plain_http()?;
    check_identity(&Files::read(config)?.pem).map_err(at("tls.certificate"))
}

/// Starts a canary. The cluster need not be reachable, since detecting that is the canary's job.
///
/// # Errors
/// Only local ones: configuration, files or thread creation.
pub fn start(config: CanaryConfig) -> Result<CanaryHandle, ConfigError> {
    config.check()?;
    config.alarms.check_plain_http()?;
    let Files { pem, tls, names, regions, sealing, spool } = Files::read(&config)?;
    let (sealing, trust) = (sealing.map(Arc::new), Arc::clone(tls.trust()));
    trust.set_role("a canary");
    let key_file = sealing.clone().zip(config.authentication.key_file.clone());
    // The client reloads renewed files itself.
    let renewal = Renewal::start_with_trust(&config.tls, pem, trust, check_identity, move |trust| {
        let Some((key, file)) = &key_file else { return Ok(()) };
        key.reload(file).map_err(|error| error.to_string())?;
        trust.describe(|credentials| credentials.sealing_keys = key.ids());
        Ok(())
    });
    let renewal = renewal.map_err(at("canary"))?;
    let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(at("canary"))?;
    let (live, settings) = watch::channel(config.clone());
    let (stop, stopped) = oneshot::channel();
    let unprepared = Some("not connected to the cluster yet".to_owned());
    let seen = Arc::new(Mutex::new(SharedObservations { recent: Recent::default(), unprepared }));
    let pulse = Arc::new(Liveness::new("canary", 1, Instant::now()));
    let name = config.canary.name.clone().unwrap_or_else(host_name);
    // Host names may repeat in other regions.
    let owner = format!("{name}@{:x}", xxh3_64(config.canary.endpoints.concat().as_bytes()));
    let zone = config.cluster.zone.clone();
    let reporter = Reporter { kind: ReporterKind::Canary, name, zone, started_s: now_s() };
    let run = {
        let (seen, pulse) = (seen.clone(), pulse.clone());
        move || {
            let state = State::new(&reporter.name);
            let routers = Routers::new(names, IN_FLIGHT_MAX);
            let regions = regions.into_iter().map(|(name, names)| Region::new(name, names, &owner)).collect();
            let canary =
                Canary { settings, reporter, sealing, tls, routers, regions, spool, seen, pulse, state };
            evenkeel_tasks::block_on_local(&runtime, Rc::new(canary).run(stopped));
        }
    };
    let thread = evenkeel_tasks::spawn_thread("canary", run).map_err(at("canary"))?;
    Ok(CanaryHandle { config, live, seen, pulse, renewal, stop, thread })
}

impl CanaryHandle {
    /// Checks that the canary gets responses.
    ///
    /// # Errors
    /// Why it gets none.
    pub fn health(&self) -> Result<(), String> {
        self.seen().health(Instant::now())
    }

    /// The thread's liveness signal.
    pub fn pulse(&self) -> Arc<Liveness> {
        self.pulse.clone()
    }

    /// The certificate's status for operators.
    pub fn certificate_warning(&self) -> Warning {
        self.renewal.warning()
    }

    /// Recent probe results, up to ten minutes back.
    pub fn noticed(&self, last: Duration) -> Observations {
        self.seen().recent.last(Instant::now(), last)
    }

    /// Applies the reloadable settings.
    ///
    /// # Errors
    /// As [`CanaryConfig::take_over`].
    pub fn reload(&mut self, new: &CanaryConfig) -> Result<Changes, ConfigError> {
        let changes = self.config.take_over(new)?;
        self.live.send_replace(self.config.clone());
        Ok(changes)
    }

    /// Stops the canary gracefully.
    pub fn stop(self) {
        drop(self.stop);
        if self.thread.join().is_err() {
            tracing::error!("the thread of the canary panicked");
        }
    }

    fn seen(&self) -> MutexGuard<'_, SharedObservations> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
