//! The `[regions]` section: limits of the replication of global tables.

use evenkeel_node_service::RegionSettings;
use evenkeel_process::ConfigError;
use evenkeel_process::config::fault;
use serde::{Deserialize, Serialize};

/// Limits of the replication of global tables.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RegionsSection {
    /// A larger backlog of one partition for one region is replaced by a resync.
    pub backlog_bytes_max: u64,
    /// An older backlog is replaced by a resync.
    pub backlog_seconds_max: u64,
    /// Read rate of resyncs and requested comparisons, per shard and remote region.
    pub resync_bytes_per_second: u64,
    /// Read rate of continuous verification, per shard and remote region; 0 disables it.
    pub verify_bytes_per_second: u64,
    /// Pause between two comparisons of a partition with another region.
    pub verify_interval_seconds: u64,
}

impl Default for RegionsSection {
    fn default() -> Self {
        let settings = RegionSettings::default();
        RegionsSection {
            backlog_bytes_max: settings.backlog_bytes_max,
            backlog_seconds_max: settings.backlog_ms_max / 1000,
            resync_bytes_per_second: settings.resync_bytes_per_second,
            verify_bytes_per_second: settings.verify_bytes_per_second,
            verify_interval_seconds: settings.verify_interval_ms / 1000,
        }
    }
}

impl RegionsSection {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let minimums = [
            ("regions.backlog_bytes_max", self.backlog_bytes_max, 65536),
            ("regions.backlog_seconds_max", self.backlog_seconds_max, 5),
            ("regions.resync_bytes_per_second", self.resync_bytes_per_second, 65536),
            ("regions.verify_interval_seconds", self.verify_interval_seconds, 1),
        ];
        if let Some((key, _, minimum)) = minimums.into_iter().find(|(_, value, minimum)| value < minimum) {
            return Err(fault(key, format!("must be at least {minimum}")));
        }
        if (1..4096).contains(&self.verify_bytes_per_second) {
            return Err(fault("regions.verify_bytes_per_second", "must be 0 or at least 4096"));
        }
        Ok(())
    }

    pub(crate) fn settings(&self) -> RegionSettings {
        RegionSettings {
            backlog_bytes_max: self.backlog_bytes_max,
            backlog_ms_max: self.backlog_seconds_max.saturating_mul(1000),
            resync_bytes_per_second: self.resync_bytes_per_second,
            verify_bytes_per_second: self.verify_bytes_per_second,
            verify_interval_ms: self.verify_interval_seconds.saturating_mul(1000),
            ..RegionSettings::default()
        }
    }
}
