//! Tests the simulator on toy clusters: a correct model, and mutants of it that must be detected.
//!
//! `EVENKEEL_SEED=n` traces one seed of the correct model.

mod model;

use evenkeel_host::Mutant;
use evenkeel_sim::scenario::Scenario;
use evenkeel_sim::sweep::sweep;
use evenkeel_sim::{Plan, Violation, run};
use model::{Model, mutants};

const SEEDS: u64 = 48;

#[test]
fn a_correct_model_passes_every_seed_and_each_seed_counts() {
    let one = std::env::var("EVENKEEL_SEED").ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = one.map_or(0..SEEDS, |seed| seed..seed + 1);
    let start = std::time::Instant::now();
    let plan = Plan { tracing: one.is_some(), ..Plan::default() };
    let sweep = sweep::<Model>(seeds.clone(), 2, &plan);
    println!("{seeds:?}: {}", sweep.summary(start.elapsed(), true));
    assert_eq!(sweep.failure, None);
    assert_eq!(sweep.passed, seeds.end - seeds.start);
    assert!(sweep.operations >= 1_000 * sweep.passed && sweep.crashes >= 3 * sweep.passed);
    if one.is_some() {
        return;
    }
    for event in [
        "fault: killed process",
        "fault: power cut",
        "fault: several nodes crash",
        "fault: one-way cut",
        "fault: isolated node",
        "fault: deaf node",
        "fault: stalled core",
        "fault: paused machine",
        "fault: slow disk",
        "fault: stuck disk",
        "fault: full disk",
        "fault: clock changes its rate",
        "fault: wall clock is set",
        "order: transfer",
        "fault: slow disks and transfers",
        "order: make table",
        "order: delete table",
        "look-up missed",
        "caches dropped",
        "every metadata server down",
        "message lost",
        "message twice",
        "write landed in a crash",
        "write lost in a crash",
        "write cut in a crash",
        "write torn in a crash",
        "cut tail",
        "operation done",
        "operation whose condition failed",
        "operation of unknown outcome",
    ] {
        assert!(sweep.seen.of(event) > 0, "{event} never happened in\n{}", sweep.seen);
    }
}

#[test]
fn the_same_seed_runs_the_same_way_and_another_does_not() {
    let digest = |seed| {
        let report = run::<Model>(&Plan::of(seed)).unwrap_or_else(|failure| panic!("{failure}"));
        (report.digest, report.steps, report.virtual_ns, report.seen)
    };
    assert_eq!(digest(5), digest(5));
    assert_ne!(digest(5), digest(6));
}

/// The first violation that a model shows.
fn found(mutant: &'static [Mutant; 1]) -> Violation {
    found_in(None, mutant)
}

fn found_in(scenario: Option<Scenario>, mutant: &'static [Mutant; 1]) -> Violation {
    let failure =
        (0..20).find_map(|seed| run::<Model>(&Plan { mutants: mutant, scenario, ..Plan::of(seed) }).err());
    let failure = failure.unwrap_or_else(|| panic!("{mutant:?} is not found in 20 seeds"));
    println!("{mutant:?}: {failure}");
    failure.violation
}

#[test]
fn an_answer_before_the_write_is_durable_is_found() {
    let violation = found(&[mutants::ANSWER_BEFORE_DURABLE]);
    assert!(matches!(violation, Violation::Lost(_) | Violation::NotLinearizable(_)), "{violation}");
}

#[test]
fn a_read_of_what_is_not_durable_is_found() {
    let violation = found(&[mutants::READ_BEFORE_DURABLE]);
    assert!(
        matches!(violation, Violation::NotLinearizable(_) | Violation::CopiesDiffer { .. }),
        "{violation}"
    );
}

#[test]
fn a_repeated_attempt_that_is_applied_again_is_found() {
    let violation = found(&[mutants::NO_TOKENS]);
    assert!(matches!(violation, Violation::NotLinearizable(_) | Violation::Unchosen(_)), "{violation}");
}

#[test]
fn a_strong_read_from_a_follower_is_found() {
    let violation = found(&[mutants::STRONG_READ_FROM_COPY]);
    assert!(matches!(violation, Violation::NotLinearizable(_)), "{violation}");
}

