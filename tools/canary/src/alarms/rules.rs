//! Renders the alarms as Prometheus rules.

use super::alarm::{Aggregation, Alarm, DisplayUnit, Term, Threshold, TimeRange, Value, expand};
use evenkeel_model::text::duration;

/// The rules as Prometheus reads them: `evenkeel dashboard --rules`.
///
/// Aggregations keep the target label `cluster`, if there is one, so that a healthy cluster cannot mask another's outage.
pub fn prometheus_rules(alarms: &[Alarm]) -> String {
    // A JSON string is a YAML string too.
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let mut rules = String::from("groups:\n  - name: evenkeel\n    rules:\n");
    for alarm in alarms {
        let template = |name: &str| match (name, alarm.shown) {
            ("value", DisplayUnit::Number) => "{{ $value }}".to_owned(),
            ("value", DisplayUnit::Share) => "{{ $value | humanizePercentage }}".to_owned(),
            (label, _) => format!("{{{{ $labels.{label} }}}}"),
        };
        rules.push_str(&format!(
            "      - alert: {}\n        expr: {}\n        for: {}\n        labels:\n          severity: {}\n        \
             annotations:\n          summary: {}\n          description: {}\n          manual: {}\n",
            alarm.name,
            quoted(&condition(alarm, &["cluster"])),
            duration::prometheus(alarm.lasts_s),
            alarm.severity.name(),
            quoted(&expand(alarm.summary, template)),
            quoted(alarm.remedy),
            quoted(&format!("docs/{}", alarm.page))
        ));
    }
    rules
}

/// An alarm's condition in PromQL. Every aggregation also groups by the labels in `scope`.
pub(super) fn condition(alarm: &Alarm, scope: &[&str]) -> String {
    let value = promql(&alarm.value, scope);
    let share = alarm.per.as_ref().map_or_else(String::new, |per| format!(" / {}", promql(per, scope)));
    let bound = match alarm.when {
        Threshold::Above(bound) => format!("> {bound}"),
        Threshold::Below(bound) => format!("< {bound}"),
        Threshold::Equals(bound) => format!("== {bound}"),
    };
    format!("{value}{share} {bound}")
}

fn promql(value: &Value, scope: &[&str]) -> String {
    let terms = value.terms.iter().map(series).collect::<Vec<_>>().join(" + ");
    let by = match [scope, value.by].concat().as_slice() {
        [] => String::new(),
        labels => format!(" by ({}) ", labels.join(", ")),
    };
    match value.how {
        Aggregation::Each => terms,
        Aggregation::Sum => format!("sum{by}({terms})"),
        Aggregation::Max => format!("max{by}({terms})"),
        Aggregation::Min => format!("min{by}({terms})"),
        Aggregation::Quantile99 => {
            let labels = [&["le"][..], scope, value.by].concat().join(", ");
            format!("histogram_quantile(0.99, sum by ({labels}) ({terms}))")
        }
    }
}

