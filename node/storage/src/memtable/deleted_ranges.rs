//! Key ranges in which every item of the tree is deleted, so that range reads need not fetch their leaves again.
//!
//! Each read of a queue starts at the items that were consumed since the last flush. If those are large, fetching them
//! costs far more than the item that the read returns.
//!
//! A range stays true as long as the root is the same: a tombstone leaves the memtable only through a flush, and a put
//! that replaces it hides the tree's item as well.

use crate::space::PageReference;
use crate::tree::compare::KeyRange;
use std::cell::RefCell;

/// The queues of one partition that are remembered. Others rely on flushes alone.
const RANGES_MAX: usize = 64;

/// The ranges with the root that each was found under, most recent last.
#[derive(Debug, Default)]
pub(crate) struct DeletedRanges(RefCell<Vec<(PageReference, KeyRange)>>);

impl DeletedRanges {
    /// The range in which a read from `lower`, or backwards from `upper`, starts.
    pub(crate) fn find(
        &self,
        root: PageReference,
        lower: &[u8],
        upper: Option<&[u8]>,
        reverse: bool,
    ) -> Option<KeyRange> {
        let has_start = |range: &KeyRange| {
            if reverse {
                range.reaches(upper) && upper.is_none_or(|upper| *range.lower < *upper)
            } else {
                range.contains(lower)
            }
        };
        let ranges = self.0.borrow();
        ranges.iter().rfind(|(of, range)| *of == root && has_start(range)).map(|(_, range)| range.clone())
    }

    pub(crate) fn insert(&self, root: PageReference, range: &KeyRange) {
        let mut ranges = self.0.borrow_mut();
        ranges.retain(|(of, known)| *of == root && !range.covers(known));
        if ranges.len() == RANGES_MAX {
            ranges.remove(0);
        }
        ranges.push((root, range.clone()));
    }
}