#[test]
fn a_divergent_replica_is_found() {
    let violation = found(&[mutants::COPY_DIFFERS]);
    assert!(matches!(violation, Violation::CopiesDiffer { .. } | Violation::Unchosen(_)), "{violation}");
}

#[test]
fn a_core_that_does_not_come_back_is_found() {
    let violation = found(&[mutants::NO_RECOVERY]);
    assert!(matches!(violation, Violation::NoRecovery { .. }), "{violation}");
}

#[test]
fn an_assertion_that_fails_is_a_violation_of_its_seed() {
    let violation = found(&[mutants::PANIC]);
    assert!(
        matches!(&violation, Violation::Panic(payload) if payload == "slot 40 is too much"),
        "{violation}"
    );
}

#[test]
fn two_cores_that_serve_at_once_are_found() {
    let violation = found(&[mutants::ALL_SERVE]);
    assert!(matches!(violation, Violation::TwoServe { .. }), "{violation}");
}

#[test]
fn keys_that_two_partitions_serve_are_found() {
    let violation = found(&[mutants::KEYS_SHARED]);
    assert!(matches!(violation, Violation::KeysServedTwice { .. }), "{violation}");
}

#[test]
fn keys_without_an_owner_are_found() {
    let violation = found(&[mutants::KEYS_WITHOUT_OWNER]);
    assert!(matches!(&violation, Violation::Wrong(what) if what.contains("not whole")), "{violation}");
}

#[test]
fn a_map_with_a_partition_that_the_catalogue_never_had_is_found() {
    let violation = found(&[mutants::MAP_INVENTED]);
    assert!(matches!(&violation, Violation::Wrong(what) if what.contains("never had")), "{violation}");
}

#[test]
fn a_map_with_stale_leaders_is_found() {
    let violation = found(&[mutants::MAP_OUTDATED]);
    assert!(matches!(&violation, Violation::NoRecovery { what, .. } if what.contains("map")), "{violation}");
}

#[test]
fn a_reused_member_id_is_found() {
    let violation = found(&[mutants::NUMBER_REUSED]);
    assert!(matches!(violation, Violation::NumberReused { .. }), "{violation}");
}

#[test]
fn a_member_that_is_gone_and_counted_on_is_found() {
    let violation = found(&[mutants::MEMBER_GONE]);
    assert!(matches!(violation, Violation::Vanished { .. }), "{violation}");
}

#[test]
fn trusting_an_unsynced_log_is_found() {
    let violation = found_in(Some(Scenario::PowerCuts), &[mutants::NO_SYNC_AT_START]);
    let lost = matches!(violation, Violation::Lost(_) | Violation::NotLinearizable(_));
    assert!(lost || matches!(violation, Violation::CopiesDiffer { .. }), "{violation}");
}

#[test]
fn a_sweep_names_what_failed_last_and_what_never_happened() {
    let wrong = sweep::<Model>(7..100, 2, &Plan { mutants: &[mutants::ALL_SERVE], ..Plan::default() });
    let summary = wrong.summary(std::time::Duration::from_secs(1), true);
    let last = summary.lines().last().unwrap();
    assert!(last.starts_with("seed=7: lease exclusion"), "{summary}");
    assert!(summary.contains("never happened: ") && summary.contains("snapshot install"), "{summary}");
    assert!(!wrong.is_good());
    let right = sweep::<Model>(0..1, 1, &Plan::default());
    assert!(right.failure.is_none() && !right.is_good(), "a model swaps no members");
}

#[test]
fn mutants_in_the_retries_of_writes_are_found() {
    use evenkeel_caller::mutants::{LOST_WRITE_REPORTED_FAILED, RESENT_AS_NEW};
    for violation in [found(&[RESENT_AS_NEW]), found(&[LOST_WRITE_REPORTED_FAILED])] {
        assert!(matches!(violation, Violation::NotLinearizable(_) | Violation::Unchosen(_)), "{violation}");
    }
}

#[test]
fn a_skipped_look_up_is_found() {
    let violation = found(&[evenkeel_caller::mutants::HIT_NOT_ASKED]);
    assert!(matches!(&violation, Violation::Wrong(what) if what.contains("0 look-ups")), "{violation}");
}
