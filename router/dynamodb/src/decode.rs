//! Decodes a body in one pass, and translates decoder errors to DynamoDB's.
//!
//! A validation failure inside a value travels as a custom decoder error prefixed with [`VALIDATION_TAG`]. Every other
//! decoder error is a SerializationException. Tags stand in for types because a serde error carries nothing but text.

use crate::abbreviation::{MESSAGE_BYTES_MAX, formatted};
use crate::error::{ApiError, ErrorKind, ValidationKind};
use crate::member_counts;
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer, Error, Unexpected, Visitor};
use std::fmt;

/// The prefix of a decoder error that is a ValidationException.
pub(crate) const VALIDATION_TAG: char = '\u{E000}';
/// Follows [`VALIDATION_TAG`] if the error is [`ValidationKind::Verbatim`].
pub(crate) const VERBATIM_TAG: char = '\u{E002}';
/// Precedes BatchWriteItem's variant of the message.
pub(crate) const BATCH_TAG: char = '\u{E001}';

/// Decodes the body of a request that has no attribute values.
///
/// # Errors
/// SerializationException for malformed JSON (without a text) and for values of the wrong JSON type,
/// ValidationException for too many members, and for attribute values that break a rule.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    member_counts::check(body)?;
    decode_with(body, |text, _| text)
}

/// Like [`decode`], for a request about items. Its attribute values do not count as members.
pub(crate) fn decode_items<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    member_counts::check_with_items(body)?;
    decode_with(body, |text, _| text)
}

/// Like `decode_items`, with BatchWriteItem's messages.
pub(crate) fn decode_batch<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    member_counts::check_with_items(body)?;
    decode_with(body, |_, text| text)
}

/// Decodes a body. Where BatchWriteItem's message differs, `choose` receives the general one, then the batch one.
fn decode_with<T: DeserializeOwned>(
    body: &[u8],
    choose: for<'t> fn(&'t str, &'t str) -> &'t str,
) -> Result<T, ApiError> {
    evenkeel_json::with_items(body).map_err(|error| {
        // It may quote a whole string. A tagged text has two messages, and must keep its middle.
        let text = formatted(&error, 8 * MESSAGE_BYTES_MAX);
        let text = text.rsplit_once(" at line ").map_or(text.as_str(), |(text, _)| text);
        if let Some(at) = text.find(VALIDATION_TAG) {
            let text = &text[at + VALIDATION_TAG.len_utf8()..];
            if let Some(text) = text.strip_prefix(VERBATIM_TAG) {
                return ApiError::validation(text).classified(ValidationKind::Verbatim);
            }
            let (usual, batch) = text.split_once(BATCH_TAG).unwrap_or((text, text));
            return ApiError::validation(choose(usual, batch));
        }
        if text.starts_with("recursion limit") {
            return ApiError::validation(TOO_DEEP);
        }
        let message = if error.is_data() { conversion(text) } else { String::new() };
        ApiError::new(ErrorKind::Serialization, message)
    })
}

/// A boolean. DynamoDB also accepts certain strings.
pub(crate) struct Flag(pub bool);

impl<'de> Deserialize<'de> for Flag {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(FlagVisitor)
    }
}

struct FlagVisitor;

impl Visitor<'_> for FlagVisitor {
    type Value = Flag;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a boolean")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Flag, E> {
        Ok(Flag(value))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Flag, E> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "t" | "yes" | "y" | "1" => Ok(Flag(true)),
            "false" | "f" | "no" | "n" | "0" => Ok(Flag(false)),
            _ => Err(E::invalid_type(Unexpected::Str(text), &self)),
        }
    }
}

/// Reads a member that is a [`Flag`] or absent.
pub(crate) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    Ok(Option::<Flag>::deserialize(deserializer)?.map(|flag| flag.0))
}

/// Reads an optional integer, truncating any fraction.
pub(crate) fn whole<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    Ok(Option::<Integer>::deserialize(deserializer)?.map(|whole| whole.0))
}

struct Integer(i64);

impl<'de> Deserialize<'de> for Integer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(IntegerVisitor)
    }
}

struct IntegerVisitor;

impl Visitor<'_> for IntegerVisitor {
    type Value = Integer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("i64")
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Integer, E> {
        Ok(Integer(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Integer, E> {
        Ok(Integer(i64::try_from(number).unwrap_or(i64::MAX)))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Integer, E> {
        // The cast truncates and saturates.
        Ok(Integer(number as i64))
    }
}

/// Reads an optional time in Unix seconds, and returns milliseconds.
pub(crate) fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    // The cast saturates.
    Ok(Option::<f64>::deserialize(deserializer)?.map(|seconds| (seconds * 1000.0).round() as i64))
}

/// "invalid type: integer `5`, expected a string" in DynamoDB's words.
fn conversion(text: &str) -> String {
    // Given an array, the decoder takes it for a structure and complains of its length.
    if text.starts_with("invalid length") {
        return "Unrecognized collection type found where not expected".to_owned();
    }
    let Some((found, expected)) =
        text.strip_prefix("invalid type: ").and_then(|rest| rest.rsplit_once(", expected "))
    else {
        return text.to_owned();
    };
    let token = match found.split([' ', '`']).next().unwrap_or(found) {
        "map" => return "Start of structure or map found where not expected".to_owned(),
        "sequence" if expected.starts_with("a string") => {
            return "Unrecognized collection type class java.lang.String".to_owned();
        }
        "sequence" => return "Unrecognized collection type found where not expected".to_owned(),
        "integer" | "floating" => "NUMBER_VALUE",
        "boolean" if found.contains("true") => "TRUE_VALUE",
        "boolean" => "FALSE_VALUE",
        "null" => "NULL_VALUE",
        _ => "STRING_VALUE",
    };
    let wanted = match expected {
        "a boolean" if token == "STRING_VALUE" => return "Unexpected token received from parser".to_owned(),
        "a boolean" => "Boolean",
        "i64" | "u64" | "u32" | "i32" => "Integer",
        text if text.starts_with("a string") => "String",
        "an attribute value" => return "Unexpected value type in payload".to_owned(),
        _ => return "Unexpected field type".to_owned(),
    };
    format!("{token} cannot be converted to {wanted}")
}

pub(crate) const TOO_DEEP: &str = "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit";
