//! A gateway's port: a second QUIC endpoint that is open while the catalogue lists this shard as a gateway.
//!
//! It presents the node's certificate, and trusts only nodes of paired regions. Their CAs never reach the cluster's own
//! endpoints, and their requests reach only `Gateway::serve_region`.

mod connections;

use crate::core_types::CoreService;
use crate::shard::ShardPlan;
use connections::{Connections, GatewayHandler, REMOVED};
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_host::join::unless;
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::catalogue::pairing::Pairings;
use evenkeel_model::cold::SortedMap;
use evenkeel_node_service::Snapshot;
use evenkeel_quic::{Endpoint, EndpointConfig, EndpointLimits, NodeVerifier, client_tls, server_tls};
use evenkeel_trust::{Departures, Fingerprint};
use std::cell::RefCell;
use std::error::Error;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Pause after the port could not be opened.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// One shard's gateway port.
pub struct GatewayPort<'a> {
    core: &'a Core,
    plan: &'a ShardPlan,
    service: &'a Rc<CoreService>,
    open: RefCell<Option<Rc<Connections>>>,
}

impl<'a> GatewayPort<'a> {
    /// A closed port.
    pub fn new(core: &'a Core, plan: &'a ShardPlan, service: &'a Rc<CoreService>) -> Self {
        GatewayPort { core, plan, service, open: RefCell::default() }
    }

    /// Applies each change of the pairings, their departures, the node's certificate or its revocation list. Never returns.
    pub async fn follow(&self) {
        let mut snapshots = self.plan.node.directory.subscribe();
        let mut trust = self.plan.node.trust.changes();
        let mut logged = None;
        loop {
            let pairings = self.service.context.pairings().unwrap_or_default();
            let departures = departures(&self.service.context.security_rows().unwrap_or_default());
            let error = self.apply(&pairings, &departures).await.err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != logged) {
                tracing::error!(
                    node = self.plan.config.node.id,
                    "cannot serve as a gateway to other regions: {error}"
                );
            }
            logged = error;
            if logged.is_some() {
                self.core.sleep(RETRY_PAUSE).await;
                continue;
            }
            let differs = |latest: &Arc<Snapshot>| {
                latest.pairings != pairings || self::departures(&latest.security) != departures
            };
            let changed = snapshots.wait_for(|latest| latest.as_ref().is_some_and(differs));
            unless(async { drop(changed.await) }, trust.changed()).await;
        }
    }

    /// Closes the port and its connections.
    pub async fn close(&self) {
        if let Some(open) = self.open.take() {
            self.service.gateway.set_region_link(None);
            open.endpoint.shutdown().await;
        }
    }

    async fn apply(
        &self,
        pairings: &Pairings,
        departures: &SortedMap<String, Departures>,
    ) -> Result<(), Box<dyn Error>> {
        let gateway =
            pairings.gateways().iter().find(|gateway| gateway.shard == self.service.context.identity.place);
        let port = gateway.map(|gateway| gateway.port);
        if port != self.open.borrow().as_ref().map(|open| open.endpoint.local_addr().port()) {
            self.close().await;
        }
        let Some(port) = port else { return Ok(()) };
        let (verifiers, roots) = trust_roots(pairings);
        let config = self.endpoint_config(port, &roots)?;
        let open = self.open.borrow().clone();
        let open = open.map_or_else(|| self.bind(config.clone()), Ok)?;
        open.trust_only(verifiers, departures.clone());
        open.endpoint.reject_revoked(&self.plan.node.trust);
        Ok(open.endpoint.renew(config.server_tls, config.client_tls)?)
    }

    fn endpoint_config(&self, port: u16, roots: &str) -> Result<EndpointConfig, Box<dyn Error>> {
        let identity = self.plan.identity.borrow().clone();
        let pem = &identity.pem;
        // TLS needs some root. Without a pairing no verifier exists, so every connection is still rejected.
        let roots = if roots.is_empty() { &pem.ca[..] } else { roots.as_bytes() };
        Ok(EndpointConfig {
            addr: SocketAddr::new(self.plan.config.listen(), port),
            server_tls: Some(server_tls(roots, &pem.certificate, &pem.key)?),
            client_tls: client_tls(roots, &pem.certificate, &pem.key)?,
            // With the same key, this port would issue valid resets for the node's other connections.
            reset_key: Some(Fingerprint::of(&[&identity.reset_key[..], &port.to_be_bytes()].concat()).0),
            spin: Duration::ZERO,
            limits: EndpointLimits::wide_area(),
        })
    }

    fn bind(&self, config: EndpointConfig) -> Result<Rc<Connections>, Box<dyn Error>> {
        let endpoint = Endpoint::bind(self.core, config)?;
        let connections = Connections::new(self.core.clone(), endpoint.clone(), self.plan.names.clone());
        let handler =
            GatewayHandler { connections: connections.clone(), service: Rc::downgrade(self.service) };
        let serving = endpoint.run(handler);
        let runtime = self.core.runtime();
        self.core.spawn(async move {
            runtime.set_task_name("gateway");
            serving.await;
        });
        self.service.gateway.set_region_link(Some(connections.clone()));
        self.open.replace(Some(connections.clone()));
        Ok(connections)
    }
}

/// What each paired region has reported.
fn departures(rows: &SecurityRows) -> SortedMap<String, Departures> {
    let peers = rows.pairings().peers.values();
    peers.map(|peer| (peer.name.clone(), Departures::of_peer(rows, peer.cluster))).collect()
}

/// A verifier per paired region and one for all removed ones, and all their CAs as PEM. An unusable CA affects only its own region.
fn trust_roots(pairings: &Pairings) -> (SortedMap<String, NodeVerifier>, String) {
    let mut verifiers = SortedMap::new();
    let mut roots = String::new();
    for peer in pairings.peers.values() {
        match NodeVerifier::new(peer.ca.as_bytes()) {
            Ok(verifier) => {
                verifiers.insert(peer.name.clone(), verifier);
                roots.extend([peer.ca.as_str(), "\n"]);
            }
            Err(error) => tracing::error!("the pairing with region {} is unusable: {error}", peer.name),
        }
    }
    let is_usable = |ca: &&str| NodeVerifier::new(ca.as_bytes()).is_ok();
    let removed = pairings.removed.iter().map(|former| former.ca.as_str()).filter(is_usable);
    let removed = removed.collect::<Vec<_>>().join("\n");
    if let (false, Ok(verifier)) = (removed.is_empty(), NodeVerifier::new(removed.as_bytes())) {
        verifiers.insert(REMOVED.to_owned(), verifier);
        roots.push_str(&removed);
    }
    (verifiers, roots)
}
