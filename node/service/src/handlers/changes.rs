//! Requests about changes of items: from the partitions of a table to those of its indexes, and from readers of its stream.

use super::answers::{Unanswered, malformed, reply};
use super::items::Asked;
use super::members::from_a_node;
use super::{Caller, CorePartition, Service};
use bytes::Bytes;
use evenkeel_changes::orders;
use evenkeel_control::orders::feed_state;
use evenkeel_host::Runtime;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::write_units;
use evenkeel_wire::message::{AskClock, AskFeed, Clock, ReadChanges, TakeChanges};
use evenkeel_wire::{Frame, decode};

impl Service {
    pub(super) async fn take_changes(&self, caller: &Caller, frame: &Frame) -> Result<Bytes, Unanswered> {
        from_a_node(caller)?;
        let batch = decode::<TakeChanges>(frame).map_err(malformed)?;
        let key = orders::first_key(batch);
        let asked = Asked::new(&frame.header, &batch.partition, &batch.generation, key);
        let owner = self.owner(&asked)?;
        let take = async |owner: &CorePartition| orders::take_changes_in(owner, batch).await;
        let taken = self.ask_owner(caller, &asked, owner.clone(), take).await?;
        // Writers have paid for this already, but the partition may have to be split because of it.
        for row in batch.rows.iter() {
            let bytes = row.item.as_deref().map_or(0, stored_item_bytes);
            self.meters.note_write(&owner, &row.key, write_units(bytes));
        }
        Ok(reply(&frame.header, &taken))
    }

    pub(super) fn feed_state(&self, frame: &Frame) -> Result<Bytes, Unanswered> {
        let asked = AskFeed::from(decode::<AskFeed>(frame).map_err(malformed)?);
        Ok(reply(&frame.header, &feed_state(&self.shard, &asked)?))
    }

    pub(super) async fn read_changes(&self, frame: &Frame) -> Result<Bytes, Unanswered> {
        let asked = ReadChanges::from(decode::<ReadChanges>(frame).map_err(malformed)?);
        let records = orders::read_changes(&self.shard, &asked).await?;
        Ok(reply(&frame.header, &records.answer()))
    }

    pub(super) fn clock(&self, frame: &Frame) -> Result<Bytes, Unanswered> {
        decode::<AskClock>(frame).map_err(malformed)?;
        Ok(reply(&frame.header, &Clock { wall_ns: self.runtime.wall_ns() }))
    }
}
