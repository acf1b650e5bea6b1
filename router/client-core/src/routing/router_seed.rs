//! Router seeds: node discovery through a router's admin endpoint.
//!
//! API callers must not learn node addresses, so only the admin endpoint lists them, and it requires a user name and
//! password from remote callers. With `https://`, its certificate must be from a CA that the client trusts.

use crate::ClientTls;
use crate::limits::{CONNECT_TIMEOUT, ROUTER_ANSWER_BYTES_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_caller::SeedFailure;
use evenkeel_trust::plain_http::{PlainHttpError, PlainUse};
use rustls::pki_types::ServerName;
use serde::Deserialize;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// The expected seed format, for error messages.
const FORM: &str =
    "a seed must be HOST:PORT of a node, or http[s]://NAME:PASSWORD@HOST:PORT of a router's admin endpoint";
const PLAIN: PlainUse =
    PlainUse { what: "the seed's password would be sent to", remedy: "use an https:// seed", choice: None };
/// Maximum characters quoted from a router's error response.
const SHOWN_CHARACTERS_MAX: usize = 200;
const HEADERS_MAX: usize = 100;

/// The part of `/status` that matters here.
#[derive(Deserialize)]
struct Status {
    seeds: Vec<String>,
}

/// A parsed router seed.
struct Router<'a> {
    address: &'a str,
    /// User name and password.
    credentials: Option<&'a str>,
}

/// Resolves a seed to node addresses: the seed itself, or those listed by its router.
pub(crate) async fn nodes(seed: &str, tls: &ClientTls) -> Result<Vec<String>, SeedFailure> {
    let Some((scheme, rest)) = seed.split_once("://") else { return Ok(vec![seed.to_owned()]) };
    let (credentials, address) = match rest.rsplit_once('@') {
        Some((credentials, address)) => (Some(credentials), address),
        None => (None, rest),
    };
    let router = Router { address: address.trim_end_matches('/'), credentials };
    let late = |_| Err(format!("no response within {CONNECT_TIMEOUT:?}"));
    let reply = match scheme {
        _ if let Err(error) = check_plain_seed(seed) => Err(error.to_string()),
        "http" | "https" => {
            timeout(CONNECT_TIMEOUT, Box::pin(router.fetch((scheme == "https").then_some(tls))))
                .await
                .unwrap_or_else(late)
        }
        _ => Err(FORM.to_owned()),
    };
    // Keep the password out of logs.
    reply.map_err(|reason| SeedFailure::new(format!("{scheme}://{}", router.address), reason, None))
}

/// Checks that a seed would not disclose its password.
///
/// # Errors
/// It would be sent over plain HTTP beyond loopback, which was not chosen.
pub fn check_plain_seed(seed: &str) -> Result<(), PlainHttpError> {
    let Some((_, address)) = seed.strip_prefix("http://").and_then(|rest| rest.rsplit_once('@')) else {
        return Ok(());
    };
    // A malformed seed is never contacted, and has an error of its own.
    let place = address.trim_end_matches('/').rsplit_once(':').filter(|(_, port)| !port.contains('/'));
    place.map_or(Ok(()), |(host, _)| PLAIN.check(host, false))
}

/// A seed without its user name and password.
pub(crate) fn without_credentials(seed: &str) -> &str {
    seed.rsplit_once('@').map_or(seed, |(_, address)| address)
}

impl Router<'_> {
    async fn fetch(&self, tls: Option<&ClientTls>) -> Result<Vec<String>, String> {
        if self.address.contains('/') || !self.address.contains(':') {
            return Err(FORM.to_owned());
        }
        let (host, _) = self.address.rsplit_once(':').unwrap_or_default();
        let unreachable = |error| format!("the router cannot be reached: {error}");
        let stream = TcpStream::connect(self.address).await.map_err(unreachable)?;
        let Some(tls) = tls else { return self.exchange(stream).await };
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| FORM)?;
        let mut config = Arc::unwrap_or_clone(tls.get());
        config.alpn_protocols.clear();
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        self.exchange(stream.map_err(|error| format!("the TLS handshake failed: {error}"))?).await
    }

    async fn exchange(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<Vec<String>, String> {
        // HTTP/1.0 responses are never chunked, and end when the connection closes.
        let mut request = format!("GET /status HTTP/1.0\r\nHost: {}\r\n", self.address);
        if let Some(credentials) = self.credentials {
            request += &format!("Authorization: Basic {}\r\n", BASE64.encode(credentials));
        }
        request += "\r\n";
        let broken = |error| format!("the connection to the router broke: {error}");
        stream.write_all(request.as_bytes()).await.map_err(broken)?;
        stream.flush().await.map_err(broken)?;
        let mut answer = Vec::new();
        // Read one extra byte to detect an oversized response.
        let most = ROUTER_ANSWER_BYTES_MAX as u64 + 1;
        stream.take(most).read_to_end(&mut answer).await.map_err(broken)?;
        read(&answer)
    }
}

