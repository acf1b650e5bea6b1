//! What happens before a node's first start: it gets an id, or checks that it may form a cluster.
//!
//! The protocol is in `evenkeel_node_service::enrollment`. It runs here on a temporary core.

mod formation;
mod record;
mod saved_seeds;
mod seeds;

pub(crate) use record::Record;
pub(crate) use saved_seeds::SavedSeeds;
pub(crate) use seeds::QuicSeeds;

use self::formation::ArchiveCheck;
use crate::config::NodeConfig;
use crate::identity::{Identity, Owner};
use crate::peers::Peers;
use crate::process::{NodeError, await_ready};
use crate::shard::ShardError;
use crate::transport::{ApplicantHandler, QuicTransport};
use crate::{revocations, store};
use evenkeel_control::registration::RegistrationError;
use evenkeel_control::{ControlError, Nodes};
use evenkeel_driver::{Core, CoreConfig, IoBackend, Placement, run_core};
use evenkeel_host::Runtime;
use evenkeel_host::join::{all, unless};
use evenkeel_model::catalogue::zones::check_zones;
use evenkeel_model::{ClusterId, NodeId, ShardId};
use evenkeel_node_service::enrollment::{Applicant, Bootstrap, Obstacle, RETRY_INTERVAL, Seeds, membership};
use evenkeel_process::config::{fault, in_url};
use evenkeel_process::system::random;
use evenkeel_process::{Reminder, TlsSection};
use evenkeel_quic::{Endpoint, EndpointConfig, EndpointLimits};
use evenkeel_trust::Trust;
use evenkeel_wire::message::{Membership, NamedNode};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a node with `form = true` waits for the others, which may not have started.
const FORM_CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long it looks for them if the cluster has an archive: they may have formed the cluster without it just now.
const MEMBER_SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Gives an empty node without `node.id` its id, and stores that. Calls `report` repeatedly with why it waits.
///
/// # Errors
/// See [`NodeError`]. Setting `cancel` cancels with [`NodeError::Stopped`].
pub fn enroll(
    config: &mut NodeConfig,
    cancel: &AtomicBool,
    report: Box<dyn Fn(&str) + Send>,
) -> Result<(), NodeError> {
    let Some(name) = config.node.name.clone().filter(|_| config.node.id == 0) else { return Ok(()) };
    // Getting an id can replace another node for good, so a node that could not start must not ask for one.
    store::check_key_location(config)?;
    let nonce = Record::nonce(&config.node.data)?;
    let own = NamedNode { name, nonce, address: config.own().into() };
    let port = Port::of(config, config.own().port, config.seeds())?;
    let archive = ArchiveCheck::of(config)?;
    let assignment = port.run(Some(own), cancel, async move |core, seeds, applicant| {
        let check_archive = async || archive.run().await;
        applicant.expect("it was given a name").run(&core.runtime(), &seeds, check_archive, report).await
    })?;
    Record::assign(&config.node.data, &assignment, &config.own().zone)?;
    config.set_id(assignment.id.0);
    Ok(())
}

/// Keeps a wiped node whose configuration still has `form = true` from creating a second catalogue, and a new
/// cluster from having a single replica by accident. Waits while the archive is unreadable.
///
/// # Errors
/// Another node knows this one's id, the id has an archive but no running node, or the nodes are in too few zones.
pub fn check_forming(config: &NodeConfig, is_supervised: bool, cancel: &AtomicBool) -> Result<(), NodeError> {
    if !config.cluster.form || store::stored_shards(&config.node).is_some() {
        return Ok(());
    }
    let archive = ArchiveCheck::of(config)?;
    // A supervisor draws a new id, and sets `form` for the first start only. So it need not wait for anything.
    if is_supervised && !matches!(archive.run_blocking(), Err(Obstacle::Archived(_))) {
        return Ok(());
    }
    let node = config.node.id;
    let others = config.cluster.nodes.iter().filter(|other| other.id != node);
    let port =
        Port::of(config, 0, others.map(|other| format!("{}:{}", in_url(&other.host), other.port)).collect())?;
    let members =
        port.run(None, cancel, async move |core, seeds, _| find_members(&core, &seeds, &archive).await)?;
    let members = members.map_err(|obstacle| fault("cluster.form", obstacle.to_string()))?;
    let is_registered = members.iter().any(|found| found.registered.contains(&NodeId(node)));
    if !is_registered {
        let zones = check_zones(config.cluster.nodes.iter().map(|node| node.zone.as_str()));
        let Some(risk) = zones.err().filter(|_| !config.cluster.single_replica) else { return Ok(()) };
        let reason = format!("{risk}; add a zone, or accept that with cluster.single_replica = true");
        return Err(fault("cluster.nodes", reason).into());
    }
    let rejection =
        RegistrationError { reason: ControlError::OtherDisk(NodeId(node)).to_string(), is_removed: false };
    Err(NodeError::Shard { node, shard: ShardId(0), source: Box::new(ShardError::Refused(rejection)) })
}

