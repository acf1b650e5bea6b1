//! Continues the archive of a partition that has resumed without some of its entries, on the same timeline.
//!
//! The archive may have the lost entries, and backups may need them. So the leader fills its log up to beyond them, and
//! reseeds there. No slot is then archived twice, and the time in between is an ordinary gap.

use crate::archiver::Archiver;
use crate::context::ArchiveContext;
use crate::divergence::Divergence;
use crate::snapshots::{LostInterval, Snapshots};
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_partition::Partition;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How many filling entries are in flight.
const FILLERS_MAX: u64 = 256;

/// The partitions that upload nothing until their logs agree with the archive again.
#[derive(Default)]
pub(crate) struct AcceptedLosses {
    partitions: RefCell<BTreeSet<PartitionId>>,
    added: Notify,
}

impl AcceptedLosses {
    pub fn has(&self, id: PartitionId) -> bool {
        self.partitions.borrow().contains(&id)
    }

    fn all(&self) -> Vec<PartitionId> {
        self.partitions.borrow().iter().copied().collect()
    }
}

impl<D: Disk, R: Runtime> ArchiveContext<D, R> {
    pub(crate) fn accept_loss(&self, id: PartitionId) {
        self.accepted_losses.partitions.borrow_mut().insert(id);
        self.log.borrow_mut().forget(id);
        self.accepted_losses.added.notify_one();
    }
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Records that a partition has just resumed here as its only replica, possibly behind its archive.
    pub fn accept_loss(&self, id: PartitionId) {
        // A catalogue that has lost entries assigns ids again, which does need another timeline.
        if id != PartitionId::CATALOGUE {
            self.context.accept_loss(id);
        }
    }

    /// The partitions for which that is still to be done.
    pub fn accepted_losses(&self) -> Vec<PartitionId> {
        self.context.accepted_losses.all()
    }
}

impl<D: Disk, R: Runtime> Snapshots<D, R> {
    /// Never returns.
    pub(crate) async fn reseed_after_losses(self: Rc<Self>) {
        let losses = &self.context.accepted_losses;
        loop {
            let ids = losses.all();
            if ids.is_empty() {
                losses.added.notified().await;
                continue;
            }
            let reseed = async |id| {
                if self.reseed_after_loss(id).await {
                    losses.partitions.borrow_mut().remove(&id);
                    self.context.log.borrow_mut().expedite(id);
                }
            };
            all(ids.into_iter().map(reseed)).await;
            self.context.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether nothing is left to do here.
    async fn reseed_after_loss(&self, id: PartitionId) -> bool {
        let context = &self.context;
        let replica =
            context.engine.generation(id).and_then(|generation| context.shard.serving(id, generation));
        let Some(partition) = replica else { return true };
        if partition.tenure().is_none() {
            // A sole member is about to lead.
            return partition.redirect().members.addresses.len() > 1;
        }
        let verdicts = context.compare_logs(vec![Rc::clone(&partition)]).await;
        let Some(verdict) = verdicts.ok().and_then(|mut verdicts| verdicts.remove(&id)) else { return false };
        let Some(Divergence::Ahead(archived) | Divergence::Differs(archived)) = verdict else { return true };
        if fill_beyond(&partition, archived).await
            && let Err(error) = self
                .snapshot_local(id, partition.row().generation, LostInterval::Missing(archived.next()))
                .await
        {
            tracing::warn!(partition = id.0, "cannot upload a snapshot: {error}");
        }
        // The next comparison shows whether the snapshot is there.
        false
    }
}

/// Writes entries that change nothing until the log has passed a slot. Returns whether it has.
async fn fill_beyond<D: Disk, R: Runtime>(partition: &Partition<D, R>, slot: Slot) -> bool {
    while let Some(missing @ 1..) = slot.next().0.checked_sub(partition.applied().0) {
        let fill = async |_| partition.close_time(partition.last_timestamp()).await.is_ok();
        if !all((0..missing.min(FILLERS_MAX)).map(fill)).await.contains(&true) {
            return false;
        }
    }
    true
}
