//! Encodes and validates the item that results from a change.

use super::Image;
use crate::error::WriteError;
use crate::hub::steps::Cost;
use evenkeel_expression::UpdateView;
use evenkeel_host::containment::contain;
use evenkeel_model::compact::{Format, Item};
use evenkeel_model::item::{is_system_row, packed::is_packed, stored_item_bytes};
use evenkeel_model::{ItemError, ItemView, StoredHeader, stamp_item};
use std::borrow::Cow;

/// A valid item and its header, both with the measured size.
pub(crate) type EncodedItem<'a> = (Cow<'a, [u8]>, StoredHeader);

/// Validates and measures an item from outside the node, and brings it into a format. Later steps trust the result.
pub(crate) fn checked(item: &[u8], format: Format) -> Result<EncodedItem<'_>, ItemError> {
    if is_system_row(item) || is_packed(item) {
        return Err(ItemError::Malformed("the item is flagged as a system row or as packed".to_owned()));
    }
    let (header, mut bytes) = match (Format::of(item), format) {
        (Format::Archive, Format::Archive) => (ItemView::check(item)?.header(), Cow::Borrowed(item)),
        (Format::Compact, Format::Archive) => (Item::check(item)?.header(), format.convert(item)),
        (_, Format::Compact) => Item::check(item).map(|item| (item.header(), item.into_bytes()))?,
    };
    if stored_item_bytes(&bytes) != u64::from(header.item_bytes) {
        stamp_item(bytes.to_mut(), header);
    }
    Ok((bytes, header))
}

/// The item that results from a change, if any.
pub(crate) fn apply_change<'a>(
    change: Change<'a>,
    old: Option<&Image>,
    format: Format,
) -> Result<Option<EncodedItem<'a>>, WriteError> {
    match change {
        Change::Delete => Ok(None),
        Change::Put(item) => Ok(Some(checked(item, format)?)),
        Change::Update { program, key_item } => {
            let old = old.map(|image| Item::read(image)).transpose()?;
            let key_item = Item::check(key_item)?;
            let Some(new) = contain(|| program.updated(old.as_ref(), &key_item))?? else { return Ok(None) };
            let header = StoredHeader::read(&new)?;
            Ok(Some((Cow::Owned(format.convert_owned(new)), header)))
        }
    }
}

/// The operation of a write.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// Replaces the item with one in either format.
    Put(&'a [u8]),
    /// The item is removed; there need not be one.
    Delete,
    /// Updates the item, or creates it from its key attributes.
    Update {
        /// What is changed.
        program: UpdateView<'a>,
        /// The key attributes, as an item in either format.
        key_item: &'a [u8],
    },
}

impl Change<'_> {
    /// The cost of the item or program that it carries.
    #[inline]
    pub(crate) fn cost(self) -> Cost {
        match self {
            Change::Put(item) => Cost::of(item),
            Change::Delete => Cost::default(),
            Change::Update { program, key_item } => {
                Cost::of_program(program.encoded_bytes()).max(Cost::of(key_item))
            }
        }
    }
}
