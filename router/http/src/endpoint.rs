//! A client for a DynamoDB API endpoint: request signing, and connections with one request at a time.

use crate::{Address, Connection, Fault, FaultKind, Protocol};
use bytes::Bytes;
use evenkeel_authentication::{AccessKey, SigningKeys, sign_with};
use http::header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use http::{HeaderMap, Method, Request};
use http_body_util::Full;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use std::cell::RefCell;
use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const TARGET: HeaderName = HeaderName::from_static("x-amz-target");
const INVOCATION: HeaderName = HeaderName::from_static("amz-sdk-invocation-id");
const ATTEMPT: HeaderName = HeaderName::from_static("amz-sdk-request");
const JSON: HeaderValue = HeaderValue::from_static("application/x-amz-json-1.0");
/// Host, target, content type and length, date, session token and signature.
const OWN_HEADERS_MAX: usize = 7;
const REGION_DEFAULT: &str = "us-east-1";
/// Debian's CA bundle.
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an operation on tables may take.
const MANAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum characters of a response quoted in errors.
const SHOWN_CHARACTERS_MAX: usize = 300;
const THROTTLES: [&str; 3] =
    ["ProvisionedThroughputExceededException", "ThrottlingException", "RequestLimitExceeded"];
/// Transient 4xx errors: the table is being created, or another request is changing the item.
const TRANSIENT: [&str; 3] =
    ["ResourceInUseException", "TransactionCanceledException", "TransactionConflictException"];

/// A TLS configuration, and the name that the server's certificate must have.
pub type Tls = (TlsConnector, ServerName<'static>);

#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error("{0:?} is not a valid host name")]
    Host(String),
    /// The CA file is unreadable or has no usable certificate.
    #[error("cannot use the CA file {0}: {1}")]
    Ca(PathBuf, String),
    /// This environment variable is missing.
    #[error("{0} is not set, but the other half of the access key is")]
    IncompleteKey(&'static str),
}

/// Where the API is, and how requests are signed.
#[derive(Clone)]
pub struct Endpoint {
    /// Where connections go: `host:port`, or an address.
    authority: String,
    host: HeaderValue,
    tls: Option<Tls>,
    signer: Option<Signer>,
}

#[derive(Clone, Debug)]
struct Signer {
    key: AccessKey,
    session_token: Option<String>,
    region: String,
}

impl Signer {
    /// The keys in the environment, or made-up ones if there are none.
    fn find(variable: impl Fn(&str) -> Option<String>) -> Result<Signer, EndpointError> {
        let find = |name: &str| variable(name).filter(|value| !value.is_empty());
        let key = match (find("AWS_ACCESS_KEY_ID"), find("AWS_SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => AccessKey { id, secret: secret.into() },
            (None, None) => AccessKey::generate(),
            (id, _) => {
                let variable = if id.is_some() { "AWS_SECRET_ACCESS_KEY" } else { "AWS_ACCESS_KEY_ID" };
                return Err(EndpointError::IncompleteKey(variable));
            }
        };
        let region = find("AWS_REGION").or_else(|| find("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| REGION_DEFAULT.to_owned());
        Ok(Signer { key, session_token: find("AWS_SESSION_TOKEN"), region })
    }
}

/// A response of any status.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Endpoint {
    /// Signs with the credentials in the AWS environment variables, or with random ones if there are none.
    pub fn signed_from_environment(self) -> Result<Endpoint, EndpointError> {
        Ok(Endpoint { signer: Some(Signer::find(|name| std::env::var(name).ok())?), ..self })
    }

    /// An endpoint without TLS or signatures.
    pub fn plain(address: SocketAddr) -> Endpoint {
        let address = Address { protocol: Protocol::Http, authority: Some(address.to_string()) };
        Endpoint::with_key(&address, None, None).expect("an IP address is a valid host")
    }

    /// Creates an endpoint, optionally signing with this access key and region. Its certificate is verified against the
    /// file `ca` or the system's CAs.
    ///
    /// # Errors
    /// If the CA certificates are unusable.
    pub fn with_key(
        address: &Address,
        key: Option<(AccessKey, &str)>,
        ca: Option<&Path>,
    ) -> Result<Endpoint, EndpointError> {
        let authority = address.authority.clone().unwrap_or_default();
        // SDKs sign the host without the default port.
        let usual_port = address.protocol.port().map_or_else(String::new, |port| format!(":{port}"));
        let host = authority.strip_suffix(&usual_port).unwrap_or(&authority);
        let host = HeaderValue::from_str(host).map_err(|_| EndpointError::Host(authority.clone()))?;
        let name = authority.rsplit_once(':').map_or(&*authority, |(name, _)| name);
        let tls = (address.protocol == Protocol::Https).then(|| tls(name, ca)).transpose()?;
        let signer = key.map(|(key, region)| Signer { key, session_token: None, region: region.to_owned() });
        Ok(Endpoint { authority, host, tls, signer })
    }

    /// This endpoint pinned to one resolved address, with the same host name and certificate check.
    pub fn at(&self, address: SocketAddr) -> Endpoint {
        Endpoint { authority: address.to_string(), ..self.clone() }
    }

    /// This endpoint, signing with these credentials for this region.
    pub fn signed_by(self, key: AccessKey, session_token: Option<String>, region: &str) -> Endpoint {
        Endpoint { signer: Some(Signer { key, session_token, region: region.to_owned() }), ..self }
    }

    /// As [`Connections::send_with`], on a new connection.
    ///
    /// # Errors
    /// If there is no response, or its body exceeds `bytes_max`.
    pub async fn send_once(
        &self,
        operation: &str,
        body: Bytes,
        headers: &HeaderMap,
        bytes_max: usize,
    ) -> Result<Answer, Fault> {
        let request = self.request(operation, body, headers, &mut SigningKeys::default())?;
        let response = self.connect().await?.send(request, bytes_max).await.map_err(|error| lost(&error))?;
        let (head, body) = response.into_parts();
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body })
    }

    async fn connect(&self) -> Result<Connection, Fault> {
        let connected = timeout(CONNECT_TIMEOUT, Connection::open(&self.authority, self.tls.as_ref())).await;
        connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| self.connect_error(&error))
    }

    fn connect_error(&self, error: &std::io::Error) -> Fault {
        let message = format!("{}: {error}", self.authority);
        Fault { kind: FaultKind::Unanswered, code: error.kind().to_string(), message }
    }

    fn request(
        &self,
        operation: &str,
        body: Bytes,
        headers: &HeaderMap,
        signing_keys: &mut SigningKeys,
    ) -> Result<Request<Full<Bytes>>, Fault> {
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.method = Method::POST;
        parts.headers = headers.clone();
        parts.headers.reserve(OWN_HEADERS_MAX);
        let target = HeaderValue::try_from(["DynamoDB_20120810.", operation].concat());
        parts.headers.insert(HOST, self.host.clone());
        parts.headers.insert(TARGET, target.expect("operations are called by letters"));
        parts.headers.insert(CONTENT_TYPE, JSON);
        if let Some(Signer { key, session_token, region }) = &self.signer {
            let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let at_s = i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX);
            let token = session_token.as_deref();
            let signed = sign_with(signing_keys, &mut parts, &body, key, token, region, at_s);
            signed.map_err(|error| Fault {
                kind: FaultKind::Refused,
                code: "not signed".to_owned(),
                message: format!("the access key is not valid in an HTTP header: {error}"),
            })?;
        }
        Ok(Request::from_parts(parts, Full::new(body)))
    }
}

