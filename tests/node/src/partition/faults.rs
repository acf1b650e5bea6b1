//! Clients of three replicas under random crashes, stalls and network partitions.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::Runtime;
use evenkeel_host::memory::{Random, TestRuntime};
use evenkeel_partition::RequestToken;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// One client, which owns a key. It repeats each write until it is acknowledged, and each read must see every
/// acknowledged write.
struct Client {
    key: [u8; 2],
    session: u128,
    acknowledged: Cell<u64>,
    reads: Cell<u64>,
    stop: Cell<bool>,
}

async fn run_client(client: Rc<Client>, network: Rc<Network>, runtime: TestRuntime) {
    let mut random = Random(client.session as u64);
    let max_wait = Duration::from_millis(400);
    let someone = |random: &mut Random| network.serving(random.below(3) as usize);
    while !client.stop.get() {
        let sequence = client.acknowledged.get() + 1;
        let token = RequestToken { session: client.session, sequence, lowest: sequence };
        loop {
            if let Some(partition) = someone(&mut random) {
                let write = count_up(&partition, &client.key, token);
                if let Some(Ok(count)) = runtime.within(max_wait, write).await {
                    assert_eq!(count, sequence, "applied once, in order");
                    client.acknowledged.set(count);
                    break;
                }
            }
            runtime.sleep(Duration::from_millis(1 + random.below(20))).await;
        }
        if let Some(partition) = someone(&mut random) {
            let read = partition.get(&client.key);
            if let Some(Ok(found)) = runtime.within(max_wait, read).await {
                let count = found.as_deref().map_or(0, count_of);
                assert_eq!(count, sequence, "a strongly consistent read is never old");
                client.reads.set(client.reads.get() + 1);
            }
        }
        runtime.sleep(Duration::from_millis(random.below(10))).await;
    }
}

#[test]
fn random_faults_lose_nothing_repeat_nothing_and_leave_equal_replicas() {
    let mut total = (0, 0);
    for seed in seeds(12) {
        let mut world = World::new(seed, if seed % 2 == 0 { 0 } else { 64 << 10 });
        world.network.faults.set([0, 100, 20][seed as usize % 3]);
        let clients: Vec<Rc<Client>> = (0..4)
            .map(|number| {
                Rc::new(Client {
                    key: [11 + number, 1],
                    session: u128::from(seed * 100) + u128::from(number),
                    acknowledged: Cell::new(0),
                    reads: Cell::new(0),
                    stop: Cell::new(false),
                })
            })
            .collect();
        for client in &clients {
            let task = run_client(client.clone(), world.network.clone(), world.runtime.clone());
            world.runtime.spawn(task);
        }
        for _ in 0..12 {
            let span = 50 + world.random.below(1200);
            world.pass(Duration::from_millis(span));
            let core = world.random.below(3) as usize;
            match world.random.below(8) {
                0..=2 if world.is_up(core) => world.crash(core),
                3 => (0..3).filter(|&core| world.is_up(core)).collect::<Vec<_>>().iter().for_each(|&core| {
                    world.crash(core);
                }),
                4 => world.cut_off(core, true),
                5 => world.cut(core, (core + 1) % 3, true),
                6 if world.is_up(core) => world.partition(core).transfer(None),
                _ => {
                    let faults = world.network.faults.get();
                    world.heal();
                    world.network.faults.set(faults);
                    (0..3).for_each(|core| {
                        if !world.is_up(core) {
                            world.start(core);
                        }
                    });
                }
            }
            compare(&mut world);
        }
        world.heal();
        for core in 0..3 {
            if !world.is_up(core) {
                world.start(core);
            }
        }
        world.leader();
        world.pass(5 * SECOND);
        clients.iter().for_each(|client| client.stop.set(true));
        world.pass(SECOND);
        world.settle(&[0, 1, 2]);
        for client in &clients {
            assert!(client.acknowledged.get() > 0, "seed={seed}: a client made no progress");
            total = (total.0 + client.acknowledged.get(), total.1 + client.reads.get());
        }
    }
    println!("{} writes, {} reads", total.0, total.1);
}

/// Replicas that have applied the same slot hold the same.
fn compare(world: &mut World) {
    let up: Vec<usize> = (0..3).filter(|&core| world.is_up(core)).collect();
    let contents: Vec<_> = up.iter().map(|&core| world.content(core)).collect();
    for a in &contents {
        for b in contents.iter().filter(|b| b.0 == a.0) {
            assert!(a == b, "two replicas differ at slot {}", a.0);
        }
    }
}
