//! Partition map metrics, exported only by cores that keep a map.

use evenkeel_control::metadata::MapUpdater;
use evenkeel_driver::CoreRuntime;
use evenkeel_node_service::lookups;
use evenkeel_process::Metric;
use metrics::{Counter, Gauge, Label};

const COUNTERS: [Metric; 3] = [
    Metric::counter("evenkeel_metadata_lookups_total", "Table and partition lookups served."),
    Metric::counter(
        "evenkeel_metadata_route_updates_total",
        "Membership and leader changes reported by partition leaders.",
    ),
    Metric::counter(
        "evenkeel_metadata_repairs_total",
        "Entries repaired by anti-entropy with other metadata servers.",
    ),
];
const GAUGES: [Metric; 4] = [
    Metric::gauge(
        "evenkeel_metadata_complete",
        "1 if the core has loaded every table and can serve lookups, else 0.",
    ),
    Metric::gauge("evenkeel_metadata_tables", "Tables in the core's partition map."),
    Metric::gauge("evenkeel_metadata_partitions", "Partitions in the core's partition map."),
    Metric::gauge("evenkeel_metadata_partition_bytes", "Memory used by the partitions in the map."),
];

pub fn metrics() -> impl Iterator<Item = Metric> {
    COUNTERS.into_iter().chain(GAUGES)
}

/// Publishes one map's metrics.
pub struct MapReporter {
    counters: [Counter; COUNTERS.len()],
    gauges: [Gauge; GAUGES.len()],
}

impl MapReporter {
    /// Registers a core's handles with these labels.
    pub fn new(own: &[Label]) -> MapReporter {
        MapReporter {
            counters: COUNTERS.map(|metric| metric.register_counter(own.to_vec())),
            gauges: GAUGES.map(|metric| metric.register_gauge(own.to_vec())),
        }
    }

    /// Publishes the current values. `answers` is whether the core serves look-ups; `map_updater` is `None` once it has no
    /// map.
    pub fn report(&self, map_updater: Option<&MapUpdater<CoreRuntime>>, answers: bool, look_ups: u64) {
        let map = map_updater.map(lookups::describe).unwrap_or_default();
        if let Some(counts) = map_updater.map(MapUpdater::counts) {
            for (handle, count) in self.counters.iter().zip([look_ups, counts.words, counts.repaired]) {
                handle.absolute(count);
            }
        }
        let is_whole = u64::from(map.is_whole && answers);
        for (handle, value) in
            self.gauges.iter().zip([is_whole, map.tables, map.partitions, map.partition_bytes])
        {
            handle.set(value as f64);
        }
    }
}
