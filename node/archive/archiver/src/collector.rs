//! Tails a core's WAL and tracks the entries that are chosen but not archived yet.
//!
//! It mirrors WAL replay (`storage::partitions::replay`), so it knows what each local member knew at that point of the
//! WAL. It does no IO.
//!
//! | record | effect on the partition's run of entries |
//! |---|---|
//! | entry | replaces the entries from its slot on; advances the chosen slot from its header |
//! | entry that does not continue the log | closes the run and starts another |
//! | accepted again | advances the chosen slot from its header |
//! | split | marks everything chosen and closes the run; the children continue after it |
//! | taken over | discards entries not known to be chosen |
//! | created, dropped, begin | closes the run; other members have the entries not known to be chosen |

use crate::buffer_pool::BufferPool;
use crate::limits::BUFFER_BYTES_MAX;
use crate::log_run::{LogRun, continues};
use crate::mutants;
use evenkeel_host::Runtime;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Generation, PartitionId, Slot, TableId, Timestamp};
use evenkeel_partition::row_of;
use evenkeel_storage::wal::record::{RecordKind, RecordView};
use evenkeel_storage::{Position, read_split};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// How long a closed run without buffered records waits for another replica to upload it.
const CLOSED_NS: u64 = 30_000_000_000;

/// What a core buffers for a partition that receives writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Buffering {
    /// The records: it is the leader and will upload them.
    Records,
    /// Positions only: another replica uploads the entries unless it fails.
    Positions,
    /// The records, if the earlier ones are buffered: the partition has split or left since they were written. A leader
    /// that dropped its buffer here would leave the upload to all replicas, each rereading its WAL.
    Unchanged,
    /// Nothing: this is a log replica, and the full replicas have everything.
    Nothing,
}

/// Information on a partition with new WAL records.
#[derive(Clone, Copy, Debug)]
pub struct PartitionInfo {
    pub keeps: Buffering,
    pub table: Option<TableId>,
}

/// Tails a core's WAL.
pub struct Collector<R> {
    runtime: R,
    /// How long a partition's entries may wait.
    every_ns: u64,
    open: BTreeMap<PartitionId, LogRun>,
    over: Vec<LogRun>,
    /// For each partition, the position up to which it is known to be fully archived.
    known: HashMap<PartitionId, Position>,
    /// Reusable record buffers.
    buffers: BufferPool,
}

impl<R: Runtime> Collector<R> {
    pub fn new(runtime: R, every: Duration) -> Collector<R> {
        let every_ns = every.as_nanos() as u64;
        let (open, over, known) = Default::default();
        Collector { runtime, every_ns, open, over, known, buffers: BufferPool::new(BUFFER_BYTES_MAX) }
    }

    /// The position up to which a partition is known to be archived.
    pub fn known(&self, partition: PartitionId) -> Option<Position> {
        self.known.get(&partition).copied()
    }

    /// Records that a partition is archived up to this position.
    pub fn record_archived(&mut self, partition: PartitionId, upto: Position) {
        let known = self.known.entry(partition).or_insert(upto);
        if known.slot < upto.slot {
            *known = upto;
        }
    }

    /// Forgets a partition's archived position, which is no longer needed or no longer certain.
    pub fn forget(&mut self, partition: PartitionId) {
        self.known.remove(&partition);
    }

    /// Processes the next WAL record.
    pub fn take(
        &mut self,
        frame: u64,
        record: &RecordView<'_>,
        info: impl Fn(PartitionId, Generation) -> PartitionInfo,
    ) {
        let header = &record.header;
        let of = (header.partition, header.generation);
        let at = Position { slot: header.slot, checksum: record.checksum };
        match header.kind {
            RecordKind::Entry => self.take_entry(frame, record, info(of.0, of.1)),
            RecordKind::Accepted => self.choose(of, at, header.chosen),
            RecordKind::Split => {
                self.choose(of, at, at.slot);
                self.split(frame, record, at);
            }
            RecordKind::TakenOver => {
                self.choose(of, at, at.slot);
                if let Some(log_run) = self.open.get_mut(&of.0) {
                    log_run.drop_tail();
                    log_run.table = row_of(record.payload).map(|row| row.table).or(log_run.table);
                }
            }
            RecordKind::Created | RecordKind::CreatedLog | RecordKind::Begin => self.close(of.0),
            RecordKind::Dropped => self.end(of.0, row_of(record.payload).map(|row| row.table)),
            RecordKind::Promise => {}
        }
    }

