//! The optional console and canary of `evenkeel dev`.

use super::listen::connectable;
use super::regions::nth_port;
use clap::Args;
use evenkeel_canary::{CanaryConfig, CanaryHandle};
use evenkeel_client::{Client, ClientConfig, ClientFile, ClientFileError};
use evenkeel_console::Console;
use evenkeel_http::Endpoint;
use evenkeel_local::LocalCluster;
use evenkeel_process::{ConfigError, WebServer};
use evenkeel_router::admin_access::{self, UserSource};
use std::io;
use std::net::SocketAddr;

const CANARY_PER_SECOND: u32 = 1;

/// What is wanted.
#[derive(Args)]
pub struct SidecarArguments {
    /// Serve the console and its table browser on this port of the --listen address; 0 picks a free port [default: no
    /// console].
    #[arg(long, value_name = "PORT")]
    pub console_port: Option<u16>,
    /// Run a canary that probes the cluster and records its availability.
    #[arg(long)]
    canary: bool,
}

/// The running optional services.
#[derive(Default)]
pub struct Sidecars {
    console: Option<(WebServer, Client)>,
    canary: Option<CanaryHandle>,
}

/// Why an optional service did not start.
#[derive(Debug, thiserror::Error)]
pub enum SidecarError {
    /// The client configuration just written cannot be used.
    #[error(transparent)]
    Config(#[from] ClientFileError),
    /// The console cannot reach the cluster.
    #[error("console: {0}")]
    Cluster(#[from] evenkeel_client::Error),
    /// The console's port cannot be bound.
    #[error("--console-port {port}: {source}")]
    Listen {
        /// The port.
        port: u16,
        /// The OS error.
        source: io::Error,
    },
    /// The canary did not start.
    #[error("--canary: {0}")]
    Canary(#[from] ConfigError),
}

impl Sidecars {
    /// Starts the requested services for a running cluster.
    ///
    /// # Errors
    /// See [`SidecarError`]. What had been started is stopped again.
    pub async fn start(
        arguments: &SidecarArguments,
        cluster: &LocalCluster,
        region_index: u16,
    ) -> Result<Sidecars, SidecarError> {
        let mut sidecars = Sidecars::default();
        if arguments.canary {
            let endpoints = cluster.endpoints().iter().map(|address| format!("http://{address}")).collect();
            let file = ClientFile::read(&cluster.client_file())?;
            let config = CanaryConfig::inside(&file, "dev", endpoints, CANARY_PER_SECOND);
            sidecars.canary = Some(evenkeel_canary::start(config)?);
        }
        if let Some(port) = arguments.console_port {
            match console(nth_port(port, region_index), cluster).await {
                Ok(console) => sidecars.console = Some(console),
                Err(error) => {
                    sidecars.stop().await;
                    return Err(error);
                }
            }
        }
        Ok(sidecars)
    }

    /// Where the console is, if there is one.
    pub fn console(&self) -> Option<SocketAddr> {
        self.console.as_ref().map(|(server, _)| server.address())
    }

    /// Stops the services gracefully.
    pub async fn stop(self) {
        if let Some((server, client)) = self.console {
            drop(server);
            client.close().await;
        }
        self.canary.into_iter().for_each(CanaryHandle::stop);
    }
}

async fn console(port: u16, cluster: &LocalCluster) -> Result<(WebServer, Client), SidecarError> {
    let address = SocketAddr::new(cluster.endpoint().ip(), port);
    let mut config = ClientConfig::from_file(&cluster.client_file())?;
    config.follow_users = admin_access::requires_auth(address);
    let client = Client::connect(config.clone()).await?;
    let users = UserSource::new(client.clone().into());
    let guard = admin_access::guard(address, users.clone());
    let router = Endpoint::plain(connectable(cluster.endpoint()));
    match Console::open(users, config, address, guard, None, Some(router)) {
        Ok(server) => Ok((server, client)),
        Err(source) => {
            client.close().await;
            Err(SidecarError::Listen { port, source })
        }
    }
}
