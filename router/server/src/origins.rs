//! The web origins from which a router accepts requests.
//!
//! CORS headers only decide whether a page can read a response. So a request from another origin is rejected before it
//! runs. Programs other than browsers send no `Origin`, and are not affected.

use crate::head::Head;
use evenkeel_authentication::RequestHead;
use hyper::http::uri::Authority;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// `SCHEME://HOST[:PORT]`, as browsers send it: in lower case, and without a default port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub struct WebOrigin(String);

impl FromStr for WebOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<WebOrigin, String> {
        let invalid =
            || format!("{text:?} is not an origin such as http://localhost:3000, without a path or wildcard");
        let lowercase = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
        let (scheme, authority) = lowercase.split_once("://").ok_or_else(invalid)?;
        let parsed: Authority = authority.parse().map_err(|_| invalid())?;
        let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
        let has_bad_port = parsed.port_u16().is_none() && parsed.host() != authority;
        if scheme.is_empty()
            || !scheme.bytes().all(is_scheme)
            || parsed.host().is_empty()
            || authority.contains(['*', '@', ','])
            || has_bad_port
        {
            return Err(invalid());
        }
        Ok(WebOrigin(match (scheme, parsed.port_u16()) {
            (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{}", parsed.host()),
            (_, Some(port)) => format!("{scheme}://{}:{port}", parsed.host()),
        }))
    }
}

impl TryFrom<String> for WebOrigin {
    type Error = String;

    fn try_from(text: String) -> Result<WebOrigin, String> {
        text.parse()
    }
}

/// Whether the request has no origin other than these.
pub fn is_allowed(allowed: &[WebOrigin], head: &Head<'_>) -> bool {
    head.values("origin").all(|origin| allowed.iter().any(|allowed| allowed.0.as_bytes() == origin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::post;

    #[test]
    fn an_origin_matches_only_as_a_whole() {
        let allowed = ["HTTP://LocalHost:3000/", "https://app.example:443", "http://[::1]"];
        let allowed = allowed.map(|text| text.parse::<WebOrigin>().unwrap());
        let allows = |origin| is_allowed(&allowed, &post([("Origin", origin)]));
        assert!(["http://localhost:3000", "https://app.example", "http://[::1]"].into_iter().all(allows));
        let others = ["http://localhost:30001", "http://app.example", "https://app.example.org", "null", ""];
        assert!(!others.into_iter().any(allows));
        assert!(is_allowed(&[], &post([])));
    }

    #[test]
    fn what_no_browser_sends_is_rejected() {
        for text in
            ["*", "null", "localhost:3000", "http://a/b", "http://*.a", "http://a:x", "http://", "://a"]
        {
            assert!(text.parse::<WebOrigin>().is_err(), "{text}");
        }
    }
}
