//! Encrypted archives in a directory, read by the code that restores and collects garbage.

use crate::admin::Monitor;
use crate::data_key::{DataKey, Stored, checksum};
use crate::{ArchiveKeyStatus, EncryptedStore, Keyring, ScratchStore};
use bytes::Bytes;
use evenkeel_archive_format::format::{PartBuilder, add_record, encode_log};
use evenkeel_archive_format::names::{Folder, LogName, SnapshotName, backups};
use evenkeel_archive_format::plan::Archive;
use evenkeel_archive_format::{RebuildError, RebuildLimit, RebuildRequest, check_content, collect_garbage};
use evenkeel_host::join::all;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_keys::RootKey;
use evenkeel_model::log::record::{
    RecordHeader, RecordKind, RecordView, payload_bytes, stored_checksum, write_payload,
};
use evenkeel_model::log::{Operation, Position};
use evenkeel_model::{
    Backup, BackupKind, Ballot, ClusterId, Generation, JobId, Part, PartitionId, Slot, Source, TableId,
    Timestamp,
};
use evenkeel_objects::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const CLUSTER: ClusterId = ClusterId(1);
const FOLDER: Folder = Folder { cluster: CLUSTER, table: TableId(2), partition: PartitionId(3) };
const SECRET: &str = "confidential";

type Handle = EncryptedStore<Store>;

/// A partition whose entry at slot N adds item N, at time N.
struct Fixture {
    directory: TempDir,
    raw: Store,
    root: RootKey,
    end: Position,
    /// What a stolen bucket must not show.
    secrets: Vec<String>,
}

fn item_key(slot: u64) -> Vec<u8> {
    format!("{SECRET}{slot:04}").into_bytes()
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let raw = Store::directory(&directory.path().join("bucket")).unwrap();
        let root = RootKey::create_file(&directory.path().join("root.key")).unwrap();
        Fixture { directory, raw, root, end: Position::default(), secrets: vec![SECRET.to_owned()] }
    }

    fn other_root(&self) -> RootKey {
        RootKey::create_file(&self.directory.path().join("other.key")).unwrap()
    }

    /// The store of a process that has just started.
    fn open(&self) -> Handle {
        self.open_as(CLUSTER, Some(self.root.clone()))
    }

    fn open_as(&self, cluster: ClusterId, root: Option<RootKey>) -> Handle {
        EncryptedStore::new(self.raw.clone(), Arc::new(Keyring::new(cluster, root)))
    }

    async fn append(&mut self, store: &Handle) {
        let slot = self.end.slot.next();
        let operations = [Operation::Put { key: item_key(slot.0).into(), image: SECRET.as_bytes().into() }];
        let mut payload = vec![0; payload_bytes(&operations, b"")];
        write_payload(&mut payload, &operations, b"");
        let header = RecordHeader {
            partition: FOLDER.partition,
            generation: Generation(1),
            kind: RecordKind::Entry,
            lasting: false,
            has_kind: false,
            is_rewrite: false,
            ballot: Ballot::default(),
            slot,
            chosen: slot,
            timestamp: Timestamp(slot.0),
        };
        let checksum = stored_checksum(&header, self.end.checksum, &payload);
        let mut records = Vec::new();
        add_record(&mut records, &RecordView { header, checksum, payload: &payload });
        let (name, object) = encode_log(FOLDER, Generation(1), self.end, &records);
        store.put(&name.in_folder(FOLDER), object).await.unwrap();
        self.end = Position { slot, checksum };
        self.secrets.push(format!("{checksum:032x}"));
    }

    async fn snapshot(&self, store: &Handle) {
        let mut builder = PartBuilder::new(FOLDER, Generation(1), self.end.slot, 7);
        for slot in 1..=self.end.slot.0 {
            assert!(!builder.push(&item_key(slot), SECRET.as_bytes()));
        }
        let (part, (name, manifest)) = builder.finish(self.end, Timestamp(self.end.slot.0), false);
        let (part_name, part) = part.unwrap();
        store.put(&part_name.in_folder(FOLDER), part).await.unwrap();
        store.put(&name.in_folder(FOLDER), manifest).await.unwrap();
    }

    async fn back_up(&mut self, store: &Handle, name: &str) {
        let id = JobId { ms: self.end.slot.0, random: 0 };
        let time = Timestamp(self.end.slot.0);
        self.append(store).await;
        let source = Source { cluster: CLUSTER, table: FOLDER.table, partition: FOLDER.partition, time };
        let parts = vec![Part { lower: Vec::new(), upper: Some(item_key(9999)), source }];
        let name = name.to_owned();
        let kind = BackupKind::User;
        let table = Vec::new();
        let backup = Backup { id, name, kind, table, time, items: 0, bytes: 0, expires_ms: None, parts };
        store.put(&format!("{}{id}", backups(CLUSTER)), backup.encode().into()).await.unwrap();
    }

    /// The stored objects with this text in their names.
    async fn stored(&self, text: &str) -> BTreeMap<String, Bytes> {
        let mut objects = BTreeMap::new();
        for object in Archive::of(&self.raw).list("", "").await.unwrap() {
            if object.name.contains(text) {
                objects.insert(object.name.clone(), self.raw.get(&object.name).await.unwrap());
            }
        }
        objects
    }

    async fn leaks(&self, text: &str) -> bool {
        let stolen = format!("{:?}", self.stored(text).await);
        self.secrets.iter().any(|secret| stolen.contains(secret))
    }
}

