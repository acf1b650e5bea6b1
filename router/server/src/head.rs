//! A request head that borrows from the receive buffer, or from hyper's request.

use evenkeel_authentication::RequestHead;
use evenkeel_http_parser::Header;
use hyper::{Method, Uri, Version};

/// Requests have about a dozen headers, so searching them is cheaper than building a map.
pub struct Head<'a> {
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub version: Version,
    pub headers: &'a [Header<'a>],
}

impl Head<'_> {
    pub fn has(&self, name: &str) -> bool {
        self.values(name).next().is_some()
    }
}

impl RequestHead for Head<'_> {
    fn method(&self) -> &str {
        self.method.as_str()
    }

    fn uri(&self) -> &Uri {
        self.uri
    }

    #[inline]
    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.headers.iter().filter(|header| header.name.eq_ignore_ascii_case(name)).map(|header| header.value)
    }
}

#[cfg(test)]
pub fn post(headers: impl IntoIterator<Item = (&'static str, &'static str)>) -> Head<'static> {
    let headers =
        Vec::from_iter(headers.into_iter().map(|(name, value)| Header { name, value: value.as_bytes() }));
    Head {
        method: &Method::POST,
        uri: Box::leak(Box::default()),
        version: Version::HTTP_11,
        headers: headers.leak(),
    }
}
