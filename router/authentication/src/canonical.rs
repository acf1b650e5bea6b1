//! Rebuilds the canonical form of a request, which the client signed, and hashes it.

use crate::head::RequestHead;
use data_encoding::HEXLOWER;
use http::uri::Authority;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use ring::digest::{Digest, SHA256, digest};
use smallvec::SmallVec;

/// Everything but the unreserved characters of RFC 3986, section 2.3.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Text to be hashed. That of a typical request stays on the stack.
pub(crate) type Text = SmallVec<[u8; 1024]>;

pub(crate) fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

pub(crate) fn push_hash(out: &mut Text, hash: &Digest) {
    let mut digits = [0; 64];
    HEXLOWER.encode_mut(hash.as_ref(), &mut digits);
    out.extend_from_slice(&digits);
}

/// Appends lines, each with its line feed.
pub(crate) fn push_lines(out: &mut Text, lines: &[&str]) {
    for line in lines {
        out.extend_from_slice(line.as_bytes());
        out.push(b'\n');
    }
}

/// Reads 64 lower-case hexadecimal digits.
pub(crate) fn unhex(text: &str) -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    (text.len() == 64 && HEXLOWER.decode_mut(text.as_bytes(), &mut bytes).is_ok()).then_some(bytes)
}

/// The request's host, if it has a port. Some clients sign the host alone but send the port too.
pub(crate) fn host_without_port(head: &impl RequestHead) -> Option<&str> {
    let host = head.text("host").or_else(|| head.uri().authority().map(Authority::as_str))?;
    let (name, port) = host.rsplit_once(':')?;
    let is_port = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    // An IPv6 address is in brackets only to separate it from the port.
    let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    is_port.then_some(name)
}

/// The hash of the canonical request. `signed_headers` are sorted and separated by semicolons. `signed_host` replaces
/// the request's host.
pub(crate) fn hash(
    head: &impl RequestHead,
    signed_headers: &str,
    signed_host: Option<&str>,
    body: &BodyHash,
) -> Digest {
    // Hashing one buffer is faster than hashing many small pieces.
    let out = &mut Text::new();
    let uri = head.uri();
    match (uri.path(), uri.query().unwrap_or_default()) {
        ("/", "") => push_lines(out, &[head.method(), "/", ""]),
        (raw_path, raw_query) => {
            push_lines(out, &[head.method(), &path(raw_path), &query(raw_query, SIGNATURE_PARAMETER)])
        }
    }
    for name in signed_headers.split(';') {
        out.extend_from_slice(name.as_bytes());
        out.push(b':');
        let mut values = head.values(name).peekable();
        if name.eq_ignore_ascii_case("host") && (signed_host.is_some() || values.peek().is_none()) {
            // In HTTP/2 the host is part of the URI.
            let host = signed_host.or(uri.authority().map(Authority::as_str));
            out.extend_from_slice(host.unwrap_or_default().as_bytes());
        } else {
            push_values(out, values);
        }
        out.push(b'\n');
    }
    push_lines(out, &["", signed_headers]);
    push_hash(out, &body.0);
    digest(&SHA256, out)
}

/// Appends a header's values, comma-separated, with whitespace trimmed and collapsed.
fn push_values<'v>(out: &mut Text, values: impl Iterator<Item = &'v [u8]>) {
    for (index, value) in values.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        let words = value.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
        for (index, word) in words.enumerate() {
            if index > 0 {
                out.push(b' ');
            }
            out.extend_from_slice(word);
        }
    }
}

/// A path without `.`, `..` and empty segments, each segment encoded once more.
fn path(path: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            segment => kept.push(segment),
        }
    }
    let mut out = String::new();
    for segment in &kept {
        out.push('/');
        out.extend(percent_encode(segment.as_bytes(), ESCAPED));
    }
    if out.is_empty() || path.ends_with('/') {
        out.push('/');
    }
    out
}

/// The canonical query string: parameters uniformly encoded and sorted.
fn query(query: &str, without: &str) -> String {
    let encoded = |text: &str| percent_encode(&percent_decode(text), ESCAPED).to_string();
    let mut pairs: Vec<(String, String)> = parameters(query)
        .filter(|(name, _)| *name != without)
        .map(|(name, value)| (encoded(name), encoded(value)))
        .collect();
    pairs.sort();
    let joined: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
    joined.join("&")
}