/// The number of items that a restore finds.
async fn restore(store: &Handle) -> Result<u64, RebuildError> {
    Ok(check_content(store, store, &RebuildRequest::all(FOLDER, RebuildLimit::End)).await?.items)
}

async fn status(store: &Handle) -> ArchiveKeyStatus {
    let monitor = Monitor::new();
    monitor.update(store).await.unwrap();
    monitor.last.take()
}

#[track_caller]
fn assert_key_error<T: std::fmt::Debug>(result: Result<T, impl Into<RebuildError>>, expected: &str) {
    let error = result.map_err(Into::into).unwrap_err();
    assert!(
        matches!(&error, RebuildError::Store(ObjectError::Key(text)) if text.contains(expected)),
        "{error}"
    );
}

#[tokio::test]
async fn the_bucket_shows_nothing_and_the_root_key_restores_it_across_rotations() {
    let mut fixture = Fixture::new();
    let store = fixture.open();
    for _ in 0..3 {
        fixture.append(&store).await;
        fixture.snapshot(&store).await;
        store.keyring.rotate(&fixture.raw).await.unwrap();
        fixture.append(&store).await;
    }
    fixture.back_up(&store, SECRET).await;
    assert!(!fixture.leaks("").await);
    let collected = collect_garbage(&fixture.open(), CLUSTER, &[], 1 << 30, 1 << 30).await.unwrap();
    assert_eq!((collected.objects, fixture.stored("/log/").await.len()), (5, 4));
    assert_eq!(restore(&fixture.open()).await, Ok(7));
    let root_keys = vec![fixture.root.id().unwrap()];
    let expected = ArchiveKeyStatus { is_encrypted: true, data_keys: 4, root_keys, ..Default::default() };
    assert_eq!(status(&fixture.open()).await, expected);

    store.keyring.rotate(&fixture.raw).await.unwrap();
    assert_eq!(store.reencrypt(Duration::ZERO, |_| {}).await.unwrap().objects, 9);
    for old in fixture.stored("/keys/").await.keys().take(8) {
        fixture.raw.delete(old).await.unwrap();
    }
    assert_eq!(restore(&fixture.open()).await, Ok(7));
}

#[tokio::test]
async fn an_archive_that_begins_with_an_empty_marker_is_encrypted() {
    let mut fixture = Fixture::new();
    fixture.open().put(&FOLDER.parent(PartitionId(1)), Bytes::new()).await.unwrap();
    fixture.append(&fixture.open()).await;
    assert!(!fixture.leaks("").await);
}

#[tokio::test]
async fn a_wrong_or_missing_key_is_a_key_error_and_changes_nothing() {
    let mut fixture = Fixture::new();
    for _ in 0..3 {
        fixture.append(&fixture.open()).await;
        fixture.snapshot(&fixture.open()).await;
    }
    let wrong = Some(fixture.other_root());
    let right = Some(fixture.root.clone());
    for (root, expected) in [(wrong, "cannot unwrap"), (None, "no root key"), (right, "is missing")] {
        if expected == "is missing" {
            std::fs::remove_dir_all(fixture.directory.path().join(format!("bucket/{CLUSTER}/keys"))).unwrap();
        }
        let before = fixture.stored("").await;
        let store = fixture.open_as(CLUSTER, root);
        assert_key_error(restore(&store).await, expected);
        assert_key_error(collect_garbage(&store, CLUSTER, &[], u64::MAX, u64::MAX).await, expected);
        assert_key_error(store.put("record", SECRET.into()).await, expected);
        assert_key_error(store.keyring.rotate(&fixture.raw).await, expected);
        assert_key_error(store.keyring.rewrap(&fixture.raw).await, expected);
        assert_key_error(store.reencrypt(Duration::ZERO, |_| {}).await, expected);
        assert_eq!(fixture.stored("").await, before);
    }
}

