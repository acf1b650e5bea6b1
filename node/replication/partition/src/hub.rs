//! State shared by a core's groups: lease heartbeats, settings, timers and the outbox.
//!
//! It knows groups only by id.

pub(crate) mod clocks;
pub(crate) mod conditions;
mod confirmations;
pub(crate) mod elections;
pub(crate) mod failure_detector;
pub(crate) mod full_disks;
pub(crate) mod leader_changes;
mod peers;
pub(crate) mod registry;
mod slow_drives;
pub(crate) mod steps;
pub(crate) mod suspects;
pub(crate) mod timer_queue;
mod timers;
pub(crate) mod waits;
pub(crate) mod witness;
pub(crate) mod work_queue;

use crate::health::Health;
use crate::hub::leader_changes::LeaderChanges;
use crate::hub::registry::{GroupRegistry, common};
use crate::hub::witness::Witness;
use crate::hub::work_queue::WorkQueue;
use crate::message::{CoreMessage, Outbox};
use crate::replication::LogReads;
use crate::replication::parking::ParkedBytes;
use crate::scrub::ScrubResults;
use crate::snapshot::limits::{TransferPacer, Transfers};
use crate::split::lineage::Lineage;
use crate::transactions::absent_keys::AbsentKeys;
use evenkeel_host::{Histogram, Runtime, Semaphore};
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_paxos::Time;
pub use peers::CoreConfig;
use peers::Peers;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use timers::Timers;

/// The outbox of a core without peers, whose groups have one member each.
struct NullOutbox;

impl Outbox for NullOutbox {
    fn send(&self, _to: ShardAddr, _message: CoreMessage) {}
}

/// State shared by the groups of a core.
pub(crate) struct Hub<R> {
    pub runtime: R,
    pub config: CoreConfig,
    /// The core's groups, indexed by status.
    pub registry: Rc<RefCell<GroupRegistry>>,
    pub peers: Peers<R>,
    pub timers: Rc<Timers>,
    pub parked: ParkedBytes,
    pub scrub: ScrubResults,
    pub transfers: Transfers,
    /// Groups with a chosen slot that followers may not know yet. Idle groups cost nothing.
    pub announcing: RefCell<BTreeSet<PartitionId>>,
    pub lineage: RefCell<Lineage>,
    /// Locally led groups with background work.
    pub work_queue: WorkQueue,
    pub absent_keys: RefCell<AbsentKeys>,
    /// The tables that must not grow.
    pub tables_over_quota: RefCell<BTreeSet<evenkeel_model::TableId>>,
    /// The number of item requests to all partitions.
    pub requests: Cell<u64>,
    /// When the core proposed its latest entry.
    pub proposed_ns: Cell<u64>,
    /// Latencies of writes, from proposal until chosen.
    pub commit_latency: Histogram,
    pub leader_changes: RefCell<LeaderChanges>,
    /// The rate limit of snapshot transfers.
    pub pacer: TransferPacer,
    /// The queue of WAL reads for lagging members.
    pub log_reads: LogReads,
    /// Problems that operators must see.
    pub health: Rc<Health>,
    pub clock: crate::ClusterClock,
    pub waits: Rc<waits::Waits>,
    pub vectors: Rc<crate::VectorLoad>,
    /// The queue of costly steps.
    steps: Semaphore,
}

impl<R: Runtime> Hub<R> {
    /// `incarnation` counts the core's starts from 1; `unclean` if it may have granted a lease before.
    pub fn new(runtime: R, config: CoreConfig, incarnation: u32, unclean: bool, witness: Witness) -> Hub<R> {
        let timers = Rc::new(Timers::new());
        let registry = Rc::default();
        let shared = (timers.clone(), Rc::clone(&registry));
        Hub {
            peers: Peers::new(runtime.clone(), config.clone(), shared, (incarnation, unclean), witness),
            timers,
            parked: ParkedBytes::default(),
            tables_over_quota: RefCell::default(),
            transfers: Transfers::default(),
            scrub: ScrubResults::default(),
            pacer: TransferPacer::default(),
            log_reads: LogReads::default(),
            health: Health::new(runtime.clone()),
            clock: Default::default(),
            waits: Rc::default(),
            vectors: Rc::default(),
            steps: Semaphore::new(1),
            runtime,
            config,
            registry,
            announcing: RefCell::default(),
            lineage: RefCell::default(),
            work_queue: WorkQueue::default(),
            absent_keys: RefCell::default(),
            requests: Cell::new(0),
            proposed_ns: Cell::new(0),
            commit_latency: Histogram::default(),
            leader_changes: RefCell::default(),
        }
    }

    pub fn now(&self) -> Time {
        Time(self.runtime.now_ns())
    }

    /// The cluster time, in nanoseconds since the Unix epoch.
    pub fn wall_ns(&self) -> u64 {
        self.clock.now_ns(&self.runtime)
    }

    /// Adds a group's chosen slot to the next heartbeats.
    pub fn announce(&self, id: PartitionId) {
        self.announcing.borrow_mut().insert(id);
    }

    /// Stops announcing a group's chosen slot.
    pub fn announced(&self, id: PartitionId) {
        self.announcing.borrow_mut().remove(&id);
    }

    /// The groups with something to announce, in order.
    pub fn announcing(&self) -> Vec<PartitionId> {
        self.announcing.borrow().iter().copied().collect()
    }

    /// Those that may have something to announce to another core.
    pub fn announcing_to(&self, core: usize) -> Vec<PartitionId> {
        common(&self.announcing.borrow(), self.registry.borrow().shared(core)).collect()
    }
}
