//! The entry metadata that readers of an archive need.
//!
//! The partition crate writes it and documents its layout; its tests read what it writes with these functions. `has_kind`
//! is the flag in the record's header.

use crate::catalogue::PartitionRow;
use crate::{ItemView, Timestamp};

/// Kind and version of a split.
const SPLIT: [u8; 2] = [5, 1];
/// Kind and version of a change of transaction state.
const TRANSACTIONS: [u8; 2] = [7, 1];
/// A membership's version and greatest reserved id, which precede its members.
const MEMBERSHIP_HEADER_BYTES: usize = 8;
const MEMBER_BYTES: usize = 12;

/// The catalogue rows of the left and right child partitions, if the entry is a split.
pub fn children_of(has_kind: bool, metadata: &[u8]) -> Option<[PartitionRow; 2]> {
    let mut rest = metadata.strip_prefix(&SPLIT).filter(|_| has_kind)?.get(MEMBERSHIP_HEADER_BYTES..)?;
    take_array(&mut rest, MEMBER_BYTES)?;
    let mut row = || {
        let item = ItemView::check(take_array(&mut rest, 1)?).ok()?;
        PartitionRow::from_attributes(&item.to_attributes()).ok()
    };
    let children = [row()?, row()?];
    rest.is_empty().then_some(children)
}

/// If the entry changes transaction state: the decision time of the transaction it commits, or 0 if it commits none.
pub fn decided_in(has_kind: bool, metadata: &[u8]) -> Option<Timestamp> {
    let decided = match metadata.strip_prefix(&TRANSACTIONS).filter(|_| has_kind)? {
        [_, _, _, _, 0 | 1, decided @ ..] => decided,
        // The reserved bytes come first.
        [_, _, _, _, 2 | 3, rest @ ..] => rest.get(size_of::<u64>()..)?,
        _ => return None,
    };
    Some(Timestamp(u64::from_le_bytes(decided.try_into().ok()?)))
}

/// Consumes a `u32` count and that many elements.
fn take_array<'a>(rest: &mut &'a [u8], element_bytes: usize) -> Option<&'a [u8]> {
    let count = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
    rest.split_off(..count as usize * element_bytes)
}
