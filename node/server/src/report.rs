//! Publishes a shard's metrics once per second through pre-registered handles.
//!
//! The request path only increments plain cells. The metrics are defined in `metric_table.rs`.

use crate::background_io::BackgroundReporter;
use crate::core_types::{CoreService, CoreShard};
use crate::global_metrics::{GlobalReporter, pause};
use crate::latency::LatencyReporter;
use crate::links::Links;
use crate::map_metrics::MapReporter;
use crate::metric_table::{
    ARCHIVE_COMPARISON_AGE, ARCHIVE_MISSING, BACKUP_AGE, CATALOGUE_ROWS_DECODED, CLOCK_OFFSET, CLUSTER_NODES,
    CLUSTER_OUT_OF_SYNC, CLUSTER_PARTITIONS, COUNTERS, GAUGES, JOBS_FAILING, LEADER_CHANGES,
    MISSING_REPLICAS, NATIVE_READS, NATIVE_WRITES, PACED_WRITES, QUARANTINED, REFUSALS, REQUESTS,
    RESTORABLE_AGE, RESTORABLE_OVERDUE, Sources, THROTTLED,
};
use crate::stalls::report_stalls;
use crate::table_metrics::TableReporter;
use evenkeel_control::Overview;
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeStatus, PartitionId, ShardId, Shortage, TableId};
use evenkeel_node_service::meters::{OTHER_TABLES, Throttled};
use evenkeel_partition::{Difference, Job};
use evenkeel_paxos::ElectionCause;
use evenkeel_quic::EndpointStatistics;
use evenkeel_wire::Kind;
use evenkeel_wire::message::Restorable;
use metrics::{Counter, Gauge, Label};
use std::time::Duration;

/// The values of the label `copies`.
const COPIES: [&str; 4] = ["none", "one", "two", "three"];

/// Publishes one shard's metrics.
pub struct Reporter {
    counters: Vec<Counter>,
    gauges: Vec<Gauge>,
    clock_offset: Gauge,
    latency: LatencyReporter,
    background: BackgroundReporter,
    requests: [Counter; Kind::COUNTED.len()],
    refused: [Counter; Kind::COUNTED.len()],
    throttled: [Counter; Throttled::ALL.len()],
    paced_writes: [Counter; Shortage::ALL.len()],
    leader_changes: [Counter; ElectionCause::ALL.len()],
    jobs_failing: [Option<Gauge>; Job::ALL.len()],
    quarantined: SortedMap<PartitionId, Gauge>,
    /// Native clients' reads and writes, by table.
    natives: SortedMap<TableId, NativeUsage>,
    /// Cluster-wide gauges; `None` until this shard has led the catalogue.
    cluster: Option<ClusterGauges>,
    /// Partition map metrics; `None` until this shard has kept a map.
    map: Option<MapReporter>,
    global: GlobalReporter,
    tables: TableReporter,
    own: Vec<Label>,
}

/// The series of one table's native clients.
struct NativeUsage {
    handles: [Counter; 2],
    /// Consecutive reports at which the table was not in the catalogue.
    missing_reports: u32,
}

/// A table counts as deleted once it is missing from the catalogue for this many reports.
const DELETED_AFTER_REPORTS: u32 = 60;

/// The value of an age that is not known.
const UNKNOWN_AGE: f64 = -1.0;

/// How current the archive of one table is.
struct TableAges {
    restorable: Gauge,
    backup: Gauge,
    comparison: Gauge,
}

struct ClusterGauges {
    partitions: [Gauge; COPIES.len()],
    copies_missing: Gauge,
    out_of_sync: Gauge,
    archive_missing: Gauge,
    restorable_overdue: Gauge,
    table_ages: SortedMap<TableId, TableAges>,
    rows_decoded: Counter,
    nodes: [Gauge; NodeStatus::ALL.len()],
}

fn with(own: &[Label], name: &'static str, value: impl Into<String>) -> Vec<Label> {
    let mut labels = own.to_vec();
    let value: String = value.into();
    labels.push(Label::new(name, value));
    labels
}

