//! Peer identity: mutual TLS and certificate roles.
//!
//! Both sides present a certificate from the cluster CA. A peer may be both server and client, so its certificate must
//! allow both key usages or list none. Subject alternative names grant roles: `node.evenkeel`, `metadata.evenkeel`,
//! `router.evenkeel`, `client.evenkeel`, `admin.evenkeel`, `console.evenkeel`. A node's certificate also carries its id
//! (`3.node.evenkeel` for node 3), so one node cannot impersonate another. Nodes whose ids the cluster assigns share
//! `*.node.evenkeel`.

use crate::connection::Connection;
use crate::user_name::user_in;
use evenkeel_model::NodeId;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem, pem::PemObject},
    server::{VerifierBuilderError, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use std::{any::Any, fmt, sync::Arc};

/// The application protocol of this version. Peers with another version are refused in the handshake.
pub const ALPN: &[u8] = b"evenkeel/1";

/// The name in every node's certificate, which is expected when connecting to a node.
pub const SERVER_NAME: &str = "node.evenkeel";

/// The id in a certificate that is valid for every node. No node has it.
pub const ANY_NODE: NodeId = NodeId(0);

/// A role that the owner of a certificate may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Node,
    Router,
    /// An application with the client library.
    Client,
    /// An operator's tool.
    Admin,
    /// A standalone metadata server.
    Metadata,
    /// The web console, which only monitors.
    Console,
}

impl Role {
    const ALL: [Role; 6] =
        [Role::Node, Role::Router, Role::Client, Role::Admin, Role::Metadata, Role::Console];

    /// The name for the role in a certificate.
    pub fn name(self) -> &'static str {
        match self {
            Role::Node => SERVER_NAME,
            Role::Router => "router.evenkeel",
            Role::Client => "client.evenkeel",
            Role::Admin => "admin.evenkeel",
            Role::Metadata => "metadata.evenkeel",
            Role::Console => "console.evenkeel",
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Roles(u8);

impl Roles {
    /// Whether the peer may have this role.
    pub fn contains(self, role: Role) -> bool {
        self.0 & 1 << role as u8 != 0
    }

    /// The roles in a certificate.
    fn of(certificate: &webpki::EndEntityCert<'_>) -> Roles {
        let carried = Role::ALL.into_iter().filter(|role| {
            let name = ServerName::try_from(role.name()).expect("the names of roles are valid names");
            certificate.verify_is_valid_for_subject_name(&name).is_ok()
        });
        carried.collect()
    }
}

/// The name to expect in a node's certificate if the peer must be this node.
pub fn node_name(node: NodeId) -> String {
    if node == ANY_NODE { format!("*.{SERVER_NAME}") } else { format!("{node}.{SERVER_NAME}") }
}

/// The node named in a certificate, if there is exactly one.
fn node_of(certificate: &webpki::EndEntityCert<'_>) -> Option<NodeId> {
    let number = |name: &str| {
        let number = name.strip_suffix(SERVER_NAME)?.strip_suffix('.')?;
        let id = number.parse().ok().filter(|&parsed: &u32| parsed > 0 && parsed.to_string() == number);
        id.or((number == "*").then_some(ANY_NODE.0))
    };
    let mut nodes = certificate.valid_dns_names().filter_map(number);
    let node = nodes.next()?;
    nodes.next().is_none().then_some(NodeId(node))
}

/// The roles and node id in a local certificate, given as DER or PEM (the first certificate is used).
pub fn certificate_identity(certificate: &[u8]) -> Result<(Roles, Option<NodeId>), TlsError> {
    let chain = certificates("certificate", certificate)?;
    Ok(chain.first().map(identity_in).unwrap_or_default())
}

/// Roles and node of a peer, from the identity that quinn-proto reports. Its certificates are already
/// verified.
pub(crate) fn identity_of_peer(identity: Option<Box<dyn Any>>) -> (Roles, Option<NodeId>) {
    let certificates = identity.and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    certificates.and_then(|chain| chain.first().map(identity_in)).unwrap_or_default()
}

/// The user to which a peer's certificate is bound.
pub(crate) fn user_of_peer(identity: Box<dyn Any>) -> Option<String> {
    let chain = identity.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    user_in(webpki::EndEntityCert::try_from(chain.first()?).ok()?.valid_dns_names())
}

/// Roles and node in a certificate; one that cannot be read has neither.
fn identity_in(certificate: &CertificateDer<'_>) -> (Roles, Option<NodeId>) {
    match webpki::EndEntityCert::try_from(certificate) {
        // A user's certificate has no other role, whatever else it names.
        Ok(certificate) if user_in(certificate.valid_dns_names()).is_some() => {
            (Roles::from_iter([Role::Client]), None)
        }
        Ok(certificate) => match Roles::of(&certificate) {
            // Nor has a console's. It also names a router, because nodes of 0.3.0 do not know its role.
            roles if roles.contains(Role::Console) => (Roles::from_iter([Role::Console]), None),
            roles => (roles, node_of(&certificate)),
        },
        Err(_) => Default::default(),
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        Roles(roles.into_iter().fold(0, |bits, role| bits | 1 << role as u8))
    }
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(Role::ALL.iter().filter(|role| self.contains(**role))).finish()
    }
}

/// Why certificates and keys cannot be used. The message names the faulty one.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("the {what} is not valid PEM: {source}")]
    Pem { what: &'static str, source: pem::Error },
    #[error("the {what} is empty or of an unknown kind")]
    Empty { what: &'static str },
    #[error("the certificate authority cannot be used: {0}")]
    Authority(rustls::Error),
    #[error("clients cannot be verified with the certificate authority: {0}")]
    Verifier(#[from] VerifierBuilderError),
    /// Certificate and key do not belong together, or TLS 1.3 cannot use them.
    #[error("the certificate and its key cannot be used together: {0}")]
    Certificate(rustls::Error),
}

/// The TLS configuration with which a node accepts connections. Each argument is PEM text or DER bytes;
/// `certificate` may be a chain in PEM.
pub fn server_tls(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots(authority)?), provider()).build()?;
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::Certificate)?;
    let mut config = builder
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates("certificate", certificate)?, private_key(key)?)
        .map_err(TlsError::Certificate)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    // No session tickets: every connection does a full handshake.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The TLS configuration with which a node or a client connects to a node; arguments as for [`server_tls`].
