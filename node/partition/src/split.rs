//! The last entry of a partition that is split: its members, and the halves that go on in its place.
//!
//! Everything that a member needs to begin its halves stands here, so whoever has the entry needs nobody else. The
//! halves are founded by the present members, under new numbers and in an order of their own.
//!
//! ```text
//! split   membership (`format/membership.rs`), then for each half, the left one first: its catalogue row as a stored item, behind
//!         its length u32
//! ```
//!
//! Two leaders in turn may propose splits into the same ids, behind different writes. The halves of the two have
//! different generations: the lower 32 bits of the checksum that the entry would have if these were 0. So a half that
//! is heard of says which entry was chosen.

pub(crate) mod children;
pub(crate) mod lineage;
pub(crate) mod parent;

use crate::format::bytes::{Reader, Writer};
use crate::format::membership::{Charter, Membership};
use crate::shard::recovery::parse_row;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, MemberId, PartitionId, encode_item};

/// What such an entry says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Split {
    /// The members, for the last time.
    pub members: Membership,
    /// The left half and the right half.
    pub halves: [Half; 2],
}

/// A partition that begins with a split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Half {
    pub row: PartitionRow,
    /// The row as it is stored.
    pub stored: Vec<u8>,
}

/// The row of a partition, from the description that its shard keeps; nothing if that cannot be read.
pub fn row_of(meta: &[u8]) -> Option<PartitionRow> {
    parse_row(&Charter::decode(meta)?.row).ok()
}

impl From<PartitionRow> for Half {
    fn from(row: PartitionRow) -> Half {
        Half { stored: encode_item(&row.to_attributes()), row }
    }
}

impl Split {
    /// The halves' ids and generations.
    pub fn ids(&self) -> [(PartitionId, Generation); 2] {
        self.halves.each_ref().map(|half| (half.row.id, half.row.generation))
    }

    /// Whether this is the end of that partition. The halves find the entry too when they look for what came before
    /// them.
    pub fn ends(&self, id: PartitionId) -> bool {
        self.halves[0].row.parent == Some(id)
    }

    pub fn write(&self, to: &mut Writer) {
        self.members.write(to);
        self.halves.iter().for_each(|half| to.counted(&half.stored));
    }

    pub fn read(from: &mut Reader<'_>) -> Option<Split> {
        let members = Membership::read(from).filter(|members| members.configuration.is_last())?;
        let mut half = || {
            let stored = from.counted()?.to_vec();
            Some(Half { row: parse_row(&stored).ok()?, stored })
        };
        let halves = [half()?, half()?];
        // They are founded by the same members, numbered from 1.
        let numbers = || (1..).take(members.places.len()).map(MemberId);
        let is_founded = |half: &Half| half.row.founders.iter().map(|founder| founder.member).eq(numbers());
        halves.iter().all(is_founded).then_some(Split { members, halves })
    }
}
