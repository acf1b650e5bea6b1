//! Each cause of a slow request shows under its own stage, in virtual time.

use evenkeel_caller::Stage;
use evenkeel_history::{Consistency, Request};
use evenkeel_sim::scripted::progress::{Impairment, Scene};
use std::time::Duration;

/// The stage in which the slowest request of `run` spends most of its time.
fn main_stage(mut scene: Scene, run: impl FnOnce(&mut Scene, usize)) -> Stage {
    scene.run(1);
    scene.take_slowest();
    let leader = scene.leader(0).unwrap();
    run(&mut scene, leader);
    let times = scene.take_slowest();
    println!("{:?}", times.iter().collect::<Vec<_>>());
    let (stage, time) = times.iter().max_by_key(|(_, time)| *time).expect("a request was slow");
    assert!(time > times.total() / 2);
    stage
}

#[test]
fn a_paused_leader_shows_as_network_time_and_then_as_retries() {
    for (pause_ms, expected) in [(300, Stage::Network), (3_000, Stage::Retries)] {
        let stage = main_stage(Scene::idle(1, &[]), |scene, leader| {
            scene.pause(leader, Duration::from_millis(pause_ms));
            scene.burst(0, 1);
        });
        assert_eq!(stage, expected);
    }
}

#[test]
fn slow_drives_show_as_wal_or_quorum_time_and_exhaust_credit() {
    for (first_slow, puts, expected) in [(0, 1, Stage::Wal), (1, 1, Stage::Quorum), (0, 1_500, Stage::Credit)]
    {
        let stage = main_stage(Scene::idle(1, &[]), |scene, leader| {
            (first_slow..3).for_each(|offset| scene.impair((leader + offset) % 3, Impairment::SlowDrive));
            scene.burst(0, puts);
        });
        assert_eq!(stage, expected);
    }
}

#[test]
fn slow_reads_show_as_page_reads_and_overload_as_pacing() {
    let slow_reads = |scene: &mut Scene, leader| {
        // An attempt that times out counts as a retry. The simulator's trees are so deep that a wholly cold get would, so
        // a first get caches their upper pages.
        let get = Request::Get { consistency: Consistency::Strong };
        scene.perform(leader, 0, get);
        scene.impair(leader, Impairment::SlowReads);
        for key in [1, 2, 4, 15] {
            scene.perform(leader, key, get);
        }
    };
    assert_eq!(main_stage(Scene::idle_on_disk(1, &[]), slow_reads), Stage::PageRead);
    let overload = |scene: &mut Scene, _| {
        scene.overload(12, 1);
        scene.run(1);
    };
    assert_eq!(main_stage(Scene::new(1, &[]), overload), Stage::Pacing);
}
