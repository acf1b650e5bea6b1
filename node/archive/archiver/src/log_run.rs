//! A run of one partition's consecutive WAL entries that may not be archived yet.
//!
//! ```text
//!  before │ first …………………… chosen │ tail
//!         │  to be archived           │  accepted, may still lose its slot
//!                  └──── buffered records ───┘   the rest can be reread from the WAL
//! ```

use crate::buffer_pool::BufferPool;
use crate::record_buffer::RecordBuffer;
use evenkeel_model::{Generation, PartitionId, Slot, TableId, Timestamp};
use evenkeel_storage::Position;
use evenkeel_storage::wal::record::{RecordView, read_record, stored_checksum};
use evenkeel_wire::message::ArchiveHole;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// An entry that is not known to be chosen.
#[derive(Clone, Copy, Debug)]
struct PendingEntry {
    at: Position,
    /// The frame of its newest record.
    frame: u64,
    /// The length of its buffered record; 0 if not buffered.
    bytes: usize,
    /// 0 if it has none.
    timestamp: Timestamp,
}

/// The chosen position at some time, which other replicas should have uploaded soon after.
#[derive(Clone, Copy, Debug)]
struct ChosenSample {
    slot: Slot,
    /// Later entries start at this WAL frame.
    frame: u64,
    since: Timestamp,
}

/// The entry that the archive lacks before a run.
#[derive(Clone, Copy, Debug)]
pub struct Hole {
    pub slot: Slot,
    /// When it was found, or another shard last had the entry.
    pub since_ns: u64,
    /// Whether a survey has found no shard that still has it. Its holder may have uploaded it just before.
    pub is_unheld: bool,
}

/// Consecutive entries of one partition.
#[derive(Debug)]
pub struct LogRun {
    pub partition: PartitionId,
    pub generation: Generation,
    pub table: Option<TableId>,
    /// The parent whose split starts this run, until the archive records it.
    pub parent: Option<PartitionId>,
    /// Whether the run is closed.
    pub is_over: bool,
    /// When the first of these entries was written.
    pub since: Timestamp,
    /// When it is due.
    pub due_ns: u64,
    /// The earliest time to process it, even if urgent.
    pub not_before_ns: u64,
    /// Whether to process it at once, without waiting for the leader or after a failure.
    pub is_wanted: bool,
    /// What blocked its last upload.
    pub hole: Option<Hole>,
    /// Whether this core still held its parent's last entries when the current round of uploads began.
    pub awaits_parent: bool,
    /// The preceding entry; `None` if it is not in the WAL.
    before: Option<Position>,
    first: Slot,
    /// The last entry that is known to be chosen, if any of these is.
    chosen: Option<Position>,
    /// The chosen entries start at this WAL frame.
    frame: u64,
    mark: Option<ChosenSample>,
    tail: VecDeque<PendingEntry>,
    /// Buffered records of the latest entries in archive format, chosen ones first.
    records: RecordBuffer,
    chosen_bytes: usize,
    /// The slot before the first of these records.
    kept_after: Slot,
}

/// What the reports need of a run. It remains available while the run is being uploaded.
#[derive(Clone, Debug)]
pub(crate) struct RunSummary {
    pub partition: PartitionId,
    pub generation: Generation,
    pub table: Option<TableId>,
    /// Its chosen entries.
    pub slots: RangeInclusive<Slot>,
    /// The first WAL frame with anything to upload.
    pub frame: Option<u64>,
    /// When its first chosen entry was written.
    pub since: Option<Timestamp>,
    pub is_over: bool,
    /// Whether it has yet to record its partition's parent.
    pub links_parent: bool,
    pub hole: Option<Hole>,
}

impl RunSummary {
    /// Whether its upload may fill a hole.
    pub fn may_fill(&self, hole: &ArchiveHole) -> bool {
        // An ancestor has a lower id, and a closed run. Other such runs only delay the verdict until they are uploaded.
        let is_related = self.partition == hole.partition || self.is_over && self.partition < hole.partition;
        // The WAL has recycled the entry, or the archive has another history.
        let has_failed = self.hole.is_some_and(|own| own.slot == hole.slot);
        is_related
            && self.table.is_none_or(|table| table == hole.table)
            && (self.links_parent || self.slots.contains(&hole.slot) && !has_failed)
    }

