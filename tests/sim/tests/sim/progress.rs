//! Progress during lasting faults and overload, in virtual time. The seed also selects the node.

use evenkeel_host::Mutant;
use evenkeel_node_service::mutants::{DETOUR_DECLINED, SLOWNESS_IGNORED, WRITES_NOT_PACED};
use evenkeel_sim::scripted::progress::{Impairment, Period, Scene};
use std::time::Duration;

const NORMAL_LATENCY: Duration = Duration::from_millis(100);

/// Impairs a node that leads, and returns the five seconds after the grace period.
fn impaired(node: usize, fault: Impairment, grace_s: u64, mutants: &'static [Mutant]) -> (Scene, Period) {
    let mut scene = Scene::new(node as u64, mutants);
    assert!(scene.leaders()[node] > 0);
    scene.impair(node, fault);
    scene.run(grace_s);
    let period = scene.run(5);
    println!("seed={node} {fault:?} {mutants:?}: {period:?}, leaders {:?}", scene.leaders());
    (scene, period)
}

#[test]
fn no_request_fails_behind_a_broken_path_and_the_leader_stays() {
    for node in 0..3 {
        let (mut scene, period) = impaired(node, Impairment::BrokenPath, 5, &[]);
        assert!(period.failed == 0 && period.succeeded > 300 && scene.leaders()[node] > 0);
        assert_eq!((period.unreachable, period.slow), ([node].into(), [].into()));
        scene.heal();
        scene.run(6);
        assert_eq!(scene.run(1).unreachable, [].into());
    }
    assert!(impaired(0, Impairment::BrokenPath, 5, &[DETOUR_DECLINED]).1.failed > 0);
}

#[test]
fn a_slow_node_leads_nothing_until_it_has_recovered() {
    for fault in [Impairment::SlowReads, Impairment::PacketLoss] {
        for node in 0..3 {
            let (mut scene, first) = impaired(node, fault, 10, &[]);
            assert_eq!((first.failed, first.slow, scene.leaders()[node]), (0, [node].into(), 0));
            assert_eq!((scene.run(40).failed, scene.leaders()[node]), (0, 0), "it does not flap");
            scene.heal();
            assert_eq!((scene.run(10).failed, scene.leaders()[node]), (0, 0), "it does not return at once");
            assert_eq!(scene.run(15).failed, 0);
            assert_eq!(scene.run(1).slow, [].into());
        }
        assert!(impaired(0, fault, 5, &[SLOWNESS_IGNORED]).0.leaders()[0] > 0);
    }
}

#[test]
fn no_leader_moves_when_all_nodes_are_slow() {
    for fault in [Impairment::SlowDrive, Impairment::PacketLoss] {
        let mut scene = Scene::new(1, &[]);
        let leaders = scene.leaders();
        (0..3).for_each(|node| scene.impair(node, fault));
        let period = scene.run(20);
        assert_eq!((period.failed, period.slow, scene.leaders()), (0, [].into(), leaders), "{fault:?}");
    }
}

#[test]
fn a_failover_succeeds_although_one_of_the_remaining_drives_is_failing() {
    for (seed, (lost, slow)) in (0..).zip([(0, 1), (1, 0), (2, 1)]) {
        let mut scene = Scene::new(seed, &[]);
        let before = scene.leaders();
        assert!(before[lost] > 0);
        scene.impair(slow, Impairment::FailingDrive);
        scene.impair(lost, Impairment::Isolation);
        scene.run(5);
        let after = scene.leaders();
        let period = scene.run(4);
        println!("seed={seed}: leaders {before:?}, then {after:?}: {period:?}");
        assert_eq!((after[lost], after.iter().sum::<usize>()), (0, before.iter().sum()));
        // Some puts are rejected, because flushes on that drive cannot keep up.
        assert!(period.succeeded > 10 * period.failed.max(5));
    }
}

#[test]
fn writers_that_outrun_the_flushes_are_paced_and_move_no_leader() {
    let overloaded = |mutants, seconds| {
        let mut scene = Scene::new(1, mutants);
        scene.overload(12, seconds);
        let period = scene.run(seconds);
        println!("{mutants:?}: {period:?}");
        (scene, period)
    };
    let (mut scene, paced) = overloaded(&[], 6);
    assert!(paced.failed == 0 && paced.slow.is_empty());
    scene.run(5);
    assert!(scene.run(2).latency_max < NORMAL_LATENCY);
    let (_, unpaced) = overloaded(&[WRITES_NOT_PACED], 2);
    let rejects_often = |period: &Period| period.rejected.values().sum::<u64>() * 100 > period.succeeded;
    assert!(!rejects_often(&paced) && rejects_often(&unpaced));
}

/// Isolates each region in turn. After the first three seconds of an outage, no request may take a second. Returns the
/// slowest one then, apart from seconds in which balancing moves a leader, which costs a round trip or two.
///
/// The moment of such a move decides the slowest request, with or without `PATH_IGNORED`. So these latencies cannot
/// show that mutant, and the test below counts the messages that it resends.
fn lose_each_region(round_trips_ms: [u64; 3], seed: u64) -> Duration {
    let mut scene = Scene::stretched(round_trips_ms, seed, &[]);
    let mut slowest = None;
    for region in 0..3 {
        scene.impair(region, Impairment::Isolation);
        scene.run(3);
        for _ in 0..2 {
            let (leaders, period) = (scene.leaders(), scene.run(1));
            println!("seed={seed} {round_trips_ms:?} without {region}: {leaders:?} {period:?}");
            assert!(
                period.failed == 0 && period.succeeded > 25 && period.latency_max < Duration::from_secs(1)
            );
            slowest = slowest.max((leaders == scene.leaders()).then_some(period.latency_max));
        }
        scene.heal();
        assert_eq!(scene.run(3).failed, 0);
    }
    slowest.expect("leaders do not move all the time")
}

#[test]
fn requests_resume_within_three_seconds_of_losing_any_region() {
    for (seed, round_trips_ms) in (0..).zip([[30, 60, 80], [200, 200, 10]]) {
        lose_each_region(round_trips_ms, seed);
    }
    // One round trip to the leader, and one to its follower.
    let bound = Duration::from_millis(2 * 200 + 50);
    for seed in 2..5 {
        assert!(lose_each_region([200; 3], seed) < bound);
    }
}

#[test]
fn nothing_is_resent_while_its_acknowledgement_is_on_a_long_path() {
    let messages = |seed, mutants| {
        let mut scene = Scene::stretched([400; 3], seed, mutants);
        scene.run(3);
        let before = scene.node_messages();
        scene.run(5);
        scene.node_messages() - before
    };
    for seed in 0..3 {
        let [own, mutant] =
            [&[][..], &[evenkeel_partition::mutants::PATH_IGNORED]].map(|mutants| messages(seed, mutants));
        println!("seed={seed}: {own} messages, and {mutant} with the mutant");
        assert!(mutant > own * 21 / 20);
    }
}
