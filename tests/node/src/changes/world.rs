//! Two cores in virtual time, one with a table's partitions and one with its index's. Each group has one member.
//!
//! Requests between them are lost, duplicated or delayed. A restarted core loses its tasks and non-durable writes.

use crate::harness::{Boot, Cluster, Link, Ordered, Topic, place, small_engine};
pub use crate::harness::{SECOND, TestPartition, TestShard};
use evenkeel_changes::{
    Counts, Owner, RateLimits, Reply, TableRef, Transport, WorkerReply, WorkerRequest, handlers, run_workers,
};
use evenkeel_host::Runtime;
use evenkeel_host::memory::Random;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexKind, IndexStatus, Role, index_table};
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, TableFeatures, TableRow};
use evenkeel_model::compact::Item;
use evenkeel_model::index::{IndexKey, Projection, project};
use evenkeel_model::key::encode_item_key;
use evenkeel_model::system_rows::split_key;
use evenkeel_model::{
    AttributeValue, Attributes, ItemView, KeyAttribute, KeySchema, KeyType, PartitionId, ShardAddr, TableId,
    encode_item,
};
use evenkeel_partition::{CoreConfig, RangeRequest, WriteError};
use evenkeel_storage::EngineConfig;
use evenkeel_wire::message::{FeedState, IndexCursorState, PartitionLocation, RouteVersion, TakeChanges};
use evenkeel_wire::{Frame, RefusalCode, decode, encode, frame};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The core of the table, and that of its index.
pub const TABLES: usize = 0;
pub const INDEXES: usize = 1;
pub const TABLE: TableId = TableId(3);
pub const INDEX: TableId = TableId(9);

pub const SMALL_DISK_BYTES: u64 = 6 << 20;

const LOSS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Batches {
    pub sent: Cell<u64>,
}

/// The workers' transport. A network fault loses a request or a response, or repeats a batch late.
#[derive(Clone)]
struct Port {
    link: Link,
    batches: Rc<Batches>,
}

impl Port {
    /// Delivers an encoded batch to a core.
    async fn take(&self, shard: &TestShard, sent: &Frame) -> WorkerReply {
        let batch = decode::<TakeChanges>(sent).unwrap();
        let Some(partition) = shard.serving((&batch.partition).into(), (&batch.generation).into()) else {
            return WorkerReply::Refused(RefusalCode::WrongPartition);
        };
        match handlers::apply_changes(&partition, batch).await {
            Ok(taken) if partition.rejects_puts() => WorkerReply::TakenButFull(taken.upto),
            Ok(taken) => WorkerReply::Taken(taken.upto),
            Err(error) if error.is_disk_full() => WorkerReply::NoSpace,
            Err(WriteError::NotOwned(_)) => WorkerReply::Refused(RefusalCode::WrongPartition),
            Err(WriteError::NotLeader(_)) => WorkerReply::Elsewhere(None),
            Err(_) => WorkerReply::Refused(RefusalCode::Overloaded),
        }
    }

