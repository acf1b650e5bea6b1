//! The long operations of a shard's storage engine, compiled in this crate only.
//!
//! The engine is generic, so another crate that called it with the node's disk and runtime would compile recovery and
//! flushing again. Through these functions, `bench engine` runs the very machine code that a node does.

use crate::core_types::ShardDisk;
use evenkeel_driver::CoreRuntime;
use evenkeel_model::PartitionId;
use evenkeel_storage::{CheckpointError, Engine, EngineConfig, OpenError, Recovery};
use std::pin::Pin;

/// The engine of a shard.
pub type ShardEngine = Engine<ShardDisk, CoreRuntime>;

type Operation<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + 'a>>;

/// See [`Engine::open`].
pub fn open(
    disk: ShardDisk,
    runtime: CoreRuntime,
    config: EngineConfig,
) -> Operation<'static, (ShardEngine, Recovery), OpenError> {
    Box::pin(Engine::open(disk, runtime, config))
}

/// Flushes a partition that has no state beside its items.
pub fn flush(engine: &ShardEngine, id: PartitionId) -> Operation<'_, (), CheckpointError> {
    Box::pin(async move { engine.trees().checkpoint(id, &[]).await })
}

/// Commits the flushed trees.
pub fn commit_checkpoint(engine: &ShardEngine) -> Operation<'_, (), CheckpointError> {
    Box::pin(engine.committer().commit_checkpoint())
}
