//! A minimal correct cluster with one fixed table. Each partition's first member is its primary, which logs each write
//! before applying and acknowledging it. It sends its small full state to the other members, which serve eventual
//! reads.

mod map;
mod protocol;

use evenkeel_history::{Consistency, Image, Outcome, Request};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Mutant, Runtime};
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::{NodeStatus, key};
use evenkeel_sim::cluster::{
    CLIENTS_TABLE, Catalogue, HostedReplica, PlannedPartition, REPLICAS, ReplicaState, Table,
};
use evenkeel_sim::maps::ClusterView;
use evenkeel_sim::routes::Part;
use evenkeel_sim::{Command, Core, CoreAddr, Outbox, ReplicaLocation, Shape, Start};
use evenkeel_wire::message::{LookUps, Members, Redirect};
use evenkeel_wire::{Frame, Refusal, RefusalCode, decode};
use protocol::{Call, CallToken, reply};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The model's mutants, selected at run time so that the simulator compiles once.
pub mod mutants {
    use evenkeel_host::Mutant;

    pub const ANSWER_BEFORE_DURABLE: Mutant = Mutant("model: a write is answered before it is durable");
    pub const READ_BEFORE_DURABLE: Mutant = Mutant("model: a write is read before it is durable");
    pub const NO_TOKENS: Mutant = Mutant("model: a repeated write is applied again");
    pub const STRONG_READ_FROM_COPY: Mutant = Mutant("model: a copy answers strong reads");
    pub const COPY_DIFFERS: Mutant = Mutant("model: a copy has something else");
    pub const NO_RECOVERY: Mutant = Mutant("model: the fourth incarnation does nothing");
    pub const ALL_SERVE: Mutant = Mutant("model: all copies serve");
    pub const NO_SYNC_AT_START: Mutant = Mutant("model: the log is believed before it is synced");
    pub const PANIC: Mutant = Mutant("model: an assertion fails");
    pub const NUMBER_REUSED: Mutant = Mutant("model: all members have one number");
    pub const MEMBER_GONE: Mutant = Mutant("model: a member vanishes");
    pub const KEYS_SHARED: Mutant = Mutant("model: a partition serves the keys of others too");
    pub const KEYS_WITHOUT_OWNER: Mutant = Mutant("model: the catalogue lacks a partition");
    pub const MAP_INVENTED: Mutant = Mutant("model: a map has what the catalogue never had");
    pub const MAP_OUTDATED: Mutant = Mutant("model: a map never hears who leads");
}

const TABLE: u64 = 1;
const GENERATION: u32 = 1;
const LOG: FileId = FileId::Segment(0);
const LOG_BLOCKS: u64 = 1024;
const RETRY: Duration = Duration::from_millis(20);
const SHIP: Duration = Duration::from_millis(40);

/// The cores of a partition, primary first, one per zone.
fn members(shape: &Shape, partition: usize) -> [CoreAddr; REPLICAS] {
    let core = partition / shape.nodes % shape.cores;
    std::array::from_fn(|copy| {
        let zone = (partition + copy) % REPLICAS;
        let nodes: Vec<usize> = (0..shape.nodes).filter(|&node| shape.zone(node) == zone).collect();
        CoreAddr { node: nodes[partition / REPLICAS % nodes.len()], core }
    })
}

/// A partition's key range.
fn part(shape: &Shape, partition: usize) -> Part {
    let bound = |index: usize| key::even_bound(index as u64, shape.partitions as u64);
    let upper = (partition + 1 < shape.partitions).then(|| bound(partition + 1));
    Part { table: TABLE, generation: GENERATION, lower: bound(partition), upper, parent: None }
}

/// A partition as of a slot.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Content {
    slot: u64,
    images: BTreeMap<usize, Image>,
    /// The last operation of each session, and how it ended.
    settled: BTreeMap<u64, (u64, Outcome)>,
}

/// A write as it stands in the log, one to a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Record {
    partition: usize,
    key: usize,
    image: Image,
    token: CallToken,
    returned: Option<Image>,
}

#[derive(Default)]
struct State {
    ready: bool,
    contents: BTreeMap<usize, Content>,
    calls: VecDeque<Call>,
    writer: Option<Waker>,
    blocks: u64,
}

#[derive(Clone)]
pub struct Model {
    place: CoreAddr,
    shape: Rc<Shape>,
    outbox: Outbox<(usize, Content)>,
    runtime: TestRuntime,
    map: Rc<Map>,
    state: Rc<RefCell<State>>,
}

