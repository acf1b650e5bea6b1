//! Replicas with blind runs are compared range by range, and a divergent one is located and rebuilt.

use super::compare::compared;
use super::world::{ID, World, descriptor, item, seeds};
use crate::harness::SECOND;
use evenkeel_storage::{Limits, RunLimits};
use std::time::Duration;

/// Each takes a leaf, and one range covers 256 leaves.
const KEYS: u16 = 400;

fn key(number: u16) -> Vec<u8> {
    [&[11][..], &number.to_be_bytes()].concat()
}

fn write(world: &mut World, leader: usize, numbers: impl Iterator<Item = u16>, text: &str) {
    for number in numbers {
        let (partition, item) = (world.partition(leader), item(&text.repeat(3800)));
        world.run(5 * SECOND, async move { partition.put(&key(number), &item).await }).unwrap().unwrap();
    }
    world.pass(SECOND);
}

/// A group with a base of two ranges. Core 2 has exact sums, like a replica that has just folded its runs.
fn filled(seed: u64) -> (World, usize) {
    println!("seed={seed}");
    let mut world = World::tuned(seed, 1 << 20, None, |engine, core| {
        core.check_interval_ns = 20_000_000_000;
        let blind_items_min = if core.place == super::world::place(2) { u64::MAX } else { 0 };
        engine.memtable_bytes_max = 16 << 20;
        engine.pages.limits = Limits {
            runs: RunLimits { blind_items_min, step_bytes: 32 << 10, ..RunLimits::EAGER },
            ..Limits::SMALL
        };
    });
    world.schedule.instant_disks = true;
    let leader = world.leader();
    write(&mut world, leader, 0..KEYS, "a");
    assert_eq!(compared(&mut world, leader).failure, None);
    (world, leader)
}

fn has_blind_runs(world: &World) -> bool {
    let is_blind = |core| {
        world
            .engine(core)
            .trees()
            .last_consistency_point(ID)
            .is_some_and(|point| point.content_hash.is_none())
    };
    (0..3).any(is_blind)
}

fn tamper(world: &mut World, core: usize, number: u16) {
    let (_, items) = world.content(core);
    world.tamper(core, &key(number), &items[0].1);
}

#[test]
fn a_requested_comparison_covers_every_range_and_repairs_the_minority() {
    for seed in seeds(3) {
        let (mut world, leader) = filled(seed);
        write(&mut world, leader, (0..KEYS).step_by(40), "b");
        let found = compared(&mut world, leader);
        assert!(has_blind_runs(&world));
        assert_eq!((found.failure, found.differences, found.sums.len()), (None, Vec::new(), 3));

        let wrong = (leader + seed as usize) % 3;
        tamper(&mut world, wrong, KEYS - 1);
        let found = compared(&mut world, leader);
        assert_eq!((found.failure, found.copying), (None, vec![descriptor(wrong).member]));
        assert_eq!(found.differences.len(), if wrong == leader { 2 } else { 1 });
        for difference in &found.differences {
            let [range] = &difference.ranges[..] else { panic!("{difference:?}") };
            assert!(
                (key(KEYS - 3)..=key(KEYS - 1)).contains(&range.lower) && range.upper.is_none(),
                "{range:?}"
            );
        }
        assert!(world.until(20 * SECOND, |world| world.shard(wrong).repaired_count() == 1));
        world.settle(&[0, 1, 2]);
        let leader = world.leader();
        assert_eq!(compared(&mut world, leader).differences, []);
    }
}

#[test]
fn the_periodic_pass_finds_a_difference_in_any_range_and_keeps_no_pin() {
    for (seed, number) in [(1, 5), (2, KEYS - 5)] {
        let (mut world, leader) = filled(seed);
        let wrong = (leader + 1) % 3;
        tamper(&mut world, wrong, number);
        write(&mut world, leader, (0..KEYS).step_by(40), "b");
        assert!(world.until(25 * SECOND, |world| world.shard(leader).comparison_age() > Duration::ZERO));
        assert!(world.until(20 * SECOND, |world| world.shard(wrong).repaired_count() == 1));
        assert!(has_blind_runs(&world));
        assert_eq!(world.shard(leader).take_differences().len(), 1);
        assert!((0..3).all(|core| world.engine(core).trees().consistency_tree(ID).is_none()));
    }
}
