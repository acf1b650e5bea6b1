//! Machines with exchangeable volumes on a lossy network. A process starts as one of `node/server` does.

use super::Checked;
use crate::cluster::{Shape, Throttle};
use crate::replicas::node::Exchange;
use crate::replicas::transport::open_frame;
use crate::replicas::{Local, config, settings};
use evenkeel_control::{CallError, Nodes, Reply};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{ClusterId, NodeId, ShardAddr, ShardId};
use evenkeel_node_service::archive::ShardArchive;
use evenkeel_node_service::enrollment::{Applicant, Assignment, Resolving, SeedReply, Seeds, discover};
use evenkeel_node_service::limits::PEER_CALL_TIMEOUT;
use evenkeel_node_service::transport::{Encoder, accept_welcome, encoder, hello};
use evenkeel_node_service::{
    Channel, Identity, NodeState, Principal, Rebuild, Service, Session, Settings, Transport,
    bootstrap_catalogue, catalogue_members,
};
use evenkeel_partition::{CoreConfig, CoreMessage, Outbox, Shard};
use evenkeel_storage::Engine;
use evenkeel_wire::message::{NamedNode, NodeAddress};
use evenkeel_wire::{Frame, Message};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

const CLUSTER: ClusterId = ClusterId(1);
const LOSS_ONCE_IN: u64 = 100;

type LocalService = Service<MemoryDisk, TestRuntime>;

/// What a node stores.
#[derive(Clone)]
pub struct Volume {
    nonce: u64,
    disk: MemoryDisk,
    assignment: Option<Assignment>,
    has_started: bool,
    is_rebuilt: Arc<AtomicBool>,
}

pub struct Site {
    pub runtime: TestRuntime,
    volumes: Vec<RefCell<Volume>>,
    processes: Vec<RefCell<Option<Rc<Process>>>>,
    /// Machine `n` is in zone `n % zones`.
    pub zones: usize,
    settings: Settings,
    /// A machine that is out of service.
    pub absent: Cell<Option<usize>>,
    /// The machines that were launched and not yet terminated.
    pub launched: RefCell<BTreeSet<usize>>,
    /// A zone whose nodes reach only each other.
    pub isolated: Cell<Option<usize>>,
    last_port: Cell<u16>,
    /// The nonce of the volume that has each id.
    owners: RefCell<BTreeMap<NodeId, u64>>,
    violation: RefCell<Checked>,
}

/// One start of a node.
pub struct Process {
    site: Rc<Site>,
    pub machine: usize,
    runtime: TestRuntime,
    own: RefCell<NamedNode>,
    applicant: Applicant,
    nodes: Rc<Nodes>,
    service: RefCell<Option<Rc<LocalService>>>,
    /// Why it waits or has stopped.
    pub status: RefCell<String>,
}

impl Volume {
    fn empty(runtime: &TestRuntime) -> Volume {
        Volume {
            nonce: runtime.random(),
            disk: MemoryDisk::automatic(),
            assignment: None,
            has_started: false,
            is_rebuilt: Arc::default(),
        }
    }
}

impl Site {
    pub fn new(runtime: TestRuntime, machines: usize, zones: usize, settings: Settings) -> Rc<Site> {
        let volumes = (0..machines).map(|_| Volume::empty(&runtime).into()).collect();
        let processes = (0..machines).map(|_| RefCell::default()).collect();
        Rc::new(Site {
            runtime,
            volumes,
            processes,
            zones,
            settings,
            absent: Cell::new(None),
            launched: RefCell::new((0..machines).collect()),
            isolated: Cell::new(None),
            last_port: Cell::new(0),
            owners: RefCell::default(),
            violation: Ok(()).into(),
        })
    }

    /// The machines in service.
    pub fn machines(&self) -> std::vec::IntoIter<usize> {
        Vec::from_iter(
            self.launched.borrow().iter().copied().filter(|&machine| Some(machine) != self.absent.get()),
        )
        .into_iter()
    }

    pub fn below(&self, end: u64) -> u64 {
        self.runtime.random() % end
    }

    pub fn check(&self) -> Checked {
        self.violation.borrow().clone()
    }

    pub fn process(&self, machine: usize) -> Rc<Process> {
        self.processes[machine].borrow().clone().expect("it has started")
    }

    /// Cuts a machine's power.
    pub fn stop(&self, machine: usize) {
        self.processes[machine].take().iter().for_each(|process| process.exit());
        let mut volume = self.volumes[machine].borrow_mut();
        volume.disk = volume.disk.cut_power(|_, _, _| self.below(2) == 0);
    }

    /// Restarts a machine with another volume or an empty one, and returns the previous one.
    pub fn mount(self: &Rc<Self>, machine: usize, volume: Option<Volume>) -> Volume {
        self.stop(machine);
        let previous = self.volumes[machine].replace(volume.unwrap_or_else(|| Volume::empty(&self.runtime)));
        self.restart(machine);
        previous
    }

