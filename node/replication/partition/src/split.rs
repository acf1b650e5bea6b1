//! The split entry, which ends a partition's log: its final membership and its two children.
//!
//! It has everything a replica needs to start the children on its own. Their initial members are the current members,
//! renumbered and in their own order.
//!
//! ```text
//! split   membership (`format/membership.rs`), then for each child, left first: length u32 and its catalogue row as a
//!         stored item
//! ```
//!
//! Successive leaders may propose splits into the same ids after different writes. Their children have different
//! generations: the low 32 bits of the checksum that the entry would have with generations of 0. A child's generation
//! thus identifies the chosen entry.

pub(crate) mod children;
pub(crate) mod lineage;
pub(crate) mod parent;

use crate::format::bytes::{Reader, Writer};
use crate::format::membership::{BootstrapRecord, Membership};
use crate::shard::recovery::parse_row;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, MemberId, PartitionId, encode_item};

/// The contents of a split entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Split {
    /// The final membership.
    pub members: Membership,
    /// The left and right child.
    pub children: [ChildPartition; 2],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChildPartition {
    pub row: PartitionRow,
    /// The row as it is stored.
    pub stored: Vec<u8>,
}

/// Decodes a partition's row from its bootstrap record; `None` if that is unreadable.
pub fn row_of(meta: &[u8]) -> Option<PartitionRow> {
    parse_row(&BootstrapRecord::decode(meta)?.row).ok()
}

impl From<PartitionRow> for ChildPartition {
    fn from(row: PartitionRow) -> ChildPartition {
        ChildPartition { stored: encode_item(&row.to_attributes()), row }
    }
}

impl Split {
    pub fn ids(&self) -> [(PartitionId, Generation); 2] {
        self.children.each_ref().map(|child| (child.row.id, child.row.generation))
    }

    /// Whether this entry ends the given partition. The children also find it in their inherited log.
    pub fn ends(&self, id: PartitionId) -> bool {
        self.children[0].row.parent == Some(id)
    }

    pub fn write(&self, to: &mut Writer) {
        self.members.write(to);
        for child in &self.children {
            to.prefixed(&child.stored);
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<Split> {
        let members = Membership::read(from).filter(|members| members.configuration.is_last())?;
        let mut child = || {
            let stored = from.prefixed()?.to_vec();
            Some(ChildPartition { row: parse_row(&stored).ok()?, stored })
        };
        let children = [child()?, child()?];
        // Their initial members are the same, renumbered from 1.
        let numbers = || (1..).take(members.addresses.len()).map(MemberId);
        let is_founded =
            |child: &ChildPartition| child.row.founders.iter().map(|initial| initial.member).eq(numbers());
        children.iter().all(is_founded).then_some(Split { members, children })
    }
}