    fn take_entry(&mut self, frame: u64, record: &RecordView<'_>, info: PartitionInfo) {
        let header = &record.header;
        let id = header.partition;
        let keeps = info.keeps == Buffering::Records;
        if info.keeps == Buffering::Nothing {
            return;
        }
        if let Some(log_run) =
            self.open.get_mut(&id).filter(|log_run| log_run.generation == header.generation)
        {
            let is_rival = |at: Position| at.checksum != record.checksum;
            if self.runtime.mutant_enabled(mutants::RIVAL_KEPT)
                && log_run.position(header.slot).is_some_and(is_rival)
            {
                return;
            }
            let keeps = keeps || info.keeps == Buffering::Unchanged && log_run.record_bytes() > 0;
            if keeps {
                log_run.reserve(record, &mut self.buffers);
            }
            if log_run.take(frame, record, keeps) {
                self.choose_upto(id, header.chosen);
                return;
            }
        }
        self.close(id);
        let known = self.known(id);
        if known.is_some_and(|known| header.slot <= known.slot) {
            return;
        }
        // Nothing is before the first slot of a partition that begins empty.
        let before = known.into_iter().chain([Position::default()]).find(|at| continues(*at, record));
        let mut log_run = LogRun::new((id, header.generation), info.table, before, header.slot, frame);
        log_run.push(frame, record, keeps);
        self.open.insert(id, log_run);
        self.choose_upto(id, header.chosen);
    }

    /// Marks everything up to `upto` as chosen, if the entry `at` that proves it is present.
    pub fn choose(&mut self, (id, generation): (PartitionId, Generation), at: Position, upto: Slot) {
        let log_run = self.open.get(&id).filter(|log_run| log_run.generation == generation);
        if log_run.is_some_and(|log_run| log_run.position(at.slot) == Some(at)) {
            self.choose_upto(id, upto);
        }
    }

    fn choose_upto(&mut self, id: PartitionId, upto: Slot) {
        if let Some(log_run) = self.open.get_mut(&id) {
            log_run.choose(upto, Timestamp(self.runtime.wall_ns()));
            if log_run.has_work() && log_run.due_ns == u64::MAX {
                log_run.due_ns = self.runtime.now_ns() + self.every_ns;
            }
        }
    }

    /// Closes the parent's run and starts the children's after its last entry. Idle children are processed too, because
    /// the archive must record their parent.
    fn split(&mut self, frame: u64, record: &RecordView<'_>, end: Position) {
        let id = record.header.partition;
        let now_ns = self.runtime.now_ns();
        let children =
            read_split(record.payload).map(|(_, children)| children.map(|child| row_of(child.meta)));
        let children: Vec<_> = children.into_iter().flatten().flatten().collect();
        self.end(id, children.first().map(|child| child.table));
        for child in children {
            let of = (child.id, child.generation);
            let mut log_run = LogRun::new(of, Some(child.table), Some(end), end.slot.next(), frame);
            log_run.parent = Some(id);
            (log_run.since, log_run.due_ns) = (Timestamp(self.runtime.wall_ns()), now_ns + self.every_ns);
            self.open.insert(child.id, log_run);
        }
    }

    /// Closes the partition's current run.
    fn close(&mut self, id: PartitionId) {
        let Some(mut log_run) = self.open.remove(&id) else { return };
        log_run.drop_tail();
        log_run.unmark();
        if log_run.has_work() {
            let wait_ns = if log_run.is_buffered() { 0 } else { CLOSED_NS.min(2 * self.every_ns) };
            log_run.due_ns = log_run.due_ns.min(self.runtime.now_ns() + wait_ns);
            log_run.is_over = true;
            self.over.push(log_run);
        }
    }

    /// The partition has left this shard. Entries that were read after that have no table yet.
    fn end(&mut self, id: PartitionId, table: Option<TableId>) {
        self.close(id);
        for log_run in self.over.iter_mut().filter(|log_run| log_run.partition == id) {
            log_run.table = log_run.table.or(table);
        }
        if self.over.iter().all(|log_run| log_run.partition != id) {
            self.forget(id);
        }
    }

    /// Handles a gap in the WAL: later records do not continue the current runs.
    pub fn note_gap(&mut self) {
        let ids: Vec<PartitionId> = self.open.keys().copied().collect();
        for id in ids {
            self.close(id);
        }
    }

