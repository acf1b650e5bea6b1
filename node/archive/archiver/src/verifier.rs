//! The archive as a tie-breaker between a partition's replicas.

use crate::archiver::Archiver;
use crate::limits::UPLOAD_TIMEOUT;
use crate::mutants;
use crate::request::RebuildLimit;
use crate::snapshot_writer::Destination;
use crate::store_proxy::StoreProxy;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_partition::{Answer, Verifier};
use evenkeel_storage::tree::compare::KeyRange;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// Derives the expected replica content from the archive.
pub struct ArchiveVerifier<D: Disk, R: Runtime> {
    store_proxy: StoreProxy,
    archiver: RefCell<Weak<Archiver<D, R>>>,
}

impl<D: Disk, R: Runtime> ArchiveVerifier<D, R> {
    /// A referee for a shard that is about to be opened.
    pub fn new(store_proxy: StoreProxy) -> Rc<ArchiveVerifier<D, R>> {
        Rc::new(ArchiveVerifier { store_proxy, archiver: RefCell::new(Weak::new()) })
    }

    /// Attaches the shard's archiver once it exists.
    pub fn attach(&self, archiver: &Rc<Archiver<D, R>>) {
        self.archiver.replace(Rc::downgrade(archiver));
    }

    fn archiver(&self) -> Option<Rc<Archiver<D, R>>> {
        self.archiver.borrow().upgrade()
    }
}

impl<D: Disk, R: Runtime> Verifier for ArchiveVerifier<D, R> {
    fn hash_at<'a>(
        &'a self,
        row: &'a PartitionRow,
        point: Slot,
        range: &'a KeyRange,
    ) -> Answer<'a, Option<u128>> {
        Box::pin(async move {
            let archiver = self.archiver()?;
            let partition = archiver.context.shard.serving(row.id, row.generation)?;
            let known = async {
                let sent = archiver.waiters.until_archived(&partition, point);
                archiver.context.runtime.within(UPLOAD_TIMEOUT, sent).await?;
                let mut wanted = archiver.context.wanted(row, RebuildLimit::Slot(point));
                wanted.lower = wanted.lower.max(range.lower.clone());
                wanted.upper = wanted.upper.into_iter().chain(range.upper.clone()).min();
                let rebuilt = self.store_proxy.hash(wanted).await.ok()?;
                let is_trusted = rebuilt.is_verified
                    || archiver.context.runtime.mutant_enabled(mutants::UNCONFIRMED_TRUSTED);
                is_trusted.then_some(rebuilt.hash)
            };
            unless(archiver.context.closing.closed(), known).await.flatten()
        })
    }

    fn preserve<'a>(&'a self, row: &'a PartitionRow) -> Answer<'a, ()> {
        Box::pin(async move {
            let Some(archiver) = self.archiver() else { return };
            let Some(partition) = archiver.context.shard.serving(row.id, row.generation) else { return };
            let storing = archiver.snapshots.store_content(&partition, Destination::Kept, None);
            if let Some(Err(error)) = unless(archiver.context.closing.closed(), storing).await {
                tracing::warn!(partition = row.id.0, "cannot archive a replica before replacing it: {error}");
            }
        })
    }
}
