//! Reads TOML files into their types.
//!
//! The `toml` crate parses the text. Its own deserializer would compile every struct four times: for a table, an array, a
//! date and a spanned value. For our configuration files that is megabytes of machine code, so this one hands a struct
//! only tables. Going through `toml::Value` instead would lose the lines of errors.

use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Unexpected,
    Visitor,
};
use std::fmt;
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue, Error, ValueDeserializer};

/// Like [`toml::from_str`], but a date is read as a string.
///
/// # Errors
/// The text is not TOML, or no `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    from_parsed(DeTable::parse(text)?).map_err(|mismatch| mismatch.in_text(text))
}

/// Reads a parsed file.
///
/// # Errors
/// It is no `T`.
pub fn from_parsed<T: DeserializeOwned>(file: Spanned<DeTable<'_>>) -> Result<T, Mismatch> {
    let span = file.span();
    T::deserialize(Value(&DeValue::Table(file.into_inner()))).map_err(|mismatch| mismatch.at(span))
}

/// A key or value that does not fit its type. It is displayed with the dotted path of its key.
#[derive(Debug)]
pub struct Mismatch(Box<Details>);

#[derive(Debug)]
struct Details {
    message: String,
    /// From the innermost to the outermost.
    keys: Vec<String>,
    span: Option<Range<usize>>,
}

impl Mismatch {
    /// What is wrong, without where.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// The error with its line, column and source line in the text that was parsed.
    pub fn in_text(self, text: &str) -> Error {
        // The library's errors get a position only from the value whose deserializer they pass through.
        let value = Spanned::new(self.0.span.unwrap_or_default(), DeValue::Boolean(true));
        let Err(mut error) = ValueDeserializer::from(value).deserialize_any(Reject(&self.0.message));
        error.set_input(Some(text));
        error
    }

    /// The innermost position stays.
    fn at(mut self, span: Range<usize>) -> Mismatch {
        self.0.span.get_or_insert(span);
        self
    }

    fn under(mut self, key: &str) -> Mismatch {
        self.0.keys.push(key.to_owned());
        self
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.message)?;
        let keys: Vec<&str> = self.0.keys.iter().rev().map(String::as_str).collect();
        if keys.is_empty() { Ok(()) } else { write!(formatter, "\nin `{}`", keys.join(".")) }
    }
}

impl std::error::Error for Mismatch {}

impl de::Error for Mismatch {
    fn custom<T: fmt::Display>(message: T) -> Mismatch {
        Mismatch(Box::new(Details { message: message.to_string(), keys: Vec::new(), span: None }))
    }
}

/// Fails with a message.
struct Reject<'a>(&'a str);

impl Visitor<'_> for Reject<'_> {
    type Value = std::convert::Infallible;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("nothing")
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<Self::Value, E> {
        Err(E::custom(self.0))
    }
}

#[derive(Clone, Copy)]
struct Value<'a>(&'a DeValue<'a>);

/// A [`Value`] in the terms of serde.
enum Content<'a> {
    Text(DeString<'a>),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    Boolean(bool),
    Array(Elements<'a>),
    Table(Entries<'a>),
}

impl<'a> Value<'a> {
    fn content(self) -> Result<Content<'a>, Mismatch> {
        let overflow = |kind: &str| de::Error::custom(format_args!("{kind} number overflowed"));
        Ok(match self.0 {
            DeValue::String(text) => Content::Text(text.as_ref().into()),
            DeValue::Datetime(date) => Content::Text(date.to_string().into()),
            DeValue::Integer(integer) => i64::from_str_radix(integer.as_str(), integer.radix())
                .map(Content::Signed)
                .or_else(|_| u64::from_str_radix(integer.as_str(), integer.radix()).map(Content::Unsigned))
                .map_err(|_| overflow("integer"))?,
            DeValue::Float(float) => {
                let number = float.as_str().parse::<f64>().ok();
                let fits = |number: &f64| !number.is_infinite() || float.as_str().contains("inf");
                Content::Float(number.filter(fits).ok_or_else(|| overflow("floating-point"))?)
            }
            DeValue::Boolean(boolean) => Content::Boolean(*boolean),
            DeValue::Array(array) => Content::Array(Elements(array.iter())),
            DeValue::Table(table) => Content::Table(Entries { entries: table.iter(), current: None }),
        })
    }

    fn entries(self, expected: &dyn Expected) -> Result<Entries<'a>, Mismatch> {
        let content = self.content()?;
        let unexpected = match content {
            Content::Table(entries) => return Ok(entries),
            Content::Text(ref text) => Unexpected::Str(text),
            Content::Signed(number) => Unexpected::Signed(number),
            Content::Unsigned(number) => Unexpected::Unsigned(number),
            Content::Float(number) => Unexpected::Float(number),
            Content::Boolean(boolean) => Unexpected::Bool(boolean),
            Content::Array(_) => Unexpected::Seq,
        };
        Err(de::Error::invalid_type(unexpected, expected))
    }
}

