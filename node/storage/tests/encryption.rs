//! What an encrypted shard leaves on its disk, key errors, and key rotation.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::{shard::Shard, *};
use evenkeel_host::{
    FileId,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_storage::{
    DataKey, DataKeys, EngineConfig, KeyError, OpenError, ReadError, TreeError,
    engine::{inspect::inspect, offline::OfflineShard},
    limits::ROTATION_STEP_BYTES,
    space::PageError,
};
use std::rc::Rc;

fn with_keys(keys: Option<DataKeys>) -> EngineConfig {
    let mut config = config();
    config.wal.keys = keys;
    config.wal.retains = true;
    config
}

fn start() -> (Shard, DataKeys) {
    let keys = DataKeys::new([data_key(1)]);
    (Shard::new(with_keys(Some(keys.clone()))), keys)
}

fn files(disk: &MemoryDisk) -> Vec<Vec<u8>> {
    disk.file_ids().into_iter().map(|file| disk.content(file)).collect()
}

/// Destroys the retired keys, and checks that everything on the disk is still readable.
fn retire_and_verify(shard: &Shard, keys: &DataKeys) {
    keys.remove_below(shard.engine.key_rotation().oldest_key_id().unwrap());
    let runtime = TestRuntime::new(9);
    let disk = shard.disk.power_off();
    let inspection = inspect(disk.clone(), runtime.clone(), Some(keys.clone()), true, |_| ());
    assert_eq!(runtime.block_on(&disk, inspection).unwrap().faults, [""; 0]);
}

#[test]
fn no_file_contains_plaintext() {
    const SECRETS: [&str; 6] =
        ["the key", "the value", "the description", "the state", "the backlog", "the quarantine"];
    let leaked = |shard: Shard| {
        shard.run(shard.engine.create_partition(P1, G1, b"the description")).unwrap();
        shard
            .run(shard.engine.append_next(P1, put(1, "the key", &b"the value".repeat(1000))).unwrap())
            .unwrap();
        shard.engine.apply_to(P1, Slot(1));
        flush_and_commit(&shard.runtime, &shard.disk, &shard.engine, P1, b"the state");
        shard.run(shard.engine.append_next(P1, put(2, "k", b"the quarantine")).unwrap()).unwrap();
        let (runtime, disk, engine, found) =
            restarted_with(&shard.runtime, &shard.disk, shard.engine, shard.config);
        let backlog = vec![(put(1, "k", b"the backlog"), 7)];
        let spilled = runtime.block_on(&disk, engine.trees().spill(&backlog)).unwrap();
        assert_eq!(runtime.block_on(&disk, spilled.read()), Some(backlog));
        engine.quarantine(&found);
        flush_and_commit(&runtime, &disk, &engine, P1, b"");
        let bytes = files(&disk).concat();
        let text = String::from_utf8_lossy(&bytes);
        SECRETS.map(|secret| text.contains(secret))
    };
    assert_eq!(leaked(Shard::new(config())), [true; 6]);
    assert_eq!(leaked(start().0), [false; 6]);
}

/// The error of a start. Salvage and the offline readers must report the same, and all must change nothing.
fn rejection(shard: &Shard, keys: Option<DataKeys>) -> OpenError {
    let runtime = TestRuntime::new(2);
    let disk = shard.disk.power_off();
    let before = files(&disk);
    let error = open(&runtime, &disk, with_keys(keys.clone())).err().unwrap();
    let others = runtime.block_on(&disk, async {
        [
            TestEngine::salvage(disk.clone(), runtime.clone(), with_keys(keys.clone())).await.err(),
            inspect(disk.clone(), runtime.clone(), keys.clone(), true, |_| ()).await.err(),
            OfflineShard::open(disk.clone(), runtime.clone(), keys, &mut |_, _| ()).await.err(),
        ]
    });
    assert!(others.iter().all(|other| other.as_ref() == Some(&error)), "{error}: {others:?}");
    assert!(files(&disk) == before, "{error}");
    error
}

#[test]
fn a_wrong_or_missing_key_is_no_torn_tail_and_changes_nothing() {
    for has_checkpoint in [false, true] {
        let (shard, keys) = start();
        if has_checkpoint {
            shard.fill(P1, 4);
        }
        shard.put(P1, 0, 10);
        // Only the last frame, which nothing covers, has this key.
        keys.add(data_key(2));
        shard.put(P1, 1, 10);
        let wrong = |id| DataKey::new(id, &[9; 32]);
        for (given, expected) in [
            (vec![data_key(1)], KeyError::Missing { key_id: 2 }),
            (vec![data_key(2)], KeyError::Missing { key_id: 1 }),
            (vec![data_key(1), wrong(2)], KeyError::Wrong { key_id: 2 }),
            (vec![wrong(1), data_key(2)], KeyError::Wrong { key_id: 1 }),
        ] {
            let error = rejection(&shard, Some(DataKeys::new(given)));
            assert!(matches!(error, OpenError::Key { fault, .. } if fault == expected), "{error}");
        }
        assert_eq!(rejection(&shard, None), OpenError::Encrypted { file: FileId::Pages });
        assert_eq!(
            rejection(&Shard::new(config()), Some(keys)),
            OpenError::NotEncrypted { file: FileId::Pages }
        );
        assert_eq!(shard.restarted().items(P1), shard.items(P1));
    }
}

#[test]
fn a_page_without_its_key_is_not_repaired_as_damage() {
    let (shard, keys) = start();
    shard.fill(P1, 4);
    keys.add(data_key(2));
    keys.remove_below(2);
    let read = shard.run(shard.engine.reader().get(P1, b"00000"));
    assert!(matches!(read, Err(ReadError::Tree(TreeError::Page(PageError::Key { .. })))));
    shard.run(shard.engine.scrubber().scrub_once(u64::MAX, |_| ()));
    assert_eq!(
        (shard.engine.damage().damage(P1), shard.engine.scrubber().scrub_counts().bad_pages),
        (None, 1)
    );
}

#[test]
fn entries_pages_and_manifests_of_any_size_are_stored() {
    let (shard, _) = start();
    let plain = started_with(config()).2;
    let fits = |bytes: &usize| plain.admits(P1, [&put(1, "00000", &vec![0; *bytes])]).is_ok();
    let largest = (0..config().wal.frame_bytes_max).rfind(fits).unwrap();
    (3800..4100).step_by(7).chain([largest]).for_each(|bytes| shard.put(P1, bytes as u64, bytes));
    let expected = shard.items(P1);
    let state = vec![7; 4096];
    assert!(shard.restarted().items(P1) == expected);
    for id in (10..16).map(PartitionId) {
        shard.run(shard.engine.create_partition(id, G1, &[1; 15_000])).unwrap();
        shard.run(shard.engine.trees().checkpoint(id, b"")).unwrap();
    }
    flush_and_commit(&shard.runtime, &shard.disk, &shard.engine, P1, &state);
    let (runtime, disk, engine, found) =
        restarted_with(&shard.runtime, &shard.disk, shard.engine, shard.config);
    assert!(found.begun == Some(state) && items(&runtime, &disk, &engine, P1) == expected);
}

#[test]
fn an_idle_shard_retires_its_old_key_whenever_the_power_fails() {
    for seconds in 0..8 {
        let (shard, keys) = start();
        shard.fill(P1, 20);
        shard.put(P2, 0, 100);
        let expected = [P1, P2].map(|id| shard.items(id));
        shard.start_flushing();
        keys.add(data_key(2));
        shard.pass(seconds);
        retire_and_verify(&shard, &keys);
        let shard = shard.restarted();
        shard.start_flushing();
        shard.pass(8);
        retire_and_verify(&shard, &keys);
        assert_eq!(keys.ids(), [2], "restart after {seconds} s");
        assert!([P1, P2].map(|id| shard.restarted().items(id)) == expected);
        let counts = shard.engine.flush_counts();
        shard.pass(3);
        assert_eq!(shard.engine.flush_counts(), counts, "the work has ended");
    }
}

#[test]
fn cold_pages_are_rewritten_in_steps_and_only_once() {
    let (mut shard, keys) = start();
    shard.put(P1, 0, 1);
    let total = ROTATION_STEP_BYTES * 3 / 2;
    let image: Rc<[u8]> = vec![1; 65_000].into();
    let mut rows = (0..total / 65_536).map(|key| (Rc::from(key.to_be_bytes()), Rc::clone(&image)));
    shard.run(async {
        let content = shard.engine.trees().load_content(P1, async || rows.next()).await.unwrap();
        let prepared = shard.engine.trees().prepare(P1, content, b"").await.unwrap();
        prepared.install(shard.engine.end(P1), Default::default()).unwrap().until_durable().await.unwrap();
    });
    keys.add(data_key(2));
    for (seconds, expected, oldest) in [(1, ROTATION_STEP_BYTES, 1), (8, total - ROTATION_STEP_BYTES, 2)] {
        shard = shard.restarted();
        shard.start_flushing();
        shard.runtime.pass(&shard.disk, std::time::Duration::from_millis(seconds * 1000 + 900));
        let written = shard.engine.pages().write_counts().bytes;
        assert!((expected..expected + total / 50).contains(&written), "{written} bytes");
        assert_eq!(shard.engine.key_rotation().oldest_key_id(), Some(oldest));
    }
    retire_and_verify(&shard, &keys);
}

#[test]
fn snapshots_backlogs_and_the_archiver_each_keep_an_old_key() {
    let keys = DataKeys::new([data_key(1)]);
    let shard = Shard::new(EngineConfig { held_log_bytes: 512 * 1024, ..with_keys(Some(keys.clone())) });
    shard.fill(P1, 4);
    shard.start_flushing();
    let oldest_later = |is_archiving: bool| {
        for _ in 0..10 {
            shard.pass(1);
            if is_archiving {
                shard.engine.wal().hold_log(shard.engine.wal().next_frame());
            }
        }
        shard.engine.key_rotation().oldest_key_id().unwrap()
    };
    keys.add(data_key(2));
    assert_eq!([oldest_later(false), oldest_later(true)], [1, 2]);
    let snapshot = shard.engine.reader().pin(P1).unwrap();
    keys.add(data_key(3));
    assert_eq!(oldest_later(true), 2);
    drop(snapshot);
    assert_eq!(oldest_later(true), 3);
    let backlog = shard.run(shard.engine.trees().spill(&[(put(1, "k", b"v"), 0)])).unwrap();
    keys.add(data_key(4));
    assert_eq!(oldest_later(true), 3);
    drop(backlog);
    assert_eq!(oldest_later(true), 4);
}

#[test]
fn losing_the_segment_that_released_a_retired_key_is_damage() {
    let (shard, keys) = start();
    shard.fill(P1, 4);
    shard.start_flushing();
    keys.add(data_key(2));
    shard.pass(8);
    retire_and_verify(&shard, &keys);
    let runtime = TestRuntime::new(2);
    let disk = shard.disk.power_off();
    disk.set_content(
        shard.disk.history().last().unwrap().file,
        vec![0; shard.config.wal.segment_bytes as usize],
    );
    assert!(matches!(open(&runtime, &disk, shard.config.clone()), Err(OpenError::Corrupt { .. })));
    let salvage = TestEngine::salvage(disk.clone(), runtime.clone(), shard.config.clone());
    let (engine, _) = runtime.block_on(&disk, salvage).unwrap();
    assert!(keys.ids() == [2] && items(&runtime, &disk, &engine, P1) == shard.items(P1));
}
