//! The service of a dedicated metadata server, which has a partition map and no disk.

use crate::access::reject_removed;
use crate::access::rules::{admits, role_denial};
use crate::audit::{is_denial, request_event, revoked_event, with_outcome};
use crate::limits::DRAIN_TIMEOUT;
use crate::lookups;
use crate::response::{Rejection, Response, reply, reply_to_read};
use crate::rpc::MapClient;
use crate::session::{Channel, Session, detach};
use crate::transport::Transport;
use evenkeel_audit::Queue;
use evenkeel_control::Nodes;
use evenkeel_control::metadata::MapUpdater;
use evenkeel_host::{Disk, Histogram, Runtime};
use evenkeel_model::catalogue::{SecurityRow, SecurityRows, security_prefix};
use evenkeel_model::{ClusterId, ShardAddr, ShardId};
use evenkeel_wire::message::{
    AppendAudit, AskMetadata, AuditAck, MetadataServer, MetadataState, NodeAddress, Welcome,
};
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which nodes are polled, round-robin, for cluster information.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval until the first node responds.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Polling interval during shutdown.
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// Answers look-ups from a partition map that it learns from the nodes.
pub struct MetadataService<R: Runtime> {
    /// Maintains the map.
    pub map_updater: MapUpdater<R>,
    /// Look-ups answered.
    pub look_ups: Cell<u64>,
    /// Latencies of look-up requests.
    pub latency: Histogram,
    runtime: R,
    cluster: ClusterId,
    incarnation: u64,
    nodes: Rc<Nodes>,
    transport: Rc<dyn Transport>,
    /// The cluster's metadata servers, as last reported by a node.
    servers: RefCell<Vec<MetadataServer>>,
    /// Requests in flight, plus one while the keeper runs.
    tasks: Cell<u64>,
    denials: Queue,
}

impl<R: Runtime> MetadataService<R> {
    /// Starts to fill the map. `D` is the disk type of the program's nodes, whose compiled keeper it shares.
    pub fn start<D: Disk>(
        cluster: ClusterId,
        incarnation: u64,
        nodes: Rc<Nodes>,
        transport: Rc<dyn Transport>,
        runtime: R,
    ) -> Rc<Self> {
        let sources = Rc::new(MapClient::<D, R>::new(transport.clone(), nodes.clone(), None));
        let map_updater = MapUpdater::new(runtime.clone(), sources, nodes.clone());
        let look_ups = Cell::new(0);
        let servers = RefCell::default();
        let tasks = Cell::new(1);
        let service = Rc::new(Self {
            map_updater,
            look_ups,
            latency: Histogram::default(),
            runtime,
            cluster,
            incarnation,
            nodes,
            transport,
            servers,
            tasks,
            denials: Queue::default(),
        });
        let own = Rc::clone(&service);
        service.runtime.spawn(async move {
            own.map_updater.run::<D>(|| None).await;
            own.tasks.set(own.tasks.get() - 1);
        });
        service
    }

    /// Starts a batch of requests, like [`Service::serve`](crate::Service::serve).
    pub fn serve(self: &Rc<Self>, channel: &Rc<dyn Channel>, batch: &mut dyn Iterator<Item = Frame>) {
        let session = channel.session();
        for frame in batch {
            session.begin();
            let began_ns = self.runtime.now_ns();
            if let Err(rejection) = check(&self.nodes, session, Kind::from_number(frame.header.kind)) {
                let response = Err(rejection);
                if is_denial(&response) {
                    self.denials
                        .push(with_outcome(request_event(self.now_ms(), session, &frame.header), &response));
                }
                respond(&**channel, &frame.header, response);
            } else if lookups::look_up_inline(&self.map_updater, &**channel, &frame, began_ns, &self.look_ups)
            {
                self.latency.record(self.runtime.now_ns().saturating_sub(began_ns));
            } else if frame.header.kind == Kind::Hello as u16 {
                let welcome = session.negotiate(self.cluster, &frame).map(|version| self.welcome(version));
                respond(&**channel, &frame.header, welcome.map(|welcome| reply(&frame.header, &welcome)));
            } else {
                self.spawn_request(Rc::clone(channel), detach(frame));
                continue;
            }
            session.end();
        }
    }

    fn spawn_request(self: &Rc<Self>, channel: Rc<dyn Channel>, frame: Frame) {
        self.tasks.set(self.tasks.get() + 1);
        let service = Rc::clone(self);
        self.runtime.spawn_unboxed(async move {
            let _end = scopeguard::guard((), |()| {
                channel.session().end();
                service.tasks.set(service.tasks.get() - 1);
            });
            respond(&*channel, &frame.header, service.dispatch(&frame).await);
        });
    }

