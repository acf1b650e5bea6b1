//! SHA-256 hashes of the parts of certificates.

use evenkeel_model::hex::Hex;
use ring::digest::{SHA256, digest};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::fmt;
use std::str::FromStr;
use webpki::{EndEntityCert, anchor_from_trusted_cert};

/// The SHA-256 of a public key or a distinguished name, written as 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Fingerprint {
        Fingerprint(digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Identifies the key (SubjectPublicKeyInfo) of the first certificate in a PEM or DER file. Renewal keeps it.
    pub fn of_key(file: &[u8]) -> Option<Fingerprint> {
        key_of(&certificates(file))
    }

    /// The same for the peer identity of a QUIC connection.
    pub fn of_peer(identity: Option<&dyn Any>) -> Option<Fingerprint> {
        key_of(identity?.downcast_ref::<Vec<CertificateDer<'static>>>()?)
    }

    /// Identifies the name of the CA that issued a file's first certificate.
    pub fn of_issuer(file: &[u8]) -> Option<Fingerprint> {
        Some(Fingerprint::of(EndEntityCert::try_from(certificates(file).first()?).ok()?.issuer()))
    }

    /// Identifies the names of a file's CAs, as [`Fingerprint::of_issuer`] does.
    pub fn of_subjects(file: &[u8]) -> Vec<Fingerprint> {
        of_anchors(file, |anchor| Fingerprint::of(&anchor.subject))
    }

    /// Identifies the keys of a file's CAs.
    pub fn of_authority_keys(file: &[u8]) -> Vec<Fingerprint> {
        of_anchors(file, |anchor| Fingerprint::of(&anchor.subject_public_key_info))
    }
}

fn key_of(chain: &[CertificateDer<'_>]) -> Option<Fingerprint> {
    Some(Fingerprint::of(&EndEntityCert::try_from(chain.first()?).ok()?.subject_public_key_info()))
}

fn of_anchors(file: &[u8], hash: impl Fn(TrustAnchor<'_>) -> Fingerprint) -> Vec<Fingerprint> {
    certificates(file).iter().filter_map(|der| anchor_from_trusted_cert(der).ok()).map(hash).collect()
}

fn certificates(file: &[u8]) -> Vec<CertificateDer<'_>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(file).map_while(Result::ok).collect();
    if found.is_empty() { vec![file.into()] } else { found }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Hex(&self.0))
    }
}

impl FromStr for Fingerprint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Fingerprint, &'static str> {
        let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).unwrap_or_default();
        bytes.try_into().map(Fingerprint).map_err(|_| "expected 64 hexadecimal digits")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::PublicKeyData;

    #[test]
    fn a_certificate_is_identified_by_its_key_in_any_encoding() {
        let issued = rcgen::generate_simple_self_signed([]).unwrap();
        let der = issued.cert.der();
        let key = Fingerprint::of(&issued.signing_key.subject_public_key_info());
        assert_eq!(Fingerprint::of_key(der), Some(key));
        assert_eq!(Fingerprint::of_key(issued.cert.pem().as_bytes()), Some(key));
        assert_eq!(Fingerprint::of_peer(Some(&vec![der.clone()])), Some(key));
        assert_eq!(Fingerprint::of_subjects(der), [Fingerprint::of_issuer(der).unwrap()]);
        assert_eq!(key.to_string().parse(), Ok(key));
        assert!(Fingerprint::of_key(b"noise").is_none() && "12".parse::<Fingerprint>().is_err());
    }
}
