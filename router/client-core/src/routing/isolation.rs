//! A client in an isolated region of a stretched cluster: its probes, its start, and its reads of the catalogue.

use crate::client::{Client, Inner};
use crate::limits::{CONNECT_TIMEOUT, PROBED_NODES_PER_REGION};
use evenkeel_caller::{Caller, Consistency, Target};
use evenkeel_congestion::ConnectionClass;
use evenkeel_model::ShardId;
use evenkeel_model::cold::IndirectSort;
use std::sync::Arc;
use tokio::time::timeout;

#[doc(hidden)]
impl Client {
    /// If the region is isolated, a clone that reads its replica of the catalogue. That may be stale, so the results must
    /// only be shown, and never decide a change. For routers.
    pub fn with_local_catalogue(&self) -> Option<Client> {
        self.inner().state.isolation.is_isolated().then(|| {
            let mut client = self.clone();
            client.catalogue_consistency = Consistency::Eventual;
            client
        })
    }
}

impl Inner {
    /// Operators' commands diagnose an outage themselves.
    pub(crate) fn detects_isolation(&self) -> bool {
        !matches!(self.config.tls.class, ConnectionClass::Operator)
    }

    /// Prepares a client that has found no leader to serve from its own region. Returns whether that is isolated.
    pub(crate) async fn start_isolated(&self) -> bool {
        if self.config.zone.is_none() || !self.detects_isolation() {
            return false;
        }
        if timeout(CONNECT_TIMEOUT, self.find_servers(false)).await.is_ok() && Caller(self).is_stretched() {
            self.state.isolation.presume();
            Caller(self).detect_isolation(&self.probe_targets()).await;
        }
        self.state.isolation.is_isolated()
    }

    /// The catalogue's replicas, leader first, and a few other nodes, so that the loss of two replicas does not look like
    /// that of their regions.
    fn probe_targets(&self) -> Vec<Target> {
        let Some(route) = self.holders.route() else { return Vec::new() };
        let mut targets = route.replicas.targets().to_vec();
        let leader = route.replicas.first().place;
        targets.sort_indirect_by_key(|target| target.place != leader);
        // The list may still have removed nodes, and the newest are the least likely to be among them.
        for node in self.links.dialer().nodes().iter().rev() {
            let in_region = targets.iter().filter(|target| *target.zone == *node.zone).count();
            if in_region < PROBED_NODES_PER_REGION
                && targets.iter().all(|target| target.place.node != node.id)
            {
                targets.extend(Target::of(node, ShardId(0)));
            }
        }
        targets
    }
}

/// Probes while the cluster is stretched. Stops with the client.
pub(crate) async fn run_isolation_detector(inner: Arc<Inner>) {
    loop {
        inner.lookups.servers.refreshed.notified().await;
        while Caller(&*inner).is_stretched() {
            Caller(&*inner).detect_isolation(&inner.probe_targets()).await;
        }
        inner.state.isolation.record_contact();
    }
}
