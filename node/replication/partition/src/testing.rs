//! A shard on an in-memory disk, for tests.
//!
//! These functions are not generic, so the code that they reach is compiled here, once for all test binaries.

#![expect(clippy::unwrap_used, reason = "a fixture fails the test that calls it")]

use crate::format::entry_metadata::EntryMetadata;
use crate::partition::write::Proposal;
use crate::sessions::TokenMetadata;
use crate::{CoreConfig, OUTCOME_TTL_NS, Partition, RequestToken, Shard};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit};
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{Generation, NodeId, PartitionId, ShardAddr, ShardId, TableId, encode_item};
use evenkeel_storage::testing::{Items, open};
use evenkeel_storage::{EngineConfig, Entry, Operation};

/// A shard in memory.
pub type TestShard = Shard<MemoryDisk, TestRuntime>;

/// The partition that [`with_partition`] creates.
pub const WHOLE: PartitionId = PartitionId(7);
pub const GENERATION: Generation = Generation(1);
pub const TABLE: TableId = TableId(3);

/// Opens a shard without peers.
pub fn open_alone(runtime: &TestRuntime, disk: &MemoryDisk, config: EngineConfig) -> TestShard {
    let core = CoreConfig::alone(ShardAddr { node: config.node, shard: config.shard });
    let (engine, recovery) = open(runtime, disk, config).unwrap();
    Shard::open(engine, runtime.clone(), core, &recovery).unwrap()
}

/// A shard with one partition, which owns the keys from 10 to 20.
pub fn with_partition(runtime: &TestRuntime, disk: &MemoryDisk) -> TestShard {
    let address = ShardAddr { node: NodeId(1), shard: ShardId(0) };
    let shard = open_alone(runtime, disk, EngineConfig::small(address, OUTCOME_TTL_NS));
    let row = PartitionRow {
        table: TABLE,
        id: WHOLE,
        lower: vec![10],
        upper: Some(vec![20]),
        ..PartitionRow::catalogue(Vec::new())
    };
    runtime.block_on(disk, shard.create(WHOLE, &encode_item(&row.to_attributes()))).unwrap();
    shard
}

/// Splits that partition at 15, into 8 and 9.
pub fn split(runtime: &TestRuntime, disk: &MemoryDisk, shard: &TestShard) {
    let split = PlannedSplit { key: vec![15], left: PartitionId(8), right: PartitionId(9) };
    let parent = shard.serving(WHOLE, GENERATION).unwrap();
    runtime.block_on(disk, parent.splitter().split(&split)).unwrap();
}

/// Stores rows exactly as given, in one entry, so that tests can make the forms that only earlier releases wrote.
/// `returned` makes the entry the write of a request, with the old item that its retry gets.
pub async fn store_rows(
    leader: &Partition<MemoryDisk, TestRuntime>,
    rows: Items,
    returned: Option<(RequestToken, &[u8])>,
) {
    let tenure = leader.tenure().unwrap();
    let entry = returned.map_or_else(Entry::default, |(token, old)| {
        EntryMetadata::Token(TokenMetadata { token, new: ReturnContent::Item, old: Some(old) }).entry()
    });
    let operations = rows
        .into_iter()
        .map(|(key, image)| Operation::Put { key: key.into(), image: image.into() })
        .collect();
    let proposed = leader.propose_next(&mut leader.group.borrow_mut(), |slot, timestamp| Entry {
        slot,
        timestamp,
        operations,
        ..entry
    });
    let slot = proposed.map_err(|refused| leader.propose_error(refused)).unwrap();
    leader.lifecycle.chosen(Proposal { slot, tenure }).await.unwrap();
}
