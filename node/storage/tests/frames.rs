//! How appends become frames: batching, writes in flight, and WAL idling, failure and shutdown.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{Runtime, memory::TestRuntime};
use evenkeel_model::Slot;
use evenkeel_storage::{Entry, PartitionError, Refused, WalFailed, wal::frame};
use std::{cell::Cell, rc::Rc, time::Duration};

/// Appends, and counts when the future resolves.
fn append_counted(runtime: &TestRuntime, engine: &TestEngine, slot: u64, bytes: usize, done: &Rc<Cell<u32>>) {
    let durable = engine.append_next(P1, put(slot, &format!("k{slot}"), &vec![7; bytes])).unwrap();
    let done = Rc::clone(done);
    runtime.spawn(async move {
        durable.await.unwrap();
        done.set(done.get() + 1);
    });
}

#[test]
fn all_that_is_appended_in_one_turn_shares_a_frame() {
    let (runtime, disk, engine) = started_with(config());
    disk.set_automatic(false);
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"")).unwrap();
    let done = Rc::new(Cell::new(0));
    let before = engine.statistics();
    for slot in 1..=20 {
        append_counted(&runtime, &engine, slot, 100, &done);
    }
    assert_eq!(disk.in_flight().len(), 0, "nothing leaves before the turn ends");
    runtime.run_ready();
    let after = engine.statistics();
    assert_eq!((after.frames - before.frames, after.records - before.records), (1, 20));
    assert_eq!(disk.in_flight().len(), 1);
    disk.complete_oldest();
    runtime.run_ready();
    assert_eq!(done.get(), 20);
}

#[test]
fn two_frames_are_in_flight_and_acknowledged_in_order() {
    let (runtime, disk, engine) = started_with(config());
    disk.set_automatic(false);
    let done = Rc::new(Cell::new(0));
    for slot in 1..=3 {
        append_counted(&runtime, &engine, slot, 100, &done);
        runtime.run_ready();
    }
    let inflight = disk.in_flight();
    assert_eq!(inflight.len(), 2, "the third waits");
    disk.complete(inflight[1]);
    runtime.run_ready();
    assert_eq!(done.get(), 0, "frame N+1 is durable before N");
    assert_eq!(disk.in_flight().len(), 1, "nothing leaves before N is durable");
    disk.complete(inflight[0]);
    runtime.run_ready();
    assert_eq!(done.get(), 2);
    assert_eq!(disk.in_flight().len(), 1);
    disk.complete_oldest();
    runtime.run_ready();
    assert_eq!(done.get(), 3);
    assert_eq!(engine.statistics().writes_in_flight, 0);
}

#[test]
fn a_log_set_to_one_write_in_flight_keeps_to_it() {
    let mut config = config();
    config.wal.writes_in_flight_max = 1;
    let (runtime, disk, engine) = started_with(config);
    disk.set_automatic(false);
    let done = Rc::new(Cell::new(0));
    for slot in 1..=3 {
        append_counted(&runtime, &engine, slot, 100, &done);
        runtime.run_ready();
        assert_eq!(disk.in_flight().len(), 1);
    }
    disk.complete_oldest();
    runtime.run_ready();
    assert_eq!((done.get(), disk.in_flight().len()), (1, 1));
    disk.complete_oldest();
    runtime.run_ready();
    assert_eq!(done.get(), 3, "the second frame took both");
}

#[test]
fn a_second_write_beside_a_batched_frame_needs_a_minimum_size() {
    let mut config = config();
    config.wal.gathered_bytes_min = 4000;
    let (runtime, disk, engine) = started_with(config);
    disk.set_automatic(false);
    let done = Rc::new(Cell::new(0));
    for slot in 1..=2 {
        append_counted(&runtime, &engine, slot, 100, &done);
    }
    for slot in 3..=5 {
        runtime.run_ready();
        assert_eq!(disk.in_flight().len(), 1, "the others gather");
        append_counted(&runtime, &engine, slot, 100, &done);
    }
    append_counted(&runtime, &engine, 6, 4000, &done);
    runtime.run_ready();
    assert_eq!(disk.in_flight().len(), 2);
    append_counted(&runtime, &engine, 7, 100, &done);
    for expected in [2, 6, 7] {
        disk.complete_oldest();
        runtime.run_ready();
        assert_eq!(done.get(), expected);
    }
}

