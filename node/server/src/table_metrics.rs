//! The size and the TTL backlog of each table, from the partitions that a shard leads.
//!
//! A series per shard and table would be too many. So all shards of a node add to the same ones.

use crate::core_types::CoreService;
use crate::global_metrics::pause;
use evenkeel_host::Runtime;
use evenkeel_model::cold::SortedMap;
use evenkeel_process::Metric;
use metrics::{Gauge, Label};
use std::sync::Arc;

const BYTES: Metric = Metric::gauge(
    "evenkeel_table_stored_bytes",
    "Size of the items in the partitions that the node leads, by table. Sum over the nodes.",
);
const ITEMS: Metric = Metric::gauge("evenkeel_table_items", "The number of those items.");
const TTL_BACKLOG: Metric = Metric::gauge(
    "evenkeel_table_ttl_backlog_seconds",
    "How long the oldest expired item has been due for deletion, by table and shard. Absent while there is none.",
);
pub const METRICS: [Metric; 3] = [BYTES, ITEMS, TTL_BACKLOG];

/// The partitions are counted in one of this many rounds.
const ROUNDS_PER_COUNT: u64 = 5;
const PARTITIONS_AT_ONCE: usize = 64;

#[derive(Clone, Copy, Default)]
struct Figures {
    bytes: u64,
    items: u64,
    ttl_backlog_ms: u64,
}

/// This shard's part in the series of one table.
struct Series {
    bytes: Gauge,
    items: Gauge,
    ttl_backlog: Option<Gauge>,
    published: Figures,
}

#[derive(Default)]
pub struct TableReporter {
    round: u64,
    tables: SortedMap<Arc<str>, Series>,
}

impl TableReporter {
    /// `own` has the labels of the node and of the shard, in that order.
    pub async fn report(&mut self, service: &CoreService, own: &[Label]) {
        self.round += 1;
        if !self.round.is_multiple_of(ROUNDS_PER_COUNT) {
            return;
        }
        let mut former = std::mem::take(&mut self.tables);
        for (table, figures) in count(service).await {
            pause(&service.context.runtime).await;
            let labels = |own: &[Label]| [own, &[Label::new("table", table.to_string())]].concat();
            let mut series = former.remove(&table).unwrap_or_else(|| Series {
                bytes: BYTES.register_gauge(labels(&own[..1])),
                items: ITEMS.register_gauge(labels(&own[..1])),
                ttl_backlog: None,
                published: Figures::default(),
            });
            if figures.ttl_backlog_ms > 0 {
                series.ttl_backlog.get_or_insert_with(|| TTL_BACKLOG.register_gauge(labels(own)));
            }
            series.publish(figures);
            self.tables.insert(table, series);
        }
        for series in former.values_mut() {
            series.publish(Figures::default());
        }
    }
}

impl Series {
    fn publish(&mut self, figures: Figures) {
        let before = std::mem::replace(&mut self.published, figures);
        self.bytes.increment(figures.bytes as f64 - before.bytes as f64);
        self.items.increment(figures.items as f64 - before.items as f64);
        if let Some(gauge) = &self.ttl_backlog {
            gauge.set(figures.ttl_backlog_ms as f64 / 1e3);
        }
        self.ttl_backlog.take_if(|_| figures.ttl_backlog_ms == 0);
    }
}

/// Adds up the partitions that are led here, by their table's label.
async fn count(service: &CoreService) -> SortedMap<Arc<str>, Figures> {
    let context = &service.context;
    let label_of = context.table_labels();
    let now_ms = context.runtime.wall_ns() / 1_000_000;
    let mut tables = SortedMap::<_, Figures>::new();
    let mut last = None;
    loop {
        for partition in context.shard.led_after(last.take(), PARTITIONS_AT_ONCE) {
            let row = partition.row();
            let counts = partition.counts();
            last = Some(row.id);
            let Some(label) = label_of(row.table) else { continue };
            let due_ms = service.changes.expiries_due_ms.borrow().get(&row.id).copied().unwrap_or(u64::MAX);
            let sum = tables.entry(label).or_default();
            sum.bytes += counts.bytes;
            sum.items += counts.items;
            sum.ttl_backlog_ms = sum.ttl_backlog_ms.max(now_ms.saturating_sub(due_ms));
        }
        if last.is_none() {
            return tables;
        }
        pause(&context.runtime).await;
    }
}
