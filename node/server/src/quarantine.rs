//! Quarantines the replicas of a shard that have [panicked](crate::panics) repeatedly, and reports them until they are gone.

use crate::core_types::{CoreService, ShardDisk};
use crate::panics::file::PanicFile;
use crate::panics::records::{NodeRecords, Record};
use crate::panics::{self, RegisteredShard};
use crate::store::Store;
use evenkeel_driver::CoreRuntime;
use evenkeel_host::Runtime;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, TableId};
use evenkeel_node_service::{HeldWork, NodePanics, PlantedPanic, WorkKind, quarantine_message};
use evenkeel_partition::{needed_held_work, table_of};
use evenkeel_storage::{Engine, Limits, Recovery, RunLimits};
use evenkeel_wire::Kind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Interval between checks whether quarantined replicas are gone or orphaned.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The tables whose replicas are all quarantined on a node, each with the panic that decided it.
pub type QuarantinedTables = SortedMap<TableId, Record>;

/// Reads what the earlier panics of a node quarantine on all its shards.
pub fn read_panics(store: &Store) -> (NodePanics, QuarantinedTables) {
    let records = NodeRecords::read(store.shards.iter().map(|shard| shard.directory.as_path()));
    let records = records
        .inspect_err(|error| tracing::error!("cannot read the panic records: {error}"))
        .unwrap_or_default();
    let planted = store.shards.iter().flat_map(|shard| planted_panics(&shard.directory)).collect();
    (NodePanics::new(records.last(), records.operations(), records.held_work(), planted), records.tables())
}

/// For tests. Each line of the file has a table, the number of a kind of request, and `fatal` or `contained`.
fn planted_panics(directory: &Path) -> Vec<PlantedPanic> {
    let parse = |line: &str| {
        let [table, kind, effect] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let kind = Kind::from_number(kind.parse().ok()?)?;
        Some(PlantedPanic { table: table.to_owned(), kind, is_fatal: effect == "fatal" })
    };
    injection(directory, "inject-request-panics").lines().filter_map(parse).collect()
}

/// For tests: the partitions that a file lists.
pub fn injected_partitions(directory: &Path, name: &str) -> Vec<PartitionId> {
    injection(directory, name).lines().flat_map(str::parse).map(PartitionId).collect()
}

/// For tests: the limits of trees. A file lets even small partitions write blind runs.
pub fn injected_limits(directory: &Path) -> Limits {
    let mut limits = Limits::default();
    if !injection(directory, "inject-blind-runs").is_empty() {
        limits.runs = RunLimits { base_bytes_min: 0, size_ratio_min: 0, blind_items_min: 0, ..limits.runs };
    }
    limits
}

/// The text of a file that injects faults; empty unless this is a test.
fn injection(directory: &Path, name: &str) -> String {
    let path = evenkeel_process::build::injects_faults().then(|| directory.join(name));
    path.and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default()
}

/// The quarantined replicas of a shard.
pub struct Quarantine {
    directory: PathBuf,
    /// Each with its record, and the reason for operators.
    replicas: SortedMap<PartitionId, (Record, String)>,
}

impl Quarantine {
    /// Quarantines replicas in an engine that has just been opened, and records this thread's panics from now on.
    pub fn impose(
        shard: RegisteredShard,
        tables: &QuarantinedTables,
        engine: &Engine<ShardDisk, CoreRuntime>,
        recovery: &Recovery,
    ) -> Quarantine {
        let directory = shard.directory.clone();
        let recovered: SortedMap<PartitionId, TableId> =
            recovery.partitions.iter().filter_map(|found| Some((found.id, table_of(found)?))).collect();
        let waiting = hold_back(shard.panics.held_work(), engine, recovery);
        let updated = PanicFile::update(&directory, |PanicFile { records, .. }| {
            records.retain(|record| {
                record.operation.is_some()
                    || record.partition == PartitionId::CATALOGUE
                    || engine.generation(record.partition).is_some()
            });
            add_siblings(records, &recovered, tables);
            add_waiting(records, &waiting);
            records.clone()
        });
        let unusable =
            |error: &_| tracing::error!("cannot use the panic records in {}: {error}", directory.display());
        let with_reason =
            |record: Record| Some((record.partition, (record.clone(), reason(&record, tables)?)));
        let records = updated.inspect_err(unusable).unwrap_or_default();
        let mut replicas: SortedMap<_, _> = records.iter().cloned().filter_map(with_reason).collect();
        // These must not run even if the file is unusable.
        for (&id, HeldWork { work, location, .. }) in &waiting {
            let record = records.iter().find(|record| record.partition == id && record.operation.is_none());
            let reason =
                format!("it needs work of the kind `{work}`, which panicked at {location} for two tables");
            replicas.entry(id).or_insert((record.cloned().unwrap_or_default(), reason));
        }
        panics::register(shard);
        panics::look_up_tables(move |id| recovered.get(&id).copied());
        for found in &recovery.partitions {
            let Some((record, _)) = replicas.get(&found.id) else { continue };
            engine.quarantine(found);
            if record.is_unsavable() {
                engine.suspend_checkpoints(found.id);
            }
        }
        for id in injected_partitions(&directory, "inject-flush-panic") {
            engine.inject_flush_panic(id);
        }
        Quarantine { directory, replicas }
    }