pub(crate) fn parameters(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes percent escapes. A `%` without two hex digits is kept literally.
pub fn percent_decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

pub(crate) const SIGNATURE_PARAMETER: &str = "X-Amz-Signature";

/// The hash of a request's body: the only part of verifying whose cost grows with the body.
pub struct BodyHash(pub(crate) Digest);

impl BodyHash {
    pub fn of(body: &[u8]) -> BodyHash {
        BodyHash(digest(&SHA256, body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_normalised_and_encoded_once_more() {
        let cases = [
            ("", "/"),
            ("/", "/"),
            ("//", "/"),
            ("/a/./b", "/a/b"),
            ("/a/../b/", "/b/"),
            ("/../..", "/"),
            ("/a%20b", "/a%2520b"),
            ("/a b", "/a%20b"),
            ("/-._~", "/-._~"),
        ];
        for (given, expected) in cases {
            assert_eq!(path(given), expected, "{given}");
        }
    }

    #[test]
    fn queries_are_canonicalized() {
        let cases = [
            ("", ""),
            ("b=2&a=1", "a=1&b=2"),
            ("a=2&a=1", "a=1&a=2"),
            ("a", "a="),
            ("a=%7e%2f", "a=~%2F"),
            ("a=b c+d", "a=b%20c%2Bd"),
            ("X-Amz-Signature=1&a=%", "a=%25"),
            ("&&a=1&", "a=1"),
        ];
        for (given, expected) in cases {
            assert_eq!(query(given, "X-Amz-Signature"), expected, "{given}");
        }
    }

    #[test]
    fn requests_hash_to_the_published_values() {
        // From the test suite for Signature Version 4, AWS general reference.
        type Headers = &'static [(&'static str, &'static str)];
        let cases: [(&str, &str, Headers, &str); 8] = [
            ("GET", "/", &[], "bb579772317eb040ac9ed261061d46c1f17a8133879d6129b6e1c25292927e63"),
            ("GET", "/./", &[], "bb579772317eb040ac9ed261061d46c1f17a8133879d6129b6e1c25292927e63"),
            ("GET", "/example/..", &[], "bb579772317eb040ac9ed261061d46c1f17a8133879d6129b6e1c25292927e63"),
            (
                "GET",
                "/?Param2=value2&Param1=value1",
                &[],
                "816cd5b414d056048ba4f7c5386d6e0533120fb1fcfa93762cf0fc39e2cf19e0",
            ),
            (
                "POST",
                "/?Param1=value1",
                &[],
                "9d659678c1756bb3113e2ce898845a0a79dbbc57b740555917687f1b3340fbbd",
            ),
            (
                "POST",
                "/",
                &[("my-header1", "value1")],
                "9368318c2967cf6de74404b30c65a91e8f6253e0a8659d6d5319f1a812f87d65",
            ),
            (
                "GET",
                "/",
                &[("my-header1", "value2"), ("my-header1", "value2"), ("my-header1", "value1")],
                "dc7f04a3abfde8d472b0ab1a418b741b7c67174dad1551b4117b15527fbe966c",
            ),
            (
                "GET",
                "/",
                &[("my-header1", " value1"), ("my-header2", " \"a   b   c\"")],
                "a726db9b0df21c14f559d0a978e563112acb1b9e05476f0a6a1c7d68f28605c7",
            ),
        ];
        for (method, uri, more, expected) in cases {
            let mut request = http::Request::builder().method(method).uri(uri);
            let mut signed = vec!["host", "x-amz-date"];
            for (name, value) in [("host", "example.amazonaws.com"), ("x-amz-date", "20150830T123600Z")] {
                request = request.header(name, value);
            }
            for (name, value) in more {
                request = request.header(*name, *value);
                signed.push(name);
            }
            signed.sort_unstable();
            signed.dedup();
            let (head, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(
                hex(hash(&head, &signed.join(";"), None, &BodyHash::of(b"")).as_ref()),
                expected,
                "{uri} {more:?}"
            );
        }
    }

    #[test]
    fn port_is_stripped_from_host() {
        let cases = [
            ("127.0.0.1:8000", Some("127.0.0.1")),
            ("db.example:443", Some("db.example")),
            ("[::1]:8000", Some("::1")),
            ("[::1]", None),
            ("db.example", None),
            ("db.example:", None),
        ];
        for (host, expected) in cases {
            let request = http::Request::get("/").header("host", host).body(()).unwrap();
            assert_eq!(host_without_port(&request.into_parts().0), expected, "{host}");
        }
    }

    #[test]
    fn hexadecimal_digits_are_lower_case_and_exactly_as_many_as_needed() {
        let text = "0123456789abcdef".repeat(4);
        assert_eq!(hex(&unhex(&text).unwrap()), text);
        for wrong in [text.to_ascii_uppercase(), text[1..].to_owned(), format!("{text}0"), "g".repeat(64)] {
            assert_eq!(unhex(&wrong), None, "{wrong}");
        }
    }
}
