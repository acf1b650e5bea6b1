//! `evenkeel node`: runs a storage node from its configuration file. Subcommands manage a cluster's nodes (`nodes.rs`).

use crate::error::CommandError;
use crate::nodes::{self, NodesCommand};
use crate::server::{self, Cluster, Server, ServerInfo};
use clap::Args;
use evenkeel_node::{NodeConfig, NodeError, NodeHandle};
use evenkeel_process::{ConfigError, Overrides, Status};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct NodeArguments {
    #[command(subcommand)]
    command: Option<NodesCommand>,
    /// The node's configuration (TOML); `evenkeel init` writes it.
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Also shut down gracefully when standard input closes, for use under a supervisor.
    #[arg(long)]
    attached: bool,
}

impl NodeArguments {
    pub fn is_server(&self) -> bool {
        self.command.is_none()
    }
}

pub fn run(arguments: &NodeArguments) -> Result<(), CommandError> {
    if let Some(command) = &arguments.command {
        return nodes::run(command);
    }
    let file = arguments.config.as_ref().expect("clap demands the file where there is no subcommand");
    server::run::<NodeHandle>(file, arguments.attached)
}

// Inherent methods take precedence over trait methods, so these calls do not recurse.
impl Server for NodeHandle {
    type Config = NodeConfig;
    const WAITS_UNTIL: &'static str = "its WAL is replayed and, if it is new, it has joined the cluster";

    fn load(file: &Path, overrides: &Overrides) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load_with(file, overrides)
    }

    fn info(config: &NodeConfig) -> ServerInfo {
        let mut cluster = Cluster::of_nodes(&config.cluster.id, &config.cluster.nodes, &config.tls);
        cluster.seeds.extend(config.seeds());
        ServerInfo {
            log: config.log,
            log_level: config.log_level,
            needs: config.needs(),
            admin: config.admin.clone(),
            status: status_of(config),
            cluster,
        }
    }

    fn prepare(config: &mut NodeConfig, startup: &server::Startup) -> Result<(), NodeError> {
        evenkeel_node::check_forming(config, startup.is_attached, &startup.cancel)?;
        let (readiness, reminder) = (startup.readiness.clone(), evenkeel_process::Reminder::default());
        let report = move |reason: &str| {
            let text = format!("this node is empty and waits for an id: {reason}");
            if reminder.is_due(reason) {
                tracing::warn!("{text}");
            }
            readiness.set(Err(text));
        };
        let starting = startup.readiness.get();
        evenkeel_node::enroll(config, &startup.cancel, Box::new(report))?;
        startup.readiness.set(starting);
        startup.status.set("node", config.node.id);
        Ok(())
    }

    fn start(config: NodeConfig, cancel: &AtomicBool) -> Result<NodeHandle, NodeError> {
        evenkeel_node::start(NodeConfig { commit: crate::build_info::commit(), ..config }, cancel)
    }

    async fn ended(&mut self) {
        self.ended().await;
    }

    server::delegate_to_handle!();

    fn stop(self) -> Result<(), NodeError> {
        self.stop()
    }
}

/// What `/status` says of the node.
fn status_of(config: &NodeConfig) -> Status {
    let (status, own) = (Status::new("node"), config.own());
    status.set("cluster", config.cluster.id.as_str());
    status.set("node", own.id);
    config.node.name.iter().for_each(|name| status.set("name", name.as_str()));
    status.set("zone", own.zone.as_str());
    status.set("host", own.host.as_str());
    status.set("port", own.port);
    status.set("shards", own.shards);
    status.set("trusts_lease", config.node.lease.trusts_lease());
    status.set("data", config.node.data.to_string());
    status
}
