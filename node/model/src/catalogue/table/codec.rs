//! The stored and wire form of a table's row and its parts.
//!
//! Earlier releases read and rewrite the same rows, so some facts are stored where those releases leave them alone:
//!
//! | field | stored as |
//! |---|---|
//! | `features` | the map `duties`, absent if the table never had any |
//! | a vector index | an entry of the list `vectors`. Release 0.2.0 would mistake one in `global` for a secondary index |
//! | an unfinished import | the status CREATING, and `duties` even without features. Earlier clients then reject item requests |
//! | `regions` | [internal tags](tags), which every release preserves |
//!
//! In return, attributes of later releases survive a rewrite by this one, as [`UnknownAttributes`].

mod features;
pub(in crate::catalogue) mod tags;
#[cfg(test)]
mod tests;

use super::{TableRow, TableStatus, Throughput};
use crate::catalogue::{
    FIRST_VERSION, ImportStage, Rates, Reader, Restored, RowError, TABLE, TableClass, TableFeatures,
    TableSettings, integer, text,
};
use crate::ids::TableId;
use crate::key::KeySchema;
use crate::value::{AttributeValue, Attributes};

const FEATURES: &str = "duties";
const TAGS: &str = "tags";
/// The stored version of the features of a table that has none, while it is imported.
const PLACEHOLDER_VERSION: u64 = u64::MAX;

type Pairs = Vec<(&'static str, AttributeValue)>;

/// The attributes of a table's row and its parts that this release does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownAttributes(Vec<(Part, Attributes)>);

/// A map within the row. A part that is replaced gets a new identity, so it inherits nothing from its predecessor.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Table,
    Tags,
    Features,
    LocalIndex { id: u8 },
    GlobalIndex { name: String, made_ms: u64 },
    Stream { made_ms: u64 },
    Expiry { attribute: String },
}

impl UnknownAttributes {
    fn set(&mut self, part: Part, attributes: Attributes) {
        self.0.retain(|(known, _)| *known != part);
        if !attributes.as_slice().is_empty() {
            self.0.push((part, attributes));
        }
    }

    fn of(&self, part: &Part) -> impl Iterator<Item = (&str, &AttributeValue)> {
        let kept = self.0.iter().find(|(known, _)| known == part);
        kept.into_iter().flat_map(|(_, kept)| kept.iter()).map(|one| (one.name.as_str(), &one.value))
    }

    /// A part's attributes: the `known` ones, and those that were kept.
    fn merge(&self, part: &Part, known: Pairs) -> Attributes {
        let mut pairs: Vec<_> = self.of(part).map(|(name, value)| (name, value.clone())).collect();
        for (name, value) in known {
            pairs.push((name, value));
        }
        pairs.into_iter().collect()
    }
}

fn to_map(attributes: Attributes) -> AttributeValue {
    AttributeValue::M(attributes.into_vec())
}

