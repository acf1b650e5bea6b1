//! Which keys of a partition take the most. Only its leader knows.

use super::Service;
use super::answers::{Unanswered, malformed, reply};
use bytes::Bytes;
use evenkeel_wire::message::AskHeat;
use evenkeel_wire::{Frame, decode};

impl Service {
    pub(super) fn heat(&self, frame: &Frame) -> Result<Bytes, Unanswered> {
        let asked = decode::<AskHeat>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        if !partition.serves() {
            return Err(Unanswered::Elsewhere(Box::new(partition.redirect())));
        }
        Ok(reply(&frame.header, &self.meters.heat(&partition)))
    }
}