    /// The hole before it, unless that is known to stay.
    pub fn open_hole(&self) -> Option<ArchiveHole> {
        let hole = self.hole.filter(|hole| !hole.is_unheld)?;
        Some(ArchiveHole { table: self.table?, partition: self.partition, slot: hole.slot })
    }
}

/// A run's entries after a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Suffix<'a> {
    /// No chosen entry.
    Nothing,
    /// These blocks of records.
    Records(Vec<&'a [u8]>),
    /// Entries whose records are only in the WAL.
    InLog,
    /// Entries that are separated from the position by a gap.
    Disjoint,
    /// The position is of another history: the run has another chosen entry in its slot.
    Diverged,
}

impl LogRun {
    /// An empty run after a position or, if that is unknown, before a slot.
    pub fn new(
        (partition, generation): (PartitionId, Generation),
        table: Option<TableId>,
        before: Option<Position>,
        first: Slot,
        frame: u64,
    ) -> LogRun {
        LogRun {
            partition,
            generation,
            table,
            parent: None,
            is_over: false,
            since: Timestamp(0),
            due_ns: u64::MAX,
            not_before_ns: 0,
            is_wanted: false,
            hole: None,
            awaits_parent: false,
            before,
            first,
            chosen: None,
            frame,
            mark: None,
            tail: VecDeque::new(),
            records: RecordBuffer::default(),
            chosen_bytes: 0,
            kept_after: Slot(first.0 - 1),
        }
    }

    /// The last slot that is known to be chosen.
    pub fn upto(&self) -> Slot {
        self.chosen.map_or(Slot(self.first.0 - 1), |chosen| chosen.slot)
    }

    /// The last position known to be chosen, if any.
    pub fn place(&self) -> Option<Position> {
        self.chosen.or(self.before)
    }

    /// The slot of its first entry.
    pub fn first(&self) -> Slot {
        self.first
    }

    /// Whether it has chosen entries.
    pub fn has_entries(&self) -> bool {
        self.chosen.is_some()
    }

    /// Whether it has entries that are not known to be chosen.
    pub fn is_waiting(&self) -> bool {
        !self.tail.is_empty()
    }

    /// Whether all chosen entries are buffered.
    pub fn is_buffered(&self) -> bool {
        self.kept_after < self.first
    }

    /// Whether the archive may lack anything of it.
    pub fn has_work(&self) -> bool {
        self.has_entries() || self.parent.is_some()
    }

    /// Makes it due at once, unless there is nothing to upload or to check.
    pub fn want(&mut self) {
        self.is_wanted = self.due_ns < u64::MAX;
    }

    pub(crate) fn summary(&self) -> RunSummary {
        RunSummary {
            partition: self.partition,
            generation: self.generation,
            table: self.table,
            slots: self.first..=self.upto(),
            frame: self.has_work().then_some(self.frame),
            since: self.has_entries().then_some(self.since),
            is_over: self.is_over,
            links_parent: self.parent.is_some(),
            hole: self.hole,
        }
    }

    /// The first WAL frame to retain.
    pub fn frame(&self) -> Option<u64> {
        let tail = self.tail_frame();
        let own = self.has_work().then_some(self.frame);
        own.into_iter().chain(tail).min()
    }

    /// The first frame with an entry not known to be chosen. The first such entry may have been rewritten later.
    fn tail_frame(&self) -> Option<u64> {
        self.tail.iter().map(|waiting| waiting.frame).min()
    }

    pub fn record_bytes(&self) -> usize {
        self.records.bytes()
    }

    /// Makes space for the next record.
    pub fn reserve(&mut self, record: &RecordView<'_>, buffers: &mut BufferPool) {
        self.records.reserve(record, buffers);
    }

    /// The position at a slot, if it is the one before the run, the last chosen one, or later.
    pub fn position(&self, slot: Slot) -> Option<Position> {
        match slot.0.checked_sub(self.upto().0) {
            Some(0) => self.place(),
            Some(ahead) => self.tail.get(ahead as usize - 1).map(|waiting| waiting.at),
            None => self.before.filter(|before| before.slot == slot),
        }
    }

