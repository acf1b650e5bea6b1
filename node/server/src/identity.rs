//! The certificates of a node or a metadata server: read at the start, and again whenever their files change.

use evenkeel_model::NodeId;
use evenkeel_process::certificate::{UnusableCertificate, check, now_s};
use evenkeel_process::{Pem, PemError, Renewal, TlsSection};
use evenkeel_quic::{
    ANY_NODE, Role, SERVER_NAME, TlsError, certificate_identity, client_tls, node_name, reset_key, server_tls,
};
use evenkeel_trust::Trust;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};
use tokio::sync::watch;

/// The expected subject of the certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This node's.
    Node(NodeId),
    /// That of a metadata server; they all have the same name.
    Metadata,
    Admin,
}

impl Owner {
    /// The names that the certificate must carry, for error messages.
    fn names(self) -> String {
        match self {
            Owner::Node(node) => format!("the names {SERVER_NAME} and {}", node_name(node)),
            Owner::Metadata => format!("the name {}", Role::Metadata.name()),
            Owner::Admin => format!("the name {}", Role::Admin.name()),
        }
    }

    fn is_named_in(self, certificate: &[u8]) -> Result<bool, TlsError> {
        let (roles, named) = certificate_identity(certificate)?;
        Ok(match self {
            Owner::Node(node) => roles.contains(Role::Node) && [Some(node), Some(ANY_NODE)].contains(&named),
            Owner::Admin => roles.contains(Role::Admin),
            Owner::Metadata => roles.contains(Role::Metadata),
        })
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::Admin => write!(f, "an administrator"),
            Owner::Node(ANY_NODE) => write!(f, "nodes without node.id (`evenkeel certs node --shared`)"),
            Owner::Node(node) => write!(f, "node {node}"),
            Owner::Metadata => write!(f, "a metadata server"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(transparent)]
    Read(#[from] PemError),
    #[error("tls.certificate = {} was not issued for {owner}: it must contain {}", path.display(), owner.names())]
    Other { path: PathBuf, owner: Owner },
    /// The files are not certificates and a key that belong together.
    #[error("certificates: {0}")]
    Tls(#[from] TlsError),
    #[error("tls.certificate = {}: {source}", path.display())]
    Unusable { path: PathBuf, source: UnusableCertificate },
    #[error("thread: {0}")]
    Thread(io::Error),
}

/// The certificates that the process presents, on connections in both directions.
#[derive(Clone)]
pub struct Identity {
    /// For inbound connections.
    pub server: Arc<rustls::ServerConfig>,
    /// For outbound connections.
    pub client: Arc<rustls::ClientConfig>,
    /// The key that lets peers connected before a restart learn of the restart at once.
    pub reset_key: [u8; 32],
    /// The files, which a gateway combines with other trust roots.
    pub pem: Arc<Pem>,
}

impl Identity {
    /// Reads and watches the configured files. The receiver holds the newest usable identity until the renewal is
    /// dropped.
    pub fn follow(
        owner: Owner,
        section: &TlsSection,
        trust: &Arc<Trust>,
    ) -> Result<(watch::Receiver<Identity>, Renewal), IdentityError> {
        let pem = section.read()?;
        let (newest, identity) = watch::channel(Identity::new(owner, section, &pem)?);
        trust.set_role(&owner.to_string());
        if let Owner::Node(node) = owner {
            trust.describe(|credentials| credentials.node = Some(node.0));
        }
        trust.loaded(&pem.ca, &pem.certificate);
        let files = section.clone();
        let notified = Arc::clone(trust);
        let take = move |pem: &Pem| {
            let renewed = Identity::renewed(owner, &files, pem).map_err(|error| error.to_string())?;
            newest.send_replace(renewed);
            notified.loaded(&pem.ca, &pem.certificate);
            Ok(())
        };
        let renewal = Renewal::start_with_trust(section, pem, Arc::clone(trust), take, |_| Ok(()))
            .map_err(IdentityError::Thread)?;
        Ok((identity, renewal))
    }

    /// Checks that others would accept the files as the identity of their owner.
    pub fn check(owner: Owner, section: &TlsSection) -> Result<(), IdentityError> {
        Identity::renewed(owner, section, &section.read()?).map(drop)
    }

    fn new(owner: Owner, section: &TlsSection, pem: &Pem) -> Result<Identity, IdentityError> {
        let Pem { ca, certificate, key } = pem;
        if !owner.is_named_in(certificate)? {
            return Err(IdentityError::Other { path: section.certificate.clone(), owner });
        }
        Ok(Identity {
            server: server_tls(ca, certificate, key)?,
            client: client_tls(ca, certificate, key)?,
            reset_key: reset_key(key)?,
            pem: Arc::new(Pem { ca: ca.clone(), certificate: certificate.clone(), key: key.clone() }),
        })
    }

    /// The same, but also checks that peers would accept the certificate. At startup there is no previous one to fall
    /// back on.
    fn renewed(owner: Owner, section: &TlsSection, pem: &Pem) -> Result<Identity, IdentityError> {
        let unusable = |source| IdentityError::Unusable { path: section.certificate.clone(), source };
        check(&pem.ca, &pem.certificate, now_s()).map_err(unusable)?;
        Identity::new(owner, section, pem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    /// A CA and an identity it issued for node 3.
    fn setup() -> (Issuer<'static, KeyPair>, Pem) {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let ca = params.self_signed(&key).unwrap().pem().into_bytes();
        let issuer = Issuer::new(params, key);
        let (certificate, key) = signed(&issuer, 3);
        (issuer, Pem { ca, certificate, key })
    }

    fn signed(issuer: &Issuer<'static, KeyPair>, node: u32) -> (Vec<u8>, Vec<u8>) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![SERVER_NAME.to_owned(), node_name(NodeId(node))]).unwrap();
        (params.signed_by(&key, issuer).unwrap().pem().into_bytes(), key.serialize_pem().into_bytes())
    }

    #[test]
    fn a_renewed_identity_is_loaded_only_if_peers_would_accept_it() {
        let of = |name: &str| PathBuf::from(name);
        let section = TlsSection { ca: of("ca.pem"), certificate: of("node.pem"), key: of("node.key") };
        let (issuer, good) = setup();
        let (other_authority, _) = setup();
        let as_that_of = |owner: Owner, (certificate, key): (Vec<u8>, Vec<u8>)| {
            let pem = Pem { ca: good.ca.clone(), certificate, key };
            Identity::renewed(owner, &section, &pem).err().map(|error| error.to_string())
        };
        let with = |files| as_that_of(Owner::Node(NodeId(3)), files);
        assert_eq!(with(signed(&issuer, 3)), None);
        let cases = [
            (signed(&issuer, 4), "tls.certificate = node.pem was not issued for node 3"),
            (
                signed(&other_authority, 3),
                "tls.certificate = node.pem: it is not signed by the configured CA",
            ),
            ((good.certificate.clone(), signed(&issuer, 3).1), "certificates: the certificate and its key"),
        ];
        for (files, expected) in cases {
            let error = with(files).expect("it does not fit");
            assert!(error.starts_with(expected), "{error}");
        }
        let error = as_that_of(Owner::Metadata, signed(&issuer, 3)).expect("it is that of a node");
        let expected = "tls.certificate = node.pem was not issued for a metadata server: it must contain the name \
             metadata.evenkeel";
        assert_eq!(error, expected);
    }
}
