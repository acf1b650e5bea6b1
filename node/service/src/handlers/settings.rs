//! What partitions of this shard are told of their tables, and what they say about it.

use super::answers::{Unanswered, malformed, reply};
use super::items::leader_patience;
use super::members::from_a_node;
use super::{Caller, Service};
use bytes::Bytes;
use evenkeel_control::orders::renew_settings;
use evenkeel_wire::message::{AskSettings, Done, KnownSettings, RenewSettings};
use evenkeel_wire::{Frame, decode};

impl Service {
    pub(super) async fn renew_settings(&self, caller: &Caller, frame: &Frame) -> Result<Bytes, Unanswered> {
        from_a_node(caller)?;
        let order = RenewSettings::from(decode::<RenewSettings>(frame).map_err(malformed)?);
        renew_settings(&self.shard, &order, leader_patience(&frame.header)).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn known_settings(&self, frame: &Frame) -> Result<Bytes, Unanswered> {
        let asked = decode::<AskSettings>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        if !partition.serves() {
            return Err(Unanswered::Elsewhere(Box::new(partition.redirect())));
        }
        Ok(reply(&frame.header, &KnownSettings { settings: partition.settings() }))
    }
}
