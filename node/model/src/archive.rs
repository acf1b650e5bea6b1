//! Archive types: restore sources, backups, and backup and job ids.
//!
//! The object store layout is not defined in this crate.

use crate::catalogue::{Reader, RowError, TableRow, integer, map, text};
use crate::ids::{ClusterId, PartitionId, TableId};
use crate::item::{ItemView, encode_item};
use crate::time::Timestamp;
use crate::value::{Attribute, AttributeValue, Attributes};
use rkyv::{Archive, Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Archived content: one partition as of a time.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    /// The cluster.
    pub cluster: ClusterId,
    /// The table.
    pub table: TableId,
    /// The partition, which may be gone.
    pub partition: PartitionId,
    /// The time, or [`Source::NEWEST`].
    pub time: Timestamp,
}

/// A range of keys, and where its content is.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Inclusive lower bound of the encoded keys.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
    /// Its content. The source may have held more than the range.
    pub source: Source,
}

/// The id of a backup, export or import: its request time and a random number. The text form, also used in ARNs, is
/// `01489602797149-73d8d5bc` and sorts by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId {
    /// Milliseconds since the Unix epoch.
    pub ms: u64,
    /// Distinguishes ids of the same millisecond.
    pub random: u32,
}

/// An invalid backup, export or import id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not of the form 01489602797149-73d8d5bc")]
pub struct JobIdError(pub String);

/// What triggered a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupKind {
    /// A user request.
    User,
    /// The deletion of its table.
    System,
}

/// Backup metadata. Its parts refer to content in the archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// Its id in ARNs.
    pub id: JobId,
    /// The name that its owner gave it.
    pub name: String,
    /// What triggered it.
    pub kind: BackupKind,
    /// The table's row of the catalogue at that time, as a stored item.
    pub table: Vec<u8>,
    /// All parts are as of this time.
    pub time: Timestamp,
    /// Approximate item count.
    pub items: u64,
    /// Approximate size by DynamoDB's rules.
    pub bytes: u64,
    /// Expiry, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// The parts, in the order of their keys. Together they hold all keys.
    pub parts: Vec<Part>,
}

impl Source {
    /// Sentinel for the latest archived time.
    pub const NEWEST: Timestamp = Timestamp(u64::MAX);

    pub(crate) fn to_value(self) -> AttributeValue {
        map([
            ("cluster", AttributeValue::B(self.cluster.0.to_be_bytes().to_vec())),
            ("table", integer(self.table.0)),
            ("partition", integer(self.partition.0)),
            ("time", integer(self.time.0)),
        ])
    }

    /// Reads a row's `source` map.
    pub(crate) fn from_row(row: &Reader<'_>) -> Result<Source, RowError> {
        let source = row.map("source")?.ok_or(RowError { attribute: "source" })?;
        let row = Reader::new(&source);
        let cluster = row.binary("cluster")?.try_into().map_err(|_| RowError { attribute: "cluster" })?;
        Ok(Source {
            cluster: ClusterId(u128::from_be_bytes(cluster)),
            table: TableId(row.integer("table")?),
            partition: PartitionId(row.integer("partition")?),
            time: Timestamp(row.integer("time")?),
        })
    }
}

impl Part {
    fn to_value(&self) -> AttributeValue {
        let upper = self.upper.clone().map(|upper| ("upper", AttributeValue::B(upper)));
        let always = [("lower", AttributeValue::B(self.lower.clone())), ("source", self.source.to_value())];
        map(always.into_iter().chain(upper))
    }

    fn from_row(row: Reader<'_>) -> Result<Part, RowError> {
        Ok(Part {
            lower: row.binary("lower")?,
            upper: row.has("upper").then(|| row.binary("upper")).transpose()?,
            source: Source::from_row(&row)?,
        })
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:014}-{:08x}", self.ms, self.random)
    }
}

impl FromStr for JobId {
    type Err = JobIdError;

    fn from_str(text: &str) -> Result<JobId, JobIdError> {
        let read = || {
            let (ms, random) = text.split_once('-')?;
            Some(JobId { ms: ms.parse().ok()?, random: u32::from_str_radix(random, 16).ok()? })
        };
        // Accept only the canonical form.
        read().filter(|id| id.to_string() == text).ok_or_else(|| JobIdError(text.to_owned()))
    }
}

impl BackupKind {
    /// Its name in DynamoDB's API.
    pub fn name(self) -> &'static str {
        match self {
            BackupKind::User => "USER",
            BackupKind::System => "SYSTEM",
        }
    }

    fn from_name(name: &str) -> Option<BackupKind> {
        [BackupKind::User, BackupKind::System].into_iter().find(|kind| kind.name() == name)
    }
}

