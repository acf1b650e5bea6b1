//! A table's row, as servers use it. [`codec`] maps it to its stored form.

pub(super) mod codec;

pub use codec::UnknownAttributes;

use super::stretched::TableRegions;
use super::{FIRST_VERSION, TableFeatures, TableSettings};
use crate::ids::TableId;
use crate::key::KeySchema;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;

/// A table's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableStatus {
    /// Its partitions are being created.
    Creating,
    /// Open to requests.
    Active,
    /// Its partitions are being dropped.
    Deleting,
}

impl TableStatus {
    /// DynamoDB's name of the status.
    pub fn name(self) -> &'static str {
        match self {
            TableStatus::Creating => "CREATING",
            TableStatus::Active => "ACTIVE",
            TableStatus::Deleting => "DELETING",
        }
    }

    fn from_name(name: &str) -> Option<TableStatus> {
        [TableStatus::Creating, TableStatus::Active, TableStatus::Deleting]
            .into_iter()
            .find(|s| s.name() == name)
    }
}

/// Provisioned throughput in capacity units per second. On-demand tables have none.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throughput {
    /// Read capacity units.
    pub read_units: u64,
    /// Write capacity units.
    pub write_units: u64,
}

impl From<&ArchivedThroughput> for Throughput {
    fn from(archived: &ArchivedThroughput) -> Throughput {
        Throughput { read_units: archived.read_units.into(), write_units: archived.write_units.into() }
    }
}

/// A table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableRow {
    /// Its id. A table recreated under the same name gets a new one.
    #[doc(hidden)]
    pub id: TableId,
    /// Its name.
    pub name: String,
    /// Its key schema.
    pub schema: KeySchema,
    /// Its lifecycle state.
    pub status: TableStatus,
    /// Increases with every change that must reach its partitions.
    #[doc(hidden)]
    pub version: u64,
    /// Milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Provisioned throughput; `None` for on-demand.
    pub throughput: Option<Throughput>,
    /// When the table was last switched to on demand, in milliseconds since the Unix epoch.
    pub on_demand_since_ms: Option<u64>,
    /// Whether DeleteTable is refused.
    pub deletion_protection: bool,
    /// The tags that users have set: values by key.
    pub tags: BTreeMap<String, String>,
    /// Its regions in a stretched cluster.
    #[doc(hidden)]
    pub regions: TableRegions,
    /// Other settings.
    #[doc(hidden)]
    pub settings: TableSettings,
    /// Whether one of its partitions was ever split. Only then the ids of its partitions are not consecutive.
    #[doc(hidden)]
    pub is_split: bool,
    /// Its indexes, stream and TTL.
    #[doc(hidden)]
    pub features: TableFeatures,
    /// What a later release has stored in the row.
    #[doc(hidden)]
    pub unknown: UnknownAttributes,
}

impl TableRow {
    /// The names of its local, global and vector indexes, including those that are being built or deleted.
    pub fn index_names(&self) -> impl Iterator<Item = &str> {
        let local = self.features.local.iter().map(|index| index.name.as_str());
        local.chain(self.features.global.iter().map(|index| index.name.as_str()))
    }

    /// What its stream records, if it is enabled.
    pub fn stream_view(&self) -> Option<super::features::StreamView> {
        self.features.stream.filter(|stream| stream.is_on).map(|stream| stream.view)
    }

    /// The attribute that holds its items' expiry time, if TTL is enabled.
    pub fn ttl_attribute(&self) -> Option<&str> {
        self.features.expiry.as_ref().map(|expiry| expiry.attribute.as_str())
    }
}

#[doc(hidden)]
impl TableRow {
    /// An active table with default settings.
    #[doc(hidden)]
    pub fn new(id: TableId, name: impl Into<String>, schema: KeySchema) -> TableRow {
        TableRow {
            id,
            name: name.into(),
            schema,
            status: TableStatus::Active,
            version: FIRST_VERSION,
            created_ms: 0,
            throughput: None,
            on_demand_since_ms: None,
            deletion_protection: false,
            tags: BTreeMap::new(),
            regions: TableRegions::default(),
            settings: TableSettings::default(),
            is_split: false,
            features: TableFeatures::default(),
            unknown: UnknownAttributes::default(),
        }
    }
}
