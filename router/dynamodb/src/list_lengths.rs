//! Rejects overlong lists before they are parsed.
//!
//! A request's own limits are checked after decoding, in DynamoDB's order and words. But three bytes of JSON can decode
//! to over a kilobyte, so a list that is far beyond any limit must not get that far.

use crate::attribute::ITEM_TOO_LARGE;
use crate::error::{ApiError, ValidationKind};
use evenkeel_model::limits::{ITEM_BYTES_MAX, VECTOR_DIMENSIONS_MAX};

/// The limit for lists of actions, keys, parameters and the like.
const MEMBERS_MAX: usize = 16 * 1024;
/// Each member of a list or set in an item counts for at least a byte.
const VALUES_MAX: usize = ITEM_BYTES_MAX;
/// The decoder rejects anything deeper.
const DEPTH_MAX: usize = 128;

const _: () = assert!(MEMBERS_MAX > VECTOR_DIMENSIONS_MAX);

/// Checks the length of every JSON array. Malformed JSON is left to the decoder.
///
/// # Errors
/// A ValidationException for the first array that is too long.
pub(crate) fn check(body: &[u8]) -> Result<(), ApiError> {
    if body.len() <= 2 * MEMBERS_MAX || body.iter().filter(|byte| **byte == b',').count() < MEMBERS_MAX {
        return Ok(());
    }
    // For each open array or object, its commas so far and its limit.
    let mut open: Vec<(usize, usize)> = Vec::new();
    let mut last_string: &[u8] = &[];
    let mut rest = body;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'"' => (last_string, rest) = split_string(rest),
            b'{' | b'[' if open.len() > DEPTH_MAX => break,
            b'{' => open.push((0, usize::MAX)),
            b'[' if matches!(last_string, b"L" | b"SS" | b"NS" | b"BS") => open.push((0, VALUES_MAX)),
            b'[' => open.push((0, MEMBERS_MAX)),
            b'}' | b']' => open.truncate(open.len().saturating_sub(1)),
            b',' => {
                let Some((commas, members_max)) = open.last_mut() else { break };
                *commas += 1;
                if commas == members_max {
                    return Err(too_long(*members_max));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Splits text that follows an opening quote into the string's content and what follows it.
fn split_string(text: &[u8]) -> (&[u8], &[u8]) {
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => return (&text[..at], &text[at + 1..]),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    (text, &[])
}

fn too_long(members_max: usize) -> ApiError {
    match members_max {
        VALUES_MAX => ApiError::validation(ITEM_TOO_LARGE).classified(ValidationKind::ItemLimit),
        _ => ApiError::validation(format!("A list in the request has more than {members_max} members")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::TransactWriteItems;

    fn list(name: &str, member: &str, length: usize) -> Vec<u8> {
        format!(r#"{{"{name}": [{}]}}"#, vec![member; length].join(",")).into_bytes()
    }

    #[test]
    fn each_list_has_the_limit_of_its_kind() {
        for (name, member, length) in [
            ("Keys", r#"{"a":[1,2],"b":"\",]"}"#, MEMBERS_MAX),
            ("L", "{}", VALUES_MAX),
            ("SS", "1", VALUES_MAX),
        ] {
            assert!(check(&list(name, member, length)).is_ok(), "{name}");
            assert!(check(&list(name, member, length + 1)).is_err(), "{name}");
        }
    }

    #[test]
    fn a_transaction_of_countless_actions_is_not_decoded() {
        let error = TransactWriteItems::parse(&list("TransactItems", "{}", 100_000)).unwrap_err();
        assert_eq!(error.message, "A list in the request has more than 16384 members");
    }
}
