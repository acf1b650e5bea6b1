//! Range reads over tombstones: they return full pages, yield, and trigger the flush that removes the tombstones.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_storage::{Operation, Page, RangeQuery};
use std::{future::poll_fn, pin::pin, rc::Rc, time::Duration};

/// A partition with numbered items, and a task that flushes it when that is due.
struct Queue {
    runtime: TestRuntime,
    disk: MemoryDisk,
    engine: TestEngine,
}

impl Queue {
    fn flushed(items: impl Iterator<Item = u32>) -> Queue {
        let mut config = config();
        config.wal.wal_bytes_max *= 8;
        let (runtime, disk, engine) = started_with(config);
        let owner = engine.clone();
        runtime.spawn(async move {
            while let Some(due) = owner.schedule().checkpoints_due().await {
                for id in due {
                    owner.trees().checkpoint(id, &[]).await.unwrap();
                }
                owner.committer().commit_checkpoint().await.unwrap();
            }
        });
        let queue = Queue { runtime, disk, engine };
        queue.write(items.map(|number| Operation::Put { key: key(number), image: Rc::from([0; 8]) }));
        queue.run(queue.engine.trees().checkpoint(P1, &[])).0.unwrap();
        queue
    }

    fn write(&self, operations: impl Iterator<Item = Operation>) {
        for operations in operations.collect::<Vec<_>>().chunks(200) {
            let slot = self.engine.end(P1).slot.next();
            self.run(self.engine.append_next(P1, entry(slot.0, operations.to_vec())).unwrap()).0.unwrap();
            self.engine.apply_to(P1, slot);
        }
    }

    fn delete(&self, items: impl Iterator<Item = u32>) {
        self.write(items.map(|number| Operation::Delete { key: key(number) }));
    }

    /// The result of a future, and how often it was polled.
    fn run<T>(&self, future: impl Future<Output = T>) -> (T, u32) {
        let mut future = pin!(future);
        let mut polls = 0;
        let counted = poll_fn(|context| {
            polls += 1;
            future.as_mut().poll(context)
        });
        (self.runtime.block_on(&self.disk, counted), polls)
    }

    fn read(&self, reverse: bool, items_max: usize) -> (Vec<u32>, u32) {
        let query = RangeQuery { lower: Vec::new(), upper: None, reverse, items_max, bytes_max: usize::MAX };
        let (page, polls) = self.run(self.engine.reader().range(P1, query));
        (numbers(&page.unwrap()), polls)
    }

    /// Flushes since the initial one, after a millisecond has passed.
    fn flushes(&self) -> u64 {
        self.runtime.pass(&self.disk, Duration::from_millis(1));
        self.engine.flush_counts().flushes - 1
    }
}

fn key(number: u32) -> Rc<[u8]> {
    Rc::from(number.to_be_bytes())
}

fn numbers(page: &Page) -> Vec<u32> {
    page.items.iter().map(|(key, _)| u32::from_be_bytes(key[..].try_into().unwrap())).collect()
}

#[test]
fn one_long_skip_triggers_the_flush_that_removes_the_tombstones() {
    // In the last case the read skips only to find out whether more items follow.
    for (reverse, deleted, first) in [(false, 0..39_998, 39_998), (true, 2..40_000, 1), (false, 1..40_000, 0)]
    {
        let queue = Queue::flushed(0..40_000);
        queue.delete(deleted);
        assert_eq!(queue.flushes(), 0);
        assert_eq!(queue.read(reverse, 1).0, [first]);
        assert_eq!(queue.flushes(), 1);
        let (found, polls) = queue.read(reverse, 1);
        assert!(found == [first] && polls < 5, "{found:?} after {polls} polls");
    }
}

#[test]
fn reads_yield_between_tombstones_and_return_each_item_once() {
    // With a step of 1,000 all tombstones lie over one leaf.
    for step in [1, 1000] {
        let queue = Queue::flushed((0..6000).step_by(step));
        queue.delete((0..6000).filter(|number| number % 1000 != 0));
        let pinned = queue.engine.reader().pin(P1).unwrap();
        let (snapshot, polls) = queue.run(pinned.items_from(&[], usize::MAX));
        let mut backward = queue.read(true, 10);
        backward.0.reverse();
        for (found, polls) in [queue.read(false, 10), backward, (numbers(&snapshot.unwrap()), polls)] {
            assert_eq!(found, [0, 1000, 2000, 3000, 4000, 5000]);
            assert!(polls > 20, "{polls} polls");
        }
    }
}

#[test]
fn a_busy_queue_is_flushed_at_most_twice_per_second() {
    let queue = Queue::flushed(0..6001);
    let start_ns = queue.runtime.now_ns();
    for head in (40..=6000).step_by(40) {
        queue.delete(head - 40..head);
        assert_eq!(queue.read(false, 1).0, [head]);
        queue.runtime.pass(&queue.disk, Duration::from_millis(6));
    }
    assert!(queue.runtime.now_ns() - start_ns < 1_000_000_000);
    assert_eq!(queue.flushes(), 2);
}

#[test]
fn scattered_tombstones_trigger_no_flush() {
    let queue = Queue::flushed(0..3000);
    queue.delete((0..3000).step_by(3));
    for _ in 0..40 {
        assert_eq!(queue.read(false, usize::MAX).0.len(), 2000);
    }
    assert_eq!(queue.flushes(), 0);
}
