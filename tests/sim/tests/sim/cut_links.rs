//! A node that other nodes can reach is not down.

use evenkeel_node_service::mutants::HEARTBEAT_NOT_RELAYED;
use evenkeel_sim::scripted::progress::Scene;

#[test]
fn a_node_that_is_cut_off_from_the_catalogues_leader_stays_up_and_reports_the_link() {
    for (seed, mutants) in [(0, &[][..]), (1, &[]), (2, &[]), (0, &[HEARTBEAT_NOT_RELAYED])] {
        let mut scene = Scene::patient(seed, mutants);
        let (leader, _) = scene.nodes_up().unwrap();
        let node = (leader + 1 + seed as usize % 2) % 3;
        scene.cut_link(leader, node);
        let period = scene.run(12);
        println!("seed={seed} {mutants:?}: node {node}, {:?}, {period:?}", scene.nodes_up());
        if !mutants.is_empty() {
            assert_eq!(scene.nodes_up(), Some((leader, 2)));
            continue;
        }
        assert!(period.unreachable.contains(&node));
        for _ in 0..30 {
            assert_eq!((scene.run(1).failed, scene.nodes_up().unwrap().1), (0, 3));
        }
        scene.heal();
        scene.run(10);
        assert!(scene.run(1).unreachable.is_empty());
    }
}