    async fn answer(&self, shard: Rc<TestShard>, asked: WorkerRequest<'_>) -> WorkerReply {
        match asked {
            WorkerRequest::Take(batch) => {
                self.batches.sent.update(|count| count + 1);
                let sent = frame::open(encode(&batch, 1, 0)).unwrap();
                if self.link.network.draw_fault() {
                    let (port, copy) = (self.clone(), sent.clone());
                    let delay = Duration::from_millis(self.link.network.draw_below(5000));
                    self.link.runtime.spawn(async move {
                        port.link.runtime.sleep(delay).await;
                        if let Some(shard) = port.link.network.shard(place(INDEXES)) {
                            port.take(&shard, &copy).await;
                        }
                    });
                }
                self.take(&shard, &sent).await
            }
            WorkerRequest::Feed(asked) => {
                let partition = shard.serving(asked.partition, asked.generation);
                let Some(partition) = partition else {
                    return WorkerReply::Refused(RefusalCode::WrongPartition);
                };
                let Ok(Some(report)) = partition.changelog().feed_report() else {
                    return WorkerReply::Refused(RefusalCode::Overloaded);
                };
                let sent = report.sent.into_iter();
                let sent = sent.map(|(index, upto, is_filled)| IndexCursorState { index, upto, is_filled });
                let (feed, end) = (report.feed, report.end);
                WorkerReply::Feed(FeedState { feed, end, sent: sent.collect(), ..FeedState::default() })
            }
            WorkerRequest::Get(get) => {
                let partition = shard.serving(get.partition, get.generation);
                let Some(partition) = partition else {
                    return WorkerReply::Refused(RefusalCode::WrongPartition);
                };
                match partition.get(get.key).await {
                    Ok(image) => WorkerReply::Found(image.as_deref().map(<[u8]>::to_vec)),
                    Err(_) => WorkerReply::Refused(RefusalCode::Overloaded),
                }
            }
            WorkerRequest::Clock => WorkerReply::Clock(self.link.runtime.wall_ns()),
            _ => WorkerReply::Refused(RefusalCode::Unsupported),
        }
    }
}

impl Transport for Port {
    fn find<'a>(&'a self, table: TableRef<'a>, key: &'a [u8]) -> Reply<'a, Owner> {
        let id = if table.name == "orders" { TABLE } else { INDEX };
        if table.id.is_some_and(|meant| meant != id) {
            return Box::pin(async { Owner::NoTable });
        }
        let is_owner = |(_, one): &(usize, Rc<TestPartition>)| one.row().table == id && one.row().owns(key);
        let found = self.link.network.replicas().into_iter().find(is_owner).map(|(core, partition)| {
            let row = partition.row();
            let word =
                RouteVersion { partition: row.id, generation: row.generation, ..RouteVersion::default() };
            let (lower, upper, copies) = (row.lower.clone(), row.upper.clone(), vec![place(core)]);
            Rc::new(PartitionLocation { table: id, lower, upper, word, copies, logs: Vec::new() })
        });
        Box::pin(async move { found.map_or(Owner::Unknown, Owner::At) })
    }

    fn ask<'a>(&'a self, at: ShardAddr, asked: WorkerRequest<'a>) -> Reply<'a, WorkerReply> {
        Box::pin(async move {
            let Link { runtime, network, .. } = &self.link;
            runtime.sleep(Duration::from_micros(200)).await;
            let reply = match network.shard(at).filter(|_| !network.draw_fault()) {
                Some(shard) => self.answer(shard, asked).await,
                None => WorkerReply::Silent,
            };
            if matches!(reply, WorkerReply::Silent) || network.draw_fault() {
                runtime.sleep(LOSS_TIMEOUT).await;
                return WorkerReply::Silent;
            }
            reply
        })
    }
}

pub type World = Cluster<Workers>;

#[derive(Default)]
pub struct Workers {
    pub counts: Rc<Counts>,
    pub batches: Rc<Batches>,
    /// Replaces the default rate of TTL deletions.
    pub expired_per_second: Rc<Cell<Option<u32>>>,
    /// Versions of the table's row, and ids of partitions.
    next: u64,
    /// The core whose page file has only [`SMALL_DISK_BYTES`].
    small_disk: Option<usize>,
}

impl Topic for Workers {
    type Id = usize;

    fn place(core: usize) -> ShardAddr {
        place(core)
    }

    fn configure(&self, config: &mut CoreConfig) -> EngineConfig {
        if self.small_disk.map(place) != Some(config.place) {
            return small_engine(config.place, 16 << 20);
        }
        // The memtables must hold a page of a backfill.
        let mut engine = small_engine(config.place, 2 << 20);
        engine.pages.step_bytes = 264 << 10;
        engine.pages.bytes_max = SMALL_DISK_BYTES;
        engine
    }

