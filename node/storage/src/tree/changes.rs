//! The sorted changes that one merge applies to a tree.

use super::change::Change;
use crate::memtable;

/// Changes in key order, one per key.
pub(super) trait Changes {
    /// Those from `lower` (inclusive) to `upper` (exclusive).
    fn within<'a>(
        &'a self,
        lower: &'a [u8],
        upper: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Change<'a>)>;
}

impl Changes for memtable::Pinned {
    fn within<'a>(
        &'a self,
        lower: &'a [u8],
        upper: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Change<'a>)> {
        self.range(lower, upper).map(|(key, image)| (&key[..], Change::plain(image.as_deref())))
    }
}

/// Copies of changes, in memory that is reused.
#[derive(Default)]
pub(super) struct ChangeBuffer {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

/// Where a key, and then its encoded change, are in the buffer.
struct Span {
    key_start: usize,
    value_start: usize,
    end: usize,
}

impl ChangeBuffer {
    /// Adds a change whose key is greater than all others.
    pub fn push(&mut self, key: &[u8], change: Change<'_>) {
        let key_start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        change.encode(&mut self.bytes);
        self.spans.push(Span { key_start, value_start: key_start + key.len(), end: self.bytes.len() });
    }

    pub fn len(&self) -> usize {
        self.spans.len()
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
    }

    fn key(&self, span: &Span) -> &[u8] {
        &self.bytes[span.key_start..span.value_start]
    }
}

impl Changes for ChangeBuffer {
    fn within<'a>(
        &'a self,
        lower: &'a [u8],
        upper: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Change<'a>)> {
        let first = self.spans.partition_point(|span| self.key(span) < lower);
        self.spans[first..]
            .iter()
            .map(|span| (self.key(span), Change::of_value(&self.bytes[span.value_start..span.end], true)))
            .take_while(move |(key, _)| upper.is_none_or(|upper| *key < upper))
    }
}