#[tokio::test]
async fn a_bad_checksum_is_damage_and_a_bad_tag_is_a_key_error() {
    let mut fixture = Fixture::new();
    let store = fixture.open();
    fixture.append(&store).await;
    let (name, object) = fixture.stored("/log/").await.pop_first().unwrap();
    for at in (0..object.len()).step_by(7) {
        let mut flipped = object.to_vec();
        flipped[at] ^= 1;
        for damaged in [flipped.into(), object.slice(..at)] {
            fixture.raw.put(&name, damaged).await.unwrap();
            assert!(matches!(restore(&store).await, Err(RebuildError::Corrupt { .. })), "byte {at}");
        }
    }
    store.keyring.rotate(&fixture.raw).await.unwrap();
    assert_eq!(store.reencrypt(Duration::ZERO, |_| {}).await.unwrap().damaged.len(), 1);
    assert!(fixture.stored("/log/").await.keys().eq([&name]));

    let mut moved = object[..object.len() - 16].to_vec();
    moved.extend(checksum("elsewhere", &moved));
    fixture.raw.put("elsewhere", moved.into()).await.unwrap();
    assert_key_error(store.get("elsewhere").await, "does not decrypt");
}

#[tokio::test]
async fn nodes_that_create_and_rotate_the_keyring_at_once_lose_no_key() {
    let fixture = Fixture::new();
    let name = |node, round| format!("{FOLDER}{node}-{round}");
    let work = async |node| {
        let store = fixture.open();
        for round in 0..2 {
            store.put(&name(node, round), SECRET.into()).await.unwrap();
            store.keyring.rotate(&fixture.raw).await.unwrap();
            store.keyring.rewrap(&fixture.raw).await.unwrap();
        }
    };
    all((0..4).map(&work)).await;
    assert!(!fixture.leaks("").await);
    for number in 0..8 {
        assert_eq!(fixture.open().get(&name(number / 2, number % 2)).await.unwrap(), SECRET);
    }
}

#[tokio::test]
async fn damaged_and_lost_keys_are_stored_again() {
    let mut fixture = Fixture::new();
    let running = fixture.open();
    fixture.append(&running).await;
    let copies = fixture.stored("/keys/").await;
    for (name, content) in &copies {
        fixture.raw.put(name, content.slice(1..)).await.unwrap();
        assert_eq!(restore(&fixture.open()).await, Ok(1));
        status(&fixture.open()).await;
    }
    for name in copies.keys() {
        fixture.raw.delete(name).await.unwrap();
    }
    status(&running).await;
    assert_eq!(restore(&fixture.open()).await, Ok(1));
}

#[tokio::test]
async fn a_rewrapped_keyring_needs_only_the_new_root_key() {
    let mut fixture = Fixture::new();
    let running = fixture.open();
    fixture.append(&running).await;
    let new_id = fixture.other_root().id().unwrap();
    let directory = fixture.directory.path();
    std::fs::rename(directory.join("other.key"), directory.join("root.key")).unwrap();
    assert_key_error(restore(&fixture.open()).await, "cannot unwrap");
    running.keyring.rewrap(&fixture.raw).await.unwrap();
    assert_eq!(status(&running).await.root_keys, [new_id]);
    assert_eq!(restore(&fixture.open()).await, Ok(1));
}

#[tokio::test]
async fn a_plaintext_archive_is_converted_and_restores_at_every_step() {
    let mut fixture = Fixture::new();
    let old = fixture.open_as(CLUSTER, None);
    let new = fixture.open();
    fixture.append(&old).await;
    fixture.back_up(&new, "before").await;
    assert_eq!(restore(&old).await, Ok(2), "nodes without the key still read everything");
    assert!(!status(&new).await.is_encrypted);

    new.keyring.enable(&fixture.raw).await.unwrap();
    fixture.back_up(&new, "during").await;
    assert_eq!(restore(&fixture.open()).await, Ok(3));
    fixture.snapshot(&new).await;
    fixture.back_up(&new, "after").await;
    new.keyring.enable(&fixture.raw).await.unwrap();
    let mixed = status(&fixture.open()).await;
    assert_eq!((mixed.is_encrypted, mixed.has_plaintext, mixed.data_keys), (true, true, 1));
    assert_eq!(
        mixed.plaintext_backups,
        ["before (00000000000001-00000000)", "during (00000000000002-00000000)"]
    );
    assert!(fixture.leaks("").await);

    for objects in [3, 0] {
        assert_eq!(fixture.open().reencrypt(Duration::ZERO, |_| {}).await.unwrap().objects, objects);
    }
    assert!(!fixture.leaks("").await);
    let first = RebuildRequest::all(FOLDER, RebuildLimit::Time(Timestamp(1)));
    assert_eq!(check_content(&new, &new, &first).await.unwrap().items, 1);
    let done = ArchiveKeyStatus { has_plaintext: false, plaintext_backups: Vec::new(), ..mixed };
    assert_eq!(status(&new).await, done);
}

