//! Splits JSON input into values: one per line, multi-line, in arrays, or in Scan output.
//!
//! After a malformed value, reading resumes at the next line that starts an object and is indented no deeper. So a bad
//! JSON Lines record or pretty-printed array element loses only itself.

use super::record::Unreadable;
use super::scanner::{ScanResult, Scanner};
use crate::input::Text;
use std::io;

/// Maximum value length: a change with two images of 400 KiB in the most verbose notation.
pub const VALUE_BYTES_MAX: usize = 40 * 1024 * 1024;
/// Exports write `1E-130` without an exponent. In a list, that takes 141 bytes of JSON for three bytes of an item.
const JSON_BYTES_PER_BYTE_MAX: usize = 47;
const _: () = assert!(
    VALUE_BYTES_MAX > 2 * (JSON_BYTES_PER_BYTE_MAX + 1) * evenkeel_model::limits::ITEM_BYTES_MAX,
    "every export can be imported"
);

#[derive(Debug, PartialEq, Eq)]
pub struct Value<'a> {
    /// The line, from 1.
    pub line: u64,
    /// Bytes of that line before it.
    pub column: usize,
    pub text: Result<&'a str, Unreadable>,
    /// The value is malformed, and the rest of its line is lost.
    pub line_lost: bool,
}

/// The first byte of a byte order mark. No value begins with it.
const BOM_START: u8 = 0xEF;

/// The container around the next value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum List {
    Array,
    /// The array `Items` of an object.
    Items,
    /// One table's requests in the input of `batch-write-item`.
    Requests,
    /// The object around those.
    Tables,
    /// That object as the member `RequestItems` of a whole request.
    RequestItems,
}

/// Where a value ends, or why it cannot be read; `None` at the end of the text.
type Extent = Option<Result<usize, Unreadable>>;

pub struct Values {
    text: Text,
    key: String,
    open: Vec<List>,
    /// The column of a malformed value, until parsing resynchronizes.
    broken: Option<usize>,
    /// Set after a malformed value, when the open container is uncertain.
    unsure: bool,
    line_lost: bool,
    /// It has a page of scan or query output.
    pub has_pages: bool,
    /// The last page of scan or query output has a pagination token.
    pub has_next_page: bool,
    /// A list of `Items` had members beside it that Scan output does not.
    pub has_lost_members: bool,
    /// The last table that a batch has named.
    table: Option<String>,
    has_several_tables: bool,
}

fn is_between_values(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b',')
}

impl Values {
    /// The values of a text whose items all have an attribute `key`.
    pub fn new(text: Text, key: &str) -> Values {
        let key = key.to_owned();
        Values {
            text,
            key,
            open: Vec::new(),
            broken: None,
            unsure: false,
            line_lost: false,
            has_pages: false,
            has_next_page: false,
            has_lost_members: false,
            table: None,
            has_several_tables: false,
        }
    }

    /// The line that is read, from 1.
    pub fn line(&self) -> u64 {
        self.text.line()
    }

    /// The table under which a batch lists the last value; empty if that is malformed.
    pub fn table(&self) -> Option<&str> {
        self.table.as_deref().filter(|_| self.open.contains(&List::Requests))
    }

    /// Whether the batches so far name any table but this one.
    pub fn has_other_table(&self, table: &str) -> bool {
        self.has_several_tables || self.table.as_ref().is_some_and(|last| last != table)
    }

