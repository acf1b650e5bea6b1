//! Writes items and changes, one per line.

use super::ion;
use crate::convert::ion::MARKER;
use evenkeel_dynamodb::reply::write_attributes;
use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_model::{
    ArchivedAttribute, AttributeValue, Attributes, ItemView, KeySchema, Number, encode_item,
};

/// A change of an item, with at least one image.
#[derive(Clone, Copy)]
pub struct ItemChange<'a> {
    /// The key of the table.
    pub schema: &'a KeySchema,
    /// When it was written last, in microseconds since the Unix epoch.
    pub written_us: u64,
    /// The old image, if present and requested.
    pub old: Option<&'a ItemView<'a>>,
    /// The new image, if present.
    pub new: Option<&'a ItemView<'a>>,
    /// The image that supplies the key.
    pub keyed: &'a ItemView<'a>,
}

/// Writes an item.
pub fn write_item(out: &mut Vec<u8>, format: ExportFormat, attributes: &[ArchivedAttribute]) {
    match format {
        ExportFormat::Json => {
            out.extend_from_slice(b"{\"Item\":");
            write_attributes(out, attributes);
        }
        ExportFormat::Ion => {
            out.extend_from_slice(MARKER.as_bytes());
            out.extend_from_slice(b" {Item:");
            ion::write_struct(out, attributes);
        }
    }
    out.extend_from_slice(b"}\n");
}

/// Writes a change.
pub fn write_change(out: &mut Vec<u8>, format: ExportFormat, change: &ItemChange<'_>) {
    let written = AttributeValue::N(Number::from(change.written_us));
    let metadata = encode_item(&[("WriteTimestampMicros", written)].into_iter().collect());
    let names = std::iter::once(&change.schema.partition).chain(&change.schema.sort);
    let key = names.filter_map(|key| change.keyed.get(&key.name));
    let key: Attributes = key.map(|one| (one.name.as_str(), one.value.to_value())).collect();
    let key = encode_item(&key);
    let [metadata, key] =
        [&metadata, &key].map(|stored| ItemView::parse(stored).expect("encoded above").attributes());
    let images = [("OldImage", change.old), ("NewImage", change.new)];
    let images = images.into_iter().filter_map(|(name, image)| Some((name, image?.attributes())));
    match format {
        ExportFormat::Json => {
            let parts = [("Metadata", metadata), ("Keys", key)].into_iter().chain(images);
            for (at, (name, attributes)) in parts.enumerate() {
                let before = if at == 0 { "{\"" } else { ",\"" };
                out.extend_from_slice([before, name, "\":"].concat().as_bytes());
                write_attributes(out, attributes);
            }
            out.extend_from_slice(b"}\n");
        }
        ExportFormat::Ion => {
            out.extend_from_slice(MARKER.as_bytes());
            let parts = [("Keys", key), ("Metadata", metadata)].into_iter().chain(images);
            for (at, (name, attributes)) in parts.enumerate() {
                let before = if at == 0 { " {Record:{" } else { "," };
                out.extend_from_slice([before, name, ":"].concat().as_bytes());
                ion::write_struct(out, attributes);
            }
            out.extend_from_slice(b"}}\n");
        }
    }
}