    pub fn restart(self: &Rc<Self>, machine: usize) {
        self.stop(machine);
        self.last_port.update(|port| port + 1);
        let (zone, host) = (format!("zone-{}", machine % self.zones), Ipv4Addr::LOCALHOST.to_string());
        let address = NodeAddress { id: NodeId(0), zone, host, port_base: self.last_port.get(), shards: 1 };
        let own = NamedNode {
            name: format!("machine-{machine}"),
            nonce: self.volumes[machine].borrow().nonce,
            address,
        };
        let process = Rc::new(Process {
            site: self.clone(),
            machine,
            runtime: self.runtime.begin_incarnation(),
            applicant: Applicant::new(CLUSTER, own.clone()),
            own: own.into(),
            nodes: Rc::new(Nodes::new(Vec::new(), Vec::new())),
            service: RefCell::default(),
            status: RefCell::default(),
        });
        process.runtime.spawn(process.clone().run());
        self.processes[machine].replace(Some(process));
    }

    fn running(&self) -> impl Iterator<Item = Rc<Process>> {
        self.processes.iter().filter_map(|process| process.borrow().clone())
    }

    /// The process at a port, if a machine can reach it. The operator, on no machine, reaches all.
    fn reach(&self, from: Option<usize>, port: u16) -> Option<Rc<Process>> {
        let is_isolated = |machine| self.isolated.get() == Some(machine % self.zones);
        let to = self.running().find(|process| process.port() == port)?;
        from.is_none_or(|from| is_isolated(from) == is_isolated(to.machine)).then_some(to)
    }

    /// Delays a message; `None` if it is lost.
    async fn travel(&self) -> Option<()> {
        self.runtime.sleep(Duration::from_micros(200 + self.below(3_000))).await;
        (self.below(LOSS_ONCE_IN) > 0).then_some(())
    }

    async fn call(&self, from: Option<usize>, port: u16, request: Encoder<'_>) -> Checked<Frame> {
        let exchange = async {
            self.travel().await?;
            let response = self.reach(from, port)?.serve(open_frame(request(0))).await?;
            self.travel().await.map(|()| response)
        };
        self.runtime
            .within(PEER_CALL_TIMEOUT, exchange)
            .await
            .flatten()
            .ok_or_else(|| "no response".to_owned())
    }
}

/// One name that resolves to the running nodes.
impl Seeds for Site {
    fn cluster(&self) -> ClusterId {
        CLUSTER
    }

    fn resolve(&self) -> Resolving<'_> {
        Box::pin(async {
            self.running().map(|process| Ok((Ipv4Addr::LOCALHOST, process.port()).into())).collect()
        })
    }

    fn request<'a>(&'a self, to: SocketAddr, request: Encoder<'a>) -> SeedReply<'a, Frame> {
        Box::pin(self.call(None, to.port(), request))
    }
}

impl Process {
    async fn run(self: Rc<Self>) {
        let assignment = self.enroll().await;
        self.own.borrow_mut().address.id = assignment.id;
        if self.site.check().is_err() {
            return;
        }
        let (service, site) = (self.open(assignment).await, self.site.clone());
        let member = self.service.borrow_mut().insert(service.clone()).clone();
        self.runtime.spawn(async move { discover(&member.heartbeats, &*site).await });
        let halt = crate::replicas::node::run_service(&service, &|| None).await;
        self.status.replace(format!("{halt:?}"));
        self.exit();
    }

    async fn enroll(&self) -> Assignment {
        let volume = &self.site.volumes[self.machine];
        if let Some(assignment) = &volume.borrow().assignment {
            return assignment.clone();
        }
        let assignment = self
            .applicant
            .run(
                &self.runtime,
                &*self.site,
                async || Ok(()),
                |reason| drop(self.status.replace(reason.to_owned())),
            )
            .await;
        // The write of the assignment, which a crash may precede.
        self.runtime.sleep(Duration::from_millis(self.site.below(100))).await;
        if self.site.owners.borrow_mut().insert(assignment.id, volume.borrow().nonce).is_some() {
            *self.site.violation.borrow_mut() = Err(format!("two volumes have the id {}", assignment.id));
        }
        volume.borrow_mut().assignment.insert(assignment).clone()
    }

