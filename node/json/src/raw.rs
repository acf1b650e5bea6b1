//! Values as text, for readers that need the digits of a number, repeated members or a position in a file.

use crate::tokens::{Token, Tokens};
use crate::{DEPTH_MAX, from_str, too_many};
use serde::de::{Error as _, IgnoredAny};
use serde_json::{Deserializer, Error, Result};
use std::collections::BTreeMap;

/// The elements or members of one value. No list in an item has as many.
const PARTS_MAX: usize = 1024 * 1024;

/// One value with valid syntax, as a slice of its document.
#[derive(Clone, Copy, Debug)]
pub struct Raw<'a> {
    text: &'a str,
    /// The lists and objects around it. This bounds the recursion of any reader.
    depth: usize,
}

impl<'a> Raw<'a> {
    /// # Errors
    /// The document is malformed.
    pub fn new(json: &'a str) -> Result<Raw<'a>> {
        serde_json::from_str::<IgnoredAny>(json)?;
        Ok(Raw { text: json.trim_ascii(), depth: 0 })
    }

    /// Documents that follow each other, up to the first malformed one.
    pub fn sequence(json: &'a str) -> impl Iterator<Item = Result<Raw<'a>>> {
        let mut values = Deserializer::from_str(json).into_iter::<IgnoredAny>();
        std::iter::from_fn(move || {
            let start = values.byte_offset();
            let value = values.next()?;
            Some(value.map(|_| Raw { text: json[start..values.byte_offset()].trim_ascii(), depth: 0 }))
        })
    }

    /// Its text, without whitespace around it.
    pub fn get(self) -> &'a str {
        self.text
    }

    /// The elements of an array.
    ///
    /// # Errors
    /// It is no array, or exceeds a limit.
    pub fn elements(self) -> Result<Vec<Raw<'a>>> {
        if !self.text.starts_with('[') {
            return Err(Error::custom("expected a JSON array"));
        }
        self.split(|_, element| Ok(element))
    }

    /// The members of an object in their order, repeated ones included.
    ///
    /// # Errors
    /// It is no object, exceeds a limit, or has a name that is not Unicode.
    pub fn members(self) -> Result<Vec<(String, Raw<'a>)>> {
        if !self.text.starts_with('{') {
            return Err(Error::custom("expected a JSON object"));
        }
        // Parsing the whole object gives the error its position.
        let located = |error| from_str::<BTreeMap<String, IgnoredAny>>(self.text).err().unwrap_or(error);
        self.split(|name, value| Ok((serde_json::from_str(name).map_err(located)?, value)))
    }

    /// Converts each part of an array or object, given its quoted name if it has one.
    fn split<T>(self, convert: impl Fn(&'a str, Raw<'a>) -> Result<T>) -> Result<Vec<T>> {
        if self.depth == DEPTH_MAX {
            return Err(Error::custom("recursion limit exceeded"));
        }
        let inside = &self.text[1..];
        let mut tokens = Tokens::new(inside.as_bytes());
        let mut parts = Vec::new();
        let mut name = "";
        let mut start = 0;
        let mut nesting = 0;
        while let Some(token) = tokens.next() {
            let end = tokens.offset() - 1;
            match token {
                Token::OpenList | Token::OpenObject => nesting += 1,
                Token::Close if nesting > 0 => nesting -= 1,
                Token::Colon if nesting == 0 => {
                    name = &inside[start..end];
                    start = end + 1;
                }
                Token::Comma | Token::Close if nesting == 0 => {
                    if parts.len() == PARTS_MAX {
                        return Err(too_many(PARTS_MAX));
                    }
                    let text = inside[start..end].trim_ascii();
                    if !text.is_empty() {
                        parts.push(convert(name, Raw { text, depth: self.depth + 1 })?);
                    }
                    start = end + 1;
                }
                _ => {}
            }
        }
        Ok(parts)
    }
}

/// Where the value at the start of a text ends; `None` if it is malformed.
pub fn first_value_bytes(text: &str) -> Option<usize> {
    let mut values = Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    Some(values.byte_offset())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_keep_their_text_and_order() {
        let object = Raw::new(r#" { "b" : 1.50 , "\u0061:":[ "],\\" ,{"c":[]}, 1e999 ],"b":{ } } "#).unwrap();
        let members = object.members().unwrap();
        let texts = Vec::from_iter(members.iter().map(|(name, value)| (name.as_str(), value.get())));
        assert_eq!(texts, [("b", "1.50"), ("a:", r#"[ "],\\" ,{"c":[]}, 1e999 ]"#), ("b", "{ }")]);
        let elements = Vec::from_iter(members[1].1.elements().unwrap().into_iter().map(Raw::get));
        assert_eq!(elements, [r#""],\\""#, r#"{"c":[]}"#, "1e999"]);
        assert!(members[2].1.members().unwrap().is_empty());
        assert!(object.elements().is_err());
        assert!(members[0].1.members().is_err());
    }

    #[test]
    fn errors_have_their_position_in_the_document() {
        let mut values = Raw::sequence("{} 7\n[1]\n{,}");
        let texts = Vec::from_iter(values.by_ref().take(3).map(|value| value.unwrap().get()));
        assert_eq!(texts, ["{}", "7", "[1]"]);
        assert_eq!(values.next().unwrap().unwrap_err().line(), 3);
        assert_eq!(Raw::new("{\n\"\\ud800\":1}").unwrap().members().unwrap_err().line(), 2);
    }
}