/// The headers by which SDKs number the attempts of a request: `amz-sdk-invocation-id` and `amz-sdk-request`.
///
/// # Panics
/// If the id holds anything but visible ASCII.
pub fn attempt_headers(invocation: &str, number: u32, max: u32) -> HeaderMap {
    let value = |text: &str| HeaderValue::from_str(text).expect("ids and numbers are visible ASCII");
    let attempt = format!("attempt={number}; max={max}");
    HeaderMap::from_iter([(INVOCATION, value(invocation)), (ATTEMPT, value(&attempt))])
}

/// A TLS configuration that trusts these CAs, or the system's.
///
/// # Errors
/// If the file cannot be read, or has no certificate that can be used.
pub(crate) fn tls(host: &str, ca: Option<&Path>) -> Result<Tls, EndpointError> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let name = name.map_err(|_| EndpointError::Host(host.to_owned()))?;
    Ok((Arc::new(client_config(roots(ca)?)).into(), name))
}

/// The CAs in a file; by default those of the environment or the system.
pub(crate) fn roots(ca: Option<&Path>) -> Result<RootCertStore, EndpointError> {
    let named = || ["AWS_CA_BUNDLE", "SSL_CERT_FILE"].into_iter().find_map(std::env::var_os);
    let system = || named().map_or(PathBuf::from(CA_BUNDLE), PathBuf::from);
    let file = ca.map_or_else(system, Path::to_owned);
    let refuse = |reason: String| EndpointError::Ca(file.clone(), reason);
    let pem = std::fs::read(&file).map_err(|error| refuse(error.to_string()))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let mut roots = RootCertStore::empty();
    let (usable, _) = roots.add_parsable_certificates(found.map_err(|error| refuse(error.to_string()))?);
    if usable == 0 {
        return Err(refuse("there is no certificate in it".to_owned()));
    }
    Ok(roots)
}

