//! A run of one partition's consecutive WAL entries that may not be archived yet.
//!
//! ```text
//!  before │ first …………………… chosen │ tail
//!         │  to be archived           │  accepted, may still lose its slot
//!                  └──── buffered records ───┘   the rest can be reread from the WAL
//! ```

use crate::buffer_pool::BufferPool;
use crate::format::add_record;
use evenkeel_model::{Generation, PartitionId, Slot, TableId};
use evenkeel_storage::Position;
use evenkeel_storage::wal::record::{RecordView, read_record, record_bytes, stored_checksum};
use std::collections::VecDeque;

/// An entry that is not known to be chosen.
#[derive(Clone, Copy, Debug)]
struct PendingEntry {
    at: Position,
    /// The frame of its newest record.
    frame: u64,
    /// The length of its buffered record; 0 if not buffered.
    bytes: usize,
}

/// The chosen position at some time, which other replicas should have uploaded soon after.
#[derive(Clone, Copy, Debug)]
struct ChosenSample {
    slot: Slot,
    /// Later entries start at this WAL frame.
    frame: u64,
    since_ns: u64,
}

/// Consecutive entries of one partition.
#[derive(Debug)]
pub struct LogRun {
    /// Which partition.
    pub partition: PartitionId,
    /// Its generation.
    pub generation: Generation,
    /// Its table, if that is known.
    pub table: Option<TableId>,
    /// The parent whose split starts this run, until the archive records it.
    pub parent: Option<PartitionId>,
    /// Whether the run is closed.
    pub is_over: bool,
    /// When the first of these entries was read.
    pub since_ns: u64,
    /// When it is due.
    pub due_ns: u64,
    /// The earliest time to process it, even if urgent.
    pub rests_until_ns: u64,
    /// Since when a gap before this run has been known.
    pub apart_since_ns: Option<u64>,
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
    records: Vec<u8>,
    chosen_bytes: usize,
    /// The slot before the first of these records.
    kept_behind: Slot,
}

