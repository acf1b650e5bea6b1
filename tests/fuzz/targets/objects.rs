//! Archive objects with valid checksums are rejected or round-trip.

#![no_main]

use bytes::Bytes;
use evenkeel_archive_format::format::{
    HEADER_BYTES, Log, SnapshotManifest, add_item, add_record, open, open_part, take_item,
};
use evenkeel_archive_format::names::{Folder, GapName, LogName, PartName, SnapshotName, parent_in, table_in};
use evenkeel_model::{ClusterId, PartitionId, Slot, TableId, Timestamp};
use evenkeel_storage::PayloadView;
use libfuzzer_sys::fuzz_target;
use xxhash_rust::xxh3::xxh3_128;

const FOLDER: Folder = Folder { cluster: ClusterId(0), table: TableId(0), partition: PartitionId(0) };

fuzz_target!(|data: &[u8]| {
    let _ = open(&Bytes::copy_from_slice(data));
    if let Ok(name) = std::str::from_utf8(data) {
        read_name(name);
    }
    let Some((&kind, body)) = data.split_first() else { return };
    let object = sealed(kind, body);
    if let Ok(items) = open_part(FOLDER, &object) {
        read_items(&items);
    }
    if body.len() >= 72 {
        read_log(body, &object);
        read_base(body, &object);
    }
});

/// An object of this kind, with a header that is right.
fn sealed(kind: u8, body: &[u8]) -> Bytes {
    let mut object = vec![0; HEADER_BYTES];
    object[..4].copy_from_slice(b"EVKA");
    object[4] = 1;
    object[6] = kind;
    object[48..56].copy_from_slice(&(body.len() as u64).to_le_bytes());
    let checksum = xxh3_128(&[&object[..64], body].concat());
    object[64..].copy_from_slice(&checksum.to_le_bytes());
    object.extend_from_slice(body);
    object.into()
}

fn read_name(name: &str) {
    let _ = (Folder::of(name), parent_in(name), table_in(name));
    let whole = format!("{FOLDER}x/{name}");
    let again = [
        LogName::parse(&whole).map(|log| log.in_folder(FOLDER)),
        SnapshotName::parse(&whole).map(|base| base.in_folder(FOLDER)),
        PartName::parse(&whole).map(|part| part.in_folder(FOLDER)),
        GapName::parse(&whole).map(|gap| gap.in_folder(FOLDER)),
    ];
    for found in again.into_iter().flatten() {
        assert_eq!(found.rsplit('/').next(), whole.rsplit('/').next(), "each thing has one name");
    }
}

fn read_items(items: &[u8]) {
    let (mut rest, mut again) = (items, Vec::new());
    while let Ok((key, image)) = take_item(&mut rest) {
        add_item(&mut again, key, image);
    }
    assert!(items.starts_with(&again));
}

fn u64_at(body: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(body[at..at + 8].try_into().expect("eight bytes"))
}

fn u128_at(body: &[u8], at: usize) -> u128 {
    u128::from_le_bytes(body[at..at + 16].try_into().expect("sixteen bytes"))
}

fn read_log(body: &[u8], object: &Bytes) {
    let (first, last) = (Slot(u64_at(body, 0)), Slot(u64_at(body, 8)));
    let before = u128_at(body, 16);
    let name = LogName { last, first, time: Timestamp(0), before, after: 0, is_end: false, key: None };
    let Ok(log) = Log::open(&name, FOLDER, object) else { return };
    for record in log.records().map_while(Result::ok) {
        add_record(&mut Vec::new(), &record);
        if let Ok(payload) = PayloadView::read(record.payload) {
            assert!(payload.changes().all(|(key, _)| key.len() <= record.payload.len()));
        }
    }
}

fn read_base(body: &[u8], object: &Bytes) {
    let (slot, checksum) = (Slot(u64_at(body, 0)), u128_at(body, 8));
    let (time, writer) = (Timestamp(u64_at(body, 24)), u64_at(body, 64));
    let name = SnapshotName { slot, time, checksum, writer, is_verified: false, key: None };
    if let Ok(base) = SnapshotManifest::open(&name, FOLDER, object) {
        assert!(base.parts.iter().all(|part| part.name.writer == writer));
    }
}
