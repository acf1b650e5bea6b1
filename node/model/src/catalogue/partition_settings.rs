//! The table settings that partitions need, and their propagation progress.
//!
//! All replicas must behave alike, so each group receives the settings through its own log. The higher version wins.

use super::reader::RowError;
use super::{Rates, Reader, TableFeatures, TableRow, Throughput, integer, row_key, text};
use crate::ids::TableId;
use crate::key::{KeyValue, collection_prefix};
use crate::value::Attributes;
use rkyv::{Archive, Deserialize, Serialize};

const SETTINGS_ACK: &str = "told";

/// The version of a new table's row, and of rows that earlier programs wrote without one.
pub const FIRST_VERSION: u64 = 1;

/// The table settings that affect partitions.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionSettings {
    /// The table row's version; 0 if the partition has received no settings.
    pub version: u64,
    /// Provisioned throughput of the whole table; `None` for on-demand.
    pub throughput: Option<Throughput>,
    /// The owner's on-demand throughput limit.
    pub on_demand_max: Rates,
}

/// The settings version that all of a table's partitions have received. Absent until they have the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingsAckRow {
    /// The table.
    pub table: TableId,
    /// The version.
    pub version: u64,
}

impl PartitionSettings {
    /// Applies newer settings and ignores older ones.
    pub fn renew(&mut self, other: PartitionSettings) {
        if other.version > self.version {
            *self = other;
        }
    }
}

#[doc(hidden)]
impl TableRow {
    /// The settings to send to its partitions.
    pub fn for_partitions(&self) -> PartitionSettings {
        let version = self.version;
        let throughput = self.throughput;
        PartitionSettings { version, throughput, on_demand_max: self.settings.on_demand_max }
    }

    /// Bumps the row's version if the partition settings differ from `before` or the features from `were`. Returns
    /// whether it did.
    pub fn count_change(&mut self, before: PartitionSettings, were: &TableFeatures, now_ms: u64) -> bool {
        let has_new_features = TableFeatures { told: were.told, ..self.features.clone() } != *were;
        let is_changed = has_new_features || self.for_partitions() != before;
        if is_changed {
            // Time-based, so that a catalogue that lost its last writes never reuses a version.
            self.version = now_ms.max(self.version + 1);
        }
        if has_new_features {
            self.features.version = self.version;
        }
        is_changed
    }
}

/// Key of a table's settings propagation row.
pub fn told_key(table: TableId) -> Vec<u8> {
    row_key(SETTINGS_ACK, &sort_key(table))
}

/// The common prefix of the keys of all such rows.
pub fn told_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(SETTINGS_ACK.to_owned()))
}

fn sort_key(table: TableId) -> String {
    format!("{:020}", table.0)
}

impl SettingsAckRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let pairs = [
            ("pk", text(SETTINGS_ACK)),
            ("sk", text(&sort_key(self.table))),
            ("table", integer(self.table.0)),
            ("version", integer(self.version)),
        ];
        pairs.into_iter().collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<SettingsAckRow, RowError> {
        let row = Reader::new(attributes);
        Ok(SettingsAckRow { table: TableId(row.integer("table")?), version: row.integer("version")? })
    }
}

crate::from_archived!(ArchivedPartitionSettings as PartitionSettings);

#[cfg(test)]
mod tests {
    use super::super::features::Expiry;
    use super::super::tests::table;
    use super::*;

    #[test]
    fn only_newer_settings_count() {
        let settings = |version, read_units| PartitionSettings {
            version,
            throughput: Some(Throughput { read_units, write_units: 1 }),
            ..PartitionSettings::default()
        };
        let mut known = PartitionSettings::default();
        for (told, expected) in [
            (settings(3, 30), settings(3, 30)),
            (settings(2, 20), settings(3, 30)),
            (settings(3, 31), settings(3, 30)),
            (settings(4, 40), settings(4, 40)),
        ] {
            known.renew(told);
            assert_eq!(known, expected);
        }
    }

    #[test]
    fn only_partition_settings_bump_the_version() {
        let mut row = table();
        let none = TableFeatures::default();
        let before = row.for_partitions();
        row.deletion_protection = !row.deletion_protection;
        assert!(!row.count_change(before, &none, 9));
        assert_eq!(row.version, FIRST_VERSION);
        row.throughput = None;
        assert!(row.count_change(before, &none, 9));
        assert_eq!(row.version, 9);
        let before = row.for_partitions();
        row.settings.on_demand_max.read_units = Some(7);
        assert!(row.count_change(before, &none, 5), "the clock may go back");
        assert_eq!((row.for_partitions().version, row.features.version), (10, 0));
        let before = row.for_partitions();
        row.features.expiry = Some(Expiry { attribute: "until".into() });
        assert!(row.count_change(before, &none, 20));
        assert_eq!((row.version, row.features.version), (20, 20));
        let before = row.for_partitions();
        let were = row.features.clone();
        row.features.told = 20;
        assert!(!row.count_change(before, &were, 30), "who knows them is of no interest to partitions");
    }

    #[test]
    fn a_settings_ack_round_trips_through_its_item() {
        let row = SettingsAckRow { table: TableId(7), version: 1 << 50 };
        assert_eq!(SettingsAckRow::from_attributes(&row.to_attributes()), Ok(row));
        assert!(told_key(row.table).starts_with(&told_prefix()));
        let schema = super::super::schema();
        assert_eq!(crate::key::encode_item_key(&schema, &row.to_attributes()), Some(told_key(row.table)));
    }
}