/// A run's entries after a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Suffix<'a> {
    /// No chosen entry.
    Nothing,
    /// These records.
    Records(&'a [u8]),
    /// Entries whose records are only in the WAL.
    InLog,
    /// Entries that are separated from the position by a gap, or diverge from it.
    Apart,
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
            since_ns: 0,
            due_ns: u64::MAX,
            rests_until_ns: 0,
            apart_since_ns: None,
            awaits_parent: false,
            before,
            first,
            chosen: None,
            frame,
            mark: None,
            tail: VecDeque::new(),
            records: Vec::new(),
            chosen_bytes: 0,
            kept_behind: Slot(first.0 - 1),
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
    pub fn is_at_hand(&self) -> bool {
        self.kept_behind < self.first
    }

    /// Whether the archive may lack anything of it.
    pub fn has_work(&self) -> bool {
        self.has_entries() || self.parent.is_some()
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

    /// Memory of its records.
    pub fn record_bytes(&self) -> usize {
        self.records.len()
    }

    /// Moves the records to a pooled buffer if the next one would not fit.
    pub fn make_room(&mut self, record: &RecordView<'_>, rooms: &mut BufferPool) {
        let bytes = self.records.len() + record_bytes(record.payload.len());
        if bytes > self.records.capacity()
            && let Some(mut room) = rooms.take(bytes)
        {
            room.extend_from_slice(&self.records);
            self.records = room;
        }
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

    /// Appends an entry.
    pub fn push(&mut self, frame: u64, record: &RecordView<'_>, keeps: bool) {
        let at = Position { slot: record.header.slot, checksum: record.checksum };
        assert_eq!(at.slot.0, self.upto().0 + self.tail.len() as u64 + 1, "a run has no holes");
        let before = self.records.len();
        if keeps {
            add_record(&mut self.records, record);
        } else {
            self.forget();
            self.kept_behind = at.slot;
        }
        let bytes = self.records.len().saturating_sub(before);
        self.tail.push_back(PendingEntry { at, frame, bytes });
    }

    fn drop_last(&mut self) {
        if let Some(last) = self.tail.pop_back() {
            assert!(last.at.slot > self.upto(), "a chosen entry is never dropped");
            self.records.truncate(self.records.len() - last.bytes);
            self.kept_behind = self.kept_behind.min(Slot(last.at.slot.0 - 1));
        }
    }

    /// Drops what is not known to be chosen.
    pub fn drop_tail(&mut self) {
        while self.is_waiting() {
            self.drop_last();
        }
    }

    /// Marks everything up to a slot as chosen.
    pub fn choose(&mut self, slot: Slot, now_ns: u64) {
        while let Some(next) = self.tail.front().copied().filter(|next| next.at.slot <= slot) {
            self.tail.pop_front();
            if !self.has_work() {
                (self.frame, self.since_ns) = (next.frame, now_ns);
            }
            self.frame = self.frame.min(next.frame);
            self.chosen = Some(next.at);
            self.chosen_bytes += next.bytes;
        }
        assert!(self.chosen_bytes <= self.records.len(), "chosen records are a prefix of the buffer");
    }

    /// Drops the buffered records. They can be reread from the WAL.
    pub fn forget(&mut self) {
        if self.records.capacity() > 0 {
            self.records = Vec::new();
            self.chosen_bytes = 0;
            self.tail.iter_mut().for_each(|waiting| waiting.bytes = 0);
        }
        self.kept_behind = self.tail.back().map_or(self.upto(), |last| last.at.slot);
    }

    /// Sets the chosen position as the expected upload progress. The WAL was read up to frame `read_upto`.
    pub fn mark(&mut self, read_upto: u64, now_ns: u64) {
        let frame = self.tail_frame().unwrap_or(read_upto);
        self.mark = Some(ChosenSample { slot: self.upto(), frame, since_ns: now_ns });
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
    pub fn is_enough(&self, archived: Position) -> bool {
        self.mark.is_some_and(|mark| mark.slot <= archived.slot)
    }

    /// Trims the run to start after `archived`, which reaches the expected position but not the run's end.
    pub fn pass_mark(&mut self, archived: Position) {
        if let Some(mark) = self.mark.take() {
            assert!(mark.slot <= archived.slot, "only archived entries release the WAL");
            (self.before, self.first) = (Some(archived), archived.slot.next());
            (self.frame, self.since_ns) = (mark.frame, mark.since_ns);
            self.apart_since_ns = None;
        }
    }

    /// Trims all chosen entries, now archived, and releases their buffer.
    pub fn pass(&mut self, rooms: &mut BufferPool) {
        if let Some(chosen) = self.chosen.take() {
            let waiting = self.records[std::mem::take(&mut self.chosen_bytes)..].to_vec();
            rooms.keep(std::mem::replace(&mut self.records, waiting));
            (self.before, self.first) = (Some(chosen), chosen.slot.next());
            self.kept_behind = self.kept_behind.max(chosen.slot);
        }
        (self.due_ns, self.rests_until_ns, self.apart_since_ns) = (u64::MAX, 0, None);
        self.mark = None;
    }

    /// The entries after the archived position.
    pub fn behind(&self, at: Position) -> Suffix<'_> {
        let upto = self.upto();
        if at.slot > upto || Some(at) == self.place() {
            return Suffix::Nothing;
        }
        if at.slot == upto || at.slot.next() < self.first {
            return Suffix::Apart;
        }
        if at.slot < self.kept_behind {
            return Suffix::InLog;
        }
        let mut rest = &self.records[..self.chosen_bytes];
        loop {
            let (record, taken) = read_record(rest).expect("these records were written here");
            if record.header.slot > at.slot {
                return if continues(at, &record) { Suffix::Records(rest) } else { Suffix::Apart };
            }
            rest = &rest[taken..];
        }
    }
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
    fn add(stretch: &mut LogRun, before: Position, note: &[u8], keeps: bool) -> Option<Position> {
        let header = RecordHeader {
            partition: OF.0,
            generation: OF.1,
            kind: RecordKind::Entry,
            lasting: false,
            has_kind: false,
            again: false,
            ballot: Ballot::default(),
            slot: before.slot.next(),
            chosen: Slot(0),
            timestamp: Timestamp(1),
        };
        let mut payload = vec![0; payload_bytes(&[], note)];
        write_payload(&mut payload, &[], note);
        let checksum = stored_checksum(&header, before.checksum, &payload);
        let record = RecordView { header, checksum, payload: &payload };
        stretch.take(header.slot.0, &record, keeps).then_some(Position { slot: header.slot, checksum })
    }

    /// The slots of records.
    fn slots(behind: Suffix<'_>) -> Vec<u64> {
        let Suffix::Records(mut rest) = behind else { panic!("{behind:?}") };
        let mut slots = Vec::new();
        while !rest.is_empty() {
            let (record, taken) = read_record(rest).unwrap();
            slots.push(record.header.slot.0);
            rest = &rest[taken..];
        }
        slots
    }

    #[test]
    fn an_entry_that_takes_a_slot_voids_what_was_there_and_behind() {
        let begin = Position { slot: Slot(4), checksum: 9 };
        let mut stretch = LogRun::new(OF, None, Some(begin), Slot(5), 1);
        let first = add(&mut stretch, begin, b"5", true).unwrap();
        let lost = add(&mut stretch, first, b"lost", true).unwrap();
        add(&mut stretch, lost, b"lost too", true).unwrap();
        let second = add(&mut stretch, first, b"6", true).unwrap();
        assert_eq!(add(&mut stretch, Position { slot: Slot(7), checksum: 1 }, b"8", true), None);
        stretch.choose(Slot(9), 0);
        assert_eq!((stretch.place(), stretch.upto()), (Some(second), Slot(6)));
        assert_eq!(slots(stretch.behind(begin)), [5, 6]);
        assert_eq!(slots(stretch.behind(first)), [6]);
        assert_eq!(stretch.behind(lost), Suffix::Apart, "it has the slot of another entry");
        assert_eq!(stretch.behind(Position { slot: Slot(4), checksum: 8 }), Suffix::Apart);
        assert_eq!(stretch.behind(Position { slot: Slot(3), checksum: 9 }), Suffix::Apart);
        assert_eq!(stretch.behind(second), Suffix::Nothing);
        // A chosen entry is never replaced.
        assert!(add(&mut stretch, first, b"late", true).is_some());
        assert_eq!(stretch.place(), Some(second));
    }

    #[test]
    fn the_memory_of_what_was_sent_takes_the_next_records() {
        let begin = Position::default();
        let mut stretch = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let mut rooms = BufferPool::new(1 << 20);
        let sent = add(&mut stretch, begin, &[1; 200_000], true).unwrap();
        let waiting = add(&mut stretch, sent, b"2", true).unwrap();
        let memory = stretch.records.as_ptr();
        stretch.choose(Slot(1), 0);
        stretch.pass(&mut rooms);
        assert!(stretch.records.capacity() < 200, "a partition that rests keeps nothing");
        let (record, _) = read_record(&stretch.records).unwrap();
        let next = RecordView { header: record.header, checksum: 0, payload: &[3; 100_000] };
        stretch.make_room(&next, &mut rooms);
        add(&mut stretch, waiting, next.payload, true).unwrap();
        stretch.choose(Slot(3), 0);
        assert_eq!((slots(stretch.behind(sent)), stretch.records.as_ptr()), (vec![2, 3], memory));
    }

    #[test]
    fn records_that_are_not_kept_are_in_the_log() {
        let begin = Position::default();
        let mut stretch = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let mut at = vec![begin];
        for keeps in [true, false, true, true] {
            at.push(add(&mut stretch, *at.last().unwrap(), b"entry", keeps).unwrap());
        }
        stretch.choose(Slot(3), 0);
        assert!(!stretch.is_at_hand());
        assert_eq!((stretch.behind(at[0]), stretch.behind(at[1])), (Suffix::InLog, Suffix::InLog));
        assert_eq!(slots(stretch.behind(at[2])), [3], "the last one is not chosen");
        assert_eq!(stretch.frame(), Some(1));
        stretch.pass(&mut BufferPool::new(0));
        assert_eq!((stretch.frame(), stretch.has_entries()), (Some(4), false));
        stretch.choose(Slot(4), 0);
        assert_eq!(slots(stretch.behind(at[3])), [4]);
        stretch.forget();
        assert_eq!((stretch.behind(at[3]), stretch.record_bytes()), (Suffix::InLog, 0));
    }

    #[test]
    fn the_log_stays_for_what_is_behind_an_entry_that_was_written_once_more() {
        let begin = Position::default();
        let mut stretch = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let first = add(&mut stretch, begin, b"entry", true).unwrap();
        add(&mut stretch, first, b"entry", true).unwrap();
        stretch.tail[0].frame = 9;
        assert_eq!(stretch.frame(), Some(2));
    }

    #[test]
    fn a_copy_expects_of_others_what_was_chosen_a_while_ago() {
        let begin = Position::default();
        let mut stretch = LogRun::new(OF, None, Some(begin), Slot(1), 1);
        let mut at = vec![begin];
        for _ in 0..4 {
            at.push(add(&mut stretch, *at.last().unwrap(), b"entry", false).unwrap());
        }
        stretch.choose(Slot(2), 5);
        stretch.mark(9, 7);
        stretch.choose(Slot(4), 8);
        assert!(!stretch.is_enough(at[1]) && stretch.is_enough(at[2]));
        stretch.pass_mark(at[3]);
        assert_eq!((stretch.frame(), stretch.since_ns, stretch.is_marked()), (Some(3), 7, false));
        assert_eq!((stretch.behind(at[3]), stretch.behind(at[4])), (Suffix::InLog, Suffix::Nothing));
    }
}
