//! The alarms as data. Prometheus' rules, what canaries evaluate and the manual all come from here.

use super::alarm::{Aggregation, Alarm, DisplayUnit, Severity, Term, Threshold, TimeRange, Value};
use Severity::{Critical, Warning};
use evenkeel_client_core::health::Restorable;

const MINUTE: u32 = 60;
const HOUR: u32 = 60 * MINUTE;
const NODE: &[&str] = &["instance", "node"];
const ISSUER: &[&str] = &["instance", "issuer"];

/// Item requests with any outcome.
const REQUESTS: Term = rate("evenkeel_router_table_requests_total", 5);
const SESSIONS: Term = rate("evenkeel_router_sts_requests_total", 5);
const CERTIFICATE: Value = each(&[gauge("evenkeel_certificate_urgency")]);

/// All alarms, the most urgent ones first.
pub const ALARMS: &[Alarm] = &[
    Alarm {
        name: "EvenkeelDown",
        value: each(&[gauge("up").matching(&[("job", &["evenkeel"])])]),
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "{instance} is unreachable",
        remedy: "The process or its machine is down. Partitions stay available while they have a quorum. \
             Restart the process; if its disk is lost, replace the node.",
        page: "operations.md#replace-a-lost-machine",
    },
    Alarm {
        name: "EvenkeelNotReady",
        value: each(&[gauge("evenkeel_ready")]),
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "{instance} is running but not ready",
        remedy: "Its /readyz endpoint gives the reason.",
        page: "observing.md#what-each-process-tells",
    },
    Alarm {
        name: "EvenkeelPartitionsDown",
        value: max(&[gauge("evenkeel_cluster_partitions").matching(&[("copies", &["none"])])]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "{value} partitions have no in-sync replica on a running node",
        remedy: "Requests for their items fail. `evenkeel status` lists the partitions and the nodes to bring back.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelCatalogueDown",
        value: sum(&[gauge("evenkeel_cluster_nodes")]),
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "The catalogue has no leader",
        remedy: "Table creation and automatic repair are blocked. A majority of the catalogue's nodes must be \
             up: start those that are down.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelMetadataDown",
        value: max(&[gauge("evenkeel_metadata_complete")]),
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "No metadata server is available",
        remedy: "Requests with cached routes still succeed; others fail. Start the servers that `evenkeel status` lists.",
        page: "operations.md#metadata-servers-of-their-own",
    },
    Alarm {
        name: "EvenkeelServerErrors",
        value: sum(&[rate("evenkeel_router_requests_total", 5).matching(&[("class", &["5xx"])])]),
        per: Some(sum(&[rate("evenkeel_router_requests_total", 5)])),
        when: Threshold::Above(0.01),
        lasts_s: 5 * MINUTE,
        severity: Critical,
        shown: DisplayUnit::Share,
        summary: "{value} of requests fail",
        remedy: "Clients get retryable errors. Check `evenkeel status` for missing nodes or replicas, and the \
             dashboard for the cause.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelDiskFull",
        value: max(&[gauge("evenkeel_disk_full")]).by(NODE),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "The disk of node {node} is full",
        remedy: "Puts may be rejected. `evenkeel status` names the shard and its directory. Delete items or tables, \
             discard stream records, enlarge the disk, or add a node to its zone.",
        page: "health.md#a-full-disk",
    },
    Alarm {
        name: "EvenkeelCertificateEndsNow",
        value: CERTIFICATE,
        per: None,
        when: Threshold::Above(2.0),
        lasts_s: HOUR,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "A certificate of {instance} is about to expire",
        remedy: "Once it expires, the process cannot connect to the cluster. Run `evenkeel certs renew` and \
             replace the files; no restart is needed.",
        page: "security.md#renew-certificates",
    },
    Alarm {
        name: "EvenkeelTableFails",
        value: sum(&[rate("evenkeel_router_table_requests_total", 5).matching(&[("outcome", &["failed"])])])
            .by(&["table"]),
        per: Some(sum(&[REQUESTS]).by(&["table"])),
        when: Threshold::Above(0.01),
        lasts_s: 10 * MINUTE,
        severity: Critical,
        shown: DisplayUnit::Share,
        summary: "{value} of the requests for table {table} fail",
        remedy: "`evenkeel status` lists unavailable partitions and the nodes to bring back. `evenkeel \
             availability` shows when the failures began, and the events at that time.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelApplicationsNotice",
        value: sum(&[rate("evenkeel_router_requests_lost_total", 5)]),
        per: Some(sum(&[REQUESTS])),
        when: Threshold::Above(0.001),
        lasts_s: 5 * MINUTE,
        severity: Critical,
        shown: DisplayUnit::Share,
        summary: "{value} of requests fail after all retries",
        remedy: "Applications see errors despite SDK retries. Check `evenkeel status` for missing nodes or \
             replicas, and the dashboard for the cause.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelCanariesFail",
        value: sum(&[increase("evenkeel_canary_requests_total", 5).matching(&[("outcome", &["lost"])])])
            .by(&["instance"]),
        per: None,
        when: Threshold::Above(2.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "Requests of the canary {instance} fail after all retries",
        remedy: "Applications near it see errors too. Run `evenkeel status` on that machine: its zone may be isolated.",
        page: "observing.md#canaries",
    },
    Alarm {
        name: "EvenkeelWrongAnswer",
        value: sum(&[increase("evenkeel_canary_wrong_answers_total", 10)]).by(&["instance"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "The canary {instance} did not read what it had written",
        remedy: "This is a bug in Evenkeel: keep the logs of all nodes and routers. The canary's log shows the \
             item and the mismatch.",
        page: "observing.md#canaries",
    },
    Alarm {
        name: "EvenkeelIssuerKeysMissing",
        value: max(&[gauge("evenkeel_router_issuer_keys")]).by(ISSUER),
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "{instance} has no signing keys of {issuer}",
        remedy: "The router rejects all tokens of this issuer, so applications fail as their sessions expire. \
             Its log says why the keys cannot be fetched.",
        page: "users.md#roles",
    },
    Alarm {
        name: "EvenkeelNoQuorum",
        value: max(&[gauge("evenkeel_canary_partitions_without_quorum")]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "At least {value} partitions have lost their quorum and reject writes",
        remedy: "Start the nodes that `evenkeel status` names.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelPartitionQuarantined",
        value: max(&[gauge("evenkeel_partition_quarantined")]).by(&["instance", "node", "partition"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "Partition {partition} is quarantined on node {node}",
        remedy: "Its background work crashed the node repeatedly. Other partitions keep serving. `evenkeel status` \
                 names the table and the cause. Keep the log of the node: this is a bug in Evenkeel.",
        page: "health.md#replicas-that-do-not-count",
    },
    Alarm {
        name: "EvenkeelArchiveMissing",
        value: max(&[gauge("evenkeel_cluster_archive_missing")]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: MINUTE,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "Point-in-time recovery is enabled, but a server has no archive",
        remedy: "New writes may not be restorable. Add the [archive] section to the servers that `evenkeel status` \
             names, or disable point-in-time recovery.",
        page: "archive.md#a-missing-archive",
    },
    Alarm {
        name: "EvenkeelClockOffset",
        value: max(&[gauge("evenkeel_clock_offset_seconds")]).by(NODE),
        per: None,
        when: Threshold::Above(0.2),
        lasts_s: MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "The clock of node {node} is off by {value} seconds",
        remedy: "Check NTP on that machine. Meanwhile the node stamps writes with the time of its peers.",
        page: "health.md#clocks",
    },
    Alarm {
        name: "EvenkeelTimestampsInFuture",
        value: max(&[gauge("evenkeel_clock_future_seconds")]).by(NODE),
        per: None,
        when: Threshold::Above(1.0),
        lasts_s: MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "A partition led by node {node} is {value} seconds in the future",
        remedy: "Backups stay complete, but times until then cannot be restored. `evenkeel status` names the table.",
        page: "health.md#clocks",
    },
    Alarm {
        name: "EvenkeelTransactionStuck",
        value: max(&[gauge("evenkeel_oldest_prepared_transaction_seconds")]).by(NODE),
        per: None,
        when: Threshold::Above(60.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "A transaction on node {node} has been prepared for {value} seconds",
        remedy: "Writes to its keys are rejected until it finishes. `evenkeel status` names the partition and the \
                 error. The ledger and every partition in the transaction need a leader.",
        page: "health.md#stuck-transactions",
    },
    Alarm {
        name: "EvenkeelRegionsDiffer",
        value: max(&[gauge("evenkeel_region_differences")]).by(&["table", "region"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "Table {table} differs from region {region} in {value} items",
        remedy: "Nothing is repaired automatically. `evenkeel region verify` lists the keys. Scrub both regions, \
             then repair from the correct one.",
        page: "regions.md#repair-a-difference",
    },
    Alarm {
        name: "EvenkeelReplicaDetached",
        value: max(&[gauge("evenkeel_global_table_detached")]).by(&["table"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "Table {table} has left its global table",
        remedy: "Move its clients away, delete the table here, and create the replica again. Or keep it as an \
             ordinary table with `evenkeel region detach`.",
        page: "regions.md#rejoin-a-region",
    },
    Alarm {
        name: "EvenkeelRegionInterrupted",
        value: max(&[gauge("evenkeel_region_interrupted")]).by(&["table", "region"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 2 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Replication of table {table} with region {region} is interrupted",
        remedy: "Local requests continue, and TTL pauses. `evenkeel region status` shows the cause. Remove the \
             region only if it is lost for good.",
        page: "regions.md#when-a-region-is-away",
    },
    Alarm {
        name: "EvenkeelRegionBehind",
        value: max(&[gauge("evenkeel_region_lag_seconds")]).by(&["table", "region"]),
        per: None,
        when: Threshold::Above(60.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Region {region} is {value} seconds behind on table {table}",
        remedy: "Reads there are stale, and losing this region would lose those writes. Check the link and the \
             load of that region.",
        page: "regions.md#monitor",
    },
    Alarm {
        name: "EvenkeelRegionStale",
        value: max(&[gauge("evenkeel_region_inbound_lag_seconds")]).by(&["table", "region"]),
        per: None,
        when: Threshold::Above(60.0),
        lasts_s: 2 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Table {table} is {value} seconds behind region {region}",
        remedy: "Reads here are stale or miss items. Do not fail back to this region yet.",
        page: "regions.md#monitor",
    },
    Alarm {
        name: "EvenkeelRegionClockOffset",
        value: max(&[gauge("evenkeel_region_clock_offset_seconds")]).by(&["region"]),
        per: None,
        when: Threshold::Above(10.0),
        lasts_s: 2 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "The clock of region {region} differs by {value} seconds",
        remedy: "The faster region wins conflicts, and TTL waits for the slower one. Check NTP in both.",
        page: "regions.md#clocks",
    },
    Alarm {
        name: "EvenkeelTombstonesAccumulate",
        value: max(&[gauge("evenkeel_global_table_tombstones")]).by(&["table"]),
        per: None,
        when: Threshold::Above(10_000_000.0),
        lasts_s: 30 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Table {table} keeps {value} tombstones",
        remedy: "They use disk space until every region has them. `evenkeel region status` shows which region is \
             away or resyncing.",
        page: "regions.md#when-a-region-is-away",
    },
    Alarm {
        name: "EvenkeelNodeIsSlow",
        value: max(&[gauge("evenkeel_slow")]).by(&["instance", "node"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "A drive or the network of node {node} is much slower than those of its peers",
        remedy: "Other nodes lead its partitions. `evenkeel status` shows the measurement; repair or replace the node.",
        page: "health.md#a-slow-node",
    },
    Alarm {
        name: "EvenkeelPathIsBroken",
        value: max(&[gauge("evenkeel_path_broken")]).by(&["instance", "node"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "A router, client or node cannot reach node {node}",
        remedy: "Its requests pass through another node. `evenkeel status` shows its address; check firewalls and routes.",
        page: "health.md#a-broken-path",
    },
    Alarm {
        name: "EvenkeelVectorMemoryIsFull",
        value: max(&[gauge("evenkeel_vector_replicas_over_budget")]).by(&["instance", "node"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Vector codes do not fit into memory on node {node}",
        remedy: "Searches read rows instead and are much slower. Raise `node.memory_bytes` or add nodes.",
        page: "vectors.md#memory",
    },
    Alarm {
        name: "EvenkeelBackgroundJobFails",
        value: max(&[gauge("evenkeel_background_jobs_failing")]).by(&["instance", "node", "kind"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Background jobs of kind {kind} keep failing on node {node}",
        remedy: "The node keeps retrying. `evenkeel status` and the log of the node show the partition and the \
                 latest error.",
        page: "health.md#background-jobs",
    },
    Alarm {
        name: "EvenkeelCertificateEnds",
        value: CERTIFICATE,
        per: None,
        when: Threshold::Above(1.0),
        lasts_s: HOUR,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "A certificate of {instance} expires soon",
        remedy: "Run `evenkeel certs renew` and replace the files; no restart is needed.",
        page: "security.md#renew-certificates",
    },
    Alarm {
        name: "EvenkeelCopiesMissing",
        value: max(&[gauge("evenkeel_cluster_replicas_missing")]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 30 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "{value} replicas have been missing for 30 minutes",
        remedy: "The cluster rebuilds them automatically if it can. `evenkeel status` says what it waits for, \
             such as another node in a zone, or a replica that is catching up. Do not restart other nodes \
             meanwhile.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelDiskFillsUp",
        value: sum(&[gauge("evenkeel_disk_available_bytes")]).by(NODE),
        per: Some(sum(&[gauge("evenkeel_disk_available_bytes"), gauge("evenkeel_disk_used_bytes")]).by(NODE)),
        when: Threshold::Below(0.15),
        lasts_s: 10 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Share,
        summary: "Node {node} has {value} of its space left",
        remedy: "Add nodes or larger disks before it is full. A node with a full disk rejects writes.",
        page: "operations.md#add-a-machine",
    },
    Alarm {
        name: "EvenkeelConnectionLimit",
        value: max(&[gauge("evenkeel_quic_client_connections")]).by(&["instance"]),
        per: Some(max(&[gauge("evenkeel_quic_client_connections_max")]).by(&["instance"])),
        when: Threshold::Above(0.8),
        lasts_s: MINUTE,
        severity: Warning,
        shown: DisplayUnit::Share,
        summary: "A shard of {instance} is at {value} of its client connection limit",
        remedy: "At the limit, new routers and native clients are refused; nodes and commands still connect. Share \
             clients within each application, or raise node.client_connections_max.",
        page: "sizing.md#connections",
    },
    Alarm {
        name: "EvenkeelWritesRefused",
        value: sum(&[
            rate("evenkeel_refused_memtable_full_total", 5),
            rate("evenkeel_refused_log_full_total", 5),
            rate("evenkeel_refused_above_share_total", 5),
            rate("evenkeel_refused_busy_total", 5),
        ])
        .by(NODE),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 10 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Node {node} is overloaded and rejects writes",
        remedy: "Clients get retryable errors. If this persists, add nodes or use faster disks.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelTableThrottled",
        value: sum(&[rate("evenkeel_router_throttled_requests_total", 2)]).by(&["table"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Table {table} is throttled",
        remedy: "Requests exceed its throughput. Raise it with UpdateTable, or spread the load: `evenkeel table \
             hot` lists the hottest keys.",
        page: "observing.md#throughput-of-tables",
    },
    Alarm {
        name: "EvenkeelRequestsDenied",
        value: sum(&[rate("evenkeel_router_requests_denied_total", 2)]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Routers deny {value} requests per second",
        remedy: "A key or a policy is wrong, or has expired. `evenkeel audit show` names the callers.",
        page: "health.md#findings",
    },
    Alarm {
        name: "EvenkeelStreamConsumerBehind",
        value: max(&[gauge("evenkeel_router_stream_lag_seconds")]).by(&["table"]),
        per: None,
        when: Threshold::Above(3600.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "A reader of the stream of table {table} is {value} seconds behind",
        remedy: "Records expire after 24 hours. Repair the consumer, or speed it up.",
        page: "health.md#findings",
    },
    Alarm {
        name: "EvenkeelForwarderBehind",
        value: max(&[gauge("evenkeel_forwarder_lag_seconds")]).by(&["instance", "table"]),
        per: None,
        when: Threshold::Above(3600.0),
        lasts_s: 0,
        severity: Critical,
        shown: DisplayUnit::Number,
        summary: "The forwarder {instance} is {value} seconds behind on table {table}",
        remedy: "Records expire after 24 hours. Its log has the errors of its handler.",
        page: "streams.md#forward-changes",
    },
    Alarm {
        name: "EvenkeelForwarderFails",
        value: sum(&[rate("evenkeel_forwarder_failures_total", 5)]).by(&["instance", "table"]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 15 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "The forwarder {instance} keeps failing to deliver the changes of table {table}",
        remedy: "A failing record blocks its shard. The forwarder's log has the errors of its handler.",
        page: "streams.md#forward-changes",
    },
    Alarm {
        name: "EvenkeelDiskFullWithinADay",
        value: sum(&[Term { over: TimeRange::Forecast, ..gauge("evenkeel_disk_available_bytes") }]).by(NODE),
        per: None,
        when: Threshold::Below(0.0),
        lasts_s: HOUR,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "At the rate of the last hour, node {node} will be full within a day",
        remedy: "`evenkeel_table_stored_bytes` shows which table grows. Give it a quota, or add nodes or larger disks.",
        page: "sizing.md#storage-quotas",
    },
    Alarm {
        name: "EvenkeelNodesDown",
        value: max(&[gauge("evenkeel_cluster_nodes").matching(&[("life", &["down"])])]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "{value} nodes send no heartbeats",
        remedy: "They may still respond on their admin port. `evenkeel status` names them.",
        page: "operations.md#what-to-watch",
    },
    Alarm {
        name: "EvenkeelIndexBehind",
        value: max(&[gauge("evenkeel_index_lag_seconds")]).by(NODE),
        per: None,
        when: Threshold::Above(60.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "An index is {value} seconds behind node {node}",
        remedy: "Queries on the index return stale items, and writes to its table are throttled at five minutes \
             of lag. Check for hot index keys with `evenkeel table hot TABLE:INDEX`.",
        page: "metrics.md#indexes-expiry-and-transactions",
    },
    Alarm {
        name: "EvenkeelSlow",
        value: p99(&[rate("evenkeel_router_request_duration_seconds_bucket", 5)]),
        per: None,
        when: Threshold::Above(0.1),
        lasts_s: 10 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "p99 request latency is above 0.1 s",
        remedy: "`evenkeel trace` shows where a request spends its time; the dashboard shows whether disks or \
             CPUs are busy.",
        page: "observing.md#when-requests-are-slow",
    },
    Alarm {
        name: "EvenkeelRouterFails",
        value: sum(&[rate("evenkeel_canary_attempts_total", 5).matching(&[("outcome", &["failed"])])])
            .by(&["router"]),
        per: Some(sum(&[rate("evenkeel_canary_attempts_total", 5)]).by(&["router"])),
        when: Threshold::Above(0.5),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Share,
        summary: "{value} of the requests that canaries send to the router {router} fail",
        remedy: "Applications retry at other routers. Check this router's log and restart it.",
        page: "observing.md#canaries",
    },
    Alarm {
        name: "EvenkeelCanarySilent",
        value: max(&[gauge("evenkeel_canary_unreachable")]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 10 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "{value} canaries have stopped sending heartbeats",
        remedy: "Availability is not measured from their machines. Restart `evenkeel-canary` there. A removed \
             machine's canary is dropped after a day.",
        page: "observing.md#canaries",
    },
    Alarm {
        name: "EvenkeelArchiveBehind",
        value: max(&[gauge("evenkeel_cluster_restorable_overdue_seconds")]),
        per: None,
        when: Threshold::Above(Restorable::OVERDUE_MS_MAX as f64 / 1e3),
        // New leaders report old times until they have read the archive.
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "A table's newest restorable time is {value} seconds older than the upload interval",
        remedy: "`evenkeel status` names the table and shows the object store's error. A node retains unarchived WAL up \
             to a quarter of its WAL space; beyond that, point-in-time recovery has gaps.",
        page: "metrics.md#archive",
    },
    Alarm {
        name: "EvenkeelIssuerUnreachable",
        value: max(&[gauge("evenkeel_router_issuer_up")]).by(ISSUER),
        per: None,
        when: Threshold::Equals(0.0),
        lasts_s: 5 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "{instance} cannot fetch the signing keys of {issuer}",
        remedy: "Cached keys work until `keys_max_age_seconds`, a day by default. The router's log has the \
             error.",
        page: "users.md#roles",
    },
    Alarm {
        name: "EvenkeelSessionsRejected",
        value: sum(&[SESSIONS.matching(&[("outcome", &["issued"])])]).by(&["instance"]),
        per: Some(sum(&[SESSIONS]).by(&["instance"])),
        when: Threshold::Below(0.5),
        lasts_s: 10 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Share,
        summary: "{instance} grants only {value} of the requests to assume a role",
        remedy: "`evenkeel audit show --action AssumeRoleWithWebIdentity` lists the callers and errors.",
        page: "users.md#roles",
    },
    Alarm {
        name: "EvenkeelAuditEventsDropped",
        value: sum(&[increase("evenkeel_audit_events_dropped_total", 10)]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "The audit log is dropping events",
        remedy: "`evenkeel audit show --action AuditEventsDropped` names the senders that exceed their share.",
        page: "security.md#audit-limits",
    },
    Alarm {
        name: "EvenkeelArchiveGap",
        value: sum(&[increase("evenkeel_archive_gaps_total", 60)]).by(NODE),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Partitions led by node {node} have gaps in point-in-time recovery",
        remedy: "The WAL was truncated before it was archived, or archive objects were lost. The node's log \
             lists the partitions and times. Later times can be restored.",
        page: "metrics.md#archive",
    },
    Alarm {
        name: "EvenkeelArchiveDiffers",
        value: sum(&[increase("evenkeel_archive_differences_total", 60)]).by(NODE),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 0,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "The archive differs from all replicas of a partition that node {node} leads",
        remedy: "It is unknown which is correct, so nothing was repaired, and the archived version is kept for \
             a week. The log of the node names the partition; `evenkeel partition scrub --reference` shows \
             the keys.",
        page: "metrics.md#archive",
    },
    Alarm {
        name: "EvenkeelDamage",
        value: max(&[
            gauge("evenkeel_bad_pages"),
            gauge("evenkeel_bad_frames"),
            gauge("evenkeel_damaged_partitions"),
        ])
        .by(NODE),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: HOUR,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Node {node} has corrupt data on disk",
        remedy: "Corrupt replicas are rebuilt from healthy ones. If this recurs, replace the disk; the node's \
             log lists the files.",
        page: "drives.md",
    },
    Alarm {
        name: "EvenkeelCheckpointsFail",
        value: each(&[increase("evenkeel_checkpoints_failed_total", 30)]),
        per: None,
        when: Threshold::Above(0.0),
        lasts_s: 30 * MINUTE,
        severity: Warning,
        shown: DisplayUnit::Number,
        summary: "Checkpoints fail on node {node}",
        remedy: "New writes accumulate in the memtables and the WAL until these are full. Check the disk and \
             the node's log.",
        page: "drives.md",
    },
];

const fn gauge(metric: &'static str) -> Term {
    Term { metric, labels: &[], over: TimeRange::Now }
}

const fn rate(metric: &'static str, minutes: u32) -> Term {
    Term { metric, labels: &[], over: TimeRange::Rate { minutes } }
}

const fn increase(metric: &'static str, minutes: u32) -> Term {
    Term { metric, labels: &[], over: TimeRange::Increase { minutes } }
}

const fn each(terms: &'static [Term]) -> Value {
    Value { how: Aggregation::Each, by: &[], terms }
}

const fn sum(terms: &'static [Term]) -> Value {
    Value { how: Aggregation::Sum, by: &[], terms }
}

const fn max(terms: &'static [Term]) -> Value {
    Value { how: Aggregation::Max, by: &[], terms }
}

const fn p99(terms: &'static [Term]) -> Value {
    Value { how: Aggregation::Quantile99, by: &[], terms }
}

impl Term {
    const fn matching(self, labels: &'static [(&'static str, &'static [&'static str])]) -> Term {
        Term { labels, ..self }
    }
}

impl Value {
    const fn by(self, by: &'static [&'static str]) -> Value {
        Value { by, ..self }
    }
}
