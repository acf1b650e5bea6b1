//! Tests of corruption detection, notification and repair.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{
    BLOCK_BYTES, FileId, Runtime,
    memory::{CERTAIN_PPM, Faults, MemoryDisk, TestRuntime},
};
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::{Damage, LogRead, OpenError, ReadError, tree::page::PAGE_MAGIC};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

const ITEMS: u64 = 60;

fn key(number: u64) -> String {
    format!("key {number:04}")
}

fn append(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine, slot: u64, value: u8) {
    let entry = put(slot, &key(slot % ITEMS), &[value; 300]);
    runtime.block_on(disk, engine.append_next(P1, entry).unwrap()).unwrap();
}

/// The disk of a closed engine, with a tree.
fn flushed() -> MemoryDisk {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=ITEMS {
        append(&runtime, &disk, &engine, slot, 1);
    }
    engine.apply_to(P1, Slot(ITEMS));
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    runtime.block_on(&disk, engine.close()).unwrap();
    disk
}

/// A partition with a tree in which every page is damaged.
fn corrupt() -> (TestRuntime, MemoryDisk, TestEngine) {
    let disk = flushed();
    let content = disk.content(FileId::Pages);
    for (at, _) in
        content.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| block[..4] == PAGE_MAGIC.to_le_bytes())
    {
        disk.rot(FileId::Pages, (at * BLOCK_BYTES) as u64 + 50, 1);
    }
    let runtime = TestRuntime::new(2);
    let (engine, _) = open(&runtime, &disk, config()).unwrap();
    (runtime, disk, engine)
}

#[test]
fn reads_flushes_and_scrubs_each_find_damage_and_report_it_once() {
    for way in ["read", "range", "merge", "scrub"] {
        let (runtime, disk, engine) = corrupt();
        assert_eq!(engine.damage().damage(P1), None, "it was not read yet");
        for _ in 0..2 {
            match way {
                "read" => {
                    assert!(runtime.block_on(&disk, engine.reader().get(P1, key(3).as_bytes())).is_err())
                }
                "range" => assert!(try_items(&runtime, &disk, &engine, P1).is_err()),
                "merge" => {
                    append(&runtime, &disk, &engine, engine.end(P1).slot.0 + 1, 2);
                    engine.apply_to(P1, engine.end(P1).slot);
                    assert!(runtime.block_on(&disk, engine.trees().checkpoint(P1, &[])).is_err());
                }
                _ => runtime.block_on(&disk, engine.scrubber().scrub_once(1 << 20, |_| ())),
            }
        }
        let damage = engine.damage().damage(P1);
        assert!(
            matches!(&damage, Some(Damage::Page(fault)) if fault.to_string().contains("corrupt")),
            "{way}"
        );
        assert_eq!(runtime.block_on(&disk, engine.damage().damaged()), Some(vec![P1]), "{way}");
        let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
        assert!(
            Box::pin(engine.damage().damaged()).as_mut().poll(context).is_pending(),
            "{way}: it is reported once"
        );
        engine.stop_checkpoints();
        assert_eq!(runtime.block_on(&disk, engine.damage().damaged()), None);
    }
}

#[test]
fn installing_a_snapshot_repairs_a_partition_and_its_log_continues() {
    for written_meanwhile in [0, 1, 20] {
        let (runtime, disk, engine) = corrupt();
        let pinned = engine.reader().pin(P1).unwrap();
        runtime.block_on(&disk, engine.scrubber().scrub_once(1 << 20, |_| ()));
        assert!(engine.scrubber().scrub_counts().bad_pages > 0);
        // The snapshot is at the locally applied slot; the log has more.
        let base = engine.position(P1, Slot(ITEMS)).unwrap();
        let end = ITEMS + written_meanwhile;
        for slot in ITEMS + 1..=end {
            append(&runtime, &disk, &engine, slot, 2);
        }
        let copy: BTreeMap<String, u8> = (0..ITEMS).map(|number| (key(number), 1)).collect();
        let mut copied = copy.iter().map(|(key, value)| (Rc::from(key.as_bytes()), Rc::from([*value; 300])));
        let prepared = runtime.block_on(&disk, async {
            let content = engine.trees().load_content(P1, async || copied.next()).await.unwrap();
            engine.trees().prepare(P1, content, b"state").await.unwrap()
        });
        let installed = prepared.install(base, Timestamp(0)).unwrap();
        runtime.block_on(&disk, installed.until_durable()).unwrap();
        drop(installed);
        assert_eq!((engine.damage().damage(P1), engine.scrubber().scrub_counts().bad_pages), (None, 0));
        assert!(runtime.block_on(&disk, pinned.items_from(&[], 1)).is_err());
        assert_eq!(
            engine.damage().damage(P1),
            None,
            "what is left of the damaged content says nothing of the new"
        );
        let expected: Items = (0..ITEMS)
            .map(|number| {
                let value = if (1..=written_meanwhile).contains(&number) { 2 } else { 1 };
                (key(number).into_bytes(), vec![value; 300])
            })
            .collect();
        engine.apply_to(P1, Slot(end));
        assert!(items(&runtime, &disk, &engine, P1) == expected);
        // It is flushed again and survives a restart.
        runtime.block_on(&disk, runtime.sleep(Duration::from_secs(1)));
        flush_and_commit(&runtime, &disk, &engine, P1, &[]);
        runtime.block_on(&disk, engine.close()).unwrap();
        let runtime = TestRuntime::new(3);
        let (engine, _) = open(&runtime, &disk, config()).unwrap();
        engine.apply_to(P1, Slot(end));
        assert!(items(&runtime, &disk, &engine, P1) == expected);
        runtime.block_on(&disk, engine.scrubber().scrub_once(1 << 20, |fault| panic!("{fault}")));
    }
}

