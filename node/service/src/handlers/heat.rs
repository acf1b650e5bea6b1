//! Hot key requests. Only a partition's leader can serve them.

use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::AskHeat;
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) fn heat(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<AskHeat>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        if !partition.serves() {
            return Err(Rejection::Elsewhere(Box::new(partition.redirect())));
        }
        Ok(reply(&frame.header, &self.meters.heat(&partition)))
    }
}
