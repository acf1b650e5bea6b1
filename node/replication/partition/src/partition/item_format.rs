//! Which format a leader stores items in.
//!
//! Followers, flushes, snapshots and the archive carry stored bytes unchanged, because content hashes cover them. So a
//! table may hold items of version 1 until they are overwritten.

use super::{Image, Partition};
use crate::mutants;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::compact::Format;
use evenkeel_model::item::is_system_row;
use evenkeel_model::item::packed::unpacked_shared;
use std::borrow::Cow;

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The format of the items that this replica proposes. Nodes and routers read the catalogue's rows in place, so those
    /// stay in version 1.
    #[inline]
    pub(crate) fn item_format(&self) -> Format {
        if self.row.id == PartitionId::CATALOGUE || self.mutant_enabled(mutants::VERSION_1_ITEMS) {
            Format::Archive
        } else {
            Format::Compact
        }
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
}
