//! Cores with many groups and a per-message cost, where too many concurrent requests all time out.

use crate::partition::world::{World, descriptor, seeds};
use evenkeel_model::PartitionId;
use std::time::Duration;

const GROUPS: u64 = 1500;
/// About the time that a busy core takes for a message in an unoptimised build.
const WORK: Duration = Duration::from_micros(100);
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// Waits until all groups have leaders. Returns the elapsed time, or `None` on timeout.
fn until_led(world: &mut World) -> Option<Duration> {
    let looks = (1..100).find(|_| {
        world.pass(POLL_PERIOD);
        let up = (0..3).filter(|&core| world.is_up(core));
        up.map(|core| world.shard(core).leader_count() as u64).sum::<u64>() == GROUPS + 1
    });
    looks.map(|looks| looks * POLL_PERIOD)
}

#[test]
fn many_groups_find_their_leaders_after_a_start_and_after_a_failure() {
    for seed in seeds(1) {
        let mut world = World::new(seed, 1 << 20);
        world.schedule.instant_disks = true;
        for core in 0..3 {
            (100..100 + GROUPS)
                .for_each(|id| world.create_of(PartitionId(id), core, descriptor(core).into()));
        }
        world.network.work.set(WORK);
        (0..3).for_each(|core| world.crash(core));
        (0..3).for_each(|core| world.start(core));
        let started = until_led(&mut world);
        println!("after a start: {started:?}");
        assert!(started.is_some_and(|time| time < Duration::from_secs(4)), "{started:?}");
        let leader = (0..3).max_by_key(|&core| world.shard(core).leader_count()).unwrap();
        world.crash(leader);
        let failed_over = until_led(&mut world);
        println!("after a failure: {failed_over:?}");
        assert!(failed_over.is_some_and(|time| time < Duration::from_secs(4)), "{failed_over:?}");
    }
}