impl Core for Model {
    type Message = (usize, Content);

    /// Writes are durable only on the primary.
    const OUTLIVES_A_DISK: bool = false;

    fn start(start: Start<Self::Message>) -> Self {
        let Start { place, shape, outbox, disk, runtime, boot, .. } = start;
        (0..shape.partitions).for_each(|partition| outbox.watch().listed(partition, GENERATION));
        let map = Rc::new(map::map(&shape));
        let model = Model { place, shape, outbox, runtime, map, state: Rc::default() };
        if model.mutant_enabled(mutants::NO_RECOVERY) && boot > 3 {
            return model;
        }
        model.runtime.spawn(model.clone().work(disk));
        model.runtime.spawn(model.clone().ship_forever());
        model
    }

    fn receive(&self, _from: CoreAddr, (partition, content): Self::Message) {
        let mut state = self.state.borrow_mut();
        let mine = state.contents.entry(partition).or_default();
        if mine.slot < content.slot {
            *mine = content;
            if self.mutant_enabled(mutants::COPY_DIFFERS) && mine.slot.is_multiple_of(10) {
                mine.images.insert(partition * self.shape.keys, Image::Value(-1));
            }
        }
    }

    fn serve(&self, client: u64, request: Frame) {
        let id = request.header.request_id;
        if let Ok(queries) = decode::<LookUps>(&request) {
            return self.outbox.answer(client, reply(id, &self.map.look_up(queries)));
        }
        if request.header.kind == evenkeel_wire::Kind::Detour as u16 {
            return self.outbox.answer(
                client,
                reply(id, &Refusal::without_cause(RefusalCode::Unsupported, "the model takes no detours")),
            );
        }
        let call = Call::decode(&self.shape, client, &request);
        let members = members(&self.shape, call.partition);
        let at_home = members[0] == self.place;
        let strong = call.request != Request::Get { consistency: Consistency::Eventual };
        let reads = !call.request.writes();
        let lax = self.mutant_enabled(mutants::STRONG_READ_FROM_COPY) && reads;
        if strong && !at_home && !lax || !members.contains(&self.place) {
            let members =
                Members { version: 1, id_max: 3, descriptors: map::descriptors(&self.shape, call.partition) };
            return self.outbox.answer(client, reply(id, &Redirect { leader: Some(1), members }));
        }
        let mut state = self.state.borrow_mut();
        if at_home && !state.ready {
            return self
                .outbox
                .answer(client, reply(id, &Refusal::without_cause(RefusalCode::Overloaded, "starting")));
        }
        if reads {
            let image = state.contents.get(&call.partition).and_then(|content| content.images.get(&call.key));
            let returned = Some(image.copied().unwrap_or(Image::Absent));
            return self.outbox.answer(call.token.client, call.reply(Outcome::Ok { returned }));
        }
        state.calls.push_back(call);
        if let Some(writer) = state.writer.take() {
            writer.wake();
        }
    }

    fn execute(&self, _order: Command) {}

    fn stopped(&self) -> Option<String> {
        None
    }

    fn catalogue(&self) -> Option<Catalogue> {
        let planned = |partition| {
            let (part, members) = (part(&self.shape, partition), self.descriptors(partition).to_vec());
            (partition, PlannedPartition { part, members, is_made: true, is_splitting: false })
        };
        let listed = usize::from(self.mutant_enabled(mutants::KEYS_WITHOUT_OWNER))..self.shape.partitions;
        Some(Catalogue {
            tables: BTreeMap::from([(CLIENTS_TABLE, Table { id: TABLE, is_ready: true })]),
            partitions: listed.map(planned).collect(),
            nodes: (0..self.shape.nodes).map(|node| ((node, 0), NodeStatus::Up)).collect(),
            features: TableFeatures::default(),
        })
    }

    fn map(&self) -> Option<ClusterView> {
        self.mapped()
    }

    fn hosted(&self) -> Option<Vec<HostedReplica>> {
        let resident = |partition| {
            let ReplicaLocation { member, .. } = self.descriptor(partition)?;
            let end = self.state.borrow().contents.get(&partition).map_or(0, |content| content.slot);
            let member = if self.mutant_enabled(mutants::NUMBER_REUSED) { 1 } else { member };
            let is_gone = self.mutant_enabled(mutants::MEMBER_GONE) && end > 10;
            (!is_gone).then_some(HostedReplica { partition, member, end, truncated: None })
        };
        Some((0..self.shape.partitions).filter_map(resident).collect())
    }

