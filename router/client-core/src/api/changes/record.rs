//! Stream records, with the images that the stream's view shows.

use crate::api::items::ItemKey;
use evenkeel_caller::{ItemFault, StoredItem};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::StreamView::{NewAndOldImages, NewImage, OldImage};
use evenkeel_model::changes::{Cause, Change, FeedPosition};
use evenkeel_model::compact;
use evenkeel_model::key::decode_key;
use serde::Deserialize;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// One change of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeRecord {
    /// What happened.
    pub kind: ChangeKind,
    /// The item's key attributes.
    pub key: StoredItem,
    /// The item before the change, if it existed and the stream's view includes it.
    pub old: Option<StoredItem>,
    /// The item after the change, if it exists and the stream's view includes it.
    pub new: Option<StoredItem>,
    /// Whether TTL removed the item.
    pub is_expiry: bool,
    /// When the change was written.
    pub time: SystemTime,
    /// Increases with each change of an item. Together with the key, it identifies a record within its stream.
    pub sequence: u128,
}

/// What a change did to its item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ChangeKind {
    /// Created it.
    Insert,
    /// Updated or replaced it.
    Modify,
    /// Deleted it.
    Remove,
}

impl ChangeRecord {
    /// Deserializes [`old`](Self::old).
    ///
    /// # Errors
    /// Those of [`StoredItem::to`].
    pub fn old_item<'a, T: Deserialize<'a>>(&'a self) -> Result<Option<T>, ItemFault> {
        self.old.as_ref().map(StoredItem::to).transpose()
    }

    /// Deserializes [`new`](Self::new).
    ///
    /// # Errors
    /// Those of [`StoredItem::to`].
    pub fn new_item<'a, T: Deserialize<'a>>(&'a self) -> Result<Option<T>, ItemFault> {
        self.new.as_ref().map(StoredItem::to).transpose()
    }

    pub(super) fn parse(table: &TableRow, position: FeedPosition, row: StoredItem) -> Option<ChangeRecord> {
        let row = row.into_received();
        let view = table.features.stream?.view;
        let (header, change) = Change::parse(&row)?;
        let (partition, sort) = decode_key(change.key)?;
        let key = compact::encode(&ItemKey::Values(partition, sort).attributes(&table.schema));
        // A row also has the images, or parts of them, that indexes need.
        let old = change.old.filter(|_| change.old_is_whole && matches!(view, OldImage | NewAndOldImages));
        let new = change.new.filter(|_| change.new_is_whole && matches!(view, NewImage | NewAndOldImages));
        let image = |image| StoredItem::new(row.slice_ref(image));
        Some(ChangeRecord {
            kind: match (change.old, change.new) {
                (None, _) => ChangeKind::Insert,
                (Some(_), Some(_)) => ChangeKind::Modify,
                (Some(_), None) => ChangeKind::Remove,
            },
            key: StoredItem::new(key.into()),
            old: old.map(image),
            new: new.map(image),
            is_expiry: change.cause == Cause::Expiry,
            time: UNIX_EPOCH + Duration::from_nanos(header.timestamp.0),
            sequence: u128::from(position.slot.0) << u16::BITS | u128::from(position.ordinal),
        })
    }
}
