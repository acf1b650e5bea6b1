//! Archive messages: upload commands, point-in-time recovery and restores.

use super::SettingsChange;
use super::{CreateTable, KeyRange};
use evenkeel_model::catalogue::Restored;
use evenkeel_model::{Generation, Part, PartitionId, Slot, Source, TableId, Timestamp};
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Deserialize, Serialize};

/// Tells a partition's leader to close this time, so that all future entries are later, and to archive everything up to
/// it. Returns [`Done`](super::Done); until then it is rejected as overloaded and may be retried.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ArchiveUpTo {
    pub partition: PartitionId,
    pub generation: Generation,
    pub time: Timestamp,
}

/// Creates an initial member of a new group from archived content. Returns [`Done`](super::Done) once it exists; until
/// then it is rejected as overloaded, with a progress message, and may be retried.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct BeginWithContent<'a> {
    pub partition: PartitionId,
    /// The receiving node's disk id.
    pub store: u128,
    /// The partition's row of the catalogue, as a stored item.
    #[rkyv(with = InlineAsBox)]
    pub row: &'a [u8],
    /// The source. Only keys in the partition's range are loaded.
    pub source: Source,
}

impl BeginWithContent<'_> {
    /// An extra attribute of the row: the ids of the local indexes to load, one byte each. The default is all.
    pub const LOCAL_INDEXES: &'static str = "local_indexes";
}

/// Requests a core's archiving progress.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskArchive {}

/// The response to [`AskArchive`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveState {
    /// Whether archiving is on.
    pub is_on: bool,
    /// The Unix time in milliseconds before which all the core's writes are archived.
    pub sent_ms: u64,
    /// Estimated WAL bytes not yet archived.
    pub unsent_bytes: u64,
    /// Gaps recorded since startup.
    pub gaps: u64,
    /// Times since startup that all replicas of a partition differed from the archive.
    pub differences: u64,
    /// The object store's current error, if any.
    pub failure: Option<String>,
}

/// Optionally updates a table's point-in-time recovery settings, then returns them.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct ChangeRecovery {
    pub table: String,
    pub change: Option<RecoveryChange>,
}

/// A change of a table's point-in-time recovery.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub enum RecoveryChange {
    /// Disables it.
    Off,
    /// Enables it with a window of this many days. The default is the previous window, or 35.
    On(Option<u16>),
}

/// The state of a table's point-in-time recovery.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub struct Recovery {
    /// The table.
    #[doc(hidden)]
    pub table: TableId,
    /// The recovery window in days; `None` if disabled.
    pub days: Option<u16>,
    /// The earliest restorable time, in Unix milliseconds; `None` until all partitions are archived.
    pub earliest_ms: Option<u64>,
    /// The latest restorable time.
    pub latest_ms: Option<u64>,
}

/// Requests a restore point: all of a table's partitions archived as of one time.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct CutTable {
    pub table: String,
    /// The time; `None` for now.
    pub time: Option<Timestamp>,
}

/// The response to [`CutTable`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct TableRestorePoint {
    /// The table's row of the catalogue, as a stored item.
    pub row: Vec<u8>,
    pub time: Timestamp,
    /// Its content, in the order of keys.
    pub parts: Vec<Part>,
}

/// Asks the control plane to create a table from archived content. Returns [`Table`](super::Table).
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RestoreTable {
    pub table: CreateTable,
    pub settings: SettingsChange,
    /// Its table features, encoded as an item; empty for none.
    pub features: Vec<u8>,
    /// The restore source.
    pub restored: Restored,
    /// Its content, in the order of keys.
    pub parts: Vec<Part>,
}

/// Requests the progress of a table's restore.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct AskRestore {
    pub table: String,
}

/// The response to [`AskRestore`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Restoring {
    /// How many partitions the table has.
    pub partitions: u64,
    /// How many of them have their content.
    pub loaded: u64,
    /// How many have enough replicas: all, or two while a zone is down.
    pub whole: u64,
    /// Estimated total bytes to read.
    pub bytes: u64,
    /// How much of that was read.
    pub bytes_done: u64,
    /// Human-readable descriptions of what it is waiting for.
    pub waits: Vec<String>,
}

/// Asks a partition's leader to compare its content with the archive, or to report progress.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct CompareReference {
    pub partition: PartitionId,
    pub generation: Generation,
    /// Whether to start a comparison, unless one is running.
    pub begin: bool,
}

/// The response to [`CompareReference`]: the last comparison.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ReferenceCompared {
    /// Counts the comparisons of this leader; 0 if there was none.
    pub number: u64,
    /// Whether it has finished.
    pub is_over: bool,
    /// The slot at which they are compared; 0 before there is one.
    pub slot: Slot,
    /// Items compared.
    pub items: u64,
    /// Encoded key ranges that contain the differences.
    pub ranges: Vec<KeyRange>,
    /// Why it could not be finished, if so.
    pub failure: Option<String>,
}

