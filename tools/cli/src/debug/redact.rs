//! Removes secrets from settings, and quoted data from error messages.

use evenkeel_http::{REDACTED, redact_url};
use serde_json::Value;
use std::path::Path;

/// The object store options whose values are kept. Any other may be a credential.
const PUBLIC_OPTIONS: [&str; 9] = [
    "region",
    "default_region",
    "endpoint",
    "endpoint_url",
    "allow_http",
    "timeout",
    "connect_timeout",
    "skip_signature",
    "virtual_hosted_style_request",
];
/// How the names of keys with secret values end.
const SECRET_KEYS: [&str; 4] = ["token", "secret", "secret_id", "password"];
/// Hexadecimal digits from which a word may be an encoded key, which begins with an 8-byte hash.
const KEY_DIGITS_MIN: usize = 16;

/// The value of a configuration key, without secrets.
pub fn setting(key: &str, value: Value) -> Value {
    match (key, value) {
        (_, Value::Array(values)) => values.into_iter().map(|value| setting(key, value)).collect(),
        // Receivers put tokens in the path, and even in the host name.
        ("alarms.webhook", Value::String(_)) => REDACTED.into(),
        ("archive.options", Value::String(text)) => option(&text).into(),
        (_, Value::String(_)) if SECRET_KEYS.iter().any(|end| key.ends_with(end)) => REDACTED.into(),
        // A path may contain `@`.
        (_, Value::String(text)) if text.starts_with('/') || text.starts_with("file://") => text.into(),
        (_, Value::String(text)) => redact_url(&text).into(),
        (_, value) => value,
    }
}

fn option(text: &str) -> String {
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    match text.split_once('=') {
        Some((name, value)) if PUBLIC_OPTIONS.contains(&name.trim_start_matches("aws_")) => {
            format!("{name}={}", redact_url(value))
        }
        Some((name, _)) if is_name(name) => format!("{name}={REDACTED}"),
        _ => REDACTED.to_owned(),
    }
}

/// Describes an unusable configuration file. The real error may quote a line with a secret.
pub fn config_error(file: &Path) -> String {
    format!("missing, unreadable or invalid; run `evenkeel config check {}`", file.display())
}

/// An error message, up to where it begins to quote a key, a value or an object store's response.
pub fn message(text: &str) -> String {
    let text = redact_url(text).replace("[archive]", "archive");
    let key = text.as_bytes().windows(KEY_DIGITS_MIN).position(|word| word.iter().all(u8::is_ascii_hexdigit));
    match [text.find(['"', '`', '[', '{', '<', '\n']), text.find(" '"), key].into_iter().flatten().min() {
        Some(end) => format!("{} {REDACTED}", text[..end].trim_end()),
        None => text,
    }
}

/// Redacts every string in a value. One with a space counts as a message, so that new fields are covered too.
pub fn messages(value: &mut Value) {
    match value {
        Value::String(text) if text.contains(' ') => *text = message(text),
        Value::String(text) => *text = redact_url(text),
        Value::Array(values) => values.iter_mut().for_each(messages),
        Value::Object(fields) => fields.values_mut().for_each(messages),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_known_options_keep_their_values() {
        let given =
            json!(["region=eu", "endpoint=https://a:b@s3?sig=c", "new_token=x", "c2VjcmV0==", "secret"]);
        let kept =
            ["region=eu", "endpoint=https://REDACTED@s3?REDACTED", "new_token=REDACTED", REDACTED, REDACTED];
        assert_eq!(setting("archive.options", given), json!(kept));
    }

    #[test]
    fn messages_end_where_quoted_data_begins() {
        let job = |error: &str| json!({ "jobs": [{ "error": format!("the node's flush failed: {error}") }] });
        for quoted in ["\"ann\"", "'ann'", "[97, 110]", "<KeyId>AKIA</KeyId>", "0123456789abcdef616e6e"] {
            let mut status = job(quoted);
            messages(&mut status);
            assert_eq!(status, job(REDACTED));
        }
    }
}
