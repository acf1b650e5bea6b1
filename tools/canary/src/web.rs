//! HTTP requests to admin endpoints and webhooks.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use std::time::Duration;
use tokio::time::timeout;

/// Response size limit. A router with 1,000 tables exports 1 MB of metrics, or 5 MB with maximum-length names.
pub const ANSWER_BYTES_MAX: usize = 16 << 20;
/// How much of an error body is shown.
const EXCERPT_CHARS_MAX: usize = 200;

/// Sends a request on a new connection. Does not follow redirects.
///
/// # Errors
/// If no complete response arrives in time.
pub async fn ask(request: Request<Full<Bytes>>, within: Duration) -> Result<(StatusCode, Bytes), String> {
    response(evenkeel_http::fetch(request, ANSWER_BYTES_MAX), within).await
}

/// Waits for the response to a request.
///
/// # Errors
/// If none arrives in time.
pub async fn response(
    request: impl Future<Output = std::io::Result<Response<Bytes>>>,
    within: Duration,
) -> Result<(StatusCode, Bytes), String> {
    match timeout(within, request).await {
        Ok(Ok(response)) => Ok((response.status(), response.into_body())),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {within:?}")),
    }
}

/// Describes an error response.
pub fn refusal(status: StatusCode, body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let body = body.chars().filter(|character| !character.is_control()).take(EXCERPT_CHARS_MAX);
    let parts = [format!("HTTP status {status}"), body.collect()];
    parts.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(": ")
}
