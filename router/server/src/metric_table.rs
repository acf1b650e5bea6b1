//! The names and help texts of all router metrics.
//!
//! A test checks the texts against `docs/metrics.md`.

use evenkeel_process::Metric;

pub const REQUESTS: Metric = Metric::counter(
    "evenkeel_router_requests_total",
    "Responses, by operation and HTTP status class: 2xx, 4xx or 5xx.",
);
pub const REQUESTS_UNKNOWN: Metric =
    Metric::counter("evenkeel_router_requests_unknown_total", "Requests for an unknown DynamoDB operation.");
pub const REQUEST_DURATION: Metric = Metric::histogram(
    "evenkeel_router_request_duration_seconds",
    "Time from the end of the request headers to the response, by operation, for all workers together.",
);
pub const WORKER_DURATION: Metric = Metric::histogram(
    "evenkeel_router_worker_duration_seconds",
    "The same request latency by worker, for all operations together.",
);
pub const STALL: Metric = Metric::histogram(
    "evenkeel_router_event_loop_stall_seconds",
    "Delay of a timer that each worker sets ten times per second. Up to 2 ms is the timer's resolution.",
);
pub const RECEIVED: Metric =
    Metric::counter("evenkeel_router_received_bytes_total", "Request body bytes received.");
pub const SENT: Metric = Metric::counter("evenkeel_router_sent_bytes_total", "Response body bytes sent.");
pub const SIGNATURES: Metric = Metric::counter(
    "evenkeel_router_signatures_total",
    "Request signatures, by verdict: verified, missing, wrong, unchecked (catalogue unavailable) or \
     forbidden (valid, but the user lacks permission).",
);
pub const STS_REQUESTS: Metric = Metric::counter(
    "evenkeel_router_sts_requests_total",
    "AssumeRoleWithWebIdentity requests, by outcome: issued, denied, expired_token, \
     invalid_token, invalid_request, issuer_unavailable or catalogue_unavailable.",
);
pub const ISSUER_UP: Metric = Metric::gauge(
    "evenkeel_router_issuer_up",
    "1 if the last fetch of an OIDC issuer's signing keys succeeded.",
);
pub const ISSUER_KEYS: Metric =
    Metric::gauge("evenkeel_router_issuer_keys", "Usable signing keys, by OIDC issuer.");
pub const ISSUER_KEYS_EXPIRY: Metric = Metric::gauge(
    "evenkeel_router_issuer_keys_expiry_timestamp_seconds",
    "Unix time at which an OIDC issuer's keys expire unless a fetch succeeds; 0 without keys.",
);
pub const CONNECTIONS: Metric = Metric::gauge("evenkeel_router_connections", "Open client connections.");
pub const CONNECTIONS_ENDED: Metric = Metric::counter(
    "evenkeel_router_connections_ended_total",
    "Connections closed by the router, by reason: too_many (over http.connections_max or their memory), \
     no_request, unread (the client did not read the response) or no_tls (handshake failed).",
);
pub const STREAMS_ENDED: Metric = Metric::counter(
    "evenkeel_router_streams_ended_total",
    "Requests refused or cut off to bound memory, by reason: no_memory, too_slow (while others needed its memory) or \
     unread (an HTTP/2 response made no progress for 30 s).",
);
pub const MEMORY: Metric = Metric::gauge(
    "evenkeel_router_reserved_memory_bytes",
    "Memory reserved for clients, by pool: connections, streams, bodies, decompressed, responses or work.",
);

pub const TABLE_DURATION: Metric = Metric::histogram(
    "evenkeel_router_table_request_duration_seconds",
    "Latency of item requests that were served or failed, by table.",
);
pub const STREAM_LAG: Metric = Metric::gauge(
    "evenkeel_router_stream_lag_seconds",
    "Age of the oldest record that a reader of the table's stream was handed in the last minute or two.",
);
pub const DENIED: Metric = Metric::counter(
    "evenkeel_router_requests_denied_total",
    "Item requests denied for lack of a valid signature or a permission.",
);

