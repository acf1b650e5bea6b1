//! Certificate parsing: names, public key and validity period.
//!
//! A file holds one or more PEM certificates, or one in DER.

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError as Verdict, RootCertStore};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub der: Vec<u8>,
    /// The host names and addresses that it is for.
    pub names: Vec<String>,
    pub is_ca: bool,
    /// Start of validity, in Unix seconds.
    pub begins_s: i64,
    /// End of validity, in Unix seconds.
    pub ends_s: i64,
    /// The key that it is for: a SubjectPublicKeyInfo (RFC 5280, section 4.1) in DER.
    pub public_key: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum UnusableCertificate {
    #[error("it is not valid PEM: {0}")]
    Pem(pem::Error),
    #[error("it holds no certificate")]
    Empty,
    #[error("it contains no readable certificate: {0}")]
    Malformed(String),
    #[error("it is not signed by the configured CA")]
    UnknownCa,
    #[error("it is valid only from {begins} to {ends}")]
    OutOfPeriod {
        /// Its first day.
        begins: String,
        /// Its last day.
        ends: String,
    },
    #[error("it cannot be used as a client certificate: {0}")]
    WrongUsage(String),
}

impl Certificate {
    /// Reads all certificates of a file.
    pub fn read_all(file: &[u8]) -> Result<Vec<Certificate>, UnusableCertificate> {
        in_der(file)?.iter().map(|der| Certificate::read(der)).collect()
    }

    /// Whether this CA signed it. Comparing names is not enough: CAs may share one.
    pub fn is_signed_by(&self, authority: &Certificate) -> bool {
        let own = x509_parser::parse_x509_certificate(&self.der);
        let signer = x509_parser::parse_x509_certificate(&authority.der);
        let (Ok((_, own)), Ok((_, signer))) = (own, signer) else { return false };
        own.verify_signature(Some(signer.public_key())).is_ok()
    }

    /// Checks that it is valid at this time, in Unix seconds.
    ///
    /// # Errors
    /// [`UnusableCertificate::OutOfPeriod`].
    pub fn check_time(&self, now_s: i64) -> Result<(), UnusableCertificate> {
        if (self.begins_s..=self.ends_s).contains(&now_s) { Ok(()) } else { Err(self.period_error()) }
    }

    fn period_error(&self) -> UnusableCertificate {
        UnusableCertificate::OutOfPeriod { begins: day(self.begins_s), ends: day(self.ends_s) }
    }

    fn read(der: &[u8]) -> Result<Certificate, UnusableCertificate> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).map_err(malformed)?;
        let names = parsed.subject_alternative_name().map_err(malformed)?;
        let names = names.map(|names| names.value.general_names.iter().filter_map(name).collect());
        Ok(Certificate {
            der: der.to_vec(),
            names: names.unwrap_or_default(),
            is_ca: parsed.is_ca(),
            begins_s: parsed.validity().not_before.timestamp(),
            ends_s: parsed.validity().not_after.timestamp(),
            public_key: parsed.public_key().raw.to_vec(),
        })
    }
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(octets) => {
            let short = <[u8; 4]>::try_from(*octets).map(IpAddr::from);
            let address = short.or_else(|_| <[u8; 16]>::try_from(*octets).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// The present time in seconds since 1970.
pub fn now_s() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX)
}

/// Formats Unix seconds as a date: `2027-01-31`.
pub fn day(seconds: i64) -> String {
    // What is out of range is thousands of years away.
    OffsetDateTime::from_unix_timestamp(seconds)
        .map_or_else(|_| "never".to_owned(), |at| at.date().to_string())
}

