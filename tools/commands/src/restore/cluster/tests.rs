//! How the partitions and settings of a lost cluster's tables are found.

use super::super::tests::table;
use super::*;
use clap::Parser;
use evenkeel_archive::format;
use evenkeel_archive::names::{LogName, SnapshotName};
use evenkeel_host::Objects;
use evenkeel_model::catalogue::features::StreamView;
use evenkeel_model::catalogue::{Restored, partition_key, table_key};
use evenkeel_model::{ClusterId, Slot, encode_item};
use evenkeel_storage::wal::record;
use evenkeel_storage::{Operation, Position};

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    place: LocationArguments,
}

fn found(lower: &[u8], upper: Option<&[u8]>, partition: Option<u64>) -> LostPartition {
    let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
    let source = |partition| {
        let (cluster, table, partition) = (ClusterId(1), TableId(2), PartitionId(partition));
        Source { cluster, table, partition, time: Source::NEWEST }
    };
    (PartitionRow { lower, upper, ..PartitionRow::catalogue(Vec::new()) }, partition.map(source))
}

#[test]
fn a_table_regains_its_features_unless_they_were_disabled() {
    let (then, none) = (table().features, TableFeatures::default());
    let change = missing_features(&none, &then).unwrap();
    assert_eq!(change.stream, Some(StreamChange::On(StreamView::KeysOnly)));
    assert_eq!(change.expiry, Some(ExpiryChange::On("until".to_owned())));
    let without_expiry = TableFeatures { expiry: None, ..then.clone() };
    for now in [&then, &without_expiry] {
        assert_eq!(missing_features(now, &then), None);
    }
    assert_eq!(missing_features(&none, &none), None);
}

#[test]
fn a_table_is_restored_only_if_its_partitions_have_all_keys() {
    let found = |lower: &[u8], upper: Option<&[u8]>| found(lower, upper, Some(3));
    assert!(covers_all_keys(&[found(b"", None)]));
    assert!(covers_all_keys(&[found(b"", Some(b"m")), found(b"m", None)]));
    for partitions in [
        vec![],
        vec![found(b"a", None)],
        vec![found(b"", Some(b"m"))],
        vec![found(b"", Some(b"m")), found(b"n", None)],
        vec![found(b"", None), found(b"m", None)],
    ] {
        assert!(!covers_all_keys(&partitions), "{partitions:?}");
    }
}

#[test]
fn unarchived_partitions_are_restored_empty() {
    let made = parts_of(vec![
        found(b"", Some(b"c"), None),
        found(b"c", Some(b"m"), Some(4)),
        found(b"m", None, Some(5)),
    ]);
    let parts: Vec<_> = made.iter().map(|part| (&part.lower[..], part.source.partition.0)).collect();
    assert_eq!(parts, [(&b""[..], 4), (&b"c"[..], 4), (&b"m"[..], 5)]);
    assert!(parts_of(vec![found(b"", None, None)]).is_empty(), "such a table is made without the archive");
}

/// Archives the next entry of the catalogue. Slot N is written in second N.
async fn append(archive: &Archive, before: Position, operations: &[Operation]) -> Position {
    let (cluster, id) = (archive.timeline.id, before.slot.0 + 1);
    let folder = Folder { cluster, table: TableId::CATALOGUE, partition: PartitionId::CATALOGUE };
    let header = record::RecordHeader {
        partition: folder.partition,
        generation: Generation(1),
        kind: record::RecordKind::Entry,
        lasting: false,
        has_kind: false,
        is_rewrite: false,
        ballot: Default::default(),
        slot: Slot(id),
        chosen: Slot(0),
        timestamp: Timestamp(id * 1000 * NS_PER_MS),
    };
    let (mut records, mut payload) = (Vec::new(), vec![0; record::payload_bytes(operations, &[])]);
    record::write_payload(&mut payload, operations, &[]);
    let checksum = record::stored_checksum(&header, before.checksum, &payload);
    format::add_record(&mut records, &record::RecordView { header, checksum, payload: &payload });
    let (name, object) = format::encode_log(folder, Generation(1), before, &records);
    archive.store.put(&name.in_folder(folder), object).await.unwrap();
    Position { slot: Slot(id), checksum }
}

