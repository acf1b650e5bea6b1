//! Settings that a running node takes from its configuration again, as its shards read them.

use crate::config::NodeConfig;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Default size at which a partition is split.
const PARTITION_BYTES_MAX: u64 = 10 << 30;

/// The present values.
#[derive(Debug)]
pub struct Live {
    replace_after_seconds: AtomicU32,
    scrub_bytes_per_second: AtomicU64,
    ttl_delay_seconds: AtomicU32,
    ttl_deletes_per_second: AtomicU32,
    index_fill_bytes_per_second: AtomicU64,
    partition_bytes_max: AtomicU64,
    reference_bytes_per_second: AtomicU64,
    throttles: AtomicBool,
    partition_units: AtomicU32,
    metadata: Mutex<Arc<[String]>>,
}

impl Live {
    /// The values of a configuration.
    pub fn new(config: &NodeConfig) -> Live {
        Live {
            replace_after_seconds: config.cluster.replace_after_seconds.into(),
            scrub_bytes_per_second: config.storage.scrub_bytes_per_second.into(),
            ttl_delay_seconds: config.storage.ttl_delay_seconds.into(),
            ttl_deletes_per_second: config.storage.ttl_deletes_per_second.into(),
            index_fill_bytes_per_second: config.storage.index_fill_bytes_per_second.into(),
            partition_bytes_max: partition_bytes_max(config).into(),
            reference_bytes_per_second: reference_bytes_per_second(config).into(),
            throttles: config.admission.throttle.into(),
            partition_units: config.admission.partition_units.into(),
            metadata: Mutex::new(config.cluster.metadata.as_slice().into()),
        }
    }

    /// Takes the values of another configuration.
    pub fn set(&self, config: &NodeConfig) {
        self.replace_after_seconds.store(config.cluster.replace_after_seconds, Ordering::Relaxed);
        self.scrub_bytes_per_second.store(config.storage.scrub_bytes_per_second, Ordering::Relaxed);
        self.ttl_delay_seconds.store(config.storage.ttl_delay_seconds, Ordering::Relaxed);
        self.ttl_deletes_per_second.store(config.storage.ttl_deletes_per_second, Ordering::Relaxed);
        let fill = config.storage.index_fill_bytes_per_second;
        self.index_fill_bytes_per_second.store(fill, Ordering::Relaxed);
        self.partition_bytes_max.store(partition_bytes_max(config), Ordering::Relaxed);
        self.reference_bytes_per_second.store(reference_bytes_per_second(config), Ordering::Relaxed);
        self.throttles.store(config.admission.throttle, Ordering::Relaxed);
        self.partition_units.store(config.admission.partition_units, Ordering::Relaxed);
        *self.metadata.lock().unwrap_or_else(PoisonError::into_inner) =
            config.cluster.metadata.as_slice().into();
    }

    /// How long a node may be down before its copies are made on others.
    pub fn replace_after(&self) -> Duration {
        Duration::from_secs(self.replace_after_seconds.load(Ordering::Relaxed).into())
    }

    /// How fast stored data are read to find damage; 0 if they are not.
    pub fn scrub_bytes_per_second(&self) -> u64 {
        self.scrub_bytes_per_second.load(Ordering::Relaxed)
    }

    /// How long after its time an item is deleted that expires.
    pub fn ttl_delay(&self) -> Duration {
        Duration::from_secs(self.ttl_delay_seconds.load(Ordering::Relaxed).into())
    }

    /// How many items expire in a second on each shard.
    pub fn ttl_deletes_per_second(&self) -> u32 {
        self.ttl_deletes_per_second.load(Ordering::Relaxed)
    }

    /// How fast each shard reads items for new indexes.
    pub fn index_fill_bytes_per_second(&self) -> u64 {
        self.index_fill_bytes_per_second.load(Ordering::Relaxed)
    }

    /// Size at which a partition is split.
    pub fn partition_bytes_max(&self) -> u64 {
        self.partition_bytes_max.load(Ordering::Relaxed)
    }

    /// How fast each shard reads content to compare it with the archive; 0 if there is none.
    pub fn reference_bytes_per_second(&self) -> u64 {
        self.reference_bytes_per_second.load(Ordering::Relaxed)
    }

    /// Whether requests are refused that exceed a limit.
    pub fn throttles(&self) -> bool {
        self.throttles.load(Ordering::Relaxed)
    }

    /// What one partition may take in a second, in write units.
    pub fn partition_units(&self) -> u32 {
        self.partition_units.load(Ordering::Relaxed)
    }

    /// Where metadata servers are; none if the shards that hold the catalogue are.
    pub fn metadata(&self) -> Arc<[String]> {
        self.metadata.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn reference_bytes_per_second(config: &NodeConfig) -> u64 {
    config.archive.as_ref().map_or(0, |archive| archive.reference_bytes_per_second)
}

fn partition_bytes_max(config: &NodeConfig) -> u64 {
    config.storage.partition_bytes_max.unwrap_or(PARTITION_BYTES_MAX)
}
