//! A shard's count of sorted runs.

use super::world::{World, item};
use crate::harness::SECOND;

/// Checks that a core's totals follow its only replica, and returns that replica's runs.
fn runs(world: &mut World, core: usize) -> u64 {
    world.pass(SECOND / 2);
    world.shard(core).poll_run_totals();
    let partition = world.partition(core);
    let runs = world.run(SECOND, async move { partition.run_count().await }).unwrap().unwrap() as u64;
    world.pass(SECOND / 100);
    assert_eq!(world.shard(core).poll_run_totals(), (runs, runs));
    runs
}

#[test]
fn the_totals_follow_flushes_and_survive_a_restart() {
    let mut world = World::tuned(1, 1 << 20, None, |engine, core| {
        (engine.memtable_bytes_max, core.check_interval_ns) = (64 << 10, 1 << 50);
        engine.pages.limits = evenkeel_storage::Limits::EAGER;
    });
    world.schedule.instant_disks = true;
    let (leader, mut counts) = (world.leader(), Vec::new());
    let follower = (leader + 1) % 3;
    for round in 0..12 {
        for key in 0..30 {
            let partition = world.partition(leader);
            let put = async move { partition.put(&[11, key, round], &item(&"x".repeat(1000))).await };
            world.run(SECOND, put).unwrap().unwrap();
        }
        counts.push(runs(&mut world, follower));
        world.restart(follower);
        counts.push(runs(&mut world, follower));
    }
    assert!(counts.iter().any(|&count| count > 1) && !counts.is_sorted(), "{counts:?}");
}
