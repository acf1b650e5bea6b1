//! The dashboard's panels and their PromQL queries.

pub struct Row {
    pub title: &'static str,
    pub panels: &'static [Panel],
}

pub struct Panel {
    pub title: &'static str,
    /// How to interpret it.
    pub text: &'static str,
    /// The unit, by Grafana's name for it.
    pub unit: &'static str,
    /// PromQL queries and their legends.
    pub queries: &'static [(&'static str, &'static str)],
}

const fn row(title: &'static str, panels: &'static [Panel]) -> Row {
    Row { title, panels }
}

const fn panel(
    title: &'static str,
    text: &'static str,
    unit: &'static str,
    queries: &'static [(&'static str, &'static str)],
) -> Panel {
    Panel { title, text, unit, queries }
}

const HEALTH: &[Panel] = &[
    panel(
        "Ready",
        "1 for each ready process. For the others, /readyz gives the reason.",
        "short",
        &[("evenkeel_ready", "{{instance}}")],
    ),
    panel(
        "Partitions by in-sync replicas",
        "All should have three, or one in a cluster of fewer than three zones.",
        "short",
        &[("max by (copies) (evenkeel_cluster_partitions)", "{{copies}}")],
    ),
    panel(
        "Nodes and missing replicas",
        "Missing replicas are rebuilt automatically if an eligible node exists.",
        "short",
        &[
            ("max by (life) (evenkeel_cluster_nodes) > 0", "nodes {{life}}"),
            ("max(evenkeel_cluster_replicas_missing)", "replicas missing"),
        ],
    ),
];

const REQUESTS: &[Panel] = &[
    panel(
        "Requests",
        "Responses of all routers, by operation.",
        "reqps",
        &[(
            "sum by (operation) (rate(evenkeel_router_requests_total[$__rate_interval])) > 0",
            "{{operation}}",
        )],
    ),
    panel(
        "Errors",
        "4xx: invalid or throttled requests. 5xx: server errors.",
        "reqps",
        &[(
            "sum by (class) (rate(evenkeel_router_requests_total{class!=\"2xx\"}[$__rate_interval]))",
            "{{class}}",
        )],
    ),
    panel(
        "Request latency",
        "p50, p99 and p99.9, measured at the routers.",
        "s",
        &[
            (
                "histogram_quantile(0.5, sum by (le) \
                 (rate(evenkeel_router_request_duration_seconds_bucket[$__rate_interval])))",
                "p50",
            ),
            (
                "histogram_quantile(0.99, sum by (le) \
                 (rate(evenkeel_router_request_duration_seconds_bucket[$__rate_interval])))",
                "p99",
            ),
            (
                "histogram_quantile(0.999, sum by (le) \
                 (rate(evenkeel_router_request_duration_seconds_bucket[$__rate_interval])))",
                "p99.9",
            ),
        ],
    ),
    panel(
        "Router-to-node errors",
        "Failed and retried requests from routers to nodes.",
        "reqps",
        &[
            ("sum(rate(evenkeel_router_client_retries_total[$__rate_interval]))", "retried"),
            ("sum(rate(evenkeel_router_client_errors_overloaded_total[$__rate_interval]))", "overloaded"),
            ("sum(rate(evenkeel_router_client_errors_unavailable_total[$__rate_interval]))", "unavailable"),
            ("sum(rate(evenkeel_router_client_errors_expired_total[$__rate_interval]))", "timed out"),
            (
                "sum(rate(evenkeel_router_client_errors_outcome_unknown_total[$__rate_interval]))",
                "outcome unknown",
            ),
            ("sum(rate(evenkeel_router_client_errors_internal_total[$__rate_interval]))", "internal"),
        ],
    ),
    panel(
        "Authentication and authorization failures",
        "Wrong: bad access key or clock skew. Forbidden: missing permission.",
        "reqps",
        &[(
            "sum by (verdict) (rate(evenkeel_router_signatures_total{verdict!=\"verified\"}[$__rate_interval]))",
            "{{verdict}}",
        )],
    ),
    panel(
        "Client connections",
        "Open connections, by router.",
        "short",
        &[("sum by (instance) (evenkeel_router_connections)", "{{instance}}")],
    ),
];

/// The query for a histogram's quantile by one label, and its legend.
macro_rules! quantile {
    ($rank:literal, $metric:literal, $label:literal) => {
        (
            concat!(
                "histogram_quantile(",
                $rank,
                ", sum by (le, ",
                $label,
                ") (rate(",
                $metric,
                "_bucket[$__rate_interval])))"
            ),
            concat!("{{", $label, "}}"),
        )
    };
}

