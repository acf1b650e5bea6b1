//! The simulator with the real implementation: partitions over consensus, on engines, logs and trees.
//!
//! `EVENKEEL_LONG=1` runs 20,000 seeds; `EVENKEEL_SEEDS=a..b` and `EVENKEEL_SEED=n` choose others. The same
//! seeds run in the binary, which can also print what happens: `evenkeel-sim --seed N --trace`.

use evenkeel_control::mutants;
use evenkeel_host::memory::seeds;
use evenkeel_partition::mutants::{EARLIER_ROUND_CONFIRMS, LEASE_NOT_CONFIRMED};
use evenkeel_sim::Plan;
use evenkeel_sim::replicas::Replicas;
use evenkeel_sim::scenario::Scenario;
use evenkeel_sim::scripted::{orphans, pauses};
use std::time::Instant;

const SEEDS: u64 = 300;
const SEEDS_LONG: u64 = 20_000;

#[test]
fn many_seeds_keep_every_promise_and_see_every_event() {
    let long = std::env::var_os("EVENKEEL_LONG").is_some();
    let seeds = seeds(if long { SEEDS_LONG } else { SEEDS });
    let threads = std::thread::available_parallelism().unwrap().get();
    let (count, start) = (seeds.end - seeds.start, Instant::now());
    let sweep = Replicas::sweep(seeds, threads, &Plan::default());
    println!("{}", sweep.summary(start.elapsed(), true));
    assert_eq!(sweep.failure, None);
    assert_eq!(sweep.passed, count);
    if count >= SEEDS {
        assert!(sweep.is_good(), "what is named last never happened");
    }
}

#[test]
fn nodes_lose_drives_and_gain_shards() {
    for scenario in [Scenario::LostDrives, Scenario::AddedShards] {
        let plan = Plan { scenario: Some(scenario), ..Plan::default() };
        assert_eq!(Replicas::sweep(seeds(8), 1, &plan).failure, None, "{scenario:?}");
    }
}

#[test]
fn a_seed_runs_the_same_way_again() {
    let digest = || Replicas::run(&Plan::of(3)).unwrap().digest;
    assert_eq!(digest(), digest());
}

#[test]
fn seeds_that_failed_once_pass() {
    // 1024: a new replica was admitted in the zone of a member whose node had been removed.
    assert_eq!(Replicas::sweep(1024..1025, 1, &Plan::default()).failure, None);
}

#[test]
fn orphans_that_both_missed_a_split_do_not_keep_each_other() {
    assert!(!orphans::drops_replicas_that_list_each_other(&[mutants::ORPHAN_KEEPS_ORPHAN]));
    assert!(orphans::drops_replicas_that_list_each_other(&[]));
}

#[test]
fn orphans_that_logged_a_split_learn_from_the_catalogue_that_it_was_chosen() {
    assert!(!orphans::drops_a_replica_with_an_unapplied_split(&[mutants::LOGGED_SPLIT_NOT_APPLIED]));
    assert!(orphans::drops_a_replica_with_an_unapplied_split(&[]));
}

#[test]
fn transactions_between_regions_are_atomic() {
    let (scenario, focus) = (Some(Scenario::Stretched), Some(evenkeel_sim::focus::Focus::Transactions));
    let plan = Plan { scenario, focus, has_features: true, omits_extras: true, ..Plan::default() };
    assert_eq!(Replicas::sweep(seeds(4), 1, &plan).failure, None);
}

#[test]
fn a_leader_that_resumes_from_a_hidden_pause_serves_no_stale_read() {
    assert!(pauses::serves_a_stale_read(&[LEASE_NOT_CONFIRMED]));
    assert!(pauses::serves_a_stale_read(&[EARLIER_ROUND_CONFIRMS]));
    assert!(!pauses::serves_a_stale_read(&[]));
}

#[test]
fn hidden_pauses_break_no_promise() {
    let plan = Plan { scenario: Some(Scenario::HiddenPauses), omits_extras: true, ..Plan::default() };
    assert_eq!(Replicas::sweep(seeds(2), 1, &plan).failure, None);
}