#[tokio::test]
async fn an_encrypted_manifest_has_no_plaintext_parts() {
    let mut fixture = Fixture::new();
    let old = fixture.open_as(CLUSTER, None);
    let new = fixture.open();
    fixture.append(&old).await;
    fixture.snapshot(&old).await;
    new.keyring.enable(&fixture.raw).await.unwrap();
    let (name, manifest) = fixture.stored("/base/").await.pop_first().unwrap();
    let confirmed = SnapshotName { is_verified: true, ..SnapshotName::parse(&name).unwrap() };
    new.put(&confirmed.in_folder(FOLDER), manifest).await.unwrap();
    assert!(!fixture.leaks("/part/").await);
    assert_eq!(restore(&new).await, Ok(1));
}

#[tokio::test]
async fn a_restored_cluster_keeps_the_keys_of_the_lost_one() {
    let mut fixture = Fixture::new();
    fixture.append(&fixture.open()).await;
    let same_root = || fixture.open_as(ClusterId(2), Some(fixture.root.clone()));
    assert_eq!(restore(&same_root()).await, Ok(1));

    let other_root = fixture.other_root();
    let target = || fixture.open_as(ClusterId(3), Some(other_root.clone()));
    assert_key_error(restore(&target()).await, "cannot unwrap");
    let adopt = async |target: Handle| target.adopt_keys(&fixture.open(), CLUSTER, FOLDER.table).await;
    adopt(target()).await.unwrap();
    assert_eq!(restore(&target()).await, Ok(1));
    assert_key_error(adopt(fixture.open_as(ClusterId(4), None)).await, "--encrypt");
    fixture.open_as(ClusterId(5), Some(other_root.clone())).encrypts().await.unwrap();
    assert_key_error(
        adopt(fixture.open_as(ClusterId(5), Some(fixture.root.clone()))).await,
        "--target-config",
    );
}

#[tokio::test]
async fn a_listing_resumes_after_any_name_that_it_returned() {
    let fixture = Fixture::new();
    let store = fixture.open();
    for after in 0..8 {
        let last = Slot(1);
        let first = Slot(1);
        let time = Timestamp(1);
        let name = LogName { last, first, time, before: 0, after, is_end: false, key: None };
        store.put(&name.in_folder(FOLDER), SECRET.into()).await.unwrap();
    }
    let listed = store.list(&FOLDER.logs(), "").await.unwrap().objects;
    for at in 0..8 {
        assert_eq!(store.list(&FOLDER.logs(), &listed[at].name).await.unwrap().objects, listed[at + 1..]);
    }
}

#[tokio::test]
async fn temporary_files_are_readable_only_by_their_writer() {
    let fixture = Fixture::new();
    let open = || ScratchStore::new(fixture.raw.clone(), fixture.open().keyring());
    let scratch = open();
    let run = Bytes::from(SECRET.repeat(6000));
    scratch.put("run", run.clone()).await.unwrap();
    assert_eq!(scratch.get("run").await, Ok(run));
    assert!(!fixture.leaks("").await && open().get("run").await.is_err());
}

/// The expected values come from OpenSSL.
#[tokio::test]
async fn the_formats_are_frozen() {
    let key = DataKey::from_secret((0..72).collect::<Vec<u8>>().into()).unwrap();
    assert_eq!(key.encrypt_name(&format!("1-{:032x}-e", 5)), "1-5f66e0de9ed8943828af8afc939a88fb-e");
    let hex =
        "45564b45010000000001020304050607090909090909090909090909d7b4ab6a04423ecd3c22f3928212de40cf55880b";
    let mut object: Vec<u8> =
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    object.extend(xxhash_rust::xxh3::xxh3_128(&[b"name", &object[..]].concat()).to_le_bytes());
    assert_eq!(Stored::of("name", &object), Ok(Stored::Encrypted(key.id)));
    assert_eq!(key.decrypt("name", object.into()).await.unwrap(), "item");
}
