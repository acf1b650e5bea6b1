//! Decides which entries belong to a restore point.
//!
//! ```text
//! partition 1   prepared ─── written ─────────│── closed
//! partition 2   prepared ─────────────────────│── closed ── written
//!                       decided               T
//! ```
//!
//! All entries up to T do. But a transaction decided by T may have been applied in only some of its partitions. Its
//! prepare rows show that it is open, so the log is read until it is resolved. Later entries decided by T are included
//! as if written then.

use crate::request::RebuildLimit;
use evenkeel_model::cold::SortedSet;
use evenkeel_model::log::entry_metadata::decided_in;
use evenkeel_model::log::record::RecordHeader;
use evenkeel_model::log::{PayloadView, Position};
use evenkeel_model::system_rows::{SystemRow, kind_of};
use evenkeel_model::{StoredHeader, Timestamp, stamp_item};

/// The last entry of a restore point, and the transactions open there.
#[derive(Debug)]
pub(crate) struct RestorePoint {
    until: RebuildLimit,
    /// The last entry, excluding backdated ones.
    pub at: Position,
    /// The greatest timestamp up to there.
    pub time: Timestamp,
    /// Whether there was a later entry.
    is_passed: bool,
    /// Keys of the prepare rows of transactions still unresolved.
    open: SortedSet<Box<[u8]>>,
}

/// How much of an entry belongs to the restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryPortion {
    Nothing,
    All,
    /// All of it, with its images backdated to this position and time.
    AsOf(Position, Timestamp),
}

impl RestorePoint {
    /// Starts after an entry; `time` is the greatest timestamp up to it.
    pub fn new(until: RebuildLimit, at: Position, time: Timestamp) -> RestorePoint {
        RestorePoint { until, at, time, is_passed: false, open: SortedSet::new() }
    }

    /// Records a row that existed at the start.
    pub fn add_row(&mut self, key: &[u8]) {
        if kind_of(key) == Some(SystemRow::Prepared) {
            self.open.insert(key.into());
        }
    }

    /// Whether later entries are needed to resolve open transactions.
    pub fn is_open(&self) -> bool {
        self.is_passed && !self.open.is_empty()
    }

    /// Advances to the next entry.
    pub fn pass(&mut self, at: Position, header: &RecordHeader, payload: &PayloadView<'_>) -> EntryPortion {
        let is_later = match self.until {
            RebuildLimit::End => false,
            RebuildLimit::Slot(slot) => slot < at.slot,
            RebuildLimit::Time(time) => {
                self.is_passed |= time < header.timestamp;
                if let Some(decided) = decided_in(header.has_kind, payload.metadata()) {
                    self.pass_rows(payload);
                    if self.is_passed && (Timestamp(1)..=time).contains(&decided) {
                        self.time = self.time.max(decided);
                        return EntryPortion::AsOf(self.at, decided);
                    }
                }
                self.is_passed
            }
        };
        if is_later {
            return EntryPortion::Nothing;
        }
        (self.at, self.time) = (at, self.time.max(header.timestamp));
        EntryPortion::All
    }

    fn pass_rows(&mut self, payload: &PayloadView<'_>) {
        for (key, image) in payload.changes() {
            if image.is_none() {
                self.open.remove(key);
            } else if !self.is_passed {
                self.add_row(key);
            }
        }
    }
}

