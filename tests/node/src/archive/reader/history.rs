//! A per-entry model of partition contents, and archives that hold parts of it.

use bytes::Bytes;
use evenkeel_archive::Item;
use evenkeel_archive::format::{PartBuilder, add_record, encode_log};
use evenkeel_archive::names::Folder;
use evenkeel_host::Objects;
use evenkeel_host::memory::{MemoryDisk, MemoryObjects, Random, TestRuntime};
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit};
use evenkeel_model::item::outline;
use evenkeel_model::{
    Ballot, ClusterId, Generation, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr,
    ShardId, Slot, TableId, Timestamp, encode_item,
};
use evenkeel_storage::wal::record::{
    RecordHeader, RecordKind, RecordView, payload_bytes, stored_checksum, write_payload,
};
use evenkeel_storage::{Operation, Position, item_hash};
use std::collections::BTreeMap;
use std::rc::Rc;

pub const CLUSTER: ClusterId = ClusterId(7);
pub const TABLE: TableId = TableId(3);
const DESCRIPTOR: ReplicaDescriptor = ReplicaDescriptor {
    member: MemberId(1),
    kind: MemberKind::Storage,
    place: ShardAddr { node: NodeId(0x11), shard: ShardId(0x21) },
};
/// The final single-member membership, as encoded in a split entry.
const LAST_MEMBERS: [u8; 24] =
    [2, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0xFF, 1, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0x21, 0, 0x11, 0, 0, 0];

pub type Content = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone)]
pub struct Step {
    pub at: Position,
    pub time: Timestamp,
    pub record: Vec<u8>,
    pub content: Content,
}

pub struct History {
    pub row: PartitionRow,
    /// Its parent's last entry, and its initial contents.
    pub begin: Step,
    pub steps: Vec<Step>,
    /// Whether it was split.
    pub is_over: bool,
}

impl Step {
    fn nothing() -> Step {
        let (at, time) = (Position::default(), Timestamp(0));
        Step { at, time, record: Vec::new(), content: Content::new() }
    }
}

impl History {
    pub fn new(row: PartitionRow) -> History {
        History { row, begin: Step::nothing(), steps: Vec::new(), is_over: false }
    }

    pub fn folder(&self) -> Folder {
        Folder { cluster: CLUSTER, table: self.row.table, partition: self.row.id }
    }

    pub fn last(&self) -> &Step {
        self.steps.last().unwrap_or(&self.begin)
    }

    /// The greatest time so far.
    pub fn time(&self) -> Timestamp {
        self.steps.iter().map(|step| step.time).max().unwrap_or_default().max(self.begin.time)
    }

    pub fn write(&mut self, time: Timestamp, operations: &[Operation], metadata: &[u8]) {
        let step = self.next(self.last(), time, operations, metadata);
        self.steps.push(step);
    }

    /// The step that results from appending such an entry.
    pub fn next(&self, before: &Step, time: Timestamp, operations: &[Operation], metadata: &[u8]) -> Step {
        let (at, record) = entry(&self.row, before.at, time, operations, metadata);
        let mut content = before.content.clone();
        for operation in operations {
            match operation {
                Operation::Put { key, image } => content.insert(key.to_vec(), image.to_vec()),
                Operation::Delete { key } => content.remove(&key[..]),
            };
        }
        Step { at, time, record, content }
    }

    /// Splits the partition at a key into two with these ids.
    pub fn split(&mut self, key: Vec<u8>, ids: [u64; 2]) -> [History; 2] {
        let [left, right] = ids.map(PartitionId);
        let rows = self.row.halves(&PlannedSplit { key, left, right }, Generation(9), &[DESCRIPTOR]);
        let counted = |row: &PartitionRow| {
            let stored = encode_item(&row.to_attributes());
            [&(stored.len() as u32).to_le_bytes()[..], &stored].concat()
        };
        let metadata = [&[5, 1][..], &LAST_MEMBERS, &counted(&rows[0]), &counted(&rows[1])].concat();
        self.write(Timestamp(self.time().0 + 1), &[], &metadata);
        self.is_over = true;
        rows.map(|row| {
            let mut begin = self.last().clone();
            begin.content.retain(|key, _| row.owns(key));
            History { begin, ..History::new(row) }
        })
    }

    /// A log object with entries that follow a step.
    pub fn log(&self, before: &Step, steps: &[Step]) -> (String, Bytes) {
        let records: Vec<u8> = steps.iter().flat_map(|step| step.record.clone()).collect();
        let (name, object) = encode_log(self.folder(), self.row.generation, before.at, &records);
        (name.in_folder(self.folder()), object)
    }

    /// A log object with the entries from index `from` to `to`.
    pub fn log_of(&self, from: usize, to: usize) -> (String, Bytes) {
        let before = if from == 0 { &self.begin } else { &self.steps[from - 1] };
        self.log(before, &self.steps[from..to])
    }

