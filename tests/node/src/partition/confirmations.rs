//! A leader that cannot detect pauses has a quorum confirm its lease.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_expression::ConditionView;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::{AttributeValue, Timestamp};
use evenkeel_partition::mutants::{LEASE_NOT_CONFIRMED, STUCK_LEADER_CONFIRMS};
use evenkeel_partition::{Change, RangeRequest, RequestToken, WriteError, WriteOptions};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const LEADER: usize = 0;
const KEY: [u8; 1] = [11];
/// Its `count` is a string.
const NO_COUNTER: [u8; 1] = [12];
const COUNTER: [u8; 1] = [13];
const TOKEN: RequestToken = RequestToken { session: 1, sequence: 1, lowest: 0 };
const HOUR_NS: u64 = 3_600_000_000_000;
const MS: Duration = Duration::from_millis(1);

/// A group that is led by [`LEADER`].
fn led(tuning: Tuning, mutants: &'static [Mutant]) -> World {
    let mut world = World::without_cores(1, move |engine, config| {
        // A consistency point is an entry, for which an isolated leader would wait in vain.
        config.check_interval_ns = HOUR_NS;
        tuning(engine, config);
    });
    world.runtime.set_mutants(mutants);
    for core in 0..3 {
        world.start(core);
        world.create(core, descriptor(core).into());
    }
    let first = world.leader();
    if first != LEADER {
        assert!(world.until(5 * SECOND, |world| world.partition(first).pass_lead(descriptor(LEADER).member)));
        assert!(world.until(5 * SECOND, |world| world.partition(LEADER).serves()));
    }
    put(&mut world, LEADER, KEY[0], "old").unwrap().unwrap();
    world.pass(SECOND);
    world
}

/// Only the leader confirms. Its followers need no setting for that.
fn confirming(mutants: &'static [Mutant]) -> World {
    led(|_, config| config.trusts_lease = config.place != place(LEADER), mutants)
}

/// For each use of the lease, whether the replica has answered from its own state.
async fn uses(partition: Rc<TestPartition>) -> Vec<(&'static str, bool)> {
    let (is_new, item) = (text_is("new"), item("newer"));
    let if_new =
        WriteOptions { condition: Some(ConditionView::check(&is_new).unwrap()), ..Default::default() };
    let invalid = add_one(&partition, &NO_COUNTER, WriteOptions::default()).await;
    vec![
        ("get", partition.get(&KEY).await.is_ok()),
        ("range", partition.range(RangeRequest::all()).await.is_ok()),
        ("transactional read", partition.transactions().get_together(&[&KEY]).await.is_ok()),
        (
            "end of an unknown transaction",
            partition.transactions().finish(9, false, Timestamp(1)).await.is_ok(),
        ),
        ("failed condition", partition.write(&KEY, Change::Put(&item), if_new).await.is_ok()),
        ("invalid update", matches!(invalid, Err(WriteError::Update(_)))),
        ("recorded outcome", count_up(&partition, &COUNTER, TOKEN).await.is_ok()),
        ("stream position", partition.changelog().seek(0).await.is_ok()),
        ("stream shards", partition.changelog().stream_shards(1).await.is_ok()),
        ("watermark", partition.watermark(Timestamp(partition.wall_ns())).await.is_ok()),
        ("catalogue view", partition.confirm_lease().await.is_ok()),
        ("report", partition.confirmed_report().await.leased),
    ]
}

#[track_caller]
fn assert_uses(world: &mut World, are_answered: bool) {
    let uses = world.run(30 * SECOND, uses(world.partition(LEADER))).unwrap();
    assert!(uses.iter().all(|&(_, is_answered)| is_answered == are_answered), "{uses:?}");
}

