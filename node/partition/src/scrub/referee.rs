//! Whoever knows from elsewhere what the copies of a partition must hold.
//!
//! Copies that differ tell only that one is wrong. With three of them the majority is probably right; a referee may know
//! better. Copies that are equal may still differ from what it knows, so it can ask for those too.

use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_storage::Mark;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

/// How long copies wait for what a referee says, or for it to put one away.
pub(crate) const REFEREE_PATIENCE: Duration = Duration::from_secs(600);
/// Most agreements that are kept until somebody asks for them.
const AGREED_MAX: usize = 1000;

/// What a referee says, once it is known.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Knows from elsewhere what the copies of a partition must hold.
pub trait Referee {
    /// The [content hash](evenkeel_storage::Mark::content_hash) at a mark, if that is sure.
    fn hash_at<'a>(&'a self, row: &'a PartitionRow, mark: Slot) -> Answer<'a, Option<u128>>;

    /// Keeps what the copy here holds, before it is replaced. It may give up, and does so after a while.
    fn put_away<'a>(&'a self, row: &'a PartitionRow) -> Answer<'a, ()>;
}

/// Copies of a partition that were found equal at a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Agreed {
    /// The partition.
    pub partition: PartitionId,
    /// Its generation.
    pub generation: Generation,
    /// The mark, and what all copies hold there.
    pub mark: Mark,
    /// How many copies there were.
    pub copies: usize,
}

/// What was agreed on lately, the newest first, and one mark of each partition.
#[derive(Default)]
pub(crate) struct Agreements(RefCell<VecDeque<Agreed>>);

impl Agreements {
    /// All copies hold the same at a mark.
    pub fn add(&self, agreed: Agreed) {
        let mut all = self.0.borrow_mut();
        all.retain(|one| one.partition != agreed.partition);
        all.truncate(AGREED_MAX - 1);
        all.push_front(agreed);
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Partitions led from here whose copies were all found equal at a mark since this was last asked, the newest mark first.
    /// Where there is no [`Referee`], none is remembered. With one, a single copy agrees with itself.
    pub fn take_agreed(&self) -> Vec<Agreed> {
        self.core.hub.scrub.agreed.0.take().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_mark_of_each_partition_is_kept_and_not_too_many() {
        let agreements = Agreements::default();
        let agreed = |id: u64, slot: u64| Agreed {
            partition: PartitionId(id),
            generation: Generation(1),
            mark: Mark { slot: Slot(slot), content_hash: 7 },
            copies: 3,
        };
        (0..2000).for_each(|id| agreements.add(agreed(id, 1)));
        agreements.add(agreed(1500, 2));
        let kept = agreements.0.take();
        assert_eq!((kept.len(), kept[0], kept[1]), (AGREED_MAX, agreed(1500, 2), agreed(1999, 1)));
        assert_eq!(kept.iter().filter(|one| one.partition == PartitionId(1500)).count(), 1);
    }
}
