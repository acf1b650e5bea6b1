//! The life of a global table, as its control planes see it.

mod format;
mod settings;
mod world;

use super::exchange::Exchange;
use super::membership;
use super::progress::{self, LinkTotals};
use crate::ControlError;
use evenkeel_host::Runtime;
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::global::{FaultKind, Link, Overrides};
use evenkeel_wire::message::{AskCatchUp, ExpiryChange, PeerReport, ReplicaChange, Verification};
use world::{Snapshot, World};

#[track_caller]
fn fails(result: Result<(), ControlError>, expected: &str) {
    let error = format!("{:?}", result.unwrap_err());
    assert!(error.contains(expected), "{error}");
}

/// Whether the partitions of a region's first table take writes.
fn serves(world: &World, at: &str) -> bool {
    let serving: Vec<_> = world.snapshot(at).configs.values().map(|config| config.is_serving).collect();
    assert!(serving.len() > 1 && serving.iter().all(|one| *one == serving[0]), "{serving:?}");
    serving[0]
}

#[test]
fn replicas_are_added_from_any_member_within_two_seconds() {
    let world = World::new(&[]);
    for (at, region, expected) in [("a", "b", "a1 b2"), ("b", "c", "a1 b2 c3")] {
        world.add(at, region).unwrap();
        world.pass(2000);
        assert_eq!([at, region].map(|at| world.members(at)), [expected; 2]);
        assert!(serves(&world, region) && world.table(at).unwrap().features.stream.unwrap().is_on);
    }
}

#[test]
fn a_new_replica_waits_for_every_partition_of_every_peer_and_writes_above_their_floors() {
    let world = World::new(&["b"]);
    world.stalled.set("bc");
    world.add("a", "c").unwrap();
    world.pass(20_000);
    assert_eq!(["a", "c"].map(|at| world.members(at)), ["a1 b2 c3:CREATING"; 2]);
    assert!(!serves(&world, "c"));
    fails(world.delete("a", "b"), "Busy");
    let floor = world.row("a").horizon;
    world.stalled.set("");
    world.pass(4000);
    assert_eq!(world.members("a"), "a1 b2 c3");
    assert!(floor.0 > 0 && world.snapshot("c").configs.values().all(|config| config.closed >= floor));
}

#[test]
fn one_stalled_feed_holds_every_horizon_and_its_overflow_starts_one_round() {
    let world = World::new(&["b", "c"]);
    let stalled_ns = world.clock.wall_ns();
    world.stalled.set("bc");
    world.overflows.set(true);
    world.pass(20_000);
    assert!(["a", "b", "c"].iter().all(|at| (1..=stalled_ns).contains(&world.row(at).horizon.0)));
    for config in world.snapshot("b").configs.values() {
        assert!(config.peers.iter().map(|peer| peer.round).eq([0, 1]));
    }
    let request = AskCatchUp { lag_ms_max: 2000, age_ms_max: 5000 };
    let is_behind = |at| world.run(world.control(at).catch_up(request)).unwrap().is_behind;
    let sender = world.row("b").links.remove(1);
    let receiver = world.row("c").links.remove(1);
    assert!(sender.lag_ms > 15_000 && receiver.inbound_lag_ms > Some(15_000), "{sender:?} {receiver:?}");
    assert!(receiver.awaits_dropped_writes() && is_behind("c") && !is_behind("a"));
    world.stalled.set("");
    world.pass(8000);
    assert!(!is_behind("c"));
    assert!(world.snapshot("a").configs.values().all(|config| config.horizon.0 > stalled_ns));
}

#[test]
fn a_deleted_replica_drains_first_and_is_listed_until_its_table_is_gone() {
    for at in ["a", "b"] {
        let world = World::new(&["b", "c"]);
        world.stalled.set("ac");
        world.delete(at, "a").unwrap();
        world.pass(10_000);
        assert!(world.table("a").is_some() && !serves(&world, "a"));
        assert_eq!(world.members("c"), "a1:DELETING b2 c3");
        world.stalled.set("");
        for _ in 0..300 {
            world.pass(20);
            assert!(world.members("b").contains("a1") || world.table("a").is_none());
        }
        assert_eq!(world.members("c"), "b2 c3");
        world.add("c", "a").unwrap();
        world.pass(3000);
        assert_eq!(world.members("a"), "b2 c3 a4");
    }
}

