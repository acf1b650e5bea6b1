//! A new member on a shard that still has a replaced member's data.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_model::ReplicaDescriptor;
use evenkeel_model::catalogue::{PartitionSettings, Rates};
use evenkeel_partition::{CreateError, ReadError, WriteError};
use evenkeel_paxos::{MemberId, MemberKind};

const SPARE: usize = 3;
/// The table settings before the replacement.
const SETTINGS: PartitionSettings = PartitionSettings {
    version: 7,
    throughput: None,
    on_demand_max: Rates { read_units: None, write_units: None },
};

fn write(world: &mut World, core: usize, number: u8, value: &str) -> Result<(), WriteError> {
    let (partition, item) = (world.partition(core), item(&format!("{value} {}", "x".repeat(300))));
    world.run(5 * SECOND, async move { partition.put(&[11, number], &item).await }).expect("it is answered")
}

fn storage(member: MemberId, core: usize) -> ReplicaDescriptor {
    ReplicaDescriptor { member, kind: MemberKind::Storage, place: place(core) }
}

/// Replaces a member while its core is down. Returns the leader, the restarted core with the orphan, and the new
/// member.
fn with_orphan(seed: u64) -> (World, usize, usize, MemberId) {
    let mut world = World::new(seed, 64 << 10);
    let leader = world.leader();
    // A log does not show that its last entry is chosen, so a successor gets that one from the group.
    let partition = world.partition(leader);
    world.run(5 * SECOND, async move { partition.renew_settings(SETTINGS).await }).unwrap().unwrap();
    for number in 0..200 {
        write(&mut world, leader, number, "first").unwrap();
    }
    world.settle(&[0, 1, 2]);
    let away = (leader + 1) % 3;
    world.crash(away);
    world.start(SPARE);
    let add = storage(world.reserve_number(leader), SPARE);
    world.create(SPARE, add.into());
    world.swap(leader, descriptor(away).member, add, 20 * SECOND);
    for number in 0..20 {
        write(&mut world, leader, number, "second").unwrap();
    }
    world.start(away);
    (world, leader, away, add.member)
}

#[test]
fn a_new_member_reuses_the_data_of_a_replaced_one() {
    for seed in seeds(8) {
        let (mut world, leader, back, present) = with_orphan(seed);
        assert!(world.until(20 * SECOND, |world| world.partition(back).is_removed()), "it hears of it");
        let replaced = world.partition(back);
        let read = world.run(SECOND, async move { replaced.get_eventual(&[11, 1]).await }).unwrap();
        assert!(matches!(read, Err(ReadError::NotLeader(_))), "it hears of no write any more: {read:?}");
        let copies = world.network.bases.borrow().len();
        let add = storage(world.reserve_number(leader), back);
        world.create(back, add.into());
        let kept = world.engine(back).counts(ID).items;
        assert!(kept > 150, "what is known to be chosen stays, not only {kept} items");
        if seed % 2 == 0 {
            world.restart(back);
            assert_eq!(world.partition(back).member(), add.member);
        }
        assert_eq!(world.partition(back).settings(), SETTINGS);
        world.swap(leader, present, add, 20 * SECOND);
        world.settle(&[leader, (back + 1) % 3, back]);
        assert_eq!(world.network.bases.borrow().len(), copies, "nothing is copied");
        // It votes: it and one other form a quorum.
        let third = (0..3).find(|core| ![leader, back].contains(core)).unwrap();
        world.crash(third);
        let leader = world.leader();
        write(&mut world, leader, 7, "third").unwrap();
    }
}

#[test]
fn a_member_that_may_still_count_is_not_replaced_and_a_late_drop_harms_no_newer_one() {
    let (mut world, leader) = World::with_leader(3);
    write(&mut world, leader, 1, "first").unwrap();
    let core = (leader + 1) % 3;
    let (shard, present) = (world.shard(core), descriptor(core).member);
    let row = evenkeel_model::encode_item(&row().to_attributes());
    let creating = async move {
        shard
            .create_member(
                ID,
                &row,
                &[descriptor(0), descriptor(1), descriptor(2)],
                storage(MemberId(9), core).into(),
            )
            .await
    };
    let refused = world.run(5 * SECOND, creating).unwrap();
    assert!(matches!(refused, Err(CreateError::Present { here, .. }) if here == present), "{refused:?}");

    let shard = world.shard(core);
    let late = async move { shard.drop_partition(ID, GENERATION, Some(MemberId(77))).await };
    world.run(5 * SECOND, late).unwrap().unwrap();
    assert_eq!(world.partition(core).member(), present);
    write(&mut world, leader, 2, "second").unwrap();
    world.settle(&[0, 1, 2]);
}

#[test]
fn a_late_command_does_not_recreate_a_dropped_initial_member() {
    let mut world = World::new(4, 1 << 20);
    let core = world.leader();
    let shard = world.shard(core);
    let row = evenkeel_model::encode_item(&row().to_attributes());
    let late = async move {
        shard.drop_partition(ID, GENERATION, None).await?;
        shard
            .create_member(ID, &row, &[descriptor(0), descriptor(1), descriptor(2)], descriptor(core).into())
            .await
    };
    let refused = world.run(5 * SECOND, late).unwrap();
    assert!(matches!(refused, Err(CreateError::Forgotten { .. })), "{refused:?}");
}
