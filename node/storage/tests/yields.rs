//! Background work does little between two yields, and stays correct whatever runs in between.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    Runtime,
    memory::{MemoryDisk, TestRuntime},
    runtime::yield_now,
};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_storage::{Operation, space::PageKind};
use std::{cell::Cell, rc::Rc};

/// Runs `task`, and returns the largest change of `progress` within one pass over the ready tasks.
fn largest_step(
    (runtime, disk): (&TestRuntime, &MemoryDisk),
    progress: impl Fn() -> u64 + 'static,
    task: impl Future<Output = ()> + 'static,
) -> u64 {
    let largest = Rc::new(Cell::new(0));
    let is_done = Rc::new(Cell::new(false));
    let result = Rc::clone(&largest);
    let done = Rc::clone(&is_done);
    let disk = disk.clone();
    runtime.spawn(async move {
        while !is_done.get() {
            let before = progress();
            disk.complete_oldest();
            yield_now().await;
            largest.set(largest.get().max(progress().abs_diff(before)));
        }
    });
    runtime.spawn(async move {
        task.await;
        done.set(true);
    });
    runtime.run_ready();
    result.get()
}

/// An engine whose memtable has 4,000 items that share one image.
fn filled() -> (TestRuntime, MemoryDisk, TestEngine, Rc<[u8]>) {
    let (runtime, disk, engine) = started_with(config());
    let image = Rc::<[u8]>::from([7; 100]);
    for slot in 1..=100 {
        let put = |index| Operation::Put { key: Rc::from([b'k', slot, index]), image: Rc::clone(&image) };
        let entry = entry(slot.into(), (0..40).map(put).collect());
        runtime.block_on(&disk, engine.append_next(P1, entry).unwrap()).unwrap();
        engine.apply_to(P1, Slot(slot.into()));
    }
    (runtime, disk, engine, image)
}

#[test]
fn a_flush_writes_few_pages_between_yields() {
    let (runtime, disk, engine, _) = filled();
    let pages = engine.pages().clone();
    let flush = engine.trees().checkpoint(P1, b"");
    let step =
        largest_step((&runtime, &disk), move || pages.write_counts().pages, async { flush.await.unwrap() });
    // A test slice has four steps of two leaves. The last also writes the pages that the builder has held back.
    assert!(step <= 12 && engine.pages().write_counts().pages > 100, "{step}");
}

#[test]
fn a_memtable_is_freed_in_steps_whoever_owns_it_last() {
    for is_pinned in [false, true] {
        let (runtime, disk, engine, image) = filled();
        let snapshot = is_pinned.then(|| engine.reader().pin(P1).unwrap());
        let items = Rc::downgrade(&image);
        let step = largest_step((&runtime, &disk), move || items.strong_count() as u64, async move {
            engine.drop_partition(P1, G1).await.unwrap();
            drop(snapshot);
            while Rc::strong_count(&image) > 1 {
                yield_now().await;
            }
        });
        assert!(step <= 300, "{step}");
    }
}

#[test]
fn a_commit_handles_a_fragmented_free_map_in_steps_while_the_file_grows() {
    const RUNS: u64 = 1000;
    let (runtime, disk, engine) = empty_engine(config());
    let pages = engine.pages().clone();
    let mut finished = runtime.block_on(&disk, async {
        let mut batch = pages.batch();
        for index in 0..2 * RUNS {
            let page = batch.write(&[1; 4096], PageKind::Leaf).await.unwrap();
            if index % 2 == 0 {
                batch.release(page.extent);
            }
        }
        vec![batch.finish().await.unwrap()]
    });
    let mut uncommitted = pages.batch();
    runtime.spawn(async move {
        for _ in 0..20 {
            uncommitted.write(&[2; 40 * 4096], PageKind::Leaf).await.unwrap();
        }
    });
    let observed = pages.clone();
    let released = move || observed.used().pending_blocks + observed.used().pinned_blocks;
    let most_released = Cell::new(0);
    let progress = move || {
        most_released.update(|most| released().max(most));
        most_released.get()
    };
    let step = largest_step((&runtime, &disk), progress, async move {
        pages.commit_checkpoint(&Default::default(), &mut finished).await.unwrap();
    });
    assert!((1..=130).contains(&step), "{step}");
    let (engine, _) = open(&TestRuntime::new(2), &disk.cut_power(|_, _, _| false), config()).unwrap();
    assert_eq!(engine.pages().used().used_blocks, RUNS + engine.pages().manifest_blocks());
}

#[test]
fn a_partition_may_be_dropped_at_any_yield_of_a_commit() {
    for yields in 0..16 {
        let (runtime, disk, engine) = empty_engine(config());
        for id in (1..=12).map(PartitionId) {
            runtime.block_on(&disk, engine.create_partition(id, G1, b"")).unwrap();
            runtime.block_on(&disk, engine.trees().checkpoint(id, b"state")).unwrap();
        }
        let dropper = engine.clone();
        runtime.spawn(async move {
            for _ in 0..yields {
                yield_now().await;
            }
            dropper.drop_partition(PartitionId(1), G1).await.unwrap();
        });
        runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
        let runtime = TestRuntime::new(2);
        let disk = disk.cut_power(|_, _, _| false);
        let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
        runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
        let state_blocks = engine.pages().used().used_blocks - engine.pages().manifest_blocks();
        assert_eq!((recovery.partitions.len(), state_blocks), (11, 11), "after {yields} yields");
    }
}

#[test]
fn a_scrub_sleeps_at_most_16_times_per_second() {
    let (runtime, disk, engine, _) = filled();
    flush_and_commit(&runtime, &disk, &engine, P1, b"");
    let last_ns = Cell::new(runtime.now_ns());
    let sleeps = Cell::new(0);
    // The rate is read after each page, and only sleeps take time.
    let rate = || {
        sleeps.update(|sleeps| sleeps + u32::from(last_ns.replace(runtime.now_ns()) != runtime.now_ns()));
        256 * 1024
    };
    let scrub = engine.scrubber().scrub(rate, |fault| panic!("{fault}"));
    runtime.block_on(&disk, runtime.within(std::time::Duration::from_secs(1), scrub));
    assert!((8..=16).contains(&sleeps.get()) && engine.scrubber().scrub_counts().pages >= 60, "{sleeps:?}");
}
