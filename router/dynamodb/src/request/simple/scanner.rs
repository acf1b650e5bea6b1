//! The JSON tokens that simple requests consist of. Every method returns `None` for any other input.

use crate::reply::literal_bytes;

pub struct Scanner<'a> {
    rest: &'a str,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a str) -> Scanner<'a> {
        Scanner { rest: text }
    }

    /// Consumes this ASCII character if it is the next token.
    pub fn token(&mut self, token: u8) -> Option<()> {
        (self.peek()? == token).then(|| self.rest = &self.rest[1..])
    }

    pub fn remaining_bytes(&self) -> usize {
        self.rest.len()
    }

    pub fn skip_value(&mut self) -> Option<()> {
        self.take(evenkeel_json::first_value_bytes(self.rest)?).map(drop)
    }

    pub fn end(&mut self) -> Option<()> {
        self.peek().is_none().then_some(())
    }

    /// Reads an object or array, calling `each` for every member.
    pub fn sequence(
        &mut self,
        [open, close]: [u8; 2],
        mut each: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.token(open)?;
        if self.peek()? != close {
            each(self)?;
            while self.token(b',').is_some() {
                each(self)?;
            }
        }
        self.token(close)
    }

    /// Reads a member name without escapes, and its colon.
    pub fn member(&mut self) -> Option<&'a str> {
        let name = self.literal_string()?;
        self.token(b':').map(|()| name)
    }

    pub fn boolean(&mut self) -> Option<bool> {
        let value = self.peek()? == b't';
        self.skip(if value { "true" } else { "false" }).map(|()| value)
    }

    /// Reads a string without escapes.
    pub fn literal_string(&mut self) -> Option<&'a str> {
        self.token(b'"')?;
        let text = self.literal()?;
        self.skip("\"").map(|()| text)
    }

    /// Reads any string. One with escapes is decoded into `buffer`.
    pub fn string<'b>(&mut self, buffer: &'b mut String) -> Option<&'b str>
    where
        'a: 'b,
    {
        self.token(b'"')?;
        let first = self.literal()?;
        if self.skip("\"").is_some() {
            return Some(first);
        }
        first.clone_into(buffer);
        while self.skip("\\").is_some() {
            buffer.push(self.escape()?);
            buffer.push_str(self.literal()?);
        }
        self.skip("\"").map(|()| buffer.as_str())
    }

    fn escape(&mut self) -> Option<char> {
        Some(match self.take(1)?.as_bytes()[0] {
            byte @ (b'"' | b'\\' | b'/') => byte.into(),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let first = self.code_unit()?;
                return char::from_u32(first.into()).or_else(|| {
                    self.skip("\\u")?;
                    char::decode_utf16([first, self.code_unit()?]).next()?.ok()
                });
            }
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        self.take(4)?.chars().try_fold(0, |unit, digit| Some(unit << 4 | digit.to_digit(16)? as u16))
    }

    /// Skips whitespace, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.rest.as_bytes().first()? {
                b' ' | b'\n' | b'\r' | b'\t' => self.rest = &self.rest[1..],
                byte => return Some(byte),
            }
        }
    }

    fn literal(&mut self) -> Option<&'a str> {
        self.take(literal_bytes(self.rest.as_bytes()))
    }

    fn skip(&mut self, text: &str) -> Option<()> {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest)
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(taken)
    }
}
