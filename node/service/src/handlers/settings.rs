//! Requests that set and report the table settings of this shard's partitions.

use super::items::leader_timeout;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_control::commands::renew_settings;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{AskSettings, Done, KnownSettings, RenewSettings};
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn renew_settings(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let order = RenewSettings::from(decode::<RenewSettings>(frame).map_err(malformed)?);
        renew_settings(&self.shard, &order, leader_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn known_settings(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<AskSettings>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        if !partition.serves() {
            return Err(Rejection::Elsewhere(Box::new(partition.redirect())));
        }
        Ok(reply(&frame.header, &KnownSettings { settings: partition.settings() }))
    }
}