#[test]
fn beyond_the_queue_appends_are_refused_as_busy_and_change_nothing() {
    let (runtime, disk, engine) = started_with(config());
    disk.set_automatic(false);
    let done = Rc::new(Cell::new(0));
    let mut slot = 1;
    let refused = loop {
        match engine.append_next(P1, put(slot, "k", &[1; 6000])) {
            Ok(durable) => {
                let done = Rc::clone(&done);
                runtime.spawn(async move {
                    durable.await.unwrap();
                    done.set(done.get() + 1);
                });
                runtime.run_ready();
                slot += 1;
            }
            Err(refused) => break refused,
        }
    };
    assert_eq!(refused, Refused::QueueFull);
    assert_eq!(slot - 1, 2 + 1 + 4, "two in flight, one being built, four queued");
    assert_eq!(engine.append_next(P1, put(slot, "k", &[1; 6000])).unwrap_err(), Refused::QueueFull);
    assert_eq!(engine.statistics().refused_busy, 2);
    disk.complete_oldest();
    runtime.run_ready();
    append_counted(&runtime, &engine, slot, 6000, &done);
    while disk.complete_oldest() {
        runtime.run_ready();
    }
    assert_eq!(u64::from(done.get()), slot);
}

#[test]
fn batched_entries_keep_the_queue_bounded() {
    let (runtime, disk, engine) = started_with(config());
    disk.set_automatic(false);
    let append = |entry: Entry| {
        let checksum = entry.checksum(P1, G1, engine.end(P1).checksum);
        drop(engine.append(P1, entry, checksum).unwrap());
    };
    // A frame holds two of them. After each pair there is space for one more.
    let entry = |slot| put(slot, "k", &[1; 3500]);
    append(entry(1));
    let mut slot = 2;
    let refused = loop {
        let pair = [entry(slot), entry(slot + 1)];
        if let Err(refused) = engine.admits(P1, &pair) {
            break refused;
        }
        pair.into_iter().for_each(append);
        slot += 2;
        assert!(slot < 100, "more and more frames wait");
    };
    assert_eq!((refused, engine.statistics().frames_queued), (Refused::QueueFull, 2 * 4 + 1));
    runtime.run_ready();
    while disk.complete_oldest() {
        runtime.run_ready();
    }
    assert_eq!(engine.admits(P1, &[entry(slot), entry(slot + 1)]), Ok(()));
}

#[test]
fn records_wait_for_a_segment_that_is_being_created() {
    let (runtime, disk, engine) = started_with(config());
    runtime.run_ready();
    disk.set_automatic(false);
    disk.hold_all();
    let mut slot = 0;
    while engine.statistics().frames_queued == 0 {
        slot += 1;
        assert!(slot < 100, "no file is missing");
        drop(engine.append_next(P1, put(slot, "k", &[1; 6000])).unwrap());
        runtime.run_ready();
        while let Some(&append) = disk.in_flight().first() {
            disk.complete(append);
            runtime.run_ready();
        }
    }
    // Time stands still, so the fill must not wait for a timer.
    let files = disk.file_ids().len();
    while disk.complete_oldest() {
        runtime.run_ready();
    }
    assert_eq!((disk.file_ids().len() > files, engine.statistics().frames_queued), (true, 0));
}

#[test]
fn a_failed_write_fails_all_pending_and_later_appends() {
    let (runtime, disk, engine) = started_with(config());
    disk.set_automatic(false);
    let waiting: Vec<_> =
        (1..=3).map(|slot| engine.append_next(P1, put(slot, "k", &[1; 6000])).unwrap()).collect();
    runtime.run_ready();
    disk.fail_writes();
    for durable in waiting {
        assert!(matches!(runtime.block_on(&disk, durable), Err(WalFailed::Disk(_))));
    }
    let later = engine.append_next(P1, put(99, "k", b"")).unwrap();
    assert!(matches!(runtime.block_on(&disk, later), Err(WalFailed::Disk(_))));
    let create = engine.create_partition(P2, G1, b"");
    assert!(matches!(runtime.block_on(&disk, create), Err(PartitionError::Log(WalFailed::Disk(_)))));
    assert!(matches!(runtime.block_on(&disk, engine.close()), Err(WalFailed::Disk(_))));
}