pub(crate) fn client_config(roots: RootCertStore) -> ClientConfig {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    builder.expect("ring supports the default versions").with_root_certificates(roots).with_no_client_auth()
}

fn lost(error: &std::io::Error) -> Fault {
    let message = error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    Fault { kind: FaultKind::Unanswered, code: "connection lost".to_owned(), message }
}

/// One thread's connection pool for an endpoint. It has one connection per in-flight request, up to a limit; further
/// requests wait.
pub struct Connections {
    endpoint: Endpoint,
    idle: RefCell<Vec<Connection>>,
    permits: Semaphore,
    signing_keys: RefCell<SigningKeys>,
}

impl Connections {
    /// Connects immediately, to detect an unreachable endpoint early.
    ///
    /// # Errors
    /// If it cannot be reached.
    pub async fn open(endpoint: Endpoint, connections_max: u32) -> Result<Connections, Fault> {
        let first = endpoint.connect().await?;
        let connections = Connections::lazy(endpoint, connections_max);
        connections.idle.borrow_mut().push(first);
        Ok(connections)
    }

    /// Connects with the first request.
    pub fn lazy(endpoint: Endpoint, connections_max: u32) -> Connections {
        let permits = Semaphore::new(connections_max as usize);
        Connections { endpoint, idle: RefCell::default(), permits, signing_keys: RefCell::default() }
    }

    /// Sends an operation and returns the response, whatever its status.
    ///
    /// # Errors
    /// If there is none.
    pub async fn send(&self, operation: &str, body: impl Into<Bytes>) -> Result<Answer, Fault> {
        self.send_with(operation, body, &HeaderMap::new()).await
    }

    /// As [`Connections::send`], with further headers. They are signed, too.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn send_with(
        &self,
        operation: &str,
        body: impl Into<Bytes>,
        headers: &HeaderMap,
    ) -> Result<Answer, Fault> {
        let _permit = self.permits.acquire().await.expect("it is never closed");
        let request =
            self.endpoint.request(operation, body.into(), headers, &mut self.signing_keys.borrow_mut())?;
        let mut connection = self.connection().await?;
        let response = connection.send(request, usize::MAX).await.map_err(|error| lost(&error))?;
        let (head, body) = response.into_parts();
        // If the request is cancelled earlier, its connection closes.
        self.idle.borrow_mut().push(connection);
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body })
    }

    /// Sends an operation and returns the JSON of a successful response.
    ///
    /// # Errors
    /// If there is no response, or an error response.
    pub async fn ask(&self, operation: &str, body: impl Into<Bytes>) -> Result<Bytes, Fault> {
        self.send(operation, body).await?.success()
    }

    /// Sends a table operation, with a long timeout.
    ///
    /// # Errors
    /// As [`Connections::ask`].
    pub async fn manage(&self, operation: &str, body: &Value) -> Result<Value, Fault> {
        let answered = timeout(MANAGE_TIMEOUT, self.ask(operation, body.to_string())).await;
        let no_answer = || Fault {
            kind: FaultKind::Unanswered,
            code: "timeout".to_owned(),
            message: format!("{operation} timed out after {MANAGE_TIMEOUT:?}"),
        };
        let answer = answered.unwrap_or_else(|_| Err(no_answer()))?;
        evenkeel_json::with_items(&answer).map_err(|_| classify(200, &answer))
    }

    pub fn close(&self) {
        self.idle.borrow_mut().clear();
    }

    async fn connection(&self) -> Result<Connection, Fault> {
        loop {
            let idle = self.idle.borrow_mut().pop();
            // Boxed, so that the TLS handshake's state is not part of every request's future.
            let Some(mut idle) = idle else { return Box::pin(self.endpoint.connect()).await };
            // The endpoint may have closed it meanwhile.
            if idle.ready().await.is_ok() {
                return Ok(idle);
            }
        }
    }
}

impl Answer {
    /// The JSON of a successful response.
    ///
    /// # Errors
    /// If it is an error response.
    pub fn success(self) -> Result<Bytes, Fault> {
        if self.status == 200 { Ok(self.body) } else { Err(classify(self.status, &self.body)) }
    }
}

/// Whether this error type, with or without its namespace, is a throttling error, which SDKs retry.
pub fn is_throttled(error_type: &str) -> bool {
    THROTTLES.iter().any(|name| error_type.ends_with(name))
}

