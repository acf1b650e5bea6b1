//! A core of a region: the production service, with a gateway on each node's first core.

use super::wan::{Hop, HopKind};
use super::{NAMES, Setup};
use crate::cluster::{Catalogue, Command, Core, CoreAddr, HostedReplica, ReplicaState, Start};
use crate::links::FramedLinks;
use crate::names::{addresses, catalogue_replicas, place};
use crate::replicas::message_tap::{Envelope, Payload};
use crate::replicas::node::{Exchange, run_service};
use crate::replicas::transport::{Calls, open_frame};
use crate::replicas::{Local, config, settings};
use evenkeel_control::{Nodes, Reply};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::pairing::{Gateway, LocalRegion, Pairings, PeerRegion};
use evenkeel_model::{ClusterId, ShardAddr, TableId};
use evenkeel_node_service::archive::ShardArchive;
use evenkeel_node_service::gateway::{LinkReply, RegionLink};
use evenkeel_node_service::transport::{Encoder, accept_welcome, encoder, hello};
use evenkeel_node_service::{
    Channel, Identity, Principal, Relay, Service, Session, Settings, Transport, bootstrap_catalogue,
};
use evenkeel_partition::{CoreConfig, CoreMessage, Outbox, Shard};
use evenkeel_storage::Engine;
use evenkeel_wire::Frame;
use evenkeel_wire::message::{RegionError, TrafficClass};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A connection between regions counts as lost after this time without a response.
const WAN_TIMEOUT: Duration = Duration::from_secs(4);

/// A core that has opened its disk.
#[derive(Clone)]
pub struct Running {
    pub service: Rc<Service<MemoryDisk, TestRuntime>>,
    pub engine: Engine<MemoryDisk, TestRuntime>,
}

/// A core, from start to crash.
pub struct RegionCore {
    links: Rc<Links>,
    running: Rc<OnceCell<Running>>,
}

/// A core's connections, within its cluster and to other regions.
struct Links {
    start: Start<Envelope>,
    region: usize,
    setup: Rc<Setup>,
    nodes: Rc<Nodes>,
    calls: Calls,
    framed: Rc<FramedLinks>,
    /// Calls to other regions, by request id.
    remote_calls: RefCell<BTreeMap<u64, oneshot::Sender<Frame>>>,
}

fn cluster_id(region: usize) -> ClusterId {
    ClusterId(region as u128 + 1)
}

/// Every region is paired with all others. A gateway's address is the index of its node.
fn pairings(own: usize, setup: &Setup) -> Pairings {
    let nodes = |region: usize| 0..setup.sizes[region].0;
    let gateway = |node: usize| Gateway::new(place(CoreAddr { node, core: 0 }, 0), 0, node.to_string());
    let peer = |region: usize| {
        let addresses = nodes(region).map(|node| node.to_string()).collect();
        PeerRegion::new(NAMES[region], cluster_id(region), "", addresses, vec!["*".to_owned()])
    };
    let peers = (0..setup.sizes.len()).filter(|&region| region != own).map(peer);
    Pairings::new(LocalRegion::new(NAMES[own], nodes(own).map(gateway).collect()), peers)
}

fn region_settings(setup: &Setup) -> evenkeel_regions::Settings {
    evenkeel_regions::Settings {
        interval_ms: setup.interval_ms,
        verify_interval_ms: setup.interval_ms * 20 / 3,
        backlog_bytes_max: setup.backlog_bytes_max,
        backlog_ms_max: setup.backlog_ms_max,
        resync_bytes_per_second: setup.resync_bytes_per_second,
        verify_bytes_per_second: if setup.verifies_continuously { 1 << 20 } else { 0 },
        batch_rows_max: setup.batch_rows_max,
    }
}

/// Recovers the shard and starts its service.
async fn open(links: &Rc<Links>) -> Running {
    let Start { shape, disk, runtime, node, incarnations, boot, .. } = &links.start;
    let own = place(links.start.place, 0);
    let mut engine_config = config(own, shape, false, None);
    if let Some(disks) = &links.setup.disks {
        disks.configure(links.region, links.start.place, disk, &mut engine_config);
    }
    let opened = Engine::open(disk.clone(), runtime.clone(), engine_config).await;
    let (engine, recovery) = opened.expect("these runs damage no disk");
    let archive = ShardArchive::new(None, node.settings.clone(), &engine, runtime.clone());
    let mut config = CoreConfig::new(own, links.clone());
    config.epoch = links.start.epoch;
    if links.setup.disks.is_some() {
        config.tail_bytes_max = 512 * 1024;
    } else {
        // A follower that was down soon needs a snapshot.
        config.tail_bytes_max = 8 * 1024;
        config.read_back_bytes = 0;
    }
    let shard = Shard::open(engine.clone(), runtime.clone(), config, &recovery);
    let shard = Rc::new(shard.expect("what was written can be read"));
    let identity = Identity {
        cluster: cluster_id(links.region),
        place: own,
        store: own.node.0.into(),
        replaces: None,
        nodes: links.nodes.clone(),
        initial_members: catalogue_replicas(incarnations),
    };
    while *boot == 1 && bootstrap_catalogue(&shard, &identity).await.is_err() {
        runtime.sleep(Duration::from_millis(20)).await;
    }
    let relay = Relay::start(&identity, node, links.clone(), runtime.clone());
    let service = Service::start(identity, node.clone(), shard, archive, relay, runtime.clone());
    service.gateway.set_region_link(Some(links.clone()));
    Running { service, engine }
}

impl Running {
    /// The partitions that this core leads.
    pub fn led(&self) -> impl Iterator<Item = Rc<Local>> + use<> {
        self.service
            .context
            .shard
            .partitions()
            .into_iter()
            .filter(|partition| partition.serves() && !partition.is_split())
    }

