//! How often a write allocates, over all members of its group.

use crate::partition::world::{World, item};
use evenkeel_host::memory::allocations;
use evenkeel_partition::{Change, Outcome, RequestToken, WriteOptions};
use std::task::{Context, Poll, Waker};

/// For its key and its item, which the log, memtable and messages share.
const PER_PUT: f64 = 2.0;

/// Overwrites `count` items in one event loop turn and waits until all members have applied them. Returns their
/// allocation count. `written` counts the session's puts.
fn put(world: &mut World, leader: usize, count: usize, written: &mut u64) -> u64 {
    let partition = world.partition(leader);
    let items: Vec<([u8; 2], Vec<u8>)> =
        (0..count).map(|at| ([11, at as u8], item(&"x".repeat(1024)))).collect();
    let lowest = *written + 1;
    let mut puts: Vec<_> = items
        .iter()
        .map(|(key, item)| {
            *written += 1;
            let token = RequestToken { session: 7, sequence: *written, lowest };
            let options = WriteOptions { token: Some(token), ..WriteOptions::default() };
            Box::pin(partition.write(key, Change::Put(item), options))
        })
        .collect();
    let mut context = Context::from_waker(Waker::noop());

    let before = allocations();
    assert!(puts.iter_mut().all(|put| put.as_mut().poll(&mut context).is_pending()));
    let mut allocated = allocations() - before;
    let last = partition.report().end;
    while (0..3).any(|core| world.partition(core).applied() < last) {
        let before = allocations();
        world.runtime.run_ready();
        allocated += allocations() - before;
        world.turn();
    }
    let before = allocations();
    let is_written = |poll| matches!(poll, Poll::Ready(Ok(Outcome::Written(_))));
    assert!(puts.iter_mut().all(|put| is_written(put.as_mut().poll(&mut context))));
    allocated + allocations() - before
}

#[test]
fn a_put_allocates_for_its_key_and_its_item_and_for_nothing_else() {
    const FEW: usize = 50;
    const MANY: usize = 250;
    let mut world = World::new(1, 64 << 10);
    world.schedule.instant_disks = true;
    let (leader, mut written) = (world.leader(), 0);
    for _ in 0..10 {
        // Every list grows to its usual length.
        put(&mut world, leader, MANY, &mut written);
    }
    let (mut few, mut many) = (u64::MAX, u64::MAX);
    for _ in 0..9 {
        few = few.min(put(&mut world, leader, FEW, &mut written));
        many = many.min(put(&mut world, leader, MANY, &mut written));
    }
    // Per-turn allocations, and those of the test disks and executor, cancel out.
    let per_put = (many as f64 - few as f64) / (MANY - FEW) as f64;
    assert!(per_put < PER_PUT + 0.5, "{per_put} allocations for each put, not {PER_PUT}");
}
