//! All node metrics: name, help text and source.
//!
//! A test compares the help texts with `docs/metrics.md`.

use crate::core_types::{CoreShard, ShardDisk};
use crate::links::Links;
use crate::{latency, map_metrics};
use evenkeel_admission::Headroom;
use evenkeel_archive::Archiver;
use evenkeel_changes::Counts;
use evenkeel_control::Sample;
use evenkeel_driver::CoreRuntime;
use evenkeel_node_service::meters::Meters;
use evenkeel_node_service::requests::RequestCounts;
use evenkeel_node_service::{RegionCounts, RequestBudget};
use evenkeel_partition::{DiskUse, Job};
use evenkeel_process::Metric;
use evenkeel_quic::EndpointStatistics;
use evenkeel_storage::space::CacheCounts;
use evenkeel_storage::{EngineStatistics, FlushCounts, ScrubCounts};
use std::cell::Cell;

/// The sources of a shard's metrics.
pub struct Sources<'a> {
    pub shard: &'a CoreShard,
    /// Requests and connections.
    pub requests: &'a RequestCounts,
    /// Links to other cores.
    pub links: &'a Links,
    /// Per-partition admission control.
    pub meters: &'a Meters<CoreRuntime>,
    /// The memory of requests.
    pub budget: &'a RequestBudget,
    /// The index, TTL and transaction workers.
    pub changes: &'a Counts,
    /// Replication to other regions.
    pub regions: &'a RegionCounts,
    /// The memory that it has reserved.
    pub region_buffer_bytes: u64,
    /// Replicas and background jobs.
    pub health: &'a Sample,
    /// This core's QUIC endpoint.
    pub endpoint: EndpointStatistics,
    pub engine: EngineStatistics,
    /// Checkpoints.
    pub flush_counts: FlushCounts,
    /// Writes to the page file.
    pub page_writes: evenkeel_storage::space::WriteCounts,
    /// The sorted runs of all replicas, and the most that one has.
    pub runs: (u64, u64),
    pub scrub: ScrubCounts,
    pub cache: CacheCounts,
    pub disk: DiskUse,
    /// Bytes that the shard may still store.
    pub room_bytes: u64,
    /// The archiver, if archiving is on.
    pub archiver: Option<&'a Archiver<ShardDisk, CoreRuntime>>,
    /// WAL bytes not yet archived.
    pub unsent_bytes: u64,
    /// Their age.
    pub unsent_seconds: u64,
}

impl Sources<'_> {
    /// Reads an archiver counter.
    fn archived(&self, count: impl Fn(&evenkeel_archive::Counts) -> &Cell<u64>) -> u64 {
        self.archiver.map_or(0, |archiver| count(archiver.counts()).get())
    }
}

