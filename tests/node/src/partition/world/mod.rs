//! One group with a replica per core, on in-memory disks, a simulated network and virtual time.
//!
//! The network delays, drops and duplicates messages, and can be partitioned. Disk writes complete in any order when
//! nothing else is ready. A crashed core loses its tasks and in-flight writes.

mod requests;
mod tables;

use crate::harness::small_engine;
pub use crate::harness::{GENERATION, TestPartition, TestShard, descriptor, item, place};
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime};
use evenkeel_host::{BLOCK_BYTES, FileId, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::compact::Item;
use evenkeel_model::{
    AttributeValue, PartitionId, ReplicaDescriptor, ShardAddr, TableId, Timestamp, encode_item,
};
use evenkeel_partition::{
    Body, CoreConfig, CoreMessage, GroupMessage, Outbox, RangeRequest, Shard, Verifier,
};
use evenkeel_paxos::{Member, MemberId, Message, ReplicaRole};
use evenkeel_storage::tree::page::PAGE_MAGIC;
use evenkeel_storage::wal::frame::{self, FrameHeader};
use evenkeel_storage::{Engine, EngineConfig, OpenError};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

pub use evenkeel_host::memory::seeds;
pub use requests::*;
pub use tables::*;

pub const ID: PartitionId = PartitionId(7);
/// Interval between consistency points of a group that receives writes.
pub const MARK_INTERVAL: Duration = Duration::from_secs(4);

/// Keys and stored items.
pub type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// Given sender, receiver and message, returns an extra delay, or `None` to lose the message.
pub type Shaper = Box<dyn Fn(usize, usize, &GroupMessage) -> Option<Duration>>;
/// Changes the configuration of a core.
pub type Tuning = fn(&mut EngineConfig, &mut CoreConfig);

/// Network faults and message counters.
pub struct Network {
    runtime: TestRuntime,
    random: RefCell<Random>,
    shards: RefCell<Vec<Option<Rc<TestShard>>>>,
    /// One message in this many is lost, and one is repeated; none if 0.
    pub faults: Cell<u64>,
    /// How long a core takes for each message; it handles them one after another.
    pub work: Cell<Duration>,
    /// Until when each core is busy with what has been sent to it.
    busy_until_ns: RefCell<[u64; 4]>,
    /// Links that carry nothing, by sender and receiver.
    cut: RefCell<BTreeSet<(usize, usize)>>,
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
    /// A core running a release without split support.
    pub old: Cell<Option<usize>>,
    /// A core that has not adopted WAL version 5.
    pub before_version_5: Cell<Option<usize>>,
    /// Whether each core takes the others for a release without packed rows.
    pub lacks_packed_rows: Cell<bool>,
    /// For each core, whether the others take it for a release without compact items. A leader that has chosen them
    /// keeps them for its term, so set this before the first write.
    pub lacks_compact_items: Cell<[bool; 4]>,
    pub shaper: RefCell<Option<Shaper>>,
}

impl Network {
    /// The member on a core, if that is up.
    pub fn serving(&self, core: usize) -> Option<Rc<TestPartition>> {
        let shard = self.shards.borrow()[core].clone()?;
        shard.serving(ID, GENERATION)
    }

    /// How long it takes from now until a core has dealt with a message that arrives after `delay`.
    fn handled_after(&self, to: usize, delay: Duration) -> Duration {
        let (now_ns, busy) = (self.runtime.now_ns(), &mut self.busy_until_ns.borrow_mut()[to]);
        let arrives_ns = now_ns + delay.as_nanos() as u64;
        if self.work.get().is_zero() {
            return delay;
        }
        *busy = arrives_ns.max(*busy) + self.work.get().as_nanos() as u64;
        Duration::from_nanos(*busy - now_ns)
    }
}

/// One core's outbox.
struct Link {
    network: Rc<Network>,
    from: usize,
}

impl Outbox for Link {
    fn release(&self, to: ShardAddr) {
        self.network.links.borrow_mut().remove(&(self.from, to.node.0 as usize - 1));
    }

    fn reads_splits(&self, to: ShardAddr) -> bool {
        self.network.old.get().is_none_or(|old| place(old) != to)
    }

    fn reads_deltas(&self, to: ShardAddr) -> bool {
        self.reads_splits(to) && self.network.before_version_5.get().is_none_or(|old| place(old) != to)
    }

    fn reads_room(&self, to: ShardAddr) -> bool {
        self.reads_splits(to)
    }

    fn lacks_packed_rows(&self, _: ShardAddr) -> bool {
        self.network.lacks_packed_rows.get()
    }

    fn reads_compact_items(&self, to: ShardAddr) -> bool {
        !self.lacks_compact_items(to)
    }

    fn lacks_compact_items(&self, to: ShardAddr) -> bool {
        self.network.lacks_compact_items.get()[to.node.0 as usize - 1]
    }

    fn reads_features(&self, to: ShardAddr) -> bool {
        self.reads_splits(to)
    }

    fn send(&self, to: ShardAddr, message: CoreMessage) {
        let (network, from, to) = (self.network.clone(), self.from, to.node.0 as usize - 1);
        network.links.borrow_mut().insert((from, to));
        let faults = network.faults.get();
        let mut random = network.random.borrow_mut();
        match &message {
            CoreMessage::Group(GroupMessage { body: Body::Piece(piece), .. }) if !piece.items.is_empty() => {
                network.bases.borrow_mut().insert(piece.base.slot.0);
                network.snapshots.set(network.snapshots.get() + 1);
            }
            CoreMessage::Group(GroupMessage {
                body: Body::Consensus { message: Message::Accepted { .. }, .. },
                ..
            }) => network.acknowledgements.set(network.acknowledgements.get() + 1),
            CoreMessage::Group(GroupMessage {
                body: Body::Consensus { message: Message::Commit { .. }, .. },
                ..
            }) => network.notices.set(network.notices.get() + 1),
            CoreMessage::Group(GroupMessage {
                body: Body::Consensus { message: Message::Accept { .. }, entries, .. },
                ..
            }) if !entries.is_empty() => network.accepts.set(network.accepts.get() + 1),
            _ => {}
        }
        if network.cut.borrow().contains(&(from, to)) || faults > 0 && random.once_in(faults) {
            return;
        }
        let extra = match (&message, &*network.shaper.borrow()) {
            (CoreMessage::Group(message), Some(shaper)) => shaper(from, to, message),
            _ => Some(Duration::ZERO),
        };
        let Some(extra) = extra else { return };
        let copies = if faults > 0 && random.once_in(faults) { 2 } else { 1 };
        for message in std::iter::repeat_n(message, copies) {
            let delay = Duration::from_micros(20 + random.below(if faults > 0 { 3000 } else { 100 }));
            let delay = network.handled_after(to, delay + extra);
            let network = network.clone();
            self.network.runtime.spawn(async move {
                network.runtime.sleep(delay).await;
                let shard = network.shards.borrow().get(to).cloned().flatten();
                if let Some(shard) = shard.filter(|_| !network.cut.borrow().contains(&(from, to))) {
                    shard.receive(place(from), message);
                }
            });
        }
    }
}

/// How the engines of all cores are set up.
pub fn engine_config(core: usize) -> EngineConfig {
    small_engine(place(core), 64 << 20)
}

pub struct World {
    pub runtime: TestRuntime,
    pub random: Random,
    pub network: Rc<Network>,
    pub disks: Vec<MemoryDisk>,
    pub engines: Vec<Option<Engine<MemoryDisk, TestRuntime>>>,
    /// The runtimes of the running cores.
    runtimes: Vec<Option<TestRuntime>>,
    tail_bytes_max: u64,
    /// No time passes while a disk has anything to do.
    pub instant_disks: bool,
    verifier: Option<Rc<dyn Verifier>>,
    tuning: Tuning,
}

impl Drop for World {
    /// Breaks the reference cycle between tasks and cores, which also holds the disks.
    fn drop(&mut self) {
        self.network.shards.borrow_mut().iter_mut().for_each(|shard| *shard = None);
        self.engines.clear();
        self.runtime.stop();
    }
}

impl World {
    /// A group of three, on three cores, and a spare core that a member may move to.
    pub fn new(seed: u64, tail_bytes_max: u64) -> World {
        World::with_verifier(seed, tail_bytes_max, None)
    }

    /// The same, with a verifier.
    pub fn with_verifier(seed: u64, tail_bytes_max: u64, verifier: Option<Rc<dyn Verifier>>) -> World {
        World::tuned(seed, tail_bytes_max, verifier, |_, _| ())
    }

    /// The same, with other limits.
    pub fn tuned(
        seed: u64,
        tail_bytes_max: u64,
        verifier: Option<Rc<dyn Verifier>>,
        tuning: Tuning,
    ) -> World {
        println!("seed={seed}");
        let runtime = TestRuntime::new(seed);
        let network = Rc::new(Network {
            runtime: runtime.clone(),
            random: RefCell::new(Random(seed ^ 1)),
            shards: RefCell::new(vec![None; 4]),
            faults: Cell::new(0),
            work: Cell::default(),
            busy_until_ns: RefCell::default(),
            cut: RefCell::default(),
            snapshots: Cell::new(0),
            bases: RefCell::default(),
            accepts: Cell::new(0),
            acknowledgements: Cell::new(0),
            links: RefCell::default(),
            notices: Cell::new(0),
            old: Cell::default(),
            before_version_5: Cell::default(),
            lacks_packed_rows: Cell::default(),
            lacks_compact_items: Cell::default(),
            shaper: RefCell::default(),
        });
        let mut world = World {
            runtime,
            random: Random(seed),
            network,
            disks: (0..4).map(|_| MemoryDisk::held()).collect(),
            engines: vec![None; 4],
            runtimes: vec![None; 4],
            tail_bytes_max,
            instant_disks: false,
            verifier,
            tuning,
        };
        for core in 0..3 {
            world.start(core);
            world.create(core, descriptor(core).into());
        }
        world
    }

    /// A group with a log tail of 1 MiB that has elected a leader, and the leader's core.
    #[track_caller]
    pub fn with_leader(seed: u64) -> (World, usize) {
        let mut world = World::new(seed, 1 << 20);
        let leader = world.leader();
        (world, leader)
    }

    /// Creates a member on a core.
    pub fn create(&mut self, core: usize, member: Member) {
        self.create_of(ID, core, member);
    }

    /// Creates a replica of another group with the same initial members.
    pub fn create_of(&mut self, id: PartitionId, core: usize, member: Member) {
        let (shard, initial_members) = (self.shard(core), [descriptor(0), descriptor(1), descriptor(2)]);
        let row = encode_item(&PartitionRow { id, ..row() }.to_attributes());
        self.runtime
            .block_on(&self.disks[core], shard.create_member(id, &row, &initial_members, member))
            .unwrap();
    }

    /// Reserves a member id on a leader.
    pub fn reserve_number(&mut self, leader: usize) -> MemberId {
        let partition = self.partition(leader);
        self.run(Duration::from_secs(5), async move { partition.membership().reserve_number().await })
            .unwrap()
            .unwrap()
    }

    /// Replaces a member and waits until the leader lists the new one.
    #[track_caller]
    pub fn swap(&mut self, leader: usize, remove: MemberId, add: ReplicaDescriptor, max_wait: Duration) {
        self.partition(leader).membership().swap(remove, add).unwrap();
        let joined = |world: &World| {
            world.partition(leader).redirect().members.descriptors().any(|descriptor| descriptor == add)
        };
        assert!(self.until(max_wait, joined), "{}", self.describe(leader));
    }

    /// Starts a core on what its disk holds.
    pub fn start(&mut self, core: usize) {
        let runtime = self.runtime.begin_incarnation();
        self.runtimes[core] = Some(runtime.clone());
        let outbox = Rc::new(Link { network: self.network.clone(), from: core });
        let mut core_config = CoreConfig::new(place(core), outbox);
        (core_config.tail_bytes_max, core_config.piece_bytes) = (self.tail_bytes_max, 64 << 10);
        core_config.read_back_bytes = 0;
        core_config.check_interval_ns = MARK_INTERVAL.as_nanos() as u64;
        core_config.verifier = self.verifier.clone();
        let mut config = engine_config(core);
        (self.tuning)(&mut config, &mut core_config);
        let disk = self.disks[core].clone();
        let opening = Engine::open(disk.clone(), runtime.clone(), config.clone());
        let opened = match self.runtime.block_on(&disk, opening) {
            Err(OpenError::Corrupt { .. }) => {
                let salvaging = Engine::salvage(disk.clone(), runtime.clone(), config);
                self.runtime.block_on(&disk, salvaging)
            }
            opened => opened,
        };
        let (engine, recovery) = opened.unwrap();
        self.engines[core] = Some(engine.clone());
        let shard = Shard::open(engine, runtime, core_config, &recovery).unwrap();
        self.network.shards.borrow_mut()[core] = Some(Rc::new(shard));
    }

    /// Crashes a core. Only some sectors of its in-flight writes persist.
    pub fn crash(&mut self, core: usize) {
        self.runtimes[core].take().into_iter().for_each(|process| process.end_incarnation());
        self.network.shards.borrow_mut()[core] = None;
        self.engines[core] = None;
        let keeps = self.random.below(3);
        let mut random = self.random.clone();
        self.random.bits();
        self.disks[core] = self.disks[core].cut_power(|_, _, _| match keeps {
            0 => false,
            1 => true,
            _ => random.once_in(2),
        });
    }

    /// Lets the followers accept what `propose` proposes, and crashes the leader before it learns of that. Returns the next
    /// leader at the moment of its election.
    pub fn fail_over_during(&mut self, leader: usize, propose: impl Future<Output = ()> + 'static) -> usize {
        self.instant_disks = true;
        self.settle(&[0, 1, 2]);
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        others.iter().for_each(|&core| self.cut(core, leader, true));
        assert!(self.run(Duration::from_millis(100), propose).is_none());
        self.crash(leader);
        let next = |world: &World| others.into_iter().find(|&core| world.partition(core).term().is_some());
        assert!(self.until(Duration::from_secs(10), |world| next(world).is_some()));
        next(self).unwrap()
    }

    /// Makes all further appends and syncs of a core fail.
    pub fn break_disk(&self, core: usize) {
        self.disks[core].fail_writes();
    }

    /// The disk of a core as it is now, without what is being written.
    pub fn copy_disk(&self, core: usize) -> MemoryDisk {
        self.disks[core].cut_power(|_, _, _| false)
    }

    /// Restores a stopped core's disk from an image.
    pub fn restore_disk(&mut self, core: usize, copy: MemoryDisk) {
        assert!(!self.is_up(core));
        self.disks[core] = copy;
    }

    /// Changes a bit in every leaf on the disk of a core. The core must be down, so that it has no leaf in memory.
    pub fn corrupt_leaves(&mut self, core: usize) {
        assert!(!self.is_up(core));
        let content = self.disks[core].content(FileId::Pages);
        let is_leaf = |block: &[u8]| block[..4] == PAGE_MAGIC.to_le_bytes() && block[6] == 1;
        let leaves = content.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| is_leaf(block));
        let leaves: Vec<usize> = leaves.map(|(at, _)| at).collect();
        assert!(!leaves.is_empty(), "there is no tree yet");
        leaves.iter().for_each(|at| self.disks[core].rot(FileId::Pages, (at * BLOCK_BYTES) as u64 + 77, 3));
    }

    /// In the log of a core that is down, changes a bit of the last frame that has records and a later frame to cover
    /// it.
    pub fn corrupt_log(&mut self, core: usize) {
        let disk = &self.disks[core];
        let content = disk.content(FileId::Segment(0));
        let (mut at, mut frames) = (0, Vec::new());
        while let Some(claim) = content.get(at..).and_then(|rest| frame::claim(rest, rest.len())) {
            let Ok((header, _)) = frame::open(&content[at..at + claim.frame_bytes]) else { break };
            frames.push((at as u64, header));
            at += claim.frame_bytes;
        }
        let durable = frames.iter().map(|(_, header)| header.durable).max().unwrap();
        let covered =
            |(_, header): &&(u64, FrameHeader)| header.sequence <= durable && header.record_count > 0;
        let (offset, _) = frames.iter().rev().find(covered).unwrap();
        disk.rot(FileId::Segment(0), offset + 200, 1);
    }

    /// Corrupts an idle core's data while keeping all checksums valid.
    pub fn tamper(&mut self, core: usize, key: &[u8], image: &[u8]) {
        let (_, mut items) = self.content(core);
        items.iter_mut().find(|item| item.0 == key).expect("there is such a key").1 = image.to_vec();
        let engine = self.engines[core].clone().unwrap();
        let base = engine.position(ID, self.partition(core).applied()).unwrap();
        let falsified = async move {
            let mut items = items.into_iter().map(|(key, image)| (Rc::from(key), Rc::from(image)));
            let content = engine.trees().load_content(ID, async || items.next()).await.unwrap();
            let prepared = engine.trees().prepare(ID, content, &[]).await.unwrap();
            prepared.install(base, Timestamp(0)).unwrap().until_durable().await.unwrap();
        };
        self.run(Duration::from_secs(5), falsified).unwrap();
    }

    pub fn is_up(&self, core: usize) -> bool {
        self.network.shards.borrow()[core].is_some()
    }

    /// Cuts a core off from all others, or joins it again.
    pub fn cut_off(&self, core: usize, cut: bool) {
        for other in (0..4).filter(|&other| other != core) {
            self.cut(core, other, cut);
            self.cut(other, core, cut);
        }
    }

    /// Cuts one direction of a link, or joins it again.
    pub fn cut(&self, from: usize, to: usize, cut: bool) {
        let mut links = self.network.cut.borrow_mut();
        if cut {
            links.insert((from, to));
        } else {
            links.remove(&(from, to));
        }
    }

    pub fn heal(&self) {
        self.network.cut.borrow_mut().clear();
        self.network.faults.set(0);
    }

    pub fn shard(&self, core: usize) -> Rc<TestShard> {
        self.network.shards.borrow()[core].clone().unwrap()
    }

    pub fn partition(&self, core: usize) -> Rc<TestPartition> {
        self.shard(core).serving(ID, GENERATION).unwrap()
    }

    /// Runs the ready tasks, then completes a write or advances time.
    pub fn turn(&mut self) {
        self.runtime.run_ready();
        let busy: Vec<usize> =
            (0..4).filter(|&core| self.is_up(core) && !self.disks[core].in_flight().is_empty()).collect();
        if !busy.is_empty() && (self.instant_disks || !self.random.once_in(4)) {
            let disk = &self.disks[busy[self.random.below(busy.len() as u64) as usize]];
            let flying = disk.in_flight();
            disk.complete(flying[self.random.below(flying.len() as u64) as usize]);
        } else {
            assert!(self.runtime.next_timer(), "support is sent for ever");
        }
    }

    /// Runs until `over` holds or the timeout expires. Returns whether it held.
    pub fn until(&mut self, max_wait: Duration, mut over: impl FnMut(&World) -> bool) -> bool {
        let end_ns = self.runtime.now_ns() + max_wait.as_nanos() as u64;
        while self.runtime.now_ns() < end_ns {
            self.runtime.run_ready();
            if over(self) {
                return true;
            }
            self.turn();
        }
        false
    }

    pub fn pass(&mut self, duration: Duration) {
        self.until(duration, |_| false);
    }

    /// Runs a future along with all other tasks, with a timeout.
    pub fn run<T: 'static>(
        &mut self,
        max_wait: Duration,
        future: impl Future<Output = T> + 'static,
    ) -> Option<T> {
        let result: Rc<RefCell<Option<T>>> = Rc::default();
        let slot = result.clone();
        self.runtime.spawn(async move { *slot.borrow_mut() = Some(future.await) });
        self.until(max_wait, |_| result.borrow().is_some());
        result.take()
    }

    /// The core whose member leads and answers reads, once there is one.
    #[track_caller]
    pub fn leader(&mut self) -> usize {
        for _ in 0..200 {
            for core in 0..4 {
                if !self.is_up(core) {
                    continue;
                }
                let Some(partition) = self.shard(core).serving(ID, GENERATION) else { continue };
                if partition.standing() != ReplicaRole::Leader {
                    continue;
                }
                let read = async move { partition.get(&[11]).await.is_ok() };
                if self.run(Duration::from_secs(2), read) == Some(true) {
                    return core;
                }
            }
            self.pass(Duration::from_millis(100));
        }
        let here = (0..4).filter(|&core| self.network.serving(core).is_some());
        let states: Vec<String> = here.map(|core| self.describe(core)).collect();
        panic!("no leader: {states:#?}");
    }

    /// Everything applied on a core, and up to which slot.
    pub fn content(&mut self, core: usize) -> (u64, Items) {
        let reading = read_all(self.partition(core));
        self.run(Duration::from_secs(5), reading).expect("an eventual read does not wait")
    }

    /// A description of a member's state.
    pub fn describe(&self, core: usize) -> String {
        let partition = self.partition(core);
        let redirect = partition.redirect();
        format!(
            "core {core}: {:?}, applied {} of {}, leader {:?}, members {:?}",
            partition.standing(),
            partition.applied(),
            partition.report().end,
            redirect.leader,
            redirect.members.configuration.ids(),
        )
    }

    /// Waits until these cores have applied the same slot, and checks that they hold the same.
    pub fn settle(&mut self, cores: &[usize]) {
        let same = |world: &World| {
            let applied: BTreeSet<u64> =
                cores.iter().map(|&core| world.partition(core).applied().0).collect();
            applied.len() == 1
        };
        if !self.until(Duration::from_secs(30), same) {
            let states: Vec<String> = cores.iter().map(|&core| self.describe(core)).collect();
            panic!("not all get to the same slot: {states:#?}");
        }
        let contents: Vec<_> = cores.iter().map(|&core| self.content(core)).collect();
        for (at, content) in contents.iter().enumerate() {
            assert!(*content == contents[0], "cores {} and {} differ", cores[at], cores[0]);
        }
    }
}

/// Everything that a member has applied, and up to which slot.
pub async fn read_all(member: Rc<TestPartition>) -> (u64, Items) {
    let request = RangeRequest { lower: &[0], ..RangeRequest::all() };
    let page = member.range_eventual(request).await.unwrap();
    let items = page.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec())).collect();
    (page.applied.0, items)
}

pub fn row() -> PartitionRow {
    PartitionRow {
        table: TableId(3),
        lower: vec![10],
        upper: Some(vec![20]),
        id: ID,
        generation: GENERATION,
        founders: Vec::new(),
        replicas: Vec::new(),
        unmade: Vec::new(),
        split: None,
        parent: None,
    }
}

pub fn text(stored: &[u8]) -> String {
    match Item::check(stored).unwrap().to_attributes().get("text") {
        Some(AttributeValue::S(text)) => text.clone(),
        other => panic!("not an item of this test: {other:?}"),
    }
}
