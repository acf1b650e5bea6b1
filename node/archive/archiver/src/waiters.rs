//! Requests to archive a partition up to a slot immediately.

use crate::context::{ArchiveContext, ArchiverError};
use crate::limits::COMMAND_TIMEOUT;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, Slot, TableId, Timestamp};
use evenkeel_partition::{Partition, WriteError};
use evenkeel_storage::Position;
use evenkeel_wire::message::ArchiveUpTo;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// Interval at which a waiter triggers another poll.
const REPOLL_INTERVAL: Duration = Duration::from_millis(100);
/// Lifetime of a request that is not renewed.
const REQUESTED_NS: u64 = 2_000_000_000;
/// How long a closed time's slot is cached for repeated commands.
const ENDED_NS: u64 = 600_000_000_000;

/// Pending upload requests.
pub struct Waiters<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    wanted: RefCell<SortedMap<PartitionId, Waiter>>,
    /// For each closed time, the slot after which all entries are later.
    ended: RefCell<SortedMap<PartitionId, End>>,
    new: Notify,
    /// Notified after each poll, which may have advanced the archived position.
    polled: Notify,
}

/// An upload request for one partition.
struct Waiter {
    generation: Generation,
    table: TableId,
    /// The applied position at the time of the request.
    applied: Position,
    /// All WAL frames before this one were written by then.
    frame: u64,
    until_ns: u64,
}

#[derive(Clone, Copy)]
struct End {
    time: Timestamp,
    slot: Slot,
    until_ns: u64,
}

impl<D: Disk, R: Runtime> Waiters<D, R> {
    pub(crate) fn new(context: Rc<ArchiveContext<D, R>>) -> Rc<Self> {
        Rc::new(Self {
            wanted: RefCell::default(),
            ended: RefCell::default(),
            new: Notify::default(),
            polled: Notify::default(),
            context,
        })
    }

    /// Resolves on a new request.
    pub(crate) async fn requested(&self) {
        self.new.notified().await;
    }

