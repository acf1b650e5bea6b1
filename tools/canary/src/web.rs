//! Requests to others than routers: admin endpoints, and whoever wants to hear of alarms.

use bytes::Bytes;
use evenkeel_bench::target::endpoint::connector;
use http::header::{HOST, HeaderValue};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::fmt::Display;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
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
    timeout(within, answer(request)).await.unwrap_or_else(|_| Err(format!("no answer within {within:?}")))
}

async fn answer(mut request: Request<Full<Bytes>>) -> Result<(StatusCode, Bytes), String> {
    let url = request.uri().clone();
    let authority = url.authority().ok_or("the URL names no host")?;
    let is_https = url.scheme_str() == Some("https");
    let port = authority.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = path.parse::<Uri>().map_err(said)?;
    // Whatever stands before an @ is for nobody else.
    let host = authority.as_str().rsplit('@').next().unwrap_or_default();
    request.headers_mut().insert(HOST, HeaderValue::from_str(host).map_err(said)?);
    let stream = TcpStream::connect(format!("{}:{port}", authority.host())).await.map_err(said)?;
    if !is_https {
        return exchange(stream, request).await;
    }
    let name = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = ServerName::try_from(name).map_err(said)?;
    let stream = connector(None).map_err(said)?.connect(name, stream).await.map_err(said)?;
    exchange(stream, request).await
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), String> {
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.map_err(said)?;
    // It ends with the sender. What goes wrong on it is told to the request.
    tokio::spawn(async move { drop(connection.await) });
    let (head, body) = sender.send_request(request).await.map_err(said)?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(said)?;
    Ok((head.status, body.to_bytes()))
}

/// An answer that is not what was asked for, in words.
pub fn refusal(status: StatusCode, said: &[u8]) -> String {
    let said = String::from_utf8_lossy(said);
    let said = said.chars().filter(|character| !character.is_control()).take(SAID_CHARACTERS_MAX);
    let told = [format!("HTTP status {status}"), said.collect()];
    told.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(": ")
}

fn said(error: impl Display) -> String {
    error.to_string()
}
