//! Checks that a cluster's id has no archive yet, before the cluster is formed.

use crate::archive::ArchiveError;
use crate::config::NodeConfig;
use crate::process::NodeError;
use evenkeel_archive::names;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::ClusterId;
use evenkeel_node_service::enrollment::Obstacle;
use evenkeel_objects::{Store, StoreSection, apart};
use std::sync::mpsc;
use tokio::sync::oneshot;

pub(super) struct ArchiveCheck {
    cluster: ClusterId,
    section: Option<StoreSection>,
}

impl ArchiveCheck {
    /// Fails if the store's settings are invalid, which waiting would not correct.
    pub fn of(config: &NodeConfig) -> Result<ArchiveCheck, NodeError> {
        let section = config.archive.as_ref().map(|section| section.store());
        if let Some(section) = &section {
            open(section)?;
        }
        Ok(ArchiveCheck { cluster: config.cluster_id()?, section })
    }

    pub async fn run(&self) -> Result<(), Obstacle> {
        let (sender, receiver) = oneshot::channel();
        self.start(move |result| drop(sender.send(result)))?;
        receiver.await.map_err(unreadable)?
    }

    /// The same outside a core.
    pub fn run_blocking(&self) -> Result<(), Obstacle> {
        let (sender, receiver) = mpsc::channel();
        self.start(move |result| drop(sender.send(result)))?;
        receiver.recv().map_err(unreadable)?
    }

    /// Checks on another thread: object store clients need tokio, which cores do not run.
    fn start(&self, respond: impl FnOnce(Result<(), Obstacle>) + Send + 'static) -> Result<(), Obstacle> {
        let Some(section) = self.section.clone() else {
            respond(Ok(()));
            return Ok(());
        };
        let cluster = self.cluster;
        let check = async move || {
            let store = open(&section).map_err(unreadable)?;
            let is_archived = has_history(&store, cluster).await.map_err(unreadable)?;
            if is_archived { Err(Obstacle::Archived(cluster)) } else { Ok(()) }
        };
        let thread = apart("archive-check".to_owned(), move |_| async move { respond(check().await) });
        thread.map(drop).map_err(unreadable)
    }
}

fn open(section: &StoreSection) -> Result<Store, ArchiveError> {
    Ok(Store::open(section, |name| std::env::var(name).ok())?)
}

fn unreadable(error: impl ToString) -> Obstacle {
    Obstacle::Unreadable(error.to_string())
}

/// Whether a cluster has written anything. Operators and routers may prepare a store before the cluster exists.
async fn has_history(store: &impl Objects, cluster: ClusterId) -> Result<bool, ObjectError> {
    let preparations = [names::marker(cluster), names::switch(cluster), format!("{cluster}/keys/")];
    let is_preparation = |name: &str| preparations.iter().any(|prefix| name.starts_with(prefix));
    let listed = store.list(&format!("{cluster}/"), "").await?;
    Ok(listed.more || listed.objects.iter().any(|object| !is_preparation(&object.name)))
}
