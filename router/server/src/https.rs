//! HTTPS: the API's certificate and TLS handshake.
//!
//! Workers share one configuration, so a session can resume on any of them. A renewed certificate applies to new
//! connections only.

use crate::config::HttpTlsSection;
use crate::stream::TimeoutStream;
use arc_swap::ArcSwap;
use evenkeel_process::certificate::{UnusableCertificate, now_s};
use evenkeel_process::{Certificate, Pem};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ServerConfig};
use tokio_rustls::server::TlsStream;

/// The first byte of every TLS handshake. No method of HTTP begins with it.
const HANDSHAKE: u8 = 0x16;
/// The versions of HTTP that a client may choose from.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];
/// The response to plain HTTP on the TLS port.
const SPEAKS_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 46\r\n\
    connection: close\r\n\r\nthis port speaks TLS: use https:// in the URL\n";

/// Why certificate and key of the API cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    /// A file cannot be read.
    #[error("http.tls.{key} = {}: {source}", path.display())]
    Read {
        /// The configuration's key.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file does not hold what it should.
    #[error("http.tls.{key}: {source}; it must be a PEM file")]
    Pem {
        /// The configuration's key.
        key: &'static str,
        /// What is wrong with the file.
        source: pem::Error,
    },
    /// Applications would not accept the certificate.
    #[error("http.tls.certificate: {0}")]
    Unusable(#[from] UnusableCertificate),
    /// The files do not belong together, or TLS cannot use them.
    #[error("http.tls: certificate and key cannot be used together: {0}")]
    Pair(#[from] rustls::Error),
}

/// What every worker needs to speak TLS. Clones share it.
#[derive(Clone)]
pub struct Https(Arc<ArcSwap<ServerCertificate>>);

/// The current TLS identity.
struct ServerCertificate {
    config: Arc<ServerConfig>,
    /// The parsed certificate; `None` if the router cannot parse it.
    certificate: Option<Certificate>,
}

impl ServerCertificate {
    fn new(pem: &Pem) -> Result<ServerCertificate, HttpsError> {
        let chain = Certificate::read_all(&pem.certificate).unwrap_or_default();
        Ok(ServerCertificate { config: server_config(pem)?, certificate: chain.into_iter().next() })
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
    pub fn new(pem: &Pem) -> Result<Https, HttpsError> {
        Ok(Https(Arc::new(ArcSwap::from_pointee(ServerCertificate::new(pem)?))))
    }

    /// Replaces the certificate.
    ///
    /// # Errors
    /// If it is unusable or not currently valid; the old one then stays. At startup there is no such fallback.
    pub fn renew(&self, pem: &Pem) -> Result<(), HttpsError> {
        let shown = ServerCertificate::new(pem)?;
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

    /// Performs the TLS handshake with a new client.
    ///
    /// # Errors
    /// If the client does not use TLS or rejects the certificate; `UnexpectedEof` if it disconnected.
    pub async fn greet(
        &self,
        stream: TcpStream,
        unread_timeout: Duration,
    ) -> io::Result<TlsStream<TimeoutStream>> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut stream = TimeoutStream::new(stream, unread_timeout);
        if first != [HANDSHAKE] {
            stream.write_all(SPEAKS_TLS).await?;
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
    let (certificate, key) = (read("certificate", &section.certificate)?, read("key", &section.key)?);
    Ok(Pem { ca: Vec::new(), certificate, key })
}

/// Checks that a certificate and key are usable and currently valid.
///
/// # Errors
/// Why not.
pub fn check(pem: &Pem) -> Result<(), HttpsError> {
    Ok(ServerCertificate::new(pem)?.check_time(now_s())?)
}

fn server_config(pem: &Pem) -> Result<Arc<ServerConfig>, HttpsError> {
    let malformed = |key| move |source| HttpsError::Pem { key, source };
    let chain = chain(&pem.certificate).map_err(malformed("certificate"))?;
    let key = PrivateKeyDer::from_pem_slice(&pem.key).map_err(malformed("key"))?;
    // SDKs on older systems speak TLS 1.2 only.
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(Arc::new(config))
}

fn chain(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if chain.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(chain) }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    /// A fresh certificate for `localhost` and its key.
    pub(crate) fn pem() -> Pem {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let (certificate, key) =
            (made.cert.pem().into_bytes(), made.signing_key.serialize_pem().into_bytes());
        Pem { ca: Vec::new(), certificate, key }
    }

    /// An expired certificate and its key.
    fn expired() -> Pem {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.not_after = date_time_ymd(2020, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem().into_bytes();
        Pem { ca: Vec::new(), certificate, key: key.serialize_pem().into_bytes() }
    }

    /// A client that trusts nothing but this certificate.
    pub(crate) fn connector(pem: &Pem) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&pem.certificate).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        TlsConnector::from(Arc::new(config.with_no_client_auth()))
    }

    /// Whether the handshake succeeds.
    async fn greets(https: &Https, connector: &TlsConnector) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let client = connector.connect("localhost".try_into().unwrap(), stream);
        let (server, client) = tokio::join!(https.greet(accepted, Duration::from_secs(9)), client);
        server.is_ok() && client.is_ok()
    }

    #[tokio::test]
    async fn a_renewed_certificate_counts_from_the_next_connection_on_and_a_broken_one_never() {
        let (former, renewed) = (pem(), pem());
        let https = Https::new(&former).unwrap();
        assert!(greets(&https, &connector(&former)).await);
        assert!(!greets(&https, &connector(&renewed)).await, "it trusts another one");
        https.renew(&Pem { key: pem().key, ..pem() }).unwrap_err();
        let refused = https.renew(&expired()).unwrap_err().to_string();
        assert!(refused.ends_with("valid only from 1975-01-01 to 2020-01-01"), "{refused}");
        assert!(greets(&https, &connector(&former)).await, "the former one stays");
        https.renew(&renewed).unwrap();
        assert!(greets(&https, &connector(&renewed)).await);
        https.check_time(now_s()).unwrap();
        Https::new(&expired()).unwrap().check_time(now_s()).unwrap_err();
    }

    #[test]
    fn what_cannot_be_used_is_named_with_its_key() {
        let why = |certificate: &[u8], key: &[u8]| {
            let pem = Pem { ca: Vec::new(), certificate: certificate.to_vec(), key: key.to_vec() };
            Https::new(&pem).err().map(|error| error.to_string()).unwrap_or_default()
        };
        let (good, other) = (pem(), pem());
        assert_eq!(why(&good.certificate, &good.key), "");
        for (error, key) in
            [(why(b"noise", &good.key), "certificate"), (why(&good.certificate, b"noise"), "key")]
        {
            assert!(error.starts_with(&format!("http.tls.{key}: ")), "{error}");
            assert!(error.ends_with("; it must be a PEM file"), "{error}");
        }
        let strangers = why(&good.certificate, &other.key);
        assert!(
            strangers.starts_with("http.tls: certificate and key cannot be used together"),
            "{strangers}"
        );
        let section = HttpTlsSection { certificate: "/nowhere.pem".into(), key: "/nowhere.key".into() };
        let missing = read(&section).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(missing.starts_with("http.tls.certificate = /nowhere.pem: "), "{missing}");
    }
}
