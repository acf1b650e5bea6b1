//! HTTPS for the API, admin endpoints and the console: the server's certificate and the TLS handshake.
//!
//! Threads share one configuration, so a session can resume on any of them. A renewed certificate applies to new
//! connections only.

use crate::certificate::{UnusableCertificate, now_s};
use crate::{Certificate, Pem, Renewal};
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};
use tokio_rustls::server::TlsStream;

/// The first byte of every TLS handshake. No method of HTTP begins with it.
const HANDSHAKE: u8 = 0x16;
/// The ALPN protocols of a server.
pub type Protocols = &'static [&'static [u8]];
/// Those of a [`crate::WebServer`].
pub const HTTP1: Protocols = &[b"http/1.1"];
/// The response to plain HTTP on the TLS port. The tools recognise its text.
const TLS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 46\r\n\
    connection: close\r\n\r\nthis port speaks TLS: use https:// in the URL\n";

/// A server's certificate, in PEM files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpTlsSection {
    /// The certificate and its chain to a CA that clients trust.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Why a certificate and its key cannot be used. The text begins with the setting; callers prepend its section.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    #[error("{key} = {}: {source}", path.display())]
    Read {
        /// The configuration's key.
        key: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{key}: {source}; it must be a PEM file")]
    Pem {
        /// The configuration's key.
        key: &'static str,
        source: pem::Error,
    },
    /// Applications would not accept the certificate.
    #[error("certificate: {0}")]
    Unusable(#[from] UnusableCertificate),
    /// The files do not belong together, or TLS cannot use them.
    #[error("key: certificate and key cannot be used together: {0}")]
    Pair(#[from] rustls::Error),
    /// The thread that reloads the files did not start.
    #[error("certificate: cannot watch the file: {0}")]
    Watch(io::Error),
}

/// A server's TLS configuration. Clones share it.
#[derive(Clone)]
pub struct Https(Arc<ArcSwap<ServerCertificate>>, Protocols);

/// The current TLS identity.
struct ServerCertificate {
    config: Arc<ServerConfig>,
    /// The parsed certificate; `None` if it cannot be parsed.
    certificate: Option<Certificate>,
}

impl ServerCertificate {
    fn new(pem: &Pem, protocols: Protocols) -> Result<ServerCertificate, HttpsError> {
        let chain = Certificate::read_all(&pem.certificate).unwrap_or_default();
        Ok(ServerCertificate {
            config: server_config(pem, protocols)?,
            certificate: chain.into_iter().next(),
        })
    }

    fn check_time(&self, now_s: i64) -> Result<(), UnusableCertificate> {
        self.certificate.as_ref().map_or(Ok(()), |certificate| certificate.check_time(now_s))
    }
}

impl Https {
    /// Speaks TLS with this certificate and its key.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn new(pem: &Pem, protocols: Protocols) -> Result<Https, HttpsError> {
        Ok(Https(Arc::new(ArcSwap::from_pointee(ServerCertificate::new(pem, protocols)?)), protocols))
    }

    /// Loads the files, and reloads them until the [`Renewal`] is dropped.
    ///
    /// # Errors
    /// They cannot be used.
    pub fn watch(section: &HttpTlsSection, protocols: Protocols) -> Result<(Https, Renewal), HttpsError> {
        let pem = read(section)?;
        let https = Https::new(&pem, protocols)?;
        let files = section.clone();
        let renewed = https.clone();
        let path = section.certificate.display().to_string();
        let reread = move || read(&files).map_err(|error| error.to_string());
        let take = move |pem: &Pem| renewed.renew(pem).map_err(|error| format!("{path}: {error}"));
        let renewal = Renewal::start(&section.certificate, pem, reread, take).map_err(HttpsError::Watch)?;
        Ok((https, renewal))
    }

    /// Replaces the certificate.
    ///
    /// # Errors
    /// If it is unusable or not currently valid; the old one then stays. At startup there is no such fallback.
    pub fn renew(&self, pem: &Pem) -> Result<(), HttpsError> {
        let shown = ServerCertificate::new(pem, self.1)?;
        shown.check_time(now_s())?;
        self.0.store(Arc::new(shown));
        Ok(())
    }

    /// Checks that the certificate is valid at this Unix time.
    ///
    /// # Errors
    /// If it is not; the error gives its validity period.
    pub fn check_time(&self, now_s: i64) -> Result<(), UnusableCertificate> {
        self.0.load().check_time(now_s)
    }

    /// Performs the TLS handshake with a new client, over the stream that `wrap` returns.
    ///
    /// # Errors
    /// If the client does not use TLS or rejects the certificate; `UnexpectedEof` if it disconnected.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: TcpStream,
        wrap: impl FnOnce(TcpStream) -> S,
    ) -> io::Result<TlsStream<S>> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut stream = wrap(stream);
        if first != [HANDSHAKE] {
            // Closing a socket with unread input resets it, which can discard the response.
            stream.read_buf(&mut Vec::with_capacity(16 * 1024)).await?;
            stream.write_all(TLS_REQUIRED).await?;
            stream.shutdown().await?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the client did not use TLS"));
        }
        let config = self.0.load().config.clone();
        TlsAcceptor::from(config).accept(stream).await
    }
}

/// Reads the configured files. There is no CA, since applications present no certificates.
///
/// # Errors
/// The first one that cannot be read.
pub fn read(section: &HttpTlsSection) -> Result<Pem, HttpsError> {
    let read = |key, path: &Path| {
        std::fs::read(path).map_err(|source| HttpsError::Read { key, path: path.to_owned(), source })
    };
    let certificate = read("certificate", &section.certificate)?;
    let key = read("key", &section.key)?;
    Ok(Pem { ca: Vec::new(), certificate, key })
}

/// Checks that a certificate and key are usable and currently valid.
///
/// # Errors
/// Why not.
pub fn check(pem: &Pem) -> Result<(), HttpsError> {
    Ok(ServerCertificate::new(pem, HTTP1)?.check_time(now_s())?)
}

fn server_config(pem: &Pem, protocols: Protocols) -> Result<Arc<ServerConfig>, HttpsError> {
    let malformed = |key| move |source| HttpsError::Pem { key, source };
    let chain = chain(&pem.certificate).map_err(malformed("certificate"))?;
    let key = PrivateKeyDer::from_pem_slice(&pem.key).map_err(malformed("key"))?;
    // SDKs on older systems speak TLS 1.2 only.
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    Ok(Arc::new(config))
}

fn chain(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) }
}

/// A connection with or without TLS. An HTTP library is compiled once for a `dyn Duplex`, instead of for each.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}
