//! Watching the keys that a replica applies.

use crate::harness::SECOND;
use crate::partition::world::{World, item};

fn put(world: &mut World, leader: usize, key: &[u8], text: &str) {
    let (partition, key, item) = (world.partition(leader), key.to_vec(), item(text));
    world.run(5 * SECOND, async move { partition.put(&key, &item).await }).unwrap().unwrap();
}

#[test]
fn a_follower_names_the_keys_that_were_changed_unless_there_are_too_many() {
    let (mut world, leader) = World::with_leader(3);
    put(&mut world, leader, &[11], "before");
    world.settle(&[0, 1, 2]);
    let follower = world.partition((leader + 1) % 3);
    assert!(follower.serves_eventual());
    assert_eq!(follower.take_keys(), (follower.applied(), None), "they were not requested");

    follower.watch_keys(2);
    [13, 12].iter().for_each(|&key| put(&mut world, leader, &[key], "a"));
    world.settle(&[0, 1, 2]);
    assert_eq!(follower.take_keys(), (follower.applied(), Some(vec![vec![13], vec![12]])));
    assert_eq!(follower.take_keys().1, Some(Vec::new()));

    [11, 12, 13].iter().for_each(|&key| put(&mut world, leader, &[key], "b"));
    world.settle(&[0, 1, 2]);
    assert_eq!(follower.take_keys().1, None);
    put(&mut world, leader, &[11], "c");
    world.settle(&[0, 1, 2]);
    assert_eq!(follower.take_keys().1, None, "some are missing until it is asked anew");
}

#[test]
fn a_follower_does_not_name_the_keys_of_what_it_has_copied() {
    let mut world = World::new(3, 0);
    let leader = world.leader();
    put(&mut world, leader, &[11], "before");
    world.settle(&[0, 1, 2]);
    let behind = (leader + 1) % 3;
    let follower = world.partition(behind);
    follower.watch_keys(usize::MAX);
    world.cut_off(behind, true);
    for count in 0..300u32 {
        put(&mut world, leader, &[12, count as u8], &"x".repeat(2000));
    }
    world.cut_off(behind, false);
    world.settle(&[0, 1, 2]);
    assert!(world.network.snapshots.get() > 0);
    assert_eq!(follower.take_keys(), (follower.applied(), None));
}
