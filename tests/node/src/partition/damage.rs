//! Damaged replicas: others lead and serve requests while they are rebuilt.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_partition::{ReadError, WriteError};
use evenkeel_paxos::ReplicaRole;

const KEYS: u8 = 200;

fn key(number: u8) -> [u8; 2] {
    [11 + number % 8, number]
}

/// A group whose members all have trees, with a value for each key.
fn filled(seed: u64) -> World {
    let mut world = World::new(seed, 16 << 10);
    let leader = world.leader();
    for number in 0..KEYS {
        write(&mut world, leader, number, "first").unwrap();
    }
    let merged = |world: &World| (0..3).all(|core| world.partition(core).report().point.is_some());
    assert!(world.until(4 * MARK_INTERVAL, merged));
    world
}

fn write(world: &mut World, core: usize, number: u8, value: &str) -> Result<(), WriteError> {
    let (partition, item) = (world.partition(core), item(&format!("{value} {}", "x".repeat(300))));
    world.run(5 * SECOND, async move { partition.put(&key(number), &item).await }).expect("it is answered")
}

/// Writes like a client, retrying until acknowledged.
fn retry_put(world: &mut World, number: u8, value: &str) {
    let tried = (0..5).any(|_| {
        let leader = world.leader();
        write(world, leader, number, value).is_ok()
    });
    assert!(tried, "key {number} takes no write");
}

/// Stops a core, damages its content and starts it.
fn damage(world: &mut World, core: usize) {
    world.crash(core);
    world.corrupt_leaves(core);
    world.start(core);
}

fn make_leader(world: &mut World, core: usize) {
    let leads = |world: &World| world.partition(core).serves();
    while !leads(world) {
        let leader = world.leader();
        world.partition(leader).transfer(Some(descriptor(core).member));
        world.until(SECOND, leads);
    }
}

/// What a client sees if it starts at its known leader and follows redirects.
fn client_get(world: &mut World, first: usize, number: u8) -> (String, u32) {
    let (mut core, mut retries) = (first, 0);
    loop {
        let partition = world.partition(core);
        match world.run(5 * SECOND, async move { partition.get(&key(number)).await }).unwrap() {
            Ok(image) => return (text(&image.unwrap()), retries),
            Err(ReadError::NotLeader(redirect)) => {
                // Without a known leader the request waits at this member, as it does in the node.
                let partition = world.partition(core);
                let leader = match redirect.leader {
                    Some(leader) => leader,
                    None => {
                        let led = world.run(5 * SECOND, async move { partition.until_led(SECOND).await });
                        led.unwrap().leader.expect("a leader is elected")
                    }
                };
                core = leader.0 as usize - 1;
                retries += 1;
            }
            Err(error) => panic!("a client would see: {error}"),
        }
    }
}

fn is_intact(world: &World, core: usize) -> bool {
    !world.partition(core).is_damaged()
}

#[test]
fn a_damaged_leader_steps_down_and_is_rebuilt() {
    for seed in seeds(10) {
        let mut world = filled(seed);
        let damaged = (seed % 3) as usize;
        damage(&mut world, damaged);
        make_leader(&mut world, damaged);
        let member = world.partition(damaged).member();
        let (found, retries) = client_get(&mut world, damaged, 7);
        assert!(found.starts_with("first") && retries <= 1, "{found} after {retries} retries");
        assert_ne!(world.leader(), damaged);
        assert!(world.until(10 * SECOND, |world| is_intact(world, damaged)), "{}", world.describe(damaged));
        assert_eq!(world.partition(damaged).member(), member, "it keeps its number");
        world.settle(&[0, 1, 2]);
        // It may lead again, and its data survives a restart.
        world.restart(damaged);
        world.settle(&[0, 1, 2]);
        make_leader(&mut world, damaged);
        for number in 0..KEYS {
            assert_eq!(client_get(&mut world, damaged, number).1, 0);
        }
    }
}

#[test]
fn a_damaged_member_votes_while_it_copies_what_is_written_meanwhile() {
    for seed in seeds(10) {
        let mut world = filled(seed);
        let damaged = (seed % 3) as usize;
        let away = (damaged + 1) % 3;
        damage(&mut world, damaged);
        if world.leader() == damaged {
            make_leader(&mut world, away);
        }
        // Without this core there is no majority.
        world.crash(away);
        let partition = world.partition(damaged);
        let read = world.run(5 * SECOND, async move { partition.get_eventual(&key(3)).await });
        assert!(matches!(read, Some(Err(ReadError::NotLeader(_)))), "{read:?}");
        let leader = world.leader();
        assert!(leader != damaged || is_intact(&world, damaged), "it leads again only once it is whole");
        for number in 0..KEYS {
            write(&mut world, leader, number, "second").unwrap();
        }
        assert!(world.until(10 * SECOND, |world| is_intact(world, damaged)), "{}", world.describe(damaged));
        world.start(away);
        world.settle(&[0, 1, 2]);
        assert!(client_get(&mut world, leader, 3).0.starts_with("second"));
    }
}

#[test]
fn a_lagging_member_copies_from_an_intact_one() {
    for seed in seeds(10) {
        let mut world = filled(seed);
        let damaged = (seed % 3) as usize;
        let (behind, third) = ((damaged + 1) % 3, (damaged + 2) % 3);
        world.crash(behind);
        damage(&mut world, damaged);
        make_leader(&mut world, damaged);
        // More than the log's tail keeps.
        for number in 0..KEYS {
            retry_put(&mut world, number, "second");
        }
        world.start(behind);
        let is_level = |world: &World| {
            let applied = |core: usize| world.partition(core).applied();
            applied(behind) >= applied(third) && applied(third).0 > u64::from(KEYS)
        };
        assert!(world.until(10 * SECOND, is_level), "{}", world.describe(behind));
        assert!(world.network.snapshots.get() > 0, "the log alone did not do");
        // Now the member that was behind makes a majority with the one that is left.
        world.crash(third);
        retry_put(&mut world, 3, "third");
        let leader = world.leader();
        assert!(client_get(&mut world, leader, 3).0.starts_with("third"));
    }
}

#[test]
fn without_an_intact_replica_readable_keys_are_served_and_the_rest_rejected() {
    let mut world = filled(1);
    for core in 0..3 {
        world.crash(core);
        world.corrupt_leaves(core);
    }
    (0..3).for_each(|core| world.start(core));
    for _ in 0..3 {
        // Each member finds out when it leads.
        let leader = (0..200).find_map(|_| {
            world.pass(SECOND / 10);
            (0..3).find(|&core| world.partition(core).serves())
        });
        let partition = world.partition(leader.unwrap());
        world.run(5 * SECOND, async move { partition.get(&key(3)).await });
    }
    let all_know = |world: &World| (0..3).all(|core| !is_intact(world, core));
    assert!(world.until(10 * SECOND, all_know));
    let leads = |world: &World| (0..3).any(|core| world.partition(core).serves());
    assert!(world.until(10 * SECOND, leads), "there is still a leader");
    let leader = (0..3).find(|&core| world.partition(core).role() == ReplicaRole::Leader).unwrap();
    let partition = world.partition(leader);
    let read = world.run(5 * SECOND, async move { partition.get(&key(3)).await }).unwrap();
    let error = read.unwrap_err();
    assert!(matches!(error, ReadError::Engine(_)) && error.to_string().contains("corrupt"), "{error}");
    write(&mut world, leader, 3, "new").unwrap();
    assert!(client_get(&mut world, leader, 3).0.starts_with("new"));
}
