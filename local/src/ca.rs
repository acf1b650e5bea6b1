//! The cluster's CA: signs the certificates with which nodes, routers and clients authenticate each other.
//!
//! Each certificate carries only the names its owner needs. This module does no file IO.

use evenkeel_model::NodeId;
use evenkeel_process::Certificate;
use evenkeel_process::certificate::UnusableCertificate;
use evenkeel_process::system::random;
use evenkeel_quic::{Role, SERVER_NAME, generation_name, node_name, user_name};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SerialNumber, SubjectPublicKeyInfo,
};
use rustls::pki_types::DnsName;
use std::net::IpAddr;
use time::{Duration, OffsetDateTime};

/// Default CA validity. It should outlast the cluster.
pub const CA_DAYS: u32 = 7300;
/// Default validity of other certificates. Some systems reject API certificates valid for more than 825 days.
pub const CERTIFICATE_DAYS: u32 = 730;
/// Suffix of the names that denote a cluster role.
const ROLES: &str = ".evenkeel";

/// The subject of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The node with this id, or any node for id 0.
    Node(NodeId),
    /// A router, as a client of nodes.
    Router,
    /// A dedicated metadata server.
    Metadata,
    /// A web console.
    Console,
    /// An application with the permissions of this user, and the user's generation if it has one.
    User(String, Option<String>),
    /// A client without a user, which works only while enforcement is off.
    Client,
    Admin,
    /// The administrator of a new cluster, under the file names that `client.toml` has always had.
    Operator,
    /// A router's API, served under these host names and addresses.
    Front(Vec<String>),
}

impl Owner {
    /// The file stem, as in `node.pem` and `node.key`.
    pub fn file(&self) -> &'static str {
        match self {
            Owner::Node(_) => "node",
            Owner::Router => "router",
            Owner::Metadata => "metadata",
            Owner::Console => "console",
            Owner::User(..) | Owner::Client | Owner::Operator => "client",
            Owner::Admin => "admin",
            Owner::Front(_) => "http",
        }
    }

    /// The subject alternative names of its certificates.
    pub fn names(&self) -> Result<Vec<String>, AuthorityError> {
        Ok(match self {
            Owner::Node(id) => vec![SERVER_NAME.to_owned(), node_name(*id)],
            Owner::Router => vec![Role::Router.name().to_owned()],
            Owner::Metadata => vec![Role::Metadata.name().to_owned()],
            Owner::Console => vec![Role::Console.name().to_owned()],
            Owner::Client => vec![Role::Client.name().to_owned()],
            Owner::User(user, generation) => {
                let generation = generation.as_deref().map(generation_name);
                [Role::Client.name().to_owned(), user_name(user)].into_iter().chain(generation).collect()
            }
            Owner::Admin | Owner::Operator => vec![Role::Admin.name().to_owned()],
            Owner::Front(hosts) => match hosts.iter().find(|host| !is_host(host)) {
                Some(host) => return Err(AuthorityError::Host { host: host.clone() }),
                None => hosts.clone(),
            },
        })
    }
}

/// Whether this is a valid API host name. A role name would let its owner impersonate a node.
pub fn is_host(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_name = DnsName::try_from(name).is_ok() && !name.ends_with('.');
    host.parse::<IpAddr>().is_ok() || is_name && !is_role(host)
}

/// Whether a name is reserved for cluster roles.
pub fn is_role(host: &str) -> bool {
    host.to_ascii_lowercase().ends_with(ROLES)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// For this many days from now on.
    Days(u32),
    Always,
}