    /// The objects of a snapshot as of an entry, the manifest last.
    pub fn base(&self, step: usize, writer: u64, is_verified: bool) -> Vec<(String, Bytes)> {
        let step = &self.steps[step];
        let time = self.steps.iter().filter(|one| one.at.slot <= step.at.slot).map(|one| one.time).max();
        let mut parts = PartBuilder::new(self.folder(), self.row.generation, step.at.slot, writer);
        let full: Vec<_> = step.content.iter().filter_map(|(key, image)| parts.add(key, image)).collect();
        let (last, (name, manifest)) = parts.finish(step.at, time.unwrap().max(self.begin.time), is_verified);
        let parts = full.into_iter().chain(last).map(|(name, part)| (name.in_folder(self.folder()), part));
        parts.chain([(name.in_folder(self.folder()), manifest)]).collect()
    }
}

/// The next entry's position and archived record.
pub fn entry(
    row: &PartitionRow,
    before: Position,
    time: Timestamp,
    operations: &[Operation],
    metadata: &[u8],
) -> (Position, Vec<u8>) {
    let header = RecordHeader {
        partition: row.id,
        generation: row.generation,
        kind: RecordKind::Entry,
        lasting: !metadata.is_empty(),
        has_kind: !metadata.is_empty(),
        is_rewrite: false,
        ballot: Ballot { round: 3, replica: 1 },
        slot: before.slot.next(),
        chosen: Slot(0),
        timestamp: time,
    };
    let (mut record, mut payload) = (Vec::new(), vec![0; payload_bytes(operations, metadata)]);
    write_payload(&mut payload, operations, metadata);
    let checksum = stored_checksum(&header, before.checksum, &payload);
    add_record(&mut record, &RecordView { header, checksum, payload: &payload });
    (Position { slot: header.slot, checksum }, record)
}

/// The first partition of the table, which has all keys.
pub fn whole(id: u64) -> PartitionRow {
    PartitionRow { table: TABLE, id: PartitionId(id), ..PartitionRow::catalogue(vec![DESCRIPTOR]) }
}

pub fn put(key: &[u8], image: &[u8]) -> Operation {
    let image = [&outline(image.len() as u32)[..], image].concat();
    Operation::Put { key: Rc::from(key), image: Rc::from(image) }
}

pub fn delete(key: &[u8]) -> Operation {
    Operation::Delete { key: Rc::from(key) }
}

/// Randomly written and split partitions. `step` is the maximum time between entries.
pub fn random_table(random: &mut Random, step: u64) -> Vec<History> {
    let (mut open, mut done, mut ids) = (vec![History::new(whole(1))], Vec::new(), 1);
    while let Some(mut history) = open.pop() {
        for _ in 0..2 + random.below(20) {
            let time = Timestamp(history.time().0 + 1 + random.below(step));
            let key = [random.below(250) as u8 + 1, 9];
            // Consensus writes no-op entries, some without a timestamp.
            match random.below(8) {
                0 => history.write(Timestamp(0), &[], &[]),
                1 => history.write(time, &[], &[]),
                _ if !history.row.owns(&key) => history.write(time, &[], &[]),
                2 | 3 => history.write(time, &[delete(&key)], &[]),
                _ => history.write(time, &[put(&key, &random.bits().to_le_bytes())], &[]),
            }
        }
        let key = vec![random.below(250) as u8 + 2];
        if ids < 9 && history.row.owns(&key) && history.row.lower < key && !random.once_in(4) {
            open.extend(history.split(key, [ids + 1, ids + 2]));
            ids += 2;
        }
        done.push(history);
    }
    done.sort_by_key(|history| history.row.id);
    done
}

pub struct Fixture {
    pub runtime: TestRuntime,
    pub disk: MemoryDisk,
    pub store: MemoryObjects<TestRuntime>,
    pub scratch: MemoryObjects<TestRuntime>,
}

impl Fixture {
    pub fn new(seed: u64) -> Fixture {
        let runtime = TestRuntime::new(seed);
        let [store, scratch] = [1, 2].map(|more| MemoryObjects::new(runtime.clone(), seed + more));
        Fixture { runtime, disk: MemoryDisk::automatic(), store, scratch }
    }

    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    pub fn put(&self, objects: impl IntoIterator<Item = (String, Bytes)>) {
        for (name, content) in objects {
            self.run(self.store.put(&name, content)).unwrap();
        }
    }

    pub fn put_parent(&self, history: &History) {
        self.put(history.row.parent.map(|parent| (history.folder().parent(parent), Bytes::new())));
    }
}

pub fn hash(content: &Content) -> u128 {
    content.iter().fold(0, |sum, (key, image)| sum.wrapping_add(item_hash(key, image)))
}

pub fn content(items: &[Item]) -> Content {
    items.iter().map(|item| (item.key.to_vec(), item.image.to_vec())).collect()
}
