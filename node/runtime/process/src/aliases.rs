//! Standard names for configuration keys and metrics that were released under other names.
//!
//! Both names work. Generated configuration files use the original key, because the previous release must understand
//! them after a rollback. Metrics are defined under their standard names, and copied unless `admin.legacy_metrics` is off.

use crate::config_writer::at;

/// The original path of each renamed key, and its standard name in the same section. The field also needs
/// `#[serde(alias)]`, which [`crate::keys::differences`] checks.
pub const KEYS: &[(&str, &str)] = &[
    ("alarms.manual", "docs_url"),
    ("alarms.pass_file", "password_file"),
    ("archive.every_seconds", "interval_seconds"),
    ("archive.reference_bytes_per_second", "verify_bytes_per_second"),
    ("canary.authorities", "ca"),
    ("canary.untold", "spool_file"),
    ("http.answer_bytes_max", "response_bytes_max"),
    ("storage.index_fill_bytes_per_second", "index_backfill_bytes_per_second"),
    ("storage.table_bytes_max", "memtable_bytes_max"),
    ("tells_as", "report_as"),
];

/// The original and the standard name of each renamed metric.
pub const METRICS: &[(&str, &str)] = &[
    ("evenkeel_archive_references_total", "evenkeel_archive_verifications_total"),
    ("evenkeel_canary_silent", "evenkeel_canary_unreachable"),
    ("evenkeel_cluster_copies_missing", "evenkeel_cluster_replicas_missing"),
    ("evenkeel_disk_room_bytes", "evenkeel_disk_available_bytes"),
    ("evenkeel_flips_total", "evenkeel_checkpoints_total"),
    ("evenkeel_index_filled_items_total", "evenkeel_index_backfilled_items_total"),
    ("evenkeel_marks_passed_over_total", "evenkeel_consistency_points_skipped_total"),
    ("evenkeel_mended_partitions_total", "evenkeel_replicas_repaired_total"),
    ("evenkeel_merges_at_marks_total", "evenkeel_consistency_point_flushes_total"),
    ("evenkeel_merges_total", "evenkeel_memtable_flushes_total"),
    ("evenkeel_metadata_mended_total", "evenkeel_metadata_repairs_total"),
    ("evenkeel_metadata_whole", "evenkeel_metadata_complete"),
    ("evenkeel_metadata_words_total", "evenkeel_metadata_route_updates_total"),
    ("evenkeel_node_requests_under_way", "evenkeel_node_requests_in_flight"),
    ("evenkeel_outcomes_bytes", "evenkeel_deduplication_bytes"),
    ("evenkeel_quic_turns_total", "evenkeel_quic_polls_total"),
    ("evenkeel_refused_table_full_total", "evenkeel_refused_memtable_full_total"),
    ("evenkeel_room", "evenkeel_cpu_headroom"),
    ("evenkeel_router_client_routes_mended_total", "evenkeel_router_client_redirects_total"),
    ("evenkeel_sick", "evenkeel_degraded"),
    ("evenkeel_sick_cores", "evenkeel_degraded_cores"),
    ("evenkeel_table_bytes", "evenkeel_memtable_bytes"),
    ("evenkeel_table_bytes_max", "evenkeel_memtable_bytes_max"),
    ("evenkeel_table_items", "evenkeel_memtable_items"),
];

/// Legacy metrics that have their own definitions, each with the series that replaces it. Types and units may differ.
pub const REPLACED_METRICS: &[(&str, &str)] = &[
    ("evenkeel_canary_microseconds_bucket", "evenkeel_canary_request_duration_seconds_bucket"),
    ("evenkeel_canary_microseconds_count", "evenkeel_canary_request_duration_seconds_count"),
    ("evenkeel_canary_microseconds_sum", "evenkeel_canary_request_duration_seconds_sum"),
    ("evenkeel_clock_offset_milliseconds", "evenkeel_clock_offset_seconds"),
    ("evenkeel_process_cpu_milliseconds_total", "process_cpu_seconds_total"),
    ("evenkeel_process_memory_bytes", "process_resident_memory_bytes"),
    ("evenkeel_process_open_files", "process_open_fds"),
    ("evenkeel_router_request_microseconds_bucket", "evenkeel_router_request_duration_seconds_bucket"),
    ("evenkeel_router_request_microseconds_count", "evenkeel_router_request_duration_seconds_count"),
    ("evenkeel_router_request_microseconds_sum", "evenkeel_router_request_duration_seconds_sum"),
];

/// The standard name for `original` in one of these tables, if it has one.
pub fn standard(table: &[(&str, &'static str)], original: &str) -> Option<&'static str> {
    table.iter().find(|(name, _)| *name == original).map(|(_, standard)| *standard)
}

/// The standard dotted path of a key, if it was renamed.
pub fn standard_path(original: &str) -> Option<String> {
    let section = original.trim_end_matches(|character| character != '.');
    standard(KEYS, original).map(|name| format!("{section}{name}"))
}

/// The original dotted path of a key given under either name.
pub(crate) fn original_path(path: &str) -> &str {
    let renamed = KEYS.iter().find(|(original, _)| standard_path(original).as_deref() == Some(path));
    renamed.map_or(path, |(original, _)| original)
}

/// A key's original path with its standard name, for messages: the user may have written either.
pub fn both_names(path: &str) -> String {
    standard(KEYS, path).map_or_else(|| path.to_owned(), |name| format!("{path} ({name})"))
}

/// Whether a file sets a key under either name.
pub fn is_set(file: &toml::Table, path: &str) -> bool {
    at(file, path).or_else(|| at(file, &standard_path(path)?)).is_some()
}

/// Appends each renamed metric family in Prometheus text again, under its original name.
pub(crate) fn with_legacy_metrics(text: String) -> String {
    let rename = |line: &str| {
        let name = metric_name(line);
        let (original, _) = METRICS.iter().find(|(_, standard)| *standard == name)?;
        Some(line.replacen(name, original, 1))
    };
    let renamed: String = text.split_inclusive('\n').filter_map(rename).collect();
    text + &renamed
}

/// Removes the [`REPLACED_METRICS`] from Prometheus text.
pub(crate) fn without_legacy_metrics(text: &str) -> String {
    text.split_inclusive('\n')
        .filter(|line| standard(REPLACED_METRICS, metric_name(line)).is_none())
        .collect()
}

fn metric_name(line: &str) -> &str {
    let rest = line.strip_prefix("# HELP ").or_else(|| line.strip_prefix("# TYPE ")).unwrap_or(line);
    rest.split(['{', ' ']).next().unwrap_or(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_metrics_are_added_or_removed_by_exact_name() {
        let family = |name| {
            format!(
                "# HELP {name} Help.\n# TYPE {name} gauge\n{name}{{t=\"evenkeel_degraded\"}} 1\n{name} 2\n"
            )
        };
        let standard =
            ["evenkeel_degraded", "evenkeel_degraded_days", "evenkeel_degraded_cores"].map(family).concat();
        let text = family("evenkeel_process_open_files") + &standard;
        assert_eq!(without_legacy_metrics(&text), standard);
        let expected = text.clone() + &family("evenkeel_sick") + &family("evenkeel_sick_cores");
        assert_eq!(with_legacy_metrics(text), expected);
    }
}
