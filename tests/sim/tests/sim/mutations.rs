//! Mutation tests: each mutant must cause the violation that it names.
//!
//! `EVENKEEL_LONG=1` runs all 20 seeds and prints those that detect each mutant, and also searches for the rare ones.
//! `EVENKEEL_MISTAKE=n` selects one mutant.

use evenkeel_sim::mutation::{Row, TABLE};
use evenkeel_sim::replicas::Replicas;
use evenkeel_sim::{Plan, Violation};

/// A mutant that survives this many seeds needs a better scenario.
const SEEDS: u64 = 20;
const SEEDS_RARE: u64 = 200;
/// Mutants that seed 0 misses, and the seed at which their search starts. A stale entry only costs time.
const FIRST_SEEDS: &[(usize, u64)] = &[
    (3, 11),
    (5, 10),
    (6, 1),
    (7, 1),
    (11, 1),
    (12, 4),
    (15, 8),
    (21, 9),
    (22, 2),
    (23, 10),
    (24, 1),
    (26, 1),
    (27, 4),
    (29, 2),
    (30, 10),
    (32, 13),
    (36, 9),
    (37, 2),
    (45, 3),
    (47, 3),
    (49, 1),
    (50, 7),
    (53, 1),
    (55, 3),
    (57, 15),
    (58, 8),
    (61, 9),
    (67, 1),
    (68, 1),
    (69, 7),
    (70, 7),
    (71, 8),
    (76, 3),
    (77, 2),
    (79, 4),
    (80, 3),
    (81, 1),
    (82, 1),
    (83, 2),
];

/// Checks the selected mutants. Other violations than the named one do not count.
fn check(is_selected: fn(&Plan) -> bool) {
    let is_long = std::env::var_os("EVENKEEL_LONG").is_some();
    let only: Option<usize> = std::env::var("EVENKEEL_MISTAKE").ok().map(|text| text.parse().unwrap());
    let (mut baselines, mut failures) = (Vec::new(), Vec::new());
    for (number, row) in TABLE.iter().enumerate() {
        if only.map_or(row.is_rare && !is_long, |only| only != number) || !is_selected(&row.plan(0)) {
            continue;
        }
        let name = format!("mutant {number} ({})", row.mutant[0].0);
        let seeds = if row.is_rare { SEEDS_RARE } else { SEEDS };
        let hits_max = if is_long && !row.is_rare { usize::MAX } else { 1 };
        let first = FIRST_SEEDS.iter().find(|(mutant, _)| *mutant == number).map_or(0, |(_, seed)| *seed);
        let hits: Vec<u64> =
            (first..seeds).chain(0..first).filter(|seed| detects(&name, row, *seed)).take(hits_max).collect();
        println!("{name}: seeds {hits:?}");
        let Some(&seed) = hits.first() else {
            failures.push(format!("{name} does not cause `{}` in {seeds} seeds", row.violation));
            continue;
        };
        // The sweep of ordinary seeds does not cover scenarios.
        let baseline = Plan { mutants: &[], ..row.plan(seed) };
        if !baselines.contains(&baseline) {
            if let Err(failure) = Replicas::run(&baseline) {
                failures.push(format!("the baseline of {name} fails: {failure}"));
            }
            baselines.push(baseline);
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn detects(name: &str, row: &'static Row, seed: u64) -> bool {
    Replicas::run(&row.plan(seed)).is_err_and(|failure| {
        println!("{name}: {failure}");
        row.expects(&failure.violation)
    })
}

#[test]
fn every_mutant_of_plain_tables_causes_its_violation() {
    check(|plan| !plan.has_features);
}

#[test]
fn every_mutant_of_table_features_causes_its_violation() {
    check(|plan| plan.has_features);
}

#[test]
fn no_mutant_accepts_an_unrelated_violation() {
    let text = || "unrelated".to_owned();
    for violation in [
        Violation::Panic(text()),
        Violation::Wrong(text()),
        Violation::TablesDiffer(text()),
        Violation::ArchiveLacks(text()),
        Violation::NoRecovery { what: text(), after_s: 1 },
    ] {
        for row in &TABLE {
            assert!(!row.expects(&violation), "{row:?} accepts `{violation}`");
        }
    }
}