/// What the other nodes know of the cluster. Without any of them, this node would form it, which the archive must allow.
async fn find_members(
    core: &Core,
    seeds: &QuicSeeds,
    archive: &ArchiveCheck,
) -> Result<Vec<Membership>, Obstacle> {
    let runtime = core.runtime();
    let reminder = Reminder::default();
    let started = core.now();
    loop {
        let call = |seed| runtime.within(FORM_CHECK_TIMEOUT, membership(seeds, seed));
        let responses = all(seeds.resolve().await.into_iter().map(call)).await;
        let members: Vec<Membership> =
            responses.into_iter().flatten().flatten().map(|(_, found)| found).collect();
        if members.iter().any(|found| found.own.is_member()) {
            return Ok(members);
        }
        match archive.run().await {
            Ok(()) => return Ok(members),
            Err(obstacle @ Obstacle::Archived(_)) if started.elapsed() >= MEMBER_SEARCH_TIMEOUT => {
                return Err(obstacle);
            }
            Err(Obstacle::Archived(_)) => {}
            Err(obstacle @ Obstacle::Unreadable(_)) => {
                if reminder.is_due(&obstacle.to_string()) {
                    tracing::warn!("waiting: {obstacle}");
                }
            }
        }
        core.sleep(RETRY_INTERVAL).await;
    }
}

/// Forms a cluster of at least `node_count` empty nodes, unless it exists. Returns whether it is new.
///
/// # Errors
/// Why there is no cluster after `timeout`.
pub fn bootstrap(
    cluster: ClusterId,
    seeds: Vec<String>,
    tls: TlsSection,
    node_count: usize,
    accepts_single_replica: bool,
    timeout: Duration,
    report: Box<dyn Fn(&str) + Send>,
) -> Result<bool, String> {
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let any: IpAddr = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    let port = Port { cluster, owner: Owner::Admin, tls, listen: SocketAddr::new(any, 0), seeds };
    let result = port.run(None, &AtomicBool::new(false), async move |core, seeds, _| {
        let mut bootstrap = Bootstrap::new(node_count).with_single_replica(accepts_single_replica);
        let started = core.now();
        while let Err(reason) = bootstrap.attempt(&seeds).await {
            if bootstrap.is_hopeless() || started.elapsed() >= timeout {
                return Err(reason);
            }
            report(&reason);
            core.sleep(RETRY_INTERVAL).await;
        }
        Ok(bootstrap.has_formed())
    });
    result.map_err(|error| error.to_string())?
}

/// The endpoint of a temporary core.
pub(crate) struct Port {
    cluster: ClusterId,
    owner: Owner,
    tls: TlsSection,
    listen: SocketAddr,
    seeds: Vec<String>,
}

impl Port {
    pub(crate) fn of(config: &NodeConfig, port: u16, seeds: Vec<String>) -> Result<Port, NodeError> {
        let owner = Owner::Node(NodeId(config.node.id));
        let listen = SocketAddr::new(config.listen(), port);
        Ok(Port { cluster: config.cluster_id()?, owner, tls: config.tls.clone(), listen, seeds })
    }

    /// Runs `work` on a new core. With `own`, it meanwhile serves requests as that empty node.
    pub(crate) fn run<T: Send + 'static>(
        self,
        own: Option<NamedNode>,
        cancel: &AtomicBool,
        work: impl AsyncFnOnce(Core, QuicSeeds, Option<Rc<Applicant>>) -> T + Send + 'static,
    ) -> Result<T, NodeError> {
        let trust = Trust::new(None);
        let (identity, _renewal) = Identity::follow(self.owner, &self.tls, &trust)?;
        let (stop, stopped) = oneshot::channel::<()>();
        let (running, ended) = mpsc::channel();
        let config = CoreConfig {
            name: "enrollment".to_owned(),
            placement: Placement::Unbound,
            backend: IoBackend::Portable,
        };
        let core = run_core(config, move |core| async move {
            let _running = running;
            let applicant = own.map(|own| Rc::new(Applicant::new(self.cluster, own)));
            let (endpoint, seeds) = self.open(&core, identity.borrow().clone(), applicant.clone())?;
            let stopped = async {
                unless(revocations::guard(&core, &endpoint, &identity, &trust), stopped).await;
            };
            let result = unless(stopped, work(core.clone(), seeds, applicant)).await;
            endpoint.shutdown().await;
            result.ok_or(NodeError::Stopped { node: 0 })
        });
        let core = core.map_err(|error| NodeError::Enrollment(error.to_string()))?;
        await_ready(&ended, cancel);
        drop(stop);
        core.join().map_err(|error| NodeError::Enrollment(error.to_string()))?
    }

    fn open(
        self,
        core: &Core,
        identity: Identity,
        applicant: Option<Rc<Applicant>>,
    ) -> Result<(Endpoint, QuicSeeds), NodeError> {
        let config = EndpointConfig {
            addr: self.listen,
            server_tls: Some(identity.server),
            client_tls: identity.client,
            reset_key: Some(identity.reset_key),
            spin: Duration::ZERO,
            limits: EndpointLimits::default(),
        };
        let endpoint =
            Endpoint::bind(core, config).map_err(|error| NodeError::Enrollment(error.to_string()))?;
        let nodes = Rc::new(Nodes::new(Vec::new(), Vec::new()));
        let peers = Rc::new(Peers::new(
            core.clone(),
            endpoint.clone(),
            self.cluster,
            NodeId(0),
            random(),
            nodes,
            Arc::default(),
        ));
        let transport = QuicTransport::new(core.runtime(), peers.clone(), None);
        core.spawn(endpoint.run(ApplicantHandler { applicant, transport }));
        Ok((endpoint, QuicSeeds { cluster: self.cluster, peers, seeds: self.seeds }))
    }
}
