//! A shard's service in virtual time, with three tables, and clients that read only when the test lets them.

use crate::archive::ShardArchive;
use crate::limits::RequestMemory;
use crate::testing::{GENERATION, address};
use crate::transport::Encoder;
use crate::{Channel, Identity, NodeState, Principal, Service, Session, Settings, Transport};
use bytes::Bytes;
use evenkeel_control::{Nodes, Reply};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::features::{LocalIndex, Role, Stream, StreamView};
use evenkeel_model::catalogue::{PartitionRow, TableFeatures, TableRow};
use evenkeel_model::index::Projection;
use evenkeel_model::key::encode_key;
use evenkeel_model::vector::{Distance, VectorIndex};
use evenkeel_model::{
    AttributeValue, Attributes, ClusterId, KeyAttribute, KeySchema, KeyType, KeyValue, NodeId, PartitionId,
    ShardAddr, ShardId, Slot, TableId, compact, encode_item,
};
use evenkeel_partition::{Batch, CoreConfig, OUTCOME_TTL_NS, Partition, Shard};
use evenkeel_storage::{EngineConfig, WalConfig, testing};
use evenkeel_wire::{Frame, FrameHeader, frame};
use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Its table has a stream and a local index.
pub const LOUD: PartitionId = PartitionId(1);
pub const VECTORS: PartitionId = PartitionId(2);
pub const QUIET: PartitionId = PartitionId(3);
pub const LOCAL_INDEX: u8 = 2;
pub const STREAM: u64 = 1;
/// As many items at the size limit as a transaction can have.
pub const ITEMS: u64 = 10;
pub const DIMENSIONS: usize = 8;

pub fn number(value: u64) -> AttributeValue {
    AttributeValue::N(value.into())
}

pub fn key(sort: u64) -> Vec<u8> {
    encode_key(&KeyValue::S("a".to_owned()), Some(&KeyValue::N(sort.into())))
}

pub fn item_of(pairs: Vec<(&str, AttributeValue)>) -> Vec<u8> {
    compact::encode(&pairs.into_iter().collect::<Attributes>())
}

pub fn large_item() -> Vec<u8> {
    let text = AttributeValue::S("x".repeat(400_000));
    item_of(vec![("text", text), ("value", number(1)), ("v", AttributeValue::B(vec![0; 4 * DIMENSIONS]))])
}

/// A connection whose transport has no room, so that it keeps each response and its permit until [`Client::read`].
pub struct Client {
    pub session: Session,
    unread: RefCell<Vec<Bytes>>,
    permits: RefCell<Vec<Box<dyn Any>>>,
}

impl Client {
    pub fn new(principal: Principal) -> Rc<Client> {
        let session = Session::established(principal);
        Rc::new(Client { session, unread: RefCell::default(), permits: RefCell::default() })
    }

    pub fn router() -> Rc<Client> {
        Client::new(Principal { is_router: true, ..Principal::default() })
    }

    pub fn read(&self) -> Vec<Frame> {
        self.permits.take();
        self.unread.take().into_iter().map(|response| frame::open(response).unwrap()).collect()
    }
}

impl Channel for Client {
    fn session(&self) -> &Session {
        &self.session
    }

    fn send(&self, _: &FrameHeader, response: Bytes) {
        self.unread.borrow_mut().push(response);
    }

    fn has_room(&self, _: usize) -> bool {
        false
    }

    fn keep_until_sent(&self, permit: Box<dyn Any>) {
        self.permits.borrow_mut().push(permit);
    }
}

struct NoPeers;