    fn start(&mut self, _: usize, boot: Boot) -> Rc<TestShard> {
        let port = Rc::new(Port { link: boot.link.clone(), batches: self.batches.clone() });
        let (process, shard, counts) = (boot.process.clone(), boot.open_shard(), self.counts.clone());
        let expired_per_second = self.expired_per_second.clone();
        let pace = RateLimits {
            refill_bytes_per_second: Box::new(|| 64 * 1024),
            expired_per_second: Box::new(move || expired_per_second.get().unwrap_or(1000)),
            expiry_delay: Box::new(|| Duration::ZERO),
        };
        process.spawn(run_workers(shard.clone(), port, process.clone(), Rc::new(pace), counts, |_| ()));
        shard
    }
}

impl World {
    /// A table and an index with one partition each. The table does not know the index yet.
    pub fn new(seed: u64) -> World {
        World::with_small_disk(seed, None)
    }

    /// The same, where one core may have a disk that is soon full.
    pub fn with_small_disk(seed: u64, small_disk: Option<usize>) -> World {
        let schedule = Ordered { poll_interval: SECOND / 4, timeout: 500 * SECOND, drains_first_disk: true };
        let mut world =
            World::empty(seed, schedule, |_| Workers { next: 10, small_disk, ..Workers::default() });
        for (core, table) in [(TABLES, TABLE), (INDEXES, INDEX)] {
            world.start(core);
            let id = PartitionId(core as u64 + 1);
            let row = PartitionRow { table, id, ..PartitionRow::catalogue(Vec::new()) };
            let row = encode_item(&row.to_attributes());
            world.run(world.shard(core).create(id, &row)).unwrap();
        }
        let features = TableFeatures { role: Role::Index, ..TableFeatures::default() };
        world.renew(INDEXES, features);
        world
    }

    /// The partitions of a core, in the order of their keys.
    pub fn partitions(&self, core: usize) -> Vec<Rc<TestPartition>> {
        let mut partitions = self.shard(core).partitions();
        partitions.sort_by(|one, other| one.row().lower.cmp(&other.row().lower));
        partitions
    }

    /// Sends new table features to all partitions of a core.
    pub fn renew(&mut self, core: usize, features: TableFeatures) {
        self.topic.next += 1;
        let row = encode_item(&table(core, self.topic.next, features).to_attributes());
        for partition in self.partitions(core) {
            self.run(partition.changelog().update_features(&row)).unwrap();
        }
    }

    /// Splits a partition at one of its items, if there is a valid split key.
    pub fn split(&mut self, core: usize) {
        let partitions = self.partitions(core);
        let partition = &partitions[self.random.below(partitions.len() as u64) as usize];
        let keys: Vec<Vec<u8>> = self.items(partition).into_keys().collect();
        let Some(key) = keys.get(keys.len() / 2).map(|key| split_key(key, false)) else { return };
        if partition.row().may_part_at(&key) {
            let (left, right) = (PartitionId(self.topic.next + 1), PartitionId(self.topic.next + 2));
            self.topic.next += 2;
            let split = PlannedSplit { key, left, right };
            while let Err(error) = self.run(partition.splitter().split(&split)) {
                assert!(matches!(error, WriteError::Refused(_) | WriteError::NotReady(_)), "{error}");
                self.pass(SECOND / 100);
            }
        }
    }

    /// Puts or deletes an item of the table; it is tried again until that is done.
    pub fn write(&self, id: u64, item: Option<Attributes>) {
        let key = key_of(&attributes(id, &[]));
        let item = item.map(|item| encode_item(&item));
        for _ in 0..1000 {
            let partitions = self.partitions(TABLES);
            let owner = partitions.iter().find(|partition| partition.row().owns(&key)).unwrap();
            let written = match &item {
                Some(item) => self.run(owner.put(&key, item)),
                None => self.run(owner.delete(&key)),
            };
            match written {
                Ok(()) => return,
                Err(
                    WriteError::Refused(_)
                    | WriteError::NotReady(_)
                    | WriteError::Shortage(_)
                    | WriteError::Behind(_),
                ) => {
                    self.pass(SECOND / 10);
                }
                Err(error) => panic!("{error}"),
            }
        }
        panic!("the item is never written");
    }