/// Checks that peers that trust these CAs would accept a certificate chain, leaf first, at `now_s` in Unix seconds.
///
/// # Errors
/// Why they would reject it.
pub fn check(authorities: &[u8], certificate: &[u8], now_s: i64) -> Result<(), UnusableCertificate> {
    let mut roots = RootCertStore::empty();
    for authority in in_der(authorities)? {
        roots.add(authority).map_err(malformed)?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let verifier: Arc<dyn ClientCertVerifier> = verifier.build().map_err(malformed)?;
    let chain = in_der(certificate)?;
    let (first, others) = chain.split_first().ok_or(UnusableCertificate::Empty)?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now_s).unwrap_or(0)));
    let Err(error) = verifier.verify_client_cert(first, others, now) else { return Ok(()) };
    Err(match error {
        rustls::Error::InvalidCertificate(Verdict::UnknownIssuer | Verdict::BadSignature) => {
            UnusableCertificate::UnknownCa
        }
        rustls::Error::InvalidCertificate(
            Verdict::Expired
            | Verdict::ExpiredContext { .. }
            | Verdict::NotValidYet
            | Verdict::NotValidYetContext { .. },
        ) => Certificate::read(first)?.period_error(),
        error => UnusableCertificate::WrongUsage(error.to_string()),
    })
}

fn malformed(error: impl std::fmt::Display) -> UnusableCertificate {
    UnusableCertificate::Malformed(error.to_string())
}

fn in_der(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, UnusableCertificate> {
    const PEM: &[u8] = b"-----BEGIN";
    if !file.windows(PEM.len()).any(|window| window == PEM) {
        return Ok(vec![CertificateDer::from(file.to_vec())]);
    }
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(file).collect();
    let found = found.map_err(UnusableCertificate::Pem)?;
    if found.is_empty() { Err(UnusableCertificate::Empty) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};

    /// A CA's certificate and key.
    fn authority() -> (String, Issuer<'static, KeyPair>) {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
    }

    /// A certificate valid from 2020 to 2029.
    fn signed(issuer: &Issuer<'static, KeyPair>, names: &[&str]) -> String {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2029, 12, 31));
        params.signed_by(&KeyPair::generate().unwrap(), issuer).unwrap().pem()
    }

    fn at(year: i32) -> i64 {
        date_time_ymd(year, 6, 1).unix_timestamp()
    }

    #[test]
    fn names_addresses_and_days_are_read() {
        let (other, _) = authority();
        let (authority, issuer) = authority();
        let pem = signed(&issuer, &["db.example.com", "10.0.0.1", "fd00::1"]);
        let read = Certificate::read_all(format!("{pem}{authority}").as_bytes()).unwrap();
        assert_eq!(read[0].names, ["db.example.com", "10.0.0.1", "fd00::1"]);
        assert_eq!((day(read[0].begins_s), day(read[0].ends_s)), ("2020-01-01".into(), "2029-12-31".into()));
        assert_eq!((read.len(), read[0].is_ca, read[1].is_ca), (2, false, true));
        let other = Certificate::read_all(other.as_bytes()).unwrap();
        assert!(read[0].is_signed_by(&read[1]) && !read[0].is_signed_by(&other[0]));
        assert_eq!(Certificate::read_all(&read[0].der).unwrap(), read[..1], "DER is read too");
    }

    #[test]
    fn input_without_a_certificate_is_rejected() {
        let key = KeyPair::generate().unwrap().serialize_pem();
        for (file, expected) in [
            ("", "it contains no readable certificate"),
            ("noise", "it contains no readable certificate"),
            (key.as_str(), "it holds no certificate"),
            ("-----BEGIN CERTIFICATE-----\nnot base64", "it is not valid PEM"),
        ] {
            let error = Certificate::read_all(file.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{file:?}: {error}");
        }
    }

    #[test]
    fn a_certificate_is_rejected_outside_its_validity_or_under_another_ca() {
        let (other, _) = authority();
        let (authority, issuer) = authority();
        let pem = signed(&issuer, &["node.evenkeel"]);
        let verdict = |authorities: &str, year| check(authorities.as_bytes(), pem.as_bytes(), at(year));
        verdict(&authority, 2025).unwrap();
        Certificate::read_all(pem.as_bytes()).unwrap()[0].check_time(at(2025)).unwrap();
        verdict(&format!("{other}{authority}"), 2025).unwrap();
        assert!(matches!(verdict(&other, 2025), Err(UnusableCertificate::UnknownCa)));
        for year in [2019, 2030] {
            let error = verdict(&authority, year).unwrap_err().to_string();
            assert_eq!(error, "it is valid only from 2020-01-01 to 2029-12-31");
            assert!(Certificate::read_all(pem.as_bytes()).unwrap()[0].check_time(at(year)).is_err());
        }
    }
}
