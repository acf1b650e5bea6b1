//! The fencing token of catalogue writes.

/// A tenure: a period of uninterrupted leadership of partition 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenure(pub u64);
