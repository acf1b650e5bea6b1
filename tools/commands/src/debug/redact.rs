//! Removes secrets from settings, and quoted data from error messages.

use evenkeel_http::{REDACTED, redact_url};
use evenkeel_objects::is_store_option;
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
/// The same for object store options. Conditional requests may have headers.
const SECRET_OPTIONS: [&str; 6] = ["key", "key_base64", "secret", "token", "password", "copy_if_not_exists"];
/// Hexadecimal digits from which a word may be an encoded key, which begins with an 8-byte hash.
const KEY_DIGITS_MIN: usize = 16;

/// The value of a configuration key, without secrets.
pub fn setting(key: &str, value: Value) -> Value {
    match (key, value) {
        (_, Value::Array(values)) => values.into_iter().map(|value| setting(key, value)).collect(),
        ("archive.options", Value::String(text)) => option(&text).into(),
        (_, Value::String(_)) if is_secret_key(key) => REDACTED.into(),
        // A path may contain `@`.
        (_, Value::String(text)) if text.starts_with('/') || text.starts_with("file://") => text.into(),
        (_, Value::String(text)) => redact_url(&text).into(),
        (_, value) => value,
    }
}

/// Like [`setting`], but for the operator's own scripts: it keeps names, paths and the options that are not secret.
pub fn secrets(key: &str, value: Value) -> Value {
    match (key, value) {
        (_, Value::Array(values)) => values.into_iter().map(|value| secrets(key, value)).collect(),
        ("archive.options", Value::String(text)) => match text.split_once('=') {
            Some((name, value)) if is_store_option(name) => {
                let lowercase = name.trim().to_ascii_lowercase();
                let is_secret =
                    SECRET_OPTIONS.iter().any(|end| lowercase.ends_with(end)) || value.contains('{');
                format!("{name}={}", if is_secret { REDACTED.to_owned() } else { redact_url(value) }).into()
            }
            _ => option(&text).into(),
        },
        // Without a colon, `@` belongs to a name or a path.
        (_, Value::String(text)) if !text.contains(':') && !is_secret_key(key) => text.into(),
        (_, value) => setting(key, value),
    }
}

fn is_secret_key(key: &str) -> bool {
    // Receivers put tokens in the path, and even in the host name.
    key == "alarms.webhook" || SECRET_KEYS.iter().any(|end| key.ends_with(end))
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
    fn config_show_hides_only_secrets() {
        let public = json!(["AWS_REGION = eu", "access_key_id=id", "account_name=a", "s3_express=true"]);
        assert_eq!(secrets("archive.options", public.clone()), public);
        assert_eq!(secrets("report_as", json!("shop@app1")), "shop@app1");
        for name in
            ["AWS_SECRET_ACCESS_KEY ", "sas_token", "client_secret", "sse_customer_key_base64", "misspelt"]
        {
            assert_eq!(secrets("archive.options", json!(format!("{name}=x"))), format!("{name}=REDACTED"));
        }
        assert_eq!(secrets("seeds", json!("http://ann:x@db1:1")), "http://REDACTED@db1:1");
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
