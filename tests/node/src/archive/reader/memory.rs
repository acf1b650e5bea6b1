//! A rebuild stays within its memory limit, regardless of the data size.

use super::history::{CLUSTER, Fixture, entry, put, whole};
use bytes::Bytes;
use evenkeel_archive::format::encode_log;
use evenkeel_archive::names::Folder;
use evenkeel_archive::{Item, RebuildLimit, RebuildRequest, rebuild};
use evenkeel_host::memory::peak_bytes;
use evenkeel_host::{ObjectError, ObjectListing, Objects};
use evenkeel_model::Timestamp;
use evenkeel_storage::Position;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;

const MIB: usize = 1024 * 1024;

/// A store whose objects use exactly their size in memory, and that tracks the peak.
#[derive(Clone, Default)]
struct Scratch {
    objects: Rc<RefCell<BTreeMap<String, Bytes>>>,
    peak_bytes: Rc<Cell<usize>>,
}

impl Objects for Scratch {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        let mut objects = self.objects.borrow_mut();
        objects.insert(name.to_owned(), Bytes::copy_from_slice(&content));
        let bytes = objects.values().map(Bytes::len).sum();
        self.peak_bytes.set(self.peak_bytes.get().max(bytes));
        Ok(())
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        Ok(self.objects.borrow()[name].clone())
    }

    async fn list(&self, _folder: &str, _after: &str) -> Result<ObjectListing, ObjectError> {
        Ok(ObjectListing::default())
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.objects.borrow_mut().remove(name);
        Ok(())
    }
}

#[test]
fn a_rebuild_spills_to_disk_at_its_memory_limit() {
    let (fixture, row) = (Fixture::new(1), whole(5));
    let folder = Folder { cluster: CLUSTER, table: row.table, partition: row.id };
    let mut at = Position::default();
    // Sixteen logs with 1,000 items each, in no order, half of which come twice.
    for log in 0..16u64 {
        let (before, mut records) = (at, Vec::new());
        for number in 0..1000 {
            let key = ((log * 1000 + number) % 8000).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
            let (place, record) = entry(&row, at, Timestamp(at.slot.0 + 1), &[put(&key, &[7; 1000])], &[]);
            records.extend(record);
            at = place;
        }
        let (name, object) = encode_log(folder, row.generation, before, &records);
        fixture.put([(name.in_folder(folder), object)]);
    }
    let (scratch, mut items) = (Scratch::default(), 0);
    let take = async |page: Vec<Item>| {
        items += page.len();
        ControlFlow::<()>::Continue(())
    };
    let wanted = RebuildRequest::all(folder, RebuildLimit::End);
    let (rebuilt, bytes) = peak_bytes(|| fixture.run(rebuild(&fixture.store, &scratch, &wanted, MIB, take)));
    assert_eq!((rebuilt.unwrap().items, items), (8000, 8000));
    let written = scratch.peak_bytes.get();
    assert!(written > 8 * MIB, "{written} bytes were beside the archive");
    assert!(bytes < written + 3 * MIB, "{bytes} bytes of memory, {written} of which stand for a disk");
}
