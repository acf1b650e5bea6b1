//! Compatibility tests: released command lines, configuration keys and metrics may be extended but never removed.

use crate::Arguments;
use clap::{Arg, Command, CommandFactory, Parser};
use evenkeel_process::keys::{Section, find};

/// Every command, flag, flag value, configuration key and metric of each release, one per line, and the number of
/// lines. Never edit these files.
const SURFACES: [(&str, usize); 5] = [
    (include_str!("../surface/564a2dec.txt"), 882),
    (include_str!("../surface/412d0969.txt"), 1602),
    (include_str!("../surface/580c4158.txt"), 1730),
    (include_str!("../surface/583b6268.txt"), 1840),
    (include_str!("../surface/403cd2e3.txt"), 1887),
];

/// Command lines that have each flag once at least.
const LINES: &str = "\
dev --data d --port 8000 --admin-port 9000 --nodes 3 --cores-per-node 1 --processes --zone a
dev --authentication warn --memory-mib 2048
dev --zones 3 --metadata-servers 2 --accept-without-effect --throttle --console-port 8080 --canary
dev --demo
node --config node.toml --attached
node list --cluster d --output json
node versions
node drain 3 --wait
node drain 3 --cancel
node remove 3
router --config router.toml --admin-port 9102 --attached
metadata --config metadata.toml --attached
canary --config canary.toml --attached
init db1=a db2=b db3=c --router web1=a --metadata m1=b --http-name db.example.com --cores-per-node 2 --data /data
init db4=c --add --replaces 3 --dir d
init --add --metadata m2
init --add --canaries
config check node.toml router.toml
config show node.toml --output json
certs init --days 30 --dir d
certs node 1 --machine alpha --days 30
certs router --host db.example.com
certs metadata
certs client
certs renew alpha --days 30
certs show ca.pem --output json
user create ann --allow read,write:orders --cluster d --key-file users.key --output json
user allow ann read write:logs-*
user pass ann
user list
user rotate ann --replace
user session ann --minutes 5
user delete ann
user key users.key
status --cluster d -o json
availability --since 30d --table t --cluster d -o json
gameday plan.toml --machines m.toml --cluster d --endpoint https://db:8000 --ca ca.pem --out g --dry-run
rollout next.deb --back-to now.deb --at-once 3 --from db1 --watch 60s --patience 5m --dry-run
rollout --finish --yes --machines m.toml --cluster d
console --cluster d --console-port 8080 --listen 127.0.0.1
doctor --config node.toml -o json
partition list --table t --cluster d --output json
partition describe 0
partition scrub t --reference
partition recover 7 --accept-loss
table create t --partition-key a --sort-key b:N --index i=c,b:N --local-index l=e:N --protect --tag team=sea
table create t --partition-key a --read-units 5 --write-units 5 --cluster d -o json
table list
table describe t
table hot t
table index add t i=c --keys-only
table index delete t i
table expiry t until
table expiry t --off
table stream t new-and-old-images
table delete t
get t a 1 --cluster d -o json
put t {}
delete t a 1
query t a --from 1 --to 2 --reverse --limit 3
query t a --begins-with x
scan t --limit 3
export --table t items.json
export --table t --dynamodb d
import --table t --create --partition-key a --sort-key b:N --cluster d --format dynamodb --concurrency 64 items.json -
import --table t --format csv --column price:N --encoding utf-8 --acknowledged a.txt --bad-lines b.txt items.csv
trace ID
dashboard --rules
inspect --data d --verify --partition 7 --output json
archive list --table t --config node.toml -o json
archive verify --content --url file:///a --option a=b --instance-credentials --from 0123456789abcdef0123456789abcdef
restore table a b --at 2026-08-01T12:00:00Z --cluster d
restore cluster --at 2026-08-01T12:00:00Z --table t --from 0123456789abcdef0123456789abcdef --config node.toml
completions bash
manual d
bench run --workload get=90,put=10 --rate 1000,2000 --arrivals even --concurrency 64 --threads 2 --timeout 5s
bench run --duration 10s --warm-up 2s --seed 7 --table t --items 1000 --item-bytes 1024 --group 4 --keys uniform
bench run --no-fill --json a --html b --plot c --hdr d --plain --target http://127.0.0.1:8000 --unsigned --ca ca.pem
bench run --target quic:// --cluster d --zone a --connections 4 --peers p
bench ab ./one ./other --rounds 10 --json a
bench knee --percentile 99.9 --limit 5ms
bench compare a.json b.json --threshold 5
bench quick --data d --seconds 1 --rounds 3 --json --check
bench front --data d --seconds 1 --rounds 3
bench disk --data d --seconds 1 --json a
bench budget --rate 1000 --duration 5s --target quic:// --data d
bench verify --duration 10s --clients 16 --keys 8 --history a
bench verify --check a
bench replicated --data d --seconds 1 --rounds 3 --failovers 5 --peers p
bench failover --data d --plot a --signal term
bench heal --data d --partitions 10 --gigabytes 1 --rate 100 --json a --plot b
bench heal --quick
bench idle --data d --groups 100 --seconds 1
bench throughput --data d --plot a --only ab --quick
bench throughput --price --index --against p
bench metadata --data d --json a --plot b --quick --against p
bench engine --data d --engines evenkeel,redb --peers p --memory-mib 64 --value-bytes 100 --leaf-bytes 4096 --check
bench engine --seconds 1 --rounds 1 --overwrite-seconds 1 --json a --plot b
bench engine --quick
bench leaf --data d --memory-mib 32 --seconds 1 --rounds 1 --overwrite-seconds 1 --json a";

