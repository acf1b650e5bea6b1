//! The released form of a client's configuration.

use crate::connection::{BudgetPolicy, ClientFileError, ClientTls, HedgePolicy, RetryPolicy};
use crate::model::ClusterId;
use evenkeel_client_core as internal;
use std::path::Path;
use std::time::Duration;

/// Connection, timeout and retry settings.
#[derive(Clone, Debug)]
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
    pub follow_users: bool,
    /// The name under which the client reports observed availability; `None` disables reporting.
    pub tells_as: Option<String>,
}

impl ClientConfig {
    /// A configuration with these seeds and certificates, as [`crate::tls::client_config`] makes them, and defaults for
    /// everything else.
    pub fn new(seeds: Vec<String>, tls: impl Into<ClientTls>) -> ClientConfig {
        internal::ClientConfig::new(seeds, tls).into()
    }

    /// Reads a client's file and the certificates that it names. A directory stands for the `client.toml` in it. When
    /// certificates are renewed, clients use the new ones for new connections.
    ///
    /// # Errors
    /// The first file that cannot be read or used, by its path.
    pub fn from_file(path: &Path) -> Result<ClientConfig, ClientFileError> {
        Ok(internal::ClientConfig::from_file(path)?.into())
    }

    /// Saves the nodes' addresses in this file, and also starts from those. The client then finds its cluster after all
    /// seeds have been replaced, or without DNS. Replacing [`tls`](Self::tls) undoes it.
    #[must_use]
    pub fn with_address_file(self, file: std::path::PathBuf) -> ClientConfig {
        internal::ClientConfig::from(self).with_address_file(file).into()
    }

    /// Connects from this local address; `None` lets the kernel choose. Replacing [`tls`](Self::tls) undoes it.
    #[must_use]
    pub fn with_source_address(self, address: Option<std::net::IpAddr>) -> ClientConfig {
        internal::ClientConfig::from(self).with_source_address(address).into()
    }

    /// Uses the connections that nodes reserve for operators, which stay available at the client connection limit. Only
    /// for administrators' and routers' certificates. Replacing [`tls`](Self::tls) undoes it.
    #[must_use]
    pub fn for_operator(self) -> ClientConfig {
        internal::ClientConfig::from(self).for_operator().into()
    }
}

impl From<internal::ClientConfig> for ClientConfig {
    fn from(value: internal::ClientConfig) -> ClientConfig {
        let internal::ClientConfig {
            seeds,
            tls,
            cluster,
            zone,
            timeout,
            retry,
            retry_budget,
            hedge,
            cached_routes,
            follow_users,
            tells_as,
            ..
        } = value;
        ClientConfig {
            seeds,
            tls,
            cluster,
            zone,
            timeout,
            retry,
            retry_budget,
            hedge,
            cached_routes,
            follow_users,
            tells_as,
        }
    }
}

impl From<ClientConfig> for internal::ClientConfig {
    fn from(released: ClientConfig) -> internal::ClientConfig {
        let mut config = internal::ClientConfig::new(released.seeds, released.tls);
        config.cluster = released.cluster;
        config.zone = released.zone;
        config.timeout = released.timeout;
        config.retry = released.retry;
        config.retry_budget = released.retry_budget;
        config.hedge = released.hedge;
        config.cached_routes = released.cached_routes;
        config.follow_users = released.follow_users;
        config.tells_as = released.tells_as;
        config
    }
}
