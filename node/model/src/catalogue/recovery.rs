//! Point-in-time recovery settings, and the sources of partitions being restored.
//!
//! These are separate rows because versions that predate archives drop unknown attributes when they rewrite a table or
//! partition row.

use super::reader::RowError;
use super::{Reader, integer, row_key, text};
use crate::archive::Source;
use crate::ids::{PartitionId, TableId};
use crate::key::{KeyValue, collection_prefix};
use crate::value::Attributes;

const RECOVERY: &str = "recovery";
const ORIGIN: &str = "origin";

/// Point-in-time recovery of a table; there is none while it is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryRow {
    /// The table.
    pub table: TableId,
    /// The recovery window, in days.
    pub days: u16,
    /// When it became restorable, in Unix milliseconds; `None` until all partitions are archived.
    pub since_ms: Option<u64>,
}

/// The source of a partition being restored. Deleted once the table is ACTIVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginRow {
    /// The partition.
    pub partition: PartitionId,
    /// Its initial content.
    pub source: Source,
}

/// Key of a table's point-in-time recovery row.
pub fn recovery_key(table: TableId) -> Vec<u8> {
    row_key(RECOVERY, &number(table.0))
}

/// The common prefix of the keys of these rows, which sort by table.
pub fn recoveries_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(RECOVERY.to_owned()))
}

/// Key of a partition's restore source row.
pub fn origin_key(partition: PartitionId) -> Vec<u8> {
    row_key(ORIGIN, &number(partition.0))
}

/// The common prefix of the keys of these rows, which sort by partition.
pub fn origins_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(ORIGIN.to_owned()))
}

fn number(id: u64) -> String {
    format!("{id:020}")
}

impl RecoveryRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let always = [
            ("pk", text(RECOVERY)),
            ("sk", text(&number(self.table.0))),
            ("table", integer(self.table.0)),
            ("days", integer(self.days.into())),
        ];
        let since = self.since_ms.map(|since_ms| ("since_ms", integer(since_ms)));
        always.into_iter().chain(since).collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<RecoveryRow, RowError> {
        let row = Reader::new(attributes);
        Ok(RecoveryRow {
            table: TableId(row.integer("table")?),
            days: row.integer("days")?,
            since_ms: row.integer_if_any("since_ms")?,
        })
    }
}

impl OriginRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let pairs = [
            ("pk", text(ORIGIN)),
            ("sk", text(&number(self.partition.0))),
            ("partition", integer(self.partition.0)),
            ("source", self.source.to_value()),
        ];
        pairs.into_iter().collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<OriginRow, RowError> {
        let row = Reader::new(attributes);
        Ok(OriginRow { partition: PartitionId(row.integer("partition")?), source: Source::from_row(&row)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ClusterId;
    use crate::key::encode_item_key;
    use crate::time::Timestamp;

    #[test]
    fn archive_rows_round_trip_and_have_their_prefixes() {
        let schema = super::super::schema();
        for since_ms in [None, Some(1 << 50)] {
            let row = RecoveryRow { table: TableId(7), days: 35, since_ms };
            assert_eq!(RecoveryRow::from_attributes(&row.to_attributes()), Ok(row));
            assert_eq!(encode_item_key(&schema, &row.to_attributes()), Some(recovery_key(row.table)));
            assert!(recovery_key(row.table).starts_with(&recoveries_prefix()));
        }
        let cluster = ClusterId(u128::MAX);
        let table = TableId(5);
        let source = Source { cluster, table, partition: PartitionId(6), time: Timestamp(u64::MAX) };
        let row = OriginRow { partition: PartitionId(9), source };
        assert_eq!(OriginRow::from_attributes(&row.to_attributes()), Ok(row));
        assert_eq!(encode_item_key(&schema, &row.to_attributes()), Some(origin_key(row.partition)));
        assert!(origin_key(row.partition).starts_with(&origins_prefix()));
    }
}