/// Keys, beside the table that must have them.
const KEYS: [(&[Section], &str); 5] = [
    (
        evenkeel_node::KEYS,
        "log node.id node.data node.listen node.pin node.replaces cluster.id cluster.catalogue_nodes
         cluster.form cluster.replace_after_seconds cluster.metadata cluster.nodes.id cluster.nodes.zone
         cluster.nodes.host cluster.nodes.port cluster.nodes.shards tls.ca tls.certificate tls.key
         storage.wal_segment_bytes storage.wal_bytes_max storage.table_bytes_max storage.page_bytes_max
         storage.page_cache_bytes storage.scrub_bytes_per_second storage.ttl_delay_seconds
         storage.ttl_deletes_per_second storage.index_fill_bytes_per_second
         storage.partition_bytes_max admission.throttle
         admission.partition_units archive.url archive.options archive.instance_credentials archive.when
         archive.every_seconds archive.backlog_bytes archive.reference_bytes_per_second admin.listen",
    ),
    (
        evenkeel_node::metadata::KEYS,
        "log metadata.listen metadata.pin cluster.id cluster.nodes.id cluster.nodes.zone cluster.nodes.host
         cluster.nodes.port cluster.nodes.shards tls.ca tls.certificate tls.key admin.listen",
    ),
    (
        evenkeel_router::KEYS,
        "log http.listen http.region http.workers http.connections_max http.answer_bytes_max
         http.accept_without_effect http.trace_every http.tls.certificate http.tls.key admission.throttle
         admin.listen cluster.id cluster.seeds cluster.zone cluster.cached_routes archive.url archive.options
         archive.instance_credentials archive.buckets authentication.mode authentication.key_file tls.ca
         tls.certificate tls.key",
    ),
    (
        evenkeel_canary::KEYS,
        "log canary.name canary.endpoints canary.authorities canary.per_second canary.untold alarms.watch
         alarms.pass_file alarms.webhook alarms.webhook_token_file alarms.manual admin.listen cluster.id
         cluster.seeds cluster.zone authentication.key_file tls.ca tls.certificate tls.key",
    ),
    (evenkeel_local::CLIENT_KEYS, "seeds cluster key_file tells_as tls.ca tls.certificate tls.key"),
];