/// Capacity units used, of reads and of writes.
pub const CONSUMED: [Metric; 2] = [
    Metric::counter(
        "evenkeel_router_consumed_read_capacity_units_total",
        "Read capacity units consumed; ConsumedReadCapacityUnits in CloudWatch.",
    ),
    Metric::counter(
        "evenkeel_router_consumed_write_capacity_units_total",
        "Write capacity units consumed; ConsumedWriteCapacityUnits in CloudWatch.",
    ),
];
/// Provisioned throughput, of reads and of writes.
pub const PROVISIONED: [Metric; 2] = [
    Metric::gauge(
        "evenkeel_router_provisioned_read_capacity_units",
        "Provisioned read capacity units per second, 0 for on-demand; ProvisionedReadCapacityUnits in \
         CloudWatch.",
    ),
    Metric::gauge(
        "evenkeel_router_provisioned_write_capacity_units",
        "Provisioned write capacity units per second, 0 for on-demand; ProvisionedWriteCapacityUnits in \
         CloudWatch.",
    ),
];
/// Throttled items, for reads and writes.
pub const THROTTLE_EVENTS: [Metric; 2] = [
    Metric::counter(
        "evenkeel_router_read_throttle_events_total",
        "Item reads throttled; ReadThrottleEvents in CloudWatch.",
    ),
    Metric::counter(
        "evenkeel_router_write_throttle_events_total",
        "Item writes throttled; WriteThrottleEvents in CloudWatch.",
    ),
];
pub const THROTTLED_REQUESTS: Metric = Metric::counter(
    "evenkeel_router_throttled_requests_total",
    "Requests throttled, counting a batch only if all its items were; ThrottledRequests in CloudWatch.",
);
pub const TABLE_REQUESTS: Metric = Metric::counter(
    "evenkeel_router_table_requests_total",
    "Item requests per table, by the labels way (read or write) and outcome (done or failed), excluding \
     client errors and throttles. The table is (unknown) if its lookup failed.",
);
pub const REPEATED: Metric = Metric::counter(
    "evenkeel_router_requests_repeated_total",
    "Item requests that were SDK retries, according to their headers.",
);
pub const LOST: Metric = Metric::counter(
    "evenkeel_router_requests_lost_total",
    "Item requests that failed, and were the SDK's last attempt or got no retry within 20 s: the errors that applications see.",
);
/// The counters of a worker's native client, in the order of `evenkeel_client_core::ClientStatistics`.
pub const CLIENT: [Metric; 17] = [
    Metric::counter("evenkeel_router_client_requests_total", "Requests to nodes, excluding retries."),
    Metric::counter("evenkeel_router_client_retries_total", "Retries of requests to nodes."),
    Metric::counter("evenkeel_router_client_connections_total", "Connections opened to nodes."),
    Metric::counter("evenkeel_router_client_connections_lost_total", "Connections to nodes that were lost."),
    Metric::counter(
        "evenkeel_router_client_connections_failed_total",
        "Failed connection attempts to nodes.",
    ),
    Metric::counter(
        "evenkeel_router_client_malformed_frames_total",
        "Malformed messages from nodes; each closes its connection.",
    ),
    Metric::counter(
        "evenkeel_router_client_late_answers_total",
        "Node responses that arrived after their request timed out or was cancelled.",
    ),
    Metric::counter("evenkeel_router_client_catalogue_reads_total", "Catalogue reads by the router."),
    Metric::counter("evenkeel_router_client_lookups_total", "Metadata lookups, one per item request."),
    Metric::counter(
        "evenkeel_router_client_lookup_misses_total",
        "Route cache misses: requests that waited for their lookup.",
    ),
    Metric::counter(
        "evenkeel_router_client_redirects_total",
        "Requests that reached the wrong node and were redirected.",
    ),
    Metric::counter(
        "evenkeel_router_client_errors_overloaded_total",
        "Requests that failed because the cluster was too busy or full.",
    ),
    Metric::counter("evenkeel_router_client_errors_expired_total", "Requests that timed out."),
    Metric::counter("evenkeel_router_client_errors_outcome_unknown_total", "Writes with an unknown outcome."),
    Metric::counter(
        "evenkeel_router_client_errors_unavailable_total",
        "Requests that failed because no suitable node was reachable.",
    ),
    Metric::counter(
        "evenkeel_router_client_errors_refused_total",
        "Requests that nodes rejected as client errors.",
    ),
    Metric::counter(
        "evenkeel_router_client_errors_internal_total",
        "Requests that failed with an internal error or corrupt data.",
    ),
];

pub fn metrics() -> Vec<Metric> {
    let own = [
        REQUESTS,
        REQUESTS_UNKNOWN,
        REQUEST_DURATION,
        WORKER_DURATION,
        STALL,
        RECEIVED,
        SENT,
        SIGNATURES,
        STS_REQUESTS,
        ISSUER_UP,
        ISSUER_KEYS,
        ISSUER_KEYS_EXPIRY,
        CONNECTIONS,
        CONNECTIONS_ENDED,
        STREAMS_ENDED,
        MEMORY,
        THROTTLED_REQUESTS,
        TABLE_REQUESTS,
        REPEATED,
        LOST,
        DENIED,
        TABLE_DURATION,
        STREAM_LAG,
    ];
    own.into_iter().chain(CONSUMED).chain(PROVISIONED).chain(THROTTLE_EVENTS).chain(CLIENT).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::ClientStatistics;

    #[test]
    fn each_counter_of_the_client_has_its_metric() {
        let statistics = ClientStatistics::default();
        let names = statistics.by_name().map(|(name, _)| format!("evenkeel_router_client_{name}_total"));
        let names = names.map(|name| name.replace("routes_mended", "redirects"));
        assert_eq!(names.collect::<Vec<_>>(), CLIENT.map(|metric| metric.name));
    }
}