/// A certificate and its private key, in PEM.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// Why a CA cannot be opened or cannot sign.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("{0}")]
    Sign(#[from] rcgen::Error),
    #[error("the CA certificate: {0}")]
    Certificate(#[from] UnusableCertificate),
    #[error("the CA key does not match the CA certificate")]
    KeyMismatch,
    /// The host name is invalid or would allow impersonation.
    #[error("{host:?} is not a valid host name or address for a router")]
    Host { host: String },
}

pub struct CertificateAuthority {
    certificates: String,
    own: Certificate,
    ends: OffsetDateTime,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Creates a CA.
    ///
    /// # Errors
    /// If there is no randomness.
    pub fn create(term: Validity) -> Result<CertificateAuthority, AuthorityError> {
        let key = KeyPair::generate()?;
        let params = ca_params("evenkeel authority", term)?;
        CertificateAuthority::open(params.self_signed(&key)?.pem(), &key.serialize_pem())
    }

    /// Creates the CA that replaces this one, and trusts both. Also returns its cross-certificate, with which peers that
    /// trust only this CA accept the new one's certificates.
    pub fn successor(&self, term: Validity) -> Result<(CertificateAuthority, String), AuthorityError> {
        let key = KeyPair::generate()?;
        let params = ca_params(&format!("evenkeel authority {:016x}", random()), term)?;
        let trusted = params.self_signed(&key)?.pem() + &self.certificates;
        let cross = params.signed_by(&key, &self.issuer)?.pem();
        Ok((CertificateAuthority::open(trusted, &key.serialize_pem())?, cross))
    }

    /// Whether a certificate is for this CA's key.
    pub fn is_subject_of(&self, certificate: &Certificate) -> bool {
        certificate.public_key == self.own.public_key
    }

    /// Issues a certificate for the same names, with a new key.
    pub fn reissue(&self, certificate: &Certificate, term: Validity) -> Result<Identity, AuthorityError> {
        let key = KeyPair::generate()?;
        Ok(Identity {
            certificate: self.sign(certificate.names.clone(), &key, term)?,
            key: key.serialize_pem(),
        })
    }

    /// Opens an existing CA from PEM. `certificates` may also contain other trusted CAs.
    pub fn open(certificates: String, key: &str) -> Result<CertificateAuthority, AuthorityError> {
        let key = KeyPair::from_pem(key)?;
        let public_key = key.subject_public_key_info();
        let all = Certificate::read_all(certificates.as_bytes())?;
        let own = all.into_iter().find(|one| one.is_ca && one.public_key == public_key);
        let own = own.ok_or(AuthorityError::KeyMismatch)?;
        let ends = OffsetDateTime::from_unix_timestamp(own.ends_s).map_err(|_| rcgen::Error::Time)?;
        let issuer = Issuer::from_ca_cert_der(&own.der.as_slice().into(), key)?;
        Ok(CertificateAuthority { certificates, own, ends, issuer })
    }

    /// The cluster's trusted CA certificates, in PEM.
    pub fn certificates(&self) -> &str {
        &self.certificates
    }

    /// Expiry in Unix seconds. No certificate it signs is valid longer.
    pub fn ends_s(&self) -> i64 {
        self.own.ends_s
    }

    /// The private key, in PEM. It allows impersonating any role.
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate with a new key. It expires no later than the CA.
    pub fn issue(&self, owner: &Owner, term: Validity) -> Result<Identity, AuthorityError> {
        let key = KeyPair::generate()?;
        let certificate = self.sign(owner.names()?, &key, term)?;
        Ok(Identity { certificate, key: key.serialize_pem() })
    }

    /// Whether this CA issued the certificate. False for its own.
    pub fn has_signed(&self, certificate: &Certificate) -> bool {
        !certificate.is_ca && certificate.is_signed_by(&self.own)
    }

    /// Issues a PEM certificate for the same names and public key, so renewal needs no private key and the owner keeps
    /// its own.
    pub fn renew(&self, certificate: &Certificate, term: Validity) -> Result<String, AuthorityError> {
        let key = SubjectPublicKeyInfo::from_der(&certificate.public_key)?;
        self.sign(certificate.names.clone(), &key, term)
    }

    fn sign(
        &self,
        names: Vec<String>,
        key: &impl PublicKeyData,
        term: Validity,
    ) -> Result<String, AuthorityError> {
        let mut usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if names.iter().any(|name| name.ends_with(ROLES)) {
            usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        let mut params = params("evenkeel", names, term)?;
        params.not_after = params.not_after.min(self.ends);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        // Python's TLS demands it.
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

fn ca_params(subject: &str, term: Validity) -> Result<CertificateParams, rcgen::Error> {
    let mut params = params(subject, Vec::new(), term)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn params(subject: &str, names: Vec<String>, term: Validity) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, subject);
    // The default derives from the key, which a renewal keeps.
    params.serial_number = Some(SerialNumber::from(random()));
    if let Validity::Days(days) = term {
        let now = OffsetDateTime::now_utc();
        // Clocks of other machines may be behind.
        params.not_before = now - Duration::days(1);
        params.not_after = now + Duration::days(days.into());
    }
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_process::certificate::{check, now_s};
    use evenkeel_quic::certificate_identity;

    fn read(pem: &str) -> Certificate {
        Certificate::read_all(pem.as_bytes()).unwrap().remove(0)
    }

    #[test]
    fn certificates_carry_their_role_names_and_are_trusted() {
        let authority = CertificateAuthority::create(Validity::Days(1000)).unwrap();
        let cases = [
            (Owner::Node(NodeId(3)), Role::Node, Some(NodeId(3))),
            (Owner::Router, Role::Router, None),
            (Owner::Metadata, Role::Metadata, None),
            (Owner::Console, Role::Console, None),
            (Owner::Client, Role::Client, None),
            (Owner::Admin, Role::Admin, None),
            (Owner::Operator, Role::Admin, None),
            (Owner::User("Bob".to_owned(), None), Role::Client, None),
            (Owner::User("Bob".to_owned(), Some("17".to_owned())), Role::Client, None),
        ];
        for (owner, role, node) in cases {
            let issued = authority.issue(&owner, Validity::Days(10)).unwrap();
            let found = certificate_identity(issued.certificate.as_bytes()).unwrap();
            assert_eq!(found, ([role].into_iter().collect(), node), "{owner:?}");
            let (ca, own) = (authority.certificates().as_bytes(), issued.certificate.as_bytes());
            check(ca, own, now_s()).unwrap();
            check(ca, own, now_s() + 11 * 86_400).unwrap_err();
        }
    }

    #[test]
    fn an_api_certificate_grants_no_cluster_role() {
        let authority = CertificateAuthority::create(Validity::Always).unwrap();
        let front = |host: &str| authority.issue(&Owner::Front(vec![host.to_owned()]), Validity::Days(10));
        for host in ["db.example.com", "*.example.com", "10.0.0.1", "fd00::1", "evenkeel"] {
            let issued = front(host).unwrap();
            assert_eq!(read(&issued.certificate).names, [host]);
            check(authority.certificates().as_bytes(), issued.certificate.as_bytes(), now_s()).unwrap_err();
        }
        for host in ["", "a b", "db.example.com:8000", "node.evenkeel", "1.NODE.Evenkeel", "*.evenkeel"] {
            assert!(matches!(front(host), Err(AuthorityError::Host { .. })), "{host}");
        }
    }

    #[test]
    fn a_renewed_certificate_is_for_the_same_names_and_the_same_key() {
        let authority = CertificateAuthority::create(Validity::Days(1000)).unwrap();
        let opened =
            CertificateAuthority::open(authority.certificates().to_owned(), &authority.key()).unwrap();
        let old = read(&authority.issue(&Owner::Node(NodeId(7)), Validity::Days(10)).unwrap().certificate);
        assert!(opened.has_signed(&old));
        let other = CertificateAuthority::create(Validity::Always).unwrap();
        assert!(!other.has_signed(&old), "it has the same name, and may be there because a key was stolen");
        let renewed = read(&opened.renew(&old, Validity::Days(5000)).unwrap());
        assert_eq!((&renewed.names, &renewed.public_key), (&old.names, &old.public_key));
        assert_eq!(
            renewed.ends_s,
            read(authority.certificates()).ends_s,
            "it does not outlive the authority"
        );
        assert_ne!(renewed.der, old.der);
    }

    #[test]
    fn a_key_opens_only_its_own_authority_even_among_others() {
        let (one, other) = (
            CertificateAuthority::create(Validity::Always).unwrap(),
            CertificateAuthority::create(Validity::Always).unwrap(),
        );
        let mismatched = CertificateAuthority::open(other.certificates().to_owned(), &one.key());
        assert!(matches!(mismatched, Err(AuthorityError::KeyMismatch)));
        let both = format!("{}{}", other.certificates(), one.certificates());
        let opened = CertificateAuthority::open(both.clone(), &one.key()).unwrap();
        let issued = opened.issue(&Owner::Router, Validity::Days(10)).unwrap();
        check(one.certificates().as_bytes(), issued.certificate.as_bytes(), now_s()).unwrap();
        assert_eq!(opened.certificates(), both, "everybody is to trust both");
    }
}
