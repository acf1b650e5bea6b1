//! Frames binary Ion by the lengths of its values. It has no lines, so records are numbered instead.

use super::scanner::DEPTH_MAX;
use crate::convert::ion::{BINARY_MARKER, Parser};
use crate::input::Text;
use crate::records::json::VALUE_BYTES_MAX;
use crate::records::record::{Record, Unreadable};
use evenkeel_model::KeySchema;
use std::io;

/// A type descriptor and a length of 56 bits.
const HEADER_BYTES_MAX: usize = 9;
/// Type codes: the high half of a type descriptor.
const BOOL: u8 = 1;
const DECIMAL: u8 = 5;
const LIST: u8 = 11;
const STRUCT: u8 = 13;
const ANNOTATED: u8 = 14;
const RESERVED: u8 = 15;
/// Low halves that are not lengths.
const LENGTH_FOLLOWS: u8 = 14;
const NULL: u8 = 15;

pub struct BinaryStream {
    text: Text,
    parser: Parser,
    records: u64,
    /// What is left of the open top-level list.
    list_bytes: usize,
    is_damaged: bool,
}

/// The type code of a value, and the lengths of its header and body.
fn header(bytes: &[u8]) -> Option<(u8, usize, usize)> {
    let (descriptor, rest) = bytes.split_first()?;
    match (descriptor >> 4, descriptor & 15) {
        _ if bytes.starts_with(&BINARY_MARKER) => Some((ANNOTATED, BINARY_MARKER.len(), 0)),
        (RESERVED, _) => None,
        (code @ BOOL, _) | (code, NULL) => Some((code, 1, 0)),
        (code @ STRUCT, 1) | (code, LENGTH_FOLLOWS) => {
            let (length, body) = var_uint(rest)?;
            Some((code, bytes.len() - body.len(), length))
        }
        (code, length) => Some((code, 1, length.into())),
    }
}

/// A variable-length integer, and the bytes after it.
fn var_uint(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let last = bytes.iter().take(HEADER_BYTES_MAX - 1).position(|byte| byte & 0x80 != 0)?;
    let (digits, rest) = bytes.split_at(last + 1);
    Some((digits.iter().fold(0, |number, byte| number << 7 | usize::from(byte & 0x7F)), rest))
}

/// Checks that all lengths within the first value are consistent, for `ion-rs` panics on some that are not. Returns the
/// bytes after the value.
fn check_lengths(bytes: &[u8], levels: usize) -> Result<&[u8], Unreadable> {
    const BAD: Unreadable = Unreadable::Ion("the lengths of its values are inconsistent");
    let (code, header_bytes, body_bytes) = header(bytes).ok_or(BAD)?;
    let (mut body, rest) = bytes[header_bytes..].split_at_checked(body_bytes).ok_or(BAD)?;
    match code {
        ANNOTATED => {
            let (length, after) = var_uint(body).ok_or(BAD)?;
            let (mut annotations, value) = after.split_at_checked(length).ok_or(BAD)?;
            while !annotations.is_empty() {
                annotations = var_uint(annotations).ok_or(BAD)?.1;
            }
            if matches!(header(value), Some((ANNOTATED, ..))) || !check_lengths(value, levels)?.is_empty() {
                return Err(BAD);
            }
        }
        LIST | STRUCT => {
            while !body.is_empty() {
                let value = if code == STRUCT { var_uint(body).ok_or(BAD)?.1 } else { body };
                body = check_lengths(value, levels.checked_sub(1).ok_or(Unreadable::TooDeep)?)?;
            }
        }
        DECIMAL if !body.is_empty() => _ = var_uint(body).ok_or(BAD)?,
        _ => {}
    }
    Ok(rest)
}

impl BinaryStream {
    pub fn new(text: Text) -> BinaryStream {
        BinaryStream { text, parser: Parser::default(), records: 0, list_bytes: 0, is_damaged: false }
    }

    /// The number of the next record, from 1.
    pub fn line(&self) -> u64 {
        self.records + 1
    }

    pub fn next_record(&mut self, schema: &KeySchema) -> io::Result<Option<Record>> {
        let change = loop {
            if self.is_damaged || (self.text.fill(HEADER_BYTES_MAX)?.is_empty() && self.list_bytes == 0) {
                return Ok(None);
            }
            let Some((code, header_bytes, body_bytes)) = header(self.text.buffered()) else {
                break Err(self.abort());
            };
            if code == LIST && self.list_bytes == 0 {
                self.text.take(header_bytes);
                self.list_bytes = body_bytes;
                continue;
            }
            let bytes = header_bytes + body_bytes;
            self.list_bytes = self.list_bytes.saturating_sub(bytes);
            if bytes > VALUE_BYTES_MAX {
                // An annotated value may be a symbol table, without which later names would be wrong.
                let is_skipped = code != ANNOTATED && self.text.skip(bytes)?;
                break Err(if is_skipped { Unreadable::TooLong.to_string() } else { self.abort() });
            }
            if self.text.fill(bytes)?.len() < bytes {
                break Err(self.abort());
            }
            let value = self.text.take(bytes);
            let parsed = match check_lengths(value, DEPTH_MAX) {
                Err(reason) if value != BINARY_MARKER => Err(reason.to_string()),
                _ => self.parser.binary(value, schema).map_err(|error| error.to_string()),
            };
            match parsed {
                Ok(None) => {}
                Ok(Some(change)) => break Ok(change),
                Err(error) if code == ANNOTATED => break Err(format!("{error}; {}", self.abort())),
                Err(error) => break Err(error),
            }
        };
        self.records += 1;
        Ok(Some(Record { line: self.records, change }))
    }

    /// Ends the stream; returns the message for that.
    fn abort(&mut self) -> String {
        self.is_damaged = true;
        "the binary Ion is truncated or unreadable at this record; the rest of the file was not read"
            .to_owned()
    }
}
