//! Stream readers across splits, while routers and nodes are upgraded in either order.

use evenkeel_node_service::mutants::STREAM_READ_FORWARDED;
use evenkeel_sim::Plan;
use evenkeel_sim::focus::Focus;
use evenkeel_sim::replicas::Replicas;
use evenkeel_sim::scenario::Scenario;

/// The runs in which stale routes must occur.
const SEEDS: u64 = 20;
/// How many runs with stale routes suffice.
const RUNS: usize = 2;

/// Checks that readers with stale routes get every record once.
fn check(has_old_routers: bool, template: &Plan) {
    let (scenario, focus) = (Some(Scenario::Splits), Some(Focus::Splits));
    let plan =
        |seed| Plan { seed, scenario, focus, has_features: true, omits_extras: true, ..template.clone() };
    let plans = (0..SEEDS).map(plan).filter(|plan| plan.has_old_routers() == has_old_routers);
    let reports = plans.map(|plan| Replicas::run(&plan).unwrap());
    let stale =
        reports.filter(|report| report.seen.of("stream shard read by a route from before its split") > 0);
    assert_eq!(stale.take(RUNS).count(), RUNS);
}

#[test]
fn nodes_protect_routers_of_the_previous_release() {
    check(true, &Plan::default());
}

#[test]
fn routers_protect_themselves_from_nodes_of_the_previous_release() {
    check(false, &Plan { mutants: &[STREAM_READ_FORWARDED], ..Plan::default() });
}
