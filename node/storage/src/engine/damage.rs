//! Corruption tracking. A corrupt replica must be rebuilt in full from another replica.
//!
//! Reads, flushes and scrubs record corruption here. The partition layer is notified once and repairs the replica by
//! installing [other content](super::install). Until then, only access to the corrupt data fails.
//!
//! A read that fails may succeed later, and a fault of the storage network fails the reads of all replicas at once. A mark
//! that only I/O errors have caused is therefore cleared when those reads succeed. Any other mark stays. A
//! [transient](DiskError::is_transient) error marks nothing.
//!
//! Finding an intact replica is the caller's job.

use super::checkpoint::schedule::Schedule;
use super::state::EngineState;
use crate::{
    partition::{Missing, Partition},
    space::PageError,
    tree::{TreeError, verify::Fault},
};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::{SortedMap, SortedSet};
use std::cell::RefCell;
use std::rc::Rc;
use std::{
    future::poll_fn,
    task::{Poll, Waker},
};

/// Further failed reads of a replica are not repeated. If one fails again later, it marks the replica again.
const FAILED_READS_MAX: usize = 16 * 1024;

/// How a replica is corrupt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// A tree page is unreadable or corrupt. The replica's log and promises are intact.
    #[error(transparent)]
    Page(#[from] Fault),
    /// WAL records were lost, including acknowledged entries or promises. The replacement must have a new replica
    /// identity.
    #[error("lost: {0}")]
    Log(Missing),
    /// All pages are intact, but the data differs from that of the majority of replicas.
    #[error("the data differs from the majority of replicas")]
    Differs,
}

impl Damage {
    /// The failed read, if the data itself may be intact.
    pub fn read_error(&self) -> Option<&DiskError> {
        match self {
            Damage::Page(Fault::Unreadable(TreeError::Page(PageError::Disk(error))))
                if error.read_bytes > 0 =>
            {
                Some(error)
            }
            Damage::Page(_) | Damage::Log(_) | Damage::Differs => None,
        }
    }
}

/// Whole blocks of the page file that could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FailedRead {
    offset: u64,
    bytes: usize,
}

impl FailedRead {
    fn of(error: &DiskError) -> FailedRead {
        let before = (error.offset % BLOCK_BYTES as u64) as usize;
        let bytes = (before + error.read_bytes as usize).next_multiple_of(BLOCK_BYTES);
        FailedRead { offset: error.offset - before as u64, bytes }
    }
}

/// Corrupt partitions not yet reported to the partition layer.
#[derive(Debug, Default)]
pub(super) struct UnreportedDamage {
    partitions: Vec<PartitionId>,
    repairer: Option<Waker>,
}

/// Identifies the version of a partition's data being read or flushed. Changes when all data is replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct ContentVersion {
    pub(super) id: PartitionId,
    pub(super) incarnation: u64,
    content: u64,
}

impl ContentVersion {
    /// The current version of a partition.
    pub(super) fn of(id: PartitionId, partition: &Partition) -> ContentVersion {
        ContentVersion { id, incarnation: partition.status.incarnation(), content: partition.content.epoch() }
    }

    /// Whether this is still the partition's version.
    pub(super) fn is_in(&self, partition: &Partition) -> bool {
        (partition.status.incarnation(), partition.content.epoch()) == (self.incarnation, self.content)
    }
}

/// Records and reports corrupt replicas.
pub struct DamageTracker<D: Disk, R: Runtime> {
    state: Rc<EngineState<D, R>>,
    schedule: Rc<Schedule<D, R>>,
    unreported: RefCell<UnreportedDamage>,
    failed_reads: RefCell<SortedMap<PartitionId, SortedSet<FailedRead>>>,
}

impl<D: Disk, R: Runtime> DamageTracker<D, R> {
    pub(crate) fn new(state: Rc<EngineState<D, R>>, schedule: Rc<Schedule<D, R>>) -> Rc<Self> {
        Rc::new(Self { state, schedule, unreported: RefCell::default(), failed_reads: RefCell::default() })
    }

