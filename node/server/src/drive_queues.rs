//! Gives each drive one bound on its operations in flight.

use crate::store::Store;
use evenkeel_driver::DeviceQueue;
use evenkeel_host::queue::DriveQueue;
use evenkeel_model::cold::SortedMap;
use std::sync::Arc;

/// The queue of each shard's drive, by shard number. File systems on the same device share one. A `configured_depth` of 0
/// means that of the device.
pub fn drive_queues(store: &Store, configured_depth: u32) -> Vec<Arc<DriveQueue>> {
    let mut drives = SortedMap::new();
    let mut queues = Vec::new();
    for shard in &store.shards {
        let device = DeviceQueue::or_default(shard.device);
        let depth = if configured_depth == 0 { device.depth } else { configured_depth };
        let new = || Arc::new(DriveQueue::new(depth, device.split_bytes));
        queues.push(Arc::clone(drives.entry(device.names).or_insert_with(new)));
    }
    let shallowest =
        store.shards.iter().filter_map(|shard| DeviceQueue::of(shard.device)).map(|queue| queue.depth).min();
    if let Some(device_depth) = shallowest.filter(|&depth| depth < configured_depth) {
        tracing::warn!(
            configured_depth,
            device_depth,
            "storage.drive_queue_depth exceeds a device's queue, so a burst of reads can block a core; lower or remove it"
        );
    }
    queues
}
