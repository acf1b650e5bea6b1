//! Delivery of a global table's replication configuration to a partition.

use super::items::leader_timeout;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_control::commands::configure_replication;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::ConfigureReplication;
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn configure_replication(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let order = ConfigureReplication::from(decode::<ConfigureReplication>(frame).map_err(malformed)?);
        let configured = configure_replication(&self.shard, &order, leader_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &configured))
    }
}
