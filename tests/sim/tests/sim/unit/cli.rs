//! Tests of `cli`.

use clap::Parser;
use evenkeel_sim::cli::Arguments;
use evenkeel_sim::mutation::TABLE;

fn is_understood(line: &str) -> bool {
    Arguments::try_parse_from(["evenkeel-sim"].into_iter().chain(line.split_whitespace())).is_ok()
}

#[test]
fn run_modes_are_mutually_exclusive() {
    for line in [
        "--seed 7",
        "--seed 7 --trace --mutant 18",
        "--seed 7 --trace --full",
        "--seeds 3..9 --mutant 0",
        "--seed 7 --mutant 40 --focus splits",
        "--mutants",
        "--seed 7 --trace --full --mutant 18",
    ] {
        assert!(is_understood(line), "{line}");
    }
    let mutants = TABLE.len();
    assert!(is_understood(&format!("--seed 7 --mutant {}", mutants - 1)));
    assert!(!is_understood(&format!("--seed 7 --mutant {mutants}")));
    for line in [
        "",
        "--trace",
        "--seed 7 --full",
        "--mutants --focus splits",
        "--seed 7 --seeds 3..9",
        "--seeds 3..9 --trace",
        "--mutants --trace",
        "--mutants --mutant 0",
        "--seeds 9..3",
        "--seeds 4..4",
        "--seeds 4",
        "--seed -1",
    ] {
        assert!(!is_understood(line), "{line}");
    }
}
