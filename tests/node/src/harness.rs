//! The in-memory stack that all tests share. Each area adds the network and the faults that it needs.

use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{
    AttributeValue, Attributes, Generation, KeyAttribute, KeySchema, KeyType, NodeId, ReplicaDescriptor,
    ShardAddr, ShardId, encode_item,
};
use evenkeel_partition::{CoreConfig, OUTCOMES_KEPT_NS, Partition, Shard};
use evenkeel_paxos::{MemberId, MemberKind};
use evenkeel_storage::{Engine, EngineConfig, Recovery};
use evenkeel_wire::message::{Billing, CreateTable};
use std::time::Duration;

pub type TestEngine = Engine<MemoryDisk, TestRuntime>;
pub type TestShard = Shard<MemoryDisk, TestRuntime>;
pub type TestPartition = Partition<MemoryDisk, TestRuntime>;

pub const SECOND: Duration = Duration::from_secs(1);
pub const GENERATION: Generation = Generation(1);

/// Cores are numbered from 0, each on a node of its own.
pub fn place(core: usize) -> ShardAddr {
    ShardAddr { node: NodeId(core as u32 + 1), shard: ShardId(0) }
}

pub fn descriptor(core: usize) -> ReplicaDescriptor {
    ReplicaDescriptor { member: MemberId(core as u32 + 1), kind: MemberKind::Storage, place: place(core) }
}

pub fn item(text: &str) -> Vec<u8> {
    encode_item(&Attributes::from_iter([("text", AttributeValue::S(text.to_owned()))]))
}

pub fn on_demand_table(name: &str) -> CreateTable {
    let partition = KeyAttribute { name: "id".to_owned(), key_type: KeyType::S };
    CreateTable {
        name: name.to_owned(),
        schema: KeySchema { partition, sort: None },
        billing: Billing::OnDemand,
        deletion_protection: false,
        tags: Vec::new(),
    }
}

pub fn small_engine(place: ShardAddr, table_bytes_max: u64) -> EngineConfig {
    EngineConfig { table_bytes_max, ..EngineConfig::small(place, OUTCOMES_KEPT_NS) }
}

pub fn open_engine(runtime: &TestRuntime, disk: &MemoryDisk, config: EngineConfig) -> (TestEngine, Recovery) {
    runtime.block_on(disk, Engine::open(disk.clone(), runtime.clone(), config)).unwrap()
}

/// Opens a shard without peers.
pub fn open_alone(runtime: &TestRuntime, disk: &MemoryDisk, config: EngineConfig) -> TestShard {
    let core = CoreConfig::alone(ShardAddr { node: config.node, shard: config.shard });
    let (engine, recovery) = open_engine(runtime, disk, config);
    Shard::open(engine, runtime.clone(), core, &recovery).unwrap()
}
