//! Allocates the ids of tables and partitions, in batches.

use super::{Catalogue, Ids, Tenure};
use crate::error::ControlError;
use evenkeel_model::catalogue::SequenceRow;

/// Ids reserved from the catalogue per batch. A leader change discards the remainder.
const IDS_AT_ONCE: u64 = 1000;

/// An upper bound on the ids allocated in a lost part of the catalogue's log.
const IDS_LOST_MAX: u64 = 1 << 32;

impl Catalogue {
    /// Allocates `count` consecutive unused ids and returns the first.
    pub(crate) async fn take_ids(&self, tenure: Tenure, count: u64) -> Result<u64, ControlError> {
        let lost = if self.may_have_lost_ids() { IDS_LOST_MAX } else { 0 };
        self.ids.lock().await.take(self, tenure, count, lost).await
    }

    /// Whether the catalogue's only replica has lost writes. Partitions it has forgotten may then still exist on their
    /// shards under their ids.
    fn may_have_lost_ids(&self) -> bool {
        let is_only = self.partition().redirect().members.addresses.len() == 1;
        is_only && self.shard.may_lack_replicas()
    }
}

impl Ids {
    async fn take(
        &mut self,
        catalogue: &Catalogue,
        tenure: Tenure,
        count: u64,
        lost: u64,
    ) -> Result<u64, ControlError> {
        if self.tenure != Some(tenure) || self.left < count {
            let last = catalogue.sequence().await?.last + lost;
            assert!(self.tenure != Some(tenure) || last + 1 >= self.next + self.left, "ids are never reused");
            let taken = IDS_AT_ONCE.max(count);
            catalogue.put_sequence(tenure, SequenceRow { last: last + taken }).await?;
            *self = Ids { tenure: Some(tenure), next: last + 1, left: taken };
        }
        let first = self.next;
        assert!(first > 0, "id 0 is the catalogue's");
        (self.next, self.left) = (first + count, self.left - count);
        Ok(first)
    }
}
