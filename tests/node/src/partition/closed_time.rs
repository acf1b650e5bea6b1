//! Closed times for the archive, and snapshots with their log positions.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::compact::Item;
use evenkeel_partition::WriteError;
use evenkeel_partition::mutants::SECOND_LEFT_OPEN;
use evenkeel_storage::Position;

const SECOND_NS: u64 = 1_000_000_000;

fn close(world: &mut World, core: usize, time: Timestamp) -> Result<Position, WriteError> {
    let partition = world.partition(core);
    world.run(5 * SECOND, async move { partition.close_time(time).await }).expect("it is answered")
}

fn now(world: &World) -> Timestamp {
    Timestamp(world.runtime.wall_ns())
}

/// Closes the current time, then elects a member with a slow clock. Returns whether its writes get later timestamps.
fn stays_closed(seed: u64, mutants: &'static [Mutant]) -> bool {
    let mut world = World::new(seed, 1 << 20);
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    put(&mut world, leader, 11, "early").unwrap().unwrap();
    let time = now(&world);
    let closed = close(&mut world, leader, time).unwrap();
    world.runtime.jump_wall(-60 * SECOND_NS as i64);
    world.crash(leader);
    let next = world.leader();
    put(&mut world, next, 12, "late").unwrap().unwrap();
    let partition = world.partition(next);
    let late = world.run(SECOND, async move { partition.get(&[12]).await }).unwrap().unwrap().unwrap();
    let header = Item::check(&late).unwrap().header();
    assert!(header.slot > closed.slot);
    header.timestamp > time
}

#[test]
fn a_second_that_is_closed_stays_closed() {
    for seed in seeds(5) {
        assert!(stays_closed(seed, &[]));
        assert!(!stays_closed(seed, &[SECOND_LEFT_OPEN]), "the clock was not slow");
    }
}

#[test]
fn a_time_is_closed_once_and_only_by_the_leader() {
    let (mut world, leader) = World::with_leader(1);
    let time = now(&world);
    let first = close(&mut world, leader, time).unwrap();
    assert_eq!(first.slot, world.partition(leader).applied());
    assert_eq!(close(&mut world, leader, time).unwrap(), first, "nothing more has to be written");
    let refused = close(&mut world, (leader + 1) % 3, time);
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
    let soon = Timestamp(now(&world).0 + SECOND_NS);
    assert_eq!(
        close(&mut world, leader, soon).unwrap().slot,
        first.slot.next(),
        "clocks differ by that much"
    );
    let future = Timestamp(soon.0 + 3600 * SECOND_NS);
    close(&mut world, leader, future).unwrap();
    assert!(world.partition(leader).last_timestamp() > future);
    world.settle(&[0, 1, 2]);
}

#[test]
fn content_is_exported_as_of_its_slot() {
    let (mut world, leader) = World::with_leader(2);
    put(&mut world, leader, 11, "first").unwrap().unwrap();
    let (pinned, at, time) = world.partition(leader).content().unwrap();
    assert_eq!((pinned.slot(), at.slot), (at.slot, world.partition(leader).applied()));
    assert_eq!(time, world.partition(leader).report().timestamp);
    put(&mut world, leader, 11, "second").unwrap().unwrap();
    let page = world.run(SECOND, async move { pinned.items_from(&[], 1 << 20).await }).unwrap().unwrap();
    let items: Vec<String> = page.items.iter().map(|(_, image)| text(image)).collect();
    assert_eq!(items, ["first"]);
}