/// Names of metrics.
const METRICS: &str = "\
evenkeel_ready evenkeel_process_memory_bytes evenkeel_process_cpu_milliseconds_total evenkeel_process_open_files
evenkeel_certificate_expires_seconds evenkeel_cluster_partitions evenkeel_cluster_copies_missing
evenkeel_cluster_nodes evenkeel_node_requests_total evenkeel_node_refusals_total
evenkeel_node_requests_unknown_total evenkeel_node_requests_under_way evenkeel_node_connections
evenkeel_entries_read_back_total evenkeel_partition_splits_total evenkeel_mended_partitions_total
evenkeel_clock_pauses_total evenkeel_replica_comparisons_total evenkeel_replica_differences_total
evenkeel_partitions evenkeel_leaders evenkeel_damaged_partitions evenkeel_index_changes_sent_total
evenkeel_index_lag_seconds evenkeel_changes_unsent_bytes evenkeel_index_filled_items_total
evenkeel_expired_items_total evenkeel_transactions_recovered_total evenkeel_metadata_lookups_total
evenkeel_metadata_whole evenkeel_metadata_tables evenkeel_metadata_partitions evenkeel_metadata_partition_bytes
evenkeel_metadata_words_total evenkeel_metadata_mended_total evenkeel_refused_table_full_total
evenkeel_refused_log_full_total evenkeel_refused_disk_full_total evenkeel_refused_busy_total
evenkeel_refused_above_share_total evenkeel_throttled_requests_total evenkeel_native_read_capacity_units_total
evenkeel_native_write_capacity_units_total evenkeel_room evenkeel_page_cache_hits_total
evenkeel_page_cache_misses_total evenkeel_page_read_bytes_total evenkeel_table_bytes evenkeel_table_bytes_max
evenkeel_table_items evenkeel_recent_entries_bytes evenkeel_outcomes_bytes evenkeel_page_cache_bytes
evenkeel_wal_frames_total evenkeel_wal_frames_empty_total evenkeel_wal_records_total
evenkeel_wal_written_bytes_total evenkeel_wal_bytes evenkeel_wal_bytes_max evenkeel_wal_segments_live
evenkeel_wal_segments_free evenkeel_wal_writes_in_flight evenkeel_wal_frames_queued evenkeel_merges_total
evenkeel_merges_at_marks_total evenkeel_marks_passed_over_total evenkeel_flips_total
evenkeel_checkpoints_failed_total evenkeel_inner_pages_unreleased_total evenkeel_disk_used_bytes
evenkeel_disk_room_bytes evenkeel_disk_full evenkeel_scrub_rounds_total evenkeel_scrub_pages_total
evenkeel_scrub_frames_total evenkeel_scrub_bytes_total evenkeel_bad_pages evenkeel_bad_frames
evenkeel_archive_unsent_seconds evenkeel_archive_unsent_bytes evenkeel_archive_objects_total
evenkeel_archive_sent_bytes_total evenkeel_archive_failures_total evenkeel_archive_gaps_total
evenkeel_archive_references_total evenkeel_archive_differences_total evenkeel_link_messages_sent_total
evenkeel_link_messages_received_total evenkeel_link_messages_dropped_total evenkeel_links_made_total
evenkeel_quic_turns_total evenkeel_quic_datagrams_received_total evenkeel_quic_received_bytes_total
evenkeel_quic_datagrams_sent_total evenkeel_quic_sent_bytes_total evenkeel_quic_frames_received_total
evenkeel_quic_frames_sent_total evenkeel_quic_frames_malformed_total evenkeel_quic_connections_opened_total
evenkeel_quic_connections_lost_total evenkeel_quic_connections_refused_total evenkeel_links
evenkeel_router_requests_total evenkeel_router_requests_unknown_total
evenkeel_router_request_microseconds_bucket evenkeel_router_request_microseconds_sum
evenkeel_router_request_microseconds_count evenkeel_router_received_bytes_total evenkeel_router_sent_bytes_total
evenkeel_router_signatures_total evenkeel_router_connections evenkeel_router_connections_ended_total
evenkeel_router_consumed_read_capacity_units_total evenkeel_router_consumed_write_capacity_units_total
evenkeel_router_provisioned_read_capacity_units evenkeel_router_provisioned_write_capacity_units
evenkeel_router_read_throttle_events_total evenkeel_router_write_throttle_events_total
evenkeel_router_throttled_requests_total evenkeel_router_client_requests_total
evenkeel_router_client_retries_total evenkeel_router_client_connections_total
evenkeel_router_client_connections_lost_total evenkeel_router_client_connections_failed_total
evenkeel_router_client_malformed_frames_total evenkeel_router_client_late_answers_total
evenkeel_router_client_catalogue_reads_total evenkeel_router_client_lookups_total
evenkeel_router_client_lookup_misses_total evenkeel_router_client_routes_mended_total
evenkeel_router_client_errors_overloaded_total evenkeel_router_client_errors_expired_total
evenkeel_router_client_errors_outcome_unknown_total evenkeel_router_client_errors_unavailable_total
evenkeel_router_client_errors_refused_total evenkeel_router_client_errors_internal_total
evenkeel_router_table_requests_total evenkeel_router_requests_repeated_total evenkeel_router_requests_lost_total
evenkeel_canary_requests_total evenkeel_canary_attempts_total evenkeel_canary_wrong_answers_total
evenkeel_canary_microseconds_bucket evenkeel_canary_microseconds_sum evenkeel_canary_microseconds_count
evenkeel_canary_silent evenkeel_canary_partitions_without_quorum evenkeel_canary_alarms";

