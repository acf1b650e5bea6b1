//! Silently diverged replicas are detected and rebuilt.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_partition::Comparison;
use evenkeel_storage::{DataKey, DataKeys};

const KEYS: u8 = 200;

fn key(number: u8) -> [u8; 2] {
    [11 + number % 8, number]
}

fn write(world: &mut World, core: usize, number: u8, value: &str) {
    let (partition, item) = (world.partition(core), item(&format!("{value} {}", "x".repeat(300))));
    world.run(5 * SECOND, async move { partition.put(&key(number), &item).await }).unwrap().unwrap();
}

fn filled(seed: u64) -> (World, usize) {
    let (mut world, leader) = World::with_leader(seed);
    (0..KEYS).for_each(|number| write(&mut world, leader, number, "first"));
    world.settle(&[0, 1, 2]);
    (world, leader)
}

fn tamper(world: &mut World, core: usize, number: u8) {
    let (_, items) = world.content(core);
    let wrong = items.iter().find(|item| item.0 == key(number + 1)).unwrap().1.clone();
    world.tamper(core, &key(number), &wrong);
}

pub fn compared(world: &mut World, leader: usize) -> Comparison {
    let number = begin_comparison(world, leader);
    let is_over = |world: &World| world.partition(leader).scrub().comparison().is_over;
    assert!(world.until(60 * SECOND, is_over), "{:?}", world.partition(leader).scrub().comparison());
    let comparison = world.partition(leader).scrub().comparison();
    assert_eq!(comparison.number, number);
    comparison
}

#[test]
fn identical_replicas_compare_equal() {
    let (mut world, leader) = filled(1);
    let found = compared(&mut world, leader);
    assert_eq!((found.sums.len(), found.member_count, found.failure), (3, 3, None));
    assert!(found.sums.windows(2).all(|pair| pair[0].1 == pair[1].1));
    assert_eq!((found.differences, found.copying), (Vec::new(), Vec::new()));
    let follower = (leader + 1) % 3;
    assert_eq!(world.partition(follower).scrub().compare(), None, "only who leads compares");
}

#[test]
fn a_divergent_replica_is_found_with_its_range_and_rebuilt() {
    for seed in seeds(9) {
        let (mut world, leader) = filled(seed);
        // The leader itself in every third seed.
        let wrong = (leader + (seed % 3) as usize) % 3;
        tamper(&mut world, wrong, 77);
        let found = compared(&mut world, leader);
        assert_eq!((found.failure.as_deref(), &found.copying[..]), (None, &[descriptor(wrong).member][..]));
        for difference in &found.differences {
            let holds = |range: &evenkeel_storage::tree::compare::KeyRange| {
                key(77)[..] >= range.lower[..]
                    && range.upper.as_ref().is_none_or(|upper| key(77)[..] < upper[..])
            };
            assert!(difference.ranges.len() == 1 && holds(&difference.ranges[0]), "{difference:?}");
        }
        assert_eq!(found.differences.len(), if wrong == leader { 2 } else { 1 });
        let is_repaired = |world: &World| world.shard(wrong).repaired_count() == 1;
        assert!(world.until(20 * SECOND, is_repaired), "{}", world.describe(wrong));
        world.settle(&[0, 1, 2]);
        let leader = world.leader();
        assert_eq!(compared(&mut world, leader).differences, []);
    }
}

#[test]
fn replicas_with_different_keys_or_none_compare_their_pages() {
    let mut world = World::tuned(1, 1 << 20, None, |engine, _| {
        let node = engine.node.0 as u8;
        engine.wal.keys = (node != 1).then(|| DataKeys::new([DataKey::new(1, &[node; 32])]));
    });
    let leader = world.leader();
    (0..KEYS).for_each(|number| write(&mut world, leader, number, "first"));
    world.settle(&[0, 1, 2]);
    tamper(&mut world, leader, 77);
    let found = compared(&mut world, leader);
    let ranges: Vec<_> = found.differences.iter().map(|difference| difference.ranges.len()).collect();
    assert_eq!((found.failure, ranges), (None, vec![1, 1]));
}

#[test]
fn divergence_is_detected_at_the_next_consistency_point() {
    for seed in seeds(3) {
        let (mut world, leader) = filled(seed);
        let wrong = (leader + 1) % 3;
        tamper(&mut world, wrong, 5);
        write(&mut world, leader, 9, "second");
        let is_repaired = |world: &World| world.shard(wrong).repaired_count() == 1;
        assert!(world.until(30 * SECOND, is_repaired), "{:?}", world.partition(leader).scrub().comparison());
        let reported = world.shard(leader).take_differences();
        assert_eq!(reported.len(), 1, "{reported:?}");
        assert_eq!(world.shard(leader).comparison_counts().1, 1);
        world.settle(&[0, 1, 2]);
    }
}
