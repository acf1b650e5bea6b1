//! `evenkeel canary`: runs a canary from its configuration file.

use crate::error::CommandError;
use crate::server::{self, Cluster, Server, ServerInfo};
use clap::Args;
use evenkeel_canary::{CanaryConfig, CanaryHandle};
use evenkeel_driver::Requirements;
use evenkeel_node::NodeError;
use evenkeel_process::{ConfigError, Overrides, Status};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

#[derive(Args)]
pub struct CanaryArguments {
    /// The canary's configuration (TOML); `evenkeel init` writes it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Also shut down gracefully when standard input closes, for use under a supervisor.
    #[arg(long)]
    attached: bool,
}

pub fn run(arguments: &CanaryArguments) -> Result<(), CommandError> {
    server::run::<CanaryHandle>(&arguments.config, arguments.attached)
}

// Inherent methods take precedence over trait methods, so these calls do not recurse.
impl Server for CanaryHandle {
    type Config = CanaryConfig;
    const WAITS_UNTIL: &'static str = "its configuration is loaded";
    // The default probe interval.
    const POLL_INTERVAL: Duration = Duration::from_secs(5);

    fn load(file: &Path, overrides: &Overrides) -> Result<CanaryConfig, ConfigError> {
        CanaryConfig::load_with(file, overrides)
    }

    fn info(config: &CanaryConfig) -> ServerInfo {
        let status = Status::new("canary");
        status.set("cluster", config.cluster.id.clone());
        status.set("zone", config.cluster.zone.clone());
        status.set("endpoints", config.canary.endpoints.clone());
        ServerInfo {
            log: config.log,
            log_level: config.log_level,
            needs: Requirements::default(),
            admin: config.admin.clone(),
            status,
            cluster: Cluster {
                id: config.cluster.id.clone(),
                seeds: config.cluster.seeds.clone(),
                tls: config.tls.clone(),
            },
        }
    }

    fn start(config: CanaryConfig, _: &AtomicBool) -> Result<CanaryHandle, NodeError> {
        Ok(evenkeel_canary::start(config)?)
    }

    async fn ended(&mut self) {
        // A failed thread stalls, which fails the liveness check.
        std::future::pending().await
    }

    server::delegate_to_handle!();

    fn stop(self) -> Result<(), NodeError> {
        self.stop();
        Ok(())
    }
}
