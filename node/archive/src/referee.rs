//! The archive as a tie-breaker between a partition's replicas.

use crate::archiver::Archiver;
use crate::base::Shelf;
use crate::courier::Courier;
use crate::limits::SENT_PATIENCE;
use crate::mistakes;
use crate::wanted::Until;
use evenkeel_host::together::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_partition::{Answer, Referee};
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// Derives the expected replica content from the archive.
pub struct ArchiveReferee<D: Disk, R: Runtime> {
    courier: Courier,
    archiver: RefCell<Weak<Archiver<D, R>>>,
}

impl<D: Disk, R: Runtime> ArchiveReferee<D, R> {
    /// A referee for a shard that is about to be opened.
    pub fn new(courier: Courier) -> Rc<ArchiveReferee<D, R>> {
        Rc::new(ArchiveReferee { courier, archiver: RefCell::new(Weak::new()) })
    }

    /// Attaches the shard's archiver once it exists.
    pub fn meet(&self, archiver: &Rc<Archiver<D, R>>) {
        self.archiver.replace(Rc::downgrade(archiver));
    }

    fn archiver(&self) -> Option<Rc<Archiver<D, R>>> {
        self.archiver.borrow().upgrade()
    }
}

impl<D: Disk, R: Runtime> Referee for ArchiveReferee<D, R> {
    fn hash_at<'a>(&'a self, row: &'a PartitionRow, mark: Slot) -> Answer<'a, Option<u128>> {
        Box::pin(async move {
            let archiver = self.archiver()?;
            let partition = archiver.shard.serving(row.id, row.generation)?;
            let known = async {
                let sent = archiver.until_archived(&partition, mark);
                archiver.runtime.within(SENT_PATIENCE, sent).await?;
                let rebuilt = self.courier.hash(archiver.wanted(row, Until::Slot(mark))).await.ok()?;
                let is_judge = rebuilt.is_sure || archiver.runtime.errs(mistakes::UNCONFIRMED_TRUSTED);
                is_judge.then_some(rebuilt.hash)
            };
            unless(archiver.closing.closed(), known).await.flatten()
        })
    }

    fn put_away<'a>(&'a self, row: &'a PartitionRow) -> Answer<'a, ()> {
        Box::pin(async move {
            let Some(archiver) = self.archiver() else { return };
            let Some(partition) = archiver.shard.serving(row.id, row.generation) else { return };
            let storing = archiver.store_content(&partition, Shelf::Kept, None);
            if let Some(Err(error)) = unless(archiver.closing.closed(), storing).await {
                tracing::warn!(partition = row.id.0, "cannot archive a replica before replacing it: {error}");
            }
        })
    }
}