#[test]
fn encrypted_pages_are_found_damaged_and_repaired() {
    encrypted(reads_flushes_and_scrubs_each_find_damage_and_report_it_once);
    encrypted(installing_a_snapshot_repairs_a_partition_and_its_log_continues);
}

#[test]
fn reads_that_succeed_again_clear_only_a_mark_that_they_have_caused() {
    // When the replica is found to differ: never, before the read fails, or after it.
    for differs_at in [None, Some(0), Some(1)] {
        let runtime = TestRuntime::new(2);
        let disk = flushed();
        let (engine, _) = open(&runtime, &disk, config()).unwrap();
        disk.set_faults(Faults { read_error_ppm: CERTAIN_PPM, ..Faults::default() });
        for step in 0..2 {
            if differs_at == Some(step) {
                engine.damage().mark_diverged(P1);
            }
            assert!(runtime.block_on(&disk, engine.reader().get(P1, key(3).as_bytes())).is_err());
        }
        assert!(!runtime.block_on(&disk, engine.scrubber().reread(P1)));
        assert_eq!(engine.damage().failed_read_count(P1), 1);
        disk.set_faults(Faults::default());
        assert_eq!(runtime.block_on(&disk, engine.scrubber().reread(P1)), differs_at.is_none());
        assert_eq!(engine.damage().damage(P1), differs_at.map(|_| Damage::Differs));
    }
}

#[test]
fn reads_that_the_kernel_refuses_are_no_damage_and_leave_no_gap() {
    let runtime = TestRuntime::new(2);
    let disk = flushed();
    let (engine, _) = open(&runtime, &disk, config()).unwrap();
    let first_frame = engine.wal().next_frame();
    for slot in ITEMS + 1..=ITEMS + 5 {
        append(&runtime, &disk, &engine, slot, 2);
    }
    engine.apply_to(P1, Slot(ITEMS + 5));
    disk.set_faults(Faults {
        read_error_ppm: CERTAIN_PPM,
        are_read_errors_transient: true,
        ..Faults::default()
    });

    let failed = runtime.block_on(&disk, engine.reader().get(P1, key(30).as_bytes())).err().unwrap();
    assert!(matches!(&failed, ReadError::Tree(error) if error.is_transient()), "{failed}");
    assert!(try_items(&runtime, &disk, &engine, P1).is_err());
    assert!(runtime.block_on(&disk, engine.trees().checkpoint(P1, &[])).is_err());
    runtime.block_on(&disk, engine.scrubber().scrub_once(1 << 20, |fault| panic!("{fault}")));
    assert_eq!(engine.damage().damage(P1), None);

    let timer = runtime.clone();
    let recovering = disk.clone();
    runtime.spawn(async move {
        timer.sleep(Duration::from_secs(1)).await;
        recovering.set_faults(Faults::default());
    });
    let read = runtime.block_on(&disk, engine.wal().read_log(first_frame, u64::MAX, |_, _| ()));
    assert!(matches!(read, LogRead::Upto(frame) if frame >= first_frame + 5), "{read:?}");
    flush_and_commit(&runtime, &disk, &engine, P1, &[]);
    assert_eq!(items(&runtime, &disk, &engine, P1).len() as u64, ITEMS);
}

#[test]
fn a_start_whose_reads_are_refused_fails_without_finding_corruption() {
    let runtime = TestRuntime::new(2);
    let disk = flushed();
    disk.set_faults(Faults {
        read_error_ppm: CERTAIN_PPM,
        are_read_errors_transient: true,
        ..Faults::default()
    });
    assert!(matches!(open(&runtime, &disk, config()), Err(OpenError::Disk(error)) if error.is_transient()));
}
