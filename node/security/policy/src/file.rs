//! Finds the document in a file, as editors, shells and the AWS CLI write it.

use crate::json::Object;
use crate::policy::{DOCUMENT_BYTES_MAX, PolicyError};

/// The members under which `aws iam get-policy-version`, `get-user-policy` and `aws dynamodb get-resource-policy` print a
/// document.
const WRAPPERS: [&str; 6] =
    ["Role", "AssumeRolePolicyDocument", "PolicyVersion", "Document", "PolicyDocument", "Policy"];
const WRAPPERS_MAX: usize = 8;

/// The policy document in a file, which is UTF-8 or has a byte order mark. The document may be quoted, URL-encoded or
/// wrapped in an AWS response.
///
/// # Errors
/// The file is not text, or only describes a policy.
pub fn document_in_file(bytes: &[u8]) -> Result<String, PolicyError> {
    let invalid = |reason: &str| PolicyError::Document(reason.to_owned());
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // JSON has no NUL, but ASCII in UTF-16 does.
    if is_malformed || text.contains('\0') {
        return Err(invalid("the file is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8"));
    }
    let mut text = text.into_owned();
    for _ in 0..WRAPPERS_MAX {
        let Some(inner) = unwrap(text.trim()) else { break };
        text = inner;
    }
    let text = text.trim();
    if Object::parse(text).is_ok_and(|object| object.0.contains_key("DefaultVersionId")) {
        return Err(invalid("`aws iam get-policy` prints no document; use `aws iam get-policy-version`"));
    }
    // The AWS CLI's indentation can triple the size. JSON strings contain no line breaks.
    let is_padded = text.len() > DOCUMENT_BYTES_MAX && Object::parse(text).is_ok();
    Ok(if is_padded { text.lines().map(str::trim).collect() } else { text.to_owned() })
}

/// Removes one layer, if there is one.
fn unwrap(text: &str) -> Option<String> {
    match text.as_bytes() {
        [b'"', ..] => evenkeel_json::from_str(text).ok(),
        [b'%', ..] => percent_encoding::percent_decode_str(text)
            .decode_utf8()
            .ok()
            .filter(|decoded| decoded != text)
            .map(Into::into),
        // `--output text` appends the revision.
        [b'{', .., b'0'..=b'9'] => {
            text.trim_end_matches(|one: char| one.is_ascii_digit()).strip_suffix('\t').map(str::to_owned)
        }
        _ => {
            let mut object = Object::parse(text).ok().filter(|object| !object.0.contains_key("Statement"))?;
            WRAPPERS.iter().find_map(|name| object.take(name)).map(str::to_owned)
        }
    }
}
