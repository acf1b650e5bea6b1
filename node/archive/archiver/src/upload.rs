//! Tails a core's WAL and uploads the entries that are due.
//!
//! For each run of entries it asks the store where the archive ends, compares the checksum there, and uploads the rest.

use crate::buffer_pool::BufferPool;
use crate::context::ArchiveContext;
use crate::divergence::Divergence;
use crate::format::{encode_log_in, log_object_bytes};
use crate::limits::{LOG_BYTES_MAX, OBJECT_POOL_BYTES_MAX, PARTITIONS_AT_ONCE, READ_BYTES_MAX};
use crate::log_run::{Hole, LogRun, RunSummary, Suffix};
use crate::mutants;
use crate::names::{Folder, LogName};
use crate::request::RebuildError;
use crate::snapshots::{ArchivedExtent, LostInterval, Snapshots};
use crate::waiters::Waiters;
use bytes::Bytes;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{Generation, PartitionId, Slot, Timestamp};
use evenkeel_partition::Job;
use evenkeel_storage::limits::ROTATION_INTERVAL;
use evenkeel_storage::wal::record::read_record;
use evenkeel_storage::{LogRead, Position};
use evenkeel_wire::message::ArchiveHole;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// A partition is uploaded immediately once it retains more than 1/N of the WAL. At most a quarter can be retained.
/// Followers wait longer, so that the leader goes first.
const LATE_PART: u64 = 8;
/// The same for followers.
const LATE_FOLLOWER_PART: u64 = 5;
/// Store failures that last for this many milliseconds count as an outage.
const OUTAGE_MS_MIN: u64 = 2000;

/// Reads the WAL and uploads logs.
pub(crate) struct Uploader<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ArchiveContext<D, R>>,
    waiters: Rc<Waiters<D, R>>,
    snapshots: Rc<Snapshots<D, R>>,
    log_bytes_max: u64,
    /// Everything before this frame was read.
    upto: Cell<u64>,
    /// The WAL is retained from this frame on.
    held_from: Cell<u64>,
    object_buffers: RefCell<BufferPool>,
    /// The runs that are being uploaded, which the collector does not have meanwhile.
    uploading: RefCell<Vec<RunSummary>>,
    /// The holes that no shard could fill in the last survey.
    pub(crate) unheld: RefCell<SortedSet<ArchiveHole>>,
}

/// Reasons to upload early.
struct Urgency {
    /// Partitions whose records take too much memory.
    longest: BTreeSet<PartitionId>,
    /// Much of the WAL is being retained.
    is_log_long: bool,
}

pub(crate) enum UploadDecision {
    /// Nothing: the archive has all of it.
    Stored,
    /// Nothing yet: other replicas are on schedule and have uploaded up to this position.
    Enough(Position),
    /// Nothing yet: another replica should upload it.
    Others,
    /// Nothing yet: it is unclear whether the archive holds this history.
    Deferred,
    /// Entries after this position must be reread from the WAL.
    InLog(Position),
    /// The archive lacks the entry in this slot, which the run does not have either.
    Disjoint(Slot),
    /// The partition is not archived, and this run is not its start.
    Unarchived,
}

