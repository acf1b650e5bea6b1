//! A received item: a slice of its frame, which is read in place or deserialized with serde.

mod fault;
mod floats;
mod read;

pub use fault::ItemFault;
pub use floats::stored_number;

use bytes::Bytes;
use evenkeel_model::{ItemError, ItemView};
use evenkeel_wire::Frame;
use std::fmt;
use std::ops::Deref;

/// The serde name of the newtype around the text of a number.
pub const NUMBER: &str = "$evenkeel::Number";

/// A stored item. It keeps its whole receive buffer in memory; copy it to keep it for long.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredItem(Bytes);

impl StoredItem {
    #[doc(hidden)]
    pub fn new(bytes: Bytes) -> StoredItem {
        StoredItem(bytes)
    }

    /// The item, read in place.
    ///
    /// # Errors
    /// If the bytes are not a stored item, which is a fault of the cluster.
    pub fn view(&self) -> Result<ItemView<'_>, ItemError> {
        ItemView::parse(&self.0)
    }

    /// The item's bytes, encoded by [`encode_item`](evenkeel_model::encode_item) and stamped by the partition.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

impl Deref for StoredItem {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for StoredItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoredItem({} bytes)", self.0.len())
    }
}

/// An item that is part of a frame.
pub fn stored(frame: &Frame, item: Option<&[u8]>) -> Option<StoredItem> {
    item.map(|item| StoredItem::new(frame.body.slice_ref(item)))
}
