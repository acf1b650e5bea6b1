//! Assembles a shard's service from its components, and shuts it down.

use crate::access::directory::DirectoryCache;
use crate::admission::Admission;
use crate::archive::ShardArchive;
use crate::audit::Auditor;
use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::detours::Detours;
use crate::forwarded_calls::CallRelay;
use crate::gateway::Gateway;
use crate::handlers::items::Items;
use crate::handlers::region_feed::RegionFeed;
use crate::heartbeat::Heartbeats;
use crate::identity::Identity;
use crate::limits::{DRAIN_TIMEOUT, HAND_OVER_TIMEOUT};
use crate::map_server::MapServer;
use crate::node_state::NodeState;
use crate::quota_server::QuotaServer;
use crate::requests::RequestCounts;
use crate::rpc::regions::RegionRouter;
use crate::rpc::{GlobalTableClient, MemberClient, RegionClient};
use crate::samples::SampleStore;
use crate::slowness::SlownessDetector;
use crate::transport::Transport;
use evenkeel_changes::Counts;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_partition::{CoreMessage, Shard};
use evenkeel_regions::Replicator;
use std::rc::{Rc, Weak};
use std::time::Duration;
/// Polling interval during shutdown.
const DRAIN_POLL: Duration = Duration::from_millis(1);

/// One shard's components. It only dispatches requests to them, and starts and stops them.
pub struct Service<D: Disk, R: Runtime> {
    pub context: Rc<ShardContext<D, R>>,
    pub control: Rc<ControlHost<D, R>>,
    pub admission: Rc<Admission<D, R>>,
    pub auditor: Rc<Auditor<D, R>>,
    /// Calls between regions.
    pub gateway: Rc<Gateway<D, R>>,
    /// Route look-ups.
    pub maps: Rc<MapServer<D, R>>,
    pub heartbeats: Heartbeats<D, R>,
    pub samples: SampleStore<D, R>,
    /// Counters of the index, TTL and transaction workers.
    pub changes: Rc<Counts>,
    /// Replicates global tables to other regions.
    pub replicator: Rc<Replicator<D, R>>,
    pub(crate) items: Rc<Items<D, R>>,
    pub(crate) quotas: QuotaServer<D, R>,
    pub(crate) detours: Detours<D, R>,
    pub(crate) slowness: SlownessDetector<D, R>,
    pub(crate) forwarded_calls: CallRelay<D, R>,
    pub(crate) region_router: RegionRouter<D, R>,
    pub(crate) region_feed: RegionFeed<D, R>,
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Creates the service of an open shard. It accepts requests at once; [`Service::run`] does the background work.
    pub fn start(
        identity: Identity,
        node: NodeState,
        shard: Rc<Shard<D, R>>,
        archive: ShardArchive<D, R>,
        transport: Rc<dyn Transport>,
        runtime: R,
    ) -> Rc<Self> {
        let archive = Rc::new(archive);
        let members = Rc::new(MemberClient {
            own: identity.place,
            shard: shard.clone(),
            transport: transport.clone(),
            nodes: identity.nodes.clone(),
            archive: archive.clone(),
        });
        let service = Rc::new_cyclic(|this: &Weak<Self>| {
            Self::assemble(Rc::new(ShardContext {
                directory: DirectoryCache::new(&node.directory),
                counts: RequestCounts::default(),
                tasks: Rc::default(),
                dispatcher: this.clone(),
                identity,
                node,
                shard,
                archive,
                members,
                runtime,
                transport,
            }))
        });
        service.context.runtime.spawn(Rc::clone(&service.items).complete_writes());
        service.control.start();
        service
    }

    fn assemble(context: Rc<ShardContext<D, R>>) -> Self {
        let gateway = Rc::new(Gateway::new(context.clone()));
        let settings = &context.node.settings;
        let regions = GlobalTableClient { gateway: Rc::downgrade(&gateway), settings: settings.clone() };
        let control = Rc::new(ControlHost::new(context.clone(), Rc::new(regions)));
        let admission = Rc::new(Admission::new(context.clone()));
        let maps = Rc::new(MapServer::new(context.clone()));
        let regions = RegionClient(Rc::downgrade(&gateway), settings.clone());
        let replicator = Rc::new(Replicator::new(context.runtime.clone(), Box::new(regions)));
        Service {
            auditor: Rc::new(Auditor::new(context.clone(), control.clone())),
            heartbeats: Heartbeats::new(context.clone(), control.clone()),
            samples: SampleStore::new(context.clone()),
            changes: Rc::default(),
            items: Rc::new(Items::new(context.clone(), admission.clone())),
            quotas: QuotaServer::new(context.clone(), maps.clone()),
            detours: Detours::new(context.clone()),
            slowness: SlownessDetector::new(context.clone(), admission.clone(), maps.clone()),
            forwarded_calls: CallRelay::new(context.clone(), gateway.clone()),
            region_router: RegionRouter::new(context.clone()),
            region_feed: RegionFeed::new(context.clone(), admission.clone(), replicator.clone()),
            context,
            control,
            admission,
            gateway,
            maps,
            replicator,
        }
    }

    /// Handles a replication message from another shard.
    #[inline]
    pub fn receive(&self, from: ShardAddr, message: CoreMessage) {
        if matches!(message, CoreMessage::Group(_)) {
            // Replicating the writes of other leaders loads this core too.
            self.admission.meters.watch.wake();
        }
        self.context.shard.receive(from, message);
    }

    /// Transfers this shard's leaderships before a shutdown, so that clients need not wait for elections.
    pub async fn transfer_leaderships(&self) {
        if self.context.shard.failure().is_some() {
            return;
        }
        self.poll_until(HAND_OVER_TIMEOUT, || self.context.shard.hand_over() == 0).await;
        // Lets the requests that this shard accepted as leader respond or redirect.
        self.context.runtime.sleep(DRAIN_POLL).await;
    }

    /// Rejects new requests and waits for running tasks, which would keep the shard's files open and locked.
    pub async fn drain(&self) {
        self.context.shard.close();
        let control = self.control.current();
        if let Some(control) = &control {
            control.close();
        }
        self.control.reconfigurator.close();
        self.maps.close();
        self.gateway.close();
        self.context.archive.close();
        let is_idle = || {
            self.context.counts.in_flight() == 0
                && Rc::strong_count(&self.context.tasks) == 1
                && self.context.archive.is_over()
                && self.control.reconfigurator.is_idle()
                && control.as_ref().is_none_or(|control| control.is_idle())
        };
        self.poll_until(DRAIN_TIMEOUT, is_idle).await;
        self.items.pending_writes.close();
    }

    async fn poll_until(&self, timeout: Duration, is_done: impl Fn() -> bool) {
        let mut waited = Duration::ZERO;
        while !is_done() && waited < timeout {
            self.context.runtime.sleep(DRAIN_POLL).await;
            waited += DRAIN_POLL;
        }
    }
}
