//! The control plane's survey of all archivers: how far each partition is restorable, and who has the entries that the
//! archive lacks.

use crate::{DecodeError, Frame, FrameHeader, decode, hint};
use bytes::Bytes;
use evenkeel_model::{PartitionId, Slot, TableId};
use rkyv::with::Skip;
use rkyv::{Archive, Deserialize, Serialize};

/// An entry that the archive needs before a shard can upload its own.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveHole {
    pub table: TableId,
    /// The partition that waits. The entry may be in the log of an ancestor, whose slots it continues.
    pub partition: PartitionId,
    pub slot: Slot,
}

/// What the previous survey found out about a hole.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoleSearch {
    /// Not every shard has responded yet.
    Open,
    /// A shard may have the entry, and uploads it.
    Held,
    /// No reachable shard had it left to upload.
    Unheld,
}

/// Requests a shard's [`ArchiveProgress`]. The shard waits briefly for the uploads that this makes urgent.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SurveyArchive {
    /// The holes of all shards.
    pub holes: Vec<(ArchiveHole, HoleSearch)>,
    /// The tables to upload now, in ascending order.
    pub urgent_tables: Vec<TableId>,
    /// Whether the shard's node is about to leave, so that it must upload everything.
    pub is_leaving: bool,
}

/// The response to [`SurveyArchive`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveProgress {
    /// For the partitions led here, the Unix time in milliseconds up to which the store has confirmed all writes.
    /// 0 withdraws the earlier reports, because the store has lost an object.
    pub restorable_ms: Vec<(PartitionId, u64)>,
    /// The holes that block this shard's uploads.
    pub holes: Vec<ArchiveHole>,
    /// Those of the request's holes that this shard may be able to fill.
    pub held: Vec<ArchiveHole>,
    /// Partitions led here whose archive does not reach their last membership change.
    pub handovers: Vec<PartitionId>,
    /// For a leaving shard, whether it has uploaded everything.
    pub is_flushed: bool,
    /// The longest regular delay of an upload.
    pub interval_ms: u64,
    /// The object store's current error, if any.
    pub failure: Option<String>,
    /// When each partition was last found equal to its archive here, in Unix milliseconds. It travels as a hint.
    #[rkyv(with = Skip)]
    pub compared_ms: Vec<(PartitionId, u64)>,
}

impl ArchiveProgress {
    /// Encodes the response with its hint.
    pub fn reply(&self, request: &FrameHeader) -> Bytes {
        let numbers: Vec<u64> = self.compared_ms.iter().flat_map(|&(id, time_ms)| [id.0, time_ms]).collect();
        hint::reply_with_numbers(request, &numbers, self)
    }

    /// Decodes the response with its hint.
    pub fn read(frame: &Frame) -> Result<ArchiveProgress, DecodeError> {
        let mut progress = ArchiveProgress::from(decode::<ArchiveProgress>(frame)?);
        for &[id, time_ms] in hint::numbers(frame).as_chunks::<2>().0 {
            progress.compared_ms.push((PartitionId(id), time_ms));
        }
        Ok(progress)
    }
}

/// Requests the newest restorable time of all tables.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct DescribeRestorable {
    /// Whether to survey the shards first, and to read the gaps from the store.
    pub is_thorough: bool,
}

/// The response to [`DescribeRestorable`]. It is empty without an archive.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Restorable {
    pub tables: Vec<RestorableTable>,
    /// Partitions with a new replica, which may lack entries that the archive does not have either.
    pub handover_count: u64,
    /// The longest regular delay of an upload.
    pub interval_ms: u64,
    /// The cluster's time, in Unix milliseconds. It travels as a hint.
    #[rkyv(with = Skip)]
    pub now_ms: u64,
}

/// The times to which a table can be restored, in Unix milliseconds.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct RestorableTable {
    pub id: TableId,
    pub name: String,
    /// The start of its recovery window, if it has one.
    pub earliest_ms: Option<u64>,
    /// The store has confirmed every write up to this time; 0 if that is unknown.
    pub latest_ms: u64,
    /// How long ago that was, by the cluster's clock, or for how long it has been unknown.
    pub age_ms: u64,
    /// The gaps in the window; `None` if they were not read.
    pub gaps: Option<Vec<(u64, u64)>>,
    /// What a backup or restore of it waits for at the moment.
    pub wait_reason: Option<String>,
    /// It travels as a hint.
    #[rkyv(with = Skip)]
    pub newest_backup: NewestBackup,
    /// Each of its partitions was found equal to the archive at this time or later, if that is known. It travels as a hint.
    #[rkyv(with = Skip)]
    pub compared_ms: Option<u64>,
}

