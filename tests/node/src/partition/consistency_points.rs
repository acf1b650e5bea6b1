//! All members' flushes end at consistency points.

use crate::partition::world::*;
use evenkeel_storage::ConsistencyPoint;

/// The consistency point of all members' last flushes, if it is the same.
pub fn common_point(world: &World) -> Option<ConsistencyPoint> {
    let marks = [0, 1, 2].map(|core| world.partition(core).report().point);
    let first =
        marks[0].filter(|first| marks.iter().all(|mark| mark.is_some_and(|mark| mark.slot == first.slot)))?;
    assert!(marks.iter().all(|mark| *mark == Some(first)), "the same slot, and other content: {marks:?}");
    Some(first)
}

#[test]
fn all_members_flush_equal_content_at_the_same_points() {
    for seed in 0..10 {
        let mut world = World::new(seed, 16 << 10);
        let leader = world.leader();
        for key in 10..20 {
            put(&mut world, leader, key, "a").unwrap().unwrap();
        }
        assert!(world.until(3 * MARK_INTERVAL, |world| common_point(world).is_some()));
        let first = common_point(&world).unwrap();
        world.settle(&[0, 1, 2]);
        let quiet = world.partition(leader).applied();
        world.pass(3 * MARK_INTERVAL);
        assert_eq!(world.partition(leader).applied(), quiet, "without writes there is nothing to mark");

        // A stalled member flushes at the consistency point once it catches up.
        let behind = (leader + 1) % 3;
        world.cut_off(behind, true);
        put(&mut world, leader, 15, "b").unwrap().unwrap();
        world.pass(2 * MARK_INTERVAL);
        assert_eq!(world.partition(behind).report().point, Some(first));
        world.cut_off(behind, false);
        let later = |world: &World| common_point(world).is_some_and(|mark| mark.slot > first.slot);
        assert!(world.until(3 * MARK_INTERVAL, later), "{}", world.describe(behind));
        let second = common_point(&world).unwrap();
        assert_ne!(second.content_hash, first.content_hash);

        // Recovery skips unflushed consistency points, and the log continues.
        put(&mut world, leader, 16, "c").unwrap().unwrap();
        world.restart(behind);
        let leader = world.leader();
        put(&mut world, leader, 17, "d").unwrap().unwrap();
        let later = |world: &World| common_point(world).is_some_and(|mark| mark.slot > second.slot);
        assert!(world.until(4 * MARK_INTERVAL, later), "{}", world.describe(behind));
    }
}