#[test]
fn a_disassociated_table_stays_and_nothing_polls_it() {
    let world = World::new(&["b"]);
    let disassociate = |at| world.change(at, ReplicaChange::Disassociate("b".to_owned()));
    fails(disassociate("a"), "only the local replica");
    fails(disassociate("b"), "protected against disassociation");
    world.change("b", ReplicaChange::SetDisassociationProtection(false)).unwrap();
    world.stalled.set("ab");
    disassociate("b").unwrap();
    world.pass(10_000);
    assert_eq!((world.members("b").as_str(), serves(&world, "b")), ("a1 b2:UPDATING", true));
    world.stalled.set("");
    world.pass(10_000);
    for at in ["a", "b"] {
        assert!(
            world.snapshot(at).configs.values().all(|config| config.peers.is_empty() && config.is_serving)
        );
        assert!(world.row(at).detached.is_none() && world.control(at).replicas.tasks.borrow().is_empty());
    }
    fails(world.add("a", "b"), "already existed as tables");
}

#[test]
fn invalid_changes_are_rejected_without_effect() {
    let world = World::new(&["b"]);
    world.create_table("c");
    world.update("b", |update| update.change.deletion_protection = Some(true)).unwrap();
    let before = world.row("a").descriptor;
    let update = |overrides| world.change("a", ReplicaChange::Update("b".to_owned(), overrides));
    fails(world.add("a", "a"), "local region");
    fails(world.add("a", "b"), "already existed as tables");
    fails(world.add("b", "c"), "already existed as tables");
    fails(world.add("a", "x"), "not paired");
    fails(world.delete("a", "c"), "not part of the global table");
    fails(world.delete("a", "b"), "protected against deletion");
    fails(update(Overrides::default()), "no actions specified");
    fails(update(Overrides { read_units: Some(1), ..Overrides::default() }), "PROVISIONED");
    world.cut.replace(vec!["ab"]);
    fails(world.delete("a", "a"), "needs region b");
    assert!(
        !world.delete("a", "b").unwrap_err().to_string().contains("no response"),
        "the cause may name hosts"
    );
    assert_eq!(world.row("a").descriptor, before);
}

#[test]
fn only_the_region_that_times_out_is_blamed() {
    let world = World::new(&["b", "c"]);
    world.cut.replace(vec!["bc"]);
    world.is_silent.set(true);
    fails(world.delete("b", "b"), "needs region c");
    assert_eq!(world.row("b").links[0].fault, None);
}

#[test]
fn a_creation_can_be_cancelled_or_fail() {
    let world = World::new(&[]);
    world.stalled.set("ab");
    world.add("a", "b").unwrap();
    world.pass(3000);
    world.delete("a", "b").unwrap();
    world.pass(3000);
    assert_eq!((world.members("a").as_str(), world.table("b")), ("a1", None));

    world.add("a", "c").unwrap();
    world.create_table("c");
    world.pass(3000);
    assert_eq!(world.members("a"), "a1 c3:CREATION_FAILED");
    fails(world.add("a", "c"), "in c has failed");
    world.delete("a", "c").unwrap();
    world.pass(3000);
    assert!(world.members("a") == "a1" && world.table("c").unwrap().features.is_none());
}

#[test]
fn changes_survive_a_catalogue_failover_at_any_time() {
    for (delay_ms, at) in (0..900).step_by(29).zip(["a", "b"].iter().cycle()) {
        let world = World::new(&[]);
        let fail_over = || {
            world.pass(delay_ms);
            world.start(at, world.snapshot(at));
            world.pass(5000);
        };
        world.add("a", "b").unwrap();
        fail_over();
        assert_eq!(["a", "b"].map(|at| world.members(at)), ["a1 b2"; 2], "{at} after {delay_ms} ms");
        world.delete("b", "a").unwrap();
        fail_over();
        assert_eq!((world.members("b").as_str(), world.table("a")), ("b2", None), "{at} after {delay_ms} ms");
    }
}

#[test]
fn replayed_calls_change_nothing() {
    let world = World::new(&["b", "c"]);
    world.delete("b", "c").unwrap();
    world.pass(5000);
    let before = world.row("a").descriptor;
    for (to, call) in world.calls.take() {
        world.run(world.control(&to).replica_call(&call)).unwrap();
        assert_eq!(world.table("c"), None);
    }
    assert_eq!(world.row("a").descriptor, before);
}

#[test]
fn the_successor_of_an_expelled_orderer_first_hears_from_all_survivors() {
    let world = World::new(&["b", "c"]);
    world.cut.replace(vec!["ab", "bc"]);
    world.expel("b", "a");
    world.update("a", |update| update.expiry = Some(ExpiryChange::On("until".to_owned()))).unwrap();
    world.pass(5000);
    assert_eq!(world.members("b"), "a1:DELETING b2 c3");
    world.cut.replace(vec!["ab"]);
    world.pass(8000);
    assert_eq!(
        ["a", "b", "c"].map(|at| world.members(at)),
        ["a1:REPLICATION_NOT_AUTHORIZED", "b2 c3", "b2 c3"]
    );
    assert!(world.table("b").unwrap().features.expiry.is_some());
    assert!(world.row("a").detached.is_some() && world.table("a").is_some());
    assert!(!serves(&world, "a"), "its writes would reach no other region");
    fails(world.add("a", "b"), "region detach");
    world.change("a", ReplicaChange::Disassociate("a".to_owned())).unwrap();
    world.pass(1000);
    assert!(serves(&world, "a") && world.members("a") == "a1" && world.row("a").detached.is_none());
}

