//! Follows the log of a core: what in it is chosen, and not in the archive yet.
//!
//! It repeats what a start does with the same records (`storage::partitions::replay`), and so knows of each partition what
//! its member here knew at that point of the log. It does no IO.
//!
//! | record | what becomes of the partition's stretch |
//! |---|---|
//! | entry | it comes in, in place of what had its slot and all behind; what its header says is chosen is so |
//! | entry that does not continue the log here | the stretch is over, another one begins |
//! | accepted again | what its header says is chosen is so |
//! | split | everything is chosen, the stretch is over; the halves go on behind it |
//! | taken over | what is not known to be chosen is void |
//! | created, dropped, begin | the stretch is over; other members have what is not known to be chosen |

use crate::limits::KEPT_BYTES_MAX;
use crate::mistakes;
use crate::rooms::Rooms;
use crate::stretch::{Stretch, continues};
use evenkeel_host::Runtime;
use evenkeel_model::{Generation, PartitionId, Slot, TableId};
use evenkeel_partition::row_of;
use evenkeel_storage::wal::record::{RecordKind, RecordView};
use evenkeel_storage::{Position, read_split};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// How long a stretch that is over waits for others to send it, if its records are not at hand.
const OVER_NS: u64 = 30_000_000_000;

/// What a core keeps in memory of a partition that is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    /// Records: it leads, so it will send them.
    Records,
    /// Only which entries there are: others will send them, unless they are lost.
    Places,
    /// Nothing: it has only the log, and others have both.
    Nothing,
}

/// What a core knows of a partition in whose log there is something new.
#[derive(Clone, Copy, Debug)]
pub struct About {
    /// What the collector keeps of it.
    pub keeps: Keeps,
    /// Its table, if known.
    pub table: Option<TableId>,
}

/// Follows the log of a core.
pub struct Collector<R> {
    runtime: R,
    /// How long a partition's entries may wait.
    every_ns: u64,
    open: BTreeMap<PartitionId, Stretch>,
    over: Vec<Stretch>,
    /// The last place of each partition up to which the archive is known to have all of it.
    known: HashMap<PartitionId, Position>,
    /// The memory of records that were sent.
    rooms: Rooms,
}

impl<R: Runtime> Collector<R> {
    /// Knows nothing yet.
    pub fn new(runtime: R, every: Duration) -> Collector<R> {
        let every_ns = every.as_nanos() as u64;
        let (open, over, known) = Default::default();
        Collector { runtime, every_ns, open, over, known, rooms: Rooms::new(KEPT_BYTES_MAX) }
    }

    /// Up to where the archive is known to have a partition.
    pub fn known(&self, partition: PartitionId) -> Option<Position> {
        self.known.get(&partition).copied()
    }

    /// The archive has everything of a partition up to here.
    pub fn know(&mut self, partition: PartitionId, upto: Position) {
        let known = self.known.entry(partition).or_insert(upto);
        if known.slot < upto.slot {
            *known = upto;
        }
    }

    /// Nobody here will go on with a partition, or it is not certain what the archive has of it.
    pub fn forget(&mut self, partition: PartitionId) {
        self.known.remove(&partition);
    }

    /// Takes in the next record of the log.
    pub fn take(
        &mut self,
        frame: u64,
        record: &RecordView<'_>,
        about: impl Fn(PartitionId, Generation) -> About,
    ) {
        let header = &record.header;
        let of = (header.partition, header.generation);
        let at = Position { slot: header.slot, checksum: record.checksum };
        match header.kind {
            RecordKind::Entry => self.take_entry(frame, record, about(of.0, of.1)),
            RecordKind::Accepted => self.choose(of, at, header.chosen),
            RecordKind::Split => {
                self.choose(of, at, at.slot);
                self.split(frame, record, at);
            }
            RecordKind::TakenOver => {
                self.choose(of, at, at.slot);
                if let Some(stretch) = self.open.get_mut(&of.0) {
                    stretch.drop_tail();
                    stretch.table = row_of(record.payload).map(|row| row.table).or(stretch.table);
                }
            }
            RecordKind::Created | RecordKind::CreatedLog | RecordKind::Begin => self.close(of.0),
            RecordKind::Dropped => self.end(of.0),
            RecordKind::Promise => {}
        }
    }