    pub fn next_value(&mut self) -> io::Result<Option<Value<'_>>> {
        self.skip_broken()?;
        let Some(end) = self.find_value()? else { return Ok(None) };
        let line = self.text.line();
        let column = self.text.column();
        let taken = self.text.take(*end.as_ref().unwrap_or(&self.text.buffered().len()));
        let text = match end {
            Ok(end) if end > VALUE_BYTES_MAX => Err(Unreadable::TooLong),
            Ok(_) => str::from_utf8(taken).map_err(|error| Unreadable::NotUtf8(error.valid_up_to() + 1)),
            Err(reason) => Err(reason),
        };
        let line_lost = std::mem::take(&mut self.line_lost);
        Ok(Some(Value { line, column, text: text.map(str::trim_end), line_lost }))
    }

    /// Advances to the start of the next value and returns its end.
    fn find_value(&mut self) -> io::Result<Extent> {
        loop {
            let first = self.text.skip_while(is_between_values)?;
            if first == Some(BOM_START) && self.text.skip_bom()? {
                continue;
            }
            match (first, self.open.last()) {
                (None, None) => return Ok(None),
                (None, Some(_)) => {
                    self.open.clear();
                    return Ok((!self.unsure).then_some(Err(Unreadable::Unclosed)));
                }
                (Some(b'['), None) => {
                    self.text.take(1);
                    self.open.push(List::Array);
                }
                (Some(b'}'), Some(&list @ (List::Tables | List::RequestItems)))
                | (Some(b']'), Some(&list @ (List::Array | List::Items | List::Requests))) => {
                    if let Some(malformed) = self.close(list)? {
                        return Ok(Some(malformed));
                    }
                }
                (Some(_), Some(List::Tables | List::RequestItems)) => {
                    if !self.begin_table()? {
                        return self.broken(0);
                    }
                }
                (Some(b'{'), _) | (Some(_), Some(_)) => {
                    let mut scanner = Scanner::new(&self.key);
                    let found = scan(&mut self.text, &mut scanner)?;
                    if let Some(after_name) = scanner.request_items() {
                        self.text.take(after_name);
                        self.text.skip_while(|byte| byte != b'{')?;
                        self.text.take(1);
                        self.open.push(List::RequestItems);
                        continue;
                    }
                    match (scanner.items(), found) {
                        _ if scanner.is_batch() => {
                            self.text.take(1);
                            self.open.push(List::Tables);
                        }
                        (Some(items), _) => {
                            self.has_lost_members |= scanner.has_other_members;
                            (self.has_pages, self.has_next_page) = (true, scanner.has_next_page);
                            self.text.take(items);
                            self.open.push(List::Items);
                        }
                        (None, ScanResult::End(end)) if end <= VALUE_BYTES_MAX && self.may_end(end)? => {
                            return Ok(Some(Ok(end)));
                        }
                        (None, ScanResult::End(at) | ScanResult::Broken(at)) => return self.broken(at),
                        (None, ScanResult::More) => return self.broken(self.text.buffered().len()),
                    }
                }
                (Some(_), None) => return self.broken(0),
            }
        }
    }

    /// Closes the innermost container. If it is a member of an object, also reads the rest of that, and returns the
    /// extent of what is malformed there.
    fn close(&mut self, list: List) -> io::Result<Extent> {
        self.text.take(1);
        self.open.pop();
        if !matches!(list, List::Items | List::RequestItems) {
            return Ok(None);
        }
        let mut scanner = Scanner::after_member();
        let found = scan(&mut self.text, &mut scanner)?;
        if list == List::Items {
            self.has_next_page |= scanner.has_next_page;
            self.has_lost_members |= scanner.has_other_members;
        } else {
            self.has_lost_members |= scanner.has_foreign_members;
        }
        match found {
            ScanResult::End(end) => {
                self.text.take(end);
                Ok(None)
            }
            ScanResult::Broken(at) => self.broken(at),
            ScanResult::More => Ok(Some(Err(Unreadable::Unclosed))),
        }
    }

    /// Reads `"NAME": [` in a batch, and returns whether it was there.
    fn begin_table(&mut self) -> io::Result<bool> {
        let mut name = None;
        if self.text.buffered().starts_with(b"\"")
            && let ScanResult::End(end) = scan(&mut self.text, &mut Scanner::new(""))?
        {
            name = evenkeel_json::from_slice::<String>(self.text.take(end)).ok();
        }
        let is_list = self.text.skip_while(|byte| byte == b':' || byte.is_ascii_whitespace())? == Some(b'[');
        self.text.take(usize::from(is_list));
        // The name may be an ARN.
        let name =
            name.as_deref().filter(|_| is_list).and_then(|name| name.rsplit('/').next()).unwrap_or_default();
        self.has_several_tables = self.has_other_table(name);
        self.table = Some(name.to_owned());
        self.open.push(List::Requests);
        Ok(is_list)
    }

    /// Whether the rest of the line allows a value to end here.
    fn may_end(&mut self, end: usize) -> io::Result<bool> {
        let mut from = end;
        loop {
            let buffered = self.text.buffered();
            match buffered[from..].iter().find(|byte| !matches!(byte, b' ' | b'\t' | b'\r')) {
                Some(b']') => return Ok(!self.open.is_empty()),
                Some(byte) => return Ok(matches!(*byte, b'\n' | b',' | b'{' | b'[' | BOM_START)),
                None => from = buffered.len(),
            }
            if from > 2 * VALUE_BYTES_MAX || !self.text.read_more()? {
                return Ok(true);
            }
        }
    }

    /// The end of a value that is malformed at this offset: the next value's start, or the end of the line.
    fn broken(&mut self, at: usize) -> io::Result<Extent> {
        let mut from = at;
        let end = loop {
            let buffered = self.text.buffered();
            if let Some(more) = buffered[from..].iter().position(|&byte| byte == b'\n') {
                break from + more + 1;
            }
            from = buffered.len();
            if from > VALUE_BYTES_MAX || !self.text.read_more()? {
                break from;
            }
        };
        let buffered = &self.text.buffered()[..end];
        let column = self.text.column();
        // A line that does not begin as a value says nothing about the next one.
        let next = if at == 0 { None } else { next_object(buffered, column) };
        self.line_lost = next.is_none() && !self.open.is_empty() && buffered[at..].contains(&b'{');
        let end = next.unwrap_or(end);
        if at > 0 || end > VALUE_BYTES_MAX {
            (self.broken, self.unsure) = (Some(column), true);
        }
        Ok(Some(Ok(end)))
    }

    fn skip_broken(&mut self) -> io::Result<()> {
        let Some(column) = self.broken.take() else { return Ok(()) };
        while let Some(first) = self.text.skip_while(is_between_values)? {
            if first == b'{' && self.text.column() <= column {
                break;
            }
            if first == b'"' && self.text.column() < column && self.open.last() == Some(&List::Requests) {
                self.open.pop();
                break;
            }
            self.text.skip_while(|byte| byte != b'\n')?;
        }
        Ok(())
    }
}

/// Reads until the value ends, or the size limit or end of input is reached.
fn scan(text: &mut Text, scanner: &mut Scanner<'_>) -> io::Result<ScanResult> {
    loop {
        let found = scanner.advance(text.buffered());
        if found != ScanResult::More || text.buffered().len() > VALUE_BYTES_MAX || !text.read_more()? {
            return Ok(found);
        }
    }
}

/// The next line that starts an object at or before this column.
fn next_object(text: &[u8], column: usize) -> Option<usize> {
    let breaks = text.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
    let mut lines = breaks.map(|(at, _)| at + 1);
    lines.find(|&line| {
        let indent = text[line..].iter().position(|&byte| !is_between_values(byte));
        indent.is_some_and(|indent| indent <= column && text[line + indent] == b'{')
    })
}

#[cfg(test)]
mod tests;