/// Reads one metric's value.
pub type Read = fn(&Sources<'_>) -> u64;

const fn counter(name: &'static str, help: &'static str, read: Read) -> (Metric, Read) {
    (Metric::counter(name, help), read)
}

const fn gauge(name: &'static str, help: &'static str, read: Read) -> (Metric, Read) {
    (Metric::gauge(name, help), read)
}

/// Client connections, which metadata servers report too.
pub const CLIENT_CONNECTIONS: Metric = Metric::gauge(
    "evenkeel_quic_client_connections",
    "Connections of routers and native clients, including handshakes.",
);
/// Their limit.
pub const CLIENT_CONNECTIONS_MAX: Metric = Metric::gauge(
    "evenkeel_quic_client_connections_max",
    "Limit of client connections (client_connections_max).",
);
pub const REQUESTS: Metric = Metric::counter("evenkeel_node_requests_total", "Requests received, by kind.");
pub const REFUSALS: Metric =
    Metric::counter("evenkeel_node_refusals_total", "Requests rejected or redirected, by kind.");
/// Throttled requests, by reason.
pub const THROTTLED: Metric = Metric::counter(
    "evenkeel_throttled_requests_total",
    "Item requests throttled, by reason: key_range (partition limit), table (provisioned throughput), \
     on_demand (on-demand maximum) or no_room (CPU saturated).",
);
pub const PACED_WRITES: Metric = Metric::counter(
    "evenkeel_writes_paced_total",
    "Writes that waited at the write gate, by the shortage that they met first.",
);
pub const LEADER_CHANGES: Metric = Metric::counter(
    "evenkeel_leader_changes_total",
    "Elections won by replicas here, by cause: created, restart, transfer, step_down or failure.",
);
/// Native clients' reads, by table.
pub const NATIVE_READS: Metric = Metric::counter(
    "evenkeel_native_read_capacity_units_total",
    "Read capacity units consumed by native clients, by table id.",
);
/// Native clients' writes, by table.
pub const NATIVE_WRITES: Metric = Metric::counter(
    "evenkeel_native_write_capacity_units_total",
    "Write capacity units consumed by native clients, by table id.",
);
pub const CLUSTER_PARTITIONS: Metric = Metric::gauge(
    "evenkeel_cluster_partitions",
    "Partitions by number of healthy replicas on running nodes: none, one, two or three. Reported by the \
     catalogue leader; 0 elsewhere.",
);
pub const MISSING_REPLICAS: Metric = Metric::gauge(
    "evenkeel_cluster_replicas_missing",
    "Replicas that the cluster has yet to create. Reported by the catalogue leader; 0 elsewhere.",
);
pub const CLUSTER_OUT_OF_SYNC: Metric = Metric::gauge(
    "evenkeel_cluster_replicas_out_of_sync",
    "Replicas on running nodes that are out of sync. Reported by the catalogue leader; 0 elsewhere.",
);
pub const ARCHIVE_MISSING: Metric = Metric::gauge(
    "evenkeel_cluster_archive_missing",
    "1 while a table has point-in-time recovery and a node has no archive. Reported by the catalogue leader; 0 \
     elsewhere.",
);
pub const RESTORABLE_AGE: Metric = Metric::gauge(
    "evenkeel_table_restorable_age_seconds",
    "Age of a table's newest restorable time; -1 while it is unknown. Reported by the catalogue leader; 0 elsewhere.",
);
pub const BACKUP_AGE: Metric = Metric::gauge(
    "evenkeel_table_backup_age_seconds",
    "Age of a table's newest backup; -1 if none is known. Reported by the catalogue leader; -1 elsewhere.",
);
pub const ARCHIVE_COMPARISON_AGE: Metric = Metric::gauge(
    "evenkeel_table_archive_comparison_age_seconds",
    "Time within which each partition of a table was found equal to the archive; -1 if unknown. Reported by the \
     catalogue leader; -1 elsewhere.",
);
pub const RESTORABLE_OVERDUE: Metric = Metric::gauge(
    "evenkeel_cluster_restorable_overdue_seconds",
    "By how much the greatest such age exceeds `archive.interval_seconds`. Reported by the catalogue leader; 0 elsewhere.",
);
pub const CATALOGUE_ROWS_DECODED: Metric =
    Metric::counter("evenkeel_catalogue_rows_decoded_total", "Catalogue rows decoded by the control plane.");
pub const QUARANTINED: Metric =
    Metric::gauge("evenkeel_partition_quarantined", "1 while the replica here is quarantined, by partition.");
pub const JOBS_FAILING: Metric = Metric::gauge(
    "evenkeel_background_jobs_failing",
    "Background jobs whose attempts have all failed for 10 seconds or more, by kind.",
);
/// The wall clock's error, in fractional seconds.
pub const CLOCK_OFFSET: Metric = Metric::gauge(
    "evenkeel_clock_offset_seconds",
    "Distance between this node's wall clock and the median of its peers.",
);
pub const CLUSTER_NODES: Metric = Metric::gauge(
    "evenkeel_cluster_nodes",
    "Nodes by state (label life): joining, up, suspect, down, draining or gone. Reported by the catalogue \
     leader; 0 elsewhere.",
);

pub const COUNTERS: &[(Metric, Read)] = &[
    counter(
        "evenkeel_node_requests_expired_total",
        "Client requests dropped in a queue after their deadline.",
        |s| s.requests.expired.get(),
    ),
    counter("evenkeel_node_requests_queued_total", "Client requests that waited for memory.", |s| {
        s.budget.queued.get()
    }),
    counter(
        "evenkeel_follower_stalls_total",
        "Times that a follower had to hold entries back until it had space.",
        |s| s.shard.follower_stalls(),
    ),
    counter(
        "evenkeel_clock_corrections_total",
        "Readings of a wrong wall clock that were replaced by the cluster time.",
        |s| s.shard.clock().correction_count(),
    ),
    counter(
        "evenkeel_background_failures_total",
        "Failed attempts of background jobs, transient ones included.",
        |s| s.shard.health().failure_count(),
    ),
    counter(
        "evenkeel_node_requests_unknown_total",
        "Requests of a kind that this version does not know.",
        |s| s.requests.unknown(),
    ),
    counter(
        "evenkeel_stale_reads_total",
        "Eventually consistent reads answered by a replica that may be over 5 s behind.",
        |s| s.requests.stale_reads.get(),
    ),
    counter(
        "evenkeel_access_denied_total",
        "Native requests denied for lack of a role or permission.",
        |s| s.requests.denied.get(),
    ),
    counter(
        "evenkeel_access_unenforced_total",
        "Native requests allowed only because enforcement is off.",
        |s| s.requests.unenforced.get(),
    ),
    counter(
        "evenkeel_audit_events_dropped_total",
        "Audit events that were counted but not stored, on the catalogue's leader.",
        |s| s.requests.audit_dropped.get(),
    ),
    counter("evenkeel_wal_frames_total", "WAL frames written, one disk write each.", |s| s.engine.frames),
    counter(
        "evenkeel_wal_frames_empty_total",
        "Empty WAL frames, written to mark earlier frames as durable.",
        |s| s.engine.frames_empty,
    ),
    counter("evenkeel_wal_records_total", "WAL records written.", |s| s.engine.records),
    counter("evenkeel_wal_written_bytes_total", "WAL bytes written, including padding.", |s| {
        s.engine.frame_bytes + s.engine.rewritten_bytes
    }),
    counter(
        "evenkeel_entries_read_back_total",
        "Entries read from the WAL to catch up lagging replicas.",
        |s| s.engine.entries_read_back,
    ),
    counter(
        "evenkeel_refused_memtable_full_total",
        "Writes rejected because the memtables were full. Flushes free this memory.",
        |s| s.engine.refused_memtable_full,
    ),
    counter("evenkeel_refused_log_full_total", "Writes rejected because the WAL was full.", |s| {
        s.engine.refused_log_full
    }),
    counter("evenkeel_refused_disk_full_total", "Writes rejected because the disk was full.", |s| {
        s.engine.refused_disk_full
    }),
    counter(
        "evenkeel_refused_busy_total",
        "Writes rejected because the WAL queue was full or earlier work was not yet durable.",
        |s| s.engine.refused_busy,
    ),
    counter(
        "evenkeel_refused_above_share_total",
        "Writes rejected because memtable or WAL space was low and their partition exceeded its fair share.",
        |s| s.engine.refused_above_share,
    ),
    counter(
        "evenkeel_page_written_bytes_total",
        "Bytes written to the page file by flushes, compactions, folds and checkpoints.",
        |s| s.page_writes.bytes,
    ),
    counter("evenkeel_runs_written_total", "Sorted runs written by flushes.", |s| s.page_writes.runs),
    counter("evenkeel_run_compactions_total", "Completed compactions of sorted runs.", |s| {
        s.page_writes.compactions
    }),
    counter("evenkeel_run_folds_total", "Completed folds of sorted runs into a B-tree.", |s| {
        s.page_writes.folds
    }),
    counter("evenkeel_memtable_flushes_total", "Memtable flushes into the on-disk B-trees.", |s| {
        s.flush_counts.flushes
    }),
    counter(
        "evenkeel_consistency_point_flushes_total",
        "Memtable flushes that ended at a consistency point, where replicas are compared.",
        |s| s.flush_counts.consistency_points,
    ),
    counter(
        "evenkeel_consistency_points_skipped_total",
        "Consistency points that a replica reached too late for comparison.",
        |s| s.flush_counts.consistency_points_skipped,
    ),
    counter("evenkeel_checkpoint_bytes_total", "Manifest and free-map bytes written by checkpoints.", |s| {
        s.engine.checkpoint_bytes
    }),
    counter("evenkeel_checkpoints_total", "Checkpoints committed.", |s| s.flush_counts.checkpoints),
    counter(
        "evenkeel_checkpoints_failed_total",
        "Failed memtable flushes and checkpoints. They are retried; if this keeps rising, check the disk.",
        |s| s.flush_counts.failed,
    ),
    counter(
        "evenkeel_inner_pages_unreleased_total",
        "Unreadable inner pages of dropped B-trees. The space of their subtrees is not reclaimed.",
        |s| s.flush_counts.unreleased,
    ),
    counter("evenkeel_scrub_rounds_total", "Completed scrub passes over all stored data.", |s| {
        s.scrub.rounds
    }),
    counter("evenkeel_scrub_pages_total", "B-tree pages scrubbed.", |s| s.scrub.pages),
    counter("evenkeel_scrub_frames_total", "WAL frames scrubbed.", |s| s.scrub.frames),
    counter("evenkeel_scrub_bytes_total", "Bytes scrubbed.", |s| s.scrub.bytes),
    counter("evenkeel_page_cache_hits_total", "Page cache hits.", |s| s.cache.inner_hits + s.cache.leaf_hits),
    counter("evenkeel_page_cache_misses_total", "Page cache misses.", |s| {
        s.cache.inner_misses + s.cache.leaf_misses
    }),
    counter("evenkeel_page_read_bytes_total", "Bytes of B-tree pages read from disk.", |s| {
        s.cache.device_read_bytes
    }),
    counter(
        "evenkeel_foreground_read_bytes_total",
        "Page bytes read from disk outside the background classes, mainly for requests.",
        |s| s.cache.foreground_read_bytes,
    ),
    counter(
        "evenkeel_drive_reads_queued_total",
        "Reads that waited because their drive had too many in flight.",
        |s| s.shard.drive_queue().map_or(0, |queue| queue.counts().queued_reads),
    ),
    counter(
        "evenkeel_drive_reads_dropped_total",
        "Waiting reads that never reached the drive, because their request had expired or was cancelled.",
        |s| s.shard.drive_queue().map_or(0, |queue| queue.counts().dropped_reads),
    ),
    counter("evenkeel_vector_codes_scanned_total", "Codes scanned by vector searches.", |s| {
        s.shard.vector_load().codes_scanned.get()
    }),
    counter("evenkeel_vector_rows_read_total", "Rows read by vector searches.", |s| {
        s.shard.vector_load().rows_read.get()
    }),
    counter("evenkeel_partition_splits_total", "Partition splits applied by local replicas.", |s| {
        s.shard.split_count()
    }),
    counter("evenkeel_wal_read_back_bytes_total", "WAL bytes read to catch up lagging replicas.", |s| {
        s.engine.bytes_read_back
    }),
    counter("evenkeel_catch_up_log_bytes_total", "Bytes of old log entries sent to lagging replicas.", |s| {
        s.shard.transfer_counts().log_bytes
    }),
    counter("evenkeel_snapshot_sent_bytes_total", "Snapshot bytes sent to other replicas.", |s| {
        s.shard.transfer_counts().snapshot_bytes
    }),
    counter(
        "evenkeel_incremental_snapshots_total",
        "Installed snapshots that carried only changed items.",
        |s| s.shard.transfer_counts().incremental,
    ),
    counter(
        "evenkeel_incremental_snapshot_fallbacks_total",
        "Incremental snapshots that failed verification and were fetched in full.",
        |s| s.shard.transfer_counts().mismatches,
    ),
    counter("evenkeel_snapshots_installed_total", "Snapshots installed by local replicas.", |s| {
        s.shard.snapshots_installed()
    }),
    counter("evenkeel_replicas_repaired_total", "Corrupt replicas repaired from a healthy replica.", |s| {
        s.shard.repaired_count()
    }),
    counter(
        "evenkeel_clock_pauses_total",
        "Machine or core pauses long enough to invalidate leader leases.",
        |s| s.shard.pause_count(),
    ),
    counter(
        "evenkeel_lease_confirmations_total",
        "Requests to peers to confirm leader leases. Concurrent reads share them.",
        |s| s.shard.confirmation_count(),
    ),
    counter("evenkeel_replica_comparisons_total", "Replica consistency checks run by local leaders.", |s| {
        s.shard.comparison_counts().0
    }),
    counter("evenkeel_replica_differences_total", "Replicas found to differ from their local leader.", |s| {
        s.shard.comparison_counts().1
    }),
    counter("evenkeel_index_changes_sent_total", "Changes delivered to global indexes.", |s| {
        s.changes.sent.get()
    }),
    counter("evenkeel_index_backfilled_items_total", "Items read for global index backfills.", |s| {
        s.changes.refilled.get()
    }),
    counter("evenkeel_expired_items_total", "Items deleted by TTL.", |s| s.changes.expired.get()),
    counter(
        "evenkeel_transactions_recovered_total",
        "Transactions recovered after their coordinator abandoned them.",
        |s| s.changes.recovered.get(),
    ),
    counter("evenkeel_region_rows_sent_total", "Writes acknowledged by other regions.", |s| {
        s.regions.sent.get()
    }),
    counter(
        "evenkeel_region_rows_resynced_total",
        "Items and tombstones that resyncs delivered to other regions.",
        |s| s.regions.resynced.get(),
    ),
    counter("evenkeel_region_sent_bytes_total", "Bytes of the batches acknowledged by other regions.", |s| {
        s.regions.sent_bytes.get()
    }),
    counter(
        "evenkeel_region_send_failures_total",
        "Failed attempts to send a batch to another region.",
        |s| s.regions.failures.get(),
    ),
    counter("evenkeel_region_rows_merged_total", "Writes of other regions applied here.", |s| {
        s.regions.merged.get()
    }),
    counter(
        "evenkeel_region_tombstones_purged_total",
        "Tombstones deleted after all regions had them.",
        |s| s.regions.purged.get(),
    ),
    counter("evenkeel_region_items_verified_total", "Items compared with other regions.", |s| {
        s.regions.verified.get()
    }),
    counter("evenkeel_archive_objects_total", "Objects stored in the archive.", |s| {
        s.archived(|counts| &counts.objects)
    }),
    counter("evenkeel_archive_sent_bytes_total", "Bytes uploaded to the archive.", |s| {
        s.archived(|counts| &counts.sent_bytes)
    }),
    counter("evenkeel_archive_failures_total", "Object store requests that failed after retries.", |s| {
        s.archived(|counts| &counts.failures)
    }),
    counter(
        "evenkeel_archive_gaps_total",
        "Gaps in a partition's archive. Its table cannot be restored to a time inside a gap.",
        |s| s.archived(|counts| &counts.gaps),
    ),
    counter(
        "evenkeel_archive_verifications_total",
        "Verifications of replica checksums against the archive.",
        |s| s.archived(|counts| &counts.references),
    ),
    counter(
        "evenkeel_archive_differences_total",
        "Verifications in which the archive differed from the replicas.",
        |s| s.archived(|counts| &counts.differences),
    ),
    counter("evenkeel_link_messages_sent_total", "Messages sent to other cores of the cluster.", |s| {
        s.links.counts().sent.get()
    }),
    counter(
        "evenkeel_link_records_sent_total",
        "Accepts, votes and commit notices sent to other cores. Several share a message.",
        |s| s.links.counts().records.get(),
    ),
    counter(
        "evenkeel_link_messages_received_total",
        "Messages received from other cores of the cluster.",
        |s| s.links.counts().received.get(),
    ),
    counter(
        "evenkeel_link_messages_dropped_total",
        "Messages to other cores dropped because the link was down or full. Replication resends what it needs.",
        |s| s.links.counts().dropped.get(),
    ),
    counter("evenkeel_links_made_total", "Links established with other cores, inbound and outbound.", |s| {
        s.links.counts().opened.get()
    }),
    counter("evenkeel_quic_polls_total", "Iterations of the QUIC socket's poll loop.", |s| s.endpoint.turns),
    counter("evenkeel_quic_datagrams_received_total", "Datagrams received, from clients and nodes.", |s| {
        s.endpoint.datagrams_received
    }),
    counter("evenkeel_quic_received_bytes_total", "Bytes of datagrams received.", |s| {
        s.endpoint.bytes_received
    }),
    counter("evenkeel_quic_datagrams_sent_total", "Datagrams sent, to clients and nodes.", |s| {
        s.endpoint.datagrams_sent
    }),
    counter("evenkeel_quic_sent_bytes_total", "Bytes of datagrams sent.", |s| s.endpoint.bytes_sent),
    counter("evenkeel_quic_frames_received_total", "Messages received over QUIC.", |s| {
        s.endpoint.frames_received
    }),
    counter("evenkeel_quic_frames_sent_total", "Messages sent over QUIC.", |s| s.endpoint.frames_sent),
    counter(
        "evenkeel_quic_frames_malformed_total",
        "Connections closed because a message was malformed.",
        |s| s.endpoint.frames_malformed,
    ),
    counter("evenkeel_quic_connections_opened_total", "Connections opened, inbound and outbound.", |s| {
        s.endpoint.connections_opened
    }),
    counter("evenkeel_quic_connections_lost_total", "Connections closed for any reason.", |s| {
        s.endpoint.connections_lost
    }),
    counter("evenkeel_quic_connections_refused_total", "Connections refused at the connection limit.", |s| {
        s.endpoint.connections_refused
    }),
];

pub const GAUGES: &[(Metric, Read)] = &[
    gauge("evenkeel_node_requests_in_flight", "Requests in flight.", |s| s.requests.in_flight()),
    gauge(
        "evenkeel_node_request_memory_bytes",
        "Memory reserved by running and waiting client requests.",
        |s| s.budget.reserved_bytes(),
    ),
    gauge("evenkeel_node_connections", "Open connections of clients and nodes.", |s| {
        s.requests.connections()
    }),
    (CLIENT_CONNECTIONS, |s| s.endpoint.client_connections.into()),
    (CLIENT_CONNECTIONS_MAX, |s| s.endpoint.client_connections_max.into()),
    gauge(
        "evenkeel_quic_operator_connections",
        "Connections in the reserve for commands and canaries.",
        |s| s.endpoint.operator_connections.into(),
    ),
    gauge(
        "evenkeel_quic_peer_connections",
        "Connections in the reserve for nodes and metadata servers.",
        |s| s.endpoint.peer_connections.into(),
    ),
    gauge(
        "evenkeel_replica_comparison_age_seconds",
        "The longest time for which a partition led from here has been waiting for a complete comparison of its replicas.",
        |s| s.shard.comparison_age().as_secs(),
    ),
    gauge("evenkeel_partitions", "Partitions with a replica on this shard.", |s| s.engine.partitions),
    gauge("evenkeel_leaders", "Partitions led by this shard.", |s| s.shard.leader_count() as u64),
    gauge(
        "evenkeel_degraded_cores",
        "Other cores that this core sees repeatedly lag or stall. Log replicas substitute for their replicas.",
        |s| s.shard.degraded_count() as u64,
    ),
    gauge(
        "evenkeel_degraded",
        "1 if this core repeatedly lags or stalls, and therefore transfers its leaderships, else 0.",
        |s| u64::from(s.shard.is_degraded()),
    ),
    gauge(
        "evenkeel_slow",
        "1 if this core's drive or network is much slower than its peers', so that it does not lead, else 0.",
        |s| u64::from(s.shard.is_slow()),
    ),
    gauge(
        "evenkeel_path_broken",
        "1 if a router or client reaches this core only through other nodes, else 0.",
        |s| s.health.job_counts[Job::Path as usize],
    ),
    gauge(
        "evenkeel_cpu_headroom",
        "CPU headroom of the core: 2 for plenty, 1 for some, 0 for none. At 0 each partition is limited to \
         its allocated capacity.",
        |s| match s.meters.watch.room() {
            Headroom::Plenty => 2,
            Headroom::Scarce => 1,
            Headroom::None => 0,
        },
    ),
    gauge("evenkeel_index_lag_seconds", "Age of the oldest change not yet applied to a global index.", |s| {
        s.changes.lag_ms.get() / 1000
    }),
    gauge("evenkeel_changes_unsent_bytes", "Bytes of changes not yet applied to a global index.", |s| {
        s.changes.unsent_bytes.get()
    }),
    gauge(
        "evenkeel_region_buffer_bytes",
        "Memory reserved for batches and comparisons in flight to other regions.",
        |s| s.region_buffer_bytes,
    ),
    gauge("evenkeel_archive_unsent_bytes", "WAL bytes not yet archived.", |s| s.unsent_bytes),
    gauge("evenkeel_archive_unsent_seconds", "Age of the oldest write that may not be archived yet.", |s| {
        s.unsent_seconds
    }),
    gauge(
        "evenkeel_snapshot_in_flight_bytes_max",
        "Peak unacknowledged bytes of one outgoing snapshot.",
        |s| s.shard.transfer_counts().in_flight_bytes_max,
    ),
    gauge("evenkeel_links", "Links to other cores that are up.", |s| s.links.up_count() as u64),
    gauge(
        "evenkeel_link_queued_bytes",
        "Bytes of replication messages that wait for bandwidth on links to other cores.",
        |s| s.links.queued_bytes(),
    ),
    gauge("evenkeel_wal_bytes", "Disk space of WAL segments in use.", |s| s.engine.wal_bytes),
    gauge("evenkeel_wal_bytes_max", "WAL size limit (wal_bytes_max).", |s| s.engine.wal_bytes_max),
    gauge("evenkeel_wal_segments_live", "WAL segments in use.", |s| s.engine.segments_live),
    gauge("evenkeel_wal_segments_free", "WAL segments available for reuse.", |s| s.engine.segments_free),
    gauge("evenkeel_wal_writes_in_flight", "WAL frames being written to disk.", |s| {
        s.engine.writes_in_flight
    }),
    gauge("evenkeel_wal_frames_queued", "WAL frames queued for writing.", |s| s.engine.frames_queued),
    gauge("evenkeel_sorted_runs", "Sorted runs of all replicas.", |s| s.runs.0),
    gauge(
        "evenkeel_sorted_runs_per_replica_max",
        "Sorted runs of the replica that has the most. A range read may have to read each.",
        |s| s.runs.1,
    ),
    gauge("evenkeel_memtable_bytes", "Memory used by memtables.", |s| s.engine.memtable_bytes),
    gauge("evenkeel_memtable_bytes_max", "Memtable memory limit (memtable_bytes_max).", |s| {
        s.engine.memtable_bytes_max
    }),
    gauge("evenkeel_memtable_items", "Entries in memtables, including tombstones.", |s| {
        s.engine.memtable_items
    }),
    gauge(
        "evenkeel_recent_entries_bytes",
        "Memory used by recent log entries retained for followers.",
        |s| s.engine.recent_bytes,
    ),
    gauge(
        "evenkeel_deduplication_bytes",
        "Memory used by write results retained to deduplicate retries.",
        |s| s.engine.remembered_bytes,
    ),
    gauge("evenkeel_vector_codes", "Vectors whose codes are in memory.", |s| {
        s.shard.vector_load().codes.get()
    }),
    gauge("evenkeel_vector_code_bytes", "Memory that vector codes take from the page cache.", |s| {
        s.shard.vector_load().code_bytes.get()
    }),
    gauge(
        "evenkeel_vector_replicas_over_budget",
        "Replicas whose vector codes do not fit into memory.",
        |s| s.health.job_counts[Job::VectorMemory as usize],
    ),
    gauge("evenkeel_page_cache_bytes", "Memory used by the page cache.", |s| s.cache.bytes),
    gauge(
        "evenkeel_drive_queue_depth",
        "Queue depth of the shard's drive, below which the node keeps its operations in flight.",
        |s| s.shard.drive_queue().map_or(0, |queue| queue.drive().depth().into()),
    ),
    gauge("evenkeel_disk_used_bytes", "Disk space used by the WAL and the B-trees.", |s| s.disk.used_bytes),
    gauge(
        "evenkeel_disk_available_bytes",
        "Disk space available to the shard: its share of the free space, capped by page_bytes_max.",
        |s| s.room_bytes,
    ),
    gauge(
        "evenkeel_disk_full",
        "1 while the disk is full and the shard serves only reads and deletes, else 0.",
        |s| u64::from(s.shard.is_disk_full()),
    ),
    gauge("evenkeel_replicas_receiving_snapshot", "Replicas here that are receiving a snapshot.", |s| {
        s.health.receiving_count
    }),
    gauge(
        "evenkeel_followers_out_of_sync",
        "Followers of partitions led here that are far behind or do not answer.",
        |s| s.health.lagging_count,
    ),
    gauge(
        "evenkeel_oldest_prepared_transaction_seconds",
        "Age of the oldest prepared transaction in partitions led here. It restarts at 0 when the leader changes.",
        |s| s.health.health.oldest_prepared.map_or(0, |oldest| oldest.age_ms / 1000),
    ),
    gauge(
        "evenkeel_clock_future_seconds",
        "How far the timestamps of a partition led here are in the future.",
        |s| s.shard.clock().future_ns() / 1_000_000_000,
    ),
    gauge("evenkeel_startup_wal_read_bytes", "WAL bytes read by the last start.", |s| {
        s.engine.startup_read_bytes
    }),
    gauge(
        "evenkeel_page_file_pinned_bytes",
        "Replaced pages that a snapshot holds, or that the next flush will reclaim.",
        |s| s.engine.pinned_bytes,
    ),
    gauge(
        "evenkeel_page_file_returned_bytes",
        "Space inside the page file that was returned to the file system.",
        |s| s.engine.returned_bytes,
    ),
    gauge("evenkeel_bad_pages", "Corrupt B-tree pages still in use.", |s| s.scrub.bad_pages),
    gauge("evenkeel_bad_frames", "Corrupt WAL frames still needed.", |s| s.scrub.bad_frames),
    gauge("evenkeel_damaged_partitions", "Corrupt local replicas awaiting repair.", |s| {
        s.shard.damaged_count() as u64
    }),
];

/// All node metrics. Dedicated metadata servers export a subset.
pub fn metrics() -> Vec<Metric> {
    let mut all = vec![REQUESTS, REFUSALS, THROTTLED, NATIVE_READS, NATIVE_WRITES];
    all.extend([CLUSTER_PARTITIONS, MISSING_REPLICAS, CLUSTER_NODES, CLUSTER_OUT_OF_SYNC, ARCHIVE_MISSING]);
    all.extend([RESTORABLE_AGE, RESTORABLE_OVERDUE, BACKUP_AGE, ARCHIVE_COMPARISON_AGE]);
    all.push(CATALOGUE_ROWS_DECODED);
    all.extend(crate::global_metrics::definitions());
    all.extend([QUARANTINED, JOBS_FAILING, CLOCK_OFFSET, LEADER_CHANGES, PACED_WRITES]);
    all.extend(latency::METRICS);
    all.extend(crate::table_metrics::METRICS);
    all.extend(crate::background_io::METRICS);
    all.extend(COUNTERS.iter().chain(GAUGES).map(|(metric, _)| *metric));
    all.extend(map_metrics::metrics());
    all
}