    async fn open(self: &Rc<Self>, Assignment { id, initial_members }: Assignment) -> Rc<LocalService> {
        let (place, runtime) = (ShardAddr { node: id, shard: ShardId(0) }, &self.runtime);
        let Volume { nonce, disk, has_started, is_rebuilt, .. } =
            self.site.volumes[self.machine].borrow().clone();
        let replicas = catalogue_members(initial_members.iter().map(|member| member.address.id));
        self.nodes.learn(self.own.borrow().address.clone());
        initial_members.iter().for_each(|member| self.nodes.add_hint(member.address.clone()));
        replicas.iter().for_each(|member| self.nodes.record_holder(member.place));
        let mut node = NodeState::new(runtime.random(), 1, &self.site.settings).without_users();
        (node.name, node.initial_members) = (Some(self.own.borrow().name.clone()), initial_members);
        if !is_rebuilt.load(Ordering::Relaxed) {
            let on_complete = move || is_rebuilt.store(true, Ordering::Relaxed);
            node.rebuild = Some(Arc::new(Rebuild::new(has_started, on_complete)));
        }
        let opened = Engine::open(disk, runtime.clone(), config(place, &shape(), false, None)).await;
        let (engine, recovery) = opened.expect("these runs damage no disk");
        let archive = ShardArchive::new(None, node.settings.clone(), &engine, runtime.clone());
        let shard = Shard::open(engine, runtime.clone(), CoreConfig::new(place, self.clone()), &recovery);
        let shard = Rc::new(shard.expect("what was written can be read"));
        let identity = Identity {
            cluster: CLUSTER,
            place,
            store: nonce.into(),
            replaces: None,
            nodes: self.nodes.clone(),
            initial_members: replicas,
        };
        while !has_started && bootstrap_catalogue(&shard, &identity).await.is_err() {
            runtime.sleep(Duration::from_millis(20)).await;
        }
        self.site.volumes[self.machine].borrow_mut().has_started = true;
        Service::start(identity, node, shard, archive, self.clone(), runtime.clone())
    }

    fn exit(&self) {
        self.runtime.end_incarnation();
        self.service.take();
    }

    fn port(&self) -> u16 {
        self.own.borrow().address.port_base
    }

    /// Its id, or why it has none.
    pub fn id(&self) -> Checked<NodeId> {
        let own = self.own.borrow();
        own.is_member().then_some(own.address.id).ok_or_else(|| self.status.borrow().clone())
    }

    /// Checks that it does not wait for replicas after an empty start.
    pub fn check_ready(&self) -> Checked {
        let service = self.service.borrow().clone().ok_or_else(|| self.status.borrow().clone())?;
        service.context.node.rebuild.as_ref().map_or(Ok(()), |rebuild| rebuild.check())
    }

    pub fn led(&self) -> Vec<Rc<Local>> {
        self.service
            .borrow()
            .iter()
            .flat_map(|service| service.context.shard.partitions())
            .filter(|group| group.serves())
            .collect()
    }

    pub async fn ask(&self, message: &impl Message) -> Checked<Frame> {
        self.site.call(None, self.port(), &encoder(message)).await
    }

    async fn serve(&self, request: Frame) -> Option<Frame> {
        let session = Session::established(Principal { is_admin: true, ..Principal::node(NodeId(0)) });
        if self.id().is_err() {
            return Some(open_frame(self.applicant.serve(&session, &request)));
        }
        let (sender, response) = oneshot::channel();
        let channel: Rc<dyn Channel> =
            Rc::new(Exchange(session, Cell::new(Some(|bytes| drop(sender.send(bytes))))));
        self.service.borrow().as_ref()?.serve(&channel, &mut std::iter::once(request));
        response.await.ok().map(open_frame)
    }
}

/// Settings under which only a namesake replaces a dead node.
pub fn default_settings() -> Settings {
    Settings { replace_after_seconds: 3_600, metadata: Vec::new(), ..settings(&shape(), None) }
}

fn shape() -> Shape {
    Shape {
        nodes: 3,
        cores: 1,
        partitions: 1,
        keys: 1,
        segments: (128 * 1024, 12),
        cache_bytes: 256 * 1024,
        padding_bytes: 0,
        items: None,
        throttle: Throttle::None,
        is_encrypted: false,
        hides_pauses: false,
        round_trips_ms: None,
        link_bytes_per_second: None,
        region: None,
    }
}

impl Outbox for Process {
    fn send(&self, to: ShardAddr, message: CoreMessage) {
        let (site, machine, from, address) =
            (self.site.clone(), self.machine, self.own.borrow().address.clone(), self.nodes.address(to));
        self.runtime.spawn(async move {
            let receiver = site
                .travel()
                .await
                .and(address)
                .and_then(|(_, port)| site.reach(Some(machine), port)?.service.borrow().clone());
            if let Some(service) = receiver {
                let sender = ShardAddr { node: from.id, shard: ShardId(0) };
                // As in the handshake of a link.
                service.context.identity.nodes.learn(from);
                service.receive(sender, message);
            }
        });
    }
}

impl Transport for Process {
    fn request<'a>(&'a self, place: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(async move {
            let (_, port) = self.nodes.address(place).ok_or(CallError::Unknown { place })?;
            self.site
                .call(Some(self.machine), port, request)
                .await
                .map_err(|reason| CallError::Unreachable { place, reason })
        })
    }

    fn handshake(&self, place: ShardAddr) -> Reply<'_, ()> {
        Box::pin(async move {
            let welcome = self.request(place, &encoder(&hello(CLUSTER, 0))).await?;
            accept_welcome(&welcome, place, &self.nodes)
                .map_err(|reason| CallError::Unreachable { place, reason })
        })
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
