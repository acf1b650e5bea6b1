//! Credentials in URLs: decoding them for requests, and removing them from output.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_authentication::percent_decode;
use http::{HeaderValue, Uri};

pub const REDACTED: &str = "REDACTED";

/// The percent-decoded `name:password` of a URL. A missing password is empty.
pub fn url_credentials(url: &Uri) -> Option<Vec<u8>> {
    let (credentials, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (name, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    Some([percent_decode(name), percent_decode(password)].join(&b':'))
}

/// The Authorization header for `name:password` (RFC 7617).
pub(crate) fn basic(credentials: &[u8]) -> HeaderValue {
    let text = format!("Basic {}", BASE64.encode(credentials));
    let mut header = HeaderValue::try_from(text).expect("base64 is visible ASCII");
    header.set_sensitive(true);
    header
}

/// Removes the credentials and the query from a text that may contain a URL. The URL may be malformed, so in doubt this
/// removes too much.
pub fn redact_url(text: &str) -> String {
    let (scheme, rest) = match text.find("://") {
        Some(index) => text.split_at(index + "://".len()),
        None if text.contains('@') => ("", text),
        None => return text.to_owned(),
    };
    let (rest, query) = match rest.split_once(['?', '#']) {
        Some((_, query)) if query.contains('@') => return format!("{scheme}{REDACTED}"),
        Some((rest, _)) => (rest, format!("?{REDACTED}")),
        None => (rest, String::new()),
    };
    match rest.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}{REDACTED}@{host}{query}"),
        None => format!("{scheme}{rest}{query}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_percent_decoded() {
        for (url, expected) in [
            ("http://a%40b:p%2F:+%25@h:1/x", Some("a@b:p/:+%")),
            ("http://token@[::1]/", Some("token:")),
            ("http://h/a@b", None),
        ] {
            assert_eq!(url_credentials(&url.parse().unwrap()).as_deref(), expected.map(str::as_bytes));
        }
    }

    #[test]
    fn malformed_urls_are_redacted_too() {
        for (url, expected) in [
            ("s3://bucket/prefix", "s3://bucket/prefix"),
            ("https://ann:a/b @c@h/x?sig=1", "https://REDACTED@h/x?REDACTED"),
            ("https://ann:a?b@h/x", "https://REDACTED"),
            ("ann:secret@h:1", "REDACTED@h:1"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }
}
