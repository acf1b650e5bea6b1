//! Quarantines the replicas of a shard that have [panicked](crate::panics) repeatedly, and reports them until they are gone.

use crate::core_types::{CoreService, ShardDisk};
use crate::panics::{self, Panics};
use evenkeel_driver::CoreRuntime;
use evenkeel_host::Runtime;
use evenkeel_model::PartitionId;
use evenkeel_node_service::quarantine_message;
use evenkeel_storage::{Engine, Recovery};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Interval between checks whether quarantined replicas are gone or orphaned.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The quarantined replicas of a shard.
pub struct Quarantine {
    directory: PathBuf,
    replicas: BTreeMap<PartitionId, Panics>,
}

impl Quarantine {
    /// Quarantines replicas in an engine that has just been opened in `directory`.
    pub fn impose(
        directory: PathBuf,
        engine: &Engine<ShardDisk, CoreRuntime>,
        recovery: &Recovery,
    ) -> Quarantine {
        if engine.key_rotation().oldest_key_id().is_some() {
            panics::omit_messages();
        }
        let replicas =
            panics::register(&directory, |id| engine.generation(id).is_some()).unwrap_or_else(|error| {
                tracing::error!("cannot use the panic records in {}: {error}", directory.display());
                BTreeMap::new()
            });
        for found in &recovery.partitions {
            let Some(panics) = replicas.get(&found.id).filter(|panics| panics.is_quarantined()) else {
                continue;
            };
            engine.quarantine(found);
            if panics.is_unsavable() {
                engine.suspend_checkpoints(found.id);
            }
        }
        if evenkeel_process::build::injects_faults()
            && let Ok(Ok(id)) =
                std::fs::read_to_string(directory.join("inject-flush-panic")).map(|id| id.parse())
        {
            engine.inject_flush_panic(PartitionId(id));
        }
        Quarantine { directory, replicas }
    }

    /// Reports the quarantined replicas now. The future withdraws each report when its replica is gone, and never resolves.
    pub fn watch(mut self, service: &CoreService) -> impl Future<Output = ()> {
        let (shard, node) = (&service.context.shard, service.context.identity.place.node.0);
        let mut watched = shard.quarantined();
        for &id in &watched {
            let panics = self.replicas.remove(&id).unwrap_or_default();
            let reason = if panics.is_unsavable() {
                format!("its state cannot be saved and pins the WAL: {}", panics.message)
            } else if panics.is_quarantined() {
                panics.message
            } else {
                "it is released, but the WAL had no space for it: restart the node".to_owned()
            };
            tracing::error!(node, %reason, "{}", quarantine_message(id));
            shard.health().set_quarantined(id, Some(&reason));
            if panics.rebuild {
                shard.allow_rebuild(id);
            }
        }
        async move {
            while !watched.is_empty() {
                service.context.runtime.until_round(POLL_INTERVAL).await;
                // One per round, in turn, to bound the load on the catalogue.
                watched.rotate_left(1);
                drop_if_orphaned(service, watched[0]).await;
                for id in watched.extract_if(.., |id| shard.broken_replica(*id).is_none()) {
                    shard.health().set_quarantined(id, None);
                    if let Err(error) = panics::forget(&self.directory, id) {
                        tracing::warn!(node, partition = id.0, "cannot clear the panic record: {error}");
                    }
                }
            }
            std::future::pending().await
        }
    }
}

/// Drops a replica whose partition no longer exists. Deleting a table does not reach replicas that were replaced.
async fn drop_if_orphaned(service: &CoreService, id: PartitionId) {
    let lineage = service.context.shard.lineage(id);
    let Some(replica) = service.context.shard.broken_replica(id).filter(|_| !lineage.is_empty()) else {
        return;
    };
    for related in lineage {
        if !matches!(service.context.members.partition_row(related).await, Ok(None)) {
            return;
        }
    }
    match service.context.shard.drop_partition(id, replica.generation, replica.member).await {
        Ok(()) => tracing::info!(partition = id.0, "dropped the quarantined replica of a deleted partition"),
        Err(error) => {
            tracing::warn!(partition = id.0, "cannot drop an orphaned quarantined replica: {error}")
        }
    }
}
