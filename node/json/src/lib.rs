//! The one entry through which servers parse JSON. `cargo xtask tidy` rejects any other.
//!
//! Two bytes of JSON can take hundreds once they are parsed, and each level of nesting takes a stack frame. So the values
//! of a document are counted before it is parsed, and no parser descends more than [`DEPTH_MAX`] levels.
//!
//! Member names mean nothing here. With its feature `raw_value`, serde_json reserves one that any attribute may have, and
//! parses the text under it as another document. `deny.toml` bans that feature, and [`Raw`] takes its place.

mod raw;
mod tokens;

pub use raw::{Raw, first_value_bytes};
pub use tokens::{Token, Tokens, has_more_values, may_have_more_values};

use serde::de::{Deserialize, Error as _};
use serde_json::{Deserializer, Error, Result};

/// serde_json's own limit for what it decodes. It skips other values without recursion.
pub const DEPTH_MAX: usize = 128;
/// The list elements and fields of a document without items.
pub const VALUES_MAX: usize = 256 * 1024;

/// Parses a document of up to [`VALUES_MAX`] values.
///
/// # Errors
/// It is malformed, exceeds a limit or is no `T`.
pub fn from_slice<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T> {
    check(json, VALUES_MAX)?;
    serde_json::from_slice(json)
}

/// Like [`from_slice`].
///
/// # Errors
/// The same.
pub fn from_str<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T> {
    // As bytes, so that a type is compiled for one reader only.
    from_slice(json.as_bytes())
}

/// Parses a document with items, which may have millions of values. The caller must have limited them by DynamoDB's rules.
///
/// # Errors
/// It is malformed, too deep or no `T`.
pub fn with_items<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T> {
    serde_json::from_slice(json)
}

/// Parses documents that follow each other, with up to `values_max` values together.
///
/// # Errors
/// One is malformed, too deep or no `T`, or they exceed the limit.
pub fn sequence<'a, T: Deserialize<'a>>(json: &'a [u8], values_max: usize) -> Result<Vec<T>> {
    check(json, values_max)?;
    Deserializer::from_slice(json).into_iter().collect()
}

fn check(json: &[u8], values_max: usize) -> Result<()> {
    if has_more_values(json, values_max) { Err(too_many(values_max)) } else { Ok(()) }
}

fn too_many(values_max: usize) -> Error {
    Error::custom(format_args!("more than {values_max} list elements and fields"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn the_name_that_serde_json_can_reserve_is_an_ordinary_member() {
        for value in [r#""1""#, r#"{"L":[null,true,-1,2,0.5]}"#] {
            let text = format!(r#"[{{"$serde_json::private::RawValue":{value}}}]"#);
            assert_eq!(from_str::<Value>(&text).unwrap().to_string(), text);
            assert_eq!(Raw::new(&text).unwrap().elements().unwrap()[0].members().unwrap()[0].1.get(), value);
        }
    }

    #[test]
    fn values_are_limited_but_not_the_punctuation_of_strings() {
        let list = |count| format!("[{}]", vec![r#""\",[{""#; count].join(","));
        assert!(from_str::<Value>(&list(VALUES_MAX)).is_ok());
        let error = from_str::<Value>(&list(VALUES_MAX + 1)).unwrap_err();
        assert_eq!(error.to_string(), "more than 262144 list elements and fields");
        assert_eq!(sequence::<Vec<u8>>(b"[1,2] [3]", 3).unwrap(), [vec![1, 2], vec![3]]);
        assert!(sequence::<Vec<u8>>(b"[1,2] [3]", 2).is_err());
    }

    #[test]
    fn no_entry_descends_beyond_the_limit() {
        let text = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(from_str::<Value>(&text).is_err());
        assert!(with_items::<Value>(text.as_bytes()).is_err());
        let text = "[".repeat(200) + &"]".repeat(200);
        let levels = std::iter::successors(Raw::new(&text).ok(), |outer| outer.elements().ok()?.pop());
        assert_eq!(levels.count(), 1 + DEPTH_MAX);
    }
}
