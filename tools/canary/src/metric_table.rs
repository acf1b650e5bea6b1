//! Names and help texts of the canary's metrics.
//!
//! A test compares the help texts with `docs/metrics.md`.

use evenkeel_process::Metric;

/// Reads and writes by outcome.
pub const REQUESTS: Metric = Metric::counter(
    "evenkeel_canary_requests_total",
    "Canary operations, by the labels way (read or write) and outcome: done, lost (three attempts failed) \
     or throttled.",
);
/// Attempts by router and outcome.
pub const ATTEMPTS: Metric = Metric::counter(
    "evenkeel_canary_attempts_total",
    "Canary attempts, by router and outcome (done or failed). A failed attempt is retried on the next router.",
);
pub const WRONG_ANSWERS: Metric = Metric::counter(
    "evenkeel_canary_wrong_answers_total",
    "Responses that failed the canary's correctness checks.",
);
pub const DURATION: Metric = Metric::histogram(
    "evenkeel_canary_request_duration_seconds",
    "Latency of canary operations, including retries.",
);
/// Canaries that are missing.
pub const SILENT: Metric =
    Metric::gauge("evenkeel_canary_unreachable", "Canaries whose heartbeat is older than a minute.");
/// Partitions without a write quorum.
pub const WITHOUT_QUORUM: Metric = Metric::gauge(
    "evenkeel_canary_partitions_without_quorum",
    "Partitions that cannot accept writes for lack of a quorum, capped at ten.",
);
pub const FINDINGS: Metric = Metric::gauge(
    "evenkeel_canary_findings",
    "Findings that `evenkeel status` would show, by kind. Reported by the elected canary.",
);
pub const ALARM_FIRING: Metric =
    Metric::gauge("evenkeel_canary_alarms", "1 while an alarm is firing, by name.");
/// Alarms not delivered to the webhook.
pub const ALARMS_LOST: Metric = Metric::counter(
    "evenkeel_canary_alarms_lost_total",
    "Alarm notifications, including repeats and resolutions, dropped after a permanent webhook error or an \
     hour of retries.",
);

pub fn metrics() -> Vec<Metric> {
    vec![
        REQUESTS,
        ATTEMPTS,
        WRONG_ANSWERS,
        DURATION,
        SILENT,
        WITHOUT_QUORUM,
        FINDINGS,
        ALARM_FIRING,
        ALARMS_LOST,
    ]
}
