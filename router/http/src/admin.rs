//! Requests to admin endpoints, with or without TLS.

use crate::connection::{FetchOptions, connect, fetch, get, get_request, handshake};
use crate::credentials::{basic, url_credentials};
use crate::endpoint::{client_config, roots};
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::Full;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io::{self, Error};
use std::path::PathBuf;
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// How the response of a TLS port to plain HTTP begins.
const TLS_REPLY_PREFIX: &[u8] = b"this port speaks TLS";

pub struct AdminClient {
    /// `name:password`.
    pub credentials: Option<String>,
    /// Files with the CAs to trust besides those of the system.
    pub authorities: Vec<PathBuf>,
    /// Whether the password may be sent without TLS beyond loopback.
    pub allows_plain_http: bool,
    pub bytes_max: usize,
}

impl AdminClient {
    /// Requests a path from a URL, or from `host:port`, where it detects TLS before it sends a password.
    pub async fn get(&self, endpoint: &str, path: &str) -> io::Result<Response<Bytes>> {
        let credentials = self.credentials.as_deref();
        if let Some(address) = endpoint.strip_prefix("https://") {
            return self.get_over_tls(address, path).await;
        }
        if endpoint.contains("://") {
            return self.get_plain(&format!("{endpoint}{path}")).await;
        }
        let host = endpoint.rsplit('@').next().unwrap_or_default();
        let is_anonymous = credentials.is_none() && host == endpoint;
        let probe = if is_anonymous { path } else { "/livez" };
        let response = get(&format!("http://{host}{probe}"), None, self.bytes_max).await?;
        if response.status() == StatusCode::BAD_REQUEST && response.body().starts_with(TLS_REPLY_PREFIX) {
            self.get_over_tls(endpoint, path).await
        } else if is_anonymous {
            Ok(response)
        } else {
            self.get_plain(&format!("http://{endpoint}{path}")).await
        }
    }

    async fn get_plain(&self, url: &str) -> io::Result<Response<Bytes>> {
        let mut request = get_request(url, self.credentials.as_deref())?;
        request
            .extensions_mut()
            .insert(FetchOptions { allows_plain_http: self.allows_plain_http, server_name: None });
        fetch(request, self.bytes_max).await
    }

    async fn get_over_tls(&self, address: &str, path: &str) -> io::Result<Response<Bytes>> {
        let url: Uri = format!("https://{address}{path}").parse().map_err(Error::other)?;
        let host = url.host().unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(Error::other)?;
        let authority = format!("{host}:{}", url.port_u16().unwrap_or(443));
        let stream = connect(&authority).await?;

        let files = self.authorities.iter().map(|file| Some(file.as_path())).chain([None]);
        let trusted: RootCertStore = files.flat_map(roots).flat_map(|store| store.roots).collect();
        let mut config = client_config(trusted.clone());
        let peer = stream.peer_addr()?.ip();
        if peer.is_loopback() || peer == stream.local_addr()?.ip() {
            let provider = config.crypto_provider().clone();
            let verifier = WebPkiServerVerifier::builder_with_provider(trusted.into(), provider).build();
            config.dangerous().set_certificate_verifier(Arc::new(AnyName(verifier.map_err(Error::other)?)));
        }
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;

        let mut request = Request::get(url.path()).header(HOST, authority);
        let given = self.credentials.clone().map(String::into_bytes);
        if let Some(credentials) = given.or_else(|| url_credentials(&url)) {
            request = request.header(AUTHORIZATION, basic(&credentials));
        }
        let request = request.body(Full::default()).map_err(Error::other)?;
        handshake(stream).await?.send(request, self.bytes_max).await
    }
}

/// Verifies everything but the name. For servers on this machine, whose certificates rarely name 127.0.0.1.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // The name is checked last.
        match self.0.verify_server_cert(certificate, chain, name, ocsp, now) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
