//! What runs on the core of a metadata server: an endpoint, a map of all partitions that is kept true, and its answers.

use super::MetadataConfig;
use crate::greeting::{answer_at_once, settle};
use crate::health::MapHealth;
use crate::identity::Identity;
use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::lookups::{self, Answers, CoreKeeper};
use crate::map_metrics::MapReporter;
use crate::names::Names;
use crate::peers::Peers;
use crate::service::{CorePartition, Unanswered, malformed, reply};
use crate::shard::{ShardError, renew_identity};
use crate::sources::Others;
use bytes::Bytes;
use evenkeel_control::{DropGuard, Nodes};
use evenkeel_driver::Core;
use evenkeel_model::{ClusterId, NodeId, Place, ShardId};
use evenkeel_process::Pulse;
use evenkeel_quic::{Connection, ConnectionId, Endpoint, EndpointConfig, EndpointLimits, Handler, Lane};
use evenkeel_wire::message::{AskMetadata, MetadataServer, MetadataState, NodeAddress, Welcome};
use evenkeel_wire::{Frame, Kind, RefusalCode, decode};
use metrics::Label;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often the server reports how it is.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Pause between looks whether everything is known, or whether everything has ended.
const LOOK_PAUSE: Duration = Duration::from_millis(10);
/// How often a node is asked what it knows of the cluster, each in its turn.
const ASKED_EVERY: Duration = Duration::from_secs(2);
/// Pause before the next one is asked as long as none has answered.
const ASKED_SOON: Duration = Duration::from_millis(50);
/// After this time, and then each time that it has passed again, the server says what it waits for.
const REMINDER: Duration = Duration::from_secs(10);
/// Longest wait for requests under way when the server stops.
const DRAIN_PATIENCE: Duration = Duration::from_secs(3);

/// Everything that the server's thread is given.
pub struct Plan {
    /// Its configuration.
    pub config: MetadataConfig,
    /// Its certificates, as they are now.
    pub identity: watch::Receiver<Identity>,
    /// Drawn when it started.
    pub incarnation: u64,
    /// Where it says whether it knows everything.
    pub map: Arc<MapHealth>,
    /// Where it shows that it moves on.
    pub pulse: Arc<Pulse>,
    /// Turns true when it shall stop.
    pub stop: watch::Receiver<bool>,
}

/// The server.
struct Server {
    core: Core,
    cluster: ClusterId,
    incarnation: u64,
    nodes: Rc<Nodes>,
    peers: Rc<Peers>,
    keeper: CoreKeeper,
    /// Where requests may look up, as a node has said last.
    servers: RefCell<Vec<MetadataServer>>,
    look_ups: Cell<u64>,
    /// What sends its answers.
    answers: Rc<Answers>,
    under_way: Cell<u64>,
    connections: RefCell<HashMap<ConnectionId, Rc<Caller>>>,
}

/// The other end of a connection.
#[derive(Default)]
struct Caller {
    is_greeted: Cell<bool>,
    in_flight: Cell<u32>,
}

/// The handle by which the endpoint reaches the server.
struct ServerHandle(Rc<Server>);

/// Runs a metadata server on this core until it is told to stop; `ready` is called when it knows everything.
///
/// # Errors
/// [`ShardError::Bind`].
pub async fn run(core: Core, plan: Plan, ready: impl FnOnce()) -> Result<(), ShardError> {
    let endpoint = bind(&core, &plan)?;
    let server = Rc::new(Server::new(&core, &plan, &endpoint));
    core.spawn(endpoint.run(ServerHandle(server.clone())));
    let is_kept = Rc::new(());
    core.spawn({
        let (server, is_kept) = (server.clone(), is_kept.clone());
        async move {
            // There is no catalogue here.
            server.keeper.run(|| None::<Rc<CorePartition>>).await;
            drop(is_kept);
        }
    });
    server.work(&plan, &endpoint, ready).await;
    server.keeper.close();
    let is_idle = || server.under_way.get() == 0 && Rc::strong_count(&is_kept) == 1;
    let stopping = core.now();
    while !is_idle() && stopping.elapsed() < DRAIN_PATIENCE {
        core.sleep(LOOK_PAUSE).await;
    }
    endpoint.shutdown().await;
    Ok(())
}

