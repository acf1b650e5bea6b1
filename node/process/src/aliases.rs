//! Standard names for configuration keys and metrics that were released under other names.
//!
//! Both names work. Generated files, alarms and dashboards use the original one, because the previous release
//! must understand them during an upgrade or rollback.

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

/// The standard name for `original` in [`KEYS`] or [`METRICS`], if it was renamed.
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

/// Appends each renamed metric family in Prometheus text again, under its standard name.
pub(crate) fn with_standard_metrics(text: String) -> String {
    let rename = |line: &str| {
        let rest = line.strip_prefix("# HELP ").or_else(|| line.strip_prefix("# TYPE ")).unwrap_or(line);
        let name = rest.split(['{', ' ']).next()?;
        Some(line.replacen(name, standard(METRICS, name)?, 1))
    };
    let renamed: String = text.split_inclusive('\n').filter_map(rename).collect();
    text + &renamed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_metric_is_exported_under_both_names() {
        let family = |name| {
            format!("# HELP {name} Help.\n# TYPE {name} gauge\n{name}{{t=\"evenkeel_sick\"}} 1\n{name} 2\n")
        };
        let text = family("evenkeel_sick") + &family("evenkeel_sick_days") + &family("evenkeel_sick_cores");
        let expected = text.clone() + &family("evenkeel_degraded") + &family("evenkeel_degraded_cores");
        assert_eq!(with_standard_metrics(text), expected);
    }
}
