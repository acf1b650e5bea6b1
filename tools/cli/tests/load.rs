//! Checks that docs/load.md and `evenkeel bench` have the same flags.

use std::collections::BTreeSet;
use std::process::Command;

const PAGE: &str = include_str!("../../../docs/load.md");
const BENCHES: [&str; 9] = ["run", "ycsb", "ab", "knee", "compare", "merge", "budget", "disk", "verify"];

fn help(bench: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_evenkeel")).args(["bench", bench, "--help"]).output();
    let output = output.expect("the binary starts");
    assert!(output.status.success(), "{bench}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn flags(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    let is_flag = |word: &&str| {
        word.strip_prefix("--").is_some_and(|name| name.starts_with(|first: char| first.is_ascii_lowercase()))
    };
    words.filter(is_flag).collect()
}

#[test]
fn the_latency_page_matches_the_flags() {
    let helps = BENCHES.map(help);
    let known: BTreeSet<&str> = helps.iter().flat_map(|help| flags(help)).collect();
    let named = flags(PAGE);
    assert!(named.is_subset(&known), "no bench has {:?}", named.difference(&known));

    let run = helps[0].lines().map(str::trim_start).filter(|line| line.starts_with("--"));
    let run: BTreeSet<&str> = run.filter_map(|line| line.split_whitespace().next()).collect();
    assert!(run.len() > 20 && run.is_subset(&named), "docs/load.md lacks {:?}", run.difference(&named));
}

#[test]
fn a_benchmark_that_is_not_shipped_says_what_to_run_instead() {
    for (name, tip) in
        [("stalls", "`cargo xtask bench stalls`"), ("leaf", "`evenkeel bench engine --leaf-bytes")]
    {
        let output =
            Command::new(env!("CARGO_BIN_EXE_evenkeel")).args(["bench", name, "--data", "d"]).output();
        let output = output.expect("the binary starts");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(tip), "{output:?}");
    }
}
