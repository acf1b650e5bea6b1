//! Which format a leader stores items in.
//!
//! Followers, flushes, snapshots and the archive carry stored bytes unchanged, because content hashes cover them. So the
//! leader alone chooses, and must choose a format that every present and future member reads.

use super::{Image, Partition};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::compact::Format;
use evenkeel_model::item::is_system_row;
use evenkeel_model::item::packed::unpacked_shared;
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_storage::COMPACT_ITEMS_FROM;
use std::borrow::Cow;

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The format of the items that this replica proposes. Within a tenure it never returns to version 1, so rows
    /// that were encoded before an await may still be proposed after it.
    #[inline]
    pub fn item_format(&self) -> Format {
        let tenure = Some(self.lifecycle.tenure());
        if self.compact_tenure.get() != tenure {
            let outbox = &self.hub.config.outbox;
            if !self.has_adopted_compact_items() || !self.all_peers(|peer| outbox.reads_compact_items(peer)) {
                return Format::Archive;
            }
            self.compact_tenure.set(if self.group.borrow().leads() { tenure } else { None });
        }
        Format::Compact
    }

    /// Whether this or an earlier leader may have stored compact items. New members must then read them, which is why
    /// one member that does not proves that there are none.
    pub(crate) fn may_hold_compact_items(&self) -> bool {
        let outbox = &self.hub.config.outbox;
        self.has_adopted_compact_items() && self.all_peers(|peer| !outbox.lacks_compact_items(peer))
    }

    /// Every release reads the catalogue's rows directly, so they stay in version 1.
    fn has_adopted_compact_items(&self) -> bool {
        self.row.id != PartitionId::CATALOGUE && self.engine.log_version() >= COMPACT_ITEMS_FROM
    }

    fn all_peers(&self, test: impl Fn(ShardAddr) -> bool) -> bool {
        let group = self.group.borrow();
        let members = group.addresses.membership(group.replica.configuration());
        members.addresses.iter().all(|&address| address == self.hub.config.place || test(address))
    }

    /// A stored row as a write needs it: unpacked and, if it is an item, in the [present format](Self::item_format). It
    /// is then converted only once, and its length tells what its copies will add to an entry.
    #[inline]
    pub(crate) fn for_write(&self, row: Image) -> Image {
        if is_system_row(&row) {
            return unpacked_shared(row);
        }
        match self.item_format().convert(&row) {
            Cow::Borrowed(_) => row,
            Cow::Owned(converted) => converted.into(),
        }
    }

    /// An item in a format. A long conversion waits for its turn, so that it does not hold the core.
    pub async fn convert_in_turn<'a>(&self, format: Format, item: &'a [u8]) -> Cow<'a, [u8]> {
        self.hub.convert_in_turn(format, item).await
    }

    /// The same for the images of a change record.
    pub async fn convert_change_in_turn<'a>(&self, format: Format, row: &'a [u8]) -> Cow<'a, [u8]> {
        self.hub.convert_change_in_turn(format, row).await
    }
}
