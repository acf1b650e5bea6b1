//! One HTTP connection, with or without TLS.

use crate::credentials::{basic, url_credentials};
use crate::endpoint::{Tls, tls};
use bytes::Bytes;
use evenkeel_trust::plain_http::PlainUse;
use http::header::{AUTHORIZATION, HOST, HeaderValue};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io::{Error, Result};
use std::path::Path;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

const PLAIN: PlainUse =
    PlainUse { what: "a password or token would be sent to", remedy: "use TLS there", choice: None };

/// An extension of a request, for [`fetch`].
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchOptions {
    /// Whether credentials may be sent without TLS beyond loopback.
    pub allows_plain_http: bool,
    /// The name that the server's certificate must have, if not the URL's host.
    pub server_name: Option<&'static str>,
}

/// A connection with one request in flight at a time. Dropping it closes it.
pub struct Connection(Sender);

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Connection {
    /// Connects to `host:port` with HTTP/1.1.
    pub async fn open(authority: &str, tls: Option<&Tls>) -> Result<Connection> {
        let stream = connect(authority).await?;
        match tls {
            None => handshake(stream).await,
            Some((connector, name)) => handshake(connector.connect(name.clone(), stream).await?).await,
        }
    }

    /// Connects with cleartext HTTP/2, by prior knowledge.
    pub async fn open_http2(authority: &str) -> Result<Connection> {
        let stream = TokioIo::new(connect(authority).await?);
        let (sender, driver) = http2::handshake(TokioExecutor::new(), stream).await.map_err(Error::other)?;
        evenkeel_tasks::spawn(driver);
        Ok(Connection(Sender::Http2(sender)))
    }

    /// Waits until a request can be sent; fails if the server has closed the connection.
    pub(crate) async fn ready(&mut self) -> Result<()> {
        match &mut self.0 {
            Sender::Http1(sender) => sender.ready().await.map_err(Error::other),
            Sender::Http2(sender) => sender.ready().await.map_err(Error::other),
        }
    }

    /// Sends a request unchanged and reads the response; fails if its body exceeds `bytes_max`.
    pub async fn send(&mut self, request: Request<Full<Bytes>>, bytes_max: usize) -> Result<Response<Bytes>> {
        self.ready().await?;
        let response = match &mut self.0 {
            Sender::Http1(sender) => sender.send_request(request).await,
            Sender::Http2(sender) => sender.send_request(request).await,
        };
        let (head, body) = response.map_err(Error::other)?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await.map_err(Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

/// Sends a GET request with [`fetch`]. `credentials` is `name:password`.
pub async fn get(url: &str, credentials: Option<&str>, bytes_max: usize) -> Result<Response<Bytes>> {
    fetch(get_request(url, credentials)?, bytes_max).await
}

pub(crate) fn get_request(url: &str, credentials: Option<&str>) -> Result<Request<Full<Bytes>>> {
    let mut request = Request::get(url).body(Full::default()).map_err(Error::other)?;
    request.headers_mut().extend(credentials.map(|text| (AUTHORIZATION, basic(text.as_bytes()))));
    Ok(request)
}

/// Sends a request to its absolute URL on a new connection. Redirects are not followed. Credentials in the URL are sent
/// as Basic authentication, unless the request has an Authorization header. Beyond loopback, either needs TLS or an
/// explicit choice.
pub async fn fetch(request: Request<Full<Bytes>>, bytes_max: usize) -> Result<Response<Bytes>> {
    fetch_trusting(request, None, bytes_max).await
}

/// As [`fetch`], but trusts the CAs in this file, if one is given.
pub async fn fetch_trusting(
    mut request: Request<Full<Bytes>>,
    ca: Option<&Path>,
    bytes_max: usize,
) -> Result<Response<Bytes>> {
    let url = request.uri().clone();
    let authority = url.authority().ok_or_else(|| Error::other("the URL has no host"))?;
    let is_https = url.scheme_str() == Some("https");
    let port = authority.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let path = url.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
    *request.uri_mut() = path.parse().map_err(Error::other)?;
    if let Some(credentials) = url_credentials(&url) {
        request.headers_mut().entry(AUTHORIZATION).or_insert(basic(&credentials));
    }
    let options: FetchOptions = request.extensions_mut().remove().unwrap_or_default();
    if !is_https && request.headers().contains_key(AUTHORIZATION) {
        PLAIN.check(authority.host(), options.allows_plain_http).map_err(Error::other)?;
    }
    // Credentials in the URL stay out of the Host header.
    let host = authority.as_str().rsplit('@').next().unwrap_or_default();
    request.headers_mut().insert(HOST, HeaderValue::from_str(host).map_err(Error::other)?);
    let tls = is_https
        .then(|| tls(options.server_name.unwrap_or(authority.host()), ca))
        .transpose()
        .map_err(Error::other)?;
    let mut connection = Connection::open(&format!("{}:{port}", authority.host()), tls.as_ref()).await?;
    connection.send(request, bytes_max).await
}

pub(crate) async fn connect(authority: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(authority).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(crate) async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Connection> {
    let (sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(Error::other)?;
    // The task ends with the sender, and reports its errors to the request in flight.
    evenkeel_tasks::spawn(driver);
    Ok(Connection(Sender::Http1(sender)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn credentials_are_not_sent_over_plain_http_beyond_loopback() {
        // The wildcard address is not a loopback address, but leads to this listener.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = format!("0.0.0.0:{}", listener.local_addr().unwrap().port());
        for (prefix, credentials) in [("ann:sesame@", None), ("", Some("ann:sesame"))] {
            let url = format!("http://{prefix}{address}/");
            let sent = tokio::time::timeout(std::time::Duration::from_secs(10), get(&url, credentials, 0));
            let error = sent.await.unwrap().unwrap_err().to_string();
            assert!(error.contains("over plain HTTP") && !error.contains("sesame"), "{error}");
        }
        assert!(listener.accept().is_err());
    }
}