#[tokio::test]
async fn an_unarchived_copy_is_skipped_only_if_it_was_not_active_at_the_restore_point() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, url) = (ClusterId(1), format!("file://{}", directory.path().display()));
    let command = Command::parse_from(["restore", "--url", &url, "--from", &cluster.to_string()]);
    let (archive, mut table) =
        (command.place.open().await.unwrap(), TableRow { features: TableFeatures::default(), ..table() });
    table.settings.restored = Some(Restored { source: TableId(1), at_ms: 1 });
    let mut before = Position::default();
    for status in [TableStatus::Creating, TableStatus::Active] {
        let image = encode_item(&TableRow { status, ..table.clone() }.to_attributes()).into();
        before =
            append(&archive, before, &[Operation::Put { key: table_key(&table.name).into(), image }]).await;
    }
    let (id, generation) = (PartitionId(8), Generation::WITH_CONTENT);
    let is_skipped = async |time_ms: u64| {
        let row = PartitionRow { id, table: table.id, generation, ..PartitionRow::catalogue(Vec::new()) };
        let catalogue = Catalogue { partitions: vec![row], ..Catalogue::default() };
        let time = Some(Timestamp(time_ms * NS_PER_MS));
        let snapshot = Snapshot { catalogue, time, point: None, deleted: BTreeSet::new(), notes: Vec::new() };
        is_unfinished_copy(&archive, &snapshot, &table, None).await.unwrap()
    };
    assert_eq!((is_skipped(1500).await, is_skipped(2500).await), (true, false));
    let time = Timestamp(3000 * NS_PER_MS);
    let base = SnapshotName { slot: Slot(5), time, checksum: 6, writer: 7, is_verified: false, key: None };
    let name = base.in_folder(Folder { cluster, table: table.id, partition: id });
    archive.store.put(&name, Default::default()).await.unwrap();
    assert!(!is_skipped(1500).await, "its first snapshot is restored");
}

#[tokio::test]
async fn a_catalogue_that_is_two_splits_ahead_yields_partitions_that_the_archive_reaches() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, url) = (ClusterId(1), format!("file://{}", directory.path().display()));
    let command = Command::parse_from(["restore", "--url", &url, "--from", &cluster.to_string()]);
    let (archive, table) =
        (command.place.open().await.unwrap(), TableRow { features: TableFeatures::default(), ..table() });
    // In second N, partition N replaces its parent.
    let mut before = Position::default();
    for id in 1..=3 {
        let parent = (id > 1).then_some(PartitionId(id - 1));
        let row = PartitionRow {
            id: PartitionId(id),
            table: table.id,
            parent,
            ..PartitionRow::catalogue(Vec::new())
        };
        let put = |key: Vec<u8>, row| Operation::Put { key: key.into(), image: encode_item(&row).into() };
        let operations = [
            put(table_key(&table.name), table.to_attributes()),
            put(partition_key(row.id), row.to_attributes()),
            Operation::Delete { key: partition_key(PartitionId(id - 1)).into() },
        ];
        before = append(&archive, before, &operations).await;
    }
    for (archived, expected) in [(1, 2), (2, 3)] {
        let logs = Folder { cluster, table: table.id, partition: PartitionId(archived) }.logs();
        archive.store.put(&format!("{logs}any"), Default::default()).await.unwrap();
        let rows = read_catalogue(&archive, RebuildLimit::End).await.unwrap().partitions;
        assert_eq!(rows.iter().map(|row| row.id.0).collect::<Vec<_>>(), [expected]);
    }
}

#[tokio::test]
async fn just_created_or_split_partitions_are_found() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, url) = (ClusterId(1), format!("file://{}", directory.path().display()));
    let command = Command::parse_from(["restore", "--url", &url, "--from", &cluster.to_string()]);
    let archive = command.place.open().await.unwrap();
    let log = |first, last, time_ms, before, after| {
        let (first, last, time) = (Slot(first), Slot(last), Timestamp(time_ms * NS_PER_MS));
        LogName { last, first, time, before, after, is_end: false, key: None }
    };
    let (table, whole) = (table(), PartitionId(5));
    let of_catalogue = Folder { cluster, table: TableId::CATALOGUE, partition: PartitionId::CATALOGUE };
    let of_whole = Folder { cluster, table: table.id, partition: whole };
    let time = Timestamp(60 * NS_PER_MS);
    let base = SnapshotName { slot: Slot(5), time, checksum: 6, writer: 7, is_verified: true, key: None };
    for name in [
        base.in_folder(of_catalogue),
        log(6, 7, 80, 6, 8).in_folder(of_catalogue),
        log(1, 9, 80, 0, 9).in_folder(of_whole),
        Folder { partition: PartitionId(6), ..of_whole }.parent(whole),
    ] {
        archive.store.put(&name, Default::default()).await.unwrap();
    }
    let found = async |created_ms, id, parent| {
        let row = PartitionRow { id: PartitionId(id), parent, ..PartitionRow::catalogue(Vec::new()) };
        let table = TableRow { created_ms, ..table.clone() };
        let source = source_of(&archive, &table, &row, None).await;
        source.map(|source| source.map(|source| source.partition))
    };
    assert_eq!(found(70, 5, None).await, Ok(Some(whole)));
    for half in [6, 7] {
        assert_eq!(found(70, half, Some(whole)).await, Ok(Some(whole)), "nothing of {half} was sent");
    }
    assert_eq!(found(70, 8, None).await, Ok(None), "it began empty");
    let lacking = MissingData::Earlier { partition: PartitionId(8), from: None };
    let refused = Err(RebuildError::Missing(lacking));
    assert_eq!(found(50, 8, None).await, refused, "the archive is younger than the table");
}
