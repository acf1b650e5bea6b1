//! Mutual TLS 1.3 with the nodes of a cluster, from PEM.

use quinn::{ConnectionError, TransportErrorCode};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

/// The ALPN protocol; nodes of another version reject it in the handshake.
pub const ALPN: &[u8] = b"evenkeel/1";
/// The name that every node's certificate carries.
pub const SERVER_NAME: &str = "node.evenkeel";
/// The certificate name of a standalone metadata server.
pub const METADATA_SERVER_NAME: &str = "metadata.evenkeel";

/// Why the certificates and the key cannot be used. The text names the one at fault.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// Not PEM, or nothing of the wanted kind in it.
    #[error("the {what} cannot be read: {source}")]
    Pem {
        /// Which of the inputs.
        what: &'static str,
        /// What is wrong with it.
        source: pem::Error,
    },
    /// PEM without a certificate.
    #[error("the {what} holds no certificate")]
    NoCertificate {
        /// Which of the inputs.
        what: &'static str,
    },
    /// The CA certificate is unusable.
    #[error("the certificate authority cannot be used: {0}")]
    Authority(rustls::Error),
    /// A certificate and a key that do not belong together, or that TLS 1.3 cannot use.
    #[error("the certificate and its key cannot be used together: {0}")]
    Certificate(rustls::Error),
}

/// The TLS configuration for [`crate::ClientConfig`]: it trusts `ca_pem` and presents the chain of
/// `cert_pem`.
pub fn client_config(ca_pem: &[u8], cert_pem: &[u8], key_pem: &[u8]) -> Result<Arc<ClientConfig>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in certificates("certificate authority", ca_pem)? {
        roots.add(authority).map_err(TlsError::Authority)?;
    }
    let key = PrivateKeyDer::from_pem_slice(key_pem)
        .map_err(|source| TlsError::Pem { what: "private key", source })?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::Certificate)?
        .with_root_certificates(roots)
        .with_client_auth_cert(certificates("certificate", cert_pem)?, key)
        .map_err(TlsError::Certificate)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// TLS alert 45, `certificate_expired` (RFC 8446, section 6.2), also sent for a certificate that is not yet valid.
const CERTIFICATE_EXPIRED: u8 = 45;
/// TLS alert 48, `unknown_ca`.
const UNKNOWN_CA: u8 = 48;

/// A readable description of a connection error.
pub(crate) fn reason(error: &ConnectionError) -> String {
    let expired = TransportErrorCode::crypto(CERTIFICATE_EXPIRED);
    match error {
        ConnectionError::TransportError(error) if error.code == expired => {
            "the certificate of the node has expired, or a clock is wrong".to_owned()
        }
        ConnectionError::ConnectionClosed(close) if close.error_code == expired => {
            "the node rejected this client's certificate: it has expired, or a clock is wrong".to_owned()
        }
        ConnectionError::ConnectionClosed(close) if close.error_code == TransportErrorCode::crypto(UNKNOWN_CA) => {
            "the node does not trust the CA of this client's certificate (UnknownIssuer); get a new certificate".to_owned()
        }
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            "the node is at its connection limit (node.client_connections_max), or is stopping".to_owned()
        }
        _ => error.to_string(),
    }
}

fn certificates(what: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err(TlsError::NoCertificate { what }),
        Ok(found) => Ok(found),
        Err(source) => Err(TlsError::Pem { what, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::ConnectionClose;

    #[test]
    fn an_expired_certificate_is_named_with_its_owner() {
        let alert = TransportErrorCode::crypto;
        let own = |code| {
            let reason = bytes::Bytes::new();
            ConnectionError::ConnectionClosed(ConnectionClose { error_code: code, frame_type: None, reason })
        };
        let nodes = |code: TransportErrorCode| ConnectionError::TransportError(code.into());
        assert!(
            reason(&own(alert(45)))
                .starts_with("the node rejected this client's certificate: it has expired")
        );
        assert!(reason(&nodes(alert(45))).starts_with("the certificate of the node has expired"));
        assert!(
            !reason(&own(alert(48))).contains("expired") && !reason(&nodes(alert(48))).contains("expired")
        );
    }

    #[test]
    fn unusable_input_is_named() {
        let issued = rcgen::generate_simple_self_signed(vec!["client.evenkeel".to_owned()]).unwrap();
        let other = rcgen::generate_simple_self_signed(vec!["client.evenkeel".to_owned()]).unwrap();
        let certificate = issued.cert.pem();
        let key = issued.signing_key.serialize_pem();
        let other_key = other.signing_key.serialize_pem();
        assert!(client_config(certificate.as_bytes(), certificate.as_bytes(), key.as_bytes()).is_ok());
        let cases = [
            ("", &*certificate, &*key, "the certificate authority holds no certificate"),
            (&*certificate, "noise", &*key, "the certificate holds no certificate"),
            (&*certificate, &*certificate, "", "the private key cannot be read"),
            (
                &*certificate,
                &*certificate,
                &*other_key,
                "the certificate and its key cannot be used together",
            ),
        ];
        for (authority, certificate, key, expected) in cases {
            let error = client_config(authority.as_bytes(), certificate.as_bytes(), key.as_bytes());
            let text = error.expect_err("the input is unusable").to_string();
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
