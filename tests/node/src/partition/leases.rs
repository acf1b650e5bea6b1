//! Strongly consistent reads at a leader that may have been deposed.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::Runtime;
use evenkeel_partition::WriteError;
use evenkeel_paxos::ReplicaRole;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

#[test]
fn a_deposed_leader_answers_no_strong_read() {
    for seed in seeds(20) {
        let mut world = World::new(seed, 1 << 20);
        let old = world.leader();
        put(&mut world, old, 11, "old").unwrap().unwrap();
        world.cut_off(old, true);
        // Keeps reading at the old leader.
        let written = Rc::new(Cell::new(false));
        let reads = Rc::new(Cell::new((0, 0)));
        let (partition, runtime) = (world.partition(old), world.runtime.clone());
        let (saw, count) = (written.clone(), reads.clone());
        world.runtime.spawn(async move {
            loop {
                let (answered, refused) = count.get();
                let before = saw.get();
                match partition.get(&[11]).await {
                    Ok(_) => {
                        assert!(!before, "a read that began after the next leader's write");
                        count.set((answered + 1, refused));
                    }
                    Err(_) => count.set((answered, refused + 1)),
                }
                runtime.sleep(Duration::from_millis(7)).await;
            }
        });
        let new = loop {
            world.pass(Duration::from_millis(50));
            let leads = |core: &usize| *core != old && world.partition(*core).role() == ReplicaRole::Leader;
            if let Some(new) = (0..3).find(leads) {
                break new;
            }
        };
        put(&mut world, new, 11, "new").unwrap().unwrap();
        assert_eq!(get(&mut world, new, 11), Some(Some("new".to_owned())));
        written.set(true);
        world.pass(3 * SECOND);
        let (answered, refused) = reads.get();
        assert!(answered > 0 && refused > 0, "{answered} answered, {refused} refused");
        let lost = put(&mut world, old, 11, "lost").unwrap().unwrap_err();
        assert!(matches!(lost, WriteError::NotLeader(_)), "{lost}");
        world.heal();
        world.settle(&[0, 1, 2]);
        let leader = world.leader();
        assert_eq!(get(&mut world, leader, 11), Some(Some("new".to_owned())));
    }
}

/// Whether a strongly consistent read at a core succeeds; `None` on timeout.
fn get_within(world: &mut World, core: usize, max_wait: Duration) -> Option<bool> {
    let partition = world.partition(core);
    world.run(max_wait, async move { partition.get(&[11]).await.is_ok() })
}

#[test]
fn a_leader_confirms_its_lease_after_a_clock_pause() {
    const SOON: Duration = Duration::from_millis(5);
    for seed in seeds(20) {
        let (mut world, leader) = World::with_leader(seed);
        put(&mut world, leader, 11, "old").unwrap().unwrap();
        world.pass(SECOND);
        assert_eq!(get_within(&mut world, leader, SOON), Some(true));

        // This pauses all machines, but only the leader is affected.
        world.runtime.lose_time(3_000_000_000);
        assert_eq!(get_within(&mut world, leader, SOON), Some(true), "one question and one answer later");
        assert_eq!(world.shard(leader).pause_count(), 1);

        world.cut_off(leader, true);
        assert_eq!(get_within(&mut world, leader, SOON), Some(true), "the lease goes on");
        world.runtime.lose_time(3_000_000_000);
        assert_eq!(get_within(&mut world, leader, SOON), None, "its leadership is unconfirmed");
        world.cut_off(leader, false);
        world.settle(&[0, 1, 2]);
    }
}
