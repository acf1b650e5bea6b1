//! Connects a shard's background I/O queue to the rest of the node: its drive, its zone and its metrics.

use crate::config::StorageSection;
use crate::core_types::CoreService;
use crate::store::Store;
use evenkeel_model::NodeStatus;
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use evenkeel_process::{HistogramHandle, Metric};
use evenkeel_storage::{DriveBudget, DriveLimits, IoClass};
use metrics::{Counter, Label};
use std::collections::BTreeSet;
use std::sync::Arc;

const BYTES: Metric = Metric::counter(
    "evenkeel_background_io_bytes_total",
    "Bytes that background work has read and written, by class.",
);
const WAITS: Metric = Metric::histogram(
    "evenkeel_background_io_wait_seconds",
    "Time that background work waits for a turn on its drive, by node and class.",
);
/// Bytes and waiting time, by class.
pub const METRICS: [Metric; 2] = [BYTES, WAITS];

/// The budget of each shard's drive, by shard number. Directories on one file system count as one drive.
pub fn drive_budgets(store: &Store, storage: &StorageSection) -> Vec<Arc<DriveBudget>> {
    let limits = DriveLimits {
        operations_per_second: storage.drive_operations_per_second.unwrap_or(0),
        bytes_per_second: storage.drive_bytes_per_second.unwrap_or(0),
        background_bytes_per_second: storage.background_bytes_per_second.unwrap_or(0),
    };
    let new = || Arc::new(DriveBudget::new(limits));
    let mut drives = SortedMap::new();
    store.shards.iter().map(|shard| Arc::clone(drives.entry(shard.device).or_insert_with(new))).collect()
}

/// Keeps a shard's phase at the rank of its zone, in which the replicas of a group differ.
#[derive(Default)]
pub struct PhaseTracker {
    map_version: u64,
}

impl PhaseTracker {
    /// Follows a change of the cluster map.
    pub fn update(&mut self, service: &CoreService, own_zone: &str) {
        let map = service.context.identity.nodes.map();
        if std::mem::replace(&mut self.map_version, map.version) != map.version {
            let members = map.nodes.iter().filter(|node| node.life != NodeStatus::Gone);
            let lower: BTreeSet<&str> =
                members.map(|node| &*node.address.zone).filter(|zone| *zone < own_zone).collect_by_insert();
            service.context.shard.background().set_phase(lower.len() as u64);
        }
    }
}

/// Reports what the shard's WAL and requests have used of its drive, so that background work takes only the rest.
pub fn report_foreground(service: &CoreService) {
    let shard = &service.context.shard;
    let engine = shard.statistics();
    let cache = shard.cache_counts();
    let wal_bytes = engine.frame_bytes + engine.rewritten_bytes + engine.bytes_read_back;
    let bytes = wal_bytes + cache.foreground_read_bytes;
    shard.background().report_foreground(engine.frames + cache.foreground_reads, bytes);
}

/// Publishes one shard's [`METRICS`].
pub struct BackgroundReporter([(IoClass, Counter, HistogramHandle); IoClass::ALL.len()]);

impl BackgroundReporter {
    /// Registers the handles. The histograms have no `shard` label, which would add 12,000 series on 64 cores.
    pub fn new([node, shard]: &[Label; 2]) -> Self {
        BackgroundReporter(IoClass::ALL.map(|(class, name)| {
            let label = Label::new("class", name);
            let bytes = BYTES.register_counter(vec![node.clone(), shard.clone(), label.clone()]);
            (class, bytes, HistogramHandle::new(WAITS, &[node.clone(), label]))
        }))
    }

    /// Publishes the current values.
    pub fn report(&self, service: &CoreService) {
        service.context.shard.background().claim_scratch_bytes();
        for (class, bytes, waits) in &self.0 {
            let counts = service.context.shard.background().counts(*class);
            bytes.absolute(counts.bytes);
            waits.publish(counts.waits);
        }
    }
}
