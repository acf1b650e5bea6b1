//! The table browser's relay to a router's DynamoDB API: `POST /api/OPERATION`.
//!
//! The relay has no native client, no key and no sessions. It signs each request with the access key that came with it,
//! so the router authorizes and audits that user. The console's password plays no part: it grants no API access.
//!
//! | header | content |
//! |---|---|
//! | `x-evenkeel-request` | the operation's JSON, percent-encoded |
//! | `x-evenkeel-credentials` | `ID:SECRET:SESSION_TOKEN`, each part percent-encoded; without it the request is unsigned |
//!
//! The web server reads no bodies, and bounds the size and duration of a request head. Another site can send these
//! headers only after a CORS preflight, which the console rejects. JSON is relayed unparsed in both directions.

use bytes::Bytes;
use evenkeel_authentication::{AccessKey, percent_decode};
use evenkeel_http::{Answer, Endpoint};
use hyper::header::{HOST, HeaderValue, ORIGIN, USER_AGENT};
use hyper::{HeaderMap, StatusCode};
use serde_json::json;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const OPERATIONS: [&str; 5] = ["ListTables", "DescribeTable", "Scan", "Query", "ExecuteStatement"];
const REQUEST: &str = "x-evenkeel-request";
const CREDENTIALS: &str = "x-evenkeel-credentials";
/// Routers accept any signing region, except that of a paired cluster.
const REGION: &str = "local";
/// Fits a statement of 8,192 characters and its page token.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// A page has 1 MiB of items, which type tags and escapes multiply.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Leaves most of the web server's connections to the cluster view while a router hangs.
const IN_FLIGHT_MAX: usize = 8;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub struct TableBrowser {
    router: Option<Endpoint>,
    in_flight: Semaphore,
    timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error("the table browser is off; enable it with `evenkeel console --table-browser ROUTER_URL`")]
    Disabled,
    #[error("requests from other sites are not allowed")]
    CrossOrigin,
    #[error("the table browser supports only {}", OPERATIONS.join(", "))]
    Operation,
    #[error("the header {0} is missing or malformed")]
    Header(&'static str),
    #[error("the request exceeds {REQUEST_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the table browser is busy; retry shortly")]
    Busy,
    #[error(
        "the request to the router failed: {0}; check --table-browser and, for a private CA, --router-ca"
    )]
    Router(String),
    #[error("the router did not respond within {0:?}")]
    Timeout(Duration),
}

impl TableBrowser {
    /// Without a router, it rejects every request.
    pub fn new(router: Option<Endpoint>) -> TableBrowser {
        TableBrowser { router, in_flight: Semaphore::new(IN_FLIGHT_MAX), timeout: RESPONSE_TIMEOUT }
    }

    /// The router's status and JSON, or the console's own `{"error": TEXT}`.
    pub async fn respond(&self, operation: &str, headers: &HeaderMap) -> (StatusCode, Bytes) {
        match self.relay(operation, headers).await {
            Ok(Answer { status, body, .. }) => (status.try_into().unwrap_or(StatusCode::BAD_GATEWAY), body),
            Err(error) => (error.status(), json!({ "error": error.to_string() }).to_string().into()),
        }
    }

    async fn relay(&self, operation: &str, headers: &HeaderMap) -> Result<Answer, RelayError> {
        let mut router = self.router.clone().ok_or(RelayError::Disabled)?;
        if !is_same_origin(headers) {
            return Err(RelayError::CrossOrigin);
        }
        if !OPERATIONS.contains(&operation) {
            return Err(RelayError::Operation);
        }
        let body = percent_decode(header(headers, REQUEST).ok_or(RelayError::Header(REQUEST))?);
        if body.len() > REQUEST_BYTES_MAX {
            return Err(RelayError::TooLarge);
        }
        if headers.contains_key(CREDENTIALS) {
            let (key, session_token) = credentials(headers).ok_or(RelayError::Header(CREDENTIALS))?;
            router = router.signed_by(key, session_token, REGION);
        }
        let _permit = self.in_flight.try_acquire().map_err(|_| RelayError::Busy)?;
        let agent = HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static("evenkeel-console"))]);
        // Never retried: a statement may write.
        let response = router.send_once(operation, body.into(), &agent, RESPONSE_BYTES_MAX);
        let response =
            timeout(self.timeout, response).await.map_err(|_| RelayError::Timeout(self.timeout))?;
        response.map_err(|fault| RelayError::Router(fault.message))
    }
}

impl RelayError {
    fn status(&self) -> StatusCode {
        match self {
            RelayError::Disabled => StatusCode::NOT_FOUND,
            RelayError::CrossOrigin | RelayError::Operation => StatusCode::FORBIDDEN,
            RelayError::Header(_) => StatusCode::BAD_REQUEST,
            RelayError::TooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            RelayError::Busy => StatusCode::TOO_MANY_REQUESTS,
            RelayError::Router(_) => StatusCode::BAD_GATEWAY,
            RelayError::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

/// `Sec-Fetch-Site` survives a proxy that rewrites `Host`, but browsers send it only to HTTPS and loopback addresses.
fn is_same_origin(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    let origin = header(headers, ORIGIN.as_str()).and_then(|origin| origin.split_once("://"));
    origin.is_some_and(|(_, authority)| Some(authority) == header(headers, HOST.as_str()))
}

fn credentials(headers: &HeaderMap) -> Option<(AccessKey, Option<String>)> {
    let mut parts = header(headers, CREDENTIALS)?.splitn(3, ':');
    let mut next = || String::from_utf8(percent_decode(parts.next()?)).ok();
    let key = AccessKey { id: next()?, secret: next()?.into() };
    Some((key, next().filter(|token| !token.is_empty())))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests;