    /// Accepts an entry that repeats or continues one in the run, and returns whether it does. Replaces the entries
    /// from its slot on. Buffers its record if `keeps`.
    pub fn take(&mut self, frame: u64, record: &RecordView<'_>, keeps: bool) -> bool {
        let at = Position { slot: record.header.slot, checksum: record.checksum };
        if at.slot <= self.upto() {
            // It was rewritten, or had already lost its slot.
            return true;
        }
        let index = (at.slot.0 - self.upto().0 - 1) as usize;
        if let Some(waiting) = self.tail.get_mut(index).filter(|waiting| waiting.at == at) {
            waiting.frame = frame;
            return true;
        }
        let before = self.position(Slot(at.slot.0 - 1));
        if before.is_none_or(|before| !continues(before, record)) {
            return false;
        }
        while self.tail.len() > index {
            self.drop_last();
        }
        self.push(frame, record, keeps);
        true
    }

    pub fn push(&mut self, frame: u64, record: &RecordView<'_>, keeps: bool) {
        let at = Position { slot: record.header.slot, checksum: record.checksum };
        assert_eq!(at.slot.0, self.upto().0 + self.tail.len() as u64 + 1, "a run has no holes");
        let bytes = if keeps {
            self.records.push(record)
        } else {
            self.forget();
            self.kept_after = at.slot;
            0
        };
        self.tail.push_back(PendingEntry { at, frame, bytes, timestamp: record.header.timestamp });
    }

    fn drop_last(&mut self) {
        if let Some(last) = self.tail.pop_back() {
            assert!(last.at.slot > self.upto(), "a chosen entry is never dropped");
            self.records.pop(last.bytes);
            self.kept_after = self.kept_after.min(Slot(last.at.slot.0 - 1));
        }
    }

    /// Drops what is not known to be chosen.
    pub fn drop_tail(&mut self) {
        while self.is_waiting() {
            self.drop_last();
        }
    }

    /// Marks everything up to a slot as chosen.
    pub fn choose(&mut self, slot: Slot, now: Timestamp) {
        while let Some(next) = self.tail.front().copied().filter(|next| next.at.slot <= slot) {
            self.tail.pop_front();
            if !self.has_work() {
                self.frame = next.frame;
                self.since = if next.timestamp == Timestamp(0) { now } else { next.timestamp.min(now) };
            }
            self.frame = self.frame.min(next.frame);
            self.chosen = Some(next.at);
            self.chosen_bytes += next.bytes;
        }
        assert!(self.chosen_bytes <= self.records.bytes(), "chosen records are a prefix of the buffer");
    }

    /// Drops the buffered records. They can be reread from the WAL.
    pub fn forget(&mut self) {
        if std::mem::take(&mut self.records).bytes() > 0 {
            self.chosen_bytes = 0;
            for waiting in &mut self.tail {
                waiting.bytes = 0;
            }
        }
        self.kept_after = self.tail.back().map_or(self.upto(), |last| last.at.slot);
    }

    /// Sets the chosen position as the expected upload progress. The WAL was read up to frame `read_upto`.
    pub fn mark(&mut self, read_upto: u64, now: Timestamp) {
        let frame = self.tail_frame().unwrap_or(read_upto);
        self.mark = Some(ChosenSample { slot: self.upto(), frame, since: now });
    }

    /// Clears the expectation: even the newest chosen entries must be archived.
    pub fn unmark(&mut self) {
        self.mark = None;
    }

    /// Whether there is an expected position to check the archive against.
    pub fn is_marked(&self) -> bool {
        self.mark.is_some()
    }

    /// Whether `archived` reaches the expected position.
    pub fn is_on_time(&self, archived: Position) -> bool {
        self.mark.is_some_and(|mark| mark.slot <= archived.slot)
    }

    /// Trims the run to start after `archived`, which reaches the expected position but not the run's end.
    pub fn pass_mark(&mut self, archived: Position) {
        if let Some(mark) = self.mark.take() {
            assert!(mark.slot <= archived.slot, "only archived entries release the WAL");
            (self.before, self.first) = (Some(archived), archived.slot.next());
            (self.frame, self.since) = (mark.frame, mark.since);
            self.hole = None;
        }
    }