impl<D: Disk, R: Runtime> Uploader<D, R> {
    pub(crate) fn new(
        context: Rc<ArchiveContext<D, R>>,
        waiters: Rc<Waiters<D, R>>,
        snapshots: Rc<Snapshots<D, R>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            log_bytes_max: context.engine.statistics().wal_bytes_max,
            upto: Cell::default(),
            held_from: Cell::default(),
            object_buffers: RefCell::new(BufferPool::new(OBJECT_POOL_BYTES_MAX)),
            uploading: RefCell::default(),
            unheld: RefCell::default(),
            context,
            waiters,
            snapshots,
        })
    }

    pub(crate) fn upto(&self) -> u64 {
        self.upto.get()
    }

    /// Whether there are new WAL records or due uploads. Free on an idle core.
    pub(crate) fn has_pending_work(&self) -> bool {
        let now_ns = self.context.runtime.now_ns();
        let is_due = |log_run: &LogRun| {
            log_run.is_wanted
                || log_run.due_ns <= now_ns
                || self.has_advanced(log_run)
                || self.delays_rotation(log_run)
        };
        self.context.engine.wal().next_frame() != self.upto()
            || self.waiters.has_any()
            || self.context.log.borrow().runs().any(is_due)
    }

    /// Whether a key rotation would wait more than one of its steps for the run's regular upload.
    fn delays_rotation(&self, run: &LogRun) -> bool {
        let end = self
            .context
            .engine
            .key_rotation()
            .rotation_frame()
            .filter(|_| self.context.settings.every > ROTATION_INTERVAL);
        end.is_some_and(|end| run.frame().is_some_and(|frame| frame < end))
    }

    /// The last applied entry of a partition, if it is here.
    fn applied(&self, id: PartitionId, generation: Generation) -> Option<Position> {
        (self.context.engine.generation(id) == Some(generation)).then(|| self.context.engine.applied(id))
    }

    /// Whether entries were chosen after they were read. Without later writes, no record shows that.
    fn has_advanced(&self, log_run: &LogRun) -> bool {
        let applied = || self.applied(log_run.partition, log_run.generation);
        let is_new_info = |at: Position| log_run.upto() < at.slot && log_run.position(at.slot) == Some(at);
        log_run.is_waiting() && applied().is_some_and(is_new_info)
    }

    /// Reads the WAL to its end and uploads what is due.
    pub(crate) async fn poll(self: &Rc<Self>) {
        let mut has_more = true;
        while has_more {
            has_more = self.is_full() || self.read().await;
            self.context.log.borrow_mut().advance_tails(|id, generation| self.applied(id, generation));
            self.waiters.begin_requested(self.upto());
            self.settle().await;
            self.hold();
            if self.is_full() {
                if self.context.is_failing.get() {
                    // The rest stays queued in the WAL, which has more space.
                    return;
                }
                // The remaining runs are waiting for other replicas.
                self.context.log.borrow_mut().shed(self.context.settings.kept_bytes / 2);
            }
        }
    }

    /// Whether the upload buffer is full.
    pub(crate) fn is_full(&self) -> bool {
        self.context.log.borrow().record_bytes() > self.context.settings.kept_bytes
    }

    /// Reads part of the WAL; returns whether there is more.
    pub(crate) async fn read(&self) -> bool {
        let from = self.upto();
        if from >= self.context.engine.wal().next_frame() {
            return false;
        }
        let info = |id, generation| self.context.info(id, generation);
        let bytes_max = READ_BYTES_MAX.min(self.context.settings.kept_bytes as u64);
        let reading = self.context.engine.wal().read_log(from, bytes_max, |frame, record| {
            self.context.log.borrow_mut().take(frame, record, info);
        });
        let upto = match reading.await {
            LogRead::Upto(next) => next,
            LogRead::Broken(next) => {
                self.context.log.borrow_mut().note_gap();
                next
            }
        };
        self.upto.set(upto);
        from < upto && upto < self.context.engine.wal().next_frame()
    }

    /// Retains the WAL from the first possibly unarchived entry.
    fn hold(&self) {
        let read_upto = self.upto();
        let first = self.context.log.borrow().runs().filter_map(LogRun::frame).min();
        let held_from = first.map_or(read_upto, |first| first.min(read_upto));
        self.held_from.set(held_from);
        let mutant_enabled = self.context.runtime.mutant_enabled(mutants::WAL_RELEASED_EARLY);
        self.context.engine.wal().hold_log(if mutant_enabled { read_upto } else { held_from });
    }

    /// The runs that the archive may lack, including those being uploaded.
    pub(crate) fn unsent_runs(&self) -> Vec<RunSummary> {
        let mut runs = self.uploading.borrow().clone();
        runs.extend(self.context.log.borrow().runs().map(LogRun::summary));
        runs
    }

    /// Estimated WAL bytes not yet archived.
    pub(crate) fn unsent_bytes(&self) -> u64 {
        self.context.engine.wal().log_bytes_from(self.held_from.get())
    }

    /// The Unix time in milliseconds before which all writes are archived; 0 if not known yet.
    pub(crate) fn sent_ms(&self) -> u64 {
        if self.upto() == 0 {
            return 0;
        }
        let now_ms = self.context.runtime.wall_ns() / 1_000_000;
        // A request is retried for a long time before the archiver sees it fail.
        let failing_since_ms = self.context.store_proxy.failing().map(|(since_ms, _)| since_ms);
        let outage_since_ms = failing_since_ms.filter(|since_ms| since_ms + OUTAGE_MS_MIN <= now_ms);
        let is_failing = self.context.is_failing.get() || outage_since_ms.is_some();
        // A follower learns of its leader's uploads only long afterwards.
        let is_own = |run: &&RunSummary| {
            is_failing || run.is_over || self.context.led_here(run.partition, run.generation).is_some()
        };
        let oldest = self.unsent_runs().iter().filter(is_own).filter_map(|run| run.since).min();
        let oldest_ms = oldest.map(|since| since.0 / 1_000_000);
        oldest_ms.into_iter().chain(failing_since_ms.filter(|_| is_failing)).fold(now_ms, u64::min)
    }

    /// What must be uploaded early.
    fn urgent(&self) -> Urgency {
        let log = self.context.log.borrow();
        let longest =
            if self.is_full() { log.longest(self.context.settings.kept_bytes / 2) } else { BTreeSet::new() };
        Urgency { longest, is_log_long: self.unsent_bytes() > self.log_bytes_max / LATE_PART }
    }

    fn is_due(&self, log_run: &LogRun, urgent: &Urgency) -> bool {
        let now_ns = self.context.runtime.now_ns();
        if log_run.is_wanted {
            return true;
        }
        if now_ns < log_run.not_before_ns || log_run.due_ns == u64::MAX {
            return false;
        }
        let is_buffered = log_run.is_buffered();
        let held_max = self.log_bytes_max / if is_buffered { LATE_PART } else { LATE_FOLLOWER_PART };
        let is_old = |frame| self.context.engine.wal().log_bytes_from(frame) > held_max;
        if self.waiters.has(log_run.partition)
            || self.delays_rotation(log_run)
            || urgent.longest.contains(&log_run.partition)
            || urgent.is_log_long && log_run.frame().is_some_and(is_old)
        {
            return true;
        }
        // After an outage all replicas have the same backlog. The leader goes first.
        let failed_ns = self.context.failed_ns.get().filter(|_| !is_buffered);
        now_ns >= log_run.due_ns
            && failed_ns.is_none_or(|failed_ns| now_ns >= failed_ns + 2 * self.context.every_ns())
    }

    /// Processes all due runs.
    async fn settle(self: &Rc<Self>) {
        let mut in_log = Vec::new();
        self.context.log.borrow_mut().note_parents();
        // Children need the end of their parent first.
        for is_over in [true, false] {
            let urgent = self.urgent();
            let due =
                self.context.log.borrow_mut().take_due(is_over, |log_run| self.is_due(log_run, &urgent));
            self.uploading.borrow_mut().extend(due.iter().map(LogRun::summary));
            let settling = due.into_iter().map(|mut log_run| async move {
                let settled = self.settle_one(&mut log_run).await;
                (log_run, settled)
            });
            for (log_run, settled) in at_most(PARTITIONS_AT_ONCE, settling).await {
                match settled {
                    Ok(UploadDecision::InLog(at)) => in_log.push((log_run, at)),
                    settled => self.conclude(log_run, settled),
                }
            }
        }
        if !in_log.is_empty() {
            self.catch_up(in_log).await;
        }
        self.uploading.borrow_mut().clear();
        self.waiters.wake();
    }

    /// Acts on the result for a run.
    pub(crate) fn conclude(
        self: &Rc<Self>,
        mut log_run: LogRun,
        settled: Result<UploadDecision, RebuildError>,
    ) {
        let id = log_run.partition;
        let generation = log_run.generation;
        self.context.shard.health().record(Job::Archive, id, &settled);
        log_run.is_wanted = false;
        match settled {
            Ok(UploadDecision::Stored) if log_run.is_over => {
                self.snapshots.logs.forget(id);
                self.context.log.borrow_mut().pass(log_run);
            }
            Ok(UploadDecision::Stored) => {
                self.context.log.borrow_mut().pass(log_run);
                self.snapshots.renew_snapshot(id, generation);
            }
            Ok(UploadDecision::Enough(archived)) => {
                self.context.log.borrow_mut().record_archived(id, archived);
                log_run.pass_mark(archived);
                self.reschedule(log_run, self.context.every_ns());
            }
            // Cores poll at different times.
            Ok(UploadDecision::Others) => {
                self.reschedule(log_run, self.context.every_ns() + 2 * self.context.pause_ns())
            }
            Ok(UploadDecision::Deferred) => self.reschedule(log_run, self.context.pause_ns()),
            Ok(UploadDecision::Unarchived) => self.handle_hole(log_run, Slot(1), true),
            Ok(UploadDecision::Disjoint(slot)) => self.handle_hole(log_run, slot, false),
            // Entries that had to be reread are no longer in the WAL.
            Ok(UploadDecision::InLog(archived)) => self.handle_hole(log_run, archived.slot.next(), false),
            Err(error) => {
                self.context.failed(&error);
                // Other replicas could not upload the missing entries either.
                log_run.hole = None;
                self.reschedule(log_run, self.context.pause_ns());
            }
        }
    }

    fn reschedule(&self, mut log_run: LogRun, after_ns: u64) {
        let now_ns = self.context.runtime.now_ns();
        log_run.due_ns = now_ns + after_ns;
        log_run.not_before_ns = now_ns + self.context.pause_ns();
        self.context.log.borrow_mut().put_back(log_run);
    }

    /// Handles a hole before a run. Other shards may still upload the missing entries, and the control plane searches for
    /// them. If none has them, the leader restarts the archive from its own content.
    fn handle_hole(self: &Rc<Self>, mut log_run: LogRun, slot: Slot, is_unarchived: bool) {
        let now_ns = self.context.runtime.now_ns();
        let every_ns = self.context.every_ns();
        // If the hole has moved, its holder has uploaded since the search, and another may have the rest.
        let hole = log_run.hole.filter(|hole| hole.slot == slot);
        let hole = log_run.hole.insert(hole.unwrap_or(Hole { slot, since_ns: now_ns, is_unheld: false }));
        // The snapshot will close the hole, and needs the entries after it even if this replica no longer leads.
        if self.snapshots.is_in_flight(log_run.partition) {
            hole.since_ns = now_ns;
        }
        let hole = *hole;
        // Entries that this core has yet to upload are not lost, however long that takes.
        let is_late = !log_run.awaits_parent && now_ns >= hole.since_ns + self.context.hole_timeout_ns();
        let id = log_run.partition;
        let generation = log_run.generation;
        if let Some(partition) = self.context.led_here(id, generation) {
            if is_late || hole.is_unheld {
                self.snapshots.start_local(id, generation, LostInterval::Missing(slot));
            } else if is_unarchived && partition.row().parent.is_none() {
                // Every archive starts this way, and no time before it was restorable. A child of a split may continue
                // its parent's instead: only the replicas that took part record that, and all may have been replaced.
                self.snapshots.start_local(id, generation, LostInterval::All);
            }
        } else if is_late || hole.is_unheld && log_run.is_over {
            // The leader handles it.
            self.context.log.borrow_mut().forget(id);
            return self.context.log.borrow_mut().pass(log_run);
        }
        self.reschedule(log_run, every_ns);
    }

    async fn settle_one(&self, log_run: &mut LogRun) -> Result<UploadDecision, RebuildError> {
        // The archive's end is read once more after that result, because the last holder may have just uploaded.
        if log_run.summary().open_hole().is_some_and(|hole| self.unheld.borrow().contains(&hole))
            && let Some(hole) = &mut log_run.hole
        {
            hole.is_unheld = true;
        }
        let id = log_run.partition;
        log_run.table = log_run.table.or_else(|| self.context.info(id, log_run.generation).table);
        let Some(table) = log_run.table else {
            // The record of the replica's drop names its table. One without such a record is damaged, and is replaced.
            let is_read = self.upto() >= self.context.engine.wal().next_frame();
            return Ok(if is_read { UploadDecision::Stored } else { UploadDecision::Others });
        };
        if self.context.accepted_losses.has(id) && !log_run.is_over {
            return Ok(UploadDecision::Deferred);
        }
        let folder = self.context.folder(table, id);
        if let Some(parent) = log_run.parent {
            self.context.put(folder.parent(parent), Bytes::new()).await?;
            log_run.parent = None;
        }
        if log_run.is_over
            || log_run.is_wanted
            || log_run.is_buffered()
            || self.context.led_here(id, log_run.generation).is_some()
        {
            log_run.unmark();
        } else if !log_run.is_marked() {
            // The leader uploads it. Check later that it has got this far.
            log_run.mark(self.upto(), Timestamp(self.context.runtime.wall_ns()));
            return Ok(UploadDecision::Others);
        }
        // The uploader must know the log size since the last snapshot.
        let is_on_time = !log_run.is_buffered() || self.snapshots.logs.are_known(id);
        let known = self.context.log.borrow().known(id).filter(|_| is_on_time);
        if let Some(known) = known {
            let has_more = matches!(log_run.behind(known), Suffix::Records(_) | Suffix::InLog);
            // Another replica may have continued from there, or a copy of this one.
            let archived = if has_more && !log_run.is_on_time(known) {
                self.sent_after(folder, known).await?
            } else {
                known
            };
            let settled = self.resume(log_run, folder, archived).await?;
            if let UploadDecision::Stored | UploadDecision::Enough(_) | UploadDecision::Deferred = settled {
                return Ok(settled);
            }
        }
        match self.snapshots.reach(folder).await? {
            ArchivedExtent::Upto(archived, _) => Ok(self.resume(log_run, folder, archived).await?),
            ArchivedExtent::Unknown => Ok(UploadDecision::Disjoint(Slot(1))),
            ArchivedExtent::Nothing => match self.resume(log_run, folder, Position::default()).await? {
                UploadDecision::Disjoint(_) => Ok(UploadDecision::Unarchived),
                settled => Ok(settled),
            },
        }
    }

    /// Uploads a run's entries after the archived position, if they are buffered.
    pub(crate) async fn resume(
        &self,
        log_run: &LogRun,
        folder: Folder,
        archived: Position,
    ) -> Result<UploadDecision, ObjectError> {
        match log_run.behind(archived) {
            Suffix::Nothing => {
                if !self.context.may_have(folder.partition, log_run.generation, archived).await {
                    return Ok(UploadDecision::Deferred);
                }
                self.context.log.borrow_mut().record_archived(folder.partition, archived);
            }
            // A follower leaves the verdict to its leader, which knows of an accepted loss.
            Suffix::Diverged if self.context.led_here(folder.partition, log_run.generation).is_some() => {
                self.context.report(folder.partition, Divergence::Differs(archived.slot));
                return Ok(UploadDecision::Deferred);
            }
            Suffix::Disjoint | Suffix::Diverged => return Ok(UploadDecision::Disjoint(archived.slot.next())),
            _ if log_run.is_on_time(archived) => return Ok(UploadDecision::Enough(archived)),
            Suffix::Records(blocks) => {
                let mut at = archived;
                for records in blocks {
                    at = self.send(folder, log_run.generation, at, records).await?;
                }
            }
            Suffix::InLog => return Ok(UploadDecision::InLog(archived)),
        }
        Ok(UploadDecision::Stored)
    }

    /// How far other replicas have uploaded past a position.
    async fn sent_after(&self, folder: Folder, behind: Position) -> Result<Position, ObjectError> {
        let listed =
            self.context.store_proxy.list(folder.logs(), LogName::behind(folder, behind.slot)).await?;
        self.context.succeeded();
        let mut at = behind;
        // They are in the order of their last slots.
        for name in listed.objects.iter().filter_map(|object| LogName::parse(&object.name)) {
            if name.first <= at.slot.next() && at.slot < name.last {
                at = Position { slot: name.last, checksum: name.after };
            }
        }
        Ok(at)
    }

    /// Uploads the entries after a position, in as many objects as needed. Returns the last one's position.
    async fn send(
        &self,
        folder: Folder,
        generation: Generation,
        behind: Position,
        records: &[u8],
    ) -> Result<Position, ObjectError> {
        let mut at = behind;
        let mut rest = records;
        if at.slot > Slot(0) && self.context.runtime.mutant_enabled(mutants::ENTRY_LEFT_OUT) {
            (at, rest) = split_first(rest);
            self.context.log.borrow_mut().record_archived(folder.partition, at);
        }
        while !rest.is_empty() {
            let bytes = first_records(rest, &self.context.runtime).await;
            let buffer = self.object_buffers.borrow_mut().take(log_object_bytes(bytes)).unwrap_or_default();
            let (name, object) = encode_log_in(buffer, folder, generation, at, &rest[..bytes], || {
                self.context.runtime.yield_if_due()
            })
            .await;
            assert_eq!(name.first, at.slot.next(), "a log object leaves no unrecorded gap");
            self.snapshots.logs.add_log(folder.partition, object.len() as u64);
            self.context.put(name.in_folder(folder), object.clone()).await?;
            if let Ok(buffer) = object.try_into_mut() {
                self.object_buffers.borrow_mut().keep(buffer.into());
            }
            at = Position { slot: name.last, checksum: name.after };
            self.context.log.borrow_mut().record_archived(folder.partition, at);
            rest = &rest[bytes..];
        }
        Ok(at)
    }
}

/// The length of the leading records that fit in one object; at least one record.
async fn first_records(records: &[u8], runtime: &impl Runtime) -> usize {
    let mut bytes = 0;
    while bytes < records.len() {
        let (_, taken) = read_record(&records[bytes..]).expect("these records were written here");
        if bytes > 0 && bytes + taken > LOG_BYTES_MAX {
            break;
        }
        bytes += taken;
        runtime.yield_if_due().await;
    }
    bytes
}

/// The first record's position, and the remaining records.
fn split_first(records: &[u8]) -> (Position, &[u8]) {
    let (first, taken) = read_record(records).expect("these records were written here");
    (Position { slot: first.header.slot, checksum: first.checksum }, &records[taken..])
}
