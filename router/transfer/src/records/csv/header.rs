//! Finds the header of a CSV file.
//!
//! It is the first row that names the table's key attributes, unless that is a title such as `Sorted by,id`. It
//! determines the delimiter, and the lines above it are skipped.

use super::splitter::{Separator, Split, Splitter};
use crate::convert::cells::CellType;
use crate::records::CsvDialect;
use crate::records::record::Unreadable;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// Leading lines searched for the header.
const LINES_MAX: usize = 20;
/// How the label of a title line ends.
const LABEL_ENDINGS: [&str; 5] = [":", " by", " on", " key", " order"];

pub struct Header {
    /// The names of the columns; one without a name is empty.
    pub names: Vec<String>,
    /// Whether a skipped line looks like a row.
    pub follows_row: bool,
    pub(super) separator: Separator,
    pub(super) end: usize,
    /// Its cells, including empty ones at the end.
    cell_count: usize,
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

    /// Whether `first` is a title above the candidate on a later line, which is otherwise a row of data.
    fn is_title(&self, first: &Header, (line, later): &(usize, Header), keys: &[&str]) -> bool {
        let (width, later_width) = (first.names.len(), later.names.len());
        let fits_only_later = self.row(line + 1, later.separator).is_some_and(|row| {
            (width < row.names.len() && row.names.len() <= later_width)
                || (!row.names.is_empty() && row.cell_count == later_width && later_width < width)
        });
        first.names != later.names && (fits_only_later || (first.has_label() && width == keys.len() + 1))
    }
}

impl Header {
    /// Whether the start of a file has enough lines for [`Header::find`].
    pub fn is_decidable(text: &[u8]) -> bool {
        text.iter().filter(|&&byte| byte == b'\n').nth(LINES_MAX).is_some()
    }

    /// The header among the first lines, with any common delimiter unless one is given.
    pub fn find(text: &[u8], is_last: bool, keys: &[&str], delimiter: Option<u8>) -> Option<Header> {
        let breaks = text.iter().enumerate().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
        let lines =
            Lines { text, is_last, starts: std::iter::once(0).chain(breaks).take(LINES_MAX + 1).collect() };
        let candidates =
            (0..LINES_MAX).filter_map(|line| Some((line, lines.candidate(line, keys, delimiter)?)));
        let (line, header) = candidates
            .reduce(|first, later| if lines.is_title(&first.1, &later, keys) { later } else { first })?;
        let is_row = |line: &usize| {
            let row = lines.row(*line, header.separator);
            row.is_some_and(|row| {
                row.names.len() == header.names.len() && !row.has_label() && !row.names[0].starts_with("sep=")
            })
        };
        // Below other rows, it is more likely data that happens to contain the key's name.
        let rows_above = (0..line).rev().take_while(is_row).count();
        let tolerated = usize::from(delimiter.is_none() && !text[header.end..].trim_ascii().is_empty());
        (rows_above <= tolerated).then_some(Header { follows_row: rows_above > 0, ..header })
    }

    /// The header in a given dialect: the supplied names, or else the first row. `None` if that row is incomplete.
    pub fn known(text: &[u8], is_last: bool, form: &CsvDialect) -> Option<Result<Header, Unreadable>> {
        let separator = Separator { delimiter: form.delimiter, spaced: false };
        let Some(names) = &form.header else { return Header::at(text, 0, is_last, separator) };
        Some(Ok(Header {
            names: names.to_vec(),
            follows_row: false,
            separator,
            end: 0,
            cell_count: names.len(),
        }))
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
            let cell_count = names.len();
            names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
            Header { names, follows_row: false, separator, end, cell_count }
        }))
    }

    pub fn delimiter(&self) -> char {
        self.separator.delimiter.into()
    }

    fn has_label(&self) -> bool {
        let first = self.names.first().map(|name| name.to_lowercase()).unwrap_or_default();
        LABEL_ENDINGS.iter().any(|ending| first.ends_with(ending))
    }

    pub fn has_keys(&self, keys: &[&str]) -> bool {
        keys.iter().all(|key| self.column_of(key).is_some())
    }

    /// The column of a key, and its spelling there. Another letter case counts if only one column has it.
    pub fn column_of(&self, key: &str) -> Option<(usize, &str)> {
        let names = self.names.iter().enumerate().flat_map(|(at, name)| {
            [Some(name.as_str()), CellType::split_header(name).map(|(name, _)| name)]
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
