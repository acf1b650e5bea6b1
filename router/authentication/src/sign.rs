//! Signs requests as clients do, for the tools and tests of this repository that use the API without an
//! SDK.

use crate::access_key::AccessKey;
use crate::canonical::{self, BodyHash, Text, hex};
use crate::key::{SERVICE, SigningKeys, TERMINATOR};
use crate::request::{ALGORITHM, push_string_to_sign};
use crate::timestamp::Timestamp;
use http::header::{AUTHORIZATION, HeaderName, HeaderValue, InvalidHeaderValue};
use http::request::Parts;
use std::convert::Infallible;

const DATE: HeaderName = HeaderName::from_static("x-amz-date");
const SESSION_TOKEN: HeaderName = HeaderName::from_static("x-amz-security-token");

/// Signs a request, including all its headers, and adds the signature headers. `at_s` is in Unix seconds;
/// `session_token` is for temporary access keys.
///
/// # Errors
/// If the ID or token is not a valid header value.
pub fn sign(
    parts: &mut Parts,
    body: &[u8],
    key: &AccessKey,
    session_token: Option<&str>,
    region: &str,
    at_s: i64,
) -> Result<(), InvalidHeaderValue> {
    sign_with(&mut SigningKeys::default(), parts, body, key, session_token, region, at_s)
}

/// Like [`sign()`], but caches the derived signing keys.
///
/// # Errors
/// As [`sign()`].
pub fn sign_with(
    day_keys: &mut SigningKeys,
    parts: &mut Parts,
    body: &[u8],
    key: &AccessKey,
    session_token: Option<&str>,
    region: &str,
    at_s: i64,
) -> Result<(), InvalidHeaderValue> {
    let date = Timestamp(at_s).to_string();
    parts.headers.insert(DATE, HeaderValue::from_str(&date)?);
    if let Some(token) = session_token {
        parts.headers.insert(SESSION_TOKEN, HeaderValue::from_str(token)?);
    }
    let mut signed: Vec<&str> = parts.headers.keys().map(HeaderName::as_str).collect();
    signed.sort_unstable();
    let signed = signed.join(";");
    let canonical = canonical::hash(parts, &signed, None, &BodyHash::of(body));
    let day = &date[..8];
    let scope = format!("{day}/{region}/{SERVICE}/{TERMINATOR}");
    let mut text = Text::new();
    push_string_to_sign(&mut text, &date, &scope, &canonical);
    let Ok(day_key) = day_keys.get(&key.id, b"", day, region, || Ok::<_, Infallible>(key.secret.clone()));
    let signature = hex(&day_key.sign(&text));
    let authorization =
        format!("{ALGORITHM} Credential={}/{scope}, SignedHeaders={signed}, Signature={signature}", key.id);
    parts.headers.insert(AUTHORIZATION, HeaderValue::from_str(&authorization)?);
    Ok(())
}
