//! Tests of `network`.

use evenkeel_host::memory::Random;
use evenkeel_sim::network::{Delivery, End, Network};
use evenkeel_sim::swarm::Swarm;

#[test]
fn a_cut_holds_in_one_direction_until_it_is_repaired() {
    let (mut network, mut random) = (Network::default(), Random(1));
    let (one, other) = (End::Node(0), End::Node(1));
    network.cut(one, other);
    for _ in 0..100 {
        assert_eq!(network.send(one, other, &Swarm::calm(), &mut random), Delivery::Lost);
        assert_ne!(network.send(other, one, &Swarm::calm(), &mut random), Delivery::Lost);
    }
    network.repair(one, other);
    assert_ne!(network.send(one, other, &Swarm::calm(), &mut random), Delivery::Lost);
}

#[test]
fn losses_repeats_and_delays_are_as_frequent_as_they_should_be() {
    let mut random = Random(1);
    let swarm = Swarm {
        drop: 100_000,
        duplicate: 200_000,
        delay: 300_000,
        delay_ns_max: 1_000_000_000,
        ..Swarm::calm()
    };
    let fates: Vec<_> = (0..10_000)
        .map(|_| Network::default().send(End::Node(0), End::Node(1), &swarm, &mut random))
        .collect();
    let count = |wanted: fn(&Delivery) -> bool| fates.iter().filter(|fate| wanted(fate)).count();
    assert!((800..1_200).contains(&count(|fate| *fate == Delivery::Lost)));
    assert!((1_600..2_000).contains(&count(|fate| matches!(fate, Delivery::Twice(..)))));
    let late = |fate: &Delivery| matches!(fate, Delivery::Arrives(delay) if *delay > 1_000_000);
    assert!((1_900..2_400).contains(&count(late)));
}
