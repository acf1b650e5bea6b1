//! Hosts the real service on a simulated core, as `node/server` does on a real one.

use super::message_tap::{Envelope, ObservedOutbox};
use super::metadata::DedicatedServer;
use super::observers::refusal_code;
use super::throughput::Throughput;
use super::transport::{Calls, Connections, ShardTransport, open_frame};
use super::{Local, LocalEngine, LocalShard, RETRY};
use crate::archives::{Archive, CLUSTER};
use crate::cluster::{Outbox, Shape, Start, Throttle};
use crate::links::FramedLinks;
use crate::names::{address, addresses, catalogue_replicas, partition_number, place};
use crate::tables::Feed;
use bytes::Bytes;
use evenkeel_control::Nodes;
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{NodeId, PartitionId, ShardAddr};
use evenkeel_node_service::archive::{self, Attachment, ShardArchive};
use evenkeel_node_service::{
    Channel, Halt, Identity, Principal, Relay, Service, Session, Settings, bootstrap_catalogue,
};
use evenkeel_partition::Shard;
use evenkeel_storage::{PendingTreeSplit, Recovery};
use evenkeel_wire::{Frame, FrameHeader, Kind, Message, RefusalCode};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// What a shard with a large disk reports that it may still store.
const FREE_BYTES: u64 = 32 << 20;

/// A core that has opened its disk.
pub struct Node {
    pub service: Rc<Service<MemoryDisk, TestRuntime>>,
    pub shard: Rc<LocalShard>,
    pub engine: LocalEngine,
    pub runtime: TestRuntime,
    pub outbox: Outbox<Envelope>,
    pub start: Start<Envelope>,
    pub calls: Rc<Calls>,
    pub links: Rc<FramedLinks>,
    /// The dedicated metadata server that runs beside this core, if any.
    pub dedicated: RefCell<Option<DedicatedServer>>,
    /// Partitions that were split before the restart, and whose pages are still shared.
    pub unsplit: RefCell<Vec<PendingTreeSplit>>,
    /// The feeds whose state this core has requested.
    pub awaited: RefCell<BTreeSet<PartitionId>>,
    pub throughput: RefCell<Throughput>,
}

/// The settings of all nodes. `server` is the node that serves metadata in addition to the dedicated server.
pub fn settings(shape: &Shape, server: Option<NodeId>) -> Settings {
    let listed =
        server.map(|node| address(shape, node)).map(|node| format!("{}:{}", node.host, node.port_base));
    Settings {
        // Much shorter than the default, so that it happens.
        replace_after_seconds: 3,
        ttl_deletes_per_second: 1_000,
        // Slow enough for faults to hit a backfill.
        index_backfill_bytes_per_second: 4 * 1024,
        partition_bytes_max: u64::MAX,
        verify_bytes_per_second: 4 << 20,
        throttle: true,
        partition_units: if let Throttle::Partition(units) = shape.throttle { units } else { 100_000 },
        metadata: listed.into_iter().chain(["dedicated:7000".to_owned()]).collect(),
        ..Settings::default()
    }
}

/// Does a service's background work. All kinds of runs call this, so that it is compiled once.
/// `free_bytes` reports the space on a disk that can fill.
pub async fn run_service(
    service: &Rc<Service<MemoryDisk, TestRuntime>>,
    free_bytes: &dyn Fn() -> Option<u64>,
) -> Halt {
    let available_bytes =
        || free_bytes().map_or(FREE_BYTES, |free| service.context.shard.available_bytes(free));
    service.run(available_bytes, async |_| {}).await
}

/// Connects a core to the object store. In `node/server` one thread does this for all cores.
fn connect(archive: &Archive, runtime: &TestRuntime) -> archive::Archive {
    let attachment = Arc::new(Attachment::new(CLUSTER, false, false, || Ok(())));
    let (attaching, store, clock) =
        (attachment.clone(), archive.store().with(runtime.clone()), runtime.clone());
    runtime.spawn(async move { attaching.run(store, clock).await });
    archive::Archive {
        cluster: CLUSTER,
        store_proxy: archive.store_proxy(runtime),
        every: archive.interval(),
        // So little that records have to be read from disk again.
        kept_bytes: 64 * 1024,
        fresh_bytes: 16 * 1024,
        attachment,
    }
}

