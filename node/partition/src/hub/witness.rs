//! What cores know of each other's logs. It reveals a disk that was restored from an older copy.
//!
//! Such a disk lacks what was acknowledged and promised since it was copied, and nothing on it says so. Therefore a
//! core tells all cores that share groups with it how far its log has come, and they remember it. When a core starts,
//! it asks them. Until another core has answered, this core sends it nothing else. If any of them knows of more than
//! the log here holds, this core falls silent towards everybody, and its process ends.
//!
//! These facts are written down with a flip of the page file: at most a minute after they have changed, and at once
//! when a core falls silent or has started again.

use crate::format::bytes::{Reader, Writer};
use evenkeel_model::{NodeId, Place, ShardId};
use evenkeel_paxos::Time;
use evenkeel_storage::LogEnd;
use std::collections::BTreeMap;

/// How long a new fact may stay unwritten.
const WRITTEN_AFTER_NS: u64 = 60_000_000_000;
/// Least time between two questions to the same core.
const ASKED_AGAIN_AFTER_NS: u64 = 10_000_000;
/// The format of what is written down. It is followed, for each core, by node u32, shard u16, run u64, frame u64.
const MEMO_FORMAT: u8 = 1;

/// What cores say to each other about their logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogWord {
    /// What do you know of my log?
    Question {
        /// The run of the log that asks.
        run: u64,
    },
    /// All that is known of the asker's log.
    Answer {
        /// The run that has asked.
        run: u64,
        /// How far the log had come, if that is known.
        known: Option<LogEnd>,
    },
    /// My log has come this far.
    Report(LogEnd),
}

/// What one core knows of the others' logs, and what they know of its own. Cores have numbers, in the order in which
/// they are met.
pub(crate) struct Witness {
    /// The run of the log here.
    run: u64,
    /// The log held nothing when it was opened, so this core has never promised anything.
    is_fresh: bool,
    others: Vec<Other>,
    /// What an earlier run knew of cores that have not been met yet.
    remembered: BTreeMap<Place, LogEnd>,
    /// A core that knows of more than the log here holds.
    outdone_by: Option<Place>,
    write_by: Time,
}

/// Another core.
struct Other {
    place: Place,
    /// How far its log has come, as it said itself.
    known: Option<LogEnd>,
    has_answered: bool,
    /// When it may be asked again.
    ask_from: Time,
    /// The last frame of this core's log that it was told of.
    told: u64,
}

impl Witness {
    /// The beginning of a run, with what an earlier one has written down.
    pub fn new(run: u64, is_fresh: bool, memo: &[u8]) -> Witness {
        Witness {
            run,
            is_fresh,
            others: Vec::new(),
            remembered: read_memo(memo).unwrap_or_default(),
            outdone_by: None,
            write_by: Time::default(),
        }
    }

    /// Adds a core that shares groups with this one.
    pub fn meet(&mut self, place: Place) {
        let known = self.remembered.remove(&place);
        self.others.push(Other { place, known, has_answered: false, ask_from: Time::default(), told: 0 });
    }

    /// Whether this core may talk to another one about support and groups.
    pub fn lets_speak_to(&self, core: usize) -> bool {
        self.outdone_by.is_none() && (self.is_fresh || self.others[core].has_answered)
    }

    /// What to tell a core about logs. Asked once a period, and when another message had to be held back; `end` is how
    /// far the log here has come.
    pub fn word(&mut self, core: usize, now: Time, end: Option<LogEnd>) -> Option<LogWord> {
        let other = &mut self.others[core];
        if !other.has_answered {
            let may_ask = now >= other.ask_from;
            other.ask_from = if may_ask { now.after(ASKED_AGAIN_AFTER_NS) } else { other.ask_from };
            return may_ask.then_some(LogWord::Question { run: self.run });
        }
        let end = end.filter(|end| end.frame > other.told && self.outdone_by.is_none())?;
        other.told = end.frame;
        Some(LogWord::Report(end))
    }

    /// A core asks what is known of its log.
    pub fn answer(&mut self, core: usize, run: u64) -> LogWord {
        let other = &mut self.others[core];
        // It may have forgotten what it was told.
        other.told = 0;
        LogWord::Answer { run, known: other.known }
    }

    /// A core says how far its log has come. If it had come further before, it is told so: its machine may have been
    /// restored while it ran, memory included.
    pub fn note(&mut self, core: usize, end: LogEnd, now: Time) -> Option<LogWord> {
        let other = &mut self.others[core];
        if let Some(known) = other.known.filter(|known| known.frame >= end.frame) {
            return (known != end).then_some(LogWord::Answer { run: end.run, known: Some(known) });
        }
        // A log forgets old runs. If no run here lasted for a minute, one of these would stay written down.
        let has_started = other.known.replace(end).is_some_and(|known| known.run != end.run);
        self.write_by = self.write_by.min(if has_started { now } else { now.after(WRITTEN_AFTER_NS) });
        None
    }