    /// Trims all chosen entries, now archived, and releases their buffer.
    pub fn pass(&mut self, buffers: &mut BufferPool) {
        if let Some(chosen) = self.chosen.take() {
            self.records.release(std::mem::take(&mut self.chosen_bytes), buffers);
            (self.before, self.first) = (Some(chosen), chosen.slot.next());
            self.kept_after = self.kept_after.max(chosen.slot);
        }
        (self.due_ns, self.not_before_ns, self.hole) = (u64::MAX, 0, None);
        self.mark = None;
    }

    /// The entries after the archived position. Whether one beyond the run is of this history, only a leader can tell.
    pub fn behind(&self, at: Position) -> Suffix<'_> {
        let upto = self.upto();
        if at.slot > upto || Some(at) == self.place() {
            return Suffix::Nothing;
        }
        if self.position(at.slot).is_some_and(|own| own != at) {
            return Suffix::Diverged;
        }
        if at.slot == upto || at.slot.next() < self.first {
            return Suffix::Disjoint;
        }
        if at.slot < self.kept_after {
            return Suffix::InLog;
        }
        let mut blocks = self.records.prefix(self.chosen_bytes);
        let begun = blocks.partition_point(|block| first_record(block).0.header.slot <= at.slot.next());
        blocks.drain(..begun.saturating_sub(1));
        loop {
            let block = blocks[0];
            let (record, taken) = first_record(block);
            if record.header.slot > at.slot {
                return if continues(at, &record) { Suffix::Records(blocks) } else { Suffix::Diverged };
            }
            blocks[0] = &block[taken..];
        }
    }
}

fn first_record(records: &[u8]) -> (RecordView<'_>, usize) {
    read_record(records).expect("these records were written here")
}

