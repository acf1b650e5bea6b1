//! Delays writes while the memtables, the WAL or the CPU have no room, so that writers slow to the shard's rate.
//!
//! Each partition's writes wait in order, and partitions take turns. Heavy writers stop short of the engine's limits.
//! That leaves room for followers' entries, and for each table's small allowance, which bypasses the queue.
//!
//! Before that, a write waits while its table has a backlog on the links that its quorum needs.

mod link_queue;
pub(crate) mod queues;

use crate::admission::Admission;
use crate::item_request::leader_timeout;
use crate::limits::TASK_BYTES;
use crate::mutants::WRITES_NOT_PACED;
use crate::response::Rejection;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Units;
use evenkeel_partition::{Partition, Wait, WriteDemand};
use evenkeel_wire::{Cause, FrameHeader};
use std::rc::Rc;
use std::time::Duration;

/// The longest wait, within half of the request's timeout. The write is then admitted or rejected.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(2);

/// A write may spend half of its timeout before it is admitted, and a quarter in the link's queue.
#[inline]
fn tolerated_backlog(header: &FrameHeader) -> Duration {
    leader_timeout(header) / 2
}

#[inline]
fn lacks_bandwidth<D: Disk, R: Runtime>(partition: &Partition<D, R>, header: &FrameHeader) -> bool {
    partition.lacks_bandwidth(tolerated_backlog(header))
}

impl<D: Disk, R: Runtime> Admission<D, R> {
    /// Whether a write must go through [`Self::pace`].
    #[inline]
    pub(crate) fn must_pace(&self, partition: &Partition<D, R>, header: &FrameHeader, units: Units) -> bool {
        self.lacks_room(partition, header, units) || lacks_bandwidth(partition, header)
    }

    #[inline]
    fn lacks_room(&self, partition: &Partition<D, R>, header: &FrameHeader, units: Units) -> bool {
        let has_queue = self.pacing.queues.borrow().contains_key(&partition.row().id);
        (has_queue || !self.has_room(partition, WriteDemand::Heavy(header.body_bytes.into()), units))
            && !self.context.runtime.mutant_enabled(WRITES_NOT_PACED)
    }

    /// True on a follower, which redirects at once.
    #[inline]
    fn has_room(&self, partition: &Partition<D, R>, demand: WriteDemand, units: Units) -> bool {
        partition.tenure().is_none()
            || !partition.is_congested(demand) && self.meters.has_room(partition, units)
    }

    /// Waits for [`Self::has_room`].
    async fn until_space(&self, partition: &Partition<D, R>, demand: WriteDemand, units: Units) {
        let has_room = || {
            if partition.tenure().is_none() {
                return true;
            }
            if partition.is_congested(demand) {
                return false;
            }
            if self.meters.has_room(partition, units) {
                return true;
            }
            partition.wake_waiters_at(self.meters.watch.next_sample_ns());
            false
        };
        partition.until_space(has_room).await;
    }

    /// Waits for a write's turn and for room, at most for `max_wait`.
    pub(crate) async fn pace(
        &self,
        partition: &Partition<D, R>,
        header: &FrameHeader,
        units: Units,
        mut max_wait: Duration,
    ) -> Result<(), Rejection> {
        let (pacing, row, began_ns) = (&self.pacing, partition.row(), self.context.runtime.now_ns());
        let (bytes, waits) = (u64::from(header.body_bytes), self.context.shard.waits());
        let memory_bytes = bytes + TASK_BYTES as u64;
        let _memory = pacing.reserve(row.table, memory_bytes).ok_or_else(|| {
            Rejection::new(Cause::TooManyRequests, "too many writes to this table are waiting; retry shortly")
        })?;
        let waits_for_links = lacks_bandwidth(partition, header);
        if waits_for_links {
            waits.during(Wait::Pacing, self.wait_for_links(partition, header, max_wait)).await?;
            let waited_ns = self.context.runtime.now_ns().saturating_sub(began_ns);
            max_wait = max_wait.saturating_sub(Duration::from_nanos(waited_ns));
        }
        if pacing.take_allowance(row.table, memory_bytes, began_ns) {
            let room =
                waits.during(Wait::Pacing, self.until_space(partition, WriteDemand::Light(bytes), units));
            self.context.runtime.within(max_wait, room).await;
        } else {
            pacing.delayed.update(|count| count + u64::from(!waits_for_links));
            let queue = pacing.queues.borrow_mut().entry(row.id).or_default().clone();
            let _leave = scopeguard::guard((), |()| {
                // Only the map and this write hold it.
                if Rc::strong_count(&queue) == 2 {
                    pacing.queues.borrow_mut().remove(&row.id);
                }
            });
            let in_turn = async {
                let _turn = queue.lock().await;
                self.until_space(partition, WriteDemand::Heavy(bytes), units).await;
            };
            self.context.runtime.within(max_wait, waits.during(Wait::Pacing, in_turn)).await;
        }
        let waited_us = self.context.runtime.now_ns().saturating_sub(began_ns) / 1000;
        if header.timeout_us != 0 && waited_us > header.timeout_us {
            return Err(Rejection::new(Cause::Expired, "the write timed out while it waited for room"));
        }
        Ok(())
    }

    /// Waits for the next event that can give room, at most for `max_wait`. A rejected write does this before it is
    /// paced again, because [`Self::pace`] may admit it at once, and the retry would then spin.
    pub(crate) async fn until_wakeup(&self, partition: &Partition<D, R>, max_wait: Duration) {
        let mut has_waited = false;
        let wakeup = partition.until_space(|| std::mem::replace(&mut has_waited, true));
        self.context.runtime.within(max_wait, wakeup).await;
    }

    /// A table's partitions draw on one share of a link, so their writes wait in one queue.
    async fn wait_for_links(
        &self,
        partition: &Partition<D, R>,
        header: &FrameHeader,
        max_wait: Duration,
    ) -> Result<(), Rejection> {
        self.pacing.delayed.update(|count| count + 1);
        let queue =
            self.pacing.tables.borrow_mut().entry(partition.row().table).or_default().link_queue.clone();
        queue.wait(&self.context.runtime, partition, header, max_wait).await.ok_or_else(|| {
            Rejection::new(
                Cause::LinksSaturated,
                "the network links to the other replicas are saturated; retry shortly",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::pacing::queues::ALLOWANCE_BURST_NS;
    use crate::pacing::queues::Pacing;
    use evenkeel_model::TableId;

    #[test]
    fn a_loud_table_leaves_queue_space_and_allowance_to_others() {
        let (pacing, loud, quiet) = (Pacing::default(), TableId(1), TableId(2));
        let waiting: Vec<_> = std::iter::from_fn(|| pacing.reserve(loud, 1 << 20)).collect();
        assert_eq!(waiting.len(), 4);
        assert!(pacing.reserve(quiet, 1 << 20).is_some());
        assert_eq!((0..100).filter(|_| pacing.take_allowance(loud, 5_000, 0)).count(), 20);
        assert!(pacing.take_allowance(quiet, 5_000, 0));
        drop(waiting);
        pacing.tick(ALLOWANCE_BURST_NS);
        assert_eq!((pacing.waiting_bytes.get(), pacing.tables.borrow().len()), (0, 0));
    }
}
