//! A dedicated metadata server: a diskless process that serves only table and partition look-ups. It rebuilds its map
//! from the nodes at each start.
//!
//! Small clusters need none: the catalogue's nodes also serve look-ups.

pub mod config;
mod keys;
mod server;

pub use config::MetadataConfig;
pub use keys::KEYS;

use crate::health::MapHealth;
use crate::identity::{Identity, Owner};
use crate::process::{NodeError, await_ready, last_cpu};
use crate::shard::ShardError;
use evenkeel_driver::{CoreConfig, CoreHandle, Placement, raise_limits, run_core};
use evenkeel_model::ShardId;
use evenkeel_process::system::random;
use evenkeel_process::{Changes, ConfigError, Liveness, Renewal, Warning};
use evenkeel_trust::{Trust, default_path};
use server::Plan;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Instant;
use tokio::sync::watch;

/// The placeholder node id in errors.
const NO_NODE: u32 = 0;

/// Checks that the certificate of a metadata server can be used, without starting anything.
///
/// # Errors
/// The first file that is wrong.
pub fn check_identity(config: &MetadataConfig) -> Result<(), NodeError> {
    Ok(Identity::check(Owner::Metadata, &config.tls)?)
}

/// A running metadata server.
pub struct MetadataHandle {
    config: MetadataConfig,
    map: Arc<MapHealth>,
    pulse: Arc<Liveness>,
    stop: watch::Sender<bool>,
    /// Signalled when the core exits.
    ended: tokio::sync::mpsc::Receiver<()>,
    renewal: Renewal,
    core: CoreHandle<Result<(), ShardError>>,
}

/// Starts a metadata server and returns once its map is complete. Blocks while the nodes are unreachable; setting
/// `cancel` cancels with [`NodeError::Stopped`].
///
/// # Errors
/// See [`NodeError`]; what had been started is stopped again.
pub fn start(config: MetadataConfig, cancel: &AtomicBool) -> Result<MetadataHandle, NodeError> {
    config.check()?;
    let trust = Trust::new(Some(default_path(&config.tls.certificate)));
    let (identity, renewal) = Identity::follow(Owner::Metadata, &config.tls, &trust)?;
    let limits = raise_limits();
    tracing::info!(listen = %config.metadata.listen, ?limits, "metadata server starting");
    let (stop, stopped) = watch::channel(false);
    let (end, ended) = tokio::sync::mpsc::channel(1);
    let (ready, is_ready) = mpsc::channel();
    let map = Arc::<MapHealth>::default();
    let pulse = Arc::new(Liveness::new("thread", 1, Instant::now()));
    let plan = Plan {
        config: config.clone(),
        identity,
        trust,
        incarnation: random(),
        map: map.clone(),
        pulse: pulse.clone(),
        stop: stopped,
    };
    let placement = if config.metadata.pin { last_cpu() } else { Placement::Unbound };
    let core = CoreConfig { name: "metadata".to_owned(), placement, backend: config.metadata.io_backend };
    let core = run_core(core, move |core| async move {
        let result = server::run(core, plan, move || {
            // Startup may just have been cancelled.
            let _ = ready.send(());
        })
        .await;
        let _ = end.try_send(());
        result
    });
    let core = core.map_err(|source| NodeError::Core { node: NO_NODE, source })?;
    let handle = MetadataHandle { config, map, pulse, stop, ended, renewal, core };
    if await_ready(&is_ready, cancel) {
        return Ok(handle);
    }
    handle.stop()?;
    Err(NodeError::Stopped { node: NO_NODE })
}

impl MetadataHandle {
    /// Resolves when the server exits unexpectedly. It must then be stopped, which returns the cause.
    pub async fn ended(&mut self) {
        self.ended.recv().await;
    }

    /// Checks readiness.
    ///
    /// # Errors
    /// Why the server is not ready.
    pub fn health(&self) -> Result<(), String> {
        self.map.get()
    }

    /// Its thread's heartbeat.
    pub fn pulse(&self) -> Arc<Liveness> {
        self.pulse.clone()
    }

    /// Returns the changed values that need a restart: currently all of them.
    ///
    /// # Errors
    /// A value that cannot be compared.
    pub fn reload(&mut self, new: &MetadataConfig) -> Result<Changes, ConfigError> {
        self.config.apply_reload(new)
    }

    /// The operator warning about the server's certificates.
    pub fn certificate_warning(&self) -> Warning {
        self.renewal.warning()
    }

    /// Stops the server. Its clients fail over to another.
    ///
    /// # Errors
    /// Why it had ended before, if it had.
    pub fn stop(self) -> Result<(), NodeError> {
        self.stop.send_replace(true);
        match self.core.join() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(source)) => {
                Err(NodeError::Shard { node: NO_NODE, shard: ShardId(0), source: Box::new(source) })
            }
            Err(source) => Err(NodeError::Core { node: NO_NODE, source }),
        }
    }
}
