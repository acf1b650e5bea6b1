//! CSV rows and header detection.
//!
//! The header is the first row that names the table's key attributes, and determines the delimiter. Anything above it,
//! such as a title, is skipped.

mod splitter;

use super::json::VALUE_BYTES_MAX;
use super::{CsvDialect, Unreadable};
use crate::convert::cells::CellType;
use crate::input::Text;
use splitter::{Separator, Split, Splitter, is_line_break};
use std::io;

/// Longest row.
const ROW_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// The common delimiters.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// Leading lines searched for the header.
const HEADER_LINES_MAX: usize = 20;

/// The first row.
pub struct Header {
    /// The names of the columns; one without a name is empty.
    pub names: Vec<String>,
    separator: Separator,
    /// Where it ends.
    end: usize,
}

impl Header {
    /// The first row of a text that names all the keys.
    pub fn find(text: &[u8], is_last: bool, keys: &[&str]) -> Option<Header> {
        let breaks = text.iter().enumerate().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
        for start in std::iter::once(0).chain(breaks).take(HEADER_LINES_MAX) {
            for delimiter in DELIMITERS {
                let line = text[start..].split(|&byte| byte == b'\n').next().unwrap_or_default();
                let mut behind = line.windows(2).filter(|pair| pair[0] == delimiter).map(|pair| pair[1]);
                let spaced = behind.next() == Some(b' ') && behind.all(|byte| byte == b' ');
                let separator = Separator { delimiter, spaced };
                let mut splitter = Splitter::new(separator);
                let Split::Row(length) = splitter.split(&text[start..], is_last) else { continue };
                let Ok(cells) = splitter.cells() else { continue };
                let names = names(cells);
                let is_key = |name: &str, key: &str| {
                    name == key || CellType::split_header(name).is_some_and(|(name, _)| name == key)
                };
                if keys.iter().all(|key| names.iter().any(|name| is_key(name, key))) {
                    return Some(Header { names, separator, end: start + length });
                }
            }
        }
        None
    }

    /// The header in a given dialect: the supplied names, or else the first row. `None` if that row is incomplete.
    pub fn known(text: &[u8], is_last: bool, form: &CsvDialect) -> Option<Result<Header, Unreadable>> {
        let separator = Separator { delimiter: form.delimiter, spaced: false };
        if let Some(names) = &form.header {
            return Some(Ok(Header { names: names.to_vec(), separator, end: 0 }));
        }
        let mut splitter = Splitter::new(separator);
        let end = match splitter.split(text, is_last) {
            Split::Row(end) => end,
            Split::Bad { reason, .. } => return Some(Err(reason)),
            Split::Partial | Split::Open(_) => return None,
        };
        Some(splitter.cells().map(|cells| Header { names: names(cells), separator, end }))
    }
}

/// The names in a row, up to the last one that is not empty.
fn names<'a>(cells: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<String> = cells.map(|name| name.trim().to_owned()).collect();
    let named = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
    names.truncate(named);
    names
}

/// The rows below a header.
pub struct Rows {
    text: Text,
    splitter: Splitter,
    /// The column names.
    names: Vec<String>,
    /// The text before this offset was within the quotes of a bad row, and is read again as rows.
    reread_until: u64,
}

/// A row, and the line on which it begins, from 1.
pub struct Row<T> {
    /// The line.
    pub line: u64,
    /// Its cells, or why it has none.
    pub cells: Result<T, Unreadable>,
}

impl Rows {
    /// The rows of a text below the header that was found in it.
    pub fn new(mut text: Text, header: &Header) -> Rows {
        text.take(header.end);
        Rows { text, splitter: Splitter::new(header.separator), names: header.names.clone(), reread_until: 0 }
    }

    /// The line that is read, from 1.
    pub fn line(&self) -> u64 {
        self.text.line()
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
            match self.text.pass(is_line_break)? {
                None => return Ok(None),
                Some(0xEF) if self.text.pass_mark()? => continue,
                Some(_) => {}
            }
            let (line, offset, held) = (self.text.line(), self.text.offset(), self.text.held());
            let spans_lines = |length| held[..length].iter().any(|&byte| is_line_break(byte));
            let (cell, end, reason) = match self.splitter.split(held, is_last) {
                Split::Partial | Split::Open(_) if !is_last && held.len() <= ROW_BYTES_MAX => {
                    is_last = !self.text.grow()?;
                    continue;
                }
                Split::Partial => (held.len(), 0, Unreadable::TooLong),
                Split::Open(cell) if !is_last && !spans_lines(held.len()) => (cell, 0, Unreadable::TooLong),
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
                Split::Row(end) if self.is_header() => (end, 0, Unreadable::HeaderAgain),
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
            self.text.pass(|byte| !is_line_break(byte))?;
            return Ok(Some(Row { line, cells: Err(reason) }));
        }
    }
}