const LATENCY: &[Panel] = &[
    panel(
        "Router latency by operation",
        "p99.",
        "s",
        &[quantile!(0.99, "evenkeel_router_request_duration_seconds", "operation")],
    ),
    panel(
        "Node latency by request kind",
        "p99, without the router and the network to it.",
        "s",
        &[quantile!(0.99, "evenkeel_node_request_duration_seconds", "kind")],
    ),
    panel(
        "Commit latency by node",
        "p99. If it is far above the WAL sync latency, check the network and the followers.",
        "s",
        &[quantile!(0.99, "evenkeel_commit_duration_seconds", "node")],
    ),
    panel(
        "WAL sync latency by node",
        "p99. A node that stands out has a slow disk.",
        "s",
        &[quantile!(0.99, "evenkeel_wal_sync_duration_seconds", "node")],
    ),
    panel(
        "Page read latency by node",
        "p99 of reads from disk.",
        "s",
        &[quantile!(0.99, "evenkeel_page_read_duration_seconds", "node")],
    ),
    panel(
        "Event loop stalls",
        "p99.9. A stall delays every request on its core; check for CPU throttling.",
        "s",
        &[
            quantile!(0.999, "evenkeel_event_loop_stall_seconds", "instance"),
            quantile!(0.999, "evenkeel_router_event_loop_stall_seconds", "instance"),
        ],
    ),
];

const OBSERVED: &[Panel] = &[
    panel(
        "Item request error rate",
        "Server errors by table. SDK retries hide most of them.",
        "percentunit",
        &[(
            "sum by (table) (rate(evenkeel_router_table_requests_total{outcome=\"failed\"}[$__rate_interval])) / \
             sum by (table) (rate(evenkeel_router_table_requests_total[$__rate_interval])) > 0",
            "{{table}}",
        )],
    ),
    panel(
        "Client-visible failures",
        "Requests that failed on their last attempt, and requests that an SDK retried.",
        "reqps",
        &[
            ("sum(rate(evenkeel_router_requests_lost_total[$__rate_interval]))", "lost"),
            ("sum(rate(evenkeel_router_requests_repeated_total[$__rate_interval]))", "retried"),
        ],
    ),
];

const CANARIES: &[Panel] = &[
    panel(
        "Failed canary requests",
        "Three attempts failed, at different routers. Applications near that canary see errors, too.",
        "reqps",
        &[(
            "sum by (instance) (rate(evenkeel_canary_requests_total{outcome=\"lost\"}[$__rate_interval]))",
            "{{instance}}",
        )],
    ),
    panel(
        "Canary error rate by router",
        "Share of canary attempts that failed. Each is retried at the next router.",
        "percentunit",
        &[(
            "sum by (router) (rate(evenkeel_canary_attempts_total{outcome=\"failed\"}[$__rate_interval])) / \
             sum by (router) (rate(evenkeel_canary_attempts_total[$__rate_interval]))",
            "{{router}}",
        )],
    ),
    panel(
        "Canary latency",
        "p99, including retries.",
        "s",
        &[(
            "histogram_quantile(0.99, sum by (le, instance) \
             (rate(evenkeel_canary_request_duration_seconds_bucket[$__rate_interval])))",
            "{{instance}}",
        )],
    ),
];

const THROUGHPUT: &[Panel] = &[
    panel(
        "Consumed capacity units",
        "Units per second of the ten busiest tables.",
        "short",
        &[
            (
                "topk(10, sum by (table) (rate(evenkeel_router_consumed_read_capacity_units_total[$__rate_interval])))",
                "{{table}}: read",
            ),
            (
                "topk(10, sum by (table) (rate(evenkeel_router_consumed_write_capacity_units_total[$__rate_interval])))",
                "{{table}}: write",
            ),
        ],
    ),
    panel(
        "Throttled requests",
        "Requests over the table's throughput limit. `evenkeel table hot` lists its hottest keys.",
        "reqps",
        &[(
            "sum by (table) (rate(evenkeel_router_throttled_requests_total[$__rate_interval])) > 0",
            "{{table}}",
        )],
    ),
    panel(
        "Node headroom",
        "Partitions may use 0: only their allocated capacity, 1: also burst capacity, 2: also spare capacity.",
        "short",
        &[("min by (node) (evenkeel_cpu_headroom)", "node {{node}}")],
    ),
];

const FEATURES: &[Panel] = &[
    panel(
        "Index lag",
        "Usually some milliseconds. Writes to a table are throttled while an index is minutes behind.",
        "s",
        &[("max by (node) (evenkeel_index_lag_seconds)", "node {{node}}")],
    ),
    panel(
        "Index writes",
        "Changes applied to indexes, and items read by backfills.",
        "ops",
        &[
            ("sum(rate(evenkeel_index_changes_sent_total[$__rate_interval]))", "changes"),
            ("sum(rate(evenkeel_index_backfilled_items_total[$__rate_interval]))", "backfill"),
        ],
    ),
    panel(
        "Expired items",
        "Items deleted by TTL.",
        "ops",
        &[("sum(rate(evenkeel_expired_items_total[$__rate_interval]))", "items")],
    ),
];

