//! The engine on an in-memory disk, for tests.
//!
//! These functions are not generic, so the code that they reach is compiled here, once for all test binaries.

use crate::{Engine, EngineConfig, OpenError, RangeQuery, ReadError, Recovery};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::PartitionId;
use std::pin::pin;
use std::task::{Context, Waker};

/// An engine in memory, with virtual time.
pub type TestEngine = Engine<MemoryDisk, TestRuntime>;
/// Keys with their items.
pub type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// Opens an engine and waits for its recovery.
pub fn open(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    config: EngineConfig,
) -> Result<(TestEngine, Recovery), OpenError> {
    runtime.block_on(disk, Engine::open(disk.clone(), runtime.clone(), config))
}

/// Flushes a partition and commits the checkpoint.
#[track_caller]
pub fn flush_and_commit(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: &TestEngine,
    id: PartitionId,
    state: &[u8],
) {
    runtime.block_on(disk, engine.trees().checkpoint(id, state)).expect("the flush succeeds");
    runtime.block_on(disk, engine.committer().commit_checkpoint()).expect("the commit succeeds");
}

/// Whether a flush or checkpoint commit is due.
pub fn is_due(engine: &TestEngine) -> bool {
    let mut due = pin!(engine.schedule().checkpoints_due());
    due.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Reads a whole partition in pages of three items.
pub fn try_items(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: &TestEngine,
    id: PartitionId,
) -> Result<Items, ReadError> {
    let mut found = Items::new();
    let mut lower = Vec::new();
    loop {
        let query = RangeQuery { lower, upper: None, reverse: false, items_max: 3, bytes_max: usize::MAX };
        let page = runtime.block_on(disk, engine.reader().range(id, query))?;
        found.extend(page.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec())));
        if !page.more {
            return Ok(found);
        }
        lower = found.last().expect("more items follow some").0.clone();
        lower.push(0);
    }
}
