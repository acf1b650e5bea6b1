//! A node's reloadable settings, as its shards read them.

use crate::RegionSettings;
use crate::gateway::RegionBuffers;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

/// The values of the reloadable configuration keys.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// `cluster.replace_after_seconds`.
    pub replace_after_seconds: u32,
    /// `cluster.remove_after_seconds`; 0 if it is not set.
    pub remove_after_seconds: u32,
    /// `storage.scrub_bytes_per_second`.
    pub scrub_bytes_per_second: u64,
    /// `storage.snapshot_bytes_per_second`.
    pub snapshot_bytes_per_second: u64,
    /// `storage.ttl_delay_seconds`.
    pub ttl_delay_seconds: u32,
    /// `storage.ttl_deletes_per_second`.
    pub ttl_deletes_per_second: u32,
    /// `storage.index_backfill_bytes_per_second`.
    pub index_backfill_bytes_per_second: u64,
    /// `storage.partition_bytes_max`.
    pub partition_bytes_max: u64,
    /// `archive.verify_bytes_per_second`.
    pub verify_bytes_per_second: u64,
    /// The section `regions`.
    pub regions: RegionSettings,
    /// `admission.throttle`.
    pub throttle: bool,
    /// `admission.partition_units`.
    pub partition_units: u32,
    /// `cluster.metadata`.
    pub metadata: Vec<String>,
}

/// The present values.
#[derive(Debug, Default)]
pub struct LiveSettings {
    replace_after_seconds: AtomicU32,
    remove_after_seconds: AtomicU32,
    scrub_bytes_per_second: AtomicU64,
    snapshot_bytes_per_second: AtomicU64,
    ttl_delay_seconds: AtomicU32,
    ttl_deletes_per_second: AtomicU32,
    index_backfill_bytes_per_second: AtomicU64,
    partition_bytes_max: AtomicU64,
    verify_bytes_per_second: AtomicU64,
    regions: RwLock<RegionSettings>,
    region_buffers: OnceLock<RegionBuffers>,
    throttles: AtomicBool,
    partition_units: AtomicU32,
    metadata: Mutex<Arc<[String]>>,
}

impl LiveSettings {
    pub(crate) fn new(settings: &Settings) -> LiveSettings {
        let live = LiveSettings::default();
        live.set(settings);
        live
    }

    pub fn set(&self, settings: &Settings) {
        self.replace_after_seconds.store(settings.replace_after_seconds, Ordering::Relaxed);
        self.remove_after_seconds.store(settings.remove_after_seconds, Ordering::Relaxed);
        self.scrub_bytes_per_second.store(settings.scrub_bytes_per_second, Ordering::Relaxed);
        self.snapshot_bytes_per_second.store(settings.snapshot_bytes_per_second, Ordering::Relaxed);
        self.ttl_delay_seconds.store(settings.ttl_delay_seconds, Ordering::Relaxed);
        self.ttl_deletes_per_second.store(settings.ttl_deletes_per_second, Ordering::Relaxed);
        self.index_backfill_bytes_per_second
            .store(settings.index_backfill_bytes_per_second, Ordering::Relaxed);
        self.partition_bytes_max.store(settings.partition_bytes_max, Ordering::Relaxed);
        self.verify_bytes_per_second.store(settings.verify_bytes_per_second, Ordering::Relaxed);
        *self.regions.write().unwrap_or_else(PoisonError::into_inner) = settings.regions;
        self.throttles.store(settings.throttle, Ordering::Relaxed);
        self.partition_units.store(settings.partition_units, Ordering::Relaxed);
        *self.metadata.lock().unwrap_or_else(PoisonError::into_inner) = settings.metadata.as_slice().into();
    }

    /// How long a node may be down before its replicas are recreated elsewhere.
    pub fn replace_after(&self) -> Duration {
        Duration::from_secs(self.replace_after_seconds.load(Ordering::Relaxed).into())
    }

    /// How long a node may be down before it is removed, if dead nodes are removed at all.
    pub fn remove_after(&self) -> Option<Duration> {
        let seconds = self.remove_after_seconds.load(Ordering::Relaxed);
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    /// The scrub's read rate per shard; 0 if disabled, `DEFAULT_RATE` if not configured.
    pub fn scrub_bytes_per_second(&self) -> u64 {
        self.scrub_bytes_per_second.load(Ordering::Relaxed)
    }

    /// The rate limit of each shard's snapshot transfers; 0 for none.
    pub fn snapshot_bytes_per_second(&self) -> u64 {
        self.snapshot_bytes_per_second.load(Ordering::Relaxed)
    }

    /// Delay between an item's expiry and its deletion.
    pub fn ttl_delay(&self) -> Duration {
        Duration::from_secs(self.ttl_delay_seconds.load(Ordering::Relaxed).into())
    }

    /// Maximum TTL deletions per second and shard.
    pub fn ttl_deletes_per_second(&self) -> u32 {
        self.ttl_deletes_per_second.load(Ordering::Relaxed)
    }

    /// Index backfill read rate per shard; `DEFAULT_RATE` if not configured.
    pub fn index_backfill_bytes_per_second(&self) -> u64 {
        self.index_backfill_bytes_per_second.load(Ordering::Relaxed)
    }

    /// Size at which a partition is split.
    pub fn partition_bytes_max(&self) -> u64 {
        self.partition_bytes_max.load(Ordering::Relaxed)
    }

    /// How fast each shard reads content to compare it with the archive; 0 if there is none.
    pub fn verify_bytes_per_second(&self) -> u64 {
        self.verify_bytes_per_second.load(Ordering::Relaxed)
    }

    /// The limits of replication between regions.
    pub fn regions(&self) -> RegionSettings {
        *self.regions.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sizes the buffers for other regions, before the shards start.
    pub fn size_region_buffers(&self, buffers: RegionBuffers) {
        self.region_buffers.set(buffers).expect("buffers are sized once");
    }

    pub(crate) fn region_buffers(&self) -> RegionBuffers {
        self.region_buffers.get().copied().unwrap_or(RegionBuffers::MAX)
    }

    /// Whether requests over a limit are throttled.
    pub fn throttles(&self) -> bool {
        self.throttles.load(Ordering::Relaxed)
    }

    /// Throughput limit per partition, in write units per second.
    pub fn partition_units(&self) -> u32 {
        self.partition_units.load(Ordering::Relaxed)
    }

    /// The metadata servers' addresses; empty if the nodes serve look-ups.
    pub fn metadata(&self) -> Arc<[String]> {
        self.metadata.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
