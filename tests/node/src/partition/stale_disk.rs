//! A core with a stale disk image is kept out of every group by peers that have seen more.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::Mutant;
use evenkeel_partition::{Stopped, mutants};

const KEYS: std::ops::Range<u8> = 0..40;
const NONE: &[Mutant] = &[];
const ACCEPT_STALE: &[Mutant] = &[mutants::OLD_COPY_TAKEN_IN];

/// How many of the writes are still there.
fn found(world: &mut World) -> usize {
    let leader = world.leader();
    let partition = world.partition(leader);
    let read = async move {
        let mut found = 0;
        for key in KEYS {
            found += usize::from(partition.get(&[12, key]).await.unwrap().is_some());
        }
        found
    };
    world.run(5 * SECOND, read).unwrap()
}

/// Three members, returned in this order. The first has lost acknowledged writes. The second knows the first's WAL
/// position but not the writes. The third has the writes and is down.
fn with_stale_disk(seed: u64, mutants: &'static [Mutant]) -> (World, [usize; 3]) {
    let mut world = World::new(seed, 1 << 20);
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    let (old, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.settle(&[0, 1, 2]);
    world.pass(SECOND);
    let copy = world.copy_disk(old);
    world.cut(leader, other, true);
    world.cut(other, leader, true);
    let (partition, item) = (world.partition(leader), item("acknowledged"));
    let puts = async move {
        for key in KEYS {
            partition.put(&[12, key], &item).await.unwrap();
        }
    };
    world.run(5 * SECOND, puts).unwrap();
    // WAL positions are reported five times per second.
    world.pass(SECOND / 2);
    world.crash(old);
    world.restore_disk(old, copy);
    // A peer's position is persisted when it becomes unreachable.
    world.pass(2 * SECOND);
    world.crash(leader);
    world.heal();
    (world, [old, other, leader])
}

#[test]
fn a_stale_disk_is_rejected_and_no_acknowledged_write_is_lost() {
    for seed in seeds(10) {
        println!("seed={seed}");
        let (mut world, [old, other, away]) = with_stale_disk(seed, NONE);
        if seed % 2 == 0 {
            world.restart(other);
        }
        // Restart it in isolation until its WAL is longer than before.
        world.cut_off(old, true);
        for _ in 0..8 {
            world.start(old);
            world.pass(SECOND / 20);
            world.crash(old);
        }
        world.heal();
        world.start(old);
        assert!(world.until(10 * SECOND, |world| world.shard(old).failure().is_some()));
        let stopped = world.shard(old).failure().unwrap();
        assert!(
            matches!(stopped, Stopped::OldCopy { known_to, .. } if known_to == place(other)),
            "{stopped}"
        );
        world.pass(5 * SECOND);
        world.crash(old);
        world.start(away);
        assert_eq!(found(&mut world), KEYS.len());
    }
}

#[test]
fn without_the_check_what_was_acknowledged_is_lost() {
    let (mut world, [old, ..]) = with_stale_disk(1, ACCEPT_STALE);
    world.start(old);
    assert_eq!(found(&mut world), 0);
}

#[test]
fn simultaneous_images_of_all_disks_are_accepted() {
    for seed in seeds(10) {
        let (mut world, leader) = World::with_leader(seed);
        let (partition, before) = (world.partition(leader), item("before"));
        world.run(SECOND, async move { partition.put(&[12, 0], &before).await.unwrap() }).unwrap();
        world.settle(&[0, 1, 2]);
        let seconds = world.random.below(3) as u32;
        world.pass(seconds * SECOND);
        let copies = [0, 1, 2].map(|core| world.copy_disk(core));
        let (partition, after) = (world.partition(leader), item("after"));
        world.run(SECOND, async move { partition.put(&[12, 1], &after).await.unwrap() }).unwrap();
        world.pass(3 * SECOND);
        (0..3).for_each(|core| world.crash(core));
        for (core, copy) in copies.into_iter().enumerate() {
            world.restore_disk(core, copy);
            world.start(core);
        }
        assert_eq!(found(&mut world), 1);
        assert!((0..3).all(|core| world.shard(core).failure().is_none()));
    }
}
