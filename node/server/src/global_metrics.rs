//! Gauges per global table and remote region, from the catalogue's rows.
//!
//! Only the catalogue leader of a paired cluster reads them. Series cannot be removed, so obsolete ones are set to 0.

use crate::core_types::CoreService;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::global::{GlobalTableRow, Link};
use evenkeel_model::cold::SortedMap;
use evenkeel_process::Metric;
use metrics::{Gauge, Label};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// With more tables than this, rounds are skipped.
const TABLES_PER_ROUND: usize = 50;

type Definition<T> = (Metric, fn(&T) -> f64);

const LINK_GAUGES: &[Definition<Link>] = &[
    (
        Metric::gauge(
            "evenkeel_region_lag_seconds",
            "Age of the oldest local write that the region may lack.",
        ),
        |link| link.lag_ms as f64 / 1e3,
    ),
    (
        Metric::gauge(
            "evenkeel_region_inbound_lag_seconds",
            "Age of the oldest write of the region that may be missing here.",
        ),
        |link| link.inbound_lag_ms.unwrap_or(0) as f64 / 1e3,
    ),
    (
        Metric::gauge(
            "evenkeel_region_clock_offset_seconds",
            "Distance between the clocks of that region and this one.",
        ),
        |link| link.clock_offset_ms().unsigned_abs() as f64 / 1e3,
    ),
    (
        Metric::gauge("evenkeel_region_backlog_bytes", "Local writes that the region has not acknowledged."),
        |link| link.backlog_bytes as f64,
    ),
    (
        Metric::gauge(
            "evenkeel_region_conflicts",
            "Writes from the region that lost to a newer version here, so far.",
        ),
        |link| link.conflicts as f64,
    ),
    (
        Metric::gauge(
            "evenkeel_region_interrupted",
            "1 while the region is unreachable, rejects the table or has lost its replica.",
        ),
        |link| link.fault.is_some().into(),
    ),
    (Metric::gauge("evenkeel_region_resyncing", "1 until a resync to the region is complete."), |link| {
        link.outbound.is_none().into()
    }),
    (
        Metric::gauge(
            "evenkeel_region_differences",
            "Items that differed from the region in the last verification.",
        ),
        |link| link.verification.as_ref().map_or(0.0, |last| last.differences as f64),
    ),
    (
        Metric::gauge(
            "evenkeel_region_last_verification_timestamp_seconds",
            "Unix time up to which all writes have been compared with the region; 0 before the first verification.",
        ),
        |link| link.verification.as_ref().map_or(0.0, |last| last.finished_ms as f64 / 1e3),
    ),
];

const TABLE_GAUGES: &[Definition<GlobalTableRow>] = &[
    (
        Metric::gauge(
            "evenkeel_global_table_tombstones",
            "Deletes that are kept until all regions have them.",
        ),
        |table| table.tombstones as f64,
    ),
    (
        Metric::gauge(
            "evenkeel_global_table_detached",
            "1 if the local replica was removed or rolled back, and no longer replicates.",
        ),
        |table| table.detached.is_some().into(),
    ),
];

pub fn definitions() -> impl Iterator<Item = Metric> {
    LINK_GAUGES.iter().map(|(metric, _)| *metric).chain(TABLE_GAUGES.iter().map(|(metric, _)| *metric))
}

/// Publishes one shard's gauges.
#[derive(Default)]
pub struct GlobalReporter {
    series: Series,
    rounds_to_skip: usize,
}

/// Gauges by their labels.
type Series = SortedMap<Vec<Label>, Vec<Gauge>>;

impl GlobalReporter {
    /// Publishes the current values. `own` are the shard's labels.
    pub async fn report(&mut self, service: &CoreService, own: &[Label]) {
        if self.rounds_to_skip > 0 {
            self.rounds_to_skip -= 1;
            return;
        }
        let Some(tables) = read(service).await else { return };
        self.rounds_to_skip = tables.len() / TABLES_PER_ROUND;
        let mut old = std::mem::take(&mut self.series);
        for table in &tables {
            let labels = [own, &[Label::new("table", table.name().to_owned())]].concat();
            for link in &table.links {
                let labels = [&labels[..], &[Label::new("region", link.region.clone())]].concat();
                self.set(&mut old, labels, LINK_GAUGES, link);
            }
            self.set(&mut old, labels, TABLE_GAUGES, table);
            pause(&service.context.runtime).await;
        }
        old.values().flatten().for_each(|gauge| gauge.set(0));
    }

    fn set<T>(&mut self, old: &mut Series, labels: Vec<Label>, definitions: &[Definition<T>], source: &T) {
        let register =
            || definitions.iter().map(|(metric, _)| metric.register_gauge(labels.clone())).collect();
        let gauges = old.remove(&labels).unwrap_or_else(register);
        gauges.iter().zip(definitions).for_each(|(gauge, (_, read))| gauge.set(read(source)));
        self.series.insert(labels, gauges);
    }
}

/// The tables that this shard reports; `None` if the read takes too long.
async fn read(service: &CoreService) -> Option<Vec<GlobalTableRow>> {
    let is_region = || service.context.pairings().is_some_and(|pairings| pairings.name().is_some());
    let control = service.control.current().filter(|control| is_region() && control.overview().is_some());
    let Some(control) = control else { return Some(Vec::new()) };
    service.context.runtime.within(READ_TIMEOUT, control.global_tables()).await.map(Result::unwrap_or_default)
}

/// Yields to requests between two steps of a round of metrics, if the time slice is over.
pub async fn pause(runtime: &impl Runtime) {
    if runtime.is_slice_over() {
        runtime.yield_to_requests(evenkeel_host::Urgency::High).await;
    }
}
