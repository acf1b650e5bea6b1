//! Round-trip and golden-byte tests of archive objects.

use super::*;
use evenkeel_model::hex::Hex;
use evenkeel_model::log::Operation;
use evenkeel_model::log::record::{RecordKind, payload_bytes, stored_checksum, write_payload};
use proptest::prelude::*;
use std::rc::Rc;

const FOLDER: Folder =
    Folder { cluster: ClusterId(0x11), table: TableId(0x12), partition: PartitionId(0x13) };
const GENERATION: Generation = Generation(0x14);
const BEFORE: Position = Position { slot: Slot(4), checksum: 0x21 };

/// Records of single-item entries after a position, as stored by a member that learned late what is chosen.
fn records(before: Position, times: &[u64]) -> Vec<u8> {
    let operations = [Operation::Put { key: Rc::from(*b"key"), image: Rc::from(*b"image") }];
    let mut payload = vec![0; payload_bytes(&operations, b"")];
    write_payload(&mut payload, &operations, b"");
    let mut records = Vec::new();
    let mut at = before;
    for &time in times {
        let header = RecordHeader {
            partition: FOLDER.partition,
            generation: GENERATION,
            kind: RecordKind::Entry,
            lasting: false,
            has_kind: false,
            is_rewrite: true,
            ballot: Ballot { round: 9, replica: 9 },
            slot: at.slot.next(),
            chosen: Slot(0),
            timestamp: Timestamp(time),
        };
        let checksum = stored_checksum(&header, at.checksum, &payload);
        add_record(&mut records, &RecordView { header, checksum, payload: &payload });
        at = Position { slot: header.slot, checksum };
    }
    records
}

/// Parts and manifest of a snapshot with these items.
fn base(items: &[(Vec<u8>, Vec<u8>)]) -> (Vec<(PartName, Bytes)>, (SnapshotName, Bytes)) {
    let mut parts = PartBuilder::new(FOLDER, GENERATION, Slot(6), 0x41);
    let mut objects: Vec<_> = items.iter().filter_map(|(key, image)| parts.add(key, image)).collect();
    let at = Position { slot: Slot(6), checksum: 0x31 };
    let (last, manifest) = parts.finish(at, Timestamp(50), false);
    objects.extend(last);
    (objects, manifest)
}

#[test]
fn the_bytes_of_objects_are_frozen() {
    let (name, log) = encode_log(FOLDER, GENERATION, BEFORE, &records(BEFORE, &[50, 40]));
    assert_eq!((name.after, log.len()), (0xc0ba6cb10d8a2a672c8b67f4f75acf1a, 304));
    assert_eq!(
        Hex(&log[..HEADER_BYTES]).to_string(),
        "45564b41010001000000000014000000\
         11000000000000000000000000000000\
         12000000000000001300000000000000\
         e0000000000000000000000000000000\
         38076f4f89561b167e7d8e10c027823d",
        "the checksum covers all of it"
    );
    let items = [(b"a".to_vec(), b"one".to_vec()), (b"b".to_vec(), Vec::new())];
    let (parts, (_, manifest)) = base(&items);
    assert_eq!(
        Hex(&parts[0].1).to_string(),
        "45564b41010002000000000014000000\
         11000000000000000000000000000000\
         12000000000000001300000000000000\
         11000000000000000000000000000000\
         0439d5f798acb02f998eb0238c59ad98\
         010003000000616f6e6501000000000062"
    );
    assert_eq!(
        Hex(&manifest[..HEADER_BYTES]).to_string(),
        "45564b41010003000000000014000000\
         11000000000000000000000000000000\
         12000000000000001300000000000000\
         57000000000000000000000000000000\
         827687d77c185353ec8368550c8b867e"
    );
}