impl Backup {
    /// The attribute of [`Backup::table`] that lists the rows of the table's global indexes, which hold their capacity.
    #[doc(hidden)]
    pub const INDEX_TABLES: &'static str = "index_tables";

    /// Encodes [`Backup::table`].
    #[doc(hidden)]
    pub fn encode_table(table: &TableRow, indexes: &[TableRow]) -> Vec<u8> {
        let rows = indexes.iter().map(|row| AttributeValue::B(encode_item(&row.to_attributes())));
        let mut attributes = table.to_attributes().into_vec();
        attributes.push(Attribute {
            name: Backup::INDEX_TABLES.to_owned(),
            value: AttributeValue::L(rows.collect()),
        });
        encode_item(&Attributes::new(attributes))
    }

    /// Encodes the backup as a stored item. Readers ignore unknown attributes.
    pub fn encode(&self) -> Vec<u8> {
        let mut pairs = vec![
            ("id", text(&self.id.to_string())),
            ("name", text(&self.name)),
            ("kind", text(self.kind.name())),
            ("table", AttributeValue::B(self.table.clone())),
            ("time", integer(self.time.0)),
            ("items", integer(self.items)),
            ("bytes", integer(self.bytes)),
            ("parts", AttributeValue::L(self.parts.iter().map(Part::to_value).collect())),
        ];
        pairs.extend(self.expires_ms.map(|expires_ms| ("expires_ms", integer(expires_ms))));
        encode_item(&pairs.into_iter().collect::<Attributes>())
    }

    /// Decodes a backup. It may exceed the item size limit.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed; `backup` if this is no item.
    pub fn decode(item: &[u8]) -> Result<Backup, RowError> {
        let view = ItemView::parse(item).map_err(|_| RowError { attribute: "backup" })?;
        let attributes = view.to_attributes();
        let row = Reader::new(&attributes);
        Ok(Backup {
            id: row.text("id")?.parse().map_err(|_| RowError { attribute: "id" })?,
            name: row.text("name")?,
            kind: BackupKind::from_name(&row.text("kind")?).ok_or(RowError { attribute: "kind" })?,
            table: row.binary("table")?,
            time: Timestamp(row.integer("time")?),
            items: row.integer("items")?,
            bytes: row.integer("bytes")?,
            expires_ms: row.integer_if_any("expires_ms")?,
            parts: row.maps("parts", Part::from_row)?,
        })
    }
}

crate::from_archived!(ArchivedSource as Source, ArchivedPart as Part);

#[cfg(test)]
mod tests {
    use super::*;

    fn backup() -> Backup {
        let source = |partition| Source {
            cluster: ClusterId(0x21 << 120),
            table: TableId(7),
            partition: PartitionId(partition),
            time: Source::NEWEST,
        };
        Backup {
            id: JobId { ms: 1_489_602_797_149, random: 0x73d8_d5bc },
            name: "before the move".to_owned(),
            kind: BackupKind::System,
            table: b"row".to_vec(),
            time: Timestamp(5 << 60),
            items: 3,
            bytes: 4,
            expires_ms: Some(9),
            parts: vec![
                Part { lower: Vec::new(), upper: Some(vec![8]), source: source(1) },
                Part { lower: vec![8], upper: None, source: source(2) },
            ],
        }
    }

    #[test]
    fn a_backup_round_trips_even_above_the_item_size_limit() {
        let small = Backup { kind: BackupKind::User, expires_ms: None, ..backup() };
        let large = Backup { parts: vec![backup().parts[0].clone(); 10_000], ..backup() };
        for backup in [backup(), small, large] {
            assert_eq!(Backup::decode(&backup.encode()), Ok(backup));
        }
        assert_eq!(Backup::decode(b"no item"), Err(RowError { attribute: "backup" }));
        let empty = encode_item(&Attributes::default());
        assert_eq!(Backup::decode(&empty), Err(RowError { attribute: "id" }));
    }

    #[test]
    fn job_ids_are_canonical_and_sort_by_time() {
        let id = backup().id;
        assert_eq!(id.to_string(), "01489602797149-73d8d5bc");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert!(id.to_string() < JobId { ms: id.ms + 1, random: 0 }.to_string());
        for text in ["", "-", "1489602797149-73d8d5bc", "01489602797149-73D8D5BC", "01489602797149-+3d8d5bc"]
        {
            assert_eq!(text.parse::<JobId>(), Err(JobIdError(text.to_owned())));
        }
    }
}
