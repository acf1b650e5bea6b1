//! An in-memory cluster for tests (feature `testing`), to which clients connect over local QUIC.

mod data;
mod failures;
mod features;
mod items;
mod metadata;
mod nodes;
mod tables;
mod transactions;
mod vectors;

use crate::client::Client;
use crate::config::ClientConfig;
use crate::tls::{self, ALPN, SERVER_NAME};
use data::{Data, replica};
use evenkeel_caller::lock;
use evenkeel_model::NodeId;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_wire::PROTOCOL_VERSION;
pub use evenkeel_wire::RefusalCode;
pub use failures::{Failure, Request};
use nodes::{IncomingRequest, State};
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Endpoint, ServerConfig};
use rustls::pki_types::PrivateKeyDer;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

/// For the client's own tests, which inject faults that the public API cannot.
#[doc(hidden)]
pub mod inside {
    pub use super::data::{CLUSTER, Data, Partition, RequestCounts};
    pub use super::nodes::IncomingRequest;
    pub use quinn::Endpoint;

    /// How many ledger rows a client holds for its next transactions. It opens them in the background.
    pub fn spare_rows(client: &crate::Client) -> usize {
        client.inner().state.spare_rows.count()
    }
}

/// Machines that run tests may be busy, and tests do not measure speed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster in this process. It ends when this is dropped.
pub struct Cluster {
    state: Arc<State>,
    endpoints: Vec<Endpoint>,
    tls: Arc<rustls::ClientConfig>,
}

impl Cluster {
    /// Starts a cluster without tables, on the current tokio runtime.
    pub async fn start() -> Cluster {
        Cluster::with_nodes(1)
    }

    /// What a client needs to connect. Operations may take 30 s.
    pub fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new(vec![self.seed(0)], self.tls.clone());
        config.timeout = TIMEOUT;
        config
    }

    /// A connected client.
    ///
    /// # Panics
    /// If it cannot connect.
    pub async fn client(&self) -> Client {
        let connected = Client::connect(self.config()).await;
        connected.unwrap_or_else(|error| panic!("the cluster of this test cannot be used: {error}"))
    }

    /// Fails the next request of this kind; each call affects one request. The client retries where that is safe, which
    /// usually hides a single failure. To see the error, set `retry.attempts_max = 1` in [`Cluster::config`].
    pub fn fail_next(&self, request: Request, failure: Failure) {
        lock(&self.state.failures).push_back((request, failure));
    }
}

#[doc(hidden)]
impl Cluster {
    /// Nodes 1 to `count`, with the catalogue on node 1, which also serves metadata.
    pub fn with_nodes(count: u32) -> Cluster {
        let (config, tls) = identities();
        let state = Arc::<State>::default();
        {
            let mut data = lock(&state.data);
            data.own(PartitionRow::catalogue(vec![replica(NodeId(1))]));
            data.servers.push(NodeId(1));
            data.version = PROTOCOL_VERSION;
        }
        let endpoints = (1..=count).map(|node| state.start_node(NodeId(node), config.clone())).collect();
        Cluster { state, endpoints, tls }
    }

    /// The address of a node, by index.
    pub fn seed(&self, node: usize) -> String {
        self.endpoints[node].local_addr().expect("it is bound").to_string()
    }

    /// Where the nodes listen.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Passes every later request to `intercept`, which may consume it. Can be set only once.
    pub fn intercept(
        &self,
        intercept: impl Fn(IncomingRequest) -> Option<IncomingRequest> + Send + Sync + 'static,
    ) {
        let is_first = self.state.interceptor.set(Box::new(intercept)).is_ok();
        assert!(is_first, "the requests already have an observer");
    }

    /// What the cluster holds.
    pub fn data(&self) -> MutexGuard<'_, Data> {
        lock(&self.state.data)
    }

    /// Changes the catalogue and notifies watchers.
    pub fn change<T>(&self, change: impl FnOnce(&mut Data) -> T) -> T {
        self.state.change(change)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for endpoint in &self.endpoints {
            endpoint.close(0u32.into(), b"the test is over");
        }
    }
}

/// The server and client TLS configurations.
fn identities() -> (ServerConfig, Arc<rustls::ClientConfig>) {
    let issued =
        rcgen::generate_simple_self_signed(vec![SERVER_NAME.to_owned()]).expect("the name is a host's");
    let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).expect("it was made just now");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut server = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring has its ciphers")
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key)
        .expect("they belong together");
    server.alpn_protocols = vec![ALPN.to_vec()];
    let crypto = QuicServerConfig::try_from(Arc::new(server)).expect("TLS 1.3 has the cipher of QUIC");
    let certificate = issued.cert.pem();
    let key = issued.signing_key.serialize_pem();
    let client = tls::client_config(certificate.as_bytes(), certificate.as_bytes(), key.as_bytes());
    (ServerConfig::with_crypto(Arc::new(crypto)), client.expect("they belong together"))
}