    fn items(&self, partition: &TestPartition) -> BTreeMap<Vec<u8>, Attributes> {
        let (items_max, bytes_max) = (usize::MAX, usize::MAX);
        let all =
            RangeRequest { lower: &[], upper: None, reverse: false, items_max, bytes_max, filter: None };
        let page = self.run(partition.range(all)).unwrap();
        let item = |image: &[u8]| Item::check(image).unwrap().to_attributes();
        page.items.iter().map(|(key, image)| (key.to_vec(), item(image))).collect()
    }

    /// All items that the partitions of a core have, by their keys.
    pub fn content(&self, core: usize) -> BTreeMap<Vec<u8>, Attributes> {
        self.partitions(core).iter().flat_map(|partition| self.items(partition)).collect()
    }

    pub fn expected(&self) -> BTreeMap<Vec<u8>, Attributes> {
        let (index, schema) = (by_group(IndexStatus::Active), schema());
        let mut rows = BTreeMap::new();
        for (key, item) in self.content(TABLES) {
            let item = encode_item(&item);
            let item = ItemView::check(&item).unwrap();
            if let Some(values) = index.key().unwrap().values(&index.name, &item).unwrap() {
                let row = project(&item, index.held(&schema).as_ref());
                let row = ItemView::check(&row).unwrap().to_attributes();
                rows.insert(index.key().unwrap().global(&values, &key), row);
            }
        }
        rows
    }

    /// Whether every partition reports the index as backfilled and caught up.
    pub fn is_filled(&self) -> bool {
        self.partitions(TABLES).iter().all(|partition| {
            let report = partition.changelog().feed_report().ok().flatten();
            report.is_some_and(|report| {
                report.sent.iter().all(|&(_, upto, is_filled)| is_filled && upto >= report.end)
            })
        })
    }
}

pub fn schema() -> KeySchema {
    KeySchema { partition: attribute("id", KeyType::N), sort: None }
}

pub fn attribute(name: &str, key_type: KeyType) -> KeyAttribute {
    KeyAttribute { name: name.to_owned(), key_type }
}

pub fn by_group(status: IndexStatus) -> GlobalIndex {
    GlobalIndex {
        name: "byGroup".to_owned(),
        table: INDEX,
        status,
        made_ms: 0,
        kind: IndexKind::Secondary(IndexKey {
            partition: vec![attribute("group", KeyType::S)],
            sort: vec![attribute("value", KeyType::N)],
        }),
        projection: Projection::Include(vec!["kept".to_owned()]),
    }
}

pub fn with_index() -> TableFeatures {
    TableFeatures { global: vec![by_group(IndexStatus::Backfilling)], ..TableFeatures::default() }
}

fn table(core: usize, version: u64, features: TableFeatures) -> TableRow {
    let (id, name) = match core {
        TABLES => (TABLE, "orders".to_owned()),
        _ => (INDEX, index_table("orders", "byGroup")),
    };
    TableRow { version, features: TableFeatures { version, ..features }, ..TableRow::new(id, name, schema()) }
}

/// The encoded key of an item of the table.
pub fn key_of(item: &Attributes) -> Vec<u8> {
    encode_item_key(&schema(), item).unwrap()
}

pub fn attributes(id: u64, others: &[(&str, AttributeValue)]) -> Attributes {
    [("id", AttributeValue::N(id.into()))].into_iter().chain(others.iter().cloned()).collect()
}

pub fn text(value: &str) -> AttributeValue {
    AttributeValue::S(value.to_owned())
}

pub fn number(value: u64) -> AttributeValue {
    AttributeValue::N(value.into())
}

/// An item with this id and random attributes. One in four is not indexed.
pub fn some_item(random: &mut Random, id: u64) -> Attributes {
    let mut others = vec![("value", number(random.below(3))), ("other", number(random.below(1000)))];
    if !random.once_in(4) {
        others.push(("group", text(["a", "b", "c"][random.below(3) as usize])));
    }
    if random.once_in(2) {
        others.push(("kept", number(random.below(2))));
    }
    attributes(id, &others)
}
