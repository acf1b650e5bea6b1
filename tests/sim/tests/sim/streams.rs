//! Stream readers across splits.

use evenkeel_sim::Plan;
use evenkeel_sim::focus::Focus;
use evenkeel_sim::replicas::Replicas;
use evenkeel_sim::scenario::Scenario;

/// The runs in which stale routes must occur.
const SEEDS: u64 = 20;
/// How many runs with stale routes suffice.
const RUNS: usize = 2;

#[test]
fn readers_with_stale_routes_get_every_record_once() {
    let (scenario, focus) = (Some(Scenario::Splits), Some(Focus::Splits));
    let plan =
        |seed| Plan { seed, scenario, focus, has_features: true, omits_extras: true, ..Plan::default() };
    let reports = (0..SEEDS).map(plan).map(|plan| Replicas::run(&plan).unwrap());
    let stale =
        reports.filter(|report| report.seen.of("stream shard read by a route from before its split") > 0);
    assert_eq!(stale.take(RUNS).count(), RUNS);
}