    /// Whether a partition has a pending request.
    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.wanted.borrow().contains_key(&id)
    }

    /// Whether any request is pending.
    pub(crate) fn has_any(&self) -> bool {
        !self.wanted.borrow().is_empty()
    }

    /// Ends the urgency of a partition. Callers that still wait renew their request.
    pub(crate) fn cancel(&self, id: PartitionId) {
        self.wanted.borrow_mut().remove(&id);
    }

    pub(crate) fn wake(&self) {
        self.polled.notify_waiters();
    }

    /// Has the uploader poll until a condition holds.
    pub(crate) async fn poll_until(&self, mut is_done: impl FnMut() -> bool) {
        let mut is_due = true;
        while !is_done() {
            if is_due {
                self.new.notify_one();
            }
            // An unsuccessful poll must not trigger the next one at once, or they would spin.
            is_due = self.context.runtime.within(REPOLL_INTERVAL, self.polled.notified()).await.is_none();
        }
    }

    /// Has the uploader poll once.
    pub(crate) fn poll_soon(&self) {
        self.new.notify_one();
    }

    /// The closed time's last slot, if cached from an earlier command.
    fn end_of(&self, order: &ArchiveUpTo) -> Option<Slot> {
        let ended = self.ended.borrow();
        ended.get(&order.partition).filter(|end| order.time <= end.time).map(|end| end.slot)
    }

    /// Closes a time in a partition, so that all future entries are later, and archives everything up to it.
    pub async fn archive_up_to(&self, order: &ArchiveUpTo) -> Result<(), ArchiverError> {
        let partition =
            self.context.shard.serving(order.partition, order.generation).ok_or(ArchiverError::NotHere)?;
        let done = async {
            // Reuse the slot, so that retries do not chase new writes.
            let known = self.end_of(order).filter(|_| partition.tenure().is_some());
            let slot = match known {
                Some(slot) => slot,
                None => self.end(&partition, order.time).await?,
            };
            self.until_archived(&partition, slot).await;
            Ok::<(), WriteError>(())
        };
        let timed = self.context.runtime.within(COMMAND_TIMEOUT, done);
        match unless(self.context.closing.closed(), timed).await.flatten() {
            Some(Ok(())) => Ok(()),
            Some(Err(WriteError::NotLeader(redirect))) => Err(ArchiverError::NotLeader(redirect)),
            Some(Err(WriteError::NotOwned(_))) => Err(ArchiverError::NotHere),
            Some(Err(error @ (WriteError::Refused(_) | WriteError::NotReady(_) | WriteError::Unknown))) => {
                Err(ArchiverError::InProgress(error.to_string()))
            }
            Some(Err(error)) => Err(ArchiverError::Failed(error.to_string())),
            None => Err(ArchiverError::InProgress(self.wait_reason(&partition, order))),
        }
    }

    /// Why a partition is not archived up to a time yet.
    fn wait_reason(&self, partition: &Partition<D, R>, order: &ArchiveUpTo) -> String {
        let id = order.partition;
        if let Some(words) = self.context.failure() {
            return format!("partition {id} is waiting for its archive: {words}");
        }
        if self.end_of(order).is_none() && !partition.transactions().open_transactions().is_empty() {
            return format!("partition {id} is waiting for an open transaction");
        }
        match self.context.log.borrow().current(id).and_then(|log_run| log_run.hole) {
            Some(hole) if hole.is_unheld => format!("partition {id} is uploading a full snapshot"),
            Some(hole) => format!(
                "partition {id} is waiting for another replica to upload its log from slot {}",
                hole.slot
            ),
            None => format!("partition {id} is being uploaded to the archive"),
        }
    }

    /// Closes a time in a partition's log and returns the last slot.
    async fn end(&self, partition: &Partition<D, R>, time: Timestamp) -> Result<Slot, WriteError> {
        let slot = partition.close_time(time).await?.slot;
        let end = End { time, slot, until_ns: self.context.runtime.now_ns() + ENDED_NS };
        self.ended.borrow_mut().insert(partition.row().id, end);
        Ok(slot)
    }

    /// Requests an immediate upload and waits until the partition is archived up to a slot.
    pub(crate) async fn until_archived(&self, partition: &Partition<D, R>, slot: Slot) {
        let row = partition.row();
        let applied = self.context.engine.applied(row.id);
        // A WAL failure stops the shard, including this task.
        let _ = self.context.engine.until_written().await;
        let frame = self.context.engine.wal().next_frame();
        let is_archived_or_renew = || {
            let is_archived = self.context.log.borrow().known(row.id).is_some_and(|known| known.slot >= slot);
            if !is_archived {
                let until_ns = self.context.runtime.now_ns() + REQUESTED_NS;
                let waiter =
                    Waiter { generation: row.generation, table: row.table, applied, frame, until_ns };
                self.wanted.borrow_mut().insert(row.id, waiter);
            }
            is_archived
        };
        self.poll_until(is_archived_or_renew).await;
    }

    /// Requests an immediate upload of those of these partitions that are led here, without waiting for it.
    pub(crate) async fn request_uploads(&self, partitions: impl Iterator<Item = (PartitionId, Generation)>) {
        let led_here = partitions.filter_map(|(id, generation)| self.context.led_here(id, generation));
        let led_here: Vec<_> =
            led_here.map(|partition| (self.context.engine.applied(partition.row().id), partition)).collect();
        // A WAL failure stops the shard, including this task.
        let _ = self.context.engine.until_written().await;
        let frame = self.context.engine.wal().next_frame();
        let until_ns = self.context.runtime.now_ns() + REQUESTED_NS;
        for (applied, partition) in led_here {
            let row = partition.row();
            let waiter = Waiter { generation: row.generation, table: row.table, applied, frame, until_ns };
            self.wanted.borrow_mut().insert(row.id, waiter);
        }
        self.new.notify_one();
    }

    /// Starts runs for requested partitions that have no WAL records: they were last written long ago, or before
    /// archiving began.
    pub(crate) fn begin_requested(&self, read_upto: u64) {
        let now_ns = self.context.runtime.now_ns();
        self.ended.borrow_mut().retain(|_, end| now_ns < end.until_ns);
        let mut wanted = self.wanted.borrow_mut();
        wanted.retain(|_, waiter| now_ns < waiter.until_ns);
        let mut log = self.context.log.borrow_mut();
        for (&id, waiter) in wanted.iter().filter(|(_, waiter)| waiter.frame <= read_upto) {
            let is_known = log.known(id).is_some_and(|known| waiter.applied.slot <= known.slot);
            if !is_known && !log.has(id) {
                log.begin((id, waiter.generation), waiter.table, waiter.applied);
            }
        }
    }
}
