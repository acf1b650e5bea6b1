//! Keeps a server's revocation list current, and applies it and new certificates to its endpoints.

use crate::core_types::CoreService;
use crate::identity::Identity;
use crate::peers::Peers;
use evenkeel_control::Nodes;
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_node_service::transport::encoder;
use evenkeel_process::certificate::now_s;
use evenkeel_quic::{CloseCode, Endpoint, Role};
use evenkeel_trust::{Fingerprint, REVOKED_PREFIX, Trust};
use evenkeel_wire::decode;
use evenkeel_wire::message::{ReadRevocations, Revocations};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A node's list, in its first data directory.
pub const LIST_FILE: &str = "revoked-certificates";
/// Spreads the handshakes of clients that reconnect.
const CLIENT_CLOSE_INTERVAL: Duration = Duration::from_millis(2);
/// Connections between nodes close one by one within this time, so that groups keep their quorums.
const NODES_CLOSE_WITHIN: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Applies each change of the list or the certificates. Never returns.
pub async fn guard(
    core: &Core,
    endpoint: &Endpoint,
    identity: &watch::Receiver<Identity>,
    trust: &Arc<Trust>,
) {
    let mut changes = trust.changes();
    let mut applied = None;
    loop {
        // The identity is at least as new as the epoch that is read before it.
        let epoch = *changes.borrow_and_update();
        let Identity { server, client, .. } = identity.borrow().clone();
        if let Err(error) = endpoint.renew(Some(server), client) {
            tracing::error!("cannot load the renewed certificates: {error}");
        }
        endpoint.reject_revoked(trust);
        if applied.replace(epoch).is_some_and(|applied| applied != epoch) {
            close_all(core, endpoint).await;
        }
        changes.changed().await.expect("the sender is borrowed");
    }
}

/// Closes the current connections, so that their peers must authenticate again.
async fn close_all(core: &Core, endpoint: &Endpoint) {
    let (nodes, clients): (Vec<_>, Vec<_>) = endpoint
        .list_connections()
        .into_iter()
        .partition(|connection| connection.roles().contains(Role::Node));
    let node_interval = NODES_CLOSE_WITHIN.div_f64(nodes.len().max(1) as f64);
    for (connections, interval) in [(clients, CLIENT_CLOSE_INTERVAL), (nodes, node_interval)] {
        for connection in connections {
            core.sleep(interval).await;
            connection.close(CloseCode::Unwanted, "a CA is no longer trusted");
        }
    }
}

/// Adds the revocations that this node has read from the catalogue to its list.
pub fn copy_from_catalogue(service: &CoreService) {
    let age_s = service.context.node.directory.confirmed_age_s();
    let Some(rows) = service.context.security_rows() else { return };
    let keys =
        rows.with_prefix(REVOKED_PREFIX).filter_map(|row| row.name[REVOKED_PREFIX.len()..].parse().ok());
    service.context.node.trust.merge(keys, age_s, now_s().unsigned_abs());
}

/// Polls the catalogue's nodes in turn for a metadata server's list. Never returns.
pub async fn poll(core: &Core, peers: &Rc<Peers>, nodes: &Nodes, trust: &Arc<Trust>) {
    let mut digest = 0;
    for round in 0usize.. {
        core.runtime().until_round(POLL_INTERVAL).await;
        let holders = nodes.holders();
        let Some(&holder) = holders.get(round % holders.len().max(1)) else { continue };
        let request = ReadRevocations { digest, process: trust.id(), report: trust.credentials().encode() };
        let Ok(frame) = peers.call(holder, &encoder(&request)).await else { continue };
        let Ok(list) = decode::<Revocations>(&frame).map(Revocations::from) else { continue };
        digest = list.digest;
        trust.merge(list.keys.into_iter().map(Fingerprint), list.age_s, now_s().unsigned_abs());
    }
}