impl EntryPortion {
    /// The image as it is restored.
    pub fn image(self, image: &[u8]) -> Box<[u8]> {
        let mut image: Box<[u8]> = image.into();
        if let (EntryPortion::AsOf(at, timestamp), Ok(header)) = (self, StoredHeader::read(&image)) {
            stamp_item(&mut image, StoredHeader { timestamp, slot: at.slot, ..header });
        }
        image
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::item::{HEADER_BYTES, outline};
    use evenkeel_model::log::Operation;
    use evenkeel_model::log::record::{RecordKind, payload_bytes, write_payload};
    use evenkeel_model::system_rows::SystemRange;
    use evenkeel_model::{Ballot, Generation, PartitionId, Slot};
    use std::rc::Rc;

    /// Entry metadata with the number of prepared items and the commit's decision time.
    fn standing(prepared: u8, decided: u8) -> Vec<u8> {
        [[7, 1, prepared, 0, 0, 0, 0, decided], [0; 8]].concat()[..15].to_vec()
    }

    fn row() -> Vec<u8> {
        SystemRange::of(&[]).key(SystemRow::Prepared, &[5; 18])
    }

    fn put(key: &[u8]) -> Operation {
        Operation::Put { key: Rc::from(key), image: Rc::from(outline(1)) }
    }

    fn delete(key: &[u8]) -> Operation {
        Operation::Delete { key: Rc::from(key) }
    }

    /// Advances over an entry with this slot and time.
    fn pass(cut: &mut RestorePoint, at: u64, operations: &[Operation], metadata: &[u8]) -> EntryPortion {
        let header = RecordHeader {
            partition: PartitionId(1),
            generation: Generation(1),
            kind: RecordKind::Entry,
            lasting: true,
            has_kind: !metadata.is_empty(),
            is_rewrite: false,
            ballot: Ballot::default(),
            slot: Slot(at),
            chosen: Slot(0),
            timestamp: Timestamp(at),
        };
        let mut payload = vec![0; payload_bytes(operations, metadata)];
        write_payload(&mut payload, operations, metadata);
        let place = Position { slot: Slot(at), checksum: at.into() };
        cut.pass(place, &header, &PayloadView::read(&payload).unwrap())
    }

    #[test]
    fn a_transaction_counts_from_when_it_was_decided_however_late_it_is_written() {
        for (decided, is_in) in [(4, true), (5, true), (6, false), (0, false)] {
            let mut cut =
                RestorePoint::new(RebuildLimit::Time(Timestamp(5)), Position::default(), Timestamp(0));
            assert_eq!(pass(&mut cut, 2, &[put(&row())], &standing(1, 0)), EntryPortion::All);
            assert_eq!(pass(&mut cut, 3, &[put(b"other item")], b""), EntryPortion::All);
            assert!(!cut.is_open(), "nobody knows yet that a later entry does not tell");
            assert_eq!(pass(&mut cut, 7, &[put(b"later item")], b""), EntryPortion::Nothing);
            assert!(cut.is_open());
            let last = Position { slot: Slot(3), checksum: 3 };
            let share = pass(&mut cut, 8, &[put(b"item"), delete(&row())], &standing(0, decided));
            let expected = if is_in {
                EntryPortion::AsOf(last, Timestamp(decided.into()))
            } else {
                EntryPortion::Nothing
            };
            assert_eq!((share, cut.is_open(), cut.at), (expected, false, last), "{decided}");
        }
    }

    #[test]
    fn a_later_prepare_does_not_prolong_replay() {
        let mut cut = RestorePoint::new(RebuildLimit::Time(Timestamp(5)), Position::default(), Timestamp(0));
        cut.add_row(&row());
        cut.add_row(b"an item of the same base");
        assert_eq!(
            pass(
                &mut cut,
                6,
                &[put(&SystemRange::of(&[]).key(SystemRow::Prepared, &[6; 18]))],
                &standing(2, 0)
            ),
            EntryPortion::Nothing
        );
        assert!(cut.is_open());
        pass(&mut cut, 7, &[delete(&row())], &standing(1, 0));
        assert!(!cut.is_open());
    }

    #[test]
    fn a_backdated_item_carries_the_earlier_position() {
        let at = Position { slot: Slot(3), checksum: 3 };
        let image = EntryPortion::AsOf(at, Timestamp(4)).image(&[&outline(9)[..], b"body"].concat());
        let header = StoredHeader { item_bytes: 9, timestamp: Timestamp(4), slot: Slot(3) };
        assert_eq!((StoredHeader::read(&image), &image[HEADER_BYTES..]), (Ok(header), &b"body"[..]));
        assert_eq!(*EntryPortion::All.image(&outline(9)), outline(9));
    }
}
