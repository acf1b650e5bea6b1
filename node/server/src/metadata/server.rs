//! A metadata server's core: runs the endpoint, keeps the partition map current and serves look-ups.

use super::MetadataConfig;
use crate::config::client_connections_for;
use crate::core_types::ShardDisk;
use crate::health::MapHealth;
use crate::identity::Identity;
use crate::latency::{LOOKUPS, StallReporter};
use crate::map_metrics::MapReporter;
use crate::metric_table::{CLIENT_CONNECTIONS, CLIENT_CONNECTIONS_MAX};
use crate::peers::Peers;
use crate::revocations;
use crate::shard::ShardError;
use crate::stalls::{THRESHOLD_DEFAULT, report_stalls};
use crate::transport::{MetadataHandler, QuicTransport};
use evenkeel_control::Nodes;
use evenkeel_driver::{Core, CoreRuntime, memory_bytes};
use evenkeel_host::join::unless;
use evenkeel_model::NodeId;
use evenkeel_node_service::MetadataService;
use evenkeel_process::{HistogramHandle, Liveness};
use evenkeel_quic::{Endpoint, EndpointConfig, EndpointLimits};
use evenkeel_trust::Trust;
use metrics::Label;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval between health and metrics updates.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval until the map is complete.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which a starting server logs what it is waiting for.
const REMINDER: Duration = Duration::from_secs(10);

/// The inputs of the server's thread.
pub struct Plan {
    pub config: MetadataConfig,
    /// Its current certificates.
    pub identity: watch::Receiver<Identity>,
    /// Its revocation list.
    pub trust: Arc<Trust>,
    /// A random id chosen at startup.
    pub incarnation: u64,
    /// Where it reports whether its map is complete.
    pub map: Arc<MapHealth>,
    /// Its liveness heartbeat.
    pub pulse: Arc<Liveness>,
    pub stop: watch::Receiver<bool>,
}

type Server = MetadataService<CoreRuntime>;

/// Runs a metadata server on this core until shutdown. Calls `ready` once the map is complete.
///
/// # Errors
/// [`ShardError::Bind`].
pub async fn run(core: Core, plan: Plan, ready: impl FnOnce()) -> Result<(), ShardError> {
    let endpoint = bind(&core, &plan)?;
    endpoint.reject_revoked(&plan.trust);
    let cluster = plan.config.cluster_id().expect("checked before the start");
    let nodes = Rc::new(Nodes::new(plan.config.addresses(), Vec::new()));
    // No node has this id.
    let own = NodeId::default();
    let incarnation = plan.incarnation;
    let peers =
        Peers::new(core.clone(), endpoint.clone(), cluster, own, incarnation, nodes.clone(), Arc::default());
    let peers = Rc::new(peers);
    let transport = QuicTransport::new(core.runtime(), peers.clone(), None);
    let server =
        Server::start::<ShardDisk>(cluster, incarnation, nodes.clone(), transport.clone(), core.runtime());
    core.spawn(endpoint.run(MetadataHandler { service: server.clone(), transport }));
    let mut stop = plan.stop.clone();
    // An error means that the server's handle is gone.
    let stopped = async { drop(stop.wait_for(|stop| *stop).await) };
    let stopped = async {
        let guard = revocations::guard(&core, &endpoint, &plan.identity, &plan.trust);
        unless(guard, unless(revocations::poll(&core, &peers, &nodes, &plan.trust), stopped)).await;
    };
    unless(stopped, unless(server.poll_nodes(), report(&core, &server, &plan, &endpoint, ready))).await;
    server.drain().await;
    endpoint.shutdown().await;
    Ok(())
}

fn bind(core: &Core, plan: &Plan) -> Result<Endpoint, ShardError> {
    let Identity { server, client, reset_key, .. } = plan.identity.borrow().clone();
    let config = EndpointConfig {
        addr: plan.config.metadata.listen,
        server_tls: Some(server),
        client_tls: client,
        reset_key: Some(reset_key),
        spin: Duration::ZERO,
        limits: EndpointLimits {
            client_connections_max: client_connections_for(memory_bytes().unwrap_or(0)),
            ..EndpointLimits::default()
        },
    };
    Ok(Endpoint::bind(core, config)?)
}

/// Publishes metrics and health for as long as it is polled.
async fn report(core: &Core, server: &Server, plan: &Plan, endpoint: &Endpoint, ready: impl FnOnce()) {
    let labels = [Label::new("server", endpoint.local_addr().to_string())];
    report_stalls(core, THRESHOLD_DEFAULT, &labels);
    let reporter = MapReporter::new(&labels);
    let latency = HistogramHandle::new(LOOKUPS, &labels);
    let stalls = StallReporter::new(core, &labels);
    let connections = CLIENT_CONNECTIONS.register_gauge(labels.to_vec());
    CLIENT_CONNECTIONS_MAX.register_gauge(labels.to_vec()).set(endpoint.statistics().client_connections_max);
    let mut ready = Some(ready);
    let mut reminded = core.now();
    loop {
        plan.pulse.beat(0, Instant::now());
        reporter.report(Some(&server.map_updater), true, server.look_ups.get());
        latency.publish(server.latency.snapshot());
        stalls.report();
        connections.set(endpoint.statistics().client_connections);
        let is_whole = server.map_updater.is_whole();
        if is_whole && let Some(ready) = ready.take() {
            ready();
        }
        if ready.is_none() {
            plan.map.observe(!is_whole);
        } else if reminded.elapsed() >= REMINDER {
            tracing::warn!("the metadata server is waiting for the cluster: {}", server.awaited());
            reminded = core.now();
        }
        pause(core, server, ready.is_some()).await;
    }
}

/// Waits for the next report, or during startup until the map is complete.
async fn pause(core: &Core, server: &Server, is_starting: bool) {
    if !is_starting {
        return core.sleep(REPORT_INTERVAL).await;
    }
    let started = core.now();
    while !server.map_updater.is_whole() && started.elapsed() < REPORT_INTERVAL {
        core.sleep(POLL_INTERVAL).await;
    }
}