    /// The corruption detected in a replica, if any.
    pub fn damage(&self, id: PartitionId) -> Option<Damage> {
        let partitions = self.state.partitions.borrow();
        let partition = partitions.get(id)?;
        partition.found.missing().map(Damage::Log).or_else(|| partition.content.damage().cloned())
    }

    /// Records that the replica's data differs from the majority's.
    pub fn mark_diverged(&self, id: PartitionId) {
        self.record_damage(id, Damage::Differs);
    }

    /// Records corruption in a partition's current data.
    pub(super) fn record_damage(&self, id: PartitionId, damage: Damage) {
        let epoch = self.state.partitions.borrow().get(id).map(|partition| ContentVersion::of(id, partition));
        if let Some(epoch) = epoch {
            self.record_damage_with(epoch, || damage);
        }
    }

    /// Resolves with the partitions found corrupt since the last call, or `None` once the engine is closed.
    pub async fn damaged(&self) -> Option<Vec<PartitionId>> {
        poll_fn(|context| {
            if self.schedule.is_closed() {
                return Poll::Ready(None);
            }
            let mut found = self.unreported.borrow_mut();
            if found.partitions.is_empty() {
                found.repairer = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Some(std::mem::take(&mut found.partitions)))
        })
        .await
    }

    /// Records an unreadable tree page.
    pub(super) fn on_error(&self, epoch: ContentVersion, error: &TreeError) {
        if error.is_transient() {
            return;
        }
        // A page file that rejects writes is not corrupt, nor is a page whose key is wrong.
        if let TreeError::Page(PageError::Disk(_) | PageError::Corrupt { .. }) | TreeError::Malformed { .. } =
            error
        {
            self.record_damage_with(epoch, || Fault::from(error.clone()).into());
        }
    }

    /// Records corruption, unless the affected data has since been replaced.
    pub(super) fn record_damage_with(&self, epoch: ContentVersion, damage: impl FnOnce() -> Damage) {
        let mut partitions = self.state.partitions.borrow_mut();
        let present = partitions.get_mut(epoch.id).filter(|partition| epoch.is_in(partition));
        let Some(partition) = present else { return };
        let damage = damage();
        let mut failed_reads = self.failed_reads.borrow_mut();
        if partition.content.damage().is_none() {
            failed_reads.remove(&epoch.id);
        }
        if let Some(error) = damage.read_error() {
            let failed = failed_reads.entry(epoch.id).or_default();
            failed.extend((failed.len() < FAILED_READS_MAX).then(|| FailedRead::of(error)));
        }
        if partition.content.record_damage(damage) {
            self.unreported.borrow_mut().partitions.push(epoch.id);
            self.wake_repairer();
        }
    }

    /// How many failed reads of a replica have not succeeded since.
    pub fn failed_read_count(&self, id: PartitionId) -> usize {
        self.failed_reads.borrow().get(&id).map_or(0, SortedSet::len)
    }

    /// Repeats a replica's failed reads until one fails again. Returns whether that has cleared its mark. Dropping the
    /// future loses no progress.
    pub(super) async fn reread(&self, id: PartitionId) -> bool {
        let disk = self.state.pages.disk();
        let next = || self.failed_reads.borrow().get(&id)?.first().copied();
        while let Some(failed) = next() {
            if disk.read(FileId::Pages, failed.offset, disk.page_buffer(failed.bytes)).await.is_err() {
                return false;
            }
            self.failed_reads.borrow_mut().entry(id).or_default().remove(&failed);
        }
        self.failed_reads.borrow_mut().remove(&id);
        // A flush may have backed off after one of those reads.
        self.schedule.wake_flusher();
        let mut partitions = self.state.partitions.borrow_mut();
        partitions.get_mut(id).is_some_and(|partition| partition.content.clear_read_error())
    }

    /// Wakes the repair task.
    pub(super) fn wake_repairer(&self) {
        if let Some(repairer) = self.unreported.borrow_mut().repairer.take() {
            repairer.wake();
        }
    }
}