    /// Stops updating the map, and waits for requests in flight.
    pub async fn drain(&self) {
        self.map_updater.close();
        let idle = async {
            while self.tasks.get() > 0 {
                self.runtime.sleep(DRAIN_POLL).await;
            }
        };
        self.runtime.within(DRAIN_TIMEOUT, idle).await;
    }

    /// The security settings, once the map is complete.
    pub fn security_rows(&self) -> Option<Arc<SecurityRows>> {
        self.map_updater.is_whole().then(|| {
            Arc::new(self.map_updater.read(|map| {
                map.rows(&security_prefix()).filter_map(|(_, row)| SecurityRow::from_item(row)).collect()
            }))
        })
    }

    /// Describes what the server is waiting for.
    pub fn awaited(&self) -> String {
        let first = |node: &NodeAddress| ShardAddr { node: node.id, shard: ShardId(0) };
        let nodes = self.nodes.all();
        match nodes.iter().find_map(|node| self.transport.failure(first(node))) {
            Some(reason) => reason,
            None => "table metadata is not loaded yet; a catalogue node that runs this version must be up"
                .to_owned(),
        }
    }

    /// Polls the nodes round-robin for the catalogue's location and the metadata servers, which this server passes on.
    pub async fn poll_nodes(&self) {
        let mut turn = 0;
        loop {
            let nodes = self.nodes.all();
            let node = &nodes[turn % nodes.len()];
            turn += 1;
            let servers = self.poll_node(ShardAddr { node: node.id, shard: ShardId(0) }).await;
            if let Some(servers) = servers {
                drop(self.servers.replace(servers));
            }
            self.denials.deliver(self.now_ms(), |events| self.append_audit(AppendAudit { events })).await;
            let is_synced = !self.servers.borrow().is_empty();
            self.runtime.sleep(if is_synced { POLL_INTERVAL } else { INITIAL_POLL_INTERVAL }).await;
        }
    }

    /// Records a connection attempt with a revoked certificate.
    pub fn audit_revoked(&self, session: &Session) {
        self.denials.push(revoked_event(self.now_ms(), session));
    }

    fn now_ms(&self) -> u64 {
        self.runtime.wall_ns() / 1_000_000
    }

    async fn append_audit(&self, request: AppendAudit) -> Option<u64> {
        for replica in self.nodes.holders() {
            if let Ok(response) = self.transport.call(replica, &request, Kind::AuditAck).await {
                return Some(decode::<AuditAck>(&response).ok()?.backlog_ms.into());
            }
        }
        None
    }

    async fn poll_node(&self, place: ShardAddr) -> Option<Vec<MetadataServer>> {
        self.transport.handshake(place).await.ok()?;
        let reply = self.transport.call(place, &AskMetadata {}, Kind::MetadataState).await.ok()?;
        Some(MetadataState::from(decode::<MetadataState>(&reply).ok()?).servers)
    }

    async fn dispatch(&self, frame: &Frame) -> Response {
        match Kind::from_number(frame.header.kind) {
            Some(Kind::LookUps) => {
                let began_ns = self.runtime.now_ns();
                let result = lookups::look_up(&self.runtime, &self.map_updater, frame, &self.look_ups).await;
                self.latency.record(self.runtime.now_ns().saturating_sub(began_ns));
                result
            }
            Some(Kind::CompareMaps) => lookups::compare(&self.map_updater, frame).await,
            Some(Kind::AskMetadata) => {
                decode::<AskMetadata>(frame)?;
                let servers = self.servers.borrow().clone();
                let look_ups = self.look_ups.get();
                let state = MetadataState { servers, look_ups, ..lookups::describe(&self.map_updater) };
                Ok(reply_to_read(&frame.header, &state, self.map_updater.is_stale(self.runtime.now_ns())))
            }
            _ => {
                let message = "a metadata server only serves lookups; send this request to a node";
                Err(Rejection::new(Cause::Unsupported, message))
            }
        }
    }

    fn welcome(&self, version: u16) -> Welcome {
        Welcome {
            cluster: self.cluster,
            version,
            place: ShardAddr::default(),
            incarnation: self.incarnation,
            nodes: self.nodes.all(),
            catalogue: self.nodes.holders(),
        }
    }
}

/// A metadata server serves nothing that depends on a user's permissions, so roles suffice.
fn check(nodes: &Nodes, session: &Session, kind: Option<Kind>) -> Result<(), Rejection> {
    session.check(kind)?;
    reject_removed(session.principal.node.filter(|&node| nodes.is_gone(node)), kind)?;
    match kind.filter(|&kind| !admits(kind, session.principal)) {
        Some(kind) => Err(Rejection::new(Cause::Forbidden, role_denial(session, kind))),
        None => Ok(()),
    }
}

fn respond(channel: &dyn Channel, request: &FrameHeader, result: Response) {
    channel.send(request, result.unwrap_or_else(|rejection| rejection.reply(request)));
}
