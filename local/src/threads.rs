//! A cluster whose nodes, metadata servers and routers are threads of this process.

use crate::error::LocalError;
use crate::layout::{self, StoredSettings, node_file};
use crate::routers::{self, Addresses};
use crate::startup_notice::{StartupNotice, await_catalogue};
use crate::{LocalConfig, has_quorum, metadata, warn_missing};
use evenkeel_node::config::{NodeEntry, StorageSection};
use evenkeel_node::metadata::MetadataHandle;
use evenkeel_node::{NodeConfig, NodeError, NodeHandle};
use evenkeel_router::RouterHandle;
use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::Poll;

/// Attempts with new ports when another process binds one first.
const PORT_TRIES: usize = 5;

/// The in-process components.
pub struct Threads {
    nodes: Vec<NodeHandle>,
    metadata: Vec<MetadataHandle>,
    routers: Vec<RouterHandle>,
}

impl Threads {
    /// Starts everything. Tries other ports if another process took one between choice and start.
    ///
    /// # Errors
    /// See [`LocalError`]; what had been started is stopped again.
    pub fn start(
        config: &LocalConfig,
        saved: StoredSettings,
        storage: &StorageSection,
    ) -> Result<Threads, LocalError> {
        let mut tries = 0;
        let mut preferred = layout::preferred_entries(config, &saved)?;
        let (entries, nodes) = loop {
            let choose = || layout::choose_entries(&saved, config.metadata_servers);
            let entries = preferred.take().map_or_else(choose, Ok)?;
            layout::write_nodes(config, &saved, &entries, storage)?;
            config.start_relays(&entries)?;
            tries += 1;
            match start_nodes(config, &entries, saved.formed) {
                Ok(nodes) => break (entries, nodes),
                Err(NodeError::Stopped { .. }) => return Err(LocalError::Cancelled),
                Err(error)
                    if tries < PORT_TRIES && config.node_port.is_none() && error.is_address_in_use() => {}
                Err(error) => return Err(error.into()),
            }
        };
        let mut threads = Threads { nodes, metadata: Vec::new(), routers: Vec::new() };
        match threads.start_others(config, saved, &entries, storage) {
            Ok(()) => Ok(threads),
            Err(error) => {
                threads.stop()?;
                Err(error)
            }
        }
    }

    /// Starts the components that depend on the nodes.
    fn start_others(
        &mut self,
        config: &LocalConfig,
        mut saved: StoredSettings,
        entries: &[NodeEntry],
        storage: &StorageSection,
    ) -> Result<(), LocalError> {
        layout::formed(config, &mut saved, entries, storage)?;
        let addresses = match config.routers {
            // A single router binds free ports itself, which avoids the race.
            1 => vec![Addresses { http: config.http, admin: config.admin }],
            _ => routers::addresses(config)?,
        };
        let files = layout::write_clients(config, &saved, entries, &addresses)?;
        await_catalogue(config, entries, any_exited(&mut self.nodes))?;
        self.metadata = metadata::start(config, &metadata::write(config, &saved, entries)?)?;
        (config.before_routers)()?;
        self.routers = routers::start(config, &files)?;
        Ok(())
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub fn addresses(&self) -> Vec<Addresses> {
        let listening =
            |router: &RouterHandle| Addresses { http: router.http_address, admin: router.admin_address };
        self.routers.iter().map(listening).collect()
    }

    /// Resolves when a required component stops unexpectedly. [`Threads::stop`] then returns the cause.
    pub async fn ended(&mut self) {
        let ending = self.metadata.iter_mut().map(|server| Box::pin(server.ended())).collect();
        tokio::select! {
            () = any_exited(&mut self.nodes) => {}
            _ = first(ending) => {}
        }
    }

    /// Stops everything gracefully.
    ///
    /// # Errors
    /// The first node or metadata server that had failed.
    pub fn stop(self) -> Result<(), NodeError> {
        self.routers.into_iter().for_each(RouterHandle::shutdown);
        let servers = self.metadata.into_iter().map(MetadataHandle::stop).fold(Ok(()), Result::and);
        servers.and(stop_nodes(self.nodes))
    }
}

/// Resolves when a node stops unexpectedly. A node that the cluster rejects does not count.
async fn any_exited(nodes: &mut Vec<NodeHandle>) {
    loop {
        let ending = nodes.iter_mut().map(|node| Box::pin(node.ended())).collect();
        let (at, is_refused) = first(ending).await;
        if !is_refused {
            return;
        }
        if let Err(fault) = nodes.remove(at).stop() {
            warn_missing(&fault);
        }
    }
}

/// Returns the index and output of the first future to resolve. Never resolves if there are none.
async fn first<F: Future>(mut waiting: Vec<Pin<Box<F>>>) -> (usize, F::Output) {
    poll_fn(|context| {
        for (at, one) in waiting.iter_mut().enumerate() {
            if let Poll::Ready(ended) = one.as_mut().poll(context) {
                return Poll::Ready((at, ended));
            }
        }
        Poll::Pending
    })
    .await
}

/// All nodes stop at the same time: none of them waits for another to take over.
fn stop_nodes(nodes: Vec<NodeHandle>) -> Result<(), NodeError> {
    std::thread::scope(|scope| {
        let stopping: Vec<_> = nodes.into_iter().map(|node| scope.spawn(|| node.stop())).collect();
        let ended = stopping.into_iter().map(|thread| thread.join().expect("stopping a node does not panic"));
        ended.fold(Ok(()), Result::and)
    })
}

/// Starts all nodes concurrently, so that WAL replay runs in parallel. A bootstrapped cluster starts without nodes it
/// can spare, and reports which are missing and why.
fn start_nodes(
    config: &LocalConfig,
    entries: &[NodeEntry],
    formed: bool,
) -> Result<Vec<NodeHandle>, NodeError> {
    let LocalConfig { data, cancel, .. } = config;
    let _waiting = StartupNotice::until("the nodes have replayed their WALs");
    let files: Vec<PathBuf> = entries.iter().map(|entry| node_file(data, entry.id)).collect();
    let started: Vec<Result<NodeHandle, NodeError>> = std::thread::scope(|scope| {
        let start = |file| {
            move || {
                let loaded = NodeConfig::load_with(file, &config.overrides("node"))?;
                evenkeel_node::start(NodeConfig { commit: config.commit, ..loaded }, cancel)
            }
        };
        let starting: Vec<_> = files.iter().map(|file| scope.spawn(start(file))).collect();
        let joined =
            starting.into_iter().map(|thread| thread.join().expect("starting a node does not panic"));
        joined.collect()
    });
    let (mut nodes, mut missing, mut faults) = (Vec::new(), Vec::new(), Vec::new());
    for (index, result) in started.into_iter().enumerate() {
        match result {
            Ok(node) => nodes.push(node),
            Err(error) => {
                missing.push(index);
                faults.push(error);
            }
        }
    }
    let is_passing =
        |fault: &NodeError| fault.is_address_in_use() || matches!(fault, NodeError::Stopped { .. });
    if !faults.iter().any(is_passing) && formed && has_quorum(entries, &missing) {
        faults.iter().for_each(warn_missing);
        return Ok(nodes);
    }
    match faults.into_iter().next() {
        None => Ok(nodes),
        Some(error) => {
            // Only the first fault is reported; faults while stopping would hide it.
            let _ = stop_nodes(nodes);
            Err(error)
        }
    }
}
