//! Replication messages between cores, with faults and counters.

use super::{TestPartition, TestShard, core_at};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{Random, TestRuntime};
use evenkeel_model::{ShardAddr, TableId};
use evenkeel_partition::{Body, CoreMessage, GroupMessage, Outbox};
use evenkeel_paxos::Message;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Given sender, receiver and message, returns an extra delay, or `None` to lose the message.
pub type Shaper = Box<dyn Fn(usize, usize, &GroupMessage) -> Option<Duration>>;

#[derive(Clone, Copy)]
pub enum Delivery {
    /// For groups of one member.
    Never,
    After(Duration),
    /// After this delay, if [`Network::connects`] both ends then. So a crash loses what the core has just sent.
    IfConnected(Duration),
    /// After a random delay, so messages overtake each other.
    Jittered,
}

#[derive(Default)]
pub struct Network {
    random_state: Cell<u64>,
    pub(super) shards: RefCell<BTreeMap<ShardAddr, Rc<TestShard>>>,
    /// One message in this many is lost, and one is repeated; none if 0.
    pub faults: Cell<u64>,
    /// How long a core takes for each message; it handles them one after another.
    pub work: Cell<Duration>,
    /// Until when each core is busy with what has been sent to it.
    busy_until_ns: RefCell<BTreeMap<ShardAddr, u64>>,
    /// Links that carry nothing, by sender and receiver.
    pub(super) cut: RefCell<BTreeSet<(ShardAddr, ShardAddr)>>,
    /// The node that [`Network::connects`] to no other.
    pub cut_off: Cell<Option<u32>>,
    /// The node that receives no group messages but still exchanges heartbeats.
    pub uninformed: Cell<Option<u32>>,
    /// Messages that carried a piece of a snapshot, and the slots of these snapshots.
    pub snapshots: Cell<u64>,
    pub bases: RefCell<BTreeSet<u64>>,
    /// Messages that carried entries to be accepted, and those that acknowledged entries.
    pub accepts: Cell<u64>,
    pub acknowledgements: Cell<u64>,
    /// Links that their sender has used and not released since, by sender and receiver.
    pub links: RefCell<BTreeSet<(usize, usize)>>,
    /// Commit notices.
    pub notices: Cell<u64>,
    /// The backlog that every link reports.
    pub backlog: Cell<Duration>,
    /// The one core whose WAL version the links report.
    pub wal_version: Cell<Option<(ShardAddr, u16)>>,
    pub shaper: RefCell<Option<Shaper>>,
}

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network { random_state: Cell::new(seed), ..Network::default() }
    }

    pub fn shard(&self, at: ShardAddr) -> Option<Rc<TestShard>> {
        self.shards.borrow().get(&at).cloned()
    }

    /// All replicas on running cores, each with its core.
    pub fn replicas(&self) -> Vec<(usize, Rc<TestPartition>)> {
        let shards = self.shards.borrow();
        let all = shards.iter().map(|(&at, shard)| (core_at(at), shard.partitions()));
        all.flat_map(|(core, here)| here.into_iter().map(move |one| (core, one))).collect()
    }

    /// Whether both ends are up and neither is cut off from the other.
    pub fn connects(&self, from: ShardAddr, to: ShardAddr) -> bool {
        let is_cut_off = |end: ShardAddr| from.node != to.node && self.cut_off.get() == Some(end.node.0);
        [from, to].into_iter().all(|end| self.shard(end).is_some() && !is_cut_off(end))
    }

    pub fn draw_below(&self, end: u64) -> u64 {
        let mut random = Random(self.random_state.get());
        let drawn = random.below(end);
        self.random_state.set(random.0);
        drawn
    }

    pub fn draw_fault(&self) -> bool {
        self.faults.get() > 0 && self.draw_below(self.faults.get()) == 0
    }

    /// How long it takes from now until a core has dealt with a message that arrives after `delay`.
    fn handled_after(&self, to: ShardAddr, now_ns: u64, delay: Duration) -> Duration {
        if self.work.get().is_zero() {
            return delay;
        }
        let mut all = self.busy_until_ns.borrow_mut();
        let busy = all.entry(to).or_default();
        *busy = (now_ns + delay.as_nanos() as u64).max(*busy) + self.work.get().as_nanos() as u64;
        Duration::from_nanos(*busy - now_ns)
    }

    fn count(&self, body: &Body) {
        let counter = match body {
            Body::Piece(piece) if !piece.items.is_empty() => {
                self.bases.borrow_mut().insert(piece.base.slot.0);
                &self.snapshots
            }
            Body::Consensus { message, entries, .. } => match message {
                Message::Accept { .. } if !entries.is_empty() => &self.accepts,
                Message::Accepted { .. } => &self.acknowledgements,
                Message::Commit { .. } => &self.notices,
                _ => return,
            },
            _ => return,
        };
        counter.update(|count| count + 1);
    }
}