const METADATA: &[Panel] = &[
    panel(
        "Look-ups",
        "Every item request triggers a route lookup, even on a cache hit.",
        "reqps",
        &[(
            "sum by (instance) (rate(evenkeel_metadata_lookups_total[$__rate_interval])) > 0",
            "{{instance}}",
        )],
    ),
    panel(
        "Route cache misses",
        "High just after a router starts. If it stays high, raise `cached_routes` in the router's configuration.",
        "reqps",
        &[
            (
                "sum(rate(evenkeel_router_client_lookup_misses_total[$__rate_interval]))",
                "waited for a lookup",
            ),
            ("sum(rate(evenkeel_router_client_redirects_total[$__rate_interval]))", "corrected by a node"),
        ],
    ),
    panel(
        "Metadata servers",
        "Servers with a complete partition map. With none, only cached routes work.",
        "short",
        &[("sum(evenkeel_metadata_complete)", "answer")],
    ),
];

const NODES: &[Panel] = &[
    panel(
        "Item requests",
        "Requests served per node. Leaders serve most.",
        "reqps",
        &[(
            "sum by (node) (rate(evenkeel_node_requests_total{kind=~\"Get|Put|Update|Delete|Range\"}[$__rate_interval]))",
            "node {{node}}",
        )],
    ),
    panel(
        "Leaders per node",
        "The cluster balances leaders automatically.",
        "short",
        &[("sum by (node) (evenkeel_leaders)", "node {{node}}")],
    ),
    panel(
        "Leader changes",
        "Elections won, by cause. After a failure, the new leader's log names the former leader's node.",
        "short",
        &[("sum by (cause) (increase(evenkeel_leader_changes_total[$__rate_interval]))", "{{cause}}")],
    ),
    panel(
        "Rejected writes",
        "Clients get a retryable error. Flushes free memtable and WAL space.",
        "reqps",
        &[
            ("sum(rate(evenkeel_refused_memtable_full_total[$__rate_interval]))", "memtables full"),
            ("sum(rate(evenkeel_refused_log_full_total[$__rate_interval]))", "WAL full"),
            ("sum(rate(evenkeel_refused_above_share_total[$__rate_interval]))", "over fair share"),
            ("sum(rate(evenkeel_refused_busy_total[$__rate_interval]))", "busy"),
            ("sum(rate(evenkeel_refused_disk_full_total[$__rate_interval]))", "disk full"),
        ],
    ),
];

const STORAGE: &[Panel] = &[
    panel(
        "Disk space left",
        "Sum over a node's shards. A shard with none left serves only reads and deletes.",
        "bytes",
        &[("sum by (node) (evenkeel_disk_available_bytes)", "node {{node}}")],
    ),
    panel(
        "Memtable usage",
        "Share of the budget in use. Near 100 % writes are rejected.",
        "percentunit",
        &[("max by (node) (evenkeel_memtable_bytes / evenkeel_memtable_bytes_max)", "node {{node}}")],
    ),
    panel(
        "Log",
        "Share of the budget in use. Near 100 % writes are rejected.",
        "percentunit",
        &[("max by (node) (evenkeel_wal_bytes / evenkeel_wal_bytes_max)", "node {{node}}")],
    ),
    panel(
        "WAL write throughput",
        "Each write goes to the WAL of three nodes.",
        "Bps",
        &[("sum by (node) (rate(evenkeel_wal_written_bytes_total[$__rate_interval]))", "node {{node}}")],
    ),
    panel(
        "Page cache misses",
        "Pages read from disk.",
        "ops",
        &[("sum by (node) (rate(evenkeel_page_cache_misses_total[$__rate_interval]))", "node {{node}}")],
    ),
    panel(
        "Damage",
        "Corrupt replicas are rebuilt from healthy ones. If this recurs, replace the disk.",
        "short",
        &[
            (
                "sum by (node) (evenkeel_bad_pages + evenkeel_bad_frames) > 0",
                "node {{node}}: pages and frames",
            ),
            ("sum by (node) (evenkeel_damaged_partitions) > 0", "node {{node}}: replicas"),
        ],
    ),
    panel(
        "Background I/O by class",
        "Bytes read and written. WAL writes and the reads of requests are not included.",
        "Bps",
        &[("sum by (class) (rate(evenkeel_background_io_bytes_total[$__rate_interval]))", "{{class}}")],
    ),
    panel(
        "Background I/O wait by class",
        "Seconds of waiting per second, on the worst node. Near its shard count, the drive's budget limits that work.",
        "s",
        &[("max by (class) (rate(evenkeel_background_io_wait_seconds_sum[$__rate_interval]))", "{{class}}")],
    ),
];

