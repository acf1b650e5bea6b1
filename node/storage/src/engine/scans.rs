//! Scan detection. A read that resumes where a large page ended will probably want the next page too, so that page's
//! first leaves are prefetched.

use super::RangeQuery;
use evenkeel_model::PartitionId;
use std::{collections::VecDeque, rc::Rc};

/// Pages using less memory than this belong to queries, which rarely continue.
pub(super) const SCAN_PAGE_BYTES_MIN: usize = 64 * 1024;
/// Maximum tracked scans. The oldest is evicted and loses prefetching for one page.
const SCANS_MAX: usize = 32;

/// End positions of recent large pages.
#[derive(Debug, Default)]
pub(super) struct Scans {
    ends: VecDeque<End>,
}

#[derive(Debug)]
struct End {
    id: PartitionId,
    reverse: bool,
    /// The last key of the page.
    key: Rc<[u8]>,
}

impl Scans {
    /// Remembers where a long page ends.
    pub(super) fn pause(&mut self, id: PartitionId, reverse: bool, key: Rc<[u8]>) {
        if self.ends.len() >= SCANS_MAX {
            self.ends.pop_front();
        }
        self.ends.push_back(End { id, reverse, key });
    }

    /// Whether a query resumes where a large page ended.
    pub(super) fn resume(&mut self, id: PartitionId, query: &RangeQuery) -> bool {
        let found = self.ends.iter().position(|end| end.id == id && end.is_before(query));
        found.and_then(|index| self.ends.remove(index)).is_some()
    }
}

impl End {
    fn is_before(&self, query: &RangeQuery) -> bool {
        match (self.reverse, query.reverse) {
            // The next key in order has one more byte.
            (false, false) => query.lower.strip_prefix(&self.key[..]) == Some(&[0][..]),
            (true, true) => query.upper.as_deref() == Some(&self.key[..]),
            _ => false,
        }
    }
}