/// One core's end of the network.
#[derive(Clone)]
pub struct Link {
    /// Outlives the core, as a message in flight does.
    pub runtime: TestRuntime,
    pub network: Rc<Network>,
    pub from: ShardAddr,
    pub(super) delivery: Delivery,
}

impl Outbox for Link {
    fn release(&self, to: ShardAddr) {
        self.network.links.borrow_mut().remove(&(core_at(self.from), core_at(to)));
    }

    fn backlog(&self, _: ShardAddr, _: TableId) -> Duration {
        self.network.backlog.get()
    }

    fn wal_version(&self, of: ShardAddr) -> Option<u16> {
        let (core, version) = self.network.wal_version.get()?;
        (core == of).then_some(version)
    }

    fn send(&self, to: ShardAddr, message: CoreMessage) {
        let (network, from) = (&self.network, self.from);
        let (least, jitter_us) = match self.delivery {
            Delivery::Never => return,
            Delivery::After(delay) | Delivery::IfConnected(delay) => (delay, None),
            Delivery::Jittered if network.faults.get() > 0 => (Duration::from_micros(20), Some(3000)),
            Delivery::Jittered => (Duration::from_micros(20), Some(100)),
        };
        network.links.borrow_mut().insert((core_at(from), core_at(to)));
        if let CoreMessage::Group(message) = &message {
            network.count(&message.body);
        }
        if network.cut.borrow().contains(&(from, to)) || network.draw_fault() {
            return;
        }
        let extra = match (&message, &*network.shaper.borrow()) {
            (CoreMessage::Group(_), _) if network.uninformed.get() == Some(to.node.0) => None,
            (CoreMessage::Group(message), Some(shaper)) => shaper(core_at(from), core_at(to), message),
            _ => Some(Duration::ZERO),
        };
        let Some(extra) = extra else { return };
        for message in std::iter::repeat_n(message, if network.draw_fault() { 2 } else { 1 }) {
            let jitter = Duration::from_micros(jitter_us.map_or(0, |end| network.draw_below(end)));
            let delay = network.handled_after(to, self.runtime.now_ns(), least + jitter + extra);
            let Link { runtime, network, delivery, .. } = self.clone();
            let due_ns = runtime.now_ns() + delay.as_nanos() as u64;
            self.runtime.spawn(async move {
                // Without a timer of its own, an overdue message would overtake those that are in order before it.
                let least_ns = u64::from(!network.work.get().is_zero());
                runtime
                    .sleep(Duration::from_nanos(due_ns.saturating_sub(runtime.now_ns()).max(least_ns)))
                    .await;
                let is_lost = network.cut.borrow().contains(&(from, to))
                    || matches!(delivery, Delivery::IfConnected(_)) && !network.connects(from, to);
                if let Some(shard) = network.shard(to).filter(|_| !is_lost) {
                    shard.receive(from, message);
                }
            });
        }
    }
}