    fn replicas(&self) -> Vec<ReplicaState> {
        let state = self.state.borrow();
        let mine = (0..self.shape.partitions)
            .filter(|&partition| members(&self.shape, partition).contains(&self.place));
        let replica = |partition: usize| {
            let content = state.contents.get(&partition).cloned().unwrap_or_default();
            let at_home = members(&self.shape, partition)[0] == self.place;
            let image = |(key, image): (&usize, &Image)| {
                let number = if let Image::Value(value) = image { *value } else { i64::MIN };
                (*key as u128 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835) ^ number as u128
            };
            let shares_keys = self.mutant_enabled(mutants::KEYS_SHARED) && content.slot > 10;
            let part = part(&self.shape, partition);
            ReplicaState {
                partition,
                part: if shares_keys { Part { upper: None, ..part } } else { part },
                applied: content.slot,
                members: self.descriptors(partition).to_vec(),
                member_max: 3,
                is_settled: true,
                member: self.descriptor(partition).map_or(0, |descriptor| descriptor.member),
                end: content.slot,
                mark: None,
                promised: (0, 0),
                content: Some((
                    content.slot,
                    content.images.iter().map(image).fold(0, |sum, hash| sum.rotate_left(5) ^ hash),
                )),
                serves: at_home && state.ready || self.mutant_enabled(mutants::ALL_SERVE),
                damaged: false,
            }
        };
        // A primary holds nothing until it has replayed its log.
        mine.map(replica).filter(|replica| state.ready || replica.applied > 0).collect()
    }
}