#[test]
fn command_lines_of_earlier_versions_are_understood() {
    let refused = |line: &str| {
        let words = ["evenkeel"].into_iter().chain(line.split_whitespace());
        Arguments::try_parse_from(words).err().map(|error| format!("{line}: {error}"))
    };
    assert_eq!(LINES.lines().filter_map(refused).collect::<Vec<_>>(), Vec::<String>::new());
}

#[test]
fn old_names_parse_like_their_replacements() {
    let parsed = |line: &str| {
        let words = ["evenkeel"].into_iter().chain(line.split_whitespace());
        let matches = Arguments::command().try_get_matches_from(words);
        matches.unwrap_or_else(|error| panic!("{line}: {error}"))
    };
    for (old, new) in [
        (
            "rollout b --back-to a --at-once 3 --patience 9m",
            "rollout b --rollback-to a --parallel 3 --timeout 9m",
        ),
        ("user pass ann", "user password ann"),
        ("table expiry t until", "table ttl t until"),
        ("bench throughput --price --against p", "bench throughput --overhead --against p"),
    ] {
        assert_eq!(parsed(old), parsed(new));
    }
}

#[test]
fn keys_of_earlier_versions_are_known() {
    for (sections, paths) in KEYS {
        for path in paths.split_whitespace() {
            assert!(find(sections, path).is_some(), "{path}");
        }
    }
}

#[test]
fn metrics_of_earlier_versions_are_reported() {
    for name in METRICS.split_whitespace() {
        assert!(has_metric(name), "{name}");
    }
}

#[test]
fn the_whole_surface_of_each_release_is_still_there() {
    for (surface, line_count) in SURFACES {
        assert_eq!(surface.lines().count(), line_count);
        assert_eq!(missing(surface), Vec::<&str>::new());
    }
}

#[test]
fn a_missing_part_of_the_surface_is_noticed() {
    let lines = "command table absent\nflag dev --absent\nflag dev -Z\nvalue import --format absent\n\
                 value completions ARGUMENT absent\nkey router node.id\nmetric evenkeel_absent";
    assert_eq!(missing(lines), lines.lines().collect::<Vec<_>>());
}

/// The lines of a surface file that this program does not support. Aliases count.
fn missing(surface: &str) -> Vec<&str> {
    let mut root = Arguments::command();
    root.build();
    let command = |path: &[&str]| path.iter().try_fold(&root, |command, name| command.find_subcommand(name));
    // The key tables do not mark arrays with `[]`.
    let is_there = |line: &str| match line.replace("[]", "").split(' ').collect::<Vec<_>>().as_slice() {
        ["command", path @ ..] => command(path).is_some(),
        ["flag", path @ .., flag] => command(path).and_then(|command| argument(command, flag)).is_some(),
        ["value", path @ .., flag, value] => command(path)
            .and_then(|command| argument(command, flag))
            .is_some_and(|flag| flag.get_possible_values().iter().any(|known| known.matches(value, false))),
        ["key", "node", key] => find(evenkeel_node::KEYS, key).is_some(),
        ["key", "metadata", key] => find(evenkeel_node::metadata::KEYS, key).is_some(),
        ["key", "router", key] => find(evenkeel_router::KEYS, key).is_some(),
        ["key", "canary", key] => find(evenkeel_canary::KEYS, key).is_some(),
        ["key", "client", key] => find(evenkeel_local::CLIENT_KEYS, key).is_some(),
        ["metric", name] => has_metric(name),
        _ => panic!("unknown kind of line: {line}"),
    };
    surface.lines().filter(|line| !is_there(line)).collect()
}

/// Finds `--long`, `-s`, or `ARGUMENT`, which stands for the first positional argument.
fn argument<'a>(command: &'a Command, flag: &str) -> Option<&'a Arg> {
    if flag == "ARGUMENT" {
        return command.get_positionals().next();
    }
    command.get_arguments().find(|argument| {
        let long = argument.get_all_aliases().into_iter().flatten().chain(argument.get_long());
        let short = argument.get_all_short_aliases().into_iter().flatten().chain(argument.get_short());
        long.map(|name| format!("--{name}"))
            .chain(short.map(|name| format!("-{name}")))
            .any(|name| name == flag)
    })
}

/// A test beside the dashboard checks that this page lists exactly the metrics that exist.
pub(crate) const METRICS_PAGE: &str = include_str!("../../../docs/metrics.md");

pub(crate) fn has_metric(name: &str) -> bool {
    let histogram = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| name.strip_suffix(suffix));
    METRICS_PAGE.contains(&format!("\n| `{name}` |"))
        || histogram.is_some_and(|name| METRICS_PAGE.contains(&format!("\n| `{name}` | histogram |")))
}