fn bind(core: &Core, plan: &Plan) -> Result<Endpoint, ShardError> {
    let Identity { server, client, reset_key } = plan.identity.borrow().clone();
    let config = EndpointConfig {
        addr: plan.config.metadata.listen,
        server_tls: Some(server),
        client_tls: client,
        reset_key: Some(reset_key),
        spin: Duration::ZERO,
        limits: EndpointLimits::default(),
    };
    Ok(Endpoint::bind(core, config)?)
}

impl Server {
    fn new(core: &Core, plan: &Plan, endpoint: &Endpoint) -> Server {
        let cluster = plan.config.cluster_id().expect("checked before the start");
        let nodes = Rc::new(Nodes::new(plan.config.addresses(), Vec::new()));
        let (names, incarnation) = (Arc::<Names>::default(), plan.incarnation);
        // No node has this number.
        let own = NodeId::default();
        let peers =
            Peers::new(core.clone(), endpoint.clone(), cluster, own, incarnation, nodes.clone(), names);
        let peers = Rc::new(peers);
        let others = Others::new(peers.clone(), nodes.clone(), None);
        Server {
            core: core.clone(),
            cluster,
            incarnation,
            keeper: CoreKeeper::new(core.runtime(), Rc::new(others), nodes.clone()),
            nodes,
            peers,
            servers: RefCell::default(),
            look_ups: Cell::new(0),
            answers: Rc::default(),
            under_way: Cell::new(0),
            connections: RefCell::default(),
        }
    }

    /// Reports until the server shall stop.
    async fn work(&self, plan: &Plan, endpoint: &Endpoint, ready: impl FnOnce()) {
        let reporter = MapReporter::new(&[Label::new("server", endpoint.local_addr().to_string())]);
        let (mut identity, mut stop) = (plan.identity.clone(), plan.stop.clone());
        let mut asking = pin!(self.ask_around());
        let (mut ready, mut reminded) = (Some(ready), self.core.now());
        loop {
            renew_identity(endpoint, &mut identity);
            plan.pulse.beat(0, Instant::now());
            reporter.report(Some(&self.keeper), true, self.look_ups.get());
            let is_whole = self.keeper.is_whole();
            if is_whole {
                ready.take().into_iter().for_each(|ready| ready());
            }
            if ready.is_none() {
                plan.map.look(!is_whole);
            } else if reminded.elapsed() >= REMINDER {
                tracing::warn!("the metadata server is waiting for the cluster: {}", self.awaited());
                reminded = self.core.now();
            }
            let mut pause = pin!(self.pause(ready.is_some()));
            let mut stopped = pin!(stop.wait_for(|stop| *stop));
            let is_over = poll_fn(|context| {
                // This never ends.
                let _ = asking.as_mut().poll(context);
                // An error means that the server's handle is gone, so nobody else can stop it.
                if stopped.as_mut().poll(context).is_ready() {
                    return Poll::Ready(true);
                }
                pause.as_mut().poll(context).map(|()| false)
            });
            if is_over.await {
                return;
            }
        }
    }

    /// Waits until it is time to report again. While the server starts, it has more to report once everything is known.
    async fn pause(&self, is_starting: bool) {
        if !is_starting {
            return self.core.sleep(REPORT_EVERY).await;
        }
        let began = self.core.now();
        while !self.keeper.is_whole() && began.elapsed() < REPORT_EVERY {
            self.core.sleep(LOOK_PAUSE).await;
        }
    }

    /// What is missing, in words for a person.
    fn awaited(&self) -> String {
        let first = |node: &NodeAddress| Place { node: node.id, shard: ShardId(0) };
        let nodes = self.nodes.all();
        match nodes.iter().find_map(|node| self.peers.failure(first(node))) {
            Some(reason) => reason,
            None => "table metadata is not loaded yet; a catalogue node that runs this version must be up"
                .to_owned(),
        }
    }

