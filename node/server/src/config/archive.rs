//! A node's archive configuration.

use evenkeel_objects::StoreSection;
use evenkeel_process::ConfigError;
use evenkeel_process::config::fault;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// Followers wait twice as long. The total stays below the threshold of the archive lag alarm.
const INTERVAL_SECONDS: RangeInclusive<u32> = 1..=400;
/// At most 1/N of the WAL space may be retained for the archive.
const BACKLOG_DIVISOR: u64 = 4;
/// Minimum background read rate.
const BYTES_PER_SECOND_MIN: u64 = 4096;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveSection {
    /// The object store.
    pub url: String,
    /// Its options, as `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// Whether instance credentials may be used.
    #[serde(default)]
    pub instance_credentials: bool,
    #[serde(default)]
    pub when: ArchiveMode,
    /// Maximum delay between a write and its upload.
    #[serde(default = "interval_seconds_default")]
    pub interval_seconds: u32,
    /// WAL bytes retained per shard during a store outage; 0 for the maximum.
    #[serde(default)]
    pub backlog_bytes: u64,
    /// How fast each shard reads content to compare it with the archive.
    #[serde(default = "verify_default")]
    pub verify_bytes_per_second: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ArchiveMode {
    /// From the first start on.
    #[default]
    Always,
    /// With the first request for point-in-time recovery or a backup.
    Asked,
}

fn interval_seconds_default() -> u32 {
    300
}

fn verify_default() -> u64 {
    4 << 20
}

impl ArchiveSection {
    /// An archive in this store, with default settings.
    pub fn new(url: String) -> ArchiveSection {
        ArchiveSection {
            url,
            options: Vec::new(),
            instance_credentials: false,
            when: ArchiveMode::default(),
            interval_seconds: interval_seconds_default(),
            backlog_bytes: 0,
            verify_bytes_per_second: verify_default(),
        }
    }

    pub fn store(&self) -> StoreSection {
        let ArchiveSection { url, options, instance_credentials, .. } = self;
        StoreSection {
            url: url.clone(),
            options: options.clone(),
            instance_credentials: *instance_credentials,
        }
    }

    /// WAL bytes that a shard may retain for the archive, given its WAL limit.
    pub fn backlog_bytes(&self, wal_bytes_max: u64) -> u64 {
        if self.backlog_bytes == 0 { wal_bytes_max / BACKLOG_DIVISOR } else { self.backlog_bytes }
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first value found wrong.
    pub fn check(&self, wal_bytes_max: u64) -> Result<(), ConfigError> {
        if self.when == ArchiveMode::Asked && !self.url.starts_with("file://") {
            // Each node would poll for an object once per second until it exists.
            return Err(fault("archive.when", "must be \"always\" unless url names a directory"));
        }
        if !INTERVAL_SECONDS.contains(&self.interval_seconds) {
            let (least, most) = INTERVAL_SECONDS.into_inner();
            return Err(fault("archive.interval_seconds", format!("must be between {least} and {most}")));
        }
        if self.backlog_bytes > wal_bytes_max / BACKLOG_DIVISOR {
            return Err(fault("archive.backlog_bytes", "must be at most a quarter of storage.wal_bytes_max"));
        }
        if self.verify_bytes_per_second < BYTES_PER_SECOND_MIN {
            let reason = format!("must be at least {BYTES_PER_SECOND_MIN}");
            return Err(fault("archive.verify_bytes_per_second", reason));
        }
        Ok(())
    }
}