    fn take_entry(&mut self, frame: u64, record: &RecordView<'_>, about: About) {
        let header = &record.header;
        let (id, keeps) = (header.partition, about.keeps == Keeps::Records);
        if about.keeps == Keeps::Nothing {
            return;
        }
        if let Some(stretch) =
            self.open.get_mut(&id).filter(|stretch| stretch.generation == header.generation)
        {
            let is_rival = |at: Position| at.checksum != record.checksum;
            if self.runtime.errs(mistakes::RIVAL_KEPT) && stretch.position(header.slot).is_some_and(is_rival)
            {
                return;
            }
            if keeps {
                stretch.make_room(record, &mut self.rooms);
            }
            if stretch.take(frame, record, keeps) {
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
        let mut stretch = Stretch::new((id, header.generation), about.table, before, header.slot, frame);
        stretch.push(frame, record, keeps);
        self.open.insert(id, stretch);
        self.choose_upto(id, header.chosen);
    }

    /// Everything up to a slot is chosen, if the entry is here from which that is known.
    pub fn choose(&mut self, (id, generation): (PartitionId, Generation), at: Position, upto: Slot) {
        let stretch = self.open.get(&id).filter(|stretch| stretch.generation == generation);
        if stretch.is_some_and(|stretch| stretch.position(at.slot) == Some(at)) {
            self.choose_upto(id, upto);
        }
    }

    fn choose_upto(&mut self, id: PartitionId, upto: Slot) {
        let now_ns = self.runtime.now_ns();
        if let Some(stretch) = self.open.get_mut(&id) {
            stretch.choose(upto, now_ns);
            if stretch.has_work() && stretch.due_ns == u64::MAX {
                stretch.due_ns = now_ns + self.every_ns;
            }
        }
    }

    /// A partition is over, and its halves go on behind its last entry. They are seen to even if nobody writes to them:
    /// the archive must know where they come from.
    fn split(&mut self, frame: u64, record: &RecordView<'_>, end: Position) {
        let (id, now_ns) = (record.header.partition, self.runtime.now_ns());
        let halves = read_split(record.payload).map(|(_, halves)| halves.map(|half| row_of(half.meta)));
        let halves: Vec<_> = halves.into_iter().flatten().flatten().collect();
        if let (Some(stretch), Some(half)) = (self.open.get_mut(&id), halves.first()) {
            stretch.table = Some(half.table);
        }
        self.end(id);
        for half in halves {
            let of = (half.id, half.generation);
            let mut stretch = Stretch::new(of, Some(half.table), Some(end), end.slot.next(), frame);
            stretch.parent = Some(id);
            (stretch.since_ns, stretch.due_ns) = (now_ns, now_ns + self.every_ns);
            self.open.insert(half.id, stretch);
        }
    }

    /// Nothing follows what is here of a partition.
    fn close(&mut self, id: PartitionId) {
        let Some(mut stretch) = self.open.remove(&id) else { return };
        stretch.drop_tail();
        stretch.unmark();
        if stretch.has_work() {
            let wait_ns = if stretch.is_at_hand() { 0 } else { OVER_NS.min(2 * self.every_ns) };
            stretch.due_ns = stretch.due_ns.min(self.runtime.now_ns() + wait_ns);
            stretch.is_over = true;
            self.over.push(stretch);
        }
    }

    /// The partition is gone from here.
    fn end(&mut self, id: PartitionId) {
        self.close(id);
        if self.over.iter().all(|stretch| stretch.partition != id) {
            self.forget(id);
        }
    }

    /// A part of the log is gone: what follows does not continue what is here.
    pub fn tear(&mut self) {
        let ids: Vec<PartitionId> = self.open.keys().copied().collect();
        ids.into_iter().for_each(|id| self.close(id));
    }

    /// Learns how far partitions are whose last entries are not known to be chosen. For busy ones the next records say it.
    pub fn ask(&mut self, applied: impl Fn(PartitionId, Generation) -> Option<Position>) {
        let waiting = self.open.values().filter(|stretch| stretch.is_waiting());
        let waiting: Vec<_> = waiting.map(|stretch| (stretch.partition, stretch.generation)).collect();
        for of in waiting {
            if self.runtime.errs(mistakes::UNCHOSEN_SENT) {
                self.choose_upto(of.0, Slot(u64::MAX));
            } else if let Some(applied) = applied(of.0, of.1) {
                self.choose(of, applied, applied.slot);
            }
        }
    }

    /// Begins a stretch without entries behind a place of which the log says nothing, so that it is seen to at once.
    pub fn begin(&mut self, of: (PartitionId, Generation), table: TableId, place: Position) {
        let mut stretch = Stretch::new(of, Some(table), Some(place), place.slot.next(), 0);
        stretch.due_ns = self.runtime.now_ns();
        self.open.insert(of.0, stretch);
    }

    /// Whether there is a stretch of a partition.
    pub fn has(&self, id: PartitionId) -> bool {
        self.open.contains_key(&id) || self.over.iter().any(|stretch| stretch.partition == id)
    }

    /// All stretches.
    pub fn stretches(&self) -> impl Iterator<Item = &Stretch> {
        self.over.iter().chain(self.open.values())
    }

    /// Gives out stretches that are over, or all others, if they are due.
    pub fn take_due(&mut self, is_over: bool, is_due: impl Fn(&Stretch) -> bool) -> Vec<Stretch> {
        if is_over {
            let (due, others) = std::mem::take(&mut self.over).into_iter().partition(is_due);
            self.over = others;
            return due;
        }
        let due = self.open.values().filter(|stretch| is_due(stretch)).map(|stretch| stretch.partition);
        let due: Vec<PartitionId> = due.collect();
        due.into_iter().filter_map(|id| self.open.remove(&id)).collect()
    }

    /// Takes a stretch back that was given out.
    pub fn give_back(&mut self, stretch: Stretch) {
        if stretch.is_over {
            self.over.push(stretch);
        } else {
            self.open.insert(stretch.partition, stretch);
        }
    }

    /// Takes a stretch back of which nobody here has to send anything more.
    pub fn pass(&mut self, mut stretch: Stretch) {
        stretch.pass(&mut self.rooms);
        if stretch.is_waiting() {
            self.give_back(stretch);
        } else if stretch.is_over && !self.has(stretch.partition) {
            self.forget(stretch.partition);
        }
    }

    /// Has a partition seen to as soon as its stretch may be.
    pub fn hurry(&mut self, id: PartitionId) {
        let stretch = self.open.get_mut(&id).filter(|stretch| stretch.due_ns < u64::MAX);
        stretch.into_iter().for_each(|stretch| stretch.due_ns = 0);
    }

    /// Memory of all records.
    pub fn record_bytes(&self) -> usize {
        self.stretches().map(Stretch::record_bytes).sum()
    }

    /// The partitions with the most records: those of the others take no more memory than this.
    pub fn longest(&self, bytes_max: usize) -> BTreeSet<PartitionId> {
        let mut bytes = self.record_bytes();
        let mut stretches: Vec<&Stretch> = self.stretches().collect();
        stretches.sort_by_key(|stretch| stretch.record_bytes());
        let mut longest = BTreeSet::new();
        while bytes > bytes_max
            && let Some(stretch) = stretches.pop()
        {
            bytes -= stretch.record_bytes();
            longest.insert(stretch.partition);
        }
        longest
    }

    /// Gives memory back until all records take no more than this.
    pub fn shed(&mut self, bytes_max: usize) {
        let longest = self.longest(bytes_max);
        let all = self.over.iter_mut().chain(self.open.values_mut());
        all.filter(|stretch| longest.contains(&stretch.partition)).for_each(Stretch::forget);
    }

    /// The run of entries to which a partition's next record is added.
    pub fn current(&self, id: PartitionId) -> Option<&Stretch> {
        self.open.get(&id)
    }
}
