//! Damage: a partition whose copy on this shard is not whole must be copied again, completely, from another replica.
//!
//! A read, a merge or a scrub that meets damage notes it here. The owner of the partition is told once, and replaces
//! the damaged content with [other content](super::install), which makes the partition whole again. Until then
//! everything that can be read is read, and nothing else is refused.
//!
//! This module does not know where to get a whole copy.

use super::Engine;
use crate::{
    partition::{Missing, Partition},
    tree::{TreeError, verify::Fault},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::{
    future::poll_fn,
    task::{Poll, Waker},
};

/// What is wrong with the copy of a partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// A page of its tree cannot be read, or is not what it should be. Its log is whole, and so is everything that this
    /// replica has promised.
    #[error(transparent)]
    Page(#[from] Fault),
    /// Records of its log were lost, and with them entries that this replica has acknowledged, or its promises.
    /// Whatever replaces the copy must count as a different replica.
    #[error("lost: {0}")]
    Log(Missing),
    /// Every page is as it was written, but the content differs from that of most replicas.
    #[error("the data differs from the majority of replicas")]
    Differs,
}

/// Damaged partitions whose owner has not been told yet.
#[derive(Debug, Default)]
pub(super) struct Found {
    partitions: Vec<PartitionId>,
    mender: Option<Waker>,
}

/// Identifies the content that is being read or merged. When the content is replaced as a whole, it becomes another
/// edition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edition {
    pub(super) id: PartitionId,
    pub(super) life: u64,
    content: u64,
}

impl Edition {
    /// The present edition of a partition.
    pub(super) fn of(id: PartitionId, partition: &Partition) -> Edition {
        Edition { id, life: partition.standing.life(), content: partition.content.edition() }
    }

    /// Whether this is still the partition's edition.
    pub(super) fn is_in(&self, partition: &Partition) -> bool {
        (partition.standing.life(), partition.content.edition()) == (self.life, self.content)
    }
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The damage of a partition's copy, as far as it has been noticed.
    pub fn damage(&self, id: PartitionId) -> Option<Damage> {
        let partitions = self.inner.partitions.borrow();
        let partition = partitions.get(id)?;
        partition.found.missing().map(Damage::Log).or_else(|| partition.content.damage().cloned())
    }

    /// The owner reports that the partition's content differs from that of most replicas.
    pub fn found_different(&self, id: PartitionId) {
        self.found_damaged(id, Damage::Differs);
    }

    /// Notes damage of the content that a partition has now.
    pub(super) fn found_damaged(&self, id: PartitionId, damage: Damage) {
        let edition = self.inner.partitions.borrow().get(id).map(|partition| Edition::of(id, partition));
        if let Some(edition) = edition {
            self.note_damage(edition, || damage);
        }
    }

    /// Resolves with the partitions found damaged since the last call resolved. Resolves with `None` once the engine is
    /// closed.
    pub async fn damaged(&self) -> Option<Vec<PartitionId>> {
        poll_fn(|context| {
            if self.inner.upkeep.is_closed() {
                return Poll::Ready(None);
            }
            let mut found = self.inner.found.borrow_mut();
            if found.partitions.is_empty() {
                found.mender = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Some(std::mem::take(&mut found.partitions)))
        })
        .await
    }

    /// Notes that a page of a tree could not be read.
    pub(super) fn meet(&self, edition: Edition, error: &TreeError) {
        // If the page file takes no more data, that is no damage to its content.
        if let TreeError::Page(_) | TreeError::Malformed { .. } = error {
            self.note_damage(edition, || Fault::from(error.clone()).into());
        }
    }

    /// Notes damage, unless the damaged content has been replaced.
    pub(super) fn note_damage(&self, edition: Edition, damage: impl FnOnce() -> Damage) {
        let mut partitions = self.inner.partitions.borrow_mut();
        let present = partitions.get_mut(edition.id).filter(|partition| edition.is_in(partition));
        let Some(partition) = present else { return };
        if partition.content.note_damage(damage) {
            self.inner.found.borrow_mut().partitions.push(edition.id);
            self.wake_mender();
        }
    }

    /// Wakes the task that waits for damage.
    pub(super) fn wake_mender(&self) {
        self.inner.found.borrow_mut().mender.take().into_iter().for_each(Waker::wake);
    }
}
