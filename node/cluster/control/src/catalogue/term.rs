//! The fencing token of catalogue writes.

/// A leader term: a period of uninterrupted leadership of partition 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub u64);
