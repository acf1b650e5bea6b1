//! Returning members catch up from the log or a snapshot.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::Runtime;
use std::cell::Cell;
use std::rc::Rc;

#[test]
fn a_follower_catches_up_by_the_log_or_by_a_snapshot() {
    for (tail_bytes_max, by_snapshot) in [(1 << 20, false), (0, true)] {
        for faults in [0, 20] {
            let mut world = World::new(3, tail_bytes_max);
            let leader = world.leader();
            let behind = (leader + 1) % 3;
            put(&mut world, leader, 11, "before").unwrap().unwrap();
            world.settle(&[0, 1, 2]);
            world.crash(behind);
            for count in 0..300u32 {
                let key = 11 + (count % 8) as u8;
                put(&mut world, leader, key, &format!("{count} {}", "x".repeat(2000))).unwrap().unwrap();
            }
            world.start(behind);
            world.network.faults.set(faults);
            world.settle(&[0, 1, 2]);
            assert_eq!(world.network.snapshots.get() > 0, by_snapshot);
            // The snapshot survives a restart.
            world.heal();
            world.restart(behind);
            world.settle(&[0, 1, 2]);
            put(&mut world, leader, 11, "after").unwrap().unwrap();
            world.settle(&[0, 1, 2]);
        }
    }
}

/// Writes without a pause until `over` says so.
async fn keep_writing(partition: Rc<TestPartition>, over: Rc<Cell<bool>>) {
    let item = item(&"x".repeat(1000));
    for count in 0u32.. {
        if over.get() {
            return;
        }
        partition.put(&[12, count as u8], &item).await.unwrap();
    }
}

#[test]
fn a_member_returning_under_load_takes_at_most_one_snapshot_without_disruption() {
    for seed in seeds(6) {
        let mut world = World::new(seed, 16 << 10);
        let leader = world.leader();
        let behind = (leader + 1) % 3;
        world.settle(&[0, 1, 2]);
        world.crash(behind);
        for count in 0..400u32 {
            let key = [11, count as u8, (count >> 8) as u8];
            let (partition, item) = (world.partition(leader), item(&"x".repeat(3000)));
            let put = async move { partition.put(&key, &item).await };
            world.run(5 * SECOND, put).unwrap().unwrap();
        }
        let ballot = world.partition(leader).report().ballot;
        let over: Rc<Cell<bool>> = Rc::default();
        world.runtime.spawn(keep_writing(world.partition(leader), over.clone()));
        world.start(behind);
        let is_level = |world: &World| {
            let (ahead, own) = (world.partition(leader).applied().0, world.partition(behind).applied().0);
            own > 0 && own + 10 > ahead
        };
        assert!(world.until(5 * SECOND, is_level), "{}, {}", world.describe(leader), world.describe(behind));
        assert_eq!(world.network.bases.borrow().len(), 1, "one copy is enough");
        assert_eq!(world.partition(leader).report().ballot, ballot, "no member campaigns");
        over.set(true);
        world.settle(&[0, 1, 2]);
        // The snapshot backlog is released, so writes beyond the in-memory tail are read from the WAL.
        world.pass(7 * SECOND);
        world.crash(behind);
        for key in 0..10u8 {
            put(&mut world, leader, 11 + key % 8, &"x".repeat(3000)).unwrap().unwrap();
        }
        world.start(behind);
        world.settle(&[0, 1, 2]);
        assert_eq!(world.network.bases.borrow().len(), 1, "the log is shorter than the content");
        assert!(world.engine(leader).statistics().entries_read_back > 0);
    }
}

#[test]
fn a_crash_during_a_snapshot_transfer_keeps_the_old_data() {
    for seed in seeds(12) {
        let mut world = World::new(seed, 0);
        let leader = world.leader();
        let behind = (leader + 2) % 3;
        world.crash(behind);
        for count in 0..200u32 {
            let key = [11 + (count % 8) as u8, count as u8];
            let (partition, item) = (world.partition(leader), item(&"x".repeat(3000)));
            let put = async move { partition.put(&key, &item).await };
            world.run(5 * SECOND, put).unwrap().unwrap();
        }
        world.start(behind);
        let before = world.content(behind);
        let (copied, stop) = (world.network.snapshots.get(), 1 + world.random.below(8));
        assert!(world.until(20 * SECOND, |world| world.network.snapshots.get() >= copied + stop));
        world.restart(behind);
        let after = world.content(behind);
        assert!(after == before || after.1.len() >= 200, "all of it, or nothing");
        world.settle(&[0, 1, 2]);
    }
}
