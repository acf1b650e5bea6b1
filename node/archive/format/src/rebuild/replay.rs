//! Applies log entries in order.

use crate::descendants::children_in;
use crate::format::{FormatError, Log};
use crate::names::{Folder, LogName};
use crate::plan::{Junction, Plan};
use crate::request::{RebuildError, RebuildRequest};
use crate::restore_point::{EntryPortion, RestorePoint};
use crate::runs::{LatestImages, MergeError};
use bytes::Bytes;
use evenkeel_host::Objects;
use evenkeel_model::Slot;
use evenkeel_model::log::record::{RecordHeader, RecordKind, RecordView, stored_checksum};
use evenkeel_model::log::{PayloadView, Position};

pub(super) struct Range {
    pub lower: Vec<u8>,
    pub upper: Option<Vec<u8>>,
}

pub(super) struct Replay<'a, S> {
    /// The last applied entry.
    pub at: Position,
    pub cut: RestorePoint,
    /// The target key range. A split removes the sibling's keys from it.
    pub range: Range,
    pub newest: LatestImages<'a, S>,
    /// See [`RebuildRequest::range_limits`].
    range_limits: Vec<(Vec<u8>, Slot)>,
}

impl Range {
    pub fn holds(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && self.upper.as_deref().is_none_or(|upper| key < upper)
    }
}

impl<'a, S: Objects> Replay<'a, S> {
    /// Starts at the plan's snapshot.
    pub fn begin(wanted: &RebuildRequest, plan: &Plan, newest: LatestImages<'a, S>) -> Replay<'a, S> {
        let (at, time) = match plan.base {
            Some((_, base)) => (Position { slot: base.slot, checksum: base.checksum }, base.time),
            None => Default::default(),
        };
        let range = Range { lower: wanted.lower.clone(), upper: wanted.upper.clone() };
        Replay {
            at,
            cut: RestorePoint::new(wanted.until, at, time),
            range,
            newest,
            range_limits: wanted.range_limits.clone(),
        }
    }

    /// Applies the log's entries that are not applied yet. `next` is the next log's folder, or the target partition's
    /// after the last log.
    pub async fn read(
        &mut self,
        (folder, name): &(Folder, LogName),
        object: &Bytes,
        (next, is_last): (Folder, bool),
    ) -> Result<(), AttemptError> {
        let corrupt = |fault| AttemptError::of(name.in_folder(*folder), fault);
        let log = Log::open(name, *folder, object).map_err(corrupt)?;
        let mut before = log.before();
        let mut last = None;
        for record in log.records() {
            let record = record.map_err(corrupt)?;
            let RecordHeader { slot, partition, kind, .. } = record.header;
            let is_next =
                (slot, partition, kind) == (before.slot.next(), folder.partition, RecordKind::Entry);
            if !is_next || record.checksum != stored_checksum(&record.header, before.checksum, record.payload)
            {
                return Err(corrupt(FormatError::Corrupt("its entries are not consecutive")));
            }
            before = Position { slot, checksum: record.checksum };
            if slot == self.at.slot && before != self.at {
                return Err(AttemptError::Disjoint((slot, self.at.checksum, *name)));
            }
            if slot > self.at.slot {
                self.pass(before, &record).map_err(corrupt)?;
                self.newest.spill_if_full().await?;
            }
            last = Some(record);
        }
        if before != (Position { slot: name.last, checksum: name.after }) {
            return Err(corrupt(FormatError::Corrupt("its last entry does not match its name")));
        }
        // A restore point before the split belongs to the parent.
        if next != *folder && name.is_end && self.cut.at == self.at {
            let mut halves = last.and_then(|last| children_in(&last)).into_iter().flatten();
            match halves.find(|child| child.id == next.partition) {
                Some(child) => self.clip(child.lower, child.upper),
                // The target may descend from a child that was split again.
                None if is_last => {}
                None => {
                    return Err(corrupt(FormatError::Corrupt(
                        "the next partition is not one of its children",
                    )));
                }
            }
        }
        Ok(())
    }

    fn pass(&mut self, at: Position, record: &RecordView<'_>) -> Result<(), FormatError> {
        let payload = PayloadView::read(record.payload)?;
        self.at = at;
        let share = self.cut.pass(at, &record.header, &payload);
        if share != EntryPortion::Nothing {
            let is_in_time = |key: &[u8]| {
                let begun = self.range_limits.partition_point(|(lower, _)| **lower <= *key);
                self.range_limits[..begun].last().is_none_or(|(_, limit)| at.slot <= *limit)
            };
            for (key, image) in payload.changes().filter(|(key, _)| self.range.holds(key) && is_in_time(key))
            {
                self.newest.put(key, image.map(|image| share.image(image)));
            }
        }
        Ok(())
    }

    /// Narrows the range to a child partition.
    fn clip(&mut self, lower: Vec<u8>, upper: Option<Vec<u8>>) {
        let Range { lower: from, upper: to } = &mut self.range;
        *from = lower.max(std::mem::take(from));
        *to = match (to.take(), upper) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}

#[derive(Debug)]
pub(crate) enum AttemptError {
    /// An object is lost or damaged: its name, and why.
    Corrupt(String, String),
    /// A log diverges at the point where it should continue.
    Disjoint(Junction),
    Other(RebuildError),
}

impl AttemptError {
    pub(crate) fn of(name: String, fault: FormatError) -> AttemptError {
        match fault {
            FormatError::Newer { .. } => AttemptError::Other(RebuildError::Newer(fault)),
            FormatError::Corrupt(reason) => AttemptError::Corrupt(name, reason.to_owned()),
        }
    }
}

impl From<RebuildError> for AttemptError {
    fn from(error: RebuildError) -> AttemptError {
        AttemptError::Other(error)
    }
}

impl From<MergeError> for AttemptError {
    fn from(fault: MergeError) -> AttemptError {
        match fault {
            MergeError::Base(name, reason) => AttemptError::Corrupt(name, reason),
            MergeError::Store(error) => AttemptError::Other(error.into()),
            MergeError::Newer(fault) => AttemptError::Other(RebuildError::Newer(fault)),
        }
    }
}
