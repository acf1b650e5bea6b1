//! Retention deletes in batches, and resumes after errors and on other nodes.

use super::history::{CLUSTER, Fixture, TABLE};
use bytes::Bytes;
use evenkeel_archive::names::{Folder, LogName, PartName, SnapshotName, retention_cursor, tables};
use evenkeel_archive::{GcCounts, RebuildError, Retention};
use evenkeel_host::memory::{MemoryObjects, TestRuntime};
use evenkeel_host::{ObjectError, ObjectListing, Objects};
use evenkeel_model::{PartitionId, Slot, Timestamp};
use std::cell::Cell;
use std::rc::Rc;

const PARTITIONS: u64 = 24;
/// Of the 1,000 objects of each partition.
const EXPIRED: u64 = 100;
/// Long after all objects were written.
const NOW_MS: u64 = 1 << 43;

/// Counts pages of the archive's listing and batches of deletions, and fails some batches.
#[derive(Clone)]
struct CountingStore {
    store: MemoryObjects<TestRuntime>,
    pages: Rc<Cell<u64>>,
    batches: Rc<Cell<u64>>,
    /// The error for the batch of a number, from 1.
    fault: fn(u64) -> Option<ObjectError>,
}

impl Objects for CountingStore {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.store.put(name, content).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.store.get(name).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        self.pages.set(self.pages.get() + u64::from(folder == tables(CLUSTER)));
        self.store.list(folder, after).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.store.delete(name).await
    }

    async fn delete_batch(&self, names: &[&str]) -> Result<(), ObjectError> {
        self.batches.set(self.batches.get() + 1);
        (self.fault)(self.batches.get()).map_or(Ok(()), Err)?;
        self.store.delete_batch(names).await
    }
}

fn folder(partition: u64) -> Folder {
    Folder { cluster: CLUSTER, table: TABLE, partition: PartitionId(partition) }
}

fn archive(fault: fn(u64) -> Option<ObjectError>) -> (Fixture, CountingStore) {
    let (fixture, time) = (Fixture::new(1), Timestamp(1));
    for folder in (1..=PARTITIONS).map(folder) {
        let log =
            |slot| LogName { last: slot, first: slot, time, before: 0, after: 0, is_end: false, key: None };
        fixture.put((1..=996).map(|slot| (log(Slot(slot)).in_folder(folder), Bytes::new())));
        for slot in [EXPIRED, 500].map(Slot) {
            let base = SnapshotName { slot, time, checksum: 0, writer: 1, is_verified: true, key: None }
                .in_folder(folder);
            let part = PartName { slot, writer: 1, number: 0 }.in_folder(folder);
            fixture.put([base, part].map(|name| (name, Bytes::new())));
        }
    }
    let store =
        CountingStore { store: fixture.store.clone(), pages: Rc::default(), batches: Rc::default(), fault };
    (fixture, store)
}

fn run(
    fixture: &Fixture,
    store: &CountingStore,
    retention: &mut Retention,
) -> Result<GcCounts, RebuildError> {
    fixture.run(retention.run(store, &[], NOW_MS, NOW_MS))
}

/// Objects beyond those that must stay.
fn surplus(fixture: &Fixture) -> u64 {
    fixture.store.names().len() as u64 - PARTITIONS * (1000 - EXPIRED)
}

#[test]
fn an_error_costs_two_pages_and_one_batch() {
    let (fixture, store) =
        archive(|batch| (batch % 4 == 0).then(|| ObjectError::Transient("timeout".into())));
    let mut retention = Retention::new(CLUSTER);
    let errors =
        (0..PARTITIONS).take_while(|_| run(&fixture, &store, &mut retention).is_err()).count() as u64;
    assert_eq!((errors, surplus(&fixture)), (7, 0));
    assert_eq!((store.pages.get(), store.batches.get()), (PARTITIONS + 2 * errors, PARTITIONS + errors));
}

#[test]
fn another_node_resumes_from_the_saved_cursor() {
    let (fixture, store) = archive(|batch| (batch == 21).then(|| ObjectError::Transient("timeout".into())));
    run(&fixture, &store, &mut Retention::new(CLUSTER)).unwrap_err();
    store.pages.set(0);
    run(&fixture, &store, &mut Retention::new(CLUSTER)).unwrap();
    assert_eq!((store.pages.get(), surplus(&fixture)), (PARTITIONS - 20, 0));
}

#[test]
fn a_refused_deletion_is_reported_and_blocks_no_other_partition() {
    let (fixture, store) = archive(|batch| (batch == 1).then(|| ObjectError::Refused("locked".into())));
    let error = run(&fixture, &store, &mut Retention::new(CLUSTER)).unwrap_err();
    assert_eq!((error, surplus(&fixture)), (ObjectError::Refused("locked".into()).into(), EXPIRED));
}

#[test]
fn a_damaged_cursor_deletes_nothing_that_is_needed() {
    for (cursor, left) in [(folder(1).logs(), EXPIRED), ("garbage".to_owned(), 0)] {
        let (fixture, store) = archive(|_| None);
        fixture.put([(retention_cursor(CLUSTER), cursor.into())]);
        run(&fixture, &store, &mut Retention::new(CLUSTER)).unwrap();
        assert_eq!(surplus(&fixture), left);
    }
}
