//! Slow startup: reports what it is waiting for, and keeps waiting as long as the nodes run.

use crate::error::LocalError;
use crate::layout::CLIENT_FILE;
use crate::{LocalConfig, warn};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_model::NodeStatus;
use evenkeel_node::config::NodeEntry;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// How long a start may take before the first message, and the pause between messages.
const FIRST_NOTICE: Duration = Duration::from_secs(3);
const REMINDER: Duration = Duration::from_secs(10);
/// Timeout for switching the WALs to the latest format. Startup does not block on it.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the nodes to register changed ports. A node that failed to start never does.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Polling interval for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Reports on standard error what a slow startup is waiting for, until dropped.
pub struct StartupNotice {
    _over: mpsc::Sender<()>,
}

impl StartupNotice {
    pub fn until(what: &'static str) -> StartupNotice {
        let (over, is_over) = mpsc::channel();
        thread::spawn(move || {
            let (started, mut pause) = (Instant::now(), FIRST_NOTICE);
            while is_over.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                warn(format_args!("waiting for {} s until {what}", started.elapsed().as_secs()));
                pause = REMINDER;
            }
        });
        StartupNotice { _over: over }
    }
}

/// Waits until the catalogue is readable and has the nodes' current ports, or until a node stops.
///
/// # Errors
/// If startup is cancelled or the client configuration is unusable.
pub fn await_catalogue(
    config: &LocalConfig,
    entries: &[NodeEntry],
    ended: impl Future<Output = ()>,
) -> Result<(), LocalError> {
    let _waiting = StartupNotice::until("the catalogue has elected a leader");
    let fault = |error: &dyn std::fmt::Display| LocalError::Router(error.to_string());
    let client = ClientConfig::from_file(&config.data.join(CLIENT_FILE)).map_err(|error| fault(&error))?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| fault(&error))?;
    let connected = async {
        loop {
            match Client::connect(client.clone()).await {
                Ok(client) => {
                    let _ = tokio::time::timeout(REGISTRATION_TIMEOUT, await_ports(&client, entries)).await;
                    return client;
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    let cancel = async {
        while !config.cancel.load(Ordering::Relaxed) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let connected = evenkeel_tasks::block_on(&runtime, async {
        let ended = pin!(ended);
        tokio::select! {
            client = connected => Ok(Some(client)),
            () = ended => Ok(None),
            () = cancel => Err(LocalError::Cancelled),
        }
    })?;
    if let Some(client) = connected {
        thread::spawn(move || evenkeel_tasks::block_on(&runtime, adopt_formats(&client)));
    }
    Ok(())
}

/// Waits until the catalogue lists no node at a previous port, where clients could not reach it.
async fn await_ports(client: &Client, entries: &[NodeEntry]) {
    let is_stale = |id, port| entries.iter().any(|entry| entry.id == id && entry.port != port);
    while let Ok(state) = client.admin().cluster_state().await {
        let mut members = state.nodes.iter().filter(|node| node.life != NodeStatus::Gone);
        if !members.any(|node| is_stale(node.address.id.0, node.address.port_base)) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Switches all WALs to the latest format, since all local nodes run the same binary. A failure is retried at the next
/// start.
async fn adopt_formats(client: &Client) {
    let _ = tokio::time::timeout(ADOPT_TIMEOUT, client.adopt_formats_unchecked()).await;
    client.close().await;
}
