//! A core's service, and a router's connection to it.

use super::{World, place};
use bytes::Bytes;
use evenkeel_control::{Nodes, Reply};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{ClusterId, ShardAddr, Shortage};
use evenkeel_node_service::archive::ShardArchive;
use evenkeel_node_service::transport::Encoder;
use evenkeel_node_service::{Channel, Identity, NodeState, Principal, Service, Session, Settings, Transport};
use evenkeel_wire::message::NodeAddress;
use evenkeel_wire::{Frame, FrameHeader, Message, encode, frame};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Other cores, which answer no call.
struct Peers;

impl Transport for Peers {
    fn request<'a>(&'a self, _: ShardAddr, _: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(pending())
    }

    fn handshake(&self, _: ShardAddr) -> Reply<'_, ()> {
        Box::pin(pending())
    }

    fn failure(&self, _: ShardAddr) -> Option<String> {
        None
    }

    fn announce_overload(&self) {}

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        Vec::new()
    }

    fn announce_log_version(&self, _: u16) {}
}

struct Connection {
    session: Session,
    in_flight: RefCell<BTreeMap<u64, oneshot::Sender<Frame>>>,
}

impl Channel for Connection {
    fn session(&self) -> &Session {
        &self.session
    }

    fn send(&self, request: &FrameHeader, response: Bytes) {
        let sender = self.in_flight.borrow_mut().remove(&request.request_id).expect("a request ends once");
        let _ = sender.send(frame::open(response).unwrap());
    }
}

pub struct Front {
    service: Rc<Service<MemoryDisk, TestRuntime>>,
    connection: Rc<Connection>,
    requests: Cell<u64>,
}

impl Front {
    /// Starts the service of a running core. No partition has a limit of its own.
    pub fn start(world: &World, core: usize) -> Rc<Front> {
        let address = |core| {
            let id = place(core).node;
            NodeAddress { id, zone: id.to_string(), host: format!("db{id}"), port_base: 7000, shards: 1 }
        };
        let identity = Identity {
            cluster: ClusterId(1),
            place: place(core),
            store: 1,
            replaces: None,
            nodes: Rc::new(Nodes::new((0..4).map(address).collect(), Vec::new())),
            initial_members: Vec::new(),
        };
        let node = NodeState::new(
            1,
            1,
            &Settings { partition_units: 1_000_000, throttle: true, ..Settings::default() },
        );
        let runtime = world.runtime.clone();
        let archive = ShardArchive::new(None, node.settings.clone(), world.engine(core), runtime.clone());
        let service = Service::start(identity, node, world.shard(core), archive, Rc::new(Peers), runtime);
        let session = Session::established(Principal { is_router: true, ..Principal::default() });
        let connection = Rc::new(Connection { session, in_flight: RefCell::default() });
        Rc::new(Front { service, connection, requests: Cell::new(0) })
    }

    /// Sends a request, and returns its future response.
    pub fn send(&self, request: &impl Message, timeout: Duration) -> oneshot::Receiver<Frame> {
        let id = self.requests.replace(self.requests.get() + 1);
        let (sender, response) = oneshot::channel();
        self.connection.in_flight.borrow_mut().insert(id, sender);
        let request = frame::open(encode(request, id, timeout.as_micros() as u64)).unwrap();
        let channel: Rc<dyn Channel> = self.connection.clone();
        self.service.serve(&channel, &mut std::iter::once(request));
        response
    }

    /// Tells the core that these others have saturated CPUs.
    pub fn report_overload(&self, world: &mut World, core: usize, busy: Vec<ShardAddr>) {
        let (service, shard) = (self.service.clone(), world.shard(core));
        let tick = async move { service.admission.meters.tick(&shard, busy).await };
        world.run(Duration::from_secs(1), tick).unwrap();
    }

    /// The writes that the metric counts for a shortage.
    pub fn delayed(&self, shortage: Shortage) -> u64 {
        self.service.admission.writes.delayed[shortage as usize].get()
    }
}
