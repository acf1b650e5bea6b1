//! Restore points of small archives. Times are in milliseconds; each table has one partition, with the table's id.

use super::*;
use crate::archive::LocationArguments;
use clap::Parser;
use evenkeel_archive::format::PartBuilder;
use evenkeel_archive::names::{GapName, LogName};
use evenkeel_model::item::system_row_image;
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{ClusterId, Generation, Slot, Source, StoredHeader, stamp_item};
use evenkeel_storage::Position;
use tempfile::TempDir;

const SLOT: Slot = Slot(5);

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    place: LocationArguments,
}

struct Fixture {
    archive: Archive,
    catalogue: Catalogue,
    watermarks: Watermarks,
    _directory: TempDir,
}

fn ms(ms: u64) -> Timestamp {
    Timestamp(ms * NS_PER_MS)
}

fn folder(id: u64) -> Folder {
    Folder { cluster: ClusterId(1), table: TableId(id), partition: PartitionId(id) }
}

impl Fixture {
    /// Watermarks begin at 20, and the catalogue is complete up to 100.
    async fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let url = format!("file://{}", directory.path().display());
        let command = Command::parse_from(["restore", "--url", &url, "--from", &ClusterId(1).to_string()]);
        let archive = command.place.open().await.unwrap();
        let log = LogName {
            last: SLOT,
            first: Slot(1),
            time: ms(100),
            before: 0,
            after: 1,
            is_end: false,
            key: None,
        };
        archive.store.put(&log.in_folder(folder(0)), Default::default()).await.unwrap();
        let watermarks = Watermarks { since: ms(20), partitions: [].into() };
        Fixture { archive, catalogue: Catalogue::default(), watermarks, _directory: directory }
    }

    fn table(&mut self, id: u64, created_ms: u64, watermark_ms: Option<u64>) {
        let Folder { table, partition, .. } = folder(id);
        let (name, status) = (id.to_string(), TableStatus::Active);
        self.catalogue.tables.push(TableRow {
            id: table,
            name,
            status,
            created_ms,
            ..crate::restore::tests::table()
        });
        self.catalogue.partitions.push(PartitionRow {
            id: partition,
            table,
            ..PartitionRow::catalogue(Vec::new())
        });
        let watermark = |time| (partition, Watermark { slot: SLOT, time: ms(time), ..Watermark::default() });
        self.watermarks.partitions.extend(watermark_ms.map(watermark));
    }

    /// Adds a table that is archived up to `end_ms`, where a transaction may be open.
    async fn archived(&mut self, id: u64, end_ms: u64, watermark_ms: Option<u64>, prepared_ms: Option<u64>) {
        self.table(id, 1, watermark_ms);
        let mut parts = PartBuilder::new(folder(id), Generation(1), SLOT, 1);
        if let Some(time) = prepared_ms {
            let mut image = system_row_image(&[]);
            let header = StoredHeader { timestamp: ms(time), ..StoredHeader::read(&image).unwrap() };
            stamp_item(&mut image, header);
            assert!(parts.add(&SystemRange::of(&[]).key(SystemRow::Prepared, &[5; 18]), &image).is_none());
        }
        let (part, (base, manifest)) = parts.finish(Position { slot: SLOT, checksum: 1 }, ms(end_ms), true);
        if let Some((part, content)) = part {
            self.archive.store.put(&part.in_folder(folder(id)), content).await.unwrap();
        }
        self.archive.store.put(&base.in_folder(folder(id)), manifest).await.unwrap();
    }

    async fn expect(&self, time_ms: u64, limited_by: &str) -> RestorePoint {
        let point = RestorePoint::find(&self.archive, &self.catalogue, &self.watermarks).await.unwrap();
        assert_eq!((point.time.0 / NS_PER_MS, point.limited_by.as_str()), (time_ms, limited_by));
        point
    }
}

#[tokio::test]
async fn the_least_complete_table_sets_the_restore_point() {
    let mut fixture = Fixture::new().await;
    // Idle.
    fixture.archived(1, 30, Some(110), None).await;
    fixture.expect(100, "(catalogue)").await;
    // Archived beyond its watermark.
    fixture.archived(2, 90, Some(50), None).await;
    fixture.expect(90, "2").await;
    // With an open transaction.
    fixture.archived(3, 95, Some(50), Some(80)).await;
    fixture.expect(79, "3").await;
    // New, and not archived yet.
    fixture.table(4, 70, None);
    fixture.expect(70, "4").await;
    let gap = GapName { from: ms(60), to: ms(75), partition: PartitionId(2) };
    fixture.archive.store.put(&gap.in_folder(folder(2)), Default::default()).await.unwrap();
    fixture.expect(60, "2").await;
    // The archive does not reach the slot of the watermark.
    fixture.watermarks.partitions.get_mut(&PartitionId(1)).unwrap().slot = SLOT.next();
    fixture.expect(30, "1").await;
}

#[tokio::test]
async fn tables_without_watermarks_or_objects_are_reported_and_move_nothing_back() {
    let mut fixture = Fixture::new().await;
    fixture.archived(1, 10, None, None).await;
    fixture.table(2, 30, Some(90));
    let point = fixture.expect(100, "(catalogue)").await;
    assert_eq!((point.uncovered, point.vanished), (["1".to_owned()].into(), [PartitionId(2)].into()));
}

#[tokio::test]
async fn a_table_deleted_with_an_open_transaction_names_its_last_complete_time() {
    let mut fixture = Fixture::new().await;
    let now_ms = 10_000_000;
    fixture.archived(1, now_ms, None, Some(now_ms - 5)).await;
    let Folder { cluster, table, partition } = folder(1);
    let source = Source { cluster, table, partition, time: ms(now_ms) };
    let parts = [Part { lower: Vec::new(), upper: None, source }];
    let error = check_resolved(&fixture.archive, &parts, ms(now_ms)).await.unwrap_err().to_string();
    assert!(error.ends_with("--at 1970-01-01T02:46:39.994999Z"), "{error}");
    check_resolved(&fixture.archive, &parts, ms(now_ms - 6)).await.unwrap();
}

#[tokio::test]
async fn a_table_in_the_future_passes_its_gap_only_if_its_transactions_had_ended() {
    let (mut fixture, id, clock) = (Fixture::new().await, PartitionId(1), ms(3_600_000));
    let idle = Watermark { slot: SLOT, time: ms(9500), ..Watermark::default() };
    fixture.watermarks.partitions.insert(PartitionId(0), idle);
    fixture.archived(1, 3_600_000, None, None).await;
    let gap = GapName { from: ms(60), to: clock, partition: id };
    fixture.archive.store.put(&gap.in_folder(folder(1)), Default::default()).await.unwrap();
    for (settled, restored) in [(ms(5000), clock), (ms(8000), ms(9000))] {
        let future = Watermark { time: ms(9000), is_future: true, clock, settled, ..idle };
        fixture.watermarks.partitions.insert(id, future);
        let point = fixture.expect(9000, "1").await;
        assert_eq!(point.unsettled.contains(&TableId(1)), restored != clock);
        assert_eq!((point.time_in(id, point.time), point.time_in(id, ms(50))), (restored, ms(50)));
    }
}