impl Reporter {
    /// Registers this shard's handles.
    pub fn new(core: &Core, node: u32, shard: ShardId, stall_threshold: Duration) -> Reporter {
        let labels = [Label::new("node", node.to_string()), Label::new("shard", shard.to_string())];
        report_stalls(core, stall_threshold, &labels);
        let own = labels.to_vec();
        Reporter {
            clock_offset: CLOCK_OFFSET.register_gauge(own.clone()),
            latency: LatencyReporter::new(core, &labels),
            background: BackgroundReporter::new(&labels),
            counters: COUNTERS.iter().map(|(metric, _)| metric.register_counter(own.clone())).collect(),
            gauges: GAUGES.iter().map(|(metric, _)| metric.register_gauge(own.clone())).collect(),
            requests: Kind::COUNTED
                .map(|kind| REQUESTS.register_counter(with(&own, "kind", format!("{kind:?}")))),
            refused: Kind::COUNTED
                .map(|kind| REFUSALS.register_counter(with(&own, "kind", format!("{kind:?}")))),
            throttled: Throttled::ALL
                .map(|reason| THROTTLED.register_counter(with(&own, "reason", reason.name()))),
            paced_writes: Shortage::ALL
                .map(|shortage| PACED_WRITES.register_counter(with(&own, "shortage", shortage.name()))),
            leader_changes: ElectionCause::ALL
                .map(|cause| LEADER_CHANGES.register_counter(with(&own, "cause", cause.name()))),
            jobs_failing: Job::ALL.map(|job| {
                (!job.is_condition()).then(|| JOBS_FAILING.register_gauge(with(&own, "kind", job.name())))
            }),
            quarantined: SortedMap::new(),
            natives: SortedMap::new(),
            cluster: None,
            map: None,
            global: GlobalReporter::default(),
            tables: TableReporter::default(),
            own,
        }
    }

    /// Publishes the current values. `room_bytes` is the shard's free space.
    pub async fn report(
        &mut self,
        service: &CoreService,
        links: &Links,
        endpoint: EndpointStatistics,
        room_bytes: u64,
    ) {
        let shard = &*service.context.shard;
        let archive = &service.context.archive;
        let archiver = archive.archiver().ok();
        let archived = archive.state();
        // Unknown before the archiver's first poll.
        let sent_ms = Some(archived.sent_ms).filter(|sent_ms| *sent_ms > 0);
        let unsent_ms = |sent_ms| (service.context.runtime.wall_ns() / 1_000_000).saturating_sub(sent_ms);
        // Calls to the object store are retried on another thread.
        shard.health().record(Job::Archive, None, &archived.failure.as_ref().map_or(Ok(()), Err));
        pause(&service.context.runtime).await;
        let health = service.heartbeats.health();
        pause(&service.context.runtime).await;
        self.report_health(shard, &health.job_counts);
        let sources = Sources {
            shard,
            requests: &service.context.counts,
            links,
            meters: &service.admission.meters,
            budget: &service.admission.budget,
            changes: &service.changes,
            regions: service.replicator.counts(),
            region_buffer_bytes: service.replicator.buffered_bytes(),
            health: &health,
            endpoint,
            engine: shard.statistics(),
            flush_counts: shard.checkpoints(),
            runs: shard.poll_run_totals(),
            page_writes: shard.write_counts(),
            scrub: shard.scrub_counts(),
            cache: shard.cache_counts(),
            disk: shard.disk_use(),
            room_bytes,
            archiver: archiver.as_deref(),
            unsent_bytes: archived.unsent_bytes,
            unsent_seconds: sent_ms.map_or(0, unsent_ms) / 1000,
        };
        for (handle, (_, read)) in self.counters.iter().zip(COUNTERS) {
            handle.absolute(read(&sources));
        }
        for (handle, (_, read)) in self.gauges.iter().zip(GAUGES) {
            handle.set(read(&sources) as f64);
        }
        self.clock_offset.set(shard.clock().offset_ns() as f64 / 1e9);
        pause(&service.context.runtime).await;
        self.latency.report(service);
        self.background.report(service);
        pause(&service.context.runtime).await;
        for (index, (_, seen, refused)) in service.context.counts.by_kind().enumerate() {
            self.requests[index].absolute(seen);
            self.refused[index].absolute(refused);
        }
        for (handle, reason) in self.throttled.iter().zip(Throttled::ALL) {
            handle.absolute(service.admission.meters.refused(reason));
        }
        for (handle, count) in self.paced_writes.iter().zip(&service.admission.writes.delayed) {
            handle.absolute(count.get());
        }
        let leader_changes = shard.leader_changes();
        for (handle, cause) in self.leader_changes.iter().zip(ElectionCause::ALL) {
            handle.absolute(leader_changes[cause].count);
        }
        self.report_native_usage(service).await;
        pause(&service.context.runtime).await;
        if let Some(control) = &service.control.current() {
            let gauges = self.cluster.get_or_insert_with(|| ClusterGauges::new(&self.own));
            gauges.set(&control.overview().unwrap_or_default());
            gauges.rows_decoded.increment(control.take_rows_decoded());
            gauges.set_restorable(&control.last_restorable().unwrap_or_default(), service, &self.own).await;
        }
        self.global.report(service, &self.own).await;
        self.tables.report(service, &self.own).await;
        let map_updater = service.maps.map_updater();
        if map_updater.is_some() || self.map.is_some() {
            let map = self.map.get_or_insert_with(|| MapReporter::new(&self.own));
            map.report(
                map_updater.as_deref(),
                service.maps.answers_lookups(),
                service.context.counts.look_ups.get(),
            );
        }
        log_differences(shard);
    }