    fn serve(&self, from: Principal, request: Frame, send: impl FnOnce(Frame) + 'static) {
        let respond = move |response| send(open_frame(response));
        let channel: Rc<dyn Channel> =
            Rc::new(Exchange(Session::established(from), Cell::new(Some(respond))));
        self.service.serve(&channel, &mut std::iter::once(request));
    }
}

impl RegionCore {
    pub fn running(&self) -> Option<&Running> {
        self.running.get()
    }
}

impl Core for RegionCore {
    type Message = Envelope;

    const OUTLIVES_A_DISK: bool = false;

    fn start(start: Start<Envelope>) -> RegionCore {
        let (region, setup) = start.shape.region.clone().expect("the cluster is a region");
        start.node.directory.set_pairings(pairings(region, &setup));
        let mut settings = Settings {
            replace_after_seconds: 3_600,
            metadata: Vec::new(),
            regions: region_settings(&setup),
            ..settings(&start.shape, None)
        };
        if setup.disks.is_some() {
            // The usual rates are for tiny items.
            settings.throttle = false;
            settings.index_backfill_bytes_per_second = 4 << 20;
        }
        start.node.settings.set(&settings);
        let holders = catalogue_replicas(&start.incarnations).iter().map(|member| member.place).collect();
        let links = Rc::new(Links {
            region,
            setup,
            nodes: Rc::new(Nodes::new(addresses(&start.shape, &start.incarnations), holders)),
            calls: Calls::new(place(start.place, 0), start.runtime.clone(), start.outbox.clone()),
            framed: FramedLinks::new(place(start.place, 0), &start),
            remote_calls: RefCell::default(),
            start,
        });
        let core = RegionCore { links: links.clone(), running: Rc::default() };
        let running = core.running.clone();
        core.links.start.runtime.spawn(async move {
            let opened = open(&links).await;
            let Start { place, disk, .. } = &links.start;
            let free_bytes =
                || links.setup.disks.as_ref().map(|disks| disks.free_bytes(region, *place, disk));
            let halt = run_service(&running.get_or_init(|| opened).service, &free_bytes).await;
            panic!("core {} of {} has stopped: {halt:?}", links.start.place, NAMES[region]);
        });
        core
    }

    fn receive(&self, _: CoreAddr, Envelope { from, payload, .. }: Envelope) {
        let (Some(running), links) = (self.running(), self.links.clone()) else { return };
        match payload {
            Payload::Link(frame) => {
                links
                    .framed
                    .receive(from, &frame)
                    .into_iter()
                    .for_each(|message| running.service.receive(from, message));
            }
            Payload::Request(request) if links.calls.is_new(&request) => {
                let send = move |response| links.calls.send(from, Payload::Response(response));
                running.serve(Principal::node(from.node), request, send);
            }
            Payload::Response(response) => links.calls.complete(response),
            Payload::Request(_) | Payload::Overloaded => {}
        }
    }

    fn serve(&self, client: u64, frame: Frame) {
        let (Some(running), outbox) = (self.running(), self.links.start.outbox.clone()) else { return };
        let Some(hop) = Hop::decode(client) else {
            let from = Principal { is_client: true, is_admin: true, ..Principal::default() };
            return running.serve(from, frame, move |response| outbox.answer(client, response));
        };
        if hop.kind == HopKind::Request {
            let back = hop.reverse(HopKind::Response).encode();
            let respond = move |response| outbox.answer(back, open_frame(response));
            return running.service.gateway.serve_region(NAMES[hop.from.0], frame, respond);
        }
        let call = self.links.remote_calls.borrow_mut().remove(&frame.header.request_id);
        let _ = call.filter(|_| hop.kind == HopKind::Response).map(|call| call.send(frame));
    }

    fn execute(&self, _: Command) {
        unreachable!("the operator of regions sends requests");
    }

    fn stopped(&self) -> Option<String> {
        None
    }

    fn catalogue(&self) -> Option<Catalogue> {
        None
    }

    fn hosted(&self) -> Option<Vec<HostedReplica>> {
        None
    }

    fn replicas(&self) -> Vec<ReplicaState> {
        Vec::new()
    }
}

impl Outbox for Links {
    fn send(&self, to: ShardAddr, message: CoreMessage) {
        self.framed.send(TableId::CATALOGUE, to, message);
    }
}

impl Transport for Links {
    fn request<'a>(&'a self, to: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(self.calls.exchange(to, self.calls.encode(request)))
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        Box::pin(async move {
            let hello = hello(cluster_id(self.region), self.start.node.incarnation);
            let welcome = self.calls.exchange(to, self.calls.encode(&encoder(&hello))).await?;
            accept_welcome(&welcome, to, &self.nodes).expect("all nodes run one version");
            Ok(())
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

impl RegionLink for Links {
    fn request<'a>(
        &'a self,
        peer: &'a PeerRegion,
        address: &'a str,
        _: TrafficClass,
        request: Encoder<'a>,
    ) -> LinkReply<'a> {
        Box::pin(async move {
            let region = NAMES.iter().position(|name| *name == peer.name).expect("a simulated region");
            let to = (region, address.parse().expect("an address is a node's index"));
            let hop = Hop { kind: HopKind::Request, from: (self.region, self.start.place.node), to };
            let (request, (sender, response)) = (self.calls.encode(request), oneshot::channel());
            self.remote_calls.borrow_mut().insert(request.header.request_id, sender);
            self.start.outbox.answer(hop.encode(), request);
            let response = self.start.runtime.within(WAN_TIMEOUT, response).await.and_then(Result::ok);
            response.ok_or_else(|| RegionError::Unreachable("connection lost".to_owned()))
        })
    }
}
