//! The view of a request that signatures need, so that a server can verify them without a header map.

use http::request::Parts;
use http::{HeaderValue, Uri};

pub trait RequestHead {
    fn method(&self) -> &str;

    fn uri(&self) -> &Uri;

    /// The values of a header in the order received. Names are case-insensitive.
    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]>;

    /// The first value of a header, if it is ASCII.
    fn text(&self, name: &str) -> Option<&str> {
        self.values(name).next().and_then(ascii)
    }
}

pub(crate) fn ascii(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value).ok().filter(|text| text.is_ascii())
}

impl RequestHead for Parts {
    fn method(&self) -> &str {
        self.method.as_str()
    }

    fn uri(&self) -> &Uri {
        &self.uri
    }

    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        self.headers.get_all(name).iter().map(HeaderValue::as_bytes)
    }
}
