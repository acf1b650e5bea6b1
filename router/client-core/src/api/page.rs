//! Items as they arrived: slices of the received bytes, read in place.

use bytes::Bytes;
use evenkeel_caller::StoredItem;
use evenkeel_model::compact::Format;
use evenkeel_wire::message::{CountedPage, Kind, Page};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::ops::Range;
use std::sync::OnceLock;

/// Consecutive items of a range.
#[derive(Clone, Debug, Default)]
pub struct ItemPage {
    parts: Vec<Part>,
    items: usize,
    scanned: u64,
    scanned_bytes: u64,
    /// True if the page stopped at a limit, false if it reached the end of the range.
    pub more: bool,
}

impl ItemPage {
    /// Encoded key and stored item of each row, in the order asked for.
    pub fn rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.parts.iter().flat_map(Part::archived_rows)
    }

    /// Like [`ItemPage::rows`], but each item is in the format that the node sent, and is never converted.
    pub fn received_rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.parts.iter().flat_map(Part::rows)
    }

    /// The items, in the order asked for. They are not copied.
    pub fn into_items(self) -> impl Iterator<Item = StoredItem> {
        self.parts.into_iter().flat_map(|Part { body, rows, .. }| {
            rows.into_iter().map(move |row| StoredItem::new(body.slice(row.item)))
        })
    }

    /// How many items there are.
    pub fn len(&self) -> usize {
        self.items
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.items == 0
    }

    /// How many items were examined, whether the filter held for them or not.
    pub fn scanned(&self) -> u64 {
        self.scanned
    }

    /// The size of the examined items, by DynamoDB's rules.
    pub fn scanned_bytes(&self) -> u64 {
        self.scanned_bytes
    }

    /// The encoded key of the item examined last.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.parts.last()?.last()
    }

    pub(crate) fn push(&mut self, part: Part) {
        if part.scanned > 0 {
            self.items += part.count;
            self.scanned += u64::from(part.scanned);
            self.scanned_bytes += part.scanned_bytes;
            self.parts.push(part);
        }
    }
}

/// The rows of one response.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    body: Bytes,
    rows: Vec<Row>,
    /// For each row, version 1 of a compact item. It is filled on first use.
    archives: OnceLock<Vec<Option<Vec<u8>>>>,
    /// The number of items, even if only that was requested.
    count: usize,
    last: Option<Range<usize>>,
    /// How many items were examined.
    pub(crate) scanned: u32,
    /// Their size.
    pub(crate) scanned_bytes: u64,
}

#[derive(Clone, Debug)]
struct Row {
    key: Range<usize>,
    item: Range<usize>,
}

impl Part {
    /// Decodes a response's rows, and whether its partition has more.
    pub(crate) fn read(frame: &Frame) -> Result<(Part, bool), DecodeError> {
        let (page, count) = if frame.header.kind == Kind::CountedPage as u16 {
            decode::<CountedPage>(frame).map(|counted| (&counted.page, u32::from(counted.count) as usize))?
        } else {
            decode::<Page>(frame).map(|page| (page, page.rows.len()))?
        };
        let row = |key: &[u8], item: &[u8]| Row {
            key: range_in(&frame.body, key),
            item: range_in(&frame.body, item),
        };
        let rows = page.rows.iter().map(|read| row(&read.key, &read.item)).collect();
        let part = Part {
            body: frame.body.clone(),
            count,
            rows,
            archives: OnceLock::new(),
            last: page.last.as_ref().map(|last| range_in(&frame.body, last)),
            scanned: page.scanned.into(),
            scanned_bytes: page.scanned_bytes.into(),
        };
        Ok((part, page.more))
    }

    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        self.rows.iter().map(|row| (&self.body[row.key.clone()], &self.body[row.item.clone()]))
    }

    fn archived_rows(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let convert =
            |item| (Format::of(item) == Format::Compact).then(|| Format::Archive.convert(item).into_owned());
        let archives = self.archives.get_or_init(|| self.rows().map(|(_, item)| convert(item)).collect());
        self.rows().zip(archives).map(|((key, item), archive)| (key, archive.as_deref().unwrap_or(item)))
    }

    /// The key of the item examined last.
    pub(crate) fn last(&self) -> Option<&[u8]> {
        self.last.clone().map(|last| &self.body[last])
    }
}

/// Where a slice of `body` begins and ends in it.
fn range_in(body: &[u8], slice: &[u8]) -> Range<usize> {
    if slice.is_empty() {
        return 0..0;
    }
    let start = slice.as_ptr() as usize - body.as_ptr() as usize;
    start..start + slice.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Slot;
    use evenkeel_wire::message::Row as WireRow;
    use evenkeel_wire::{encode, frame};

    #[test]
    fn rows_are_read_in_place() {
        let rows = vec![WireRow { key: b"a", item: b"first" }, WireRow { key: b"", item: b"" }];
        let page =
            Page { applied: Slot(1), more: true, scanned: 3, scanned_bytes: 9, last: Some(b"c"), rows };
        let frame = frame::open(encode(&page, 1, 0)).unwrap();
        let (part, more) = Part::read(&frame).unwrap();
        assert!(more);
        let mut collected = ItemPage::default();
        collected.push(part);
        let rows: Vec<_> = collected.rows().collect();
        assert_eq!(rows, [(&b"a"[..], &b"first"[..]), (&b""[..], &b""[..])]);
        assert!(frame.body.as_ptr_range().contains(&rows[0].1.as_ptr()));
        assert_eq!((collected.len(), collected.last_key()), (2, Some(&b"c"[..])));
        assert_eq!((collected.scanned(), collected.scanned_bytes()), (3, 9));
        let first = rows[0].1.as_ptr();
        let items: Vec<StoredItem> = collected.into_items().collect();
        assert_eq!((items.len(), &*items[0], items[0].as_ptr()), (2, &b"first"[..], first));
    }
}
