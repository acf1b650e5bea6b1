//! Fixtures of this crate's unit tests.

use crate::settings::{LiveSettings, Settings};
use evenkeel_model::NodeId;
pub use evenkeel_partition::testing::{GENERATION, TABLE, TestShard, WHOLE, split, with_partition};
use evenkeel_wire::message::NodeAddress;
use std::sync::Arc;

/// The address of a node with this many shards.
pub fn address(id: u32, shards: u16) -> NodeAddress {
    NodeAddress { id: NodeId(id), zone: "a".to_owned(), host: format!("db{id}"), port_base: 7000, shards }
}

/// Settings with these limits.
pub fn live(throttle: bool, partition_units: u32) -> Arc<LiveSettings> {
    Arc::new(LiveSettings::new(&Settings { throttle, partition_units, ..Settings::default() }))
}
