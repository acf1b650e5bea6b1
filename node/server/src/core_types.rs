//! The service and the shard on the real disk and runtime.

use evenkeel_driver::{CoreDisk, CoreRuntime};
use evenkeel_partition::Shard;

/// The service as it runs on a core.
pub type CoreService = evenkeel_node_service::Service<CoreDisk, CoreRuntime>;
/// A shard as it runs on a core.
pub type CoreShard = Shard<CoreDisk, CoreRuntime>;