/// Parses the seeds in a response.
fn read(answer: &[u8]) -> Result<Vec<String>, String> {
    if answer.len() > ROUTER_ANSWER_BYTES_MAX {
        return Err(format!("its response exceeds {ROUTER_ANSWER_BYTES_MAX} bytes; is this a router?"));
    }
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let (Ok(httparse::Status::Complete(end)), Some(status)) = (response.parse(answer), response.code) else {
        return Err("its response is not HTTP; is this a router's admin endpoint?".to_owned());
    };
    let body = &answer[end..];
    match status {
        200 => {}
        300..400 => return Err(format!("it returned {status} with a redirect, which is not followed")),
        _ => return Err(format!("it returned {status}: {}", excerpt(body))),
    }
    let silent = "its response lists no nodes; is this the admin endpoint of a router of this version?";
    let Status { mut seeds } = evenkeel_json::from_slice(body).map_err(|_| silent.to_owned())?;
    // Prevent loops between routers.
    seeds.retain(|seed| !seed.contains("://"));
    if seeds.is_empty() { Err(silent.to_owned()) } else { Ok(seeds) }
}

/// The first line of untrusted text, without control characters.
fn excerpt(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let line = text.lines().next().unwrap_or_default();
    line.chars().filter(|character| !character.is_control()).take(SHOWN_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;

    async fn nodes(seed: &str) -> Result<Vec<String>, SeedFailure> {
        let issued = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
        let pem = issued.cert.pem();
        let key = issued.signing_key.serialize_pem();
        let tls = crate::tls::client_config(pem.as_bytes(), pem.as_bytes(), key.as_bytes()).unwrap();
        super::nodes(seed, &tls.into()).await
    }

    /// A server that sends one response and returns the request it received.
    async fn serve_once(answer: String) -> (SocketAddr, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let asked = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0, "the question has an end");
            }
            // The client may disconnect early.
            let _ = stream.write_all(answer.as_bytes()).await;
            String::from_utf8(request).unwrap()
        });
        (address, asked)
    }

    #[tokio::test]
    async fn a_router_lists_nodes_to_authenticated_clients() {
        let body = r#"{ "ready": true, "seeds": ["db1:7101", "http://other:9100", "[fd00::1]:7101"] }"#;
        let (address, asked) = serve_once(format!("HTTP/1.0 200 OK\r\nServer: x\r\n\r\n{body}")).await;
        let reply = nodes(&format!("http://ann@example.com:open:sesame@{address}/")).await;
        assert_eq!(reply, Ok(vec!["db1:7101".to_owned(), "[fd00::1]:7101".to_owned()]));
        let asked = asked.await.unwrap();
        assert!(asked.starts_with("GET /status HTTP/1.0\r\n"), "{asked}");
        let credentials = BASE64.encode("ann@example.com:open:sesame");
        assert!(asked.contains(&format!("\r\nAuthorization: Basic {credentials}\r\n")), "{asked}");
        assert_eq!(nodes("db1:7101").await, Ok(vec!["db1:7101".to_owned()]), "a node is asked by others");
    }

    #[tokio::test]
    async fn an_invalid_response_is_reported_without_the_password() {
        let long = format!("HTTP/1.0 200 OK\r\n\r\n{}", " ".repeat(ROUTER_ANSWER_BYTES_MAX));
        let cases = [
            ("HTTP/1.1 302 Found\r\nLocation: http://other/\r\n\r\n", "with a redirect"),
            ("HTTP/1.1 401 Unauthorized\r\n\r\ngive \u{1b}[31mthe name\nand more", "401: give [31mthe name"),
            ("HTTP/1.1 200 OK\r\n\r\n{\"process\": \"node\"}", "lists no nodes"),
            ("HTTP/1.1 200 OK\r\n\r\n{\"seeds\": [\"http://other:9100\"]}", "lists no nodes"),
            ("SSH-2.0-server", "is not HTTP"),
            ("", "is not HTTP"),
            (long.as_str(), "exceeds 65536 bytes"),
        ];
        for (answer, expected) in cases {
            let (address, _asked) = serve_once(answer.to_owned()).await;
            let failure = nodes(&format!("http://ann:sesame@{address}")).await.unwrap_err();
            assert_eq!(failure.address, format!("http://{address}"));
            assert!(failure.reason.contains(expected), "{failure}");
        }
        for address in ["http://router", "http://router:9100/status", "http://", "ftp://router:9100"] {
            let seed = address.replace("://", "://ann:sesame@");
            assert_eq!(nodes(&seed).await, Err(SeedFailure::new(address.to_owned(), FORM.to_owned(), None)));
        }
    }

    #[tokio::test]
    async fn a_password_is_not_sent_over_plain_http_beyond_loopback() {
        // The wildcard address is not a loopback address, but leads to this server.
        let (address, asked) = serve_once(String::new()).await;
        let failure = nodes(&format!("http://ann:sesame@0.0.0.0:{}", address.port())).await.unwrap_err();
        assert!(failure.reason.contains("over plain HTTP") && !asked.is_finished(), "{failure}");
    }
}