impl Model {
    fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.runtime.mutant_enabled(mutant)
    }

    fn descriptors(&self, partition: usize) -> [ReplicaLocation; 3] {
        let mut member = 0;
        members(&self.shape, partition).map(|place| {
            member += 1;
            ReplicaLocation { member, is_log: false, place, incarnation: 0 }
        })
    }

    fn descriptor(&self, partition: usize) -> Option<ReplicaLocation> {
        self.descriptors(partition).into_iter().find(|descriptor| descriptor.place == self.place)
    }

    async fn work(self, disk: MemoryDisk) {
        self.recover(&disk).await;
        loop {
            let call = self.next_call().await;
            let Some((record, outcome)) = self.evaluate(&call) else { continue };
            let answer = || self.outbox.answer(call.token.client, call.reply(outcome));
            let Some(record) = record else {
                answer();
                continue;
            };
            if self.mutant_enabled(mutants::ANSWER_BEFORE_DURABLE) {
                answer();
            }
            if self.mutant_enabled(mutants::READ_BEFORE_DURABLE) {
                self.apply(&record);
            }
            let block = self.state.borrow().blocks;
            assert!(block < LOG_BLOCKS, "runs are short");
            let mut buffer = disk.buffer(BLOCK_BYTES);
            record.write(block, &mut buffer);
            disk.append(LOG, block * BLOCK_BYTES as u64, buffer, BLOCK_BYTES).await.expect("no disk breaks");
            self.state.borrow_mut().blocks += 1;
            if !self.mutant_enabled(mutants::READ_BEFORE_DURABLE) {
                self.apply(&record);
            }
            answer();
            self.ship(record.partition);
        }
    }

    async fn recover(&self, disk: &MemoryDisk) {
        while disk.files().await.expect("no disk breaks").is_empty() {
            if disk.create(LOG, LOG_BLOCKS * BLOCK_BYTES as u64, &evenkeel_host::Unpaced).await.is_err() {
                self.runtime.sleep(RETRY).await;
            }
        }
        if !self.mutant_enabled(mutants::NO_SYNC_AT_START) {
            disk.sync(LOG).await.expect("no disk breaks");
        }
        for block in 0..LOG_BLOCKS {
            let buffer = disk.buffer(BLOCK_BYTES);
            let buffer = disk.read(LOG, block * BLOCK_BYTES as u64, buffer).await.expect("no disk breaks");
            let Some(record) = Record::read(block, &buffer) else {
                if buffer.iter().any(|byte| *byte != 0) {
                    self.outbox.note("cut tail");
                }
                self.state.borrow_mut().blocks = block;
                break;
            };
            self.apply(&record);
        }
        self.state.borrow_mut().ready = true;
    }

    async fn ship_forever(self) {
        loop {
            self.runtime.sleep(SHIP).await;
            for partition in 0..self.shape.partitions {
                self.ship(partition);
            }
        }
    }

    fn ship(&self, partition: usize) {
        let [home, copies @ ..] = members(&self.shape, partition);
        let state = self.state.borrow();
        let content = state.contents.get(&partition).filter(|_| home == self.place && state.ready);
        for (content, copy) in content.into_iter().flat_map(|content| copies.map(|copy| (content, copy))) {
            self.outbox.send(copy, (partition, content.clone()));
        }
    }

    async fn next_call(&self) -> Call {
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            match state.calls.pop_front() {
                Some(call) => Poll::Ready(call),
                None => {
                    state.writer = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// The effect of a write, and how it ends; `None` if its session has moved on.
    fn evaluate(&self, call: &Call) -> Option<(Option<Record>, Outcome)> {
        let state = self.state.borrow();
        let content = state.contents.get(&call.partition);
        let settled = content.and_then(|content| content.settled.get(&call.token.client));
        match settled.filter(|_| !self.mutant_enabled(mutants::NO_TOKENS)) {
            Some((sequence, _)) if *sequence > call.token.sequence => return None,
            Some((sequence, outcome)) if *sequence == call.token.sequence => return Some((None, *outcome)),
            _ => {}
        }
        let before =
            content.and_then(|content| content.images.get(&call.key)).copied().unwrap_or(Image::Absent);
        if !call.condition_holds(before) {
            return Some((None, Outcome::ConditionFailed { found: Some(before) }));
        }
        let (image, returned) = match call.request {
            Request::Put { value } => (Image::Value(value), Some(before)),
            Request::Delete => (Image::Absent, None),
            Request::Increment { by } => {
                let number = if let Image::Value(value) = before { value } else { 0 };
                (Image::Value(number + by), Some(Image::Value(number + by)))
            }
            _ => unreachable!("reads are not queued, and conditions are separate"),
        };
        let Call { partition, key, token, .. } = *call;
        Some((Some(Record { partition, key, image, token, returned }), Outcome::Ok { returned }))
    }

    fn apply(&self, record: &Record) {
        let mut state = self.state.borrow_mut();
        let content = state.contents.entry(record.partition).or_default();
        content.slot += 1;
        assert!(
            !self.mutant_enabled(mutants::PANIC) || content.slot < 40,
            "slot {} is too much",
            content.slot
        );
        content.images.insert(record.key, record.image);
        let outcome = Outcome::Ok { returned: record.returned };
        content.settled.insert(record.token.client, (record.token.sequence, outcome));
    }
}

impl Record {
    /// The numbers stand at the beginning of the block and their checksum at its end, so that a torn block
    /// is recognised.
    fn write(&self, block: u64, buffer: &mut [u8]) {
        let image = |image: Option<Image>| match image {
            None => [0, 0],
            Some(Image::Absent) => [1, 0],
            Some(Image::Value(value)) => [2, value.cast_unsigned()],
        };
        let ([tag, value], [old_tag, old_value]) = (image(Some(self.image)), image(self.returned));
        let CallToken { client, sequence } = self.token;
        let numbers =
            [block, self.partition as u64, self.key as u64, client, sequence, tag, value, old_tag, old_value];
        for (bytes, number) in buffer.chunks_exact_mut(8).zip(numbers) {
            bytes.copy_from_slice(&number.to_le_bytes());
        }
        let end = BLOCK_BYTES - 8;
        let checksum = checksum(&buffer[..end]);
        buffer[end..].copy_from_slice(&checksum.to_le_bytes());
    }

    fn read(block: u64, buffer: &[u8]) -> Option<Record> {
        let number = |index: usize| {
            u64::from_le_bytes(buffer[8 * index..8 * index + 8].try_into().expect("eight bytes"))
        };
        let image = |index: usize| match number(index) {
            0 => None,
            1 => Some(Image::Absent),
            _ => Some(Image::Value(number(index + 1).cast_signed())),
        };
        let whole = checksum(&buffer[..BLOCK_BYTES - 8]) == number(BLOCK_BYTES / 8 - 1);
        let image_there = image(5).filter(|_| whole && number(0) == block)?;
        Some(Record {
            partition: number(1) as usize,
            key: number(2) as usize,
            image: image_there,
            token: CallToken { client: number(3), sequence: number(4) },
            returned: image(7),
        })
    }
}

fn checksum(bytes: &[u8]) -> u64 {
    let words = bytes.chunks_exact(8).map(|word| u64::from_le_bytes(word.try_into().expect("eight bytes")));
    words.fold(0x1234_5678, |sum, word| (sum ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29))
}
