//! Frames text Ion: a record per line, many on one line, or one over many lines.
//!
//! After a record without a recognisable end, reading resumes at the next line that is indented no deeper.

use super::scanner::{Scan, one_blank, scan};
use super::workarounds::prepare;
use crate::convert::ion::Parser;
use crate::input::Text;
use crate::records::json::VALUE_BYTES_MAX;
use crate::records::record::{Record, Unreadable};
use evenkeel_model::KeySchema;
use std::io;

pub struct TextStream {
    text: Text,
    parser: Parser,
    in_list: bool,
    /// The line on which the last value began, and the column of the first value on it.
    line: u64,
    indent: usize,
}

impl TextStream {
    pub fn new(text: Text) -> TextStream {
        TextStream { text, parser: Parser::default(), in_list: false, line: 0, indent: 0 }
    }

    /// The line that is being read, from 1.
    pub fn line(&self) -> u64 {
        self.text.line()
    }

    pub fn next_record(&mut self, schema: &KeySchema) -> io::Result<Option<Record>> {
        let change = loop {
            let has_value = self.skip_to_value()?;
            if self.line != self.text.line() {
                (self.line, self.indent) = (self.text.line(), self.text.column());
            }
            if !has_value {
                if std::mem::take(&mut self.in_list) {
                    break Err(Unreadable::Unclosed.to_string());
                }
                return Ok(None);
            }
            let value = match self.scan()? {
                Scan::Value(end) => self.text.take(end),
                Scan::Rejected(end, reason) => {
                    self.text.take(end);
                    break Err(reason.to_string());
                }
                Scan::Broken(reason) => break Err(self.skip_broken(reason)?),
                Scan::Partial => break Err(self.skip_broken(Unreadable::ION_UNCLOSED)?),
            };
            match prepare(value).map(|value| self.parser.text(&value, schema)) {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(change))) => break Ok(change),
                Ok(Err(error)) => break Err(error.to_string()),
                Err(reason) => break Err(reason.to_string()),
            }
        };
        Ok(Some(Record { line: self.line, change }))
    }

    /// Skips blanks, comments and the punctuation of a top-level list; false at the end.
    fn skip_to_value(&mut self) -> io::Result<bool> {
        let mut is_last = false;
        while let Some(first) = self.text.skip_while(|byte| byte.is_ascii_whitespace())? {
            match (first, self.in_list) {
                (b'[', false) | (b',' | b']', true) => {
                    self.in_list = first != b']';
                    self.text.take(1);
                }
                (0xEF, _) if self.text.skip_bom()? => {}
                _ => match one_blank(self.text.buffered(), is_last) {
                    None if !is_last && self.text.buffered().len() <= VALUE_BYTES_MAX => {
                        is_last = !self.text.grow()?
                    }
                    None | Some(0) => return Ok(true),
                    Some(length) => _ = self.text.take(length),
                },
            }
        }
        Ok(false)
    }

    /// Scans the next value, reading as much as that takes.
    fn scan(&mut self) -> io::Result<Scan> {
        let mut is_last = false;
        loop {
            match scan(self.text.buffered(), is_last) {
                Scan::Value(end) if end > VALUE_BYTES_MAX => {
                    return Ok(Scan::Rejected(end, Unreadable::TooLong));
                }
                Scan::Partial if self.text.buffered().len() > VALUE_BYTES_MAX => {
                    return Ok(Scan::Broken(Unreadable::TooLong));
                }
                Scan::Partial if !is_last => is_last = !self.text.grow()?,
                found => return Ok(found),
            }
        }
    }

    /// Skips the lines of a record without a recognisable end; returns the message for it.
    fn skip_broken(&mut self, reason: Unreadable) -> io::Result<String> {
        loop {
            self.text.skip_while(|byte| byte != b'\n')?;
            let Some(first) = self.text.skip_while(|byte| byte.is_ascii_whitespace())? else {
                self.in_list = false;
                return Ok(format!("{reason}; skipped to the end of the file"));
            };
            if first != b'}' && self.text.column() <= self.indent {
                return Ok(format!("{reason}; skipped to line {}", self.text.line()));
            }
        }
    }
}