impl Transport for NoPeers {
    fn request<'a>(&'a self, to: ShardAddr, _: Encoder<'a>) -> Reply<'a, Frame> {
        unreachable!("there is no shard {to}")
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        unreachable!("there is no shard {to}")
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

pub struct World {
    pub runtime: TestRuntime,
    pub disk: MemoryDisk,
    pub service: Rc<Service<MemoryDisk, TestRuntime>>,
}

impl World {
    /// A shard with only the quiet table.
    pub fn new(memory: RequestMemory) -> World {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let place = ShardAddr { node: NodeId(1), shard: ShardId(0) };
        let config = EngineConfig {
            wal: WalConfig::new(8 << 20, 1 << 30),
            memtable_bytes_max: 1 << 30,
            ..EngineConfig::small(place, OUTCOME_TTL_NS)
        };
        let (engine, recovery) = testing::open(&runtime, &disk, config).unwrap();
        let node = NodeState { request_memory: memory, ..NodeState::new(1, 1, &Settings::default()) };
        let archive = ShardArchive::new(None, node.settings.clone(), &engine, runtime.clone());
        let shard =
            Rc::new(Shard::open(engine, runtime.clone(), CoreConfig::alone(place), &recovery).unwrap());
        runtime.block_on(&disk, shard.adopt_log_version()).unwrap();
        let identity = Identity {
            cluster: ClusterId(1),
            place,
            store: 1,
            replaces: None,
            nodes: Rc::new(Nodes::new(vec![address(1, 1)], Vec::new())),
            initial_members: Vec::new(),
        };
        let service = Service::start(identity, node, shard, archive, Rc::new(NoPeers), runtime.clone());
        let world = World { runtime, disk, service };
        world.create(QUIET, TableFeatures::default());
        world
    }

    /// A shard whose other tables have [`ITEMS`] items at the size limit.
    pub fn with_large_items(memory: RequestMemory) -> World {
        let world = World::new(memory);
        let item = large_item();
        let keys: Vec<Vec<u8>> = (0..ITEMS).map(key).collect();

        let sort = KeyAttribute { name: "value".to_owned(), key_type: KeyType::N };
        let index =
            LocalIndex { id: LOCAL_INDEX, name: "byValue".into(), sort, projection: Projection::KeysOnly };
        let stream = Stream { view: StreamView::NewImage, since: STREAM, made_ms: 0, is_on: true };
        let features = TableFeatures { local: vec![index], stream: Some(stream), ..TableFeatures::default() };
        let loud = world.create(LOUD, features);
        for key in &keys {
            world.runtime.block_on(&world.disk, loud.put(key, &item)).unwrap();
        }

        let index = VectorIndex::new("near", "v", DIMENSIONS, Distance::Euclidean);
        let features =
            TableFeatures { role: Role::Index, global: vec![index.into()], ..TableFeatures::default() };
        let vectors = world.create(VECTORS, features);
        for (key, slot) in keys.iter().zip(0..) {
            let rows = vec![(&key[..], Some(&item[..]))];
            let batch = Batch { feed: 7, after: Slot(slot), upto: Slot(slot + 1), rows };
            world.runtime.block_on(&world.disk, vectors.index_writer().apply_changes(&batch)).unwrap();
        }
        world
    }

    fn create(&self, id: PartitionId, features: TableFeatures) -> Rc<Partition<MemoryDisk, TestRuntime>> {
        let row = PartitionRow { table: TableId(id.0), id, ..PartitionRow::catalogue(Vec::new()) };
        let stored = encode_item(&row.to_attributes());
        self.runtime.block_on(&self.disk, self.service.context.shard.create(id, &stored)).unwrap();

        let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
        let schema =
            KeySchema { partition: attribute("id", KeyType::S), sort: Some(attribute("number", KeyType::N)) };
        let features = TableFeatures { version: STREAM, ..features };
        let table = TableRow { version: STREAM, features, ..TableRow::new(row.table, "orders", schema) };
        let table = encode_item(&table.to_attributes());
        let partition = self.partition(id);
        self.runtime.block_on(&self.disk, partition.changelog().update_features(&table)).unwrap();
        partition
    }

    pub fn partition(&self, id: PartitionId) -> Rc<Partition<MemoryDisk, TestRuntime>> {
        self.service.context.shard.serving(id, GENERATION).unwrap()
    }

    pub fn send(&self, client: &Rc<Client>, request: &Bytes) {
        let channel: Rc<dyn Channel> = client.clone();
        self.service.serve(&channel, &mut std::iter::once(frame::open(request.clone()).unwrap()));
    }

    pub fn pass_ms(&self, milliseconds: u64) {
        self.runtime.pass(&self.disk, Duration::from_millis(milliseconds));
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.runtime.stop();
    }
}
