//! Retired streams: those that were replaced, or whose table was deleted. They stay readable for a day.
//!
//! They are security rows, because nodes and routers authorize reads by them. `TIME` is the stream's creation time.
//!
//! | row name | content |
//! |---|---|
//! | `stream/TABLE/TIME` | a [`RetiredStream`] |
//! | `table/ID/stream/TIME/…` | the stream's tags and, once it is retired, its policies |
//!
//! The partitions of a deleted table keep the records. They belong to a hidden table with the same id, its *remnant*.

use super::features::Stream;
use super::{SecurityRow, TableFeatures, TableRow, table_security_name, tables_prefix};
use crate::ids::TableId;
use crate::item::{ItemView, encode_item};
use crate::key::{KeyValue, decode_key};
use crate::limits::STREAM_KEPT_MS;

/// The start of the row names of all retired streams.
pub const RETIRED_PREFIX: &str = "stream/";
/// The setting that holds a stream's tags.
pub const TAGS_SETTING: &str = "tags";
/// Separates the name and the id in a remnant's name. No index name has a `#`.
const REMNANT_INFIX: &str = ":#deleted-";

/// A stream that is no longer the latest one of an existing table.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetiredStream {
    /// The id, name and key schema of its table, with this stream as the only feature.
    pub table: TableRow,
    /// The stream, which is disabled.
    pub stream: Stream,
    /// When it was retired, in Unix milliseconds.
    pub retired_ms: u64,
}

impl RetiredStream {
    /// Retires a stream of this table.
    pub fn new(table: &TableRow, stream: Stream, retired_ms: u64) -> RetiredStream {
        let stream = Stream { is_on: false, ..stream };
        let version = table.version;
        let features =
            TableFeatures { version, told: version, stream: Some(stream), ..TableFeatures::default() };
        let table =
            TableRow { version, features, ..TableRow::new(table.id, &table.name, table.schema.clone()) };
        RetiredStream { table, stream, retired_ms }
    }

    /// Its catalogue row.
    pub fn to_row(&self) -> SecurityRow {
        let name = format!("{}{:020}", retired_prefix(&self.table.name), self.stream.made_ms);
        SecurityRow { name, revision: self.retired_ms, value: encode_item(&self.table.to_attributes()) }
    }

    /// Decodes a row under [`RETIRED_PREFIX`].
    pub fn from_row(row: &SecurityRow) -> Option<RetiredStream> {
        let table = TableRow::from_attributes(&ItemView::check(&row.value).ok()?.to_attributes()).ok()?;
        Some(RetiredStream { stream: table.features.stream?, table, retired_ms: row.revision })
    }

    /// When it ceases to be readable, in Unix milliseconds.
    pub fn expires_ms(&self) -> u64 {
        self.retired_ms.saturating_add(STREAM_KEPT_MS)
    }
}

/// The start of the row names of the retired streams of all tables that had this name.
pub fn retired_prefix(table: &str) -> String {
    format!("{RETIRED_PREFIX}{table}/")
}

/// The name of a stream's setting.
pub fn stream_security_name(table: TableId, made_ms: u64, part: &str) -> String {
    table_security_name(table, &format!("stream/{made_ms}/{part}"))
}

/// The stream's creation time and the part in the name of a stream's setting.
pub fn split_stream_security_name(name: &str) -> Option<(u64, &str)> {
    let (_, part) = super::split_table_security_name(name)?;
    let (made_ms, part) = part.strip_prefix("stream/")?.split_once('/')?;
    Some((made_ms.parse().ok()?, part))
}

/// The name of a deleted table's remnant.
pub fn remnant_name(table: &TableRow) -> String {
    format!("{}{REMNANT_INFIX}{}", table.name, table.id.0)
}

/// The name of the deleted table, if this is the name of a remnant.
pub fn remnant_of(name: &str) -> Option<&str> {
    name.split_once(REMNANT_INFIX).map(|(table, _)| table)
}

/// Whether this is the catalogue key of a remnant's row.
pub fn is_remnant_key(key: &[u8]) -> bool {
    key.starts_with(&tables_prefix())
        && matches!(decode_key(key), Some((_, Some(KeyValue::S(name)))) if remnant_of(&name).is_some())
}