pub fn client_tls(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::Certificate)?;
    let mut config = builder
        .with_root_certificates(roots(authority)?)
        .with_client_auth_cert(certificates("certificate", certificate)?, private_key(key)?)
        .map_err(TlsError::Certificate)?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}

/// Recognizes the nodes of one cluster, on an endpoint that trusts the CAs of several.
pub struct NodeVerifier(Arc<dyn ClientCertVerifier>);

impl NodeVerifier {
    /// A verifier for the cluster with these CA certificates.
    pub fn new(authority: &[u8]) -> Result<NodeVerifier, TlsError> {
        Ok(NodeVerifier(
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots(authority)?), provider()).build()?,
        ))
    }

    /// Whether the peer of an established connection is a node of that cluster.
    pub fn accepts(&self, connection: &Connection) -> bool {
        let identity = connection.state.quic.borrow().crypto_session().peer_identity();
        let chain = identity.and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
        let Some((leaf, rest)) = chain.as_ref().and_then(|chain| chain.split_first()) else { return false };
        connection.roles().contains(Role::Node)
            && self.0.verify_client_cert(leaf, rest, UnixTime::now()).is_ok()
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn roots(authority: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("certificate authority", authority)? {
        roots.add(certificate).map_err(TlsError::Authority)?;
    }
    Ok(roots)
}

fn certificates(what: &'static str, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    if bytes.is_empty() {
        return Err(TlsError::Empty { what });
    }
    if !is_pem(bytes) {
        return Ok(vec![CertificateDer::from(bytes.to_vec())]);
    }
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    let found = found.map_err(|source| TlsError::Pem { what, source })?;
    if found.is_empty() { Err(TlsError::Empty { what }) } else { Ok(found) }
}

pub(crate) fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let what = "private key";
    if is_pem(bytes) {
        return PrivateKeyDer::from_pem_slice(bytes).map_err(|source| TlsError::Pem { what, source });
    }
    PrivateKeyDer::try_from(bytes.to_vec()).map_err(|_| TlsError::Empty { what })
}

fn is_pem(bytes: &[u8]) -> bool {
    bytes.windows(b"-----BEGIN".len()).any(|window| window == b"-----BEGIN")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str]) -> (Vec<u8>, Vec<u8>) {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let created = rcgen::generate_simple_self_signed(names).unwrap();
        (created.cert.der().to_vec(), created.signing_key.serialize_der())
    }

    #[test]
    fn roles_and_node_are_the_names_in_a_certificate() {
        type Case = (&'static [&'static str], &'static [Role], Option<u32>);
        let cases: [Case; 12] = [
            (&["console.evenkeel", "router.evenkeel", "3.node.evenkeel"], &[Role::Console], None),
            (&["admin.evenkeel", "bob.user.evenkeel"], &[Role::Client], None),
            (&["node.evenkeel"], &[Role::Node], None),
            (&["node.evenkeel", "12.node.evenkeel"], &[Role::Node], Some(12)),
            (&["12.node.evenkeel"], &[], Some(12)),
            (&["node.evenkeel", "1.node.evenkeel", "2.node.evenkeel"], &[Role::Node], None),
            (&["node.evenkeel", "012.node.evenkeel", "a.node.evenkeel"], &[Role::Node], None),
            (&["node.evenkeel", "99999999999.node.evenkeel"], &[Role::Node], None),
            (&["router.evenkeel", "client.evenkeel"], &[Role::Router, Role::Client], None),
            (&["example.com", "admin.evenkeel"], &[Role::Admin], None),
            (&["metadata.evenkeel", "3.metadata.evenkeel"], &[Role::Metadata], None),
            (&["node.evenkeel.example.com", "127.0.0.1", "3.node.evenkeel.example.com"], &[], None),
        ];
        for (names, roles, node) in cases {
            let found = identity_in(&CertificateDer::from(certificate(names).0));
            assert_eq!(found, (roles.iter().copied().collect(), node.map(NodeId)), "{names:?}");
        }
        assert_eq!(node_name(NodeId(12)), "12.node.evenkeel");
    }

    #[test]
    fn unusable_input_is_named() {
        let (der, key) = certificate(&["node.evenkeel"]);
        let cases = [
            (&b""[..], &der[..], &key[..], "the certificate authority is empty"),
            (&der, b"-----BEGIN CERTIFICATE-----\nnot base64", &key, "the certificate is"),
            (&der, &der, b"", "the private key is empty"),
            (b"noise", &der, &key, "the certificate authority cannot be used"),
        ];
        for (authority, certificate, key, expected) in cases {
            for error in
                [server_tls(authority, certificate, key).err(), client_tls(authority, certificate, key).err()]
            {
                let text = error.expect("the input is unusable").to_string();
                assert!(text.starts_with(expected), "{text}");
            }
        }
    }
}
