//! CSV rows.

mod header;
mod splitter;
mod suffixes;

use super::json::VALUE_BYTES_MAX;
use super::record::Unreadable;
use crate::input::Text;
pub use header::{Header, UnclearHeader};
use splitter::{Split, Splitter, is_line_break};
use std::io;
pub use suffixes::{AmbiguousHeader, Suffixes};

const ROW_BYTES_MAX: usize = VALUE_BYTES_MAX;

pub struct Rows {
    text: Text,
    splitter: Splitter,
    pub delimiter: u8,
    names: Vec<String>,
    /// The text before this offset was within the quotes of a bad row, and is read again as rows.
    reread_until: u64,
}

/// A row, and the line on which it begins, from 1.
pub struct Row<T> {
    pub line: u64,
    pub cells: Result<T, Unreadable>,
}

impl Rows {
    /// The rows of a text below the header that was found in it.
    pub fn new(mut text: Text, header: &Header) -> Rows {
        text.take(header.end);
        let splitter = Splitter::new(header.separator);
        let delimiter = header.separator.delimiter;
        Rows { text, splitter, delimiter, names: header.names.clone(), reread_until: 0 }
    }

    pub fn line(&self) -> u64 {
        self.text.line()
    }

    pub fn offset(&self) -> u64 {
        self.text.offset()
    }

    /// Whether the row that was split last is the header of another file. A single name may as well be a value.
    fn is_header(&self) -> bool {
        let Ok(mut cells) = self.splitter.cells() else { return false };
        // A quote after a byte order mark is literal.
        let is_next = |name: &String| {
            cells.next().is_some_and(|cell| cell.trim_matches(['\u{feff}', '"', ' ']) == name.as_str())
        };
        self.names.len() > 1 && self.names.iter().all(is_next)
    }

    /// The next row that is not empty, `None` at the end.
    pub fn next_row(&mut self) -> io::Result<Option<Row<impl ExactSizeIterator<Item = &str> + Clone>>> {
        let mut is_last = false;
        loop {
            match self.text.skip_while(is_line_break)? {
                None => return Ok(None),
                Some(0xEF) if self.text.skip_bom()? => continue,
                Some(_) => {}
            }
            let line = self.text.line();
            let offset = self.text.offset();
            let buffered = self.text.buffered();
            let spans_lines = |length| buffered[..length].iter().any(|&byte| is_line_break(byte));
            let (cell, end, reason) = match self.splitter.split(buffered, is_last) {
                Split::Partial | Split::Open(_) if !is_last && buffered.len() <= ROW_BYTES_MAX => {
                    is_last = !self.text.grow()?;
                    continue;
                }
                Split::Partial => (buffered.len(), 0, Unreadable::TooLong),
                Split::Open(cell) if !is_last && !spans_lines(buffered.len()) => {
                    (cell, 0, Unreadable::TooLong)
                }
                Split::Open(cell) => (cell, 0, Unreadable::Unquoted),
                Split::Bad { cell, at, reason } => (cell, at, reason),
                Split::Row(end) if end > ROW_BYTES_MAX => (end, 0, Unreadable::TooLong),
                Split::Row(end) if !self.splitter.fits(self.names.len()) && spans_lines(end) => {
                    (0, end, Unreadable::QuotedRows)
                }
                // It may as well be the tail of the bad row.
                Split::Row(end) if self.splitter.has_bare_quote && offset < self.reread_until => {
                    (end, 0, Unreadable::StrayQuote)
                }
                Split::Row(end) if self.is_header() => (end, 0, Unreadable::RepeatedHeader),
                Split::Row(end) => {
                    self.text.take(end);
                    if self.splitter.is_blank() {
                        continue;
                    }
                    return Ok(Some(Row { line, cells: self.splitter.cells() }));
                }
            };
            // A bad quote most likely encloses valid rows, so resume on the next line.
            self.reread_until = self.reread_until.max(offset + end as u64);
            self.text.take(cell);
            self.text.skip_while(|byte| !is_line_break(byte))?;
            return Ok(Some(Row { line, cells: Err(reason) }));
        }
    }
}
