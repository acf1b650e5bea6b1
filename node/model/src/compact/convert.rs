//! Exact conversions between the two item formats. They keep the header's size, stamps and system row flag.

use super::{Item, Kind, VERSION, Writer};
use crate::changes::Change;
use crate::item::{self, HEADER_BYTES, ItemView, outline, packed, stamp_item};
use crate::limits::ITEM_BYTES_MAX;
use crate::number::{ArchivedNumber, Number};
use crate::value::{ArchivedAttribute, ArchivedAttributeValue};
use std::borrow::Cow;

/// The encoding of an item's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Version 1, an rkyv archive, which every release reads.
    Archive,
    /// Version 2.
    Compact,
}

impl Format {
    /// The format that an item claims. Anything unknown counts as version 1, whose reader reports it.
    #[inline]
    pub fn of(item: &[u8]) -> Format {
        if item.first_chunk() == Some(&VERSION.to_le_bytes()) { Format::Compact } else { Format::Archive }
    }

    /// A valid item, or a bare header, in this format and not packed. Other bytes are returned as they are, for their
    /// reader to report.
    #[inline]
    pub fn convert(self, item: &[u8]) -> Cow<'_, [u8]> {
        if Format::of(item) == self { packed::unpacked(item) } else { self.convert_other(item) }
    }

    /// The same for an owned item.
    #[inline]
    pub fn convert_owned(self, item: Vec<u8>) -> Vec<u8> {
        match self.convert(&item) {
            Cow::Borrowed(_) => item,
            Cow::Owned(converted) => converted,
        }
    }

    /// The same for both images of a [change record](crate::changes).
    pub fn convert_change(self, row: &[u8]) -> Cow<'_, [u8]> {
        let row = packed::unpacked(row);
        let Some((_, change)) = Change::parse(&row) else { return row };
        let [old, new] = [change.old, change.new].map(|image| image.map(|image| self.convert(image)));
        if !matches!((&old, &new), (Some(Cow::Owned(_)), _) | (_, Some(Cow::Owned(_)))) {
            return row;
        }
        let mut converted = Change { old: old.as_deref(), new: new.as_deref(), ..change }.encode();
        converted[..HEADER_BYTES].copy_from_slice(&row[..HEADER_BYTES]);
        Cow::Owned(converted)
    }

    fn convert_other(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        match (self, Item::read(bytes)) {
            // Outlines are in version 1 for every reader.
            (Format::Archive, _) if bytes.len() == HEADER_BYTES => Cow::Owned(self.header(bytes).to_vec()),
            (Format::Archive, Ok(item)) => Cow::Owned(item.to_archive()),
            (Format::Compact, Ok(item)) => item.bytes,
            (_, Err(_)) => Cow::Borrowed(bytes),
        }
    }

    /// An item's header, for the same item in this format.
    pub(super) fn header(self, item: &[u8]) -> [u8; HEADER_BYTES] {
        let mut header: [u8; HEADER_BYTES] = *item.first_chunk().expect("an item begins with its header");
        let version = if self == Format::Compact { VERSION } else { item::VERSION };
        header[..2].copy_from_slice(&version.to_le_bytes());
        header[2] &= !packed::FLAG_PACKED;
        header
    }
}

impl From<&ItemView<'_>> for Item<'static> {
    fn from(view: &ItemView<'_>) -> Item<'static> {
        let mut header = outline(0);
        stamp_item(&mut header, view.header());
        Item::converted(view, &header)
    }
}

impl Item<'_> {
    /// `original` begins with the header to keep.
    pub(super) fn converted(view: &ItemView<'_>, original: &[u8]) -> Item<'static> {
        let item_bytes = (view.header().item_bytes as usize).min(ITEM_BYTES_MAX);
        let mut writer = Writer::item(item_bytes + item_bytes / 4 + 2 * view.attributes().len());
        for entry in view.attributes() {
            writer.archived_entry(entry);
        }
        Item { header: view.header(), bytes: Cow::Owned(writer.into_item_with(original)) }
    }
}

impl Writer {
    /// Writes a validated value of a version 1 item, or a constant of an expression.
    pub fn archived(&mut self, value: &ArchivedAttributeValue) {
        type Archived = ArchivedAttributeValue;
        match value {
            Archived::S(text) => self.string(text),
            Archived::N(number) => self.archived_number(number),
            Archived::B(bytes) => self.binary(bytes),
            Archived::Bool(value) => self.boolean(*value),
            Archived::Null => self.null(),
            Archived::M(entries) => self.container(Kind::Map, entries.iter(), Writer::archived_entry),
            Archived::L(elements) => self.container(Kind::List, elements.iter(), Writer::archived),
            Archived::Ss(set) => self.container(Kind::StringSet, set.iter(), |to, text| to.string(text)),
            Archived::Ns(set) => self.container(Kind::NumberSet, set.iter(), Writer::archived_number),
            Archived::Bs(set) => self.container(Kind::BinarySet, set.iter(), |to, bytes| to.binary(bytes)),
        }
    }

    fn archived_entry(&mut self, entry: &ArchivedAttribute) {
        self.string(&entry.name);
        self.archived(&entry.value);
    }

    fn archived_number(&mut self, number: &ArchivedNumber) {
        self.number(&Number::from_archived(number).unwrap_or(Number::ZERO));
    }
}
