//! Replacing members that are lost or whose WAL lost records.

use crate::harness::SECOND;
use crate::partition::{consistency_points::common_point, world::*};
use evenkeel_model::{ReplicaDescriptor, encode_item};
use evenkeel_partition::CreateError;
use evenkeel_paxos::{Member, MemberKind};

#[test]
fn a_member_is_swapped_for_a_new_one_that_copies_the_content() {
    for kind in [MemberKind::Storage, MemberKind::Log] {
        let mut world = World::new(6, 0);
        let leader = world.leader();
        for count in 0..40u8 {
            put(&mut world, leader, 11 + count % 8, &format!("{count}")).unwrap().unwrap();
        }
        let gone = (leader + 1) % 3;
        world.crash(gone);
        world.start(3);
        let add = ReplicaDescriptor { member: world.reserve_number(leader), kind, place: place(3) };
        world.create(3, add.into());
        world.swap(leader, descriptor(gone).member, add, 10 * SECOND);
        put(&mut world, leader, 11, "after").unwrap().unwrap();
        let kept = (leader + 2) % 3;
        if kind == MemberKind::Storage {
            world.settle(&[leader, kept, 3]);
        }
        // The new member votes: it and one other form a quorum, even after restarts.
        world.restart(3);
        world.crash(leader);
        let next = world.leader();
        put(&mut world, next, 12, "later").unwrap().unwrap();
        assert_eq!(get(&mut world, next, 11), Some(Some("after".to_owned())));
        world.start(gone);
        let is_removed = |world: &World| world.partition(gone).is_removed();
        assert!(world.until(20 * SECOND, is_removed), "who was removed hears of it");
    }
}

#[test]
fn a_member_whose_log_lost_records_is_silent_and_another_one_takes_its_place_there() {
    for seed in seeds(20) {
        let (mut world, leader) = World::with_leader(seed);
        for count in 0..20u8 {
            put(&mut world, leader, 11 + count % 8, &format!("{count}")).unwrap().unwrap();
        }
        // The next flush is an interval away, so the write below is only in the WAL and no checkpoint saves it.
        assert!(world.until(4 * MARK_INTERVAL, |world| common_point(world).is_some()), "seed={seed}");
        put(&mut world, leader, 19, "in the log only").unwrap().unwrap();
        world.settle(&[0, 1, 2]);
        world.pass(SECOND / 20);
        // Whether it led or followed.
        let lost = seed as usize % 3;
        let former = Member::from(descriptor(lost));
        world.crash(lost);
        world.corrupt_log(lost);
        world.start(lost);
        let broken =
            world.shard(lost).broken_replica(ID).unwrap_or_else(|| panic!("seed={seed}: it is whole"));
        assert_eq!((broken.member, broken.is_only), (Some(former.id), false), "seed={seed}");
        assert!(world.shard(lost).serving(ID, GENERATION).is_none(), "seed={seed}");
        let leader = world.leader();
        assert_ne!(leader, lost, "seed={seed}: it stands for nothing");
        put(&mut world, leader, 11, "without it").unwrap().unwrap();

        let shard = world.shard(lost);
        let again = async move {
            let row = encode_item(&row().to_attributes());
            shard.create_member(ID, &row, &[descriptor(0), descriptor(1), descriptor(2)], former).await
        };
        let refused = world.run(5 * SECOND, again).unwrap();
        assert!(matches!(refused, Err(CreateError::Forgotten { .. })), "seed={seed}: {refused:?}");

        // It stays inactive after another restart, and a member with a fresh id replaces it.
        world.restart(lost);
        assert!(world.shard(lost).broken_replica(ID).is_some(), "seed={seed}");
        let leader = world.leader();
        let member = world.reserve_number(leader);
        let add = ReplicaDescriptor { member, kind: MemberKind::Storage, place: place(lost) };
        world.create(lost, add.into());
        assert_eq!(world.shard(lost).broken(), [], "seed={seed}");
        let leader = world.leader();
        world.swap(leader, former.id, add, 10 * SECOND);
        world.settle(&[0, 1, 2]);
        // It votes: it and one other form a quorum.
        world.crash(leader);
        let next = world.leader();
        put(&mut world, next, 12, "later").unwrap().unwrap();
        assert_eq!(get(&mut world, next, 11), Some(Some("without it".to_owned())), "seed={seed}");
    }
}

#[test]
fn the_last_replica_resumes_alone_with_every_entry_that_it_has_accepted() {
    let (mut world, last) = World::with_leader(3);
    put(&mut world, last, 11, "chosen").unwrap().unwrap();
    (0..3).filter(|&core| core != last).for_each(|core| world.crash(core));
    assert!(!matches!(put(&mut world, last, 12, "accepted"), Some(Ok(()))));
    let (shard, old) = (world.shard(last), world.partition(last).member());
    world.run(5 * SECOND, async move { shard.resume_alone(ID, row().generation).await }).unwrap().unwrap();
    for _ in 0..2 {
        assert!(world.until(5 * SECOND, |world| world.partition(last).serves()));
        assert!(world.partition(last).member() > old);
        assert_eq!([11, 12].map(|key| get(&mut world, last, key).flatten().unwrap()), ["chosen", "accepted"]);
        put(&mut world, last, 13, "alone").unwrap().unwrap();
        world.restart(last);
    }
}
