//! Splits one row of CSV into cells, by RFC 4180.
//!
//! Quoting is strict: only blanks may follow a closing quote. Lenient parsers guess there, and so garble text or swallow
//! rows. A quote within a cell that does not begin with one is text, as in `5" disk`.

use crate::records::record::Unreadable;
use evenkeel_model::limits::ITEM_BYTES_MAX;

/// Cells per row. An attribute takes at least one byte of an item.
const CELLS_MAX: usize = ITEM_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Separator {
    pub delimiter: u8,
    /// A space follows each delimiter, and belongs to no cell.
    pub spaced: bool,
}

/// The result of splitting. Offsets count from the start of the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split {
    /// The row ends at this offset, before its line break.
    Row(usize),
    /// The text ends within the row, outside quotes.
    Partial,
    /// The text ends within the quoted cell that starts at this offset.
    Open(usize),
    /// The cell that starts at `cell` cannot go on at `at`.
    Bad { cell: usize, at: usize, reason: Unreadable },
}

/// Holds the cells of the row that was split last.
pub struct Splitter {
    separator: Separator,
    /// The cells, each followed by a space, so that bytes of two cells never form one character.
    cells: Vec<u8>,
    ends: Vec<usize>,
    /// An unquoted cell contains a quote.
    pub has_bare_quote: bool,
}

pub fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

impl Splitter {
    pub fn new(separator: Separator) -> Splitter {
        Splitter { separator, cells: Vec::new(), ends: Vec::new(), has_bare_quote: false }
    }

    /// Splits the first row of a text. `is_last` means that the file ends with the text.
    pub fn split(&mut self, text: &[u8], is_last: bool) -> Split {
        self.cells.clear();
        self.ends.clear();
        self.has_bare_quote = false;
        let Separator { delimiter, spaced } = self.separator;
        let mut at = text.iter().take_while(|&&byte| is_line_break(byte)).count();
        loop {
            let cell = at;
            let is_quoted = text.get(at) == Some(&b'"');
            if is_quoted {
                let Some(end) = self.unquote(text, at + 1) else { return Split::Open(cell) };
                at = end;
            }
            let length = text[at..].iter().position(|&byte| byte == delimiter || is_line_break(byte));
            let bare = &text[at..length.map_or(text.len(), |length| at + length)];
            if !is_quoted {
                self.has_bare_quote |= bare.contains(&b'"');
                self.cells.extend_from_slice(bare);
            } else if !bare.trim_ascii().is_empty() {
                // On a later line, the quote most likely opens a cell of another row.
                let spans_lines = text[cell..at].iter().any(|&byte| is_line_break(byte));
                let reason = if spans_lines { Unreadable::Unquoted } else { Unreadable::TextAfterQuote };
                return Split::Bad { cell, at, reason };
            }
            at += bare.len();
            self.ends.push(self.cells.len());
            self.cells.push(b' ');
            match text.get(at) {
                _ if self.ends.len() > CELLS_MAX => {
                    return Split::Bad { cell, at, reason: Unreadable::TooManyValues };
                }
                None if !is_last => return Split::Partial,
                Some(&byte) if byte == delimiter => {
                    at += 1 + usize::from(spaced && text.get(at + 1) == Some(&b' '))
                }
                _ => return Split::Row(at),
            }
        }
    }

    /// Copies quoted text; returns the offset after its closing quote.
    fn unquote(&mut self, text: &[u8], mut at: usize) -> Option<usize> {
        loop {
            let quote = at + text[at..].iter().position(|&byte| byte == b'"')?;
            self.cells.extend_from_slice(&text[at..quote]);
            if text.get(quote + 1) != Some(&b'"') {
                return Some(quote + 1);
            }
            self.cells.push(b'"');
            at = quote + 2;
        }
    }

    pub fn is_blank(&self) -> bool {
        self.cells.trim_ascii().is_empty()
    }

    /// Whether the row has so many cells, not counting blank ones after them.
    pub fn fits(&self, columns: usize) -> bool {
        self.ends.get(columns.saturating_sub(1)).is_some_and(|&end| self.cells[end..].trim_ascii().is_empty())
    }

    /// The cells.
    ///
    /// # Errors
    /// One is not UTF-8.
    pub fn cells(&self) -> Result<impl ExactSizeIterator<Item = &str> + Clone, Unreadable> {
        let text =
            str::from_utf8(&self.cells).map_err(|error| Unreadable::NotUtf8(error.valid_up_to() + 1))?;
        let start = |at: usize| if at == 0 { 0 } else { self.ends[at - 1] + 1 };
        Ok((0..self.ends.len()).map(move |at| &text[start(at)..self.ends[at]]))
    }
}
