//! One group with a replica per core, under random message delays, disk completions and torn writes.

mod front;
mod requests;
mod tables;

use crate::harness::{Cluster, Delivery, InFlight, Shuffled, Topic, small_engine};
pub use crate::harness::{GENERATION, Network, TestPartition, TestShard, descriptor, item, place};
use evenkeel_host::{BLOCK_BYTES, FileId};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::compact::Item;
use evenkeel_model::{
    AttributeValue, PartitionId, ReplicaDescriptor, ShardAddr, TableId, Timestamp, encode_item,
};
use evenkeel_partition::{CoreConfig, RangeRequest, Verifier};
use evenkeel_paxos::{Member, MemberId, ReplicaRole};
use evenkeel_storage::EngineConfig;
use evenkeel_storage::tree::page::PAGE_MAGIC;
use evenkeel_storage::wal::frame::{self, FrameHeader};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

pub use evenkeel_host::memory::seeds;
pub use front::Front;
pub use requests::*;
pub use tables::*;

pub const ID: PartitionId = PartitionId(7);
/// Interval between consistency points of a group that receives writes.
pub const MARK_INTERVAL: Duration = Duration::from_secs(4);
const MEMTABLE_BYTES: u64 = 64 << 20;

/// Keys and stored items.
pub type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// Changes the configuration of a core.
pub type Tuning = fn(&mut EngineConfig, &mut CoreConfig);
type BoxedTuning = Box<dyn Fn(&mut EngineConfig, &mut CoreConfig)>;

impl Network {
    /// The member on a core, if that is up.
    pub fn serving(&self, core: usize) -> Option<Rc<TestPartition>> {
        self.shard(place(core))?.serving(ID, GENERATION)
    }
}

/// How the engines of all cores are set up.
pub fn engine_config(core: usize) -> EngineConfig {
    small_engine(place(core), MEMTABLE_BYTES)
}

pub type World = Cluster<Replication, Shuffled>;

pub struct Replication {
    tail_bytes_max: u64,
    verifier: Option<Rc<dyn Verifier>>,
    tuning: BoxedTuning,
}

impl Topic for Replication {
    type Id = usize;
    const DELIVERY: Delivery = Delivery::Jittered;
    const IN_FLIGHT_WRITES: InFlight = InFlight::Torn;
    const SALVAGES: bool = true;

    fn place(core: usize) -> ShardAddr {
        place(core)
    }

    fn configure(&self, config: &mut CoreConfig) -> EngineConfig {
        (config.tail_bytes_max, config.piece_bytes) = (self.tail_bytes_max, 64 << 10);
        config.read_back_bytes = 0;
        config.check_interval_ns = MARK_INTERVAL.as_nanos() as u64;
        config.verifier = self.verifier.clone();
        let mut engine = small_engine(config.place, MEMTABLE_BYTES);
        (self.tuning)(&mut engine, config);
        engine
    }
}

impl World {
    /// A group of three, on three cores, and a spare core that a member may move to.
    pub fn new(seed: u64, tail_bytes_max: u64) -> World {
        World::with_verifier(seed, tail_bytes_max, None)
    }

    pub fn with_verifier(seed: u64, tail_bytes_max: u64, verifier: Option<Rc<dyn Verifier>>) -> World {
        World::tuned(seed, tail_bytes_max, verifier, |_, _| ())
    }

    pub fn tuned(
        seed: u64,
        tail_bytes_max: u64,
        verifier: Option<Rc<dyn Verifier>>,
        tuning: Tuning,
    ) -> World {
        let topic = Replication { tail_bytes_max, verifier, tuning: Box::new(tuning) };
        let mut world = World::empty(seed, Shuffled { instant_disks: false }, |_| topic);
        for core in 0..3 {
            world.start(core);
            world.create(core, descriptor(core).into());
        }
        world
    }

