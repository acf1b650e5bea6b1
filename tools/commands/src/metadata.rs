//! `evenkeel metadata`: runs a metadata server from its configuration file.

use crate::error::CommandError;
use crate::server::{self, Cluster, Server, ServerInfo};
use clap::Args;
use evenkeel_node::NodeError;
use evenkeel_node::metadata::{self, MetadataConfig, MetadataHandle};
use evenkeel_process::{ConfigError, Overrides, Status};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

#[derive(Args)]
pub struct MetadataArguments {
    /// The server's configuration (TOML); `evenkeel init --metadata` writes it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Also shut down gracefully when standard input closes, for use under a supervisor.
    #[arg(long)]
    attached: bool,
}

pub fn run(arguments: &MetadataArguments) -> Result<(), CommandError> {
    server::run::<MetadataHandle>(&arguments.config, arguments.attached)
}

// Inherent methods take precedence over trait methods, so these calls do not recurse.
impl Server for MetadataHandle {
    type Config = MetadataConfig;
    const WAITS_UNTIL: &'static str = "it has loaded the partition map";

    fn load(file: &Path, overrides: &Overrides) -> Result<MetadataConfig, ConfigError> {
        MetadataConfig::load_with(file, overrides)
    }

    fn info(config: &MetadataConfig) -> ServerInfo {
        let status = Status::new("metadata");
        status.set("cluster", config.cluster.id.as_str());
        status.set("listen", config.metadata.listen.to_string());
        ServerInfo {
            log: config.log,
            log_level: config.log_level,
            needs: config.needs(),
            admin: config.admin.clone(),
            status,
            cluster: Cluster::of_nodes(&config.cluster.id, &config.cluster.nodes, &config.tls),
        }
    }

    fn start(config: MetadataConfig, cancel: &AtomicBool) -> Result<MetadataHandle, NodeError> {
        metadata::start(config, cancel)
    }

    async fn ended(&mut self) {
        self.ended().await;
    }

    server::delegate_to_handle!();

    fn stop(self) -> Result<(), NodeError> {
        self.stop()
    }
}