    /// Publishes native clients' usage, and releases that of deleted tables.
    async fn report_native_usage(&mut self, service: &CoreService) {
        let quotas = &service.admission.meters.natives;
        for (table, used) in quotas.used() {
            pause(&service.context.runtime).await;
            let usage = self.natives.entry(table).or_insert_with(|| {
                let name = if table == OTHER_TABLES { "(others)".to_owned() } else { table.to_string() };
                let handles = [NATIVE_READS, NATIVE_WRITES]
                    .map(|metric| metric.register_counter(with(&self.own, "table_id", &*name)));
                NativeUsage { handles, missing_reports: 0 }
            });
            for (handle, units) in usage.handles.iter().zip([used.reads, used.writes]) {
                handle.absolute(units.as_f64() as u64);
            }
            let is_missing =
                ![OTHER_TABLES, TableId::CATALOGUE].contains(&table) && service.context.lacks_table(table);
            usage.missing_reports = if is_missing { usage.missing_reports + 1 } else { 0 };
            if usage.missing_reports >= DELETED_AFTER_REPORTS {
                quotas.forget(table);
                self.natives.remove(&table);
            }
        }
    }

    fn report_health(&mut self, shard: &CoreShard, job_counts: &[u64]) {
        for (handle, count) in self
            .jobs_failing
            .iter()
            .zip(job_counts)
            .filter_map(|(handle, count)| Some((handle.as_ref()?, count)))
        {
            handle.set(*count as f64);
        }
        let quarantined = shard.health().quarantined();
        for &id in quarantined.keys() {
            self.quarantined
                .entry(id)
                .or_insert_with(|| QUARANTINED.register_gauge(with(&self.own, "partition", id.to_string())));
        }
        for (id, handle) in &self.quarantined {
            handle.set(u8::from(quarantined.contains_key(id)));
        }
    }
}

impl ClusterGauges {
    fn new(own: &[Label]) -> ClusterGauges {
        ClusterGauges {
            partitions: COPIES.map(|copies| CLUSTER_PARTITIONS.register_gauge(with(own, "copies", copies))),
            copies_missing: MISSING_REPLICAS.register_gauge(own.to_vec()),
            rows_decoded: CATALOGUE_ROWS_DECODED.register_counter(own.to_vec()),
            archive_missing: ARCHIVE_MISSING.register_gauge(own.to_vec()),
            restorable_overdue: RESTORABLE_OVERDUE.register_gauge(own.to_vec()),
            table_ages: SortedMap::new(),
            out_of_sync: CLUSTER_OUT_OF_SYNC.register_gauge(own.to_vec()),
            nodes: NodeStatus::ALL
                .map(|status| CLUSTER_NODES.register_gauge(with(own, "life", status.name()))),
        }
    }

    fn set(&self, overview: &Overview) {
        let pairs = self.partitions.iter().zip(overview.partitions);
        for (handle, count) in pairs.chain(self.nodes.iter().zip(overview.nodes)) {
            handle.set(count as f64);
        }
        self.archive_missing.set(u8::from(overview.is_archive_missing));
        self.out_of_sync.set(overview.replicas_out_of_sync as f64);
        self.copies_missing.set(overview.copies_missing as f64);
    }

    async fn set_restorable(&mut self, restorable: &Restorable, service: &CoreService, own: &[Label]) {
        self.restorable_overdue.set(restorable.overdue_ms() as f64 / 1e3);
        let archiver = service.context.archive.archiver().ok();
        let now_ms = service.context.shard.wall_ns() / 1_000_000;
        let seconds = |age_ms: Option<u64>| age_ms.map_or(UNKNOWN_AGE, |age_ms| age_ms as f64 / 1e3);
        let since = |time_ms: Option<u64>| seconds(time_ms.map(|time_ms| now_ms.saturating_sub(time_ms)));
        let mut old = std::mem::take(&mut self.table_ages);
        for table in &restorable.tables {
            pause(&service.context.runtime).await;
            let labels = || with(own, "table", &*table.name);
            let ages = old.remove(&table.id).unwrap_or_else(|| TableAges {
                restorable: RESTORABLE_AGE.register_gauge(labels()),
                backup: BACKUP_AGE.register_gauge(labels()),
                comparison: ARCHIVE_COMPARISON_AGE.register_gauge(labels()),
            });
            ages.restorable.set(seconds(table.known_age_ms()));
            ages.backup.set(since(
                archiver.as_ref().and_then(|archiver| archiver.backups.newest(table.id).time_ms()),
            ));
            ages.comparison.set(since(table.compared_ms));
            self.table_ages.insert(table.id, ages);
        }
        for ages in old.values() {
            ages.restorable.set(0);
            ages.backup.set(UNKNOWN_AGE);
            ages.comparison.set(UNKNOWN_AGE);
        }
    }
}

/// Logs the replicas found to differ from their leader.
fn log_differences(shard: &CoreShard) {
    for Difference { partition, point: mark, members: [leader, member], ranges } in shard.take_differences() {
        let count = ranges.len();
        tracing::error!(%partition, %mark, %leader, %member, ranges = count, "replicas have diverged");
    }
}
