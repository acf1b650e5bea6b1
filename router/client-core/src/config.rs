//! The configuration of a client, set by its application.

use crate::limits::{CACHED_ROUTES_DEFAULT, TIMEOUT_DEFAULT};
use crate::transport::identity::ClientTls;
use evenkeel_caller::{BudgetPolicy, HedgePolicy, RetryPolicy};
use evenkeel_congestion::ConnectionClass;
use evenkeel_model::ClusterId;
use std::time::Duration;

/// Connection, timeout and retry settings.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// Addresses (`host:port`) of shard 0 of one or more nodes; one reachable seed is enough. A router's admin endpoint
    /// also works: `http://host:port` on loopback, and otherwise `https://name:password@host:port`. Without TLS, a password
    /// leaves the machine only if the environment has `EVENKEEL_ALLOW_PLAIN_HTTP=true`.
    pub seeds: Vec<String>,
    /// The trusted CA and the client certificate.
    pub tls: ClientTls,
    /// The expected cluster; `None` accepts that of the seeds.
    pub cluster: Option<ClusterId>,
    /// The application's availability zone, whose replicas serve eventually consistent reads. If `None`, leaders serve
    /// them.
    pub zone: Option<String>,
    /// How long one operation may take, retries included.
    pub timeout: Duration,
    /// Retry limits and backoff per operation.
    pub retry: RetryPolicy,
    /// The retry budget shared by all operations.
    pub retry_budget: BudgetPolicy,
    /// When to hedge eventually consistent gets; `None` disables hedging.
    pub hedge: Option<HedgePolicy>,
    /// Maximum cached routes. With 0, tables are not cached either, and every request waits for a metadata server.
    pub cached_routes: usize,
    /// Whether to keep a list of all users of the API, which programs that verify requests need.
    #[doc(hidden)]
    pub follow_users: bool,
    /// The name under which the client reports observed availability; `None` disables reporting.
    pub tells_as: Option<String>,
}

impl ClientConfig {
    /// A configuration with these seeds and certificates, as [`crate::tls::client_config`] makes them, and defaults for
    /// everything else.
    pub fn new(seeds: Vec<String>, tls: impl Into<ClientTls>) -> ClientConfig {
        ClientConfig {
            seeds,
            tls: tls.into(),
            cluster: None,
            zone: None,
            timeout: TIMEOUT_DEFAULT,
            retry: RetryPolicy::default(),
            retry_budget: BudgetPolicy::default(),
            hedge: None,
            cached_routes: CACHED_ROUTES_DEFAULT,
            follow_users: false,
            tells_as: None,
        }
    }

    /// A copy for a forked process, which shares no lock with the parent.
    pub(crate) fn after_fork(&self) -> ClientConfig {
        ClientConfig { tls: self.tls.after_fork(), ..self.clone() }
    }

    /// Saves the nodes' addresses in this file, and also starts from those. The client then finds its cluster after all
    /// seeds have been replaced, or without DNS. Replacing [`tls`](Self::tls) undoes it.
    #[must_use]
    pub fn with_address_file(mut self, file: std::path::PathBuf) -> ClientConfig {
        self.tls.addresses = crate::transport::addresses::AddressBook::open(file).into();
        self
    }

    /// Connects from this local address; `None` lets the kernel choose. Replacing [`tls`](Self::tls) undoes it.
    #[must_use]
    pub fn with_source_address(mut self, address: Option<std::net::IpAddr>) -> ClientConfig {
        self.tls.source_address = address;
        self
    }

    /// Uses the connections that nodes reserve for operators, which stay available at the client connection limit. Only
    /// for administrators' and routers' certificates. Replacing [`tls`](Self::tls) undoes it.
    #[must_use]
    pub fn for_operator(mut self) -> ClientConfig {
        self.tls.class = ConnectionClass::Operator;
        self
    }
}