impl Node {
    /// Opens the shard and starts its service.
    pub async fn start(
        start: Start<Envelope>,
        own: ShardAddr,
        engine: LocalEngine,
        recovery: Recovery,
    ) -> Rc<Node> {
        let (runtime, outbox) = (start.runtime.clone(), start.outbox.clone());
        let archive = start.archive.as_ref().map(|archive| connect(archive, &runtime));
        let archive = ShardArchive::new(archive, start.node.settings.clone(), &engine, runtime.clone());
        let links = FramedLinks::new(own, &start);
        let round_trip =
            (0..start.shape.nodes).filter_map(|other| start.shape.round_trip(start.place.node, other)).max();
        let mut config = super::core_config(
            own,
            ObservedOutbox {
                from: own,
                outbox: outbox.clone(),
                links: links.clone(),
                is_old: start.is_old,
                round_trip,
            },
        );
        config.trusts_lease = !start.shape.hides_pauses;
        config.epoch = start.epoch;
        if start.shape.link_bytes_per_second.is_some() {
            // As in production, a follower may lag by seconds without needing a snapshot.
            config.tail_bytes_max = 4 << 20;
        }
        config.verifier = archive.verifier();
        let shard = Shard::open(engine.clone(), runtime.clone(), config, &recovery);
        let shard = Rc::new(shard.expect("what was written can be read"));
        let initial_members = catalogue_replicas(&start.incarnations);
        let holders = initial_members.iter().map(|member| member.place).collect();
        let mut configured = addresses(&start.shape, &start.incarnations);
        configured.iter_mut().zip(&start.shards).for_each(|(node, &shards)| node.shards = shards);
        let nodes = Rc::new(Nodes::new(configured, holders));
        let former = start.incarnations[start.place.node].checked_sub(1);
        let identity = Identity {
            cluster: CLUSTER,
            place: own,
            store: own.node.0.into(),
            replaces: former.filter(|_| start.announces).map(|former| place(start.place, former).node),
            nodes: nodes.clone(),
            initial_members,
        };
        // The cluster is bootstrapped once: a member that was removed must not come back. A shard that lost its drive
        // tries again, as if `form` were still set.
        let is_first = start.boot == 1 && former.is_none();
        while is_first && bootstrap_catalogue(&shard, &identity).await.is_err() {
            outbox.note("creation refused");
            runtime.sleep(RETRY).await;
        }
        let node = Rc::new_cyclic(|node| {
            let direct = Connections::new(node.clone(), nodes);
            let relay = Relay::start(&identity, &start.node, direct, runtime.clone());
            let transport = ShardTransport::new(node.clone(), relay, false);
            Node {
                service: Service::start(
                    identity,
                    start.node.clone(),
                    shard.clone(),
                    archive,
                    transport,
                    runtime.clone(),
                ),
                calls: Rc::new(Calls::new(own, runtime.clone(), outbox.clone())),
                links,
                dedicated: RefCell::default(),
                unsplit: RefCell::new(engine.trees().pending_tree_splits()),
                awaited: RefCell::default(),
                throughput: RefCell::default(),
                shard,
                engine,
                runtime,
                outbox,
                start,
            }
        });
        node.serve_metadata(true);
        node.runtime.spawn(Rc::clone(&node).probe_forwarding());
        if is_first && node.start.epoch == 0 {
            node.runtime.spawn(Rc::clone(&node).await_table());
        }
        node
    }

    /// Runs the service's background work.
    pub async fn run(&self) {
        if let Halt::Rejected(reason) = run_service(&self.service, &|| None).await {
            self.outbox.watch().report(format!("the cluster rejects {}: {reason}", self.start.place));
        }
    }

    /// Passes a request to the service, and its response to the checkers and to `send`.
    pub fn serve(self: &Rc<Self>, from: Principal, frame: Frame, send: Box<dyn FnOnce(Frame)>) {
        let is_look_up = from.is_client && frame.header.kind == Kind::LookUps as u16;
        let (observe, outbox) = (self.observe_arrival(&frame), self.outbox.clone());
        let respond = move |response| {
            let response = open_frame(response);
            observe.into_iter().for_each(|observe| observe(&response));
            match refusal_code(&response) {
                Some(RefusalCode::Forgotten) => outbox.note("forgotten outcome"),
                Some(RefusalCode::KeyRangeThroughput) => outbox.note("partition throttled"),
                Some(RefusalCode::TableThroughput) => outbox.note("table throttled"),
                _ => {}
            }
            send(response);
        };
        let channel: Rc<dyn Channel> =
            Rc::new(Exchange(Session::established(from), Cell::new(Some(respond))));
        match &*self.dedicated.borrow() {
            Some(server) if is_look_up => server.service.serve(&channel, &mut std::iter::once(frame)),
            _ => self.service.serve(&channel, &mut std::iter::once(frame)),
        }
    }

    /// Sends a request to this core's own service.
    pub async fn request(&self, message: &impl Message) -> Frame {
        self.service
            .context
            .call_shard(self.service.context.identity.place, message)
            .await
            .expect("a local request is never lost")
    }

    /// The replica of a partition on this core, of any generation.
    pub fn local(&self, id: PartitionId) -> Option<Rc<Local>> {
        self.shard.partitions().into_iter().find(|partition| partition.row().id == id)
    }

    /// What partitions here say of their feeds.
    pub fn feeds(&self) -> Vec<Feed> {
        let feed = |partition: Rc<Local>| {
            let report = partition.changelog().feed_report().ok()??;
            let is_filling = report.sent.iter().any(|(_, _, is_filled)| !is_filled);
            let is_through = !is_filling && report.sent.iter().all(|(_, upto, _)| *upto >= report.end);
            let partition = partition_number(partition.row().id);
            Some(Feed { partition, name: report.feed, is_through, is_filling })
        };
        self.shard.partitions().into_iter().filter_map(feed).collect()
    }
}

/// The channel of a single request.
pub struct Exchange<F>(pub Session, pub Cell<Option<F>>);

impl<F: FnOnce(Bytes)> Channel for Exchange<F> {
    fn session(&self) -> &Session {
        &self.0
    }

    fn send(&self, _request: &FrameHeader, response: Bytes) {
        self.1.take().expect("a request gets one response")(response);
    }
}
