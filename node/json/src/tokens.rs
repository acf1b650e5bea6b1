//! The structure of a JSON text, found without parsing it or allocating.

use memchr::{memchr2, memchr3_iter};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    OpenList,
    OpenObject,
    Close,
    Comma,
    Colon,
    /// With its quotes and escapes.
    String(&'a [u8]),
}

/// Skips numbers, literals and whitespace. It accepts any bytes, and agrees with a parser up to the first syntax error.
pub struct Tokens<'a> {
    json: &'a [u8],
    offset: usize,
}

impl<'a> Tokens<'a> {
    pub fn new(json: &'a [u8]) -> Tokens<'a> {
        Tokens { json, offset: 0 }
    }

    /// Where the last token ended.
    pub(crate) fn offset(&self) -> usize {
        self.offset
    }

    /// Reads a string whose opening quote was the last byte. `None` if it does not end.
    fn string(&mut self) -> Option<&'a [u8]> {
        let start = self.offset - 1;
        loop {
            self.offset += memchr2(b'"', b'\\', self.json.get(self.offset..)?)? + 1;
            if self.json[self.offset - 1] == b'"' {
                return Some(&self.json[start..self.offset]);
            }
            self.offset += 1;
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    #[inline]
    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            let byte = *self.json.get(self.offset)?;
            self.offset += 1;
            return Some(match byte {
                b'[' => Token::OpenList,
                b'{' => Token::OpenObject,
                b']' | b'}' => Token::Close,
                b',' => Token::Comma,
                b':' => Token::Colon,
                b'"' => Token::String(self.string()?),
                _ => continue,
            });
        }
    }
}

/// Whether a text has more than this many list elements and fields. An empty list or object counts as if it had one.
pub fn has_more_values(json: &[u8], count: usize) -> bool {
    let begins_value =
        |token: &Token<'_>| matches!(token, Token::OpenList | Token::OpenObject | Token::Comma);
    may_have_more_values(json, count) && Tokens::new(json).filter(begins_value).nth(count).is_some()
}

/// A faster [`has_more_values`] that also counts the punctuation in strings.
pub fn may_have_more_values(json: &[u8], count: usize) -> bool {
    json.len() > count && memchr3_iter(b'[', b'{', b',', json).nth(count).is_some()
}