    /// Asks the nodes, each in its turn, who holds the catalogue and where requests may look up, so that this server can
    /// tell others.
    async fn ask_around(&self) {
        let mut turn = 0;
        loop {
            let nodes = self.nodes.all();
            let node = &nodes[turn % nodes.len()];
            turn += 1;
            let servers = self.ask_node(Place { node: node.id, shard: ShardId(0) }).await;
            servers.into_iter().for_each(|servers| drop(self.servers.replace(servers)));
            let is_told = !self.servers.borrow().is_empty();
            self.core.sleep(if is_told { ASKED_EVERY } else { ASKED_SOON }).await;
        }
    }

    async fn ask_node(&self, place: Place) -> Option<Vec<MetadataServer>> {
        self.peers.greet_again(place).await.ok()?;
        let answer = self.peers.call(place, &AskMetadata {}, Kind::MetadataState).await.ok()?;
        Some(MetadataState::from(decode::<MetadataState>(&answer).ok()?).servers)
    }

    async fn answer(&self, caller: &Caller, frame: &Frame) -> Result<Bytes, Unanswered> {
        if caller.in_flight.get() > REQUESTS_IN_FLIGHT_MAX {
            let message =
                format!("more than {REQUESTS_IN_FLIGHT_MAX} requests are in flight on this connection");
            return Err(Unanswered::new(RefusalCode::Overloaded, message));
        }
        match Kind::from_number(frame.header.kind) {
            Some(Kind::Hello) => {
                let version = settle(self.cluster, frame)?;
                caller.is_greeted.set(true);
                Ok(reply(&frame.header, &self.welcome(version)))
            }
            _ if !caller.is_greeted.get() => {
                Err(Unanswered::new(RefusalCode::Mismatch, "the first message on a connection must be Hello"))
            }
            Some(Kind::LookUps) => {
                lookups::look_up(self.core.runtime(), &self.keeper, frame, &self.look_ups).await
            }
            Some(Kind::CompareMaps) => lookups::compare(&self.keeper, frame).await,
            Some(Kind::AskMetadata) => {
                decode::<AskMetadata>(frame).map_err(malformed)?;
                let (servers, look_ups) = (self.servers.borrow().clone(), self.look_ups.get());
                let state = MetadataState { servers, look_ups, ..lookups::describe(&self.keeper) };
                Ok(reply(&frame.header, &state))
            }
            _ => {
                let message = "a metadata server only serves lookups; send this request to a node";
                Err(Unanswered::new(RefusalCode::Unsupported, message))
            }
        }
    }

    fn welcome(&self, version: u16) -> Welcome {
        Welcome {
            cluster: self.cluster,
            version,
            place: Place::default(),
            incarnation: self.incarnation,
            nodes: self.nodes.all(),
            catalogue: self.nodes.holders(),
        }
    }
}

impl Handler for ServerHandle {
    fn opened(&self, connection: &Connection) {
        self.0.connections.borrow_mut().insert(connection.id(), Rc::default());
    }

    fn frame(&self, lane: &Lane, frame: Frame) {
        if frame.header.kind & 0x8000 != 0 {
            return self.0.peers.answered(lane.id().connection, frame);
        }
        if frame.header.kind == Kind::Ping as u16 {
            // The transport has acknowledged it already.
            return;
        }
        let Some(caller) = self.0.connections.borrow().get(&lane.id().connection).cloned() else { return };
        caller.in_flight.set(caller.in_flight.get() + 1);
        self.0.under_way.set(self.0.under_way.get() + 1);
        let (server, lane) = (self.0.clone(), lane.clone());
        answer_at_once(self.0.core.runtime(), async move {
            let _end = DropGuard(|| {
                caller.in_flight.set(caller.in_flight.get() - 1);
                server.under_way.set(server.under_way.get() - 1);
            });
            let answer = server.answer(&caller, &frame).await;
            let answer = answer.unwrap_or_else(|unanswered| unanswered.reply(&frame.header));
            server.answers.send(server.core.runtime(), &frame.header, &lane, answer);
        });
    }

    fn closed(&self, connection: ConnectionId) {
        self.0.connections.borrow_mut().remove(&connection);
        self.0.peers.closed(connection);
    }
}
