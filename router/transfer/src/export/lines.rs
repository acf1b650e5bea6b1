//! Writes items and changes, one per line.

use super::ion;
use crate::convert::ion::MARKER;
use evenkeel_dynamodb::reply::write_attributes;
use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::compact::{self, Item, Map};
use evenkeel_model::{AttributeValue, KeySchema, Number};

/// A change of an item, with at least one image.
#[derive(Clone, Copy)]
pub struct ItemChange<'a> {
    pub schema: &'a KeySchema,
    /// When it was written last, in microseconds since the Unix epoch.
    pub written_us: u64,
    /// The old image, if present and requested.
    pub old: Option<&'a Item<'a>>,
    pub new: Option<&'a Item<'a>>,
    /// The image that supplies the key.
    pub keyed: &'a Item<'a>,
}

pub fn write_item(out: &mut Vec<u8>, format: ExportFormat, attributes: Map<'_>) {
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

pub fn write_change(out: &mut Vec<u8>, format: ExportFormat, change: &ItemChange<'_>) {
    let written = AttributeValue::N(Number::from(change.written_us));
    let metadata = compact::encode(&[("WriteTimestampMicros", written)].into_iter().collect());
    let names = std::iter::once(&change.schema.partition).chain(&change.schema.sort);
    let key = change.keyed.project(Some(&names.map(|key| key.name.as_str()).collect_by_insert()));
    let items = [&metadata, &key].map(|stored| Item::read(stored).expect("encoded above"));
    let [metadata, key] = items.each_ref().map(Item::attributes);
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