/// Whether an entry directly follows a position.
pub(crate) fn continues(before: Position, record: &RecordView<'_>) -> bool {
    before.slot.next() == record.header.slot
        && stored_checksum(&record.header, before.checksum, record.payload) == record.checksum
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{Ballot, Timestamp};
    use evenkeel_storage::wal::record::{RecordHeader, RecordKind, payload_bytes, write_payload};

    const OF: (PartitionId, Generation) = (PartitionId(7), Generation(1));

    /// Adds an entry after a position. Returns its position if the run accepts it.
    fn add(log_run: &mut LogRun, before: Position, metadata: &[u8], keeps: bool) -> Option<Position> {
        let header = RecordHeader {
            partition: OF.0,
            generation: OF.1,
            kind: RecordKind::Entry,
            lasting: false,
            has_kind: false,
            is_rewrite: false,
            ballot: Ballot::default(),
            slot: before.slot.next(),
            chosen: Slot(0),
            timestamp: Timestamp(1),
        };
        let mut payload = vec![0; payload_bytes(&[], metadata)];
        write_payload(&mut payload, &[], metadata);
        let checksum = stored_checksum(&header, before.checksum, &payload);
        let record = RecordView { header, checksum, payload: &payload };
        log_run.take(header.slot.0, &record, keeps).then_some(Position { slot: header.slot, checksum })
    }

    fn slots(behind: Suffix<'_>) -> Vec<u64> {
        let Suffix::Records(blocks) = behind else { panic!("{behind:?}") };
        let records = blocks.concat();
        let mut rest = &records[..];
        let mut slots = Vec::new();
        while !rest.is_empty() {
            let (record, taken) = read_record(rest).unwrap();
            slots.push(record.header.slot.0);
            rest = &rest[taken..];
        }
        slots
    }

    #[test]
    fn overwriting_a_slot_discards_its_entry_and_later_ones() {
        let begin = Position { slot: Slot(4), checksum: 9 };
        let mut log_run = LogRun::new(OF, None, Some(begin), Slot(5), 1);
        let first = add(&mut log_run, begin, b"5", true).unwrap();
        let lost = add(&mut log_run, first, b"lost", true).unwrap();
        add(&mut log_run, lost, b"lost too", true).unwrap();
        let second = add(&mut log_run, first, b"6", true).unwrap();
        assert_eq!(add(&mut log_run, Position { slot: Slot(7), checksum: 1 }, b"8", true), None);
        log_run.choose(Slot(9), Timestamp(0));
        assert_eq!((log_run.place(), log_run.upto()), (Some(second), Slot(6)));
        assert_eq!(slots(log_run.behind(begin)), [5, 6]);
        assert_eq!(slots(log_run.behind(first)), [6]);
        assert_eq!(log_run.behind(lost), Suffix::Diverged, "it has the slot of another entry");
        assert_eq!(log_run.behind(Position { slot: Slot(4), checksum: 8 }), Suffix::Diverged);
        assert_eq!(log_run.behind(Position { slot: Slot(3), checksum: 9 }), Suffix::Disjoint);
        assert_eq!(log_run.behind(second), Suffix::Nothing);
        // A chosen entry is never replaced.
        assert!(add(&mut log_run, first, b"late", true).is_some());
        assert_eq!(log_run.place(), Some(second));
    }

    #[test]
    fn a_suffix_starts_in_any_block() {
        let begin = Position::default();
        let mut log_run = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let mut at = vec![begin];
        for _ in 0..6 {
            at.push(add(&mut log_run, *at.last().unwrap(), &vec![1; 400_000], true).unwrap());
        }
        log_run.choose(Slot(5), Timestamp(0));
        for archived in &at[..5] {
            assert_eq!(slots(log_run.behind(*archived)), Vec::from_iter(archived.slot.0 + 1..=5));
        }
        log_run.pass(&mut BufferPool::new(0));
        log_run.choose(Slot(6), Timestamp(0));
        assert_eq!(slots(log_run.behind(at[5])), [6]);
    }

    #[test]
    fn records_that_are_not_kept_are_in_the_log() {
        let begin = Position::default();
        let mut log_run = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let mut at = vec![begin];
        for keeps in [true, false, true, true] {
            at.push(add(&mut log_run, *at.last().unwrap(), b"entry", keeps).unwrap());
        }
        log_run.choose(Slot(3), Timestamp(0));
        assert!(!log_run.is_buffered());
        assert_eq!((log_run.behind(at[0]), log_run.behind(at[1])), (Suffix::InLog, Suffix::InLog));
        assert_eq!(slots(log_run.behind(at[2])), [3], "the last one is not chosen");
        assert_eq!(log_run.frame(), Some(1));
        log_run.pass(&mut BufferPool::new(0));
        assert_eq!((log_run.frame(), log_run.has_entries()), (Some(4), false));
        log_run.choose(Slot(4), Timestamp(0));
        assert_eq!(slots(log_run.behind(at[3])), [4]);
        log_run.forget();
        assert_eq!((log_run.behind(at[3]), log_run.record_bytes()), (Suffix::InLog, 0));
    }

    #[test]
    fn the_wal_is_retained_for_entries_after_a_rewritten_one() {
        let begin = Position::default();
        let mut log_run = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let first = add(&mut log_run, begin, b"entry", true).unwrap();
        add(&mut log_run, first, b"entry", true).unwrap();
        log_run.tail[0].frame = 9;
        assert_eq!(log_run.frame(), Some(2));
    }

    #[test]
    fn a_follower_expects_older_chosen_entries_to_be_archived() {
        let begin = Position::default();
        let mut log_run = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let mut at = vec![begin];
        for _ in 0..4 {
            at.push(add(&mut log_run, *at.last().unwrap(), b"entry", false).unwrap());
        }
        log_run.choose(Slot(2), Timestamp(5));
        log_run.mark(9, Timestamp(7));
        log_run.choose(Slot(4), Timestamp(8));
        assert!(!log_run.is_on_time(at[1]) && log_run.is_on_time(at[2]));
        log_run.pass_mark(at[3]);
        assert_eq!((log_run.frame(), log_run.since, log_run.is_marked()), (Some(3), Timestamp(7), false));
        assert_eq!((log_run.behind(at[3]), log_run.behind(at[4])), (Suffix::InLog, Suffix::Nothing));
    }
}
