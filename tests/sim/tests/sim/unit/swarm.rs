//! Tests of `swarm`.

use evenkeel_host::memory::Random;
use evenkeel_sim::swarm::{RouteUpdates, Swarm};

#[test]
fn route_updates_are_limited_in_a_third_of_all_seeds() {
    let seeds: Vec<Swarm> = (0..600).map(|seed| Swarm::draw(&mut Random(seed))).collect();
    for updates in [RouteUpdates::Reported, RouteUpdates::Compared] {
        let limited = seeds.iter().filter(|swarm| swarm.updates == updates);
        assert!((60..140).contains(&limited.count()), "{updates:?}");
    }
    assert!(seeds.iter().all(|swarm| swarm.metadata || swarm.updates == RouteUpdates::All));
}