impl<'de> Deserializer<'de> for Value<'_> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.content()? {
            Content::Text(text) => visitor.visit_str(&text),
            Content::Signed(number) => visitor.visit_i64(number),
            Content::Unsigned(number) => visitor.visit_u64(number),
            Content::Float(number) => visitor.visit_f64(number),
            Content::Boolean(boolean) => visitor.visit_bool(boolean),
            Content::Array(elements) => visitor.visit_seq(elements),
            Content::Table(entries) => visitor.visit_map(entries),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        let entries = self.entries(&visitor)?;
        visitor.visit_map(entries)
    }

    /// TOML has no null: `None` is a missing key.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.content()? {
            Content::Text(variant) => visitor.visit_enum(StrDeserializer::new(&variant)),
            Content::Table(entries) if entries.entries.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(entries))
            }
            _ => Err(de::Error::custom("wanted a string, or a table with one key")),
        }
    }

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 char str string bytes byte_buf
        seq map unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

struct Elements<'a>(std::slice::Iter<'a, Spanned<DeValue<'a>>>);

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Mismatch;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Mismatch> {
        let Some(element) = self.0.next() else { return Ok(None) };
        match seed.deserialize(Value(element.get_ref())) {
            Ok(element) => Ok(Some(element)),
            Err(mismatch) => Err(mismatch.at(element.span())),
        }
    }
}

struct Entries<'a> {
    entries: toml::map::Iter<'a, Spanned<DeString<'a>>, Spanned<DeValue<'a>>>,
    /// The entry whose key was read last.
    current: Option<(&'a str, &'a Spanned<DeValue<'a>>)>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Mismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Mismatch> {
        let Some((key, value)) = self.entries.next() else { return Ok(None) };
        self.current = Some((key.get_ref(), value));
        match seed.deserialize(StrDeserializer::<Mismatch>::new(key.get_ref())) {
            Ok(key) => Ok(Some(key)),
            Err(mismatch) => Err(mismatch.at(key.span())),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Mismatch> {
        let (key, value) = self.current.expect("serde reads a key before its value");
        match seed.deserialize(Value(value.get_ref())) {
            Ok(value) => Ok(value),
            Err(mismatch) => Err(mismatch.at(value.span()).under(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use std::collections::BTreeMap;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct File {
        id: Option<Id>,
        ratio: f64,
        on: bool,
        modes: Vec<Mode>,
        labels: BTreeMap<String, String>,
        nodes: Vec<Node>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Id(u64);

    #[derive(Debug, PartialEq, Deserialize)]
    enum Mode {
        Plain,
        Limited(u8),
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Node {
        port: u16,
    }

    #[test]
    fn values_and_errors_are_those_of_the_library() {
        let texts = [
            "",
            "id = 0xff\nratio = 1\non = true\nmodes = ['Plain', { Limited = 3 }]\nlabels.a = 'b'",
            "id = 18_446_744_073_709_551_615\nratio = -inf\n[[nodes]]\nport = 1\n[[nodes]]\nport = 2",
            "ratio = 1e999",
            "id = -1",
            "on = true\nid = 'one'",
            "on = true\nof = false",
            "modes = ['Plain',\n'Fancy']",
            "labels = { a = 1 }",
            "nodes = [7]",
            "nodes = ['seven']",
            "[[nodes]]\nport = 1\n[[nodes]]\nport = 65536",
            "[[nodes]]\nport = 1\n[[nodes]]",
            "[[nodes]]\nport = 1\nprot = 2",
            "[nodes]\nport = 1",
            "on = ",
        ];
        for text in texts {
            let shown = |result: Result<File, Error>| result.map_err(|error| error.to_string());
            assert_eq!(shown(from_str(text)), shown(toml::from_str(text)), "{text}");
        }
    }

    #[test]
    fn without_the_text_an_error_names_its_key() {
        let mismatch = from_parsed::<File>(DeTable::parse("[[nodes]]\nport = true").unwrap()).unwrap_err();
        assert_eq!(mismatch.to_string(), "invalid type: boolean `true`, expected u16\nin `nodes.port`");
    }

    #[test]
    fn a_date_is_a_string() {
        assert_eq!(from_str::<File>("labels.a = 2026-08-01").unwrap().labels["a"], "2026-08-01");
    }
}
