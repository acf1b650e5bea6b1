//! An independent source of truth for the contents of replicas.
//!
//! A mismatch shows only that one replica is wrong. With three, the majority is probably right, but a verifier may know
//! better. Equal replicas may also differ from it, so it can poll for agreements too.

use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_storage::tree::compare::KeyRange;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

/// Timeout for a verifier's verdict, or for it to save a replica's data.
pub(crate) const VERIFIER_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum agreements kept until they are taken.
const AGREEMENTS_MAX: usize = 1000;

/// The future of a verifier's response.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Knows independently what a partition's replicas must contain.
pub trait Verifier {
    /// The [content hash](evenkeel_storage::ConsistencyPoint::content_hash) of a key range at a consistency point, if known for certain.
    fn hash_at<'a>(
        &'a self,
        row: &'a PartitionRow,
        point: Slot,
        range: &'a KeyRange,
    ) -> Answer<'a, Option<u128>>;

    /// Saves the local replica's data before it is replaced. Best effort, with a timeout.
    fn preserve<'a>(&'a self, row: &'a PartitionRow) -> Answer<'a, ()>;
}

/// A consistency point at which a partition's replicas were equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agreement {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The last consistency point.
    pub point: Slot,
    /// If the keys were compared range by range: the lower bound of each, ascending, and its own point.
    pub ranges: Vec<(Vec<u8>, Slot)>,
    /// The common hash of all keys.
    pub content_hash: u128,
    /// The number of replicas.
    pub copies: usize,
}

/// Recent agreements, newest first, one per partition.
#[derive(Default)]
pub(crate) struct Agreements(RefCell<VecDeque<Agreement>>);

impl Agreements {
    pub fn add(&self, agreed: Agreement) {
        let mut all = self.0.borrow_mut();
        all.retain(|one| one.partition != agreed.partition);
        all.truncate(AGREEMENTS_MAX - 1);
        all.push_front(agreed);
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Takes the agreements of locally led partitions since the last call, newest first. None are recorded without a
    /// [`Verifier`]. With one, a single replica agrees with itself.
    pub fn take_agreements(&self) -> Vec<Agreement> {
        self.core.hub.scrub.agreed.0.take().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agreements_are_bounded_and_keep_the_newest_per_partition() {
        let agreements = Agreements::default();
        let agreed = |id: u64, slot: u64| Agreement {
            partition: PartitionId(id),
            generation: Generation(1),
            point: Slot(slot),
            ranges: Vec::new(),
            content_hash: 7,
            copies: 3,
        };
        for id in 0..2000 {
            agreements.add(agreed(id, 1));
        }
        agreements.add(agreed(1500, 2));
        let kept = agreements.0.take();
        assert_eq!((kept.len(), &kept[0], &kept[1]), (AGREEMENTS_MAX, &agreed(1500, 2), &agreed(1999, 1)));
        assert_eq!(kept.iter().filter(|one| one.partition == PartitionId(1500)).count(), 1);
    }
}