const ARCHIVE: &[Panel] = &[
    panel(
        "Age of the newest restorable time",
        "The ten oldest tables. A table that takes writes is behind by up to the upload interval.",
        "s",
        &[("topk(10, max by (table) (evenkeel_table_restorable_age_seconds))", "{{table}}")],
    ),
    panel(
        "Archive lag",
        "A few minutes is normal. It rises while the object store is unavailable, and nodes retain their WAL.",
        "s",
        &[("max by (node) (evenkeel_archive_unsent_seconds)", "node {{node}}")],
    ),
    panel(
        "Archive upload throughput",
        "Roughly the write throughput before replication.",
        "Bps",
        &[("sum by (node) (rate(evenkeel_archive_sent_bytes_total[$__rate_interval]))", "node {{node}}")],
    ),
    panel(
        "Archive errors",
        "Failed object store requests, gaps, and content mismatches.",
        "short",
        &[
            ("sum(increase(evenkeel_archive_failures_total[$__rate_interval]))", "failures"),
            ("sum(increase(evenkeel_archive_gaps_total[$__rate_interval]))", "gaps"),
            ("sum(increase(evenkeel_archive_differences_total[$__rate_interval]))", "differences"),
        ],
    ),
];

/// Other exporters have `process_*` series too, so these queries select the targets that have `evenkeel_ready`.
const MACHINES: &[Panel] = &[
    panel(
        "CPU usage",
        "In cores, per process.",
        "short",
        &[(
            "rate(process_cpu_seconds_total[$__rate_interval]) and on (job, instance) evenkeel_ready",
            "{{instance}}",
        )],
    ),
    panel(
        "Memory",
        "Memory used per process.",
        "bytes",
        &[("process_resident_memory_bytes and on (job, instance) evenkeel_ready", "{{instance}}")],
    ),
    panel(
        "File descriptors",
        "Share of the limit in use. At 100 % new connections fail.",
        "percentunit",
        &[("process_open_fds / process_max_fds and on (job, instance) evenkeel_ready", "{{instance}}")],
    ),
    panel(
        "Connections to nodes",
        "Share of the client connection limit in use on the fullest shard.",
        "percentunit",
        &[(
            "max by (instance) (evenkeel_quic_client_connections / evenkeel_quic_client_connections_max)",
            "{{instance}}",
        )],
    ),
    panel(
        "Network between nodes and routers",
        "Bytes that nodes send.",
        "Bps",
        &[("sum by (node) (rate(evenkeel_quic_sent_bytes_total[$__rate_interval]))", "node {{node}}")],
    ),
];

const GLOBAL_TABLES: &[Panel] = &[
    panel(
        "Replication lag",
        "Age of the oldest write that the receiving region may lack.",
        "s",
        &[
            ("max by (table, region) (evenkeel_region_lag_seconds)", "{{table}} to {{region}}"),
            ("max by (table, region) (evenkeel_region_inbound_lag_seconds)", "{{table}} from {{region}}"),
        ],
    ),
    panel(
        "Backlog",
        "Local writes that another region lacks.",
        "bytes",
        &[("max by (table, region) (evenkeel_region_backlog_bytes)", "{{table}} to {{region}}")],
    ),
    panel(
        "Interrupted links",
        "1 while a region is unreachable or rejects the table.",
        "short",
        &[("max by (table, region) (evenkeel_region_interrupted)", "{{table}} to {{region}}")],
    ),
    panel(
        "Conflicts",
        "Writes that lost to a newer version, so far.",
        "short",
        &[("max by (table, region) (evenkeel_region_conflicts)", "{{table}} to {{region}}")],
    ),
    panel(
        "Differences",
        "Items that differed in the last verification. Should be 0.",
        "short",
        &[("max by (table, region) (evenkeel_region_differences)", "{{table}} to {{region}}")],
    ),
    panel(
        "Time since verification",
        "Grows while a region is away or resyncing.",
        "s",
        &[(
            "time() - max by (table, region) (evenkeel_region_last_verification_timestamp_seconds > 0)",
            "{{table}} to {{region}}",
        )],
    ),
];

/// The dashboard, from top to bottom.
pub const ROWS: &[Row] = &[
    row("Health", HEALTH),
    row("Applications", REQUESTS),
    row("Latency", LATENCY),
    row("Client-observed availability", OBSERVED),
    row("Canaries", CANARIES),
    row("Table throughput", THROUGHPUT),
    row("Indexes and TTL", FEATURES),
    row("Global tables", GLOBAL_TABLES),
    row("Routing metadata", METADATA),
    row("Nodes", NODES),
    row("Disks", STORAGE),
    row("Archive", ARCHIVE),
    row("Machines", MACHINES),
];
