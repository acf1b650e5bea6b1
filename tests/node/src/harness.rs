//! One cluster on in-memory disks, a simulated network and virtual time. Each family of tests adds a [`Topic`].

mod cluster;
mod network;
mod schedule;

use evenkeel_host::Mutant;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{
    AttributeValue, Attributes, Generation, KeyAttribute, KeySchema, KeyType, NodeId, ReplicaDescriptor,
    ShardAddr, ShardId, compact,
};
use evenkeel_partition::{OUTCOME_TTL_NS, Partition};
use evenkeel_paxos::{MemberId, MemberKind};
use evenkeel_storage::{EngineConfig, Recovery};
use evenkeel_wire::message::{Billing, CreateTable};
use evenkeel_wire::{Frame, Message, encode, frame};
use std::time::Duration;

pub use cluster::{Boot, Cluster, InFlight, Topic};
pub use evenkeel_partition::testing::{TestShard, open_alone};
pub use evenkeel_storage::testing::TestEngine;
pub use network::{Delivery, Link, Network};
pub use schedule::{Ordered, Shuffled};

pub type TestPartition = Partition<MemoryDisk, TestRuntime>;

pub const SECOND: Duration = Duration::from_secs(1);
pub const GENERATION: Generation = Generation(1);

/// Cores are numbered from 0, each on a node of its own.
pub fn place(core: usize) -> ShardAddr {
    ShardAddr { node: NodeId(core as u32 + 1), shard: ShardId(0) }
}

fn core_at(place: ShardAddr) -> usize {
    place.node.0 as usize - 1
}

pub fn descriptor(core: usize) -> ReplicaDescriptor {
    ReplicaDescriptor { member: MemberId(core as u32 + 1), kind: MemberKind::Storage, place: place(core) }
}

pub fn item(text: &str) -> Vec<u8> {
    compact::encode(&Attributes::from_iter([("text", AttributeValue::S(text.to_owned()))]))
}

/// A request as a node receives it.
pub fn received<M: Message>(request: &M) -> Frame {
    frame::open(encode(request, 0, 0)).unwrap()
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

pub fn small_engine(place: ShardAddr, memtable_bytes_max: u64) -> EngineConfig {
    EngineConfig { memtable_bytes_max, ..EngineConfig::small(place, OUTCOME_TTL_NS) }
}

pub fn open_engine(runtime: &TestRuntime, disk: &MemoryDisk, config: EngineConfig) -> (TestEngine, Recovery) {
    evenkeel_storage::testing::open(runtime, disk, config).unwrap()
}

/// Runs a script that returns whether one property held. It must hold, and the mutant must violate it. A mutant that
/// only derails the script panics, and so fails the test.
#[track_caller]
pub fn holds_unless(mutant: &'static [Mutant], script: fn(&'static [Mutant]) -> bool) {
    assert!(script(&[]), "the property is violated");
    assert!(!script(mutant), "{mutant:?} is not detected");
}
