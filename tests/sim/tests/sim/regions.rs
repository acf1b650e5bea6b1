//! Global tables in the simulator. `EVENKEEL_LONG=1` runs 2,000 seeds; `EVENKEEL_SEEDS=a..b` chooses others.

use evenkeel_host::memory::seeds;
use evenkeel_sim::regions::{RULES, lose_two_drives, pause_and_resume, run, sweep, upgrade_in_turn};
use std::time::Instant;

const SEEDS: u64 = 50;
const SEEDS_LONG: u64 = 2_000;

#[test]
fn replicas_converge_on_the_last_write() {
    let seeds = seeds(if std::env::var_os("EVENKEEL_LONG").is_some() { SEEDS_LONG } else { SEEDS });
    let (count, start) = (seeds.end - seeds.start, Instant::now());
    let sweep = sweep(seeds, std::thread::available_parallelism().unwrap().get(), &[], false);
    println!("{}", sweep.summary(start.elapsed(), true));
    assert_eq!((&sweep.failure, sweep.passed), (&None, count));
    assert!(count < SEEDS || sweep.is_good(), "a required event never happened");
}

#[test]
fn every_rule_has_a_mutant_that_is_caught() {
    for number in 1..=12 {
        assert!(RULES.iter().any(|rule| rule.name.trim_end_matches(['a', 'b']) == number.to_string()));
    }
    let failures: Vec<String> = RULES.iter().filter_map(|rule| rule.check(0, false).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn an_idle_table_logs_nothing_and_resumes_for_expiry_purging_and_verification() {
    seeds(1).try_for_each(pause_and_resume).unwrap();
}

#[test]
fn an_old_region_is_refused_in_both_directions_and_catches_up_after_its_upgrade() {
    seeds(1).try_for_each(upgrade_in_turn).unwrap();
}

#[test]
fn a_seed_of_regions_runs_the_same_way_again() {
    assert_eq!(run(3, &[], false).unwrap().digest, run(3, &[], false).unwrap().digest);
}

#[test]
fn two_lost_drives_cost_only_the_writes_that_the_survivor_has_missed() {
    let reports: Vec<_> = seeds(16).map(|seed| lose_two_drives(seed).unwrap()).collect();
    for event in ["lagging survivor", "power cut while resuming", "partition resumed alone"] {
        assert!(
            reports.len() < 16 || reports.iter().any(|report| report.seen.of(event) > 0),
            "no run has this event: {event}"
        );
    }
}
