//! A metadata server of its own: a process that knows where all tables and partitions are, and answers nothing but
//! look-ups. It has no disk. What it knows it learns from the nodes, anew at each start.
//!
//! Small clusters need none: the nodes that hold the catalogue answer look-ups beside their other work.

pub mod config;
mod keys;
mod server;

pub use config::MetadataConfig;
pub use keys::KEYS;

use crate::health::MapHealth;
use crate::identity::{Identity, Owner};
use crate::process::{NodeError, await_ready, last_processor, random};
use crate::shard::ShardError;
use evenkeel_driver::{CoreConfig, CoreHandle, Placement, raise_limits, run_core};
use evenkeel_model::ShardId;
use evenkeel_process::{Changes, ConfigError, Pulse, Remark, Renewal};
use server::Plan;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Instant;
use tokio::sync::watch;

/// What stands for a node's number where errors name one.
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
    pulse: Arc<Pulse>,
    stop: watch::Sender<bool>,
    /// Told by the core when it ends.
    ended: tokio::sync::mpsc::Receiver<()>,
    renewal: Renewal,
    core: CoreHandle<Result<(), ShardError>>,
}

/// Starts a metadata server. Returns when it knows every table and partition. While the nodes are away this may take for
/// ever; the start ends with [`NodeError::Stopped`] once `given_up` is true.
///
/// # Errors
/// See [`NodeError`]; what had been started is stopped again.
pub fn start(config: MetadataConfig, given_up: &AtomicBool) -> Result<MetadataHandle, NodeError> {
    config.check()?;
    let (identity, renewal) = Identity::follow(Owner::Metadata, &config.tls)?;
    let limits = raise_limits();
    tracing::info!(listen = %config.metadata.listen, ?limits, "metadata server starting");
    let (stop, stopped) = watch::channel(false);
    let (end, ended) = tokio::sync::mpsc::channel(1);
    let (ready, is_ready) = mpsc::channel();
    let (map, pulse) = (Arc::<MapHealth>::default(), Arc::new(Pulse::new("thread", 1, Instant::now())));
    let plan = Plan {
        config: config.clone(),
        identity,
        incarnation: random(),
        map: map.clone(),
        pulse: pulse.clone(),
        stop: stopped,
    };
    let placement = if config.metadata.pin { last_processor() } else { Placement::Unbound };
    let core = run_core(CoreConfig { name: "metadata".to_owned(), placement }, move |core| async move {
        let result = server::run(core, plan, move || {
            // The start may have been given up a moment ago.
            let _ = ready.send(());
        })
        .await;
        let _ = end.try_send(());
        result
    });
    let core = core.map_err(|source| NodeError::Core { node: NO_NODE, source })?;
    let handle = MetadataHandle { config, map, pulse, stop, ended, renewal, core };
    if await_ready(&is_ready, given_up) {
        return Ok(handle);
    }
    handle.stop()?;
    Err(NodeError::Stopped { node: NO_NODE })
}

impl MetadataHandle {
    /// Resolves when the server has ended by itself; it must then be stopped, which tells why.
    pub async fn ended(&mut self) {
        self.ended.recv().await;
    }

    /// Whether the server can do its work.
    ///
    /// # Errors
    /// Why it cannot, as far as it knows.
    pub fn health(&self) -> Result<(), String> {
        self.map.get()
    }

    /// Whether its thread moves on.
    pub fn pulse(&self) -> Arc<Pulse> {
        self.pulse.clone()
    }

    /// Says which new values of a configuration need a restart: so far all of them do.
    ///
    /// # Errors
    /// A value that cannot be compared.
    pub fn reload(&mut self, new: &MetadataConfig) -> Result<Changes, ConfigError> {
        self.config.changes(new)
    }

    /// What operators should know of the server's certificates.
    pub fn certificate_remark(&self) -> Remark {
        self.renewal.remark()
    }

    /// Stops the server. Its clients ask another one.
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