#[test]
fn after_close_and_after_the_last_handle_nothing_more_is_written_and_nothing_is_lost() {
    for close in [true, false] {
        let (runtime, disk, engine) = started_with(config());
        let durable = engine.append_next(P1, put(1, "k", b"v")).unwrap();
        if close {
            runtime.block_on(&disk, engine.close()).unwrap();
            let later = engine.append_next(P1, put(2, "k", b"w")).unwrap();
            assert_eq!(runtime.block_on(&disk, later), Err(WalFailed::Closed));
        }
        drop(engine);
        runtime.block_on(&disk, durable).unwrap();
        runtime.pass(&disk, Duration::from_secs(5));
        assert!(!runtime.next_timer(), "the log's task has ended");
        let disk = disk.cut_power(|_, _, _| false);
        let (_, recovery) = open(&TestRuntime::new(2), &disk, config()).unwrap();
        assert_eq!(recovery.entries, 1);
    }
}

#[test]
fn an_idle_log_covers_its_last_frame_and_then_takes_no_more_room() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.append_next(P1, put(1, "k", b"v")).unwrap()).unwrap();
    let before = engine.statistics();
    runtime.pass(&disk, Duration::from_millis(9));
    assert_eq!(engine.statistics().frames, before.frames);
    runtime.pass(&disk, Duration::from_millis(2));
    assert_eq!(engine.statistics().frames_empty, before.frames_empty + 1);
    let writes = disk.history().len();
    runtime.pass(&disk, Duration::from_secs(1000));
    let after = engine.statistics();
    assert_eq!(after.frames, before.frames + 1, "the empty frame is written again in its place");
    let seconds = disk.history().len() - writes;
    assert!((998..=1001).contains(&seconds), "one per second, not {seconds}");
    runtime.block_on(&disk, engine.append_next(P1, put(2, "k", b"w")).unwrap()).unwrap();
    runtime.pass(&disk, Duration::from_millis(12));
    assert_eq!(engine.statistics().frames, before.frames + 3);
    let (_, recovery) = open(&TestRuntime::new(2), &disk.cut_power(|_, _, _| false), config()).unwrap();
    assert_eq!((recovery.entries, recovery.torn_tail), (2, None));
}

#[test]
fn nothing_is_written_beside_the_empty_frame_that_is_written_again() {
    let (runtime, disk, engine) = started_with(config());
    runtime.pass(&disk, Duration::from_millis(50));
    disk.set_automatic(false);
    while disk.in_flight().is_empty() {
        assert!(runtime.next_timer());
        runtime.run_ready();
    }
    let history = disk.history();
    let [before, again] = &history[history.len() - 2..] else { panic!("two writes") };
    assert_eq!((before.offset, &before.bytes), (again.offset, &again.bytes));
    let done = Rc::new(Cell::new(0));
    append_counted(&runtime, &engine, 1, 10, &done);
    runtime.run_ready();
    assert_eq!(disk.in_flight().len(), 1, "the entry waits");
    disk.complete_oldest();
    runtime.run_ready();
    assert_eq!((disk.in_flight().len(), done.get()), (1, 0));
    disk.complete_oldest();
    runtime.run_ready();
    assert_eq!(done.get(), 1);
}

#[test]
fn what_follows_the_records_of_a_frame_is_zero_though_memory_is_used_again() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=12 {
        let bytes = if slot % 2 == 0 { 7000 } else { 5 };
        runtime.block_on(&disk, engine.append_next(P1, put(slot, "k", &vec![0xEE; bytes])).unwrap()).unwrap();
    }
    for append in disk.history() {
        let (header, _) = frame::open(&append.bytes).unwrap();
        let used = frame::FRAME_HEADER_BYTES + header.records_bytes as usize;
        assert!(append.bytes[used..].iter().all(|byte| *byte == 0), "frame {}", header.sequence);
    }
}

#[test]
fn an_entry_larger_than_a_frame_goes_in_one_of_its_own() {
    let (runtime, disk, engine) = started_with(config());
    let big = vec![9; 19 * 1024];
    for slot in 1..=6 {
        let image = if slot % 2 == 0 { &big[..] } else { b"small" };
        drop(engine.append_next(P1, put(slot, &format!("k{slot}"), image)).unwrap());
    }
    let refused = engine.append_next(P1, put(7, "k", &[0; 21 * 1024])).unwrap_err();
    assert!(matches!(refused, Refused::TooLarge { max: 20_480, .. }));
    runtime.block_on(&disk, engine.append_next(P1, put(7, "k7", b"last")).unwrap()).unwrap();
    let runtime = TestRuntime::new(2);
    let disk = disk.cut_power(|_, _, _| false);
    let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
    assert_eq!(recovery.entries, 7);
    engine.apply_to(P1, Slot(7));
    assert_eq!(items(&runtime, &disk, &engine, P1)[3].1, big);
}