    /// A core has said what it knows of the log here; `is_held` tells whether the log holds that. Yields whether this
    /// core may talk to it from now on.
    pub fn compare(&mut self, core: usize, run: u64, is_held: bool) -> bool {
        let other = &mut self.others[core];
        if run != self.run {
            return false;
        }
        if !is_held {
            self.outdone_by = Some(other.place);
            return false;
        }
        !std::mem::replace(&mut other.has_answered, true)
    }

    /// A core that knows of more than the log here holds, if there is one: the disk was restored from an older copy.
    pub fn outdone_by(&self) -> Option<Place> {
        self.outdone_by
    }

    /// A core has fallen silent: what is known of it may be needed when it is back.
    pub fn write_soon(&mut self) {
        self.write_by = Time::default();
    }

    /// The facts to write down, if it is time to do so.
    pub fn memo(&mut self, now: Time) -> Option<Vec<u8>> {
        if now < self.write_by {
            return None;
        }
        self.write_by = Time(u64::MAX);
        let mut memo = Writer::default();
        memo.u8(MEMO_FORMAT);
        for Other { place, known, .. } in &self.others {
            let Some(LogEnd { run, frame }) = known else { continue };
            memo.u32(place.node.0);
            memo.u16(place.shard.0);
            memo.u64(*run);
            memo.u64(*frame);
        }
        Some(memo.bytes.into_vec())
    }
}

/// Nothing if it is of another format.
fn read_memo(memo: &[u8]) -> Option<BTreeMap<Place, LogEnd>> {
    let mut reader = Reader::new(memo);
    let mut known = BTreeMap::new();
    if reader.u8()? != MEMO_FORMAT {
        return None;
    }
    while !reader.is_empty() {
        let place = Place { node: NodeId(reader.u32()?), shard: ShardId(reader.u16()?) };
        known.insert(place, LogEnd { run: reader.u64()?, frame: reader.u64()? });
    }
    Some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(1_000_000_000);

    fn place(node: u32) -> Place {
        Place { node: NodeId(node), shard: ShardId(3) }
    }

    #[test]
    fn a_core_is_spoken_to_once_it_has_answered_this_run() {
        let mut witness = Witness::new(7, false, &[]);
        witness.meet(place(2));
        assert!(!witness.lets_speak_to(0));
        assert_eq!(witness.word(0, NOW, None), Some(LogWord::Question { run: 7 }));
        assert_eq!(witness.word(0, NOW, None), None, "asked a moment ago");
        assert!(!witness.compare(0, 6, true), "an answer to an earlier run");
        assert!(witness.compare(0, 7, true) && witness.lets_speak_to(0));
        let end = LogEnd { run: 7, frame: 9 };
        assert_eq!(witness.word(0, NOW, None), None, "the run is not written down");
        assert_eq!(witness.word(0, NOW, Some(end)), Some(LogWord::Report(end)));
        assert_eq!(witness.word(0, NOW, Some(end)), None, "nothing new");
    }

    #[test]
    fn who_is_outdone_says_nothing_to_anybody() {
        let mut witness = Witness::new(7, false, &[]);
        [2, 3].map(place).into_iter().for_each(|place| witness.meet(place));
        assert!(witness.compare(0, 7, true) && !witness.compare(1, 7, false));
        assert_eq!(witness.outdone_by(), Some(place(3)));
        assert!(!witness.lets_speak_to(0) && !witness.lets_speak_to(1));
        assert_eq!(witness.word(0, NOW, Some(LogEnd { run: 7, frame: 9 })), None);
    }

    #[test]
    fn what_is_known_is_written_down_and_found_again() {
        let mut witness = Witness::new(7, true, &[]);
        witness.meet(place(2));
        assert_eq!(witness.memo(NOW), Some(vec![MEMO_FORMAT]), "the run itself is to be written down");
        assert_eq!(witness.memo(NOW), None);
        let end = LogEnd { run: 5, frame: 9 };
        assert_eq!(witness.note(0, end, NOW), None);
        let answer = LogWord::Answer { run: 5, known: Some(end) };
        assert_eq!(witness.note(0, LogEnd { run: 5, frame: 8 }, NOW), Some(answer), "it had come further");
        assert_eq!(witness.memo(NOW), None);
        let memo = witness.memo(NOW.after(WRITTEN_AFTER_NS)).unwrap();
        let mut next = Witness::new(8, false, &memo);
        next.meet(place(2));
        assert_eq!(next.answer(0, 6), LogWord::Answer { run: 6, known: Some(end) });
        next.write_soon();
        assert_eq!(next.memo(NOW), Some(memo));
    }

    #[test]
    fn the_next_run_of_a_core_is_written_down_at_once() {
        let mut witness = Witness::new(7, true, &[]);
        witness.meet(place(2));
        witness.memo(NOW);
        let mut is_written = |run, frame| {
            witness.note(0, LogEnd { run, frame }, NOW);
            witness.memo(NOW).is_some()
        };
        let found = [is_written(5, 9), is_written(5, 10), is_written(6, 11), is_written(6, 12)];
        assert_eq!(found, [false, false, true, false]);
    }
}