/// What is known of a table's newest backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum NewestBackup {
    /// Its restore point, in Unix milliseconds.
    At(u64),
    /// The table has none.
    Absent,
    /// The store has not listed the backups.
    #[default]
    Unknown,
}

impl NewestBackup {
    pub fn time_ms(self) -> Option<u64> {
        match self {
            NewestBackup::At(time_ms) => Some(time_ms),
            NewestBackup::Absent | NewestBackup::Unknown => None,
        }
    }

    fn to_number(self) -> u64 {
        match self {
            NewestBackup::Unknown => 0,
            NewestBackup::Absent => 1,
            NewestBackup::At(time_ms) => time_ms,
        }
    }

    fn from_number(number: u64) -> NewestBackup {
        match number {
            0 => NewestBackup::Unknown,
            1 => NewestBackup::Absent,
            time_ms => NewestBackup::At(time_ms),
        }
    }
}

impl RestorableTable {
    /// Its newest restorable time, if that is known.
    pub fn known_latest_ms(&self) -> Option<u64> {
        (self.latest_ms > 0).then_some(self.latest_ms)
    }

    /// The age of that time.
    pub fn known_age_ms(&self) -> Option<u64> {
        self.known_latest_ms().map(|_| self.age_ms)
    }
}

impl Restorable {
    /// The delay beyond the upload interval that counts as a fault.
    pub const OVERDUE_MS_MAX: u64 = 600_000;

    /// Encodes the response with its hint.
    pub fn reply(&self, request: &FrameHeader) -> Bytes {
        let mut numbers = vec![self.now_ms];
        for table in &self.tables {
            numbers.extend([table.newest_backup.to_number(), table.compared_ms.unwrap_or(0)]);
        }
        hint::reply_with_numbers(request, &numbers, self)
    }

    /// Decodes the response with its hint.
    pub fn read(frame: &Frame) -> Result<Restorable, DecodeError> {
        let mut restorable = Restorable::from(decode::<Restorable>(frame)?);
        if let Some((now_ms, rows)) = hint::numbers(frame).split_first() {
            restorable.now_ms = *now_ms;
            for (table, &[backup, compared_ms]) in restorable.tables.iter_mut().zip(rows.as_chunks::<2>().0) {
                table.newest_backup = NewestBackup::from_number(backup);
                table.compared_ms = (compared_ms > 0).then_some(compared_ms);
            }
        }
        Ok(restorable)
    }

    /// The table whose restorable time is oldest, or has been unknown for longest.
    pub fn oldest(&self) -> Option<&RestorableTable> {
        self.tables.iter().max_by_key(|table| table.age_ms)
    }

    /// By how much that table's age exceeds the upload interval.
    pub fn overdue_ms(&self) -> u64 {
        self.oldest().map_or(0, |table| table.age_ms.saturating_sub(self.interval_ms))
    }
}

evenkeel_model::from_archived!(
    ArchivedSurveyArchive as SurveyArchive,
    ArchivedArchiveProgress as ArchiveProgress,
    ArchivedRestorable as Restorable
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{encode, frame};

    #[test]
    fn hinted_fields_round_trip_and_leave_the_released_layout_alone() {
        let sizes = [
            size_of::<ArchivedArchiveProgress>(),
            size_of::<ArchivedRestorable>(),
            size_of::<ArchivedRestorableTable>(),
        ];
        assert_eq!(sizes, [50, 24, 59]);
        let table = RestorableTable { name: "a long table name".to_owned(), ..RestorableTable::default() };
        let plain = Restorable { tables: vec![table; 3], ..Restorable::default() };
        let without_hint = frame::open(encode(&plain, 1, 0)).unwrap();
        assert_eq!(Restorable::read(&without_hint).unwrap(), plain);

        let mut full = Restorable { now_ms: 9, ..plain.clone() };
        full.tables[0].newest_backup = NewestBackup::At(7);
        full.tables[1].newest_backup = NewestBackup::Absent;
        full.tables[2].compared_ms = Some(8);
        let with_hint = frame::open(full.reply(&without_hint.header)).unwrap();
        assert_eq!(Restorable::read(&with_hint).unwrap(), full);
        assert_eq!(Restorable::from(decode::<Restorable>(&with_hint).unwrap()), plain);

        let progress =
            ArchiveProgress { compared_ms: vec![(PartitionId(0), 5)], ..ArchiveProgress::default() };
        let with_hint = frame::open(progress.reply(&without_hint.header)).unwrap();
        assert_eq!(ArchiveProgress::read(&with_hint).unwrap(), progress);
    }
}