#[test]
fn the_last_survivor_expels_the_others_one_by_one_and_keeps_its_table() {
    let world = World::new(&["b", "c"]);
    world.stalled.set("ca");
    world.delete("c", "c").unwrap();
    world.cut.replace(vec!["ac", "bc"]);
    world.expel("c", "a");
    world.expel("c", "b");
    world.pass(2000);
    assert_eq!((world.members("c").as_str(), serves(&world, "c")), ("c3", true));
}

#[test]
fn a_rolled_back_or_emptied_region_returns_only_under_a_new_id() {
    for is_emptied in [false, true] {
        let world = World::new(&["b"]);
        let earlier = if is_emptied { Snapshot::default() } else { world.snapshot("a") };
        world.pass(6000);
        world.cut.replace(vec!["ab"]);
        world.start("a", earlier);
        world.pass(30_000);
        let horizon = world.row("b").horizon;
        world.cut.take();
        world.pass(6000);
        assert_eq!(world.members("b"), "a1:REGION_DISABLED b2");
        fails(world.add("b", "c"), "region remove a --table orders");
        assert!(world.row("b").horizon.0 < horizon.0 + 5_000_000_000);
        if !is_emptied {
            assert!(world.row("a").detached.unwrap().contains("rolled back") && !serves(&world, "a"));
            world.delete("a", "a").unwrap();
        }
        world.delete("b", "a").unwrap();
        world.add("b", "a").unwrap();
        world.pass(3000);
        assert_eq!(world.members("a"), "b2 a3");
    }
}

#[test]
fn no_replica_is_added_while_another_is_lost() {
    let world = World::new(&["b"]);
    world.start("b", Snapshot::default());
    world.pass(6000);
    fails(world.add("a", "c"), "in b has failed");
    world.delete("a", "b").unwrap();
    world.add("a", "c").unwrap();
    world.pass(5000);
    assert_eq!(world.members("a"), "a1 c3");
}

#[test]
fn forks_refuse_each_other() {
    let world = World::new(&["b"]);
    let [mut a, mut b] = ["a", "b"].map(|at| world.row(at));
    b.descriptor.has_sse = true;
    a.descriptor = membership::seal(&a, a.descriptor.clone());
    for _ in 0..2 {
        b.descriptor = membership::seal(&b, b.descriptor.clone());
        for (before, theirs) in [(&a, &b), (&b, &a)] {
            let mut row = before.clone();
            let exchange = Exchange { before, peer: theirs.own, response: Ok(Some(theirs.clone())) };
            assert_eq!(exchange.absorb(&mut row, 0, true), None);
            assert_eq!(row.links[0].fault.take().unwrap().kind, FaultKind::Forked);
            assert_eq!(row, *before);
        }
    }
}

#[test]
fn replicas_count_as_equal_only_once_every_partition_is_compared() {
    let result = |parts: &[(u64, u64)]| {
        let mut totals = LinkTotals::default();
        let mut link = Link::default();
        for &(finished_ms, differences) in parts {
            let verification = Some(Verification { finished_ms, differences, ..Verification::default() });
            totals.add(&PeerReport { verification, ..PeerReport::default() });
        }
        totals.record(&mut link, 2, 9);
        link.verification.map(|total| (total.finished_ms, total.differences))
    };
    assert_eq!(
        [result(&[(5, 0)]), result(&[(5, 0), (4, 0)]), result(&[(0, 3)])],
        [None, Some((4, 0)), Some((9, 3))]
    );
}

#[test]
fn a_new_replica_never_adopts_a_clock_that_is_an_hour_ahead() {
    let world = World::new(&[]);
    world.stalled.set("ab");
    world.add("a", "b").unwrap();
    world.pass(3000);
    let now_ms = world.clock.wall_ns() / 1_000_000;
    let ahead = Timestamp((now_ms + 3_600_000) * 1_000_000);
    // The horizon is ahead only if all other regions are. Then the new replica waits.
    for (horizon, serves) in [(Timestamp(0), true), (ahead, false)] {
        let mut theirs = world.row("a");
        let mut row = world.row("b");
        (theirs.horizon, theirs.links[0].outbound, theirs.clock_ms) =
            (horizon, Some(ahead), Some(ahead.0 / 1_000_000));
        progress::record_peer(&mut row, &theirs, now_ms);
        progress::finish_backfill(&mut row, now_ms);
        let config = progress::config(&row);
        assert_eq!(
            (config.is_serving, config.closed, row.links[0].clock_offset_ms()),
            (serves, Timestamp(0), 3_600_000)
        );
    }
}
