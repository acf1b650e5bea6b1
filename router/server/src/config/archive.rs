//! Where a router finds the archive, and the buckets of exports and imports.

use evenkeel_objects::StoreSection;
use evenkeel_process::ConfigError;
use evenkeel_process::config::fault;
use serde::{Deserialize, Serialize};

const BUCKET: &str = "{bucket}";

/// The archive of the cluster, and what else is kept in object stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveSection {
    pub url: String,
    /// Its options, as `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    #[serde(default)]
    pub instance_credentials: bool,
    /// Where buckets are, with `{bucket}` for the name of each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buckets: Option<String>,
}

impl ArchiveSection {
    pub fn store(&self) -> StoreSection {
        self.store_at(self.url.clone())
    }

    /// The store for a bucket, if buckets are configured.
    pub fn bucket(&self, name: &str) -> Option<StoreSection> {
        let url = self.buckets.as_ref()?.replace(BUCKET, name);
        Some(self.store_at(url))
    }

    fn store_at(&self, url: String) -> StoreSection {
        let ArchiveSection { options, instance_credentials, .. } = self;
        StoreSection { url, options: options.clone(), instance_credentials: *instance_credentials }
    }

    /// Checks every value.
    ///
    /// # Errors
    /// Buckets that would all be the same place.
    pub fn check(&self) -> Result<(), ConfigError> {
        match &self.buckets {
            Some(buckets) if !buckets.contains(BUCKET) => {
                Err(fault("archive.buckets", "must contain the placeholder {bucket}"))
            }
            _ => Ok(()),
        }
    }
}
