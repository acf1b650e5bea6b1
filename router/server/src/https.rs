//! HTTPS for the API.

use evenkeel_process::https::Protocols;
pub use evenkeel_process::https::{Https, HttpsError, check, read};

/// The versions of HTTP that a client may choose from.
pub const PROTOCOLS: Protocols = &[b"h2", b"http/1.1"];

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::StartError;
    use evenkeel_process::Pem;
    use evenkeel_process::certificate::now_s;
    use evenkeel_process::https::HttpTlsSection;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use std::sync::Arc;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::crypto::ring;
    use tokio_rustls::rustls::pki_types::CertificateDer;
    use tokio_rustls::rustls::pki_types::pem::PemObject;
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    pub(crate) fn pem() -> Pem {
        let result = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let certificate = result.cert.pem().into_bytes();
        let key = result.signing_key.serialize_pem().into_bytes();
        Pem { ca: Vec::new(), certificate, key }
    }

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

    async fn handshakes(https: &Https, connector: &TlsConnector) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let client = connector.connect("localhost".try_into().unwrap(), stream);
        let (server, client) = tokio::join!(https.accept(accepted, |stream| stream), client);
        server.is_ok() && client.is_ok()
    }

    #[tokio::test]
    async fn only_valid_renewed_certificates_apply_to_new_connections() {
        let former = pem();
        let renewed = pem();
        let https = Https::new(&former, PROTOCOLS).unwrap();
        assert!(handshakes(&https, &connector(&former)).await);
        assert!(!handshakes(&https, &connector(&renewed)).await, "it trusts another one");
        https.renew(&Pem { key: pem().key, ..pem() }).unwrap_err();
        let refused = https.renew(&expired()).unwrap_err().to_string();
        assert!(refused.ends_with("valid only from 1975-01-01 to 2020-01-01"), "{refused}");
        assert!(handshakes(&https, &connector(&former)).await, "the former one stays");
        https.renew(&renewed).unwrap();
        assert!(handshakes(&https, &connector(&renewed)).await);
        https.check_time(now_s()).unwrap();
        Https::new(&expired(), PROTOCOLS).unwrap().check_time(now_s()).unwrap_err();
    }

    #[test]
    fn unusable_files_are_reported_with_their_config_key() {
        let why = |certificate: &[u8], key: &[u8]| {
            let pem = Pem { ca: Vec::new(), certificate: certificate.to_vec(), key: key.to_vec() };
            Https::new(&pem, PROTOCOLS)
                .err()
                .map(|error| StartError::from(error).to_string())
                .unwrap_or_default()
        };
        let good = pem();
        let other = pem();
        assert_eq!(why(&good.certificate, &good.key), "");
        for (error, key) in
            [(why(b"noise", &good.key), "certificate"), (why(&good.certificate, b"noise"), "key")]
        {
            assert!(error.starts_with(&format!("http.tls.{key}: ")), "{error}");
            assert!(error.ends_with("; it must be a PEM file"), "{error}");
        }
        let wrong_key = why(&good.certificate, &other.key);
        assert!(
            wrong_key.starts_with("http.tls.key: certificate and key cannot be used together"),
            "{wrong_key}"
        );
        let section = HttpTlsSection { certificate: "/nowhere.pem".into(), key: "/nowhere.key".into() };
        let missing =
            read(&section).err().map(|error| StartError::from(error).to_string()).unwrap_or_default();
        assert!(missing.starts_with("http.tls.certificate = /nowhere.pem: "), "{missing}");
    }
}
