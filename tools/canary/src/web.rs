//! Requests to others than routers: admin endpoints, and whoever wants to hear of alarms.

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use std::time::Duration;
use tokio::time::timeout;

/// Longest answer that is read. The metrics of a router with a thousand tables take a megabyte, or five if all names are as
/// long as they may be.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// How much is shown of what a server says besides its status.
const SAID_CHARACTERS_MAX: usize = 200;

/// Sends a request to the URL that it names, over a connection of its own. Where an answer points to another place, nobody
/// goes there.
///
/// # Errors
/// Why there is no whole answer in time.
pub async fn ask(request: Request<Full<Bytes>>, within: Duration) -> Result<(StatusCode, Bytes), String> {
    match timeout(within, evenkeel_http::fetch(request, ANSWER_BYTES_MAX)).await {
        Ok(Ok(response)) => Ok((response.status(), response.into_body())),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {within:?}")),
    }
}

/// An answer that is not what was asked for, in words.
pub fn refusal(status: StatusCode, said: &[u8]) -> String {
    let said = String::from_utf8_lossy(said);
    let said = said.chars().filter(|character| !character.is_control()).take(SAID_CHARACTERS_MAX);
    let told = [format!("HTTP status {status}"), said.collect()];
    told.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(": ")
}