#[doc(hidden)]
impl TableRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let mut pairs = vec![
            ("pk", text(TABLE)),
            ("sk", text(&self.name)),
            ("id", integer(self.id.0)),
            ("partition_key", text(&self.schema.partition.name)),
            ("partition_key_type", text(self.schema.partition.key_type.name())),
            ("status", text(self.client_status().name())),
            ("version", integer(self.version)),
            ("created_ms", integer(self.created_ms)),
            ("deletion_protection", AttributeValue::Bool(self.deletion_protection)),
        ];
        if self.is_split {
            pairs.push(("is_split", AttributeValue::Bool(true)));
        }
        if !self.features.is_none() {
            pairs.push((FEATURES, to_map(features::encode(&self.features, &self.unknown))));
        } else if self.is_importing() {
            let placeholder = TableFeatures { version: PLACEHOLDER_VERSION, ..TableFeatures::default() };
            pairs.push((FEATURES, to_map(features::encode(&placeholder, &self.unknown))));
        }
        if let Some(sort) = &self.schema.sort {
            pairs.push(("sort_key", text(&sort.name)));
            pairs.push(("sort_key_type", text(sort.key_type.name())));
        }
        if let Some(throughput) = self.throughput {
            pairs.push(("read_units", integer(throughput.read_units)));
            pairs.push(("write_units", integer(throughput.write_units)));
        }
        if let Some(since) = self.on_demand_since_ms {
            pairs.push(("on_demand_since_ms", integer(since)));
        }
        let tags = self.stored_tags();
        if !tags.is_empty() {
            pairs.push((
                TAGS,
                to_map(tags.into_iter().map(|(key, value)| (key, AttributeValue::S(value))).collect()),
            ));
        }
        pairs.extend(encode_settings(&self.settings));
        self.unknown.merge(&Part::Table, pairs)
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<TableRow, RowError> {
        let row = Reader::new(attributes);
        let sort = row.has("sort_key").then(|| row.key_attribute("sort_key", "sort_key_type")).transpose()?;
        let throughput = || -> Result<Throughput, RowError> {
            Ok(Throughput {
                read_units: row.integer("read_units")?,
                write_units: row.integer("write_units")?,
            })
        };
        let id = TableId(row.integer("id")?);
        let name = row.text("sk")?;
        let schema = KeySchema { partition: row.key_attribute("partition_key", "partition_key_type")?, sort };
        let mut table = TableRow {
            status: TableStatus::from_name(&row.text("status")?).ok_or(RowError { attribute: "status" })?,
            version: row.integer_if_any("version")?.unwrap_or(FIRST_VERSION),
            created_ms: row.integer("created_ms")?,
            throughput: row.has("read_units").then(throughput).transpose()?,
            on_demand_since_ms: row.integer_if_any("on_demand_since_ms")?,
            deletion_protection: row.flag("deletion_protection")?,
            settings: decode_settings(&row)?,
            is_split: row.has("is_split") && row.flag("is_split")?,
            ..TableRow::new(id, name, schema)
        };
        table.set_stored_tags(row.texts(TAGS)?);
        table.features = match row.map(FEATURES)? {
            Some(stored) => features::decode(&stored, &mut table.unknown)?,
            None => TableFeatures::default(),
        };
        if table.features.version == PLACEHOLDER_VERSION {
            table.features = TableFeatures::default();
        }
        if table.status == TableStatus::Creating && table.settings.import == Some(ImportStage::Loading) {
            table.status = TableStatus::Active;
        }
        row.skip("pk");
        table.unknown.set(Part::Table, row.unread());
        Ok(table)
    }
}

fn encode_settings(settings: &TableSettings) -> impl Iterator<Item = (&'static str, AttributeValue)> {
    let TableSettings { class, class_changed_ms, on_demand_max, warm, restored, import } = *settings;
    let import = import.map(|stage| ("import", text(stage.name())));
    let class = class.map(|class| ("table_class", text(class.name())));
    let numbers = [
        ("table_class_changed_ms", class_changed_ms),
        ("on_demand_read_units_max", on_demand_max.read_units),
        ("on_demand_write_units_max", on_demand_max.write_units),
        ("warm_read_units", warm.read_units),
        ("warm_write_units", warm.write_units),
        ("restored_from", restored.map(|restored| restored.source.0)),
        ("restored_at_ms", restored.map(|restored| restored.at_ms)),
    ];
    let numbers = numbers.into_iter().filter_map(|(name, number)| Some((name, integer(number?))));
    class.into_iter().chain(import).chain(numbers)
}

fn decode_settings(row: &Reader<'_>) -> Result<TableSettings, RowError> {
    let class =
        || TableClass::from_name(&row.text("table_class")?).ok_or(RowError { attribute: "table_class" });
    let rates = |read: &'static str, write: &'static str| -> Result<Rates, RowError> {
        Ok(Rates { read_units: row.integer_if_any(read)?, write_units: row.integer_if_any(write)? })
    };
    let restored = || -> Result<Restored, RowError> {
        Ok(Restored { source: TableId(row.integer("restored_from")?), at_ms: row.integer("restored_at_ms")? })
    };
    let import = || {
        let name = row.text("import")?;
        ImportStage::ALL
            .into_iter()
            .find(|stage| stage.name() == name)
            .ok_or(RowError { attribute: "import" })
    };
    Ok(TableSettings {
        class: row.has("table_class").then(class).transpose()?,
        class_changed_ms: row.integer_if_any("table_class_changed_ms")?,
        on_demand_max: rates("on_demand_read_units_max", "on_demand_write_units_max")?,
        warm: rates("warm_read_units", "warm_write_units")?,
        restored: row.has("restored_from").then(restored).transpose()?,
        import: row.has("import").then(import).transpose()?,
    })
}