    /// A world in which no core has started yet.
    pub fn without_cores(seed: u64, tuning: impl Fn(&mut EngineConfig, &mut CoreConfig) + 'static) -> World {
        let topic = Replication { tail_bytes_max: 1 << 20, verifier: None, tuning: Box::new(tuning) };
        World::empty(seed, Shuffled { instant_disks: true }, |_| topic)
    }

    /// A group with a log tail of 1 MiB that has elected a leader, and the leader's core.
    #[track_caller]
    pub fn with_leader(seed: u64) -> (World, usize) {
        let mut world = World::new(seed, 1 << 20);
        let leader = world.leader();
        (world, leader)
    }

    pub fn create(&mut self, core: usize, member: Member) {
        self.create_of(ID, core, member);
    }

    /// Creates a replica of another group with the same initial members.
    pub fn create_of(&mut self, id: PartitionId, core: usize, member: Member) {
        let (shard, initial_members) = (self.shard(core), [descriptor(0), descriptor(1), descriptor(2)]);
        let row = encode_item(&PartitionRow { id, ..row() }.to_attributes());
        self.runtime
            .block_on(self.disk(core), shard.create_member(id, &row, &initial_members, member))
            .unwrap();
    }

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

    /// Lets the followers accept what `propose` proposes, and crashes the leader before it learns of that. Returns the next
    /// leader at the moment of its election.
    pub fn fail_over_during(&mut self, leader: usize, propose: impl Future<Output = ()> + 'static) -> usize {
        self.schedule.instant_disks = true;
        self.settle(&[0, 1, 2]);
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        others.iter().for_each(|&core| self.cut(core, leader, true));
        assert!(self.run(Duration::from_millis(100), propose).is_none());
        self.crash(leader);
        let next = |world: &World| others.into_iter().find(|&core| world.partition(core).tenure().is_some());
        assert!(self.until(Duration::from_secs(10), |world| next(world).is_some()));
        next(self).unwrap()
    }

    /// Changes a bit in every leaf on the disk of a core. The core must be down, so that it has no leaf in memory.
    pub fn corrupt_leaves(&mut self, core: usize) {
        assert!(!self.is_up(core));
        let content = self.disk(core).content(FileId::Pages);
        let is_leaf = |block: &[u8]| block[..4] == PAGE_MAGIC.to_le_bytes() && block[6] == 1;
        let leaves = content.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| is_leaf(block));
        let leaves: Vec<usize> = leaves.map(|(at, _)| at).collect();
        assert!(!leaves.is_empty(), "there is no tree yet");
        leaves.iter().for_each(|at| self.disk(core).rot(FileId::Pages, (at * BLOCK_BYTES) as u64 + 77, 3));
    }

    /// In the log of a core that is down, changes a bit of the last frame that has records and a later frame to cover
    /// it.
    pub fn corrupt_log(&mut self, core: usize) {
        let disk = self.disk(core);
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
        let engine = self.engine(core).clone();
        let base = engine.position(ID, self.partition(core).applied()).unwrap();
        let falsified = async move {
            let mut items = items.into_iter().map(|(key, image)| (Rc::from(key), Rc::from(image)));
            let content = engine.trees().load_content(ID, async || items.next()).await.unwrap();
            let prepared = engine.trees().prepare(ID, content, &[]).await.unwrap();
            prepared.install(base, Timestamp(0)).unwrap().until_durable().await.unwrap();
        };
        self.run(Duration::from_secs(5), falsified).unwrap();
    }

    /// Cuts a core off from all others, or joins it again.
    pub fn cut_off(&self, core: usize, cut: bool) {
        for other in (0..4).filter(|&other| other != core) {
            self.cut(core, other, cut);
            self.cut(other, core, cut);
        }
    }

    pub fn partition(&self, core: usize) -> Rc<TestPartition> {
        self.shard(core).serving(ID, GENERATION).unwrap()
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
                if partition.role() != ReplicaRole::Leader {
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

    pub fn describe(&self, core: usize) -> String {
        let partition = self.partition(core);
        let redirect = partition.redirect();
        format!(
            "core {core}: {:?}, applied {} of {}, leader {:?}, members {:?}",
            partition.role(),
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
