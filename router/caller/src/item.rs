//! A received item: a slice of its frame, which is read in place or deserialized with serde.
//!
//! Nodes return either item format. The released accessors promise version 1, and serde reads the compact form, so an
//! item is converted when the other format is first needed.

mod fault;
mod floats;
mod read;
pub(crate) mod size;

pub use fault::ItemFault;
pub use floats::stored_number;

use bytes::Bytes;
use evenkeel_model::compact::Format;
use evenkeel_model::{ItemError, ItemView};
use evenkeel_wire::Frame;
use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::OnceLock;

/// The serde name of the newtype around the text of a number.
pub const NUMBER: &str = "$evenkeel::Number";

/// A stored item. It keeps its whole receive buffer in memory; copy it to keep it for long.
#[derive(Clone)]
#[warn(missing_docs)]
pub struct StoredItem(Content);

/// The boxes keep errors and futures small.
#[derive(Clone)]
enum Content {
    Item(Forms),
    /// A change record, each of whose images has its own format.
    Change(Box<Forms>),
}

#[derive(Clone)]
struct Forms {
    received: Bytes,
    converted: OnceLock<Box<Bytes>>,
}

impl Forms {
    fn new(received: Bytes) -> Forms {
        Forms { received, converted: OnceLock::new() }
    }

    fn converted(&self, convert: impl FnOnce(&[u8]) -> Cow<'_, [u8]>) -> &Bytes {
        self.converted.get_or_init(|| match convert(&self.received) {
            Cow::Borrowed(_) => Box::new(self.received.clone()),
            Cow::Owned(bytes) => Box::new(bytes.into()),
        })
    }
}

#[warn(missing_docs)]
impl StoredItem {
    #[doc(hidden)]
    pub fn new(bytes: Bytes) -> StoredItem {
        StoredItem(Content::Item(Forms::new(bytes)))
    }

    pub(crate) fn change(bytes: Bytes) -> StoredItem {
        StoredItem(Content::Change(Box::new(Forms::new(bytes))))
    }

    /// The bytes as the node sent them, in either format. Unlike dereferencing, this never converts.
    #[doc(hidden)]
    #[inline]
    pub fn received(&self) -> &[u8] {
        match &self.0 {
            Content::Item(forms) => &forms.received,
            Content::Change(forms) => &forms.received,
        }
    }

    /// The same, owned.
    #[doc(hidden)]
    #[inline]
    pub fn into_received(self) -> Bytes {
        match self.0 {
            Content::Item(forms) => forms.received,
            Content::Change(forms) => forms.received,
        }
    }

    fn in_format(&self, format: Format) -> &Bytes {
        match &self.0 {
            Content::Item(forms) if Format::of(&forms.received) == format => &forms.received,
            Content::Item(forms) => forms.converted(|item| format.convert(item)),
            // Serde cannot read a change, so only version 1 is of use.
            Content::Change(forms) => forms.converted(|row| Format::Archive.convert_change(row)),
        }
    }

    /// The item in the form of [`encode_item`](evenkeel_model::encode_item). The first call may convert it.
    ///
    /// # Errors
    /// If the bytes are not a stored item, which is a fault of the cluster.
    #[doc(hidden)]
    pub fn view(&self) -> Result<ItemView<'_>, ItemError> {
        ItemView::parse(self)
    }

    /// The item's bytes, encoded by [`encode_item`](evenkeel_model::encode_item) and stamped by the partition.
    #[doc(hidden)]
    pub fn into_bytes(self) -> Bytes {
        self.in_format(Format::Archive).clone()
    }
}

#[doc(hidden)]
impl Deref for StoredItem {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.in_format(Format::Archive)
    }
}

impl PartialEq for StoredItem {
    fn eq(&self, other: &StoredItem) -> bool {
        self.received() == other.received() || **self == **other
    }
}

impl Eq for StoredItem {}

impl fmt::Debug for StoredItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredItem({} bytes)", self.len())
    }
}

/// An item that is part of a frame.
pub fn stored(frame: &Frame, item: Option<&[u8]>) -> Option<StoredItem> {
    item.map(|item| StoredItem::new(frame.body.slice_ref(item)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::changes::{Cause, Change};
    use evenkeel_model::{AttributeValue, Attributes, TableId, compact, encode_item};
    use std::collections::BTreeMap;
    use std::panic::{RefUnwindSafe, UnwindSafe};

    fn ship() -> Attributes {
        Attributes::from_iter([("name", AttributeValue::S("Meteor of Hull".to_owned()))])
    }

    #[test]
    fn released_accessors_yield_version_1_whichever_format_arrived() {
        fn is_shareable(_: &(impl Send + Sync + UnwindSafe + RefUnwindSafe)) {}
        let archive = encode_item(&ship());
        for received in [archive.clone(), compact::encode(&ship())] {
            let item = StoredItem::new(received.clone().into());
            is_shareable(&item);
            assert_eq!(item.to(), Ok(BTreeMap::from([("name", "Meteor of Hull")])));
            assert_eq!((&*item, item.received()), (&archive[..], &received[..]));
            assert_eq!(item.view().unwrap().to_attributes(), ship());
            assert_eq!(item, StoredItem::new(archive.clone().into()));
            assert_eq!(item.into_bytes(), archive);
        }
    }

    #[test]
    fn both_images_of_a_change_are_shown_in_version_1() {
        let row = |old: &[u8], new: &[u8]| {
            let cause = Cause::Request;
            let index = TableId::default();
            let old = Some(old);
            let new = Some(new);
            Change { cause, stream: 1, index, key: b"k", old, old_is_whole: true, new, new_is_whole: true }
                .encode()
        };
        let archive = encode_item(&ship());
        let compact = compact::encode(&ship());
        for received in [row(&archive, &archive), row(&archive, &compact), row(&compact, &compact)] {
            assert_eq!(StoredItem::change(received.into()).into_bytes(), row(&archive, &archive));
        }
    }
}
