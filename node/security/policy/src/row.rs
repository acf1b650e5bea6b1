//! The JSON of security rows that hold documents.
//!
//! Release 0.5.0 stores a document with some forms of dates twice: with Unix seconds in their place, and as it was given,
//! in the member `original`.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Row<T> {
    #[serde(flatten)]
    value: T,
    original: Option<T>,
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers are valid JSON")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let Row { value, original } = evenkeel_json::from_slice(bytes).ok()?;
    Some(original.unwrap_or(value))
}
