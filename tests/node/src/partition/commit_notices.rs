//! How soon writes become visible on followers, and at what cost.

use crate::harness::SECOND;
use crate::partition::world::{MARK_INTERVAL, TestPartition, World, item, seeds};
use std::rc::Rc;
use std::time::Duration;

/// How long after its acknowledgement a write may be missing on a follower.
const VISIBLE_WITHIN: Duration = Duration::from_millis(50);

/// A group that has been idle for a while, and the core that leads it.
fn idle_world(seed: u64) -> (World, usize) {
    let mut world = World::new(seed, 1 << 20);
    world.schedule.instant_disks = true;
    let leader = world.leader();
    world.pass(SECOND);
    (world, leader)
}

async fn write(partition: Rc<TestPartition>, count: u8) {
    for key in 0..count {
        partition.put(&[11, key], &item("a")).await.unwrap();
    }
}

#[test]
fn an_acknowledged_write_is_soon_on_all_members_and_an_idle_group_says_nothing() {
    for seed in seeds(20) {
        println!("seed={seed}");
        let (mut world, leader) = idle_world(seed);
        let partition = world.partition(leader);
        let (sent, applied) = (world.network.notices.get(), partition.applied().0);
        world.run(5 * SECOND, write(partition.clone(), 1)).unwrap();
        let written = partition.applied();
        let is_shown = |world: &World| (0..3).all(|core| world.partition(core).applied() >= written);
        assert!(world.until(VISIBLE_WITHIN, is_shown), "{}", world.describe((leader + 1) % 3));

        // A consistency point follows later, which is an entry too.
        world.pass(3 * MARK_INTERVAL);
        let entries = partition.applied().0 - applied;
        let notices = world.network.notices.get() - sent;
        assert_eq!(notices, 2 * entries, "each follower is told once of an entry that stands alone");
        world.pass(3 * MARK_INTERVAL);
        assert_eq!(world.network.notices.get() - sent, notices);
    }
}

#[test]
fn consecutive_writes_piggyback_commit_notices() {
    let (mut world, leader) = idle_world(3);
    let sent = world.network.notices.get();
    world.run(30 * SECOND, write(world.partition(leader), 250)).unwrap();
    world.pass(VISIBLE_WITHIN);
    let notices = world.network.notices.get() - sent;
    assert!(
        (2..=4).contains(&notices),
        "{notices} notices: the last write, and perhaps a mark, need two each"
    );
}
