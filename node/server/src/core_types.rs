//! The service and the shard on the real disk and runtime.

use evenkeel_driver::{CoreDisk, CoreRuntime};
use evenkeel_host::queue::QueuedDisk;
use evenkeel_partition::Shard;

/// A shard's files, behind the bound of their drive.
pub type ShardDisk = QueuedDisk<CoreDisk, CoreRuntime>;
/// The service as it runs on a core.
pub type CoreService = evenkeel_node_service::Service<ShardDisk, CoreRuntime>;
/// A shard as it runs on a core.
pub type CoreShard = Shard<ShardDisk, CoreRuntime>;