evenkeel_model::from_archived!(
    ArchivedArchiveUpTo as ArchiveUpTo,
    ArchivedArchiveState as ArchiveState,
    ArchivedRecoveryChange as RecoveryChange,
    ArchivedRecovery as Recovery,
    ArchivedTableRestorePoint as TableRestorePoint,
    ArchivedRestoring as Restoring,
    ArchivedReferenceCompared as ReferenceCompared
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, Frame, HEADER_BYTES};
    use crate::message::{Billing, Message};
    use crate::{decode, encode};
    use evenkeel_model::hex::Hex;
    use evenkeel_model::{ClusterId, KeyAttribute, KeySchema, KeyType};

    const SOURCE: Source =
        Source { cluster: ClusterId(0x21), table: TableId(5), partition: PartitionId(6), time: Timestamp(9) };

    fn sent(message: &impl Message) -> Frame {
        frame::open(encode(message, 1, 0)).unwrap()
    }

    fn parts() -> Vec<Part> {
        let newest = Source { time: Source::NEWEST, ..SOURCE };
        vec![
            Part { lower: Vec::new(), upper: Some(b"m".to_vec()), source: SOURCE },
            Part { lower: b"m".to_vec(), upper: None, source: newest },
        ]
    }

    #[test]
    fn the_bytes_of_node_commands_are_frozen() {
        let hex = |message: &[u8]| Hex(&message[HEADER_BYTES..]).to_string();
        let partition = PartitionId(7);
        let generation = Generation(2);
        let order = ArchiveUpTo { partition, generation, time: Timestamp(9) };
        assert_eq!(hex(&encode(&order, 1, 0)), "0700000000000000020000000900000000000000");
        let order = BeginWithContent { partition, store: 0x11, row: b"row", source: SOURCE };
        assert_eq!(
            hex(&encode(&order, 1, 0)),
            "726f77\
             0700000000000000\
             11000000000000000000000000000000\
             e5ffffff03000000\
             21000000000000000000000000000000\
             050000000000000006000000000000000900000000000000"
        );
        let request = CompareReference { partition, generation, begin: true };
        assert_eq!(hex(&encode(&request, 1, 0)), "07000000000000000200000001");
    }

    #[test]
    fn archive_messages_round_trip() {
        let order =
            ArchiveUpTo { partition: PartitionId(7), generation: Generation(2), time: Timestamp(1 << 60) };
        assert_eq!(ArchiveUpTo::from(decode::<ArchiveUpTo>(&sent(&order)).unwrap()), order);
        let order =
            BeginWithContent { partition: PartitionId(7), store: 1 << 100, row: b"row", source: SOURCE };
        let frame = sent(&order);
        let read = decode::<BeginWithContent>(&frame).unwrap();
        assert_eq!((&*read.row, Source::from(&read.source)), (order.row, SOURCE));
        for failure in [None, Some("it is full".to_owned())] {
            let state =
                ArchiveState { is_on: true, sent_ms: 1, unsent_bytes: 2, gaps: 3, differences: 4, failure };
            assert_eq!(ArchiveState::from(decode::<ArchiveState>(&sent(&state)).unwrap()), state);
        }
        let ranges = vec![KeyRange { lower: b"a".to_vec(), upper: None }];
        let number = 1;
        let slot = Slot(2);
        let failure = Some("it is away".to_owned());
        let compared = ReferenceCompared { number, is_over: true, slot, items: 3, ranges, failure };
        assert_eq!(ReferenceCompared::from(decode::<ReferenceCompared>(&sent(&compared)).unwrap()), compared);
    }

    #[test]
    fn restore_messages_round_trip() {
        let changes = [None, Some(RecoveryChange::Off), Some(RecoveryChange::On(None))];
        for change in changes.into_iter().chain([Some(RecoveryChange::On(Some(7)))]) {
            let request = ChangeRecovery { table: "orders".to_owned(), change };
            let frame = sent(&request);
            let read = decode::<ChangeRecovery>(&frame).unwrap();
            assert_eq!(
                (read.table.as_str(), read.change.as_ref().map(RecoveryChange::from)),
                ("orders", change)
            );
        }
        let known =
            Recovery { table: TableId(5), days: Some(35), earliest_ms: Some(1 << 40), latest_ms: None };
        assert_eq!(Recovery::from(decode::<Recovery>(&sent(&known)).unwrap()), known);
        let cut = TableRestorePoint { row: b"row".to_vec(), time: Timestamp(9), parts: parts() };
        assert_eq!(TableRestorePoint::from(decode::<TableRestorePoint>(&sent(&cut)).unwrap()), cut);
        let waits = vec!["node 3 is away".to_owned()];
        let state = Restoring { partitions: 1, loaded: 2, whole: 3, bytes: 4, bytes_done: 5, waits };
        assert_eq!(Restoring::from(decode::<Restoring>(&sent(&state)).unwrap()), state);

        let partition = KeyAttribute { name: "pk".to_owned(), key_type: KeyType::S };
        let table = CreateTable {
            name: "orders".to_owned(),
            schema: KeySchema { partition, sort: None },
            billing: Billing::OnDemand,
            deletion_protection: false,
            tags: Vec::new(),
        };
        let restored = Restored { source: TableId(5), at_ms: 8 };
        let settings = SettingsChange::default();
        let features = Vec::new();
        let frame = sent(&RestoreTable { table, settings, features, restored, parts: parts() });
        let read = decode::<RestoreTable>(&frame).unwrap();
        assert_eq!((read.table.name.as_str(), Restored::from(&read.restored)), ("orders", restored));
        assert_eq!(read.parts.iter().map(Part::from).collect::<Vec<_>>(), parts());
    }
}