fn classify(status: u16, body: &[u8]) -> Fault {
    let json: Value = evenkeel_json::with_items(body).unwrap_or_default();
    let code = match json["__type"].as_str() {
        Some(name) => name.rsplit('#').next().unwrap_or(name).to_owned(),
        None => format!("status {status}"),
    };
    // Serialization errors spell it with a capital.
    let detail = json["message"].as_str().or_else(|| json["Message"].as_str()).map(str::to_owned);
    let message = detail.unwrap_or_else(|| String::from_utf8_lossy(body).into_owned());
    let kind = match status {
        _ if is_throttled(&code) => FaultKind::Throttled,
        // Proxies return these on timeout or overload.
        408 | 429 => FaultKind::Refused,
        400..=499 if !TRANSIENT.contains(&&*code) => FaultKind::Final,
        _ => FaultKind::Refused,
    };
    Fault { kind, code, message: message.chars().take(SHOWN_CHARACTERS_MAX).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    fn endpoint(address: &str, ca: Option<PathBuf>) -> Result<Endpoint, EndpointError> {
        Endpoint::with_key(&address.parse().unwrap(), None, ca.as_deref())
    }

    #[test]
    fn errors_are_classified_by_type_and_throttling() {
        let of = |body: &str| {
            let fault = classify(400, body.as_bytes());
            (fault.kind, fault.code, fault.message)
        };
        let throttled =
            of(r#"{"__type":"com.amazonaws.dynamodb.v20120810#ThrottlingException","message":"slow"}"#);
        assert_eq!(throttled, (FaultKind::Throttled, "ThrottlingException".to_owned(), "slow".to_owned()));
        let refused = of(r#"{"__type":"SerializationException","Message":"no"}"#);
        assert_eq!(refused, (FaultKind::Final, "SerializationException".to_owned(), "no".to_owned()));
        assert_eq!(of("<html>"), (FaultKind::Final, "status 400".to_owned(), "<html>".to_owned()));
    }

    #[test]
    fn transient_errors_are_retryable() {
        let in_use = r#"{"__type":"com.amazonaws.dynamodb.v20120810#ResourceInUseException"}"#;
        for (status, body) in [(400, in_use), (429, ""), (500, "{}"), (503, "<html>")] {
            assert_eq!(classify(status, body.as_bytes()).kind, FaultKind::Refused, "{status} {body}");
        }
    }

    #[test]
    fn incomplete_access_key_is_rejected() {
        let with = |set: &[&str]| {
            let set: Vec<String> = set.iter().map(|name| (*name).to_owned()).collect();
            Signer::find(move |name| set.iter().any(|other| other == name).then(|| "x".to_owned()))
        };
        let whole = with(&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"]).unwrap();
        assert_eq!((&*whole.key.id, &*whole.region, whole.session_token), ("x", "x", None));
        assert_eq!(with(&["AWS_DEFAULT_REGION"]).unwrap().region, "x");
        assert_eq!(with(&[]).unwrap().region, REGION_DEFAULT);
        let half = with(&["AWS_ACCESS_KEY_ID"]).unwrap_err().to_string();
        assert!(half.starts_with("AWS_SECRET_ACCESS_KEY is not set"), "{half}");
    }

    #[test]
    fn hosts_are_named_without_the_usual_port() {
        for (address, host) in [
            ("http://h", "h"),
            ("http://h:8080", "h:8080"),
            ("http://[::1]:80", "[::1]"),
            ("http://h:443", "h:443"),
        ] {
            assert_eq!(endpoint(address, None).unwrap().host, host);
        }
    }

    #[tokio::test]
    async fn tls_requires_a_trusted_ca() {
        let directory = tempfile::tempdir().unwrap();
        let issued = rcgen::generate_simple_self_signed(["node.evenkeel".to_owned()]).unwrap();
        let ca = directory.path().join("ca.pem");
        std::fs::write(&ca, issued.cert.pem()).unwrap();
        let chain = vec![issued.cert.der().clone()];
        let key = issued.signing_key.serialize_der();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = builder.unwrap().with_no_client_auth();
        let config = config.with_single_cert(chain, PrivateKeyDer::try_from(key).unwrap()).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let unreadable = endpoint("https://h", Some(directory.path().join("none"))).err().unwrap();
        assert!(matches!(unreadable, EndpointError::Ca(..)), "{unreadable}");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = acceptor.accept(stream).await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            let request = String::from_utf8(request).unwrap();
            assert!(request.contains("amz-sdk-request: attempt=2; max=3\r\n"), "{request}");
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
        });
        let endpoint = endpoint(&format!("https://node.evenkeel:{port}"), Some(ca)).unwrap();
        let connections = Connections::lazy(endpoint.at(([127, 0, 0, 1], port).into()), 1);
        let answer = connections.send_with("ListTables", "{}", &attempt_headers("id", 2, 3)).await;
        assert_eq!(answer.unwrap().status, 200);
    }
}
