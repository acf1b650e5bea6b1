//! Finds the header of a CSV file.
//!
//! It is the first row that names the table's key attributes. It determines the delimiter, and the lines above it are
//! skipped. A file in which that row may be a title or data is rejected, because a wrong header would corrupt every item.

use super::splitter::{Separator, Split, Splitter};
use crate::convert::cells::CellType;
use crate::records::CsvDialect;
use crate::records::record::Unreadable;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// Leading lines searched for the header.
const LINES_MAX: usize = 20;

/// Why the first row that names the keys may not be the header. Lines count from 1.
#[derive(Debug, thiserror::Error)]
pub enum UnclearHeader {
    #[error(
        "lines {0} and {1} both name the key, so either may be the header; if line {0} is a title, remove it, or else \
         make a key its first column"
    )]
    Twice(usize, usize),
    #[error(
        "line {0} names the key, but the lines above it look like rows; if it is the header, remove them, or else add a \
         header"
    )]
    BelowRows(usize),
}

pub struct Header {
    /// The names of the columns; one without a name is empty.
    pub names: Vec<String>,
    /// Whether a skipped line looks like a row.
    pub follows_row: bool,
    pub(super) separator: Separator,
    pub(super) end: usize,
}

struct Lines<'a> {
    text: &'a [u8],
    is_last: bool,
    starts: Vec<usize>,
}

impl Lines<'_> {
    /// The text of a line that is not blank.
    fn get(&self, line: usize) -> Option<&[u8]> {
        self.text[*self.starts.get(line)?..]
            .split(|&byte| byte == b'\n')
            .next()
            .filter(|text| !text.trim_ascii().is_empty())
    }

    fn row(&self, line: usize, separator: Separator) -> Option<Header> {
        self.get(line).and_then(|_| Header::at(self.text, self.starts[line], self.is_last, separator)?.ok())
    }

    /// A line that names all keys. A given delimiter is never followed by padding.
    fn candidate(&self, line: usize, keys: &[&str], given: Option<u8>) -> Option<Header> {
        let text = self.get(line)?;
        let delimiters = if given.is_some() { given.as_slice() } else { &DELIMITERS };
        delimiters.iter().find_map(|&delimiter| {
            let mut behind = text.windows(2).filter(|pair| pair[0] == delimiter).map(|pair| pair[1]);
            let spaced = given.is_none() && behind.next() == Some(b' ') && behind.all(|byte| byte == b' ');
            self.row(line, Separator { delimiter, spaced }).filter(|row| row.has_keys(keys))
        })
    }
}

impl Header {
    /// Whether the start of a file has enough lines for [`Header::find`].
    pub fn is_decidable(text: &[u8]) -> bool {
        text.iter().filter(|&&byte| byte == b'\n').nth(LINES_MAX).is_some()
    }

    /// The header among the first lines, with any common delimiter unless one is given.
    pub fn find(
        text: &[u8],
        is_last: bool,
        keys: &[&str],
        delimiter: Option<u8>,
    ) -> Option<Result<Header, UnclearHeader>> {
        let breaks = text.iter().enumerate().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
        let lines =
            Lines { text, is_last, starts: std::iter::once(0).chain(breaks).take(LINES_MAX + 1).collect() };
        let mut candidates =
            (0..LINES_MAX).filter_map(|line| Some((line, lines.candidate(line, keys, delimiter)?)));
        let (line, header) = candidates.next()?;
        // A cell may equal a key's name, as the state `ID` does. A title such as `Sorted by,id` begins with no key.
        let is_data = |row: &Header| {
            row.names == header.names
                || (header.begins_with_key(keys) && row.names.len() <= header.names.len())
        };
        if let Some((later, _)) = candidates.find(|(_, row)| !is_data(row)) {
            return Some(Err(UnclearHeader::Twice(line + 1, later + 1)));
        }
        let is_row = |line: &usize| {
            lines.row(*line, header.separator).is_some_and(|row| {
                row.names.len() == header.names.len()
                    && !row.names[0].ends_with(':')
                    && !row.names[0].starts_with("sep=")
            })
        };
        let rows_above = (0..line).rev().take_while(is_row).count();
        let tolerated = usize::from(delimiter.is_none() && !text[header.end..].trim_ascii().is_empty());
        if rows_above > tolerated {
            return Some(Err(UnclearHeader::BelowRows(line + 1)));
        }
        Some(Ok(Header { follows_row: rows_above > 0, ..header }))
    }

    /// The header in a given dialect: the supplied names, or else the first row. `None` if that row is incomplete.
    pub fn known(text: &[u8], is_last: bool, form: &CsvDialect) -> Option<Result<Header, Unreadable>> {
        let separator = Separator { delimiter: form.delimiter, spaced: false };
        let Some(names) = &form.header else { return Header::at(text, 0, is_last, separator) };
        Some(Ok(Header { names: names.to_vec(), follows_row: false, separator, end: 0 }))
    }

    fn at(
        text: &[u8],
        start: usize,
        is_last: bool,
        separator: Separator,
    ) -> Option<Result<Header, Unreadable>> {
        let mut splitter = Splitter::new(separator);
        let end = match splitter.split(&text[start..], is_last) {
            Split::Row(length) => start + length,
            Split::Bad { reason, .. } => return Some(Err(reason)),
            Split::Partial | Split::Open(_) => return None,
        };
        Some(splitter.cells().map(|cells| {
            let mut names: Vec<String> = cells.map(|name| name.trim().to_owned()).collect();
            names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
            Header { names, follows_row: false, separator, end }
        }))
    }

    pub fn delimiter(&self) -> char {
        self.separator.delimiter.into()
    }

    fn begins_with_key(&self, keys: &[&str]) -> bool {
        let first = self.names.iter().position(|name| !name.is_empty());
        keys.iter().any(|key| self.column_of(key).map(|(at, _)| at) == first)
    }

    pub fn has_keys(&self, keys: &[&str]) -> bool {
        keys.iter().all(|key| self.column_of(key).is_some())
    }

    /// The column of a key, and its spelling there. Another letter case counts if only one column has it.
    pub fn column_of(&self, key: &str) -> Option<(usize, &str)> {
        let names = self.names.iter().enumerate().flat_map(|(at, name)| {
            let typed = CellType::split_header(name).or_else(|| CellType::split_option(name));
            [Some(name.as_str()), typed.map(|(name, _)| name)]
                .into_iter()
                .flatten()
                .map(move |name| (at, name))
        });
        let lowercase = key.to_lowercase();
        let mut similar = names.clone().filter(|(_, name)| name.to_lowercase() == lowercase);
        names
            .clone()
            .find(|(_, name)| *name == key)
            .or_else(|| similar.next().filter(|_| similar.next().is_none()))
    }
}
