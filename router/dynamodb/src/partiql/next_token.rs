//! NextToken: where the next page of a SELECT starts.
//!
//! | bytes | |
//! |---:|---|
//! | 1 | version: 2 with [`Position::by_range`], otherwise 1 |
//! | 8 | hash of the statement and its parameters, little-endian |
//! | 2 | index of the read, little-endian |
//! | … | the exclusive start key, as an item; empty if the read has not started |
//!
//! The token is base64-encoded. Routers of all releases read it, so the key and the hash use item version 1.

use crate::error::ApiError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_model::{AttributeValue, Attributes, ItemView, encode_item};
use xxhash_rust::xxh3::Xxh3;

const VERSION: u8 = 1;
const VERSION_BY_RANGE: u8 = 2;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Position {
    /// The index of the read.
    pub read: usize,
    /// The exclusive start key, if the read has started.
    pub start: Option<Attributes>,
    /// Whether the plan reads separate ranges where release 564a2dec reads a whole item collection. The two plans
    /// number their reads differently.
    pub by_range: bool,
}

pub(super) fn hash(statement: &str, parameters: &[AttributeValue]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&encode_item(&Attributes::from_iter([("", AttributeValue::L(parameters.to_vec()))])));
    hash.update(statement.as_bytes());
    hash.digest()
}

impl Position {
    pub(super) fn encode(&self, statement: u64) -> String {
        let read = u16::try_from(self.read).expect("a statement has few reads");
        let mut bytes = vec![if self.by_range { VERSION_BY_RANGE } else { VERSION }];
        bytes.extend_from_slice(&statement.to_le_bytes());
        bytes.extend_from_slice(&read.to_le_bytes());
        bytes.extend(self.start.iter().flat_map(encode_item));
        STANDARD.encode(bytes)
    }

    pub(super) fn decode(token: &str, statement: u64) -> Result<Position, ApiError> {
        let invalid = || ApiError::validation("Invalid NextToken");
        let bytes = STANDARD.decode(token).map_err(|_| invalid())?;
        let (version, rest) = bytes.split_first().ok_or_else(invalid)?;
        let (of, rest) = rest.split_first_chunk().ok_or_else(invalid)?;
        let (read, start) = rest.split_first_chunk().ok_or_else(invalid)?;
        if ![VERSION, VERSION_BY_RANGE].contains(version) {
            return Err(invalid());
        }
        if u64::from_le_bytes(*of) != statement {
            return Err(ApiError::validation("NextToken does not match request"));
        }
        let start = if start.is_empty() {
            None
        } else {
            Some(ItemView::check(start).map_err(|_| invalid())?.to_attributes())
        };
        Ok(Position { read: u16::from_le_bytes(*read).into(), start, by_range: *version == VERSION_BY_RANGE })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_for_its_statement_only() {
        let text = |text: &str| AttributeValue::S(text.to_owned());
        let start = Some(Attributes::from_iter([("pk", text("a"))]));
        let statement = hash("SELECT * FROM t WHERE x = ?", &[text("a")]);
        for position in
            [Position { read: 3, start, by_range: true }, Position { read: 4, start: None, by_range: false }]
        {
            let token = position.encode(statement);
            assert_eq!(Position::decode(&token, statement), Ok(position));
            for other in
                [hash("SELECT * FROM t WHERE x = ?", &[text("b")]), hash("SELECT * FROM t", &[text("a")])]
            {
                let error = Position::decode(&token, other).unwrap_err();
                assert_eq!(error.message, "NextToken does not match request");
            }
        }
        for token in ["", "?", "AQ==", "AwAAAAAAAAAAAAA="] {
            assert_eq!(Position::decode(token, 0).unwrap_err().message, "Invalid NextToken", "{token}");
        }
    }
}
