//! Whether a node keeps an archive, and where.

use evenkeel_objects::StoreSection;
use evenkeel_process::ConfigError;
use evenkeel_process::config::fault;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// Copies that do not lead wait twice as long. Together this stays below the age at which an alarm says that nothing is
/// sent.
const EVERY_SECONDS: RangeInclusive<u32> = 1..=400;
/// One part in this many of the space for the log may wait for the archive.
const BACKLOG_PART: u64 = 4;
/// The least pace at which anything is read in the background.
const BYTES_PER_SECOND_MIN: u64 = 4096;

/// Where the archive is, and how it is kept.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveSection {
    /// The object store.
    pub url: String,
    /// Its options, as `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// Whether the machine may be asked for credentials.
    #[serde(default)]
    pub instance_credentials: bool,
    /// From when on an archive is kept.
    #[serde(default)]
    pub when: When,
    /// How long what was written may wait before it is sent.
    #[serde(default = "every_seconds_default", alias = "interval_seconds")]
    pub every_seconds: u32,
    /// How much of each shard's log may wait while the store is away; 0 for as much as there may be.
    #[serde(default)]
    pub backlog_bytes: u64,
    /// How fast each shard reads content to compare it with the archive.
    #[serde(default = "reference_default", alias = "verify_bytes_per_second")]
    pub reference_bytes_per_second: u64,
}

/// When an archive is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum When {
    /// From the first start on.
    #[default]
    Always,
    /// Once somebody has asked for point-in-time recovery or a backup.
    Asked,
}

fn every_seconds_default() -> u32 {
    300
}

fn reference_default() -> u64 {
    4 << 20
}

impl ArchiveSection {
    /// An archive in this store, kept as usual.
    pub fn new(url: String) -> ArchiveSection {
        ArchiveSection {
            url,
            options: Vec::new(),
            instance_credentials: false,
            when: When::default(),
            every_seconds: every_seconds_default(),
            backlog_bytes: 0,
            reference_bytes_per_second: reference_default(),
        }
    }

    /// The store.
    pub fn store(&self) -> StoreSection {
        let ArchiveSection { url, options, instance_credentials, .. } = self;
        StoreSection {
            url: url.clone(),
            options: options.clone(),
            instance_credentials: *instance_credentials,
        }
    }

    /// How much of the log of each shard may wait for the archive, if the log may take so much.
    pub fn backlog_bytes(&self, wal_bytes_max: u64) -> u64 {
        if self.backlog_bytes == 0 { wal_bytes_max / BACKLOG_PART } else { self.backlog_bytes }
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first value found wrong.
    pub fn check(&self, wal_bytes_max: u64) -> Result<(), ConfigError> {
        if self.when == When::Asked && !self.url.starts_with("file://") {
            // Each node looks for an object once a second until it is there.
            return Err(fault("archive.when", "must be \"always\" unless url names a directory"));
        }
        if !EVERY_SECONDS.contains(&self.every_seconds) {
            let (least, most) = EVERY_SECONDS.into_inner();
            return Err(fault("archive.every_seconds", format!("must be between {least} and {most}")));
        }
        if self.backlog_bytes > wal_bytes_max / BACKLOG_PART {
            return Err(fault("archive.backlog_bytes", "must be at most a quarter of storage.wal_bytes_max"));
        }
        if self.reference_bytes_per_second < BYTES_PER_SECOND_MIN {
            let reason = format!("must be at least {BYTES_PER_SECOND_MIN}");
            return Err(fault("archive.reference_bytes_per_second", reason));
        }
        Ok(())
    }
}