    /// Advances runs with unchosen tails from the applied position. Busy partitions advance through their next records.
    pub fn advance_tails(&mut self, applied: impl Fn(PartitionId, Generation) -> Option<Position>) {
        let waiting = self.open.values().filter(|log_run| log_run.is_waiting());
        let waiting: Vec<_> = waiting.map(|log_run| (log_run.partition, log_run.generation)).collect();
        for of in waiting {
            if self.runtime.mutant_enabled(mutants::UNCHOSEN_SENT) {
                self.choose_upto(of.0, Slot(u64::MAX));
            } else if let Some(applied) = applied(of.0, of.1) {
                self.choose(of, applied, applied.slot);
            }
        }
    }

    /// Starts an empty run, due immediately, after a position that is not in the WAL.
    pub fn begin(&mut self, of: (PartitionId, Generation), table: TableId, place: Position) {
        let mut log_run = LogRun::new(of, Some(table), Some(place), place.slot.next(), 0);
        log_run.due_ns = self.runtime.now_ns();
        assert!(self.open.insert(of.0, log_run).is_none(), "no unarchived run is replaced");
    }

    pub fn has(&self, id: PartitionId) -> bool {
        self.open.contains_key(&id) || self.over.iter().any(|log_run| log_run.partition == id)
    }

    pub fn runs(&self) -> impl Iterator<Item = &LogRun> {
        self.over.iter().chain(self.open.values())
    }

    pub fn runs_mut(&mut self) -> impl Iterator<Item = &mut LogRun> {
        self.over.iter_mut().chain(self.open.values_mut())
    }

    /// Marks the runs whose gap may be a closed run of their parent: an older partition that ends where they begin.
    pub fn note_parents(&mut self) {
        let ends: Vec<_> =
            self.over.iter().map(|run| (run.partition, (run.table, run.upto().next()))).collect();
        for run in self.runs_mut() {
            run.awaits_parent = run.hole.is_some()
                && ends.iter().any(|&(id, end)| id < run.partition && end == (run.table, run.first()));
        }
    }

    /// Takes out the due runs: the closed ones if `is_over`, otherwise the open ones.
    pub fn take_due(&mut self, is_over: bool, is_due: impl Fn(&LogRun) -> bool) -> Vec<LogRun> {
        if is_over {
            let (due, others) = std::mem::take(&mut self.over).into_iter().partition(is_due);
            self.over = others;
            return due;
        }
        let due = self.open.values().filter(|log_run| is_due(log_run)).map(|log_run| log_run.partition);
        let due: Vec<PartitionId> = due.collect();
        due.into_iter().filter_map(|id| self.open.remove(&id)).collect()
    }

    /// Puts back a run that was taken out.
    pub fn put_back(&mut self, log_run: LogRun) {
        if log_run.is_over {
            assert!(!log_run.is_waiting(), "a closed run has only chosen entries");
            self.over.push(log_run);
        } else {
            assert!(self.open.insert(log_run.partition, log_run).is_none(), "a partition has one open run");
        }
    }

    /// Puts back a run that needs no further upload from this core.
    pub fn pass(&mut self, mut log_run: LogRun) {
        log_run.pass(&mut self.buffers);
        if log_run.is_waiting() {
            self.put_back(log_run);
        } else if log_run.is_over && !self.has(log_run.partition) {
            self.forget(log_run.partition);
        }
    }

    /// Makes a partition's run due as early as allowed.
    pub fn expedite(&mut self, id: PartitionId) {
        let log_run = self.open.get_mut(&id).filter(|log_run| log_run.due_ns < u64::MAX);
        if let Some(log_run) = log_run {
            log_run.due_ns = 0;
        }
    }

    pub fn record_bytes(&self) -> usize {
        self.runs().map(LogRun::record_bytes).sum()
    }

    /// The partitions with the largest buffers, such that the rest use at most `bytes_max`.
    pub fn longest(&self, bytes_max: usize) -> BTreeSet<PartitionId> {
        let mut bytes = self.record_bytes();
        let mut runs: Vec<&LogRun> = self.runs().collect();
        runs.sort_indirect_by_key(|log_run| log_run.record_bytes());
        let mut longest = BTreeSet::new();
        while bytes > bytes_max
            && let Some(log_run) = runs.pop()
        {
            bytes -= log_run.record_bytes();
            longest.insert(log_run.partition);
        }
        longest
    }

    /// Drops buffers until at most `bytes_max` remain.
    pub fn shed(&mut self, bytes_max: usize) {
        let longest = self.longest(bytes_max);
        self.runs_mut().filter(|log_run| longest.contains(&log_run.partition)).for_each(LogRun::forget);
    }

    /// The run of entries to which a partition's next record is added.
    pub fn current(&self, id: PartitionId) -> Option<&LogRun> {
        self.open.get(&id)
    }
}
