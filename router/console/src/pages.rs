//! Static assets, embedded in the binary. They need no build step.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use hyper::{HeaderMap, Response, StatusCode};
use std::hash::{DefaultHasher, Hash, Hasher};

pub struct Page {
    path: &'static str,
    kind: &'static str,
    text: &'static str,
}

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! pages {
    ($($path:literal is $kind:expr, $file:literal;)*) => {
        &[$(Page { path: $path, kind: $kind, text: include_str!(concat!("../static/", $file)) }),*]
    };
}

const PAGES: &[Page] = pages! {
    "/" is HTML, "index.html";
    "/console.css" is STYLE, "console.css";
    "/icon.svg" is "image/svg+xml", "icon.svg";
    "/console.js" is SCRIPT, "console.js";
    "/ask.js" is SCRIPT, "ask.js";
    "/draw.js" is SCRIPT, "draw.js";
    "/state.js" is SCRIPT, "state.js";
    "/availability.js" is SCRIPT, "availability.js";
    "/live.js" is SCRIPT, "live.js";
    "/chart.js" is SCRIPT, "chart.js";
    "/jobs.js" is SCRIPT, "jobs.js";
    "/regions.js" is SCRIPT, "regions.js";
    "/keys.js" is SCRIPT, "keys.js";
    "/tables.js" is SCRIPT, "tables.js";
    "/slowest.js" is SCRIPT, "slowest.js";
    "/browse" is HTML, "browse.html";
    "/browse.css" is STYLE, "browse.css";
    "/browse.js" is SCRIPT, "browse.js";
    "/api.js" is SCRIPT, "api.js";
    "/edit.js" is SCRIPT, "edit.js";
    "/items.js" is SCRIPT, "items.js";
};

pub fn find(path: &str) -> Option<&'static Page> {
    PAGES.iter().find(|page| page.path == path)
}

impl Page {
    /// The file, unless the browser has it already.
    pub fn answer(&self, headers: &HeaderMap) -> Response<Full<Bytes>> {
        let mut hasher = DefaultHasher::new();
        self.text.hash(&mut hasher);
        let tag = HeaderValue::from_str(&format!("\"{:016x}\"", hasher.finish())).expect("digits and quotes");
        let is_known = headers.get(IF_NONE_MATCH) == Some(&tag);
        let mut response = Response::new(Full::new(Bytes::from_static(self.text.as_bytes())));
        if is_known {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            *response.body_mut() = Full::default();
        }
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.kind));
        headers.insert(ETAG, tag);
        // After an upgrade the page and its scripts must fit together.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_gets_each_file_once_and_every_file_that_the_page_names() {
        let page = find("/").unwrap();
        let first = page.answer(&HeaderMap::new());
        let again = page.answer(&[(IF_NONE_MATCH, first.headers()[ETAG].clone())].into_iter().collect());
        assert_eq!((first.status(), again.status()), (StatusCode::OK, StatusCode::NOT_MODIFIED));
        // Scripts name each other as `./draw.js`.
        let texts = PAGES.iter().flat_map(|page| page.text.split(['"', '\'']));
        let named = texts.map(|text| text.strip_prefix('.').unwrap_or(text));
        let is_script = |text: &&str| text.starts_with('/') && text.ends_with(".js");
        let named: Vec<&str> = named.filter(is_script).collect();
        assert!(named.len() > 8 && named.iter().all(|path| find(path).is_some()), "{named:?}");
    }
}