    /// Reports the quarantined replicas now. The future withdraws each report when its replica is gone, and never resolves.
    pub fn watch(mut self, service: &CoreService) -> impl Future<Output = ()> {
        let shard = &service.context.shard;
        let node = service.context.identity.place.node.0;
        let mut watched = shard.quarantined();
        for &id in &watched {
            let released = || {
                (
                    Record::default(),
                    "it is released, but the WAL had no space for it: restart the node".to_owned(),
                )
            };
            let (record, reason) = self.replicas.remove(&id).unwrap_or_else(released);
            tracing::error!(node, %reason, "{}", quarantine_message(id));
            shard.health().set_quarantined(id, Some(&reason));
            if record.rebuild {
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
                    let is_kept = |record: &Record| record.partition != id || record.operation.is_some();
                    if let Err(error) =
                        PanicFile::update(&self.directory, |file| file.records.retain(is_kept))
                    {
                        tracing::warn!(node, partition = id.0, "cannot clear the panic record: {error}");
                    }
                }
            }
            std::future::pending().await
        }
    }
}

/// Holds back work in an engine. Returns the replicas that cannot run without it.
fn hold_back(
    held: &[HeldWork],
    engine: &Engine<ShardDisk, CoreRuntime>,
    recovery: &Recovery,
) -> SortedMap<PartitionId, HeldWork> {
    for one in held {
        if let WorkKind::Replica(activity) = one.work {
            engine.hold_back(activity);
        }
    }
    let needed = |found| {
        let work = WorkKind::Replica(needed_held_work(engine, found)?);
        held.iter().find(|one| one.work == work).cloned()
    };
    recovery.partitions.iter().filter_map(|found| Some((found.id, needed(found)?))).collect()
}

/// Gives each replica that waits for held work a record, so that an operator can release the work through any of them.
fn add_waiting(records: &mut Vec<Record>, waiting: &SortedMap<PartitionId, HeldWork>) {
    for (&partition, held) in waiting {
        if !records.iter().any(|record| record.partition == partition && record.operation.is_none()) {
            records.push(Record { partition, location: held.location.clone(), ..Record::default() });
        }
    }
}

/// Gives each replica of a quarantined table a record, so that an operator can release the table through any of them.
fn add_siblings(
    records: &mut Vec<Record>,
    replicas: &SortedMap<PartitionId, TableId>,
    tables: &QuarantinedTables,
) {
    for (&partition, table) in replicas {
        let Some(cause) = tables.get(table) else { continue };
        match records.iter_mut().find(|record| record.partition == partition && record.operation.is_none()) {
            Some(record) => record.table = cause.table,
            None => records.push(Record { partition, count: 0, rebuild: false, ..cause.clone() }),
        }
    }
}

/// Why the replica of a record is quarantined, if it is.
fn reason(record: &Record, tables: &QuarantinedTables) -> Option<String> {
    let location = &record.location;
    match record.table.and_then(|table| tables.get(&table)) {
        _ if record.operation.is_some() || record.partition == PartitionId::CATALOGUE => None,
        _ if record.is_unsavable() => {
            Some(format!("its state cannot be saved and pins the WAL: panicked at {location}"))
        }
        Some(cause) => Some(format!("two partitions of its table panicked at {}", cause.location)),
        None => record.is_quarantined().then(|| format!("panicked at {location}")),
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
