//! The configuration of a client, set by its application.

use crate::limits::{CACHED_ROUTES_DEFAULT, TIMEOUT_DEFAULT};
use crate::transport::identity::ClientTls;
use evenkeel_caller::{BudgetPolicy, HedgePolicy, RetryPolicy};
use evenkeel_model::ClusterId;
use std::time::Duration;

/// How to reach a cluster and how patient to be with it.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Addresses (`host:port`) of shard 0 of one or more nodes; any one that answers is enough. The admin endpoint of a
    /// router will do, too: `http://host:port`, or `http://name:pass@host:port` if it asks who one is.
    pub seeds: Vec<String>,
    /// Whom to trust and how to prove oneself.
    pub tls: ClientTls,
    /// The cluster wanted; if this is nothing, the one that the seeds belong to.
    pub cluster: Option<ClusterId>,
    /// The availability zone of the application: reads that need not be current go to a replica there. If
    /// this is nothing, leaders answer them too.
    pub zone: Option<String>,
    /// How long one operation may take, retries included.
    pub timeout: Duration,
    /// How often and how fast one operation is tried again.
    pub retry: RetryPolicy,
    /// How many retries all operations together may cost.
    pub retry_budget: BudgetPolicy,
    /// When eventually consistent gets are sent to a second replica, too. If this is nothing, they never are.
    pub hedge: Option<HedgePolicy>,
    /// Most partitions whose places the client remembers. With 0 it remembers none, and no tables either: each request
    /// waits until a metadata server has told both.
    pub cached_routes: usize,
    /// Whether to keep a list of all users of the API, which programs that verify requests need.
    pub follow_users: bool,
    /// The name under which the client tells the cluster how available it was to the application; nothing if it does not.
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
}
