//! The keys under which a partition stores its own state. Rows of other kinds than [`SystemRow`] parse as `None`.

use evenkeel_model::system_rows as internal;

pub use internal::{collection_of, is_item, local_index_of, split_key};

#[doc(hidden)]
pub use self::{SystemRange as Margin, SystemRow as Aside};

/// The kind of a system row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum SystemRow {
    /// The head of the partition's feed.
    Head = 1,
    /// A change record for indexes and streams.
    Change = 2,
    /// The slot up to which an index has applied a feed.
    Cursor = 3,
    /// A prepared item of an undecided transaction.
    Prepared = 4,
    /// The idempotency token of a committed transaction.
    Token = 5,
    /// A scheduled deletion.
    Due = 6,
}

impl SystemRow {
    fn from_internal(kind: internal::SystemRow) -> Option<SystemRow> {
        use SystemRow::*;
        [Head, Change, Cursor, Prepared, Token, Due].into_iter().find(|own| *own as u8 == kind as u8)
    }

    fn to_internal(self) -> internal::SystemRow {
        internal::SystemRow::from_byte(self as u8).expect("a stored kind is never removed")
    }
}

/// The key range that a partition reserves for its system rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemRange(internal::SystemRange);

impl SystemRange {
    /// The range of the partition with this lower bound.
    pub fn of(lower: &[u8]) -> SystemRange {
        SystemRange(internal::SystemRange::of(lower))
    }

    /// Whether a key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.contains(key)
    }

    /// The inclusive lower bound.
    pub fn begin(&self) -> &[u8] {
        self.0.begin()
    }

    /// The exclusive upper bound.
    pub fn end(&self) -> &[u8] {
        self.0.end()
    }

    /// The key of a row.
    pub fn key(&self, kind: SystemRow, rest: &[u8]) -> Vec<u8> {
        self.0.key(kind.to_internal(), rest)
    }

    /// A row's kind and key suffix.
    pub fn parse<'a>(&self, key: &'a [u8]) -> Option<(SystemRow, &'a [u8])> {
        self.0.parse(key).and_then(|(kind, rest)| Some((SystemRow::from_internal(kind)?, rest)))
    }

    /// The half-open key range of all rows of a kind.
    pub fn rows(&self, kind: SystemRow) -> (Vec<u8>, Vec<u8>) {
        self.0.rows(kind.to_internal())
    }
}

/// The key of a system row that stays with its item across splits.
pub fn behind_item(key: &[u8], kind: SystemRow, rest: &[u8]) -> Vec<u8> {
    internal::behind_item(key, kind.to_internal(), rest)
}

/// The kind of a system row, from its key.
pub fn kind_of(key: &[u8]) -> Option<SystemRow> {
    internal::kind_of(key).and_then(SystemRow::from_internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_released_kinds_are_recognised() {
        let range = SystemRange::of(&[7; 8]);
        for byte in 1..=8 {
            let key = [range.begin(), &[byte, 9]].concat();
            assert!(internal::kind_of(&key).is_some());
            assert_eq!(kind_of(&key).map(|kind| kind as u8), (byte <= 6).then_some(byte));
            assert_eq!(
                range.parse(&key).map(|(kind, rest)| range.key(kind, rest)),
                (byte <= 6).then_some(key)
            );
        }
    }
}