#[test]
fn a_replaced_leader_whose_lease_seems_to_hold_answers_nothing_that_rests_on_it() {
    // All cores share one clock. A lease that never ends for the leader has the effect of a hidden pause.
    let tuning: Tuning = |_, config| {
        if config.place == place(LEADER) {
            (config.trusts_lease, config.support.lease_ns) = (false, HOUR_NS);
        }
    };
    for mutants in [&[][..], &[LEASE_NOT_CONFIRMED]] {
        let mut world = led(tuning, mutants);
        let old = world.partition(LEADER);
        let partition = old.clone();
        let prepare = async move {
            let no_counter = item_of(&[("count", AttributeValue::S("many".to_owned()))]);
            partition.put(&NO_COUNTER, &no_counter).await.unwrap();
            count_up(&partition, &COUNTER, TOKEN).await.unwrap();
        };
        world.run(5 * SECOND, prepare).unwrap();
        assert_uses(&mut world, true);

        world.cut_off(LEADER, true);
        let next = |world: &World| (1..3).find(|&core| world.partition(core).serves());
        assert!(world.until(10 * SECOND, |world| next(world).is_some()));
        let next = next(&world).unwrap();
        put(&mut world, next, KEY[0], "new").unwrap().unwrap();
        assert!(old.serves());
        assert_eq!(old.try_get(&KEY, true, |_| ()).is_some(), !mutants.is_empty());
        assert_uses(&mut world, !mutants.is_empty());

        // Its peers respond to heartbeats again, but it does not hear of the new ballot.
        world.network.uninformed.set(Some(place(LEADER).node.0));
        world.cut_off(LEADER, false);
        assert!(!mutants.is_empty() || get(&mut world, LEADER, KEY[0]).is_none());
    }
}

/// Lets time pass, in which only the disks of these cores complete writes.
fn pass_with_disks(world: &World, cores: &[usize], duration: Duration) {
    let end_ns = world.runtime.now_ns() + duration.as_nanos() as u64;
    while world.runtime.now_ns() < end_ns {
        world.runtime.run_ready();
        if !cores.iter().any(|&core| world.disk(core).complete_oldest()) {
            world.runtime.next_timer();
        }
    }
}

/// Starts a write that stays in the WALs' queues for as long as their disks are stuck.
fn begin_write(world: &World) {
    let partition = world.partition(LEADER);
    world.runtime.spawn(async move { drop(partition.put(&COUNTER, &item("pending")).await) });
}

#[test]
fn concurrent_reads_share_rounds_that_wait_for_no_wal() {
    let world = confirming(&[]);
    let (before, answered) = (world.shard(LEADER).confirmation_count(), Rc::new(Cell::new(0)));
    begin_write(&world);
    for _ in 0..100 {
        let (partition, runtime, answered) =
            (world.partition(LEADER), world.runtime.clone(), answered.clone());
        world.runtime.spawn(async move {
            let began_ns = runtime.now_ns();
            partition.get(&KEY).await.unwrap();
            assert!(runtime.now_ns() - began_ns < 500_000, "at most two round trips");
            answered.update(|count| count + 1);
        });
    }
    pass_with_disks(&world, &[], 5 * MS);
    assert_eq!(answered.get(), 100);
    let requests = world.shard(LEADER).confirmation_count() - before;
    assert!((2..=4).contains(&requests), "{requests} requests to two peers");
}

#[test]
fn a_leader_that_trusts_its_lease_asks_no_peer() {
    let mut world = led(|_, _| (), &[]);
    world.cut_off(LEADER, true);
    assert!(world.partition(LEADER).try_get(&KEY, true, |_| ()).is_some());
    assert_eq!(get(&mut world, LEADER, KEY[0]), Some(Some("old".to_owned())));
    assert_eq!(world.shard(LEADER).confirmation_count(), 0);
}

#[test]
fn one_follower_suffices_and_a_lost_request_is_repeated_long_before_the_next_heartbeat() {
    let mut world = confirming(&[]);
    world.crash(2);
    for _ in 0..5 {
        world.cut(LEADER, 1, true);
        let (partition, is_answered) = (world.partition(LEADER), Rc::new(Cell::new(false)));
        let answer = is_answered.clone();
        world.runtime.spawn(async move { answer.set(partition.get(&KEY).await.is_ok()) });
        world.pass(5 * MS);
        assert!(!is_answered.get());
        world.cut(LEADER, 1, false);
        assert!(world.until(15 * MS, |_| is_answered.get()));
    }
}

#[test]
fn reads_do_not_keep_a_leader_with_a_stuck_wal_in_place() {
    for mutants in [&[][..], &[STUCK_LEADER_CONFIRMS]] {
        let world = confirming(mutants);
        let (partition, runtime) = (world.partition(LEADER), world.runtime.clone());
        world.runtime.spawn(async move {
            loop {
                drop(partition.get(&KEY).await);
                runtime.sleep(20 * MS).await;
            }
        });
        begin_write(&world);
        pass_with_disks(&world, &[1, 2], 4 * SECOND);
        assert_eq!((1..3).any(|core| world.partition(core).serves()), mutants.is_empty());
    }
}