fn series(term: &Term) -> String {
    let wanted = |(label, values): &(&str, &[&str])| match values {
        [value] => format!("{label}=\"{value}\""),
        values => format!("{label}=~\"{}\"", values.join("|")),
    };
    let labels = match term.labels {
        [] => String::new(),
        labels => format!("{{{}}}", labels.iter().map(wanted).collect::<Vec<_>>().join(",")),
    };
    let found = format!("{}{labels}", term.metric);
    match term.over {
        TimeRange::Now => found,
        TimeRange::Rate { minutes } => format!("rate({found}[{minutes}m])"),
        TimeRange::Increase { minutes } => format!("increase({found}[{minutes}m])"),
        TimeRange::Forecast => format!("predict_linear({found}[1h], 86400)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::ALARMS;

    #[test]
    fn rules_are_written_as_prometheus_reads_them() {
        let one = |name: &str| {
            let alarm = ALARMS.iter().find(|alarm| alarm.name == name).unwrap();
            prometheus_rules(&[*alarm])
        };
        assert_eq!(
            one("EvenkeelDown"),
            r#"groups:
  - name: evenkeel
    rules:
      - alert: EvenkeelDown
        expr: "up{job=\"evenkeel\"} == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "The process or its machine is down. Partitions stay available while they have a quorum. Restart the process; if its disk is lost, replace the node."
          manual: "docs/operations.md#replace-a-lost-machine"
"#
        );
        let fails = one("EvenkeelTableFails");
        let summary = r#"summary: "{{ $value | humanizePercentage }} of the requests for table {{ $labels.table }} fail""#;
        assert!(fails.contains(summary), "{fails}");
    }

    #[test]
    fn no_rule_aggregates_across_clusters() {
        for line in prometheus_rules(ALARMS).lines().filter(|line| line.contains("expr:")) {
            assert!(!["sum(", "max(", "min("].iter().any(|ungrouped| line.contains(ungrouped)), "{line}");
            for grouping in line.split(" by (").skip(1) {
                assert!(grouping.split_once(')').unwrap().0.contains("cluster"), "{line}");
            }
        }
    }

    #[test]
    fn alarm_conditions_are_stable() {
        let room = "sum by (instance, node) (evenkeel_disk_available_bytes)";
        let fills_up = format!(
            "{room} / sum by (instance, node) (evenkeel_disk_available_bytes + evenkeel_disk_used_bytes) < 0.15"
        );
        let expected = [
            ("EvenkeelDown", "up{job=\"evenkeel\"} == 0", "1m"),
            ("EvenkeelNotReady", "evenkeel_ready == 0", "1m"),
            ("EvenkeelPartitionsDown", "max(evenkeel_cluster_partitions{copies=\"none\"}) > 0", "1m"),
            ("EvenkeelCatalogueDown", "sum(evenkeel_cluster_nodes) == 0", "1m"),
            ("EvenkeelMetadataDown", "max(evenkeel_metadata_complete) == 0", "1m"),
            (
                "EvenkeelServerErrors",
                "sum(rate(evenkeel_router_requests_total{class=\"5xx\"}[5m])) / \
                 sum(rate(evenkeel_router_requests_total[5m])) > 0.01",
                "5m",
            ),
            ("EvenkeelDiskFull", "max by (instance, node) (evenkeel_disk_full) > 0", "0m"),
            ("EvenkeelCertificateEndsNow", "evenkeel_certificate_urgency > 2", "1h"),
            (
                "EvenkeelTableFails",
                "sum by (table) (rate(evenkeel_router_table_requests_total{outcome=\"failed\"}[5m])) / \
                 sum by (table) (rate(evenkeel_router_table_requests_total[5m])) > 0.01",
                "10m",
            ),
            (
                "EvenkeelApplicationsNotice",
                "sum(rate(evenkeel_router_requests_lost_total[5m])) / \
                 sum(rate(evenkeel_router_table_requests_total[5m])) > 0.001",
                "5m",
            ),
            (
                "EvenkeelCanariesFail",
                "sum by (instance) (increase(evenkeel_canary_requests_total{outcome=\"lost\"}[5m])) > 2",
                "1m",
            ),
            (
                "EvenkeelWrongAnswer",
                "sum by (instance) (increase(evenkeel_canary_wrong_answers_total[10m])) > 0",
                "0m",
            ),
            (
                "EvenkeelIssuerKeysMissing",
                "max by (instance, issuer) (evenkeel_router_issuer_keys) == 0",
                "1m",
            ),
            ("EvenkeelNoQuorum", "max(evenkeel_canary_partitions_without_quorum) > 0", "1m"),
            (
                "EvenkeelPartitionQuarantined",
                "max by (instance, node, partition) (evenkeel_partition_quarantined) > 0",
                "0m",
            ),
            ("EvenkeelArchiveMissing", "max(evenkeel_cluster_archive_missing) > 0", "1m"),
            ("EvenkeelClockOffset", "max by (instance, node) (evenkeel_clock_offset_seconds) > 0.2", "1m"),
            (
                "EvenkeelTimestampsInFuture",
                "max by (instance, node) (evenkeel_clock_future_seconds) > 1",
                "1m",
            ),
            (
                "EvenkeelTransactionStuck",
                "max by (instance, node) (evenkeel_oldest_prepared_transaction_seconds) > 60",
                "0m",
            ),
            ("EvenkeelRegionsDiffer", "max by (table, region) (evenkeel_region_differences) > 0", "0m"),
            ("EvenkeelReplicaDetached", "max by (table) (evenkeel_global_table_detached) > 0", "0m"),
            ("EvenkeelRegionInterrupted", "max by (table, region) (evenkeel_region_interrupted) > 0", "2m"),
            ("EvenkeelRegionBehind", "max by (table, region) (evenkeel_region_lag_seconds) > 60", "5m"),
            (
                "EvenkeelRegionStale",
                "max by (table, region) (evenkeel_region_inbound_lag_seconds) > 60",
                "2m",
            ),
            (
                "EvenkeelRegionClockOffset",
                "max by (region) (evenkeel_region_clock_offset_seconds) > 10",
                "2m",
            ),
            (
                "EvenkeelTombstonesAccumulate",
                "max by (table) (evenkeel_global_table_tombstones) > 10000000",
                "30m",
            ),
            ("EvenkeelNodeIsSlow", "max by (instance, node) (evenkeel_slow) > 0", "1m"),
            ("EvenkeelPathIsBroken", "max by (instance, node) (evenkeel_path_broken) > 0", "1m"),
            (
                "EvenkeelVectorMemoryIsFull",
                "max by (instance, node) (evenkeel_vector_replicas_over_budget) > 0",
                "1m",
            ),
            (
                "EvenkeelBackgroundJobFails",
                "max by (instance, node, kind) (evenkeel_background_jobs_failing) > 0",
                "5m",
            ),
            ("EvenkeelCertificateEnds", "evenkeel_certificate_urgency > 1", "1h"),
            ("EvenkeelCopiesMissing", "max(evenkeel_cluster_replicas_missing) > 0", "30m"),
            ("EvenkeelDiskFillsUp", &*fills_up, "10m"),
            (
                "EvenkeelConnectionLimit",
                "max by (instance) (evenkeel_quic_client_connections) / \
                 max by (instance) (evenkeel_quic_client_connections_max) > 0.8",
                "1m",
            ),
            (
                "EvenkeelWritesRefused",
                "sum by (instance, node) (rate(evenkeel_refused_memtable_full_total[5m]) + \
                 rate(evenkeel_refused_log_full_total[5m]) + rate(evenkeel_refused_above_share_total[5m]) + \
                 rate(evenkeel_refused_busy_total[5m])) > 0",
                "10m",
            ),
            (
                "EvenkeelTableThrottled",
                "sum by (table) (rate(evenkeel_router_throttled_requests_total[2m])) > 0",
                "5m",
            ),
            ("EvenkeelRequestsDenied", "sum(rate(evenkeel_router_requests_denied_total[2m])) > 0", "5m"),
            (
                "EvenkeelStreamConsumerBehind",
                "max by (table) (evenkeel_router_stream_lag_seconds) > 3600",
                "5m",
            ),
            (
                "EvenkeelForwarderBehind",
                "max by (instance, table) (evenkeel_forwarder_lag_seconds) > 3600",
                "0m",
            ),
            (
                "EvenkeelForwarderFails",
                "sum by (instance, table) (rate(evenkeel_forwarder_failures_total[5m])) > 0",
                "15m",
            ),
            (
                "EvenkeelDiskFullWithinADay",
                "sum by (instance, node) (predict_linear(evenkeel_disk_available_bytes[1h], 86400)) < 0",
                "1h",
            ),
            ("EvenkeelNodesDown", "max(evenkeel_cluster_nodes{life=\"down\"}) > 0", "5m"),
            ("EvenkeelIndexBehind", "max by (instance, node) (evenkeel_index_lag_seconds) > 60", "5m"),
            (
                "EvenkeelSlow",
                "histogram_quantile(0.99, sum by (le) \
                 (rate(evenkeel_router_request_duration_seconds_bucket[5m]))) > 0.1",
                "10m",
            ),
            (
                "EvenkeelRouterFails",
                "sum by (router) (rate(evenkeel_canary_attempts_total{outcome=\"failed\"}[5m])) / \
                 sum by (router) (rate(evenkeel_canary_attempts_total[5m])) > 0.5",
                "5m",
            ),
            ("EvenkeelCanarySilent", "max(evenkeel_canary_unreachable) > 0", "10m"),
            ("EvenkeelArchiveBehind", "max(evenkeel_cluster_restorable_overdue_seconds) > 600", "5m"),
            ("EvenkeelIssuerUnreachable", "max by (instance, issuer) (evenkeel_router_issuer_up) == 0", "5m"),
            (
                "EvenkeelSessionsRejected",
                "sum by (instance) (rate(evenkeel_router_sts_requests_total{outcome=\"issued\"}[5m])) / \
                 sum by (instance) (rate(evenkeel_router_sts_requests_total[5m])) < 0.5",
                "10m",
            ),
            (
                "EvenkeelAuditEventsDropped",
                "sum(increase(evenkeel_audit_events_dropped_total[10m])) > 0",
                "0m",
            ),
            (
                "EvenkeelArchiveGap",
                "sum by (instance, node) (increase(evenkeel_archive_gaps_total[60m])) > 0",
                "0m",
            ),
            (
                "EvenkeelArchiveDiffers",
                "sum by (instance, node) (increase(evenkeel_archive_differences_total[60m])) > 0",
                "0m",
            ),
            (
                "EvenkeelDamage",
                "max by (instance, node) (evenkeel_bad_pages + evenkeel_bad_frames + \
                 evenkeel_damaged_partitions) > 0",
                "1h",
            ),
            ("EvenkeelCheckpointsFail", "increase(evenkeel_checkpoints_failed_total[30m]) > 0", "30m"),
        ];
        let found: Vec<_> = ALARMS
            .iter()
            .map(|alarm| (alarm.name, condition(alarm, &[]), duration::prometheus(alarm.lasts_s)))
            .collect();
        let found: Vec<_> = found.iter().map(|(name, when, lasts)| (*name, &**when, &**lasts)).collect();
        assert_eq!(found, expected);
    }
}