#[test]
fn entries_are_read_back_regardless_of_their_writer() {
    let (name, object) = encode_log(FOLDER, GENERATION, BEFORE, &records(BEFORE, &[50, 40]));
    let range = (name.first, name.last, name.time, name.before, name.is_end);
    assert_eq!(range, (Slot(5), Slot(6), Timestamp(50), BEFORE.checksum, false));
    let log = Log::open(&name, FOLDER, &object).unwrap();
    let mut at = log.before();
    let mut times = Vec::new();
    assert_eq!(at, BEFORE);
    for record in log.records().map(Result::unwrap) {
        assert_eq!(record.checksum, stored_checksum(&record.header, at.checksum, record.payload));
        at = Position { slot: record.header.slot, checksum: record.checksum };
        times.push(record.header.timestamp.0);
    }
    assert_eq!((at, times), (Position { slot: name.last, checksum: name.after }, vec![50, 40]));
}

#[test]
fn a_snapshot_manifest_lists_parts_with_all_items() {
    let items: Vec<_> = (0..16u8).map(|key| (vec![key + 1], vec![key; PART_BYTES / 6])).collect();
    let (parts, (name, manifest)) = base(&items);
    let base = SnapshotManifest::open(&name, FOLDER, &manifest).unwrap();
    assert_eq!(
        base.parts.iter().map(|part| part.name).collect::<Vec<_>>(),
        Vec::from_iter(parts.iter().map(|part| part.0))
    );
    let mut found = Vec::new();
    let mut hash = 0u128;
    for ((_, object), part) in parts.iter().zip(&base.parts) {
        let body = open_part(FOLDER, object).unwrap();
        let before = found.len();
        let mut rest = &body[..];
        while !rest.is_empty() {
            let (key, image) = take_item(&mut rest).unwrap();
            hash = hash.wrapping_add(item_hash(key, image.unwrap()));
            found.push((key.to_vec(), image.unwrap().to_vec()));
        }
        assert_eq!((part.items, &*part.first), ((found.len() - before) as u64, &found[before].0[..]));
    }
    assert!(parts.len() == 3 && found == items);
    assert_eq!((base.hash, base.items), (hash, 16));
    let (none, (name, manifest)) = self::base(&[]);
    assert!(none.is_empty() && SnapshotManifest::open(&name, FOLDER, &manifest).unwrap().parts.is_empty());
}

#[test]
fn a_damaged_object_is_corrupt_and_a_newer_one_is_not() {
    let (name, object) = encode_log(FOLDER, GENERATION, BEFORE, &records(BEFORE, &[50]));
    for at in 0..object.len() {
        let mut damaged = object.to_vec();
        damaged[at] ^= 0x10;
        let opened = Log::open(&name, FOLDER, &damaged.into());
        assert!(matches!(opened, Err(FormatError::Corrupt(_))), "{at}: {opened:?}");
        let opened = Log::open(&name, FOLDER, &object.slice(..at));
        assert!(matches!(opened, Err(FormatError::Corrupt(_))), "{at}: {opened:?}");
    }
    let other = Folder { partition: PartitionId(9), ..FOLDER };
    assert_eq!(Log::open(&name, other, &object).err(), Some(OTHER));
    assert_eq!(Log::open(&LogName { first: Slot(4), ..name }, FOLDER, &object).err(), Some(OTHER));
    assert_eq!(open_part(FOLDER, &object).err(), Some(OTHER));
    for (at, what) in [
        (4, "version"),
        (6, "kind"),
        (7, "compression or encryption method"),
        (8, "compression or encryption method"),
    ] {
        let mut newer = object.to_vec();
        newer[at] = 9;
        let sum = checksum(&newer[..CHECKSUM_AT], &newer[HEADER_BYTES..]);
        newer[CHECKSUM_AT..HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
        let opened = Log::open(&name, FOLDER, &newer.into());
        assert!(matches!(opened, Err(FormatError::Newer { what: found, .. }) if found == what), "{opened:?}");
    }
}

proptest! {
    #[test]
    fn items_round_trip_and_arbitrary_bytes_never_panic(
        key in prop::collection::vec(any::<u8>(), 0..40),
        image in prop::option::of(prop::collection::vec(any::<u8>(), 0..40)),
        bytes in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let mut items = Vec::new();
        add_item(&mut items, &key, image.as_deref());
        let mut rest = &items[..];
        prop_assert_eq!(take_item(&mut rest), Ok((&key[..], image.as_deref())));
        prop_assert!(rest.is_empty());
        let mut rest = &bytes[..];
        while !rest.is_empty() && take_item(&mut rest).is_ok() {}
    }
}
