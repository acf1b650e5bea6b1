//! Tests of `swarm`.

use evenkeel_host::memory::Random;
use evenkeel_sim::swarm::{RouteUpdates, Swarm};

#[test]
fn what_metadata_servers_hear_is_limited_in_a_third_of_all_seeds() {
    let seeds: Vec<Swarm> = (0..600).map(|seed| Swarm::draw(&mut Random(seed))).collect();
    for news in [RouteUpdates::Reported, RouteUpdates::Compared] {
        let limited = seeds.iter().filter(|swarm| swarm.news == news);
        assert!((60..140).contains(&limited.count()), "{news:?}");
    }
    assert!(seeds.iter().all(|swarm| swarm.metadata || swarm.news == RouteUpdates::All));
}
