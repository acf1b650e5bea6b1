//! Faults that meet all replicas at once, in virtual time.

use evenkeel_host::Mutant;
use evenkeel_partition::mutants::{FAILED_READS_NOT_REPEATED, SLOW_PEERS_IGNORED};
use evenkeel_sim::scripted::progress::{Impairment, Period, Scene};

fn impair_all(scene: &mut Scene, fault: Impairment) {
    (0..3).for_each(|node| scene.impair(node, fault));
}

fn with_throttled_drives(seed: u64, mutants: &'static [Mutant]) -> (Scene, Period) {
    let mut scene = Scene::patient(seed, mutants);
    impair_all(&mut scene, Impairment::ThrottledDrive);
    let period = scene.run(20);
    println!("seed={seed} {mutants:?}: {period:?}, leaders {:?}", scene.leaders());
    (scene, period)
}

#[test]
fn if_all_drives_are_slow_so_are_writes_and_no_request_fails() {
    for seed in 0..3 {
        let period = with_throttled_drives(seed, &[]).1;
        assert!(period.failed == 0 && period.succeeded > 800);
    }
    assert!(with_throttled_drives(0, &[SLOW_PEERS_IGNORED]).1.failed > 0);
}

#[test]
fn among_slow_drives_a_leader_is_replaced_if_its_node_is_lost_or_its_drive_hangs() {
    for (node, fault) in [(0, Impairment::Isolation), (1, Impairment::HungDrive), (2, Impairment::HungDrive)]
    {
        let mut scene = with_throttled_drives(node as u64, &[]).0;
        let before = scene.leaders();
        scene.impair(node, fault);
        scene.run(25);
        let (period, after) = (scene.run(40), scene.leaders());
        println!("seed={node} {fault:?}: leaders {before:?}, then {after:?}: {period:?}");
        assert!(before[node] > 0 && after[node] == 0 && period.failed == 0 && period.succeeded > 1600);
    }
}

#[test]
fn replicas_are_intact_again_after_read_errors_on_all_drives_without_any_copy() {
    let after_errors = |seed, mutants| {
        let mut scene = Scene::new(seed, mutants);
        let installed = scene.repairs().1;
        impair_all(&mut scene, Impairment::ReadErrors);
        scene.run(2);
        println!("seed={seed} {mutants:?}: {:?}", scene.repairs());
        assert!(scene.repairs().0 >= 3);
        scene.heal();
        scene.run(5);
        (scene.run(2).failed, scene.repairs().0, scene.repairs().1 - installed)
    };
    (0..3).for_each(|seed| assert_eq!(after_errors(seed, &[]), (0, 0, 0)));
    assert!(after_errors(0, &[FAILED_READS_NOT_REPEATED]).1 > 0);
}
